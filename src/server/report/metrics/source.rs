//! Metrics about the ensemble that this server follows or has followed, its source.
//! See also: the lag (`zab::source_lag`), the checks of the source (`server::source_monitor`).

use super::Metric;
use crate::report::status_report::StatusReport;

pub(super) fn metrics(report: &StatusReport) -> Vec<Metric> {
    let Some(standby) = &report.replica.zab.standby else {
        let Some(old) = &report.source.old_ensemble else { return Vec::new() };
        return vec![
            Metric::gauge("quorate_source_clients", old.clients),
            Metric::gauge("quorate_source_leaders", old.leaders.len() as u64),
        ];
    };
    let mut metrics = vec![
        Metric::gauge("quorate_source_connected", u64::from(standby.is_connected)),
        Metric::gauge("quorate_source_lag", standby.lag),
        Metric::gauge("quorate_source_different_settings", report.source.all_differences().len() as u64),
    ];
    metrics.extend(standby.age.map(|age| Metric::gauge("quorate_source_age_seconds", age.0 / 1000)));
    metrics
}
