//! The state of an ensemble of Quorate or Apache ZooKeeper, from four-letter words and admin ports.

pub mod isolation;
#[cfg(feature = "network")]
pub(crate) mod loopback;
#[cfg(feature = "network")]
pub mod members;
pub mod overview;
#[cfg(feature = "network")]
pub mod query;
pub mod table;
pub mod verdict;
