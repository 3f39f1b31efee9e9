//! Finds the members of an ensemble and their admin ports, for all commands.
//!
//! Invariants:
//! * no session is opened, and no credential is sent.
//!
//! See also: the grammar of `--admin` (`admin_address`), conclusions from the replies (`status`).

mod admin_ports;
pub(crate) mod loopback;
mod port_checks;
pub mod query;
pub mod survey;

pub use admin_ports::{Members, Replies, local_admin_port};
