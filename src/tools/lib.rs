//! Administration of servers: their state, the procedures of promotion, recovery, backup and restore, and work on
//! subtrees.
//!
//! Invariants:
//! * a procedure has no terminal and no clock of its own: the caller passes them (`environment`);
//! * without features this crate has no socket, file or runtime, so a simulator can run promotions and recoveries.
//!
//! See also: arguments and exit codes (`cli`), the other side of the admin port (the server's `net::admin`).

#![deny(clippy::print_stdout, clippy::print_stderr)]
// A procedure runs on its caller's thread, so its futures need not be `Send`.
#![allow(async_fn_in_trait)]

#[cfg(feature = "network")]
pub mod admin_address;
#[cfg(feature = "network")]
pub mod admin_port;
#[cfg(feature = "network")]
pub mod backup;
#[cfg(feature = "network")]
pub mod discovery;
pub mod environment;
#[cfg(feature = "network")]
pub mod inspection;
#[cfg(feature = "network")]
mod local_token;
pub mod membership;
#[cfg(feature = "network")]
pub mod names;
#[cfg(feature = "network")]
pub mod peers;
pub mod promote;
pub mod recovery;
pub mod shell_word;
pub mod status;
#[cfg(feature = "network")]
pub mod subtree;
#[cfg(feature = "network")]
pub mod tenants;

#[cfg(feature = "network")]
#[cfg(test)]
mod tests;
