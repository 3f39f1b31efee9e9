//! Why a server does not serve, as values. The server puts them into words.
//!
//! Invariants:
//! * they only describe: no step of the protocol reads them.

use std::collections::BTreeMap;

use crate::context::ZabContext;
use crate::disk::LeaderEpoch;
use crate::election::bootstrap_vote::BootstrapVote;
use crate::membership::Reconfig;
use crate::standby::Standby;
use quorate_base::{DiskCondition, DiskSummary, Epoch, LineageId, Millis, ServerId, Zxid};

/// What a server waits for, other than an election or a synchronization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// The disk is a standby's, but the settings name no source.
    NoSource,
    /// The source does not continue the history of this standby, which ends at `last`.
    Diverged {
        divergence: Divergence,
        last: Zxid,
    },
    /// A member of the source has this standby's id.
    IdConflict(ServerId),
    TooFewStandbys,
    /// The disk is damaged, and there is no other member.
    OnlyCopyDamaged,
    /// The disk of the only known voter is empty, and members that a reconfig has added may still dial it.
    UnknownMembers,
    /// The disk of the only known voter is empty, and this peer lists other voters that can elect a leader without it.
    OtherVoters(ServerId),
    /// This voter has a membership that shares no other member with this server's.
    UnrelatedMembership(ServerId),
    /// The ensemble serves without the history on this disk, which ends at `last` in the epoch `current`.
    Refused {
        by: LeaderEpoch,
        current: Epoch,
        last: Zxid,
    },
    NoElection {
        obstacle: ElectionObstacle,
        /// Whether the missing voters may have left in a recovery, whose membership `reconfigEnabled=false` keeps out.
        needs_reconfig: bool,
    },
    /// This leader closes each link before it sends its epoch.
    LinksClosed(ServerId),
}

/// How the history of a source differs from that of its standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// Its leader has less data, but may just have been replaced.
    Behind,
    OtherLineage,
    /// It was recovered or promoted without txns of the standby.
    Branched,
    /// It has other txns with the same zxids.
    OtherTxns,
    LacksTxns,
    /// Its digests contradict the standby's tree.
    OtherTree,
}

/// Why a member elects or joins no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElectionObstacle {
    /// A write to its disk has been pending for this long.
    DiskStalled(Millis),
    /// No quorum has related lineages.
    RivalLineages { lineages: Vec<(ServerId, LineageId)>, of_other_ensembles: Vec<ServerId> },
    /// A voter leads a lineage that is unrelated to the one on this disk.
    StrangeLeader { leader: ServerId, lineage: LineageId, own: LineageId },
    /// The complete disks are no quorum.
    TooFewDisks { own: OwnDisk, awaited: Awaited },
}

/// The part of this server's disk in a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnDisk {
    Complete,
    Incomplete,
    Unusable,
}

/// What a recovery needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The reports of these voters. `has_data` is whether any reported disk has data.
    Voters { ids: Vec<ServerId>, has_data: bool },
    /// The reports of the observers, which may have later txns.
    Observers,
    /// The decision of an administrator. `best` has the best usable data.
    Command { best: ServerId, disks: BTreeMap<ServerId, DiskSummary> },
    /// Any data: all disks are empty.
    Data,
}

/// The synchronizations that have failed since a server last served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedSyncs {
    pub count: u32,
    /// The leader or observer master of the last one.
    pub source: ServerId,
    /// Why this server has left it, as in the log; `None` if the protocol knows no error.
    pub error: Option<String>,
}

impl ZabContext {
    /// Why this server does not serve; `None` if it does, or only waits for an election or a synchronization.
    pub(crate) fn waiting(&self) -> Option<Waiting> {
        if self.status().is_serving() {
            return None;
        }

        if self.is_following() {
            return Standby::divergence(self)
                .or_else(|| Standby::has_id_conflict(self).then(|| Waiting::IdConflict(self.id())))
                .or_else(|| Standby::is_in_minority(self).then_some(Waiting::TooFewStandbys));
        }

        if self.is_alone() && !self.disk.is_usable() {
            return Some(Waiting::OnlyCopyDamaged);
        }
        if matches!(self.disk.bootstrap, BootstrapVote::Alone(_)) {
            return Some(Waiting::UnknownMembers);
        }
        if let BootstrapVote::Contested(peer) = self.disk.bootstrap {
            return Some(Waiting::OtherVoters(peer));
        }
        if let Some(by) = self.refusal() {
            return Some(Waiting::Refused {
                by,
                current: self.disk.epochs().current,
                last: self.log_tail.last(),
            });
        }
        if let Some(voter) = self.peers.unrelated_voter(self.now()) {
            return Some(Waiting::UnrelatedMembership(voter));
        }
        if let Some(obstacle) = self.peers.election_obstacle(self) {
            let is_foreign = matches!(self.disk.condition(), DiskCondition::Foreign { .. });
            let is_static = self.membership.reconfig() == Reconfig::Disabled;
            let needs_reconfig = is_foreign && is_static && !self.peers.missing_voters().is_empty();
            return Some(Waiting::NoElection { obstacle, needs_reconfig });
        }
        self.search.refusing_leader(self.now()).map(Waiting::LinksClosed)
    }
}
