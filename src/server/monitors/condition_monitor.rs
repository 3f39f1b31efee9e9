//! Samples the server's conditions every second, and logs their beginning and their end.
//!
//! See also: the conditions themselves (`report::conditions`).

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Snapshots;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use crate::net::admin::health::Health;
use crate::net::client::port::ClientPort;
use crate::net::lock;
use crate::report::conditions::{self, machine::MachineSampler};

const INTERVAL: Duration = Duration::from_secs(1);

/// Never returns. `crash_count` is the number of crashes shortly before this start.
pub async fn run(clients: Arc<ClientPort>, health: Arc<Health>, snapshots: Snapshots, crash_count: u64) {
    let server = &clients.server;
    let (mut machine, mut sampled_at) = (MachineSampler::new(crash_count), (server.clock)());
    loop {
        let report = server.loop_handle.status().await;
        if let Some(report) = &report {
            check_snapshot_room(server, &snapshots, report.replica.memory.tree_bytes).await;
        }

        let now = (server.clock)();
        let elapsed = now.since(std::mem::replace(&mut sampled_at, now));
        let reported = report.map(|report| conditions::of_report(&report, &clients));
        let sampled = machine.sample(now, &health, &clients);
        let changes = lock(&server.findings.conditions).record(elapsed, reported, sampled);
        changes.iter().for_each(|change| change.log());
        if !lock(&server.findings.conditions).is_steady() {
            beat::on_activity();
        }
        beat::next(INTERVAL).await;
    }
}

/// Forgets a failed snapshot once the next one would fit, which an idle server may not try for a long time.
async fn check_snapshot_room(server: &ServerHandle, snapshots: &Snapshots, tree_bytes: u64) {
    if server.stats.snapshot_missing.value() == 0 {
        return;
    }
    let snapshots = snapshots.clone();
    let may_fit = move || snapshots.volumes().is_ok_and(|volumes| snapshots.may_fit(tree_bytes, volumes));
    if let Ok(Ok(true)) = timeout(INTERVAL, spawn_blocking(may_fit)).await {
        server.stats.snapshot_missing.set(0);
    }
}
