//! How far this server's own disk lags: whether the tree may get ahead of it, and when it counts as hung.
//!
//! Invariants:
//! * the tree gets ahead of the log only with txns that a quorum of this server's own ensemble has on disk.

use crate::context::ZabContext;
use crate::effects::ServerState;
use quorate_base::{Millis, WriteSeq};

impl ZabContext {
    /// The size of the txns that may be delivered before they are durable here; `None` if none may be.
    pub(crate) fn ahead_bytes_max(&self) -> Option<usize> {
        let status = self.status();
        let has_quorum_behind =
            status.is_serving() && status != ServerState::Standalone && self.standby.is_none();
        has_quorum_behind.then_some(self.settings.pinned_bytes_max)
    }

    /// Samples the progress of the disk. It is done on each tick, so that writes cost nothing.
    pub(crate) fn sample_disk(&mut self) {
        let is_pending = |(seq, _): &(WriteSeq, Millis)| !self.effects.is_synced(*seq);

        // Only one write is watched at a time. Once it is durable, the newest one takes its place.
        let newest = Some((self.effects.written(), self.now.mono));
        self.watched_write = self.watched_write.filter(is_pending).or(newest.filter(is_pending));
    }

    /// How long a write has been waiting for the disk without progress.
    pub(crate) fn disk_delay(&self) -> Millis {
        let pending = self.watched_write.filter(|(seq, _)| !self.effects.is_synced(*seq));
        pending.map_or(Millis(0), |(_, since)| self.idle_time(since.max(self.disk_progress)))
    }

    /// Whether a write has waited for `syncLimit`, or holds up the tree. A burst of large txns reaches the bound on a
    /// healthy disk, too, so that counts only after a tick.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        let is_at_bound = self.history.ahead_bytes() > self.settings.pinned_bytes_max;
        self.disk_delay() > if is_at_bound { self.settings.tick } else { self.sync_limit() }
    }
}
