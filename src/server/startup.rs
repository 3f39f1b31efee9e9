//! The way from a configuration and its directories to a running server.

pub mod check;
pub mod config_pointer;
pub(crate) mod configured_membership;
pub(crate) mod crash_loop_guard;
pub(crate) mod crash_record;
pub(crate) mod credentials;
pub(crate) mod decision;
pub(crate) mod guest;
pub(crate) mod identity;
pub(crate) mod initial_restore;
pub(crate) mod limits;
pub(crate) mod load;
pub(crate) mod loaded_data;
pub(crate) mod log_volume;
pub(crate) mod membership;
pub mod memory_limit;
pub mod misread_dirs;
pub(crate) mod ordered_restore;
pub(crate) mod process;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod stateful_set;
pub(crate) mod super_user;
