//! The state of an ensemble of Quorate or Apache ZooKeeper, from four-letter words and admin ports.

pub mod conditions;
pub mod isolation;
#[cfg(feature = "network")]
pub mod old_passwords;
pub mod overview;
mod presence;
pub mod restart_gate;
pub mod rotation;
mod skew;
pub mod table;
