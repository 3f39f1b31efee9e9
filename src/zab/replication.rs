//! The way of txns from the log to the tree and to learners, which all roles share.

pub(crate) mod delivery;
pub(crate) mod disk_lag;
pub(crate) mod learner_feed;
pub(crate) mod log_tail;
pub(crate) mod portion;
pub(crate) mod rest;
pub(crate) mod sync_plan;
