//! Records the address and the users of each session, which the txn log lacks.
//!
//! Invariants:
//! * no client waits for the file: if the disk is too slow, records are dropped.
//!
//! See also: the file (`datadir::session_log`).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_api::inspection::{Client, SessionRecord};
use quorate_datadir::session_log::SessionLog;
use tokio::sync::Notify;
use tracing::warn;

use crate::net::client::port::ClientPort;
use crate::net::lock;
use quorate_base::Now;

/// Maximum number of records that wait for the disk.
const PENDING_MAX: usize = 32_768;
/// Minimum time between two writes.
const WRITE_PAUSE: Duration = Duration::from_millis(200);

/// The records that are not written yet.
#[derive(Default)]
pub struct SessionRecorder {
    pending: Mutex<Vec<SessionRecord>>,
    has_pending: Notify,
    /// Held while records are on their way to the file, so that a reader misses none.
    writing: Mutex<()>,
}

impl SessionRecorder {
    pub fn enqueue(&self, now: Now, client: &Client) {
        let mut pending = lock(&self.pending);
        if pending.len() < PENDING_MAX {
            pending.push(SessionRecord { time_ms: now.wall_ms, client: client.clone() });
            self.has_pending.notify_one();
        }
    }
}

/// Writes the pending records. Blocks.
pub fn flush(log: &SessionLog, clients: &ClientPort) -> std::io::Result<()> {
    let _writing = lock(&clients.recorder.writing);
    let records = std::mem::take(&mut *lock(&clients.recorder.pending));
    if records.is_empty() {
        return Ok(());
    }

    log.append(&records, || {
        let entries = clients.entries();
        let connected = entries.iter().filter_map(|(_, entry)| {
            let time_ms = entry.connection_stats.accepted_at.wall_ms;
            Some(SessionRecord { time_ms, client: Client::clone(&*entry.client()?) })
        });
        connected.collect()
    })
}

/// Writes records as they come, until the server stops.
pub async fn run(log: SessionLog, clients: Arc<ClientPort>) {
    let (stop, mut has_failed) = (&clients.server.stop, false);
    while !stop.is_cancelled() {
        // The pause collects records for one write. A stop ends the wait, but the last records are still written.
        let next = async {
            tokio::time::sleep(WRITE_PAUSE).await;
            clients.recorder.has_pending.notified().await;
        };
        stop.run_until_cancelled(next).await;

        let (log, port) = (log.clone(), Arc::clone(&clients));
        let Ok(written) = tokio::task::spawn_blocking(move || flush(&log, &port)).await else { return };

        // A lasting failure is logged once.
        if let Some(error) = written.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot record the clients of sessions; the history will lack their names");
        }
        has_failed = written.is_err();
    }
}
