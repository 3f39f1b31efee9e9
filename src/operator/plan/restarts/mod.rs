//! When members restart, and in which order: rollouts, repairs, and the checks before them.

pub(crate) mod balance;
pub(crate) mod disruption;
pub mod floor;
pub(crate) mod listing;
pub(crate) mod repair;
pub(crate) mod restart_gate;
pub mod restore;
pub(crate) mod rollout;
pub(crate) mod standbys;
pub(crate) mod stranded;
pub(crate) mod upgrade_slot;
pub(crate) mod version;
