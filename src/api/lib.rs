//! What servers, tools and the operator tell each other: the reports of the admin port, and the order of a recovery.
//!
//! Invariants:
//! * it uses no crate of the workspace but `base`, so that a change of the server does not rebuild the operator;
//! * without features it has no socket or runtime.

#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod backup_schedule;
pub mod condition;
#[cfg(feature = "calendar")]
pub mod date;
pub mod dns;
#[cfg(feature = "calendar")]
pub mod duration;
pub mod exit_message;
#[cfg(feature = "http")]
pub mod http;
pub mod inspection;
pub mod reason;
pub mod recovery;
pub mod refusal;
pub mod report;
pub mod restore;
pub mod rotation;
pub mod server_info;
mod table;
pub mod tenant;

pub use table::table;
