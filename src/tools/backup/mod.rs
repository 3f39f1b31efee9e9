//! Backups: saving one from a running or a stopped server, keeping them in a directory or bucket, and restoring one.
//!
//! Saving and restoring are sequences of calls. Only those that wait for a server or a store are `async`, so that the caller can
//! cancel them.
//!
//! See also: the files of a restored server (`storage::restore`).

mod aws_settings;
mod bucket;
mod early_reply;
pub mod folder;
pub mod missing_acls;
pub mod name;
pub mod restore;
mod restore_steps;
mod retention;
pub mod save;
pub mod stopped_server;
mod store_client;
pub mod undo_restore;

pub use bucket::is_url;
