//! Performs writes on the store and reports their outcome, on the thread that holds the `BatchWriter`.
//!
//! Invariants:
//! * a failure is reported once, and nothing after it is performed or reported.
//!
//! See also: which thread performs the writes (`writer`).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::error::Error;
use super::free_space::FreeSpaceReport;
use super::store::Store;
use crate::log::pace::LogPace;
use quorate_base::{Write, WriteSeq};

/// Interval between checks of the free disk space, which other processes change, too.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The free disk space is also checked after this many bytes were written, or after a fraction of the reserve if that
/// is less.
const SPACE_CHECK_BYTES: u64 = 1 << 20;
const LOOK_EVERY_PART: u64 = 16;
/// The first pause of a snapshot that waits for room, and the longest. Each is twice as long as the one before.
const ROOM_PAUSE_MIN: Duration = Duration::from_secs(1);
const ROOM_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Interval of the check for a stop during those pauses.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A report of the disk thread.
#[derive(Debug)]
pub enum DiskReport {
    /// Every write up to `seq` is durable.
    Durable {
        /// The last durable write.
        seq: WriteSeq,
        /// Duration of the batch, including its sync.
        took: Duration,
    },
    /// The free disk space: every second, and after each small fraction of the reserve that is written.
    FreeSpace(FreeSpaceReport),
    /// A leader's snapshot waits for this many bytes of space, and all later writes with it. Repeated until they are durable.
    NoRoom(u64),
    /// The disk failed, and the process must exit.
    Failed(Error),
}

/// The store, and the receiver of its reports.
pub(super) struct BatchWriter {
    pub(super) store: Store,
    pub(super) pace: LogPace,
    report: Box<dyn FnMut(DiskReport) + Send>,
    space_check: SpaceCheck,
    /// Whether no batch has come since the last check of the space.
    is_idle: bool,
    /// Set to end the wait for room.
    pub(super) is_stopping: Arc<AtomicBool>,
}

impl fmt::Debug for BatchWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchWriter").field("store", &self.store).finish_non_exhaustive()
    }
}

impl BatchWriter {
    pub(super) fn new(store: Store, report: impl FnMut(DiskReport) + Send + 'static) -> BatchWriter {
        let space_check = SpaceCheck { deadline: Instant::now(), bytes: 0 };
        BatchWriter {
            pace: LogPace::new(store.snapshots()),
            store,
            report: Box::new(report),
            space_check,
            is_idle: true,
            is_stopping: Arc::default(),
        }
    }

    /// Performs writes with one sync. `on_written` is called before the report, since other threads may use the
    /// `BatchWriter` right after it.
    pub(super) fn perform(
        &mut self,
        batch: &[(WriteSeq, Write)],
        on_written: impl FnOnce(),
    ) -> Result<(), Error> {
        // The disk may hold any part of the failed batch. A later write could leave a gap behind it.
        self.store.failure()?;

        let mut started = Instant::now();
        let mut performed = self.store.perform(batch);

        // The leader is spared another snapshot meanwhile, since this server joins it only once its writes are durable.
        let mut pause = ROOM_PAUSE_MIN;
        while let (Err(Error::NoRoom { missing_bytes, .. }), true) = (&performed, self.store.is_blocked()) {
            (self.report)(DiskReport::NoRoom(*missing_bytes));
            if !self.sleep_unless_stopping(pause) {
                return performed.map(drop);
            }
            pause = ROOM_PAUSE_MAX.min(2 * pause);
            (started, performed) = (Instant::now(), self.store.perform(batch));
        }
        on_written();
        match performed {
            Ok(seq) if !batch.is_empty() => {
                (self.report)(DiskReport::Durable { seq, took: started.elapsed() })
            }
            Ok(_) => {}
            Err(failure) => {
                (self.report)(DiskReport::Failed(failure.clone()));
                return Err(failure);
            }
        }

        batch.iter().for_each(|(_, write)| self.space_check.count(write));
        self.pace.on_written(txn_bytes(batch));
        self.is_idle = false;
        Ok(())
    }

    /// Returns whether the whole pause has passed.
    fn sleep_unless_stopping(&mut self, pause: Duration) -> bool {
        let end = Instant::now() + pause;
        while Instant::now() < end && !self.is_stopping.load(Relaxed) {
            self.check_free_space();
            std::thread::sleep(STOP_CHECK_INTERVAL);
        }
        !self.is_stopping.load(Relaxed)
    }

    /// Ends the log file.
    pub(super) fn roll(&mut self) -> Result<(), Error> {
        self.store.failure()?;
        self.store.roll().inspect_err(|failure| (self.report)(DiskReport::Failed(failure.clone())))
    }

    /// Checks the free disk space if that is due; returns the time until the next check.
    pub(super) fn check_free_space(&mut self) -> Duration {
        let now = Instant::now();
        if self.space_check.bytes == 0 || now >= self.space_check.deadline {
            self.space_check = SpaceCheck { deadline: now + SPACE_CHECK_INTERVAL, bytes: SPACE_CHECK_BYTES };

            // No batch follows the last txns before a pause.
            self.store.raise_committed_mark();
            if std::mem::replace(&mut self.is_idle, true) {
                self.store.shrink_buffer();
            }

            match self.store.free_space() {
                Ok(room) => {
                    // A small reserve is checked more often, so that writes cannot use much of it between two checks.
                    if room.reserve_bytes > 0 {
                        self.space_check.bytes = SPACE_CHECK_BYTES.min(room.reserve_bytes / LOOK_EVERY_PART);
                    }
                    self.pace.on_free_space(room);
                    (self.report)(DiskReport::FreeSpace(room));
                }
                // Not fatal: if the disk is full, the next write fails.
                Err(err) => tracing::debug!(%err, "cannot determine the free disk space"),
            }
        }
        self.space_check.deadline.saturating_duration_since(now)
    }
}

/// Returns the size of the txns among these writes.
pub(super) fn txn_bytes(writes: &[(WriteSeq, Write)]) -> u64 {
    let bytes = |write: &Write| if let Write::Append { txn, .. } = write { txn.len() as u64 } else { 0 };
    writes.iter().map(|(_, write)| bytes(write)).sum()
}

/// When the next check of the free disk space is due.
struct SpaceCheck {
    deadline: Instant,
    /// Bytes that may still be written before it.
    bytes: u64,
}

impl SpaceCheck {
    fn count(&mut self, write: &Write) {
        // All other writes have their own files, or remove some.
        let bytes = if let Write::Append { txn, .. } = write { txn.len() as u64 } else { u64::MAX };
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
