//! This server's disk: its state, and what follows from it for the vote, the ACKEPOCH and the files that a snapshot
//! replaces.
//!
//! Invariants:
//! * only a complete disk is counted, except for the winner of a recovery;
//! * a disk that is not complete gets nothing but a leader's snapshot, and is complete again only with that leader's epoch;
//! * files are deleted or archived only if the leader's history is known to continue them.
//!
//! See also: the conditions (`docs/internals/disks.md`), their proof (`quorate-storage`).

mod dropped;
mod lost_membership;

mod wrong_tree;

use tracing::{error, info, warn};

use super::context::ZabContext;
use super::settings::Standing;
use crate::codec::packet::Packet;
use crate::election::bootstrap_vote::BootstrapVote;
use crate::election::dispute::Dispute;
use crate::election::vote::{Vote, raw_epoch};
use quorate_base::{
    Ancestors, Branch, Continuity, DiskCondition, DiskState, DiskSummary, DroppedZxids, Epoch, Epochs,
    Lineage, LineageId, MemberRole, Millis, OldFiles, Origin, ServerId, SnapshotBody, Write, Zxid,
};

/// The round in the notifications of a server without a vote. Apache ZooKeeper repeats its own vote at intervals of up
/// to a minute, but replies at once to a notification with an older round than its own, and its rounds begin at 1.
pub(super) const ROUND_WITHOUT_VOTE: i64 = 0;

/// The state of this server's disk.
#[derive(Debug, Default)]
pub(super) struct OwnDisk {
    state: DiskState,
    epochs: Epochs,
    epoch_min: Epoch,
    /// The last txn that a damaged disk is known to have had.
    reached: Zxid,
    /// The last txn that an earlier run is known to have applied.
    last_applied: Zxid,
    /// The last applied txn that this process has set aside, since its leader may have dropped it.
    pub(super) dropped_txn: Option<Zxid>,
    /// Set if the disk is damaged only because it lacks the membership of this version.
    lost_membership: Option<Zxid>,
    /// When the tree was last found to be wrong.
    wrong_at: Option<Millis>,
    pub(super) dispute: Dispute,
    /// What an empty disk waits for before it counts as that of a new ensemble.
    pub(super) bootstrap: BootstrapVote,
}

/// A leader and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderEpoch {
    pub leader: ServerId,
    pub epoch: Epoch,
}

/// What a leader or an observer master says about its history.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaderHistory {
    /// `None` if it has no id.
    pub lineage: Option<Lineage>,
    pub ancestors: Ancestors,
    pub dropped: DroppedZxids,
    /// See [`DiskState::standalone_after`].
    pub standalone_after: Option<Zxid>,
}

/// What the leader of an epoch runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderProduct {
    Quorate,
    /// It may be Apache ZooKeeper.
    Unknown,
}

impl OwnDisk {
    pub(super) fn new(state: DiskState, epochs: Epochs, reached: Zxid, last_applied: Zxid) -> OwnDisk {
        OwnDisk { state, epochs, reached, last_applied, ..OwnDisk::default() }
    }

    pub(super) fn epochs(&self) -> Epochs {
        self.epochs
    }

    /// Raises the accepted epoch, and returns the write that stores it.
    pub(super) fn accept_epoch(&mut self, epoch: Epoch) -> Write {
        self.epochs.accepted = self.epochs.accepted.max(epoch);
        Write::Epochs(self.epochs)
    }

    /// Sets the current epoch, and returns the write that stores it.
    pub(super) fn adopt_epoch(&mut self, epoch: Epoch) -> Write {
        assert!(epoch <= self.epochs.accepted, "{:?}: epoch {epoch} must have been accepted", self.epochs);
        self.epochs.current = epoch;
        Write::Epochs(self.epochs)
    }

    /// The epoch at which this server has left a source; 0 if it had none.
    pub(super) fn epoch_min(&self) -> Epoch {
        self.epoch_min
    }

    pub(super) fn on_source_left(&mut self, epoch: Epoch) {
        self.epoch_min = epoch;
    }

    pub(super) fn condition(&self) -> DiskCondition {
        self.state.condition
    }

    pub(super) fn is_complete(&self) -> bool {
        self.state.condition.is_complete()
    }

    /// Whether the files are intact and the tree is right, so that a server without peers may continue them.
    pub(super) fn is_usable(&self) -> bool {
        !matches!(self.state.condition, DiskCondition::Damaged | DiskCondition::WrongTree)
    }

    pub(super) fn lineage(&self) -> Option<Lineage> {
        self.state.lineage
    }

    pub(super) fn ancestors(&self) -> &Ancestors {
        &self.state.ancestors
    }

    pub(super) fn quorate_after(&self) -> Option<Zxid> {
        self.state.quorate_after
    }

    pub(super) fn standalone_after(&self) -> Option<Zxid> {
        self.state.standalone_after
    }

    /// Lets a disk without data wait for its peers. This is not stored: every start asks them again.
    pub(super) fn defer_vote(&mut self, bootstrap: BootstrapVote) {
        (self.state.condition, self.bootstrap) = (DiskCondition::Empty, bootstrap);
    }

    /// Lets a disk without data vote, since the ensemble is new.
    pub(super) fn allow_vote(&mut self) {
        if self.state.condition == DiskCondition::Empty {
            self.state.condition = DiskCondition::Complete;
        }
        self.bootstrap = BootstrapVote::Allowed;
    }
}

impl ZabContext {
    /// This disk, as the other servers compare it.
    pub(super) fn disk_summary(&self) -> DiskSummary {
        let last = self.log_tail.last().max(self.disk.reached);
        let history = self.disk.lineage().map(|lineage| lineage.id);
        DiskSummary { condition: self.disk.condition(), epoch: self.disk.epochs().current, last, history }
    }

    /// Whether this server is counted in an election and in the epoch of its winner.
    pub(super) fn has_vote(&self) -> bool {
        self.disk.is_complete() || self.peers.mandate().is_some()
    }

    /// This server's vote for itself.
    pub(super) fn own_vote(&self) -> Vote {
        let unknown = i64::MIN;
        let epoch = raw_epoch(self.disk_summary().rank().0);
        let (zxid, round) = if self.has_vote() {
            (self.log_tail.last(), self.search.round())
        } else {
            (Zxid::NONE, ROUND_WITHOUT_VOTE)
        };

        match self.membership.current().role(self.id()) {
            Some(MemberRole::Participant)
                if self.has_vote() || self.disk.condition() == DiskCondition::Empty =>
            {
                Vote { leader: self.id(), zxid, round, epoch }
            }
            // Votes are ordered by epoch first. This disk must not win, so its vote has neither its id nor its epoch.
            Some(MemberRole::Participant) => Vote { leader: ServerId::NOBODY, zxid, round, epoch: unknown },
            // As in Apache ZooKeeper, a server outside the membership omits only its id, and an observer also its zxid
            // and epoch.
            None if !self.settings.observer => Vote { leader: ServerId::NOBODY, zxid, round, epoch },
            Some(MemberRole::Observer) | None => Vote {
                leader: ServerId::NOBODY,
                zxid: Zxid(unknown),
                round: self.search.round(),
                epoch: unknown,
            },
        }
    }

    /// The ACKEPOCH for a leader, before its epoch is accepted. A server is counted only for an epoch that it has not accepted before, since another
    /// candidate may have chosen the same one.
    pub(super) fn epoch_reply(&self, leader: ServerId, epoch: Epoch) -> Packet {
        let is_new_epoch = epoch > self.disk.epochs().accepted;
        if self.disk.is_complete() {
            return Packet::AckEpoch {
                current: is_new_epoch.then_some(self.disk.epochs().current),
                last: self.log_tail.last(),
            };
        }

        // A leader of either product sends its tree to a learner that reports no txn.
        if is_new_epoch && self.peers.mandate().is_some_and(|vote| vote.leader == leader) {
            return Packet::AckEpochForSnapshot { current: Epoch(0), last: Zxid::ZERO };
        }

        // Without an epoch and a zxid this server is not counted, and the leader replaces its data.
        Packet::AckEpoch { current: None, last: Zxid::NONE }
    }

    /// The leader that this server cannot join, since its epoch is below the current one of this disk.
    pub(super) fn refusal(&self) -> Option<LeaderEpoch> {
        let DiskCondition::Foreign { leader, epoch } = self.disk.condition() else { return None };
        (epoch < self.disk.epochs().current).then_some(LeaderEpoch { leader, epoch })
    }

    /// Whether another lineage continues the one on this disk.
    pub(super) fn continuity(&self, other: Option<Lineage>) -> Continuity {
        Continuity::of(self.disk.lineage(), self.disk_summary().last, other)
    }

    /// Whether this log has txns of the ensemble where another history has those of a standalone server.
    pub(super) fn is_overwritten_by(&self, other: &LeaderHistory) -> bool {
        let last = self.disk_summary().last;
        let unshared = other.standalone_after.filter(|after| self.disk.standalone_after() != Some(*after));
        unshared.is_some_and(|after| last > after && last.epoch() == after.epoch())
    }

    /// Records who leads `epoch`, whose initial history is in the log. This must precede the adoption of that epoch.
    pub(super) fn record_leader(&mut self, epoch: Epoch, product: LeaderProduct) {
        // This server does not know who has led an epoch that it has missed.
        let current = self.disk.epochs().current;
        let has_missed_txns = epoch > current.next() && self.log_tail.last().epoch() > current;
        let earlier = self.disk.quorate_after().filter(|_| !has_missed_txns);
        let quorate_after =
            (product == LeaderProduct::Quorate).then(|| earlier.unwrap_or(Zxid::new(epoch, 0)));
        self.store_state(DiskState { quorate_after, ..self.disk.state.clone() });
    }

    /// Takes the vote from this disk, unless it has lost it for a reason that says more about its files.
    pub(super) fn give_up_vote(&mut self, condition: DiskCondition) {
        let is_foreign = matches!(self.disk.condition(), DiskCondition::Foreign { .. });
        if self.disk.is_usable() && !(is_foreign && condition == DiskCondition::Incomplete) {
            self.store_state(DiskState { condition, ..self.disk.state.clone() });
        }
    }

    /// Records that the ensemble of this leader does not continue the history on this disk. A server adopts an epoch
    /// only after a quorum has accepted it, so that is also true of every leader in an earlier epoch than the current
    /// one.
    pub(super) fn on_foreign(&mut self, leader: ServerId, epoch: Epoch) {
        self.give_up_vote(DiskCondition::Foreign { leader, epoch });
    }

    /// Whether this voter knows that it has applied a txn after `zxid`. The start of an epoch is not a txn.
    pub(super) fn has_applied_after(&self, zxid: Zxid) -> bool {
        let is_later = |applied: Zxid| applied > zxid && applied.counter() > 0;
        self.is_voter() && (is_later(self.disk.last_applied) || is_later(self.log_tail.delivered()))
    }

    /// Records that a leader goes back to `zxid`, below an applied txn, so that its snapshot sets these files aside.
    pub(super) fn on_applied_txns_missing(&mut self, from: LeaderEpoch, zxid: Zxid) {
        if !matches!(self.disk.condition(), DiskCondition::Foreign { .. }) {
            warn!(
                leader = %from.leader, %zxid, applied = %self.disk.last_applied.max(self.log_tail.delivered()),
                "the leader goes back below txns that this server has applied: its files will be set aside"
            );
        }
        self.on_foreign(from.leader, from.epoch);
    }

    /// Replaces the history with a snapshot of a leader, whose tree is installed.
    pub(super) fn replace_history(
        &mut self,
        from: LeaderEpoch,
        history: LeaderHistory,
        zxid: Zxid,
        snapshot: (SnapshotBody, u64),
    ) {
        let is_overwritten = self.is_overwritten_by(&history);
        let LeaderHistory { lineage, ancestors, dropped, standalone_after } = history;
        let dropped_txn = self.applied_txn_in(&dropped).filter(|txn| self.may_lose_txns_up_to(*txn, lineage));
        self.disk.dropped_txn = dropped_txn.or(self.disk.dropped_txn);
        if is_overwritten || dropped_txn.is_some() {
            self.on_foreign(from.leader, from.epoch);
        }

        // A leader that has just restarted sends an old tree, and the txns after it. Nothing is missing then, but the copy
        // is kept all the same, since those txns may not arrive.
        let goes_back = self.has_applied_after(zxid) && self.disk.is_usable();
        let applied = self.disk.last_applied.max(self.log_tail.delivered());
        if goes_back && !self.peers.has_reported_txn(from.leader, applied) {
            self.on_applied_txns_missing(from, zxid);
        }
        let old = match self.old_files(lineage) {
            OldFiles::Deleted if goes_back => OldFiles::Superseded,
            OldFiles::Deleted => self.continued_files(lineage, zxid, applied),
            old => old,
        };

        if old == OldFiles::Replaced && (is_overwritten || self.may_lose_txns_up_to(applied, lineage)) {
            error!(
                leader = %from.leader, %applied,
                "the leader's data may lack txns that this server has applied: its files are set aside as replaced-N.*; \
                 check them for lost writes with `quorate log dump`"
            );
            self.disk.dropped_txn = Some(applied);
        }

        // Until the txns after the tree are durable, too, this disk may lack what its server has acknowledged.
        if old == OldFiles::Replaced {
            self.give_up_vote(DiskCondition::Foreign { leader: from.leader, epoch: from.epoch });
        } else if zxid < self.log_tail.last() || self.disk.condition() == DiskCondition::Empty {
            self.give_up_vote(DiskCondition::Incomplete);
        }

        // After a crash the files may be those of either history, so they have no id meanwhile.
        if self.disk.lineage() != lineage {
            self.set_lineage(None, Ancestors::default());
        }
        self.set_dropped(self.dropped().shared_with(&dropped));

        // The snapshot replaces damaged or foreign files, but does not make the disk complete: `on_in_epoch` does that,
        // after NEWLEADER.
        let (body, digest) = snapshot;
        self.disk.dispute.own = None;
        let seq = self.effects.write(Write::Replace { zxid, body, digest, old });
        self.log_tail.replace(zxid, seq);

        let condition = match self.disk.condition() {
            intact @ (DiskCondition::Complete | DiskCondition::LogLost | DiskCondition::Restored) => intact,
            DiskCondition::Empty
            | DiskCondition::Incomplete
            | DiskCondition::Damaged
            | DiskCondition::WrongTree
            | DiskCondition::Foreign { .. } => DiskCondition::Incomplete,
        };
        (self.disk.reached, self.disk.last_applied) = (Zxid::ZERO, Zxid::ZERO);
        self.store_state(DiskState {
            condition,
            lineage,
            ancestors,
            dropped,
            quorate_after: None,
            standalone_after,
        });
    }

    /// Whether a history that replaces this one may lack a txn up to `applied`. A recovery or a promotion has all txns up
    /// to its branch, and neither a wrong tree nor an unused backup has writes that only this disk knows.
    fn may_lose_txns_up_to(&self, applied: Zxid, other: Option<Lineage>) -> bool {
        let own = self.disk.lineage().map(|own| own.id);
        let branch =
            other.and_then(|other| other.branch()).filter(|it| own.is_some() && it.predecessor == own);
        applied > branch.map_or(Zxid::ZERO, |branch| branch.zxid)
            && !matches!(self.disk.condition(), DiskCondition::WrongTree | DiskCondition::Restored)
    }

    /// What happens to this disk's files when a snapshot of another lineage replaces them.
    fn old_files(&self, other: Option<Lineage>) -> OldFiles {
        let old = match (self.disk.condition(), self.continuity(other)) {
            (DiskCondition::Damaged, _) => OldFiles::Damaged,
            _ if self.disk_summary().last <= Zxid::ZERO => OldFiles::Deleted,
            (DiskCondition::Foreign { .. }, _) | (_, Continuity::Branched | Continuity::Foreign) => {
                OldFiles::Replaced
            }
            (_, Continuity::Unknown) => OldFiles::Superseded,
            // The leader's tree may be the wrong one. The store keeps the first such copy for good.
            (DiskCondition::WrongTree, Continuity::Continues) => OldFiles::Superseded,
            // A source whose disks have all gone back in time keeps its id.
            (_, Continuity::Continues) if self.is_following() => OldFiles::Superseded,
            (_, Continuity::Continues) => OldFiles::Deleted,
        };

        // No administrator looks after the small volume of a guest.
        if old == OldFiles::Replaced && self.standing() == Standing::Guest {
            OldFiles::Superseded
        } else {
            old
        }
    }

    /// What happens to files that the snapshot at `zxid` continues: their committed txns are its past.
    fn continued_files(&self, lineage: Option<Lineage>, zxid: Zxid, applied: Zxid) -> OldFiles {
        // An epoch has one sequence of txns, so a log that ends in that of the snapshot agrees with the snapshot. Any
        // other log may end with proposals that a later leader has dropped.
        let last = self.log_tail.last();
        let committed = if last.epoch() == zxid.epoch() { last } else { applied }.min(zxid);

        // No tool asks a guest for the past.
        match lineage.filter(|_| committed > Zxid::ZERO && self.standing() != Standing::Guest) {
            Some(lineage) => OldFiles::Archived { history: lineage.id, committed },
            None => OldFiles::Deleted,
        }
    }

    /// Names the history on this disk, which is a prefix of the one with this lineage.
    pub(super) fn set_lineage(&mut self, lineage: Option<Lineage>, ancestors: Ancestors) {
        self.store_state(DiskState { lineage, ancestors, ..self.disk.state.clone() });
    }

    /// Like [`set_lineage`](Self::set_lineage), for a log that a leader continues.
    pub(super) fn continue_history(&mut self, history: LeaderHistory) {
        let LeaderHistory { lineage, ancestors, standalone_after, .. } = history;
        let standalone_after = standalone_after.max(self.disk.standalone_after());
        self.store_state(DiskState { lineage, ancestors, standalone_after, ..self.disk.state.clone() });
    }

    /// The ancestors of a history, as far as this disk knows them: if it is its own, or the successor of that.
    pub(super) fn ancestors_of(&self, lineage: Option<Lineage>) -> Ancestors {
        match lineage.zip(self.disk.lineage()) {
            Some((other, own)) if other.id == own.id => self.disk.ancestors().clone(),
            Some((other, own)) if other.predecessor() == Some(own.id) => {
                self.disk.ancestors().of_successor(Some(own))
            }
            Some(_) | None => Ancestors::default(),
        }
    }

    /// Makes the disk complete, after the writes of a leader's history and epoch.
    pub(super) fn on_in_epoch(&mut self) {
        if !self.disk.is_complete() {
            info!("this disk has the ensemble's data");
        }
        self.store_state(DiskState { condition: DiskCondition::Complete, ..self.disk.state.clone() });
        self.disk.bootstrap = BootstrapVote::Allowed;
        self.peers.end_recovery();
    }

    /// The lineage of the history that this server continues as the leader of the epoch after `promised`.
    pub(super) fn lineage_as_leader(&mut self, promised: Epoch) -> Lineage {
        let (own, last) = (self.disk.lineage(), self.log_tail.last());
        let branch = Branch { predecessor: own.map(|own| own.id), zxid: last };

        // Each candidate after a promotion derives the same id, so one that fails leaves no foreign disk behind.
        let is_named = own.is_some_and(|own| own.epoch >= self.disk.epoch_min());
        if self.disk.epochs().current < self.disk.epoch_min() && !is_named {
            let members = crc32fast::hash(self.membership.current().lines().concat().as_bytes());
            let parts =
                [branch.predecessor.map_or(0, |id| id.0), self.disk.epoch_min().0.into(), members.into()];
            return Lineage {
                id: LineageId::derive(parts),
                epoch: self.disk.epoch_min(),
                origin: Origin::Promotion(branch),
            };
        }

        // A recovery begins a new history. Any other leader keeps the id that it has, or names a history without one.
        let origin = match own {
            _ if self.peers.is_recovering(self, promised) => Origin::Recovery(branch),
            Some(own) => return own,
            None if last > Zxid::ZERO => Origin::Unknown,
            None => Origin::Empty,
        };
        Lineage { id: LineageId(self.rng.next_u64()), epoch: promised, origin }
    }

    fn store_state(&mut self, state: DiskState) {
        if self.disk.state != state {
            self.disk.state = state.clone();
            self.effects.write(Write::State(Box::new(state)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_epoch_never_decreases() {
        let mut disk = OwnDisk::default();
        disk.accept_epoch(Epoch(5));
        disk.adopt_epoch(Epoch(4));
        assert_eq!(
            disk.accept_epoch(Epoch(3)),
            Write::Epochs(Epochs { accepted: Epoch(5), current: Epoch(4) })
        );
    }
}
