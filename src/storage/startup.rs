//! Reads and judges the files at a start.

pub(crate) mod history;
pub(crate) mod log_window;
pub(crate) mod mapped_buffer;
pub(crate) mod recover;
pub(crate) mod replay;
pub(crate) mod verdict;
