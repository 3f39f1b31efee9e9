//! Metrics about the ensemble that this server follows or has followed, its source.
//!
//! Invariants:
//! * a server without a source has none of them.
//!
//! See also: the lag (`zab::source_lag`), the checks of the source (`server::source_monitor`).

use super::Metric;
use crate::net::status_report::StatusReport;

pub(super) fn metrics(report: &StatusReport) -> Vec<Metric> {
    let Some(standby) = report.replica.zab.standby else {
        return Vec::from_iter(
            report.source.clients.map(|clients| Metric::gauge("quorate_source_clients", clients)),
        );
    };
    let mut metrics = vec![
        Metric::gauge("quorate_source_connected", u64::from(standby.is_connected)),
        Metric::gauge("quorate_source_lag", standby.lag),
        Metric::gauge("quorate_source_different_settings", report.source.differences.len() as u64),
    ];
    metrics.extend(standby.age.map(|age| Metric::gauge("quorate_source_age_seconds", age.0 / 1000)));
    metrics
}
