//! Tracks how far back this server's history reaches, so that a status report reads no file.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::Zxid;
use quorate_datadir::past::{LocalHistory, Reach};

use crate::handle::ServerHandle;
use crate::monitors::beat;
use crate::net::lock;

/// The files are polled, since `quorate purge` and scripts delete them, too.
const INTERVAL: Duration = Duration::from_secs(2);

/// Updates the reach at an interval. Never returns.
pub async fn run(history: LocalHistory, server: Arc<ServerHandle>) {
    let mut last_applied = Zxid::NONE;
    loop {
        // A history without a txn gets its time from the next one.
        let applied = server.service.tree.read(|tree| tree.zxid());
        let known = lock(&server.findings.history_reach)
            .filter(|reach| reach.time_ms.is_some() || applied == last_applied);
        last_applied = applied;

        let history = history.clone();
        let Some(reach) = beat::check(move || refresh(&history, known)).await else { return };
        *lock(&server.findings.history_reach) = reach;
        beat::next(INTERVAL).await;
    }
}

/// Reads a log only if the oldest snapshot has changed. Errors are ignored, since the disk thread reports a bad disk.
fn refresh(history: &LocalHistory, known: Option<Reach>) -> Option<Reach> {
    let oldest = history.files().ok()?.oldest_snapshot()?;
    known.filter(|known| known.zxid == oldest.0).or_else(|| history.reach().ok())
}
