//! The load generator: steady loads, storms, and the comparison with Apache ZooKeeper.
//!
//! Invariants:
//! * it works with every server that speaks ZooKeeper's client protocol.
//!
//! See also: the commands, with their signals and output (`cli::commands::bench`).

#![deny(clippy::print_stdout)]

pub mod compare;
mod connection;
mod gaps;
mod load;
mod measured;
mod memory;
mod mix;
mod nodes;
mod request;
pub mod storm;
mod targets;
mod worker;

pub use load::{Load, LoadArgs};
pub use measured::LoadResult;
pub use memory::Memory;
pub use targets::Targets;
