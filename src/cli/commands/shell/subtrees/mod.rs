//! The commands that read, copy or change many nodes, and their progress.

pub mod browse;
pub mod interrupt;
pub mod listing;
pub mod location;
pub mod progress;
pub mod transfer;
mod writes;
