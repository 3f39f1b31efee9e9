//! A copy of the protocol's state for metrics, admin commands and tests.

use super::context::ZabContext;
use super::disk::LeaderEpoch;
use super::effects::ServerState;
use super::machine::{Zab, ZabRole};
use super::standby::StandbyStatus;
use crate::codec::packet::Proposal;
use crate::election::vote::Vote;
use crate::waiting::{FailedSyncs, Waiting};
use quorate_base::{
    DigestRule, DiskCondition, DiskSummary, Epoch, Epochs, Lineage, LinkId, PurgeScope, ServerId, Zxid,
};

/// A learner, as seen by its leader or observer master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnerProgress {
    /// Its server id; negative for an observer without one.
    pub id: ServerId,
    pub link: LinkId,
    /// Whether it has a vote in the committed membership.
    pub votes: bool,
    /// Whether it runs Quorate, according to its extension.
    pub quorate: bool,
    /// Whether it is in sync, and receives new proposals or committed txns.
    pub synced: bool,
    /// The last txn that it acknowledged; 0 if there is none.
    pub acked: Zxid,
    /// Number of proposals that it has not acknowledged; 0 for an observer, which does not acknowledge.
    pub lag: u64,
}

/// A member refused by the leader, since the ensemble does not have its lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusedMember {
    pub id: ServerId,
    /// The epoch that it accepted last.
    pub accepted: Epoch,
    /// Its current epoch and last zxid; `None` if it has not voted for itself.
    pub reported: Option<(Epoch, Zxid)>,
}

/// The state of the protocol on this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZabStatus {
    /// Role and phase.
    pub status: ServerState,
    pub epochs: Epochs,
    /// The last txn in the log.
    pub last_logged: Zxid,
    pub last_durable: Zxid,
    /// The last txn known to be committed.
    pub last_committed: Zxid,
    /// The last txn delivered to the tree.
    pub last_delivered: Zxid,
    /// The vote that decided the last election.
    pub vote: Vote,
    /// The number of the last election round.
    pub round: i64,
    /// The server that it syncs from: the leader or an observer master; `None` without a link to either.
    pub source: Option<ServerId>,
    /// `None` unless this server is a standby of another ensemble.
    pub standby: Option<StandbyStatus>,
    /// Whether it has been one.
    pub is_promoted: bool,
    /// Whether it was promoted without an exchange, and has had no reconfig since.
    pub has_left_source: bool,
    /// Whether an observer master port is configured.
    pub has_observer_port: bool,
    /// The learners of a leader, or the observers of an observer master.
    pub peers: Vec<LearnerProgress>,
    /// Leader: number of uncommitted proposals.
    pub outstanding: usize,
    pub pending_syncs: usize,
    /// Whether the leader or observer master runs Quorate, according to its extension.
    pub leader_quorate: bool,
    /// The voter to which leadership is being transferred; `None` without a transfer.
    pub transferring: Option<ServerId>,
    pub disk: DiskSummary,
    /// The history on this disk; `None` if it has no id.
    pub lineage: Option<Lineage>,
    /// The last applied txn that this process has set aside, since its leader had dropped it.
    pub dropped_txn: Option<Zxid>,
    /// Why this server does not serve; `None` if it only waits for an election or a synchronization.
    pub waiting: Option<Waiting>,
    /// Whether a leader or an observer master has accepted this learner, which is not serving yet.
    pub is_syncing: bool,
    /// `None` unless synchronizations fail repeatedly.
    pub failed_syncs: Option<FailedSyncs>,
    /// Whether this server has won an election since it was last in sync, and no quorum has joined it.
    pub was_unreached: bool,
    /// Whether all voters have reported, and only an administrator may decide which disk continues.
    pub needs_recovery: bool,
    /// The leader that this server cannot join with the history on its disk.
    pub refusal: Option<LeaderEpoch>,
    /// Whether the disk has everything that this server has acknowledged; a voter whose disk is empty or incomplete has
    /// no vote.
    pub has_vote: bool,
    /// Without a quorum of complete disks: the voters whose disks may have the data, and that have not reported.
    pub missing: Vec<ServerId>,
    /// Leader: the refused members.
    pub refused: Vec<RefusedMember>,
}

impl Zab {
    pub fn disk_condition(&self) -> DiskCondition {
        self.ctx.disk.condition()
    }

    /// Whether this server continues the data on its disk. A standalone one does so even if the disk is not complete.
    /// That gives the disk no vote, should it become a member's again.
    pub fn is_data_accepted(&self) -> bool {
        matches!(self.role, ZabRole::Standalone(_)) || self.ctx.disk.is_complete()
    }

    /// The files that a purge may remove from this disk.
    pub fn purge_scope(&self) -> PurgeScope {
        // An election has yet to decide about the txns of a standalone run.
        let last = self.ctx.log_tail.last();
        let is_contested =
            self.ctx.disk.standalone_after().is_some_and(|after| after.epoch() == last.epoch());
        match self.disk_condition() {
            // The condition is that of a snapshot which has not replaced the files yet.
            _ if self.durable() == Zxid::ZERO && last > Zxid::ZERO => PurgeScope::Archive,
            _ if matches!(self.role, ZabRole::Standalone(_)) => PurgeScope::Redundant,
            _ if is_contested && !self.status().is_serving() => PurgeScope::Archive,
            DiskCondition::Complete => PurgeScope::Redundant,
            DiskCondition::Empty
            | DiskCondition::LogLost
            | DiskCondition::Restored
            | DiskCondition::Incomplete => PurgeScope::Expired,
            DiskCondition::Damaged | DiskCondition::WrongTree | DiskCondition::Foreign { .. } => {
                PurgeScope::Archive
            }
        }
    }

    /// When the digest of a delivered txn proves that the tree is wrong.
    pub fn digest_rule(&self) -> DigestRule {
        let strict = self.ctx.disk.quorate_after().map(|after| (after, Zxid(i64::MAX)));
        DigestRule { gap: self.ctx.sync_limit(), strict }
    }

    /// Txns that are durable but not delivered: without a leader it is unknown whether they are committed.
    pub fn undelivered(&self) -> impl Iterator<Item = &Proposal> {
        let history = &self.ctx.log_tail;
        history.after(history.delivered()).take_while(|proposal| proposal.zxid <= history.durable())
    }
}

impl ZabStatus {
    pub(super) fn of(ctx: &ZabContext) -> ZabStatus {
        ZabStatus {
            status: ctx.status(),
            epochs: ctx.disk.epochs(),
            last_logged: ctx.log_tail.last(),
            last_durable: ctx.log_tail.durable(),
            last_committed: ctx.log_tail.committed(),
            last_delivered: ctx.log_tail.delivered(),
            vote: ctx.search.vote(),
            round: ctx.search.round(),
            source: None,
            standby: None,
            is_promoted: ctx.disk.epoch_min() > Epoch(0),
            has_left_source: ctx.disk.epoch_min() > Epoch(0)
                && ctx.membership.current().version.counter() == 0,
            has_observer_port: ctx.has_observer_masters(),
            peers: Vec::new(),
            outstanding: 0,
            pending_syncs: 0,
            leader_quorate: false,
            transferring: None,
            disk: ctx.disk_summary(),
            lineage: ctx.disk.lineage(),
            dropped_txn: ctx.disk.dropped_txn,
            waiting: ctx.waiting(),
            is_syncing: false,
            failed_syncs: ctx.search.failed_syncs(ctx.now(), ctx.status()),
            was_unreached: ctx.has_failed_to_lead(),
            needs_recovery: ctx.peers.needs_recovery(ctx),
            refusal: ctx.refusal(),
            has_vote: ctx.has_vote() || !ctx.is_voter(),
            missing: ctx.peers.missing_voters(),
            refused: Vec::new(),
        }
    }

    /// Number of learners in sync with a vote.
    pub fn synced_followers(&self) -> usize {
        self.peers.iter().filter(|peer| peer.synced && peer.votes).count()
    }

    /// Number of learners in sync without a vote.
    pub fn synced_observers(&self) -> usize {
        self.peers.iter().filter(|peer| peer.synced && !peer.votes).count()
    }
}
