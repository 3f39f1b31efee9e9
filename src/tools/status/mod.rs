//! The state of an ensemble of Quorate or Apache ZooKeeper, from four-letter words and admin ports.

pub mod isolation;
pub mod overview;
pub mod table;
pub mod verdict;
