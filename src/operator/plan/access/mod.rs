//! Plans who can reach an ensemble, and who can write to its root.

pub(super) mod network_policy;
pub mod root;
