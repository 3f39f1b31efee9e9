//! The zxids that the history on this disk has dropped: recording them, taking a leader's, and finding applied txns among
//! them.
//!
//! Invariants:
//! * a learner never merges: the range of a candidate that failed may have txns that its successor commits;
//! * the ranges are stored before the txns that an earlier one could contain;
//! * only the ranges of a server that serves with a leader, or standalone, are certain.
//!
//! See also: the ranges (`quorate_base::DroppedZxids`), the clients (`replica::sessions::client_sessions`).

use crate::context::ZabContext;
use crate::machine::Zab;
use crate::settings::Standing;
use quorate_base::{DiskState, DroppedZxids, Epoch, Zxid};

impl Zab {
    /// Whether the history that this server serves has left out `zxid`.
    pub fn has_dropped(&self, zxid: Zxid) -> bool {
        // A successor may commit what this server, or its last leader, has only tried to drop.
        self.ctx.status().is_serving() && self.ctx.dropped().contains(zxid)
    }
}

impl ZabContext {
    pub(crate) fn dropped(&self) -> &DroppedZxids {
        &self.disk.state.dropped
    }

    pub(crate) fn set_dropped(&mut self, dropped: DroppedZxids) {
        self.store_state(DiskState { dropped, ..self.disk.state.clone() });
    }

    /// The ranges of this history once this server leads `epoch`.
    pub(crate) fn dropped_as_leader(&self, epoch: Epoch) -> DroppedZxids {
        if self.disk.epochs().current == epoch {
            return self.dropped().clone();
        }
        self.dropped_before(epoch)
    }

    /// Records what a standalone server leaves out. It continues its last epoch, unless it has just been promoted.
    pub(crate) fn drop_as_standalone(&mut self) {
        let (last, promoted_in) = (self.log_tail.last(), self.disk.epoch_min());
        let dropped = if last.epoch() < promoted_in {
            self.dropped_before(promoted_in)
        } else {
            self.dropped().continued(last, Epoch(0), last.next())
        };
        self.set_dropped(dropped);
    }

    /// The ranges of this history if it goes on with the start of `epoch`.
    fn dropped_before(&self, epoch: Epoch) -> DroppedZxids {
        // A disk that is not complete may lack the initial history of its current epoch.
        let known = if self.disk.is_complete() { self.disk.epochs().current } else { Epoch(0) };
        self.dropped().continued(self.log_tail.last(), known, Zxid::new(epoch, 0))
    }

    /// The last txn that this server has applied, if a history with these ranges has dropped it. No administrator looks
    /// after the files of a guest.
    pub(crate) fn applied_txn_in(&self, dropped: &DroppedZxids) -> Option<Zxid> {
        let applied = self.disk.last_applied.max(self.log_tail.delivered());
        let is_dropped = applied.counter() > 0 && dropped.contains(applied);
        (is_dropped && self.standing() != Standing::Guest).then_some(applied)
    }
}
