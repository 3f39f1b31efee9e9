//! Backups: saving one from a running or a stopped server, keeping them in a directory or bucket, and restoring one.
//!
//! Saving and restoring are sequences of calls. Only those that wait for a server or a store are `async`, so that the caller can
//! cancel them.
//!
//! See also: the files of a restored server (`storage::restore`).

mod aws_settings;
pub mod folder;
mod object_store;
pub mod report;
pub mod restore;
mod restore_steps;
pub mod save;
pub mod stopped_server;
