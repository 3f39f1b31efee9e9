//! What a server does as a leader, a learner or a standby.

pub(crate) mod lead;
pub(crate) mod learn;
pub(crate) mod promotion;
pub(crate) mod reap;
pub(crate) mod role;
pub(crate) mod source_check;
pub(crate) mod transfer;
