//! The metrics of a relay, and the one that it shares with a guest.

use super::{Metric, format, process};
use quorate_base::metrics::{Counter, Summary};

#[derive(Debug, Default)]
pub struct RelayStats {
    /// Frames of the application, and frames for it.
    pub packets_received: Counter,
    pub packets_sent: Counter,
    /// Time from a notice to the switch, in ms.
    pub move_time: Summary,
    /// Notices after which the application's connection was closed.
    pub failed_moves: Counter,
    /// Searches that have found no member.
    pub dial_failures: Counter,
}

/// The present state of a relay.
#[derive(Clone, Copy, Debug)]
pub struct RelayGauges {
    pub connection_count: usize,
    /// Whether its last login has worked, and a member still serves.
    pub is_connected: bool,
    pub is_login_refused: bool,
    /// Whether a renewed bundle does not work.
    pub is_bundle_refused: bool,
}

/// The gauge that is 1 while a sidecar has its ensemble. Alerts tell a guest from a member by it.
pub(super) const CONNECTED: &str = "quorate_sidecar_connected";

/// Returns the metrics of a guest that has not started yet, in Prometheus' text format.
pub fn of_starting_guest() -> String {
    format::to_prometheus(&[Metric::gauge(CONNECTED, 0)])
}

impl RelayStats {
    /// Returns these metrics and those of the process in Prometheus' text format.
    pub fn to_prometheus(&self, gauges: RelayGauges) -> String {
        let metrics = [
            Metric::gauge("num_alive_connections", gauges.connection_count as u64),
            Metric::gauge(CONNECTED, gauges.is_connected.into()),
            Metric::gauge("quorate_sidecar_login_refused", gauges.is_login_refused.into()),
            Metric::gauge("quorate_sidecar_bundle_refused", gauges.is_bundle_refused.into()),
            Metric::counter("packets_received", self.packets_received.count()),
            Metric::counter("packets_sent", self.packets_sent.count()),
            Metric::advanced("quorate_move_time", &self.move_time),
            Metric::counter("quorate_failed_moves", self.failed_moves.count()),
            Metric::counter("quorate_dial_failures", self.dial_failures.count()),
        ];
        format::to_prometheus(&metrics) + &process::to_prometheus()
    }
}
