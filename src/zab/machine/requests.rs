//! What the replica asks of the protocol between two steps, such as proposals, syncs and the results of its snapshots.
//! Each request goes to the current role.

use super::{Zab, ZabRole};
use crate::codec::packet::Proposal;
use crate::effects::ZabEvent;
use crate::election::Looking;
use crate::follower::Follower;
use crate::standalone::Standalone;
use quorate_base::{
    Ancestors, DiskCondition, DroppedZxids, Epoch, Lineage, LineageId, LinkId, Millis, Now, OldFiles, Origin,
    SessionId, SnapshotBody, Write, Zxid,
};

impl Zab {
    /// The zxid of the next proposal. `None` if this server is not the leader or is stepping down, or if the epoch's
    /// counter is exhausted.
    pub fn next_zxid(&self) -> Option<Zxid> {
        match &self.role {
            ZabRole::Standalone(_) => Standalone::next_zxid(&self.ctx),
            ZabRole::Leading(leader) => leader.next_zxid(&self.ctx),
            ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => None,
        }
    }

    /// Standalone: replaces the history with a snapshot whose tree is installed, and which gets `zxid`. `last` is the last
    /// txn of the backup, and `saved_digest` its digest before its sessions ended.
    pub fn restore(
        &mut self,
        now: Now,
        (last, zxid): (Zxid, Zxid),
        body: SnapshotBody,
        digest: u64,
        saved_digest: u64,
    ) {
        assert!(matches!(self.role, ZabRole::Standalone(_)), "a member's history belongs to its ensemble");
        self.ctx.clock.set(now);

        // After a crash the files may be those of either history, so they have no id until the snapshot is durable.
        self.ctx.set_lineage(None, Ancestors::default());

        // If the old files stay, their next start removes this range, which ends above them.
        self.ctx.set_dropped(DroppedZxids::default().continued(last, Epoch(0), zxid));
        let seq = self.ctx.effects.write(Write::Replace { zxid, body, digest, old: OldFiles::Replaced });
        self.ctx.log_tail.replace(zxid, seq);

        let id = LineageId::of_restore(saved_digest, [digest, zxid.0.cast_unsigned()]);
        let lineage =
            Lineage { id, epoch: zxid.epoch().max(self.ctx.disk.epochs().current), origin: Origin::Restore };
        self.ctx.set_lineage(Some(lineage), Ancestors::default());
    }

    /// Whether the disk has all that the tree has. It does not while a restored or received snapshot is being stored.
    pub fn is_tree_durable(&self) -> bool {
        self.ctx.log_tail.durable() >= self.ctx.log_tail.delivered()
    }

    /// The end of the log, durable or not.
    pub fn last_logged(&self) -> Zxid {
        self.ctx.log_tail.last()
    }

    /// The last txn that is durable on this server.
    pub fn durable(&self) -> Zxid {
        self.ctx.log_tail.durable()
    }

    /// The last txn that was delivered to the tree.
    pub fn delivered(&self) -> Zxid {
        self.ctx.log_tail.delivered()
    }

    /// Leader: the txn after which a joining learner may need the log; `None` without such a learner.
    pub fn log_needed_after(&self) -> Option<Zxid> {
        if let ZabRole::Leading(leader) = &self.role { leader.log_needed_after() } else { None }
    }

    /// Proposes a txn. Its zxid must be `next_zxid`.
    pub fn propose(&mut self, now: Now, proposal: Proposal) {
        assert_eq!(self.next_zxid(), Some(proposal.zxid), "the proposal has the next zxid");
        self.ctx.clock.set(now);
        match &mut self.role {
            ZabRole::Standalone(_) => Standalone::propose(&mut self.ctx, proposal),
            ZabRole::Leading(leader) => leader.propose(&mut self.ctx, proposal),
            ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                unreachable!("only a leader has a next zxid")
            }
        }
    }

    /// Requests that all txns committed so far are delivered. `ZabEvent::SyncCompleted` reports completion, in order.
    /// Dropped without a leader.
    pub fn sync(&mut self, session: SessionId, cxid: i32, path: &str) {
        match &mut self.role {
            ZabRole::Standalone(_) => {
                self.ctx.complete_sync(self.ctx.log_tail.last(), ZabEvent::SyncCompleted)
            }
            ZabRole::Leading(leader) => leader.add_own_sync(&mut self.ctx),
            role => {
                role.follower_mut().into_iter().for_each(|it| it.sync(&mut self.ctx, session, cxid, path))
            }
        }
    }

    /// Leader: accepts the sync of `ZabEvent::LearnerSync`.
    pub fn sync_learner(&mut self, link: LinkId) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.add_learner_sync(&mut self.ctx, link);
        }
    }

    /// Leader: whether it has just been elected, and a voter that may still have clients has not joined it yet.
    #[inline]
    pub fn is_missing_voter(&self) -> bool {
        matches!(&self.role, ZabRole::Leading(leader) if leader.is_missing_voter())
    }

    /// Whether this server has seen within the last second that a new epoch is being established.
    pub fn sees_new_epoch(&self, now: Now) -> bool {
        self.ctx.search.sees_new_epoch(now.mono)
    }

    /// Sets the size up to which txns beyond `Settings::commit_log_count` are kept in memory for learners, at most 16
    /// MiB.
    pub fn set_retained_bytes(&mut self, bytes: u64) {
        self.ctx.log_tail.set_retained_bytes(bytes);
    }

    /// Reports for `ZabEvent::SendSnapshot` that the tree at `zxid` was sent, and its size.
    pub fn on_snapshot_sent(&mut self, link: LinkId, zxid: Zxid, bytes: u64) {
        self.ctx.guests.on_tree_sent(self.ctx.now(), bytes);
        match &mut self.role {
            ZabRole::Leading(leader) => leader.on_snapshot_sent(&mut self.ctx, link, zxid),
            ZabRole::Following(follower) => follower.on_snapshot_sent(&mut self.ctx, link, zxid),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Standby(_) => {}
        }
    }

    /// Learner: whether a snapshot on this link is worth decoding. Its parts are then reported as `Input::Progress`.
    pub fn accepts_snapshot(&self, link: LinkId) -> bool {
        self.role.follower().is_some_and(|follower| follower.accepts_snapshot(link))
    }

    /// Learner: whether the tree received last must be kept, although it is not installed yet. See
    /// `ZabEvent::ApplyToSnapshot`.
    pub fn is_completing(&self) -> bool {
        self.role.follower().is_some_and(Follower::is_completing)
    }

    /// Learner: reports for `ZabEvent::InstallSnapshot` that the tree is installed, with this body and this digest.
    pub fn on_installed(&mut self, now: Now, body: SnapshotBody, digest: u64) {
        self.ctx.clock.set(now);
        let next =
            self.role.follower_mut().and_then(|follower| follower.on_installed(&mut self.ctx, body, digest));
        self.enter(next);
    }

    /// Reacts to a digest that proves this tree wrong: the server stops serving and voting until a leader has
    /// replaced the tree. A standalone server has no other copy, so its next start refuses the data.
    pub fn on_digest_mismatch(&mut self, now: Now) {
        self.ctx.clock.set(now);

        // A disk that is already marked is waiting for its new tree.
        if matches!(self.role, ZabRole::Standalone(_))
            || self.ctx.disk.condition() == DiskCondition::WrongTree
        {
            return;
        }
        let pause = self.ctx.on_tree_refuted();

        // A follower returns within a tick, so that its leader keeps the quorum.
        let next = match self.role.follower() {
            Some(follower) if pause == Millis(0) => follower.rejoin(&mut self.ctx),
            Some(_) | None => ZabRole::Looking(Looking::start_after(&mut self.ctx, pause)),
        };
        self.enter(Some(next));
    }
}
