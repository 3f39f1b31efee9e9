//! The state and the counters of a replica, for the metrics and the admin port.

pub mod inspect;
pub mod meters;
pub mod namespace_stats;
pub(crate) mod op_counts;
pub(crate) mod tenant_reports;
