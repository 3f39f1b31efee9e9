//! The metrics of the ordinary log and of the audit log.

use super::Metric;
use crate::logs::{audit, lines};

pub(super) fn metrics() -> [Metric; 3] {
    [
        Metric::counter("quorate_log_lines_dropped", lines::dropped()),
        Metric::counter("quorate_audit_records_dropped", audit::dropped()),
        Metric::gauge("quorate_audit_queue_bytes", audit::pending_bytes()),
    ]
}
