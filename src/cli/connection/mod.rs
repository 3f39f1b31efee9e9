//! Where an ensemble is, and who connects to it: the same options for every command.
//!
//! Invariants:
//! * flags beat variables, which beat the context;
//! * a context's credentials and admin address apply only to its own servers;
//! * a password is read from a file or a hidden prompt, never from the command line, a variable or a context.
//!
//! See also: the connections themselves (`client::transport`, `tools::admin_port`).

pub(crate) mod admin_target;
mod args;
pub mod contexts;
mod endpoint;
mod installed;
pub mod kubernetes;
mod options;

pub use args::{ConnectionArgs, PortUse};
pub use endpoint::{Endpoint, note_chroot};
pub use options::ConnectionOptions;
