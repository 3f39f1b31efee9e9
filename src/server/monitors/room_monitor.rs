//! Restarts a member whose leader's snapshot has waited for room too long.
//!
//! Such a member has more in memory than on its disk, so it is silent in elections, and its leader keeps the log for it.
//! After a restart it reports the disk as it is, and gets a snapshot of the current tree.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;

use crate::exit::re_exec;
use crate::handle::ServerHandle;
use crate::monitors::beat;
use quorate_zab::effects::ServerState;

const INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two snapshots, even if the leader is gone or has given this member up.
const WAIT_MIN: Duration = Duration::from_secs(30);
/// The time after which the member tries a newer snapshot.
const WAIT_MAX: Duration = Duration::from_secs(600);

pub async fn run(server: Arc<ServerHandle>) {
    let mut since = Instant::now();
    loop {
        beat::next(INTERVAL).await;
        if server.stats.disk_missing.value() == 0 {
            since = Instant::now();
        }
        if since.elapsed() < WAIT_MIN {
            continue;
        }

        let report = server.loop_handle.status().await;
        let has_leader = report.is_none_or(|report| matches!(report.status(), ServerState::Joining(_)));
        if !has_leader || since.elapsed() >= WAIT_MAX {
            info!("still no space for the leader's snapshot; restarting with the data on the disk");
            re_exec();
        }
    }
}
