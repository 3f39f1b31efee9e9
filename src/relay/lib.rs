//! The relay: a sidecar without a tree, which moves an application's connections away from a member that is about to close them.
//!
//! Invariants:
//! * every reply and event for the application comes from a member;
//! * in any doubt the application's connection is closed, which is always safe;
//! * this crate uses no clock, entropy, thread, file, socket or `async`.
//!
//! See also: the rules and their reasons (`docs/internals/relay.md`), sockets, TLS and SASL (`server::relay`), the member's side
//! (`core::replica::sessions::relays`).

mod connection;
mod frames;
mod members;
mod messages;
mod moving;
mod reachability;
mod sessions;
#[cfg(test)]
mod tests;
mod tracker;
mod trial;
mod watches;

pub use connection::Connection;
pub use members::{Bundle, Members, TlsChange};
pub use messages::{CloseReason, Input, Link, Output};
pub use reachability::{Check, PortMode, Reachability};
pub use sessions::Sessions;
pub use trial::{Trial, Verdict};
