//! What a standby asks of the ensemble that it follows.

pub(crate) mod auth;
pub(crate) mod monitor;
pub(crate) mod probe;
pub(crate) mod settings;
