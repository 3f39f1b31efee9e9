//! Group commit: how many writes share one sync, and how long a slow disk waits for them.
//!
//! Invariants:
//! * the disk thread waits only after a slow sync, and no longer than that sync took;
//! * it never waits for more writes than were in progress before, so a single client with one write at a time is not
//!   delayed;
//! * it never waits for more than [`EXPECTED_MAX`] writes, since a larger batch saves little;
//! * after a wait in vain it skips the wait for the next sync, then for two, four and up to [`WITHOUT_MAX`] syncs.
//!
//! Clients that wait for their writes send the next ones as soon as a sync has ended. If the next sync began with the
//! first of them, the others would have to wait for that sync and for their own.
//!
//! See also: performing writes (`batch_writer`), the waiting itself (`writer`).

use std::time::Duration;

/// At this number of writes a sync begins without further waiting. This bounds the latency of the first one, and lets
/// durable txns be applied while the next batch is written.
const ENOUGH_MIN: usize = 256;
/// Target batch size per millisecond of fsync latency: about as many writes as arrive during a sync.
const ENOUGH_PER_MS: usize = 500;
/// Maximum number of writes to wait for: this many are worth a sync of their own.
const EXPECTED_MAX: usize = 128;
/// Sync duration from which waiting is worthwhile: a faster disk finishes its next sync before most clients have sent
/// anything.
const SLOW: Duration = Duration::from_millis(1);
/// Longer syncs count as this long: the disk stalled or wrote a large batch, and waiting longer would only add to the
/// delay.
const TOOK_MAX: Duration = Duration::from_millis(5);
/// Once most of the expected writes have arrived, wait for the next one only this fraction (1/8) of the last sync's
/// duration.
const NEXT_PART: u32 = 8;
/// Maximum number of syncs without a wait after repeated waits in vain.
const WITHOUT_MAX: u32 = 32;

/// Statistics of the last syncs.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// Duration of the last sync, at most [`TOOK_MAX`].
    last_sync: Duration,
    /// Writes expected before the next sync: as many as the last sync covered, plus those that arrived during it.
    expected: usize,
    /// Number of syncs for which the wait is still skipped.
    syncs_to_skip: u32,
    /// The last value that `syncs_to_skip` was set to; 0 once a wait succeeded.
    last_without: u32,
}

impl GroupCommit {
    /// The number of writes at which a sync begins without further waiting.
    pub(crate) fn target_batch(&self) -> usize {
        ENOUGH_MIN.max(self.last_sync.as_micros() as usize * ENOUGH_PER_MS / 1_000)
    }

    /// How long to wait for another write, with `writes` queued and `elapsed` passed since the last sync.
    pub(crate) fn wait(&self, writes: usize, elapsed: Duration) -> Duration {
        // No wait on a fast disk, after waits in vain, or if all writes in progress have arrived.
        if self.last_sync < SLOW || self.syncs_to_skip > 0 || writes >= self.expected {
            return Duration::ZERO;
        }
        let remaining = self.last_sync.saturating_sub(elapsed);

        // Most clients have sent their next write. The others may be slow or gone, and are given little time.
        if self.has_most(writes) { remaining.min(self.last_sync / NEXT_PART) } else { remaining }
    }

    /// Records a sync of `writes` writes that took `took`, during which `arrived` more writes arrived.
    pub(crate) fn on_synced(&mut self, writes: usize, took: Duration, arrived: usize) {
        // A wait succeeded if most of the expected writes arrived. Otherwise the load has changed, and waiting pauses
        // for twice as many syncs as the last time.
        if self.syncs_to_skip > 0 {
            self.syncs_to_skip -= 1;
        } else if self.has_most(writes) {
            self.last_without = 0;
        } else if self.last_sync >= SLOW {
            self.last_without = (self.last_without * 2).clamp(1, WITHOUT_MAX);
            self.syncs_to_skip = self.last_without;
        }
        (self.last_sync, self.expected) = (took.min(TOOK_MAX), EXPECTED_MAX.min(writes + arrived));
    }

    fn has_most(&self, writes: usize) -> bool {
        writes * 4 >= self.expected * 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn synced(writes: usize, took: Duration, came: usize) -> GroupCommit {
        let mut group = GroupCommit::default();
        group.on_synced(writes, took, came);
        group
    }

    #[test]
    fn slow_disk_waits_for_the_previous_number_of_concurrent_writes() {
        let group = synced(5, 4 * MS, 3);
        assert_eq!(group.wait(5, MS), 3 * MS);
        assert_eq!(group.wait(5, 5 * MS), Duration::ZERO);
        assert_eq!(group.wait(6, MS), MS / 2, "most are there");
        assert_eq!(group.wait(8, MS), Duration::ZERO);
        assert_eq!(synced(2, 1_000 * MS, 0).wait(1, MS), TOOK_MAX - MS);
    }

    #[test]
    fn no_wait_for_a_fast_disk_a_single_writer_or_a_large_batch() {
        assert_eq!(synced(100, SLOW / 2, 100).wait(1, Duration::ZERO), Duration::ZERO);
        assert_eq!(synced(1, 4 * MS, 0).wait(1, Duration::ZERO), Duration::ZERO);
        assert_eq!(synced(500, 4 * MS, 500).wait(EXPECTED_MAX, Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn useless_waits_back_off() {
        let mut group = synced(8, 4 * MS, 0);
        let mut waits_after = |writes| {
            group.on_synced(writes, 4 * MS, 8 - writes);
            !group.wait(1, MS).is_zero()
        };
        assert!(waits_after(8) && waits_after(6), "most of them came");
        let mut syncs_without = || (0..100).position(|_| waits_after(5));
        let pauses: Vec<_> = (0..7).filter_map(|_| syncs_without()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 32]);
        assert!(waits_after(8) && !waits_after(5) && waits_after(5));
    }

    #[test]
    fn slower_sync_raises_the_target_batch() {
        assert_eq!(GroupCommit::default().target_batch(), ENOUGH_MIN);
        assert_eq!(synced(1, 4 * MS, 0).target_batch(), 2_000);
        assert_eq!(synced(2_000, 1_000 * MS, 0).target_batch(), 2_500, "after a stall");
    }
}
