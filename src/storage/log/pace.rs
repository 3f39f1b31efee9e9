//! Slows the log when it would fill its volume before a snapshot and a purge have made room.
//!
//! The log's rate is limited to its usable space per fill time. So it slows down as the volume fills, and a volume with
//! room does not notice. Without purging, nothing would make room, so the log has no pace.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::free_space::FreeSpaceReport;
use crate::snapshot::Snapshots;
use quorate_base::Millis;

/// Several times what a server on a busy machine needs to notice that a snapshot is due.
const FILL_TIME_MIN: Duration = Duration::from_secs(1);
/// Shorter pauses add up until they are worth a sleep.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Far below `syncLimit`, after which a member counts as hung.
const PAUSE_MAX: Duration = Duration::from_secs(2);
const PAUSE_STEP: Duration = Duration::from_millis(10);
/// Less usable space counts as this much, since txns of sessions are written into the reserve, too.
const USABLE_BYTES_MIN: u64 = 2 << 20;
/// A batch ends once it takes this fraction (1/64) of the usable space.
const BATCH_PART: u64 = 64;

impl Snapshots {
    /// Multiplies the fill time by `factor`, until the next call. With 0, as at the start, the log never pauses.
    pub fn slow_log(&self, factor: u32) {
        self.shared.slowdown.store(factor, Relaxed);
    }

    /// Returns how long the log has paused since the last call, also within a pause that goes on.
    pub fn take_log_pause(&self) -> Millis {
        Duration::from_micros(self.shared.paused_micros.swap(0, Relaxed)).into()
    }

    fn slowdown(&self) -> u32 {
        self.shared.slowdown.load(Relaxed)
    }

    /// Waits for `pause`, or until the log is slowed less than now.
    pub(crate) fn pause_log(&self, pause: Duration) {
        let (mut remaining, factor) = (pause, self.slowdown().max(1));
        while !remaining.is_zero() && self.slowdown() >= factor {
            let started = Instant::now();
            std::thread::sleep(remaining.min(PAUSE_STEP));
            let slept = started.elapsed();
            self.shared.paused_micros.fetch_add(slept.as_micros() as u64, Relaxed);
            remaining = remaining.saturating_sub(slept);
        }
    }
}

/// The pause that the log owes for what it has written.
#[derive(Debug)]
pub(crate) struct LogPace {
    snapshots: Snapshots,
    usable_bytes: u64,
    pause: Duration,
}

impl LogPace {
    pub(crate) fn new(snapshots: Snapshots) -> LogPace {
        LogPace { snapshots, usable_bytes: u64::MAX, pause: Duration::ZERO }
    }

    pub(crate) fn on_free_space(&mut self, report: FreeSpaceReport) {
        self.usable_bytes = report.free_bytes.saturating_sub(report.reserve_bytes).max(USABLE_BYTES_MIN);
    }

    pub(crate) fn on_written(&mut self, bytes: u64) {
        let fill_time = FILL_TIME_MIN * self.snapshots.slowdown();
        self.pause += fill_time.mul_f64(bytes as f64 / self.usable_bytes as f64);
    }

    pub(crate) fn batch_bytes_max(&self) -> u64 {
        self.usable_bytes / BATCH_PART
    }

    pub(crate) fn is_pause_due(&self) -> bool {
        self.pause >= PAUSE_MIN
    }

    /// Returns how long to wait before the next batch.
    pub(crate) fn take_pause(&mut self) -> Duration {
        if self.is_pause_due() { std::mem::take(&mut self.pause).min(PAUSE_MAX) } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::SimDisk;
    use quorate_base::{Compression, DiskSpace};

    #[test]
    fn pause_grows_as_the_volume_fills() {
        let snapshots = Snapshots::new(Arc::new(SimDisk::new(1)), "/".into(), "/".into(), Compression::None);
        snapshots.slow_log(16);
        let pauses = [1 << 40, 128 << 20, 32 << 20, 0].map(|free_bytes| {
            let mut pace = LogPace::new(snapshots.clone());
            pace.on_free_space(FreeSpaceReport { room: DiskSpace::Enough, free_bytes, reserve_bytes: 0 });
            pace.on_written(1 << 20);
            pace.take_pause().as_millis()
        });
        assert_eq!(pauses, [0, 125, 500, 2_000]);
    }

    #[test]
    fn log_pauses_only_with_a_slowdown_and_reports_the_time_once() {
        let snapshots = Snapshots::new(Arc::new(SimDisk::new(1)), "/".into(), "/".into(), Compression::None);
        let mut pace = LogPace::new(snapshots.clone());
        pace.on_free_space(FreeSpaceReport {
            room: DiskSpace::Enough,
            free_bytes: 64 << 20,
            reserve_bytes: 0,
        });
        pace.on_written(1 << 20);
        assert!(!pace.is_pause_due());

        snapshots.slow_log(1);
        pace.on_written(1 << 20);
        snapshots.pause_log(pace.take_pause());
        assert!(snapshots.take_log_pause() >= Millis(15));
        assert_eq!(snapshots.take_log_pause(), Millis(0));
    }
}
