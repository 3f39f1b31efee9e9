//! Measurements of a running server, and warnings about it.

pub(crate) mod fence_monitor;
pub(crate) mod leak_monitor;
pub(crate) mod limit_monitor;
pub(crate) mod replication_timer;
pub(crate) mod session_recorder;
pub(crate) mod set_aside_monitor;
pub(crate) mod stage_timer;
pub(crate) mod status_report;
pub(crate) mod watchdog;
