//! The three quorums of a new epoch, and the members that cannot join it.
//!
//! Invariants:
//! * the leader is a member of each quorum;
//! * no voter that is counted for the epoch has more txns than the leader.
//!
//! See also: the phases that wait for these quorums (`discovery`, `synchronization`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use crate::inspect::RefusedMember;
use crate::membership::Membership;
use quorate_base::{Epoch, MemberRole, ServerId, Zxid};

/// How far the accepted epoch of a server without a vote may be above the voters' epochs and still raise the new one.
/// Without that the server could not follow, but no server without a vote may exhaust the epochs.
const NON_VOTER_EPOCHS_MAX: u32 = 1_000;

/// The current epoch and the last zxid of a disk.
type DiskRank = (Epoch, Zxid);

#[derive(Debug)]
pub(super) struct EpochQuorum {
    leader: ServerId,
    /// The leader's disk at its election.
    initial: DiskRank,
    /// Voters that have reported their accepted epoch.
    promised: BTreeSet<ServerId>,
    promised_max: Epoch,
    epoch_acks: BTreeSet<ServerId>,
    /// Whether the witnesses of the previous epoch among them are a quorum.
    has_witnesses: bool,
    /// The epoch of which each server is a witness, if any.
    witnessed: BTreeMap<ServerId, Epoch>,
    new_leader_acks: BTreeSet<ServerId>,
    /// Voters that have more txns than the leader, and so cannot follow it.
    ahead_of_leader: BTreeSet<ServerId>,
    /// The disks of voters that look for a leader; `None` for one whose history does not count.
    voter_summaries: BTreeMap<ServerId, Option<DiskRank>>,
    /// Learners that received the leader's history.
    synced_learners: BTreeSet<ServerId>,
    /// Refused members: they accepted an epoch that only a new election could reach.
    refused: BTreeMap<ServerId, RefusedMember>,
}

impl EpochQuorum {
    pub(super) fn new(leader: ServerId, accepted: Epoch, initial: DiskRank) -> EpochQuorum {
        EpochQuorum {
            leader,
            initial,
            promised: BTreeSet::from([leader]),
            promised_max: accepted,
            epoch_acks: BTreeSet::new(),
            has_witnesses: false,
            witnessed: BTreeMap::new(),
            new_leader_acks: BTreeSet::new(),
            ahead_of_leader: BTreeSet::new(),
            voter_summaries: BTreeMap::new(),
            synced_learners: BTreeSet::new(),
            refused: BTreeMap::new(),
        }
    }

    /// The end of the epoch's initial history.
    pub(super) fn initial_zxid(&self) -> Zxid {
        self.initial.1
    }

    /// Records the epoch that a learner has accepted last.
    pub(super) fn on_promise(&mut self, membership: &Membership, id: ServerId, accepted: Epoch) {
        // Only voters count towards the quorum. The epoch of another learner is respected, too, or it could not follow.
        if membership.is_voter(id) {
            self.promised.insert(id);
            self.promised_max = self.promised_max.max(accepted);
        } else if accepted.0.saturating_sub(self.promised_max.0) <= NON_VOTER_EPOCHS_MAX {
            self.promised_max = self.promised_max.max(accepted);
        }
    }

    /// The epoch that the new one must exceed; `None` until a quorum has reported.
    pub(super) fn promised(&self, membership: &Membership) -> Option<Epoch> {
        membership.is_quorum(&self.promised).then_some(self.promised_max)
    }

    /// Counts a learner that has accepted the new epoch. Returns `false` if it has more txns than the leader.
    pub(super) fn on_ack_epoch(&mut self, id: ServerId, disk: DiskRank) -> bool {
        // The txns that the leader lacks may be committed, so the learner must not lose them. If a quorum can be found without
        // this learner, they are not committed.
        if is_ahead(disk, self.initial) {
            self.ahead_of_leader.insert(id);
            return false;
        }

        // No zxid is sent by a server whose disk may lack acknowledged txns. It has no vote.
        if disk.1 != Zxid::NONE {
            self.epoch_acks.insert(id);
        }
        true
    }

    /// Counts the leader, once its acceptance of the new epoch is durable.
    pub(super) fn on_own_acceptance(&mut self) {
        self.epoch_acks.insert(self.leader);
    }

    /// Whether a quorum has accepted the new epoch.
    pub(super) fn has_accepted(&self, membership: &Membership) -> bool {
        self.epoch_acks.contains(&self.leader) && membership.is_quorum(&self.epoch_acks)
    }

    pub(super) fn on_witness_report(&mut self, id: ServerId, epoch: Option<Epoch>) {
        self.witnessed.remove(&id);
        self.witnessed.extend(epoch.map(|epoch| (id, epoch)));
    }

    /// Counts the witnesses of `previous` whose histories this one is known to include. Later learners do not count,
    /// since their synchronization may remove txns.
    pub(super) fn count_witnesses(&mut self, membership: &Membership, previous: Epoch) {
        let witnesses = self.epoch_acks.iter().filter(|id| self.witnessed.get(id) == Some(&previous));
        self.has_witnesses = membership.is_quorum(&witnesses.copied().collect());
    }

    pub(super) fn has_witnesses(&self) -> bool {
        self.has_witnesses
    }

    pub(super) fn is_ahead(&self, id: ServerId) -> bool {
        self.ahead_of_leader.contains(&id)
    }

    /// Records that the synchronization of a learner begins.
    pub(super) fn on_admitted(&mut self, id: ServerId) {
        self.refused.remove(&id);
    }

    pub(super) fn on_history_sent(&mut self, id: ServerId) {
        self.synced_learners.insert(id);
    }

    pub(super) fn on_new_leader_ack(&mut self, id: ServerId) {
        self.new_leader_acks.insert(id);
    }

    pub(super) fn on_disconnected(&mut self, id: ServerId) {
        // Its acknowledgement remains valid, but the epoch should be established with connected learners.
        self.new_leader_acks.remove(&id);
    }

    /// Whether the initial history is durable on a quorum.
    pub(super) fn has_history(&self, membership: &Membership) -> bool {
        self.new_leader_acks.contains(&self.leader) && membership.is_quorum(&self.new_leader_acks)
    }

    /// Records the disk in a voter's vote for itself.
    pub(super) fn on_own_vote(&mut self, id: ServerId, disk: Option<DiskRank>) {
        self.voter_summaries.insert(id, disk);
    }

    /// Returns whether an election is harmless that lets a member with a later accepted epoch join. Refuses the member if the
    /// leader's disk, `own`, does not continue the history with which that member would vote.
    pub(super) fn admits_later_promise(
        &mut self,
        id: ServerId,
        role: MemberRole,
        accepted: Epoch,
        own: DiskRank,
    ) -> bool {
        let (reported, is_in_history) = match role {
            MemberRole::Participant => {
                // Without a vote since the election, its history is unknown. It will vote before it connects again.
                let Some(&reported) = self.voter_summaries.get(&id) else { return false };

                // A history of this epoch that this leader did not send belongs to an earlier life of the ensemble.
                let is_continued = |disk: DiskRank| {
                    !is_ahead(disk, own) && (disk.0 < own.0 || self.synced_learners.contains(&id))
                };
                (reported, reported.is_some_and(is_continued))
            }
            // It cannot win an election.
            MemberRole::Observer => (None, accepted.0.saturating_sub(own.0.0) <= NON_VOTER_EPOCHS_MAX),
        };

        // The member retries for as long as it runs, so the warning is logged only when its state changes.
        let member = RefusedMember { id, accepted, reported };
        if !is_in_history && self.refused.insert(id, member) != Some(member) {
            let (epoch, last_zxid) = reported.unzip();
            warn!(
                server = %id, accepted_epoch = %accepted, ?epoch, ?last_zxid, leader_epoch = %own.0,
                "refusing a member: this ensemble does not have its lineage. To let it join with the ensemble's data, \
                 stop it, move the directory version-2 out of its dataDir and dataLogDir, and start it"
            );
        }
        is_in_history
    }

    pub(super) fn refused(&self) -> impl Iterator<Item = &RefusedMember> {
        self.refused.values()
    }
}

/// Whether a learner has more txns than the leader had at its election. The start of an epoch is not a txn: a server
/// with the same current epoch also has its initial history.
fn is_ahead(learner: DiskRank, leader: DiskRank) -> bool {
    let is_start = learner.1.counter() == 0 && learner.1.epoch() == learner.0;
    learner.0 > leader.0 || (learner.0 == leader.0 && learner.1 > leader.1 && !is_start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ZabContext;

    const DISK: DiskRank = (Epoch(1), Zxid(0x1_0000_0005));

    fn three_voters() -> (EpochQuorum, Membership) {
        (EpochQuorum::new(ServerId(1), Epoch(1), DISK), ZabContext::with_voters(3).membership)
    }

    #[test]
    fn non_voter_raises_the_epoch_within_a_bound_and_is_not_counted() {
        let (mut quorum, members) = three_voters();
        quorum.on_promise(&members, ServerId(8), Epoch(7));
        quorum.on_promise(&members, ServerId(9), Epoch(1_008));
        assert_eq!(quorum.promised(&members), None);
        quorum.on_promise(&members, ServerId(2), Epoch(3));
        assert_eq!(quorum.promised(&members), Some(Epoch(7)));
    }

    #[test]
    fn ackepoch_with_more_txns_or_without_a_zxid_is_not_counted() {
        let (mut quorum, members) = three_voters();
        quorum.on_own_acceptance();
        assert!(!quorum.on_ack_epoch(ServerId(2), (DISK.0, DISK.1.next())));
        assert!(quorum.on_ack_epoch(ServerId(3), (DISK.0, Zxid::NONE)) && !quorum.has_accepted(&members));
        assert!(quorum.on_ack_epoch(ServerId(3), DISK) && quorum.has_accepted(&members));
    }

    #[test]
    fn quorum_without_the_leader_establishes_nothing() {
        let (mut quorum, members) = three_voters();
        for id in [2, 3].map(ServerId) {
            quorum.on_ack_epoch(id, DISK);
            quorum.on_new_leader_ack(id);
        }
        assert!(!quorum.has_accepted(&members) && !quorum.has_history(&members));
        quorum.on_new_leader_ack(ServerId(1));
        assert!(quorum.has_history(&members));
    }
}
