//! File operations that take too long for the event loop: reading the log, and writing a snapshot. Each runs in a
//! background thread.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tracing::{error, info, warn};

use super::EffectExecutor;
use crate::exit::SNAPSHOT_FAILED;
use crate::report::status_report::{SavedSnapshot, SnapshotContent};
use quorate_base::{LinkId, LogPosition, Millis};
use quorate_core::replica::event::Event;
use quorate_core::tree::TreeSnapshot;
use quorate_storage::Error;
use quorate_zab::Input;

/// Minimum duration of a slow write of a snapshot: it has occupied the disk, or a processor that compresses it.
const SLOW_WRITE_MIN: Duration = Duration::from_millis(1);
/// Maximum pause after a slow write. Without a maximum, a disk that stalls would delay the snapshot for twice as long.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Size of the parts in which the log is read and sent to a learner. Large enough for a small overhead, and small
/// enough to cross a slow link within a fraction of a tick.
const LOG_PART_BYTES: usize = 1 << 20;

impl EffectExecutor {
    /// Reads a part of the log in a background thread, and reports it to the event loop.
    pub(super) fn read_log(&self, link: LinkId, position: LogPosition) {
        let (snapshots, inbox) = (self.snapshots.clone(), self.inbox.clone());
        self.tasks.spawn_blocking(move || {
            let part = snapshots.read_log(position, LOG_PART_BYTES).map_err(|error| error.to_string());
            let _ = inbox.blocking_send(Event::Zab(Input::LogRead(link, part))); // the event loop may have ended
        });
    }

    /// Writes a snapshot in a background thread. A failure is reported to the requester. Without a requester it stops
    /// the server, unless only the disk space is missing.
    pub fn take_snapshot(
        &mut self,
        image: TreeSnapshot,
        requester: Option<oneshot::Sender<Result<SavedSnapshot, String>>>,
    ) {
        // A guest stores nothing, and its admin port takes no requests for snapshots.
        if self.writes.is_discarding() {
            let inbox = self.inbox.clone();
            self.tasks.spawn(async move { drop(inbox.send(Event::SnapshotEnded).await) }); // the event loop may have ended
            return;
        }

        // Later txns go to a new log file, so that a purge can delete the older ones.
        self.writes.roll();

        let (snapshots, stats, inbox) = (self.snapshots.clone(), Arc::clone(&self.stats), self.inbox.clone());
        self.tasks.spawn_blocking(move || {
            let (zxid, started) = (image.zxid(), Instant::now());
            let written =
                snapshots.write(zxid, image.digest(), |out| image.write_body(&mut PacedWriter(out)));
            let took = started.elapsed();
            stats.snapshot_time.observe(Millis::from(took).0);

            match &written {
                Ok(()) => stats.snapshot_missing.set(0),
                Err(Error::NoRoom { missing_bytes, .. }) => stats.snapshot_missing.set(*missing_bytes),
                Err(_) => {}
            }

            // The log still has every txn, so a missing snapshot loses nothing.
            match &written {
                Ok(()) => info!(%zxid, ?took, "snapshot written"),
                Err(Error::HistoryReplaced { .. }) => {
                    info!(%zxid, "snapshot dropped: data replaced")
                }
                // The event loop reacts to a corrupt tree.
                Err(error) if requester.is_some() || image.is_corrupt() => {
                    warn!(%zxid, %error, "snapshot failed")
                }
                Err(error) if error.is_full() => {
                    warn!(%zxid, %error, "no disk space for a snapshot; the log continues without it")
                }
                Err(error) => {
                    error!(%zxid, %error, "snapshot failed; stopping the server");
                    crate::exit::exit(SNAPSHOT_FAILED);
                }
            }

            // The file is opened before the event loop can start another snapshot, after which a purge may remove it.
            if let Some(requester) = requester {
                let path = snapshots.path(zxid);
                let content = match &written {
                    Ok(()) => File::open(&path)
                        .map(SnapshotContent::File)
                        .map_err(|error| format!("open {}: {error}", path.display())),
                    Err(error) if error.is_full() => Ok(SnapshotContent::Unwritten(image, error.to_string())),
                    Err(error) => Err(error.to_string()),
                };
                drop(requester.send(content.map(|content| SavedSnapshot { zxid, content }))); // the requester may have timed out
            }

            // The event loop is notified of a failure, too: it starts no other snapshot before this one has ended.
            drop(inbox.blocking_send(Event::SnapshotEnded)); // the event loop may have ended
        });
    }
}

/// A writer that pauses after each slow write for as long as it took, since the log and the clients need the disk and
/// the processors, too.
struct PacedWriter<'a>(&'a mut dyn io::Write);

impl io::Write for PacedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let started = Instant::now();
        let size = self.0.write(bytes)?;
        let took = started.elapsed();
        if took >= SLOW_WRITE_MIN {
            std::thread::sleep(took.min(PAUSE_MAX));
        }
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
