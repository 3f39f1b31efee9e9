//! The free space, the memory limit and the disk's progress of one server: this one, or a learner that has reported them.
//!
//! See also: the limits of a quorum (`leader::free_space`), when a disk counts as hung (`replication::disk_lag`).

use crate::effects::Effects;
use quorate_base::{DiskSpace, Millis, WriteSeq};

#[derive(Debug)]
pub(crate) struct Resources {
    space: DiskSpace,
    memory_limit_bytes: Option<u64>,
    disk_progress: Millis,
    /// `None` for a learner, whose writes are watched by their acknowledgements.
    watched_write: Option<WatchedWrite>,
}

/// A write that was not durable when the disk was sampled.
#[derive(Clone, Copy, Debug)]
struct WatchedWrite {
    seq: WriteSeq,
    since: Millis,
    /// How long the log has paused on purpose since then.
    paused: Millis,
}

impl Resources {
    pub(crate) fn new() -> Resources {
        Resources {
            space: DiskSpace::Enough,
            memory_limit_bytes: None,
            disk_progress: Millis(0),
            watched_write: None,
        }
    }

    pub(crate) fn space(&self) -> DiskSpace {
        self.space
    }

    pub(crate) fn set_space(&mut self, space: DiskSpace) {
        self.space = space;
    }

    pub(crate) fn memory_limit_bytes(&self) -> Option<u64> {
        self.memory_limit_bytes
    }

    pub(crate) fn set_memory_limit(&mut self, limit_bytes: Option<u64>) {
        self.memory_limit_bytes = limit_bytes;
    }

    /// Returns when the disk last completed one of the several syncs of a write.
    pub(crate) fn disk_progress(&self) -> Millis {
        self.disk_progress
    }

    pub(crate) fn on_disk_progress(&mut self, now: Millis) {
        self.disk_progress = now;
    }

    /// Samples the progress of the disk. It is done on each tick, so that writes cost nothing.
    pub(crate) fn sample_disk(&mut self, now: Millis, effects: &Effects) {
        let is_pending = |write: &WatchedWrite| !effects.is_synced(write.seq);

        // Only one write is watched at a time. Once it is durable, the newest one takes its place.
        let newest = Some(WatchedWrite { seq: effects.written(), since: now, paused: Millis(0) });
        self.watched_write = self.watched_write.filter(is_pending).or(newest.filter(is_pending));
    }

    /// Returns since when a write has waited for the disk without progress; `None` if no sampled write is pending.
    pub(crate) fn stalled_since(&self, effects: &Effects) -> Option<Millis> {
        let pending = self.watched_write.filter(|write| !effects.is_synced(write.seq));
        pending.map(|write| write.since.max(self.disk_progress))
    }

    /// Returns how much of that wait the log has paused on purpose.
    pub(crate) fn log_paused(&self) -> Millis {
        self.watched_write.map_or(Millis(0), |write| write.paused)
    }

    pub(crate) fn on_log_paused(&mut self, pause: Millis) {
        let Some(write) = &mut self.watched_write else { return };

        // The wait begins anew with each sign of progress, so earlier pauses are no part of it.
        if write.since < self.disk_progress {
            (write.since, write.paused) = (self.disk_progress, Millis(0));
        }
        write.paused = write.paused + pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::{Write, Zxid};

    #[test]
    fn disk_progress_resets_the_stall_timer_and_sync_clears_it() {
        let (mut resources, mut effects) = (Resources::new(), Effects::default());
        let seq = effects.write(Write::Truncate(Zxid(1)));
        resources.sample_disk(Millis(100), &effects);
        resources.sample_disk(Millis(200), &effects);
        resources.on_log_paused(Millis(30));
        assert_eq!(resources.stalled_since(&effects), Some(Millis(100)));

        resources.on_disk_progress(Millis(300));
        resources.on_log_paused(Millis(5));
        assert_eq!(
            (resources.stalled_since(&effects), resources.log_paused()),
            (Some(Millis(300)), Millis(5))
        );

        effects.on_synced(seq);
        assert_eq!(resources.stalled_since(&effects), None);
    }
}
