//! What commands print and ask: results, progress, confirmations and passwords.

pub(crate) mod activity;
pub mod confirm;
pub mod members;
pub mod output;
pub mod password;
pub(crate) mod result_output;
pub(crate) mod transcript;
