//! The commands that read or copy many nodes, and their progress.

pub mod browse;
pub mod interrupt;
pub mod listing;
pub mod location;
pub mod progress;
pub mod transfer;
