//! What is wrong with this server, as the one list that reports, metrics and the log show.
//!
//! Invariants:
//! * a server that is healthy, or that only waits for an ordinary election, has nothing above a note;
//! * the list is derived: nothing in the server decides by it.
//!
//! See also: the codes (`api::condition`), the task that logs them (`monitors::condition_monitor`).

pub(crate) mod certificates;
pub(crate) mod machine;
mod ports;
mod quorum;
mod resources;
pub mod tracker;

use quorate_api::condition::Condition;

use super::status_report::StatusReport;
use crate::net::client::port::ClientPort;
use crate::net::lock;

/// Returns the conditions at the time of `report`, causes first.
pub fn current(report: &StatusReport, clients: &ClientPort) -> Vec<Condition> {
    let found = of_report(report, clients);
    lock(&clients.server.findings.conditions).with_ages(found)
}

/// Returns the conditions that the monitor has seen last, for a server whose event loop does not reply.
pub fn last(clients: &ClientPort) -> Vec<Condition> {
    lock(&clients.server.findings.conditions).last()
}

/// Returns the conditions that need no earlier sample, without their ages.
pub(crate) fn of_report(report: &StatusReport, clients: &ClientPort) -> Vec<Condition> {
    let server = &clients.server;
    let backup = lock(&server.findings.backup).clone();
    [
        quorum::conditions(report, clients),
        resources::conditions(report, server),
        ports::conditions(&server.findings.pending_ports.values(), &report.replica.ensemble),
        certificates::conditions(&server.tls, (server.now)().wall_ms / 1000),
        Vec::from_iter(backup),
        crate::logs::conditions(),
    ]
    .concat()
}
