//! The metrics of a relay.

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

impl RelayStats {
    /// Returns these metrics and those of the process in Prometheus' text format.
    pub fn to_prometheus(&self, connection_count: usize) -> String {
        let metrics = [
            Metric::gauge("num_alive_connections", connection_count as u64),
            Metric::counter("packets_received", self.packets_received.count()),
            Metric::counter("packets_sent", self.packets_sent.count()),
            Metric::advanced("quorate_move_time", &self.move_time),
            Metric::counter("quorate_failed_moves", self.failed_moves.count()),
            Metric::counter("quorate_dial_failures", self.dial_failures.count()),
        ];
        format::to_prometheus(&metrics) + &process::to_prometheus()
    }
}
