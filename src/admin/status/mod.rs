//! The state of an ensemble of Quorate or Apache ZooKeeper, from four-letter words and admin ports.

pub mod isolation;
#[cfg(feature = "tools")]
pub(crate) mod loopback;
#[cfg(feature = "tools")]
pub mod members;
pub mod overview;
#[cfg(feature = "tools")]
pub mod query;
pub mod server_info;
pub mod table;
pub mod verdict;
