//! A whole server without network, disk and clock: it takes events and returns effects.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`proto`] | the client protocol, bytes to values and back: the crate `quorate-proto` |
//! | [`tree`] | the data tree, its txns, ACLs, digest and snapshots |
//! | [`session`], [`watch`] | session expiry; watches and their events |
//! | [`memory_gauge`] | the free memory, and what clients may take of it |
//! | [`replica`] | all of them together with `zab`: `step(now, event) -> effects` |
//!
//! Invariants:
//! * an acknowledgement, a vote or a reply is sent only after the fsync that it depends on;
//! * the tree holds only txns that are committed, and logged on this server's own disk;
//! * this crate uses no clock, entropy, thread, file, socket or `async`.

pub mod memory_gauge;
pub mod replica;
pub mod session;
pub mod tree;
pub mod watch;

pub use quorate_proto as proto;

#[cfg(test)]
#[path = "../../tests/testkit/tier.rs"]
mod tier;
