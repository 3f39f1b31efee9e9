//! What a disk stores when its tree contradicts a digest, and when a quorum confirms that tree.
//!
//! See also: who decides (`election::dispute`).

use tracing::warn;

use crate::context::ZabContext;
use quorate_base::{DiskCondition, DiskState, Millis, Zxid};

impl ZabContext {
    /// Records that the tree contradicts a digest. Returns the pause before this server asks for another one: a leader
    /// whose digests are always wrong must not send one tree after the other.
    pub(crate) fn on_wrong_tree(&mut self) -> Millis {
        warn!(
            "tree digest mismatch; this server will not vote or serve clients until its tree is confirmed or replaced"
        );
        self.give_up_vote(DiskCondition::WrongTree);
        let now = self.now();
        let is_repeated = self.disk.wrong_at.replace(now).is_some_and(|at| now.since(at) < self.init_limit());
        if is_repeated { self.sync_limit() } else { Millis(0) }
    }

    /// Like [`on_wrong_tree`](Self::on_wrong_tree), for a tree that no quorum can confirm, even after a restart.
    pub(crate) fn on_tree_refuted(&mut self) -> Millis {
        // One write stores this together with the condition.
        (self.disk.dispute.own, self.disk.state.quorate_after) = (None, None);
        self.on_wrong_tree()
    }

    /// Records that a quorum has the same tree at `zxid`. The digests of that txn's epoch then prove nothing.
    pub(crate) fn on_tree_confirmed(&mut self, zxid: Zxid) {
        let quorate_after = Some(Zxid::new(zxid.epoch(), Zxid::LAST_COUNTER));
        let condition = DiskCondition::Complete;
        self.store_state(DiskState { condition, quorate_after, ..self.disk.state.clone() });
    }
}
