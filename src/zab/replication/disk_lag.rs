//! How far this server's own disk lags: whether the tree may get ahead of it, and when it counts as hung.
//!
//! Invariants:
//! * the tree gets ahead of the log only with txns that a quorum of this server's own ensemble has on disk.

use crate::context::ZabContext;
use crate::effects::ServerState;
use crate::machine::Zab;
use quorate_base::Millis;

impl Zab {
    /// Whether this server's disk has stopped completing its writes.
    pub fn is_disk_hanging(&self) -> bool {
        self.ctx.is_disk_hanging()
    }

    /// Records that the log has paused on purpose for this long, so that it does not fill its volume.
    pub fn on_log_paused(&mut self, pause: Millis) {
        self.ctx.resources.on_log_paused(pause);
    }
}

impl ZabContext {
    /// The size of the txns that may be delivered before they are durable here; `None` if none may be.
    pub(crate) fn ahead_bytes_max(&self) -> Option<usize> {
        let status = self.status();
        let has_quorum_behind =
            status.is_serving() && status != ServerState::Standalone && self.standby.is_none();
        has_quorum_behind.then_some(self.settings.pinned_bytes_max)
    }

    /// How long a write has been waiting for the disk without progress.
    pub(crate) fn disk_delay(&self) -> Millis {
        self.resources.stalled_since(&self.effects).map_or(Millis(0), |since| self.idle_time(since))
    }

    /// Whether a write has waited for `syncLimit`, or holds up the tree. A burst of large txns reaches the bound on a
    /// healthy disk, too, so that counts only after a tick in which the log has not paused on purpose.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        let is_at_bound = self.log_tail.ahead_bytes() > self.settings.pinned_bytes_max;
        let (delay, paused) = (self.disk_delay(), self.resources.log_paused());
        delay > self.sync_limit() || is_at_bound && delay > self.settings.tick + paused
    }
}
