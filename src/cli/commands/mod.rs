//! The subcommands, each with its flags.

pub mod bench;
pub(crate) mod console;
pub(crate) mod context;
pub mod data_dirs;
pub(crate) mod history;
#[cfg(feature = "operator")]
pub mod kubernetes;
pub mod local;
pub mod log;
pub mod log_repair;
pub mod manual;
pub(crate) mod member;
pub mod promote;
pub(crate) mod recipes;
pub mod recover;
pub(crate) mod sessions;
pub(crate) mod setup;
pub mod shell;
pub mod sidecar;
pub mod snapshot;
pub mod snapshot_diff;
pub mod status;
pub(crate) mod stopped_server;
pub(crate) mod tenant;
pub(crate) mod top;
pub(crate) mod undo;
