//! The recovery of an ensemble that has too few complete disks for an election.
//!
//! Invariants:
//! * a mandate needs a recent report of every voter, and ends with the election;
//! * a voter with a mandate has accepted an epoch above everything in the reports.
//!
//! See also: the verdict (`quorate_base::recovery`), empty disks of a new ensemble (`bootstrap_vote`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::{error, info};

use super::{PeerDisks, REPORT_MS};
use crate::context::ZabContext;
use crate::effects::ServerState;
use crate::election::vote::{Notification, PeerState, Vote, raw_epoch};
use crate::settings::Standing;
use crate::waiting::{Awaited, ElectionObstacle, OwnDisk};
use quorate_base::recovery::{Verdict, assess, best_remains, best_voter, describe, next_epoch};
use quorate_base::{DiskCondition, DiskSummary, EnsembleConfig, Epoch, Millis, ServerId, Zxid};

/// The disk of a server that looks for a leader, as that server reported it.
#[derive(Clone, Debug)]
struct DiskReport {
    disk: DiskSummary,
    /// The last txn that it can read.
    usable: Zxid,
    /// The server whose disk that is: the sender, or the server that it votes for. Apache ZooKeeper reports its own
    /// history only as long as it votes for itself. Later its history is not better than that of its candidate.
    owner: ServerId,
    proposed: Option<EnsembleConfig>,
    at: Millis,
}

#[derive(Clone, Debug, Default)]
enum RecoveryPhase {
    /// An election is possible, as far as this server knows.
    #[default]
    NotNeeded,
    /// These voters have not reported.
    AwaitingVoters(BTreeSet<ServerId>),
    /// Complete disks have unrelated histories, whose zxids do not say which is better.
    RivalLineages,
    /// A disk could continue since this time, but an observer has not reported.
    AwaitingObservers(Millis),
    /// Only an administrator may decide. The server has the best usable data; `None` if no disk has any.
    AwaitingCommand(Option<ServerId>),
    /// This server supports the winner with this vote.
    Mandate(Vote),
}

/// The reports of other servers, and what follows from them.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    reports: BTreeMap<ServerId, DiskReport>,
    phase: RecoveryPhase,
}

impl PeerDisks {
    /// The vote for the winner, for which this server is counted although its disk is not complete.
    pub(crate) fn mandate(&self) -> Option<Vote> {
        if let RecoveryPhase::Mandate(vote) = self.recovery.phase { Some(vote) } else { None }
    }

    pub(crate) fn set_mandate(&mut self, vote: Option<Vote>) {
        self.recovery.phase = vote.map_or(RecoveryPhase::NotNeeded, RecoveryPhase::Mandate);
    }

    /// Stops waiting, since there is a leader. A mandate lasts until that leader has counted this server.
    pub(crate) fn on_elected(&mut self) {
        self.set_mandate(self.mandate());
    }

    /// The voters that this server waits for.
    pub(crate) fn missing_voters(&self) -> Vec<ServerId> {
        if let RecoveryPhase::AwaitingVoters(ids) = &self.recovery.phase {
            ids.iter().copied().collect()
        } else {
            Vec::new()
        }
    }

    /// Records the disk of a server that looks for a leader.
    pub(crate) fn on_report(&mut self, at: Millis, from: ServerId, notification: &Notification) {
        // A server that has found a leader no longer takes part, so its old report goes in any case.
        let previous = self.recovery.reports.remove(&from);
        if notification.state != PeerState::Looking {
            return;
        }

        let (leader, proposed) = (notification.vote.leader, notification.proposed());
        let usable = notification.history.map_or(notification.vote.zxid, |history| history.last);

        // Apache ZooKeeper reports no disk, only a vote. Once it votes for another server, its earlier vote for itself
        // is the best information about its own disk.
        let report = match (notification.disk(), previous) {
            (Some(disk), _) => DiskReport { disk, usable, owner: from, proposed, at },
            (None, Some(previous)) if leader != from && previous.owner == from => {
                DiskReport { at, ..previous }
            }
            (None, _) => {
                DiskReport { disk: notification.vote.as_disk(), usable, owner: leader, proposed, at }
            }
        };
        self.recovery.reports.insert(from, report);
    }

    /// Forgets the reports, since this disk is complete in an epoch, or the others have gone on without it.
    pub(crate) fn end_recovery(&mut self) {
        self.recovery = Recovery::default();
    }

    /// Evaluates the reports. Returns the vote for the winner if this server's disk needs a mandate for it.
    pub(crate) fn assess_recovery(ctx: &mut ZabContext) -> Option<Vote> {
        if ctx.peers.mandate().is_some() || ctx.standing() != Standing::Member {
            return None;
        }

        let now = ctx.now();
        ctx.peers.recovery.reports.retain(|_, report| now.since(report.at) <= REPORT_MS);

        let disks = ctx.peers.reported_disks(ctx);
        PeerDisks::adopt_proposed_membership(ctx, &disks);
        let phase = ctx.peers.next_recovery_phase(ctx, &disks);
        let RecoveryPhase::Mandate(vote) = phase else {
            ctx.peers.recovery.phase = phase;
            return None;
        };

        // A complete disk votes as in every election.
        ctx.peers.recovery.phase = RecoveryPhase::NotNeeded;
        if ctx.disk.is_complete() {
            return None;
        }

        // With this promise a winner that runs Apache ZooKeeper begins in the new epoch, too.
        if disks[&vote.leader].condition != DiskCondition::Restored {
            log_recovery(vote.leader, &disks);
            ctx.accept_epoch(ctx.peers.recovery_epoch(ctx));
        }
        Some(vote)
    }

    /// Whether the election that this server has won was a recovery, given the highest epoch that its learners have
    /// `promised`. A restore needs none: it has begun a new history.
    pub(crate) fn is_recovering(&self, ctx: &ZabContext, promised: Epoch) -> bool {
        let disks = self.reported_disks(ctx);
        let voters = ctx.membership.voters();

        // A voter that has not reported counts as complete: silence alone must not start a new history.
        let mut complete = voters.clone();
        for (id, disk) in &disks {
            if !disk.condition.is_complete() {
                complete.remove(id);
            }
        }

        // A voter may have had every report before this server did. Its promise shows that it voted under a mandate.
        let has_mandate = complete != voters && promised >= self.recovery_epoch(ctx);
        (has_mandate || !ctx.membership.is_quorum(&complete))
            && ctx.disk.condition() != DiskCondition::Restored
    }

    /// The epoch after which a recovered ensemble continues.
    pub(crate) fn recovery_epoch(&self, ctx: &ZabContext) -> Epoch {
        let of_disks = self.reported_disks(ctx).into_values().map(|disk| disk.epoch.max(disk.last.epoch()));
        let highest = of_disks.fold(ctx.membership.last_seen().version.epoch(), Epoch::max);
        next_epoch(highest).min(Epoch::MAX)
    }

    /// Whether only `quorate recover` lets the ensemble continue.
    pub(crate) fn needs_recovery(&self, ctx: &ZabContext) -> bool {
        matches!(self.recovery.phase, RecoveryPhase::AwaitingCommand(Some(_)))
            || ctx.is_alone() && !ctx.disk.is_usable()
    }

    /// Why the members wait instead of electing a leader; `None` if they do not.
    pub(crate) fn election_obstacle(&self, ctx: &ZabContext) -> Option<ElectionObstacle> {
        if ctx.status() == ServerState::Looking {
            let delay = ctx.disk_delay();
            if delay > ctx.sync_limit() {
                return Some(ElectionObstacle::DiskStalled(delay));
            }
            if let Some(obstacle) = self.stranger_obstacle(ctx) {
                return Some(obstacle);
            }
        }

        let awaited = match &self.recovery.phase {
            RecoveryPhase::NotNeeded | RecoveryPhase::RivalLineages | RecoveryPhase::Mandate(_) => {
                return None;
            }
            RecoveryPhase::AwaitingVoters(ids) => Awaited::Voters {
                ids: ids.iter().copied().collect(),
                has_data: best_remains(&self.reported_disks(ctx)).is_some(),
            },
            RecoveryPhase::AwaitingObservers(_) => Awaited::Observers,
            RecoveryPhase::AwaitingCommand(Some(best)) => {
                Awaited::Command { best: *best, disks: self.reported_disks(ctx) }
            }
            RecoveryPhase::AwaitingCommand(None) => Awaited::Data,
        };
        let own = match ctx.disk.is_complete() {
            true => OwnDisk::Complete,
            false if ctx.disk.is_usable() => OwnDisk::Incomplete,
            false => OwnDisk::Unusable,
        };
        Some(ElectionObstacle::TooFewDisks { own, awaited })
    }

    /// The disks that their own servers have reported recently, and this one.
    fn reported_disks(&self, ctx: &ZabContext) -> BTreeMap<ServerId, DiskSummary> {
        let counts = |(id, report): &(&ServerId, &DiskReport)| {
            report.owner == **id && ctx.now().since(report.at) <= REPORT_MS && ctx.is_member_id(**id)
        };
        let others = self.recovery.reports.iter().filter(counts).map(|(id, report)| (*id, report.disk));
        others.chain([(ctx.id(), ctx.disk_summary())]).collect()
    }

    /// These disks, each up to the last txn that it can read.
    fn usable(
        &self,
        ctx: &ZabContext,
        disks: &BTreeMap<ServerId, DiskSummary>,
    ) -> BTreeMap<ServerId, DiskSummary> {
        let last =
            |id: &ServerId| self.recovery.reports.get(id).map_or(ctx.log_tail.last(), |report| report.usable);
        disks.iter().map(|(id, disk)| (*id, DiskSummary { last: last(id), ..*disk })).collect()
    }

    /// Adopts the membership that the best disk has proposed. Its server needs a quorum of that one, too, and this disk
    /// may have lost the reconfig that makes it a voter.
    fn adopt_proposed_membership(ctx: &mut ZabContext, disks: &BTreeMap<ServerId, DiskSummary>) {
        if ctx.disk.is_complete() {
            return;
        }
        let Some(best) = best_voter(disks, &ctx.membership.voters()) else { return };
        let Some(report) = ctx.peers.recovery.reports.get(&best) else { return };
        if let Some(proposed) = report.proposed.clone()
            && proposed.version > ctx.membership.last_seen().version
        {
            ctx.set_proposed_membership(proposed);
        }
    }

    /// Whether a voter has reported its disk, or a candidate whose disk is at least as good.
    fn is_disk_known(&self, voter: ServerId, disks: &BTreeMap<ServerId, DiskSummary>) -> bool {
        if disks.contains_key(&voter) {
            return true;
        }
        let Some(report) = self.recovery.reports.get(&voter) else { return false };
        let Some(candidate) = disks.get(&report.owner) else { return false };

        // The candidate may have lost data since the vote. Then the voter may have the best history.
        candidate.rank() >= report.disk.rank()
    }

    fn next_recovery_phase(
        &self,
        ctx: &ZabContext,
        disks: &BTreeMap<ServerId, DiskSummary>,
    ) -> RecoveryPhase {
        if self.has_rival_lineages(ctx) {
            return RecoveryPhase::RivalLineages;
        }

        let voters = ctx.membership.voters();
        let reported = disks.keys().copied().filter(|id| voters.contains(id));
        let (complete, others): (BTreeSet<ServerId>, BTreeSet<ServerId>) =
            reported.partition(|id| disks[id].condition.is_complete());

        // A voter of Apache ZooKeeper that votes for another server has a complete disk, too.
        let supporters =
            self.recovery.reports.iter().filter(|(_, report)| report.disk.condition.is_complete());
        let complete = complete.into_iter().chain(supporters.map(|(id, _)| *id)).collect();

        // With a quorum of complete disks, or no disk known to be otherwise, an ordinary election will do.
        if !ctx.is_voter() || others.is_empty() || ctx.membership.is_quorum(&complete) {
            return RecoveryPhase::NotNeeded;
        }

        let mut missing = voters.clone();
        missing.retain(|voter| !self.is_disk_known(*voter, disks));
        if !missing.is_empty() {
            return RecoveryPhase::AwaitingVoters(missing);
        }

        let winner = match assess(disks, &voters) {
            Verdict::Continue(winner) => winner,
            Verdict::NeedsCommand => {
                return RecoveryPhase::AwaitingCommand(best_remains(&self.usable(ctx, disks)));
            }
            Verdict::NoData => return RecoveryPhase::AwaitingCommand(None),
        };

        // A server that votes only in a proposed membership refuses to be elected, so a committed voter wins a tie.
        let is_tied = |id: &ServerId| disks.get(id) == disks.get(&winner);
        let committed = ctx.membership.current().voters().map(|voter| voter.id);
        let winner = committed.filter(is_tied).max().unwrap_or(winner);

        // An observer may have later txns than the winner. It is awaited only for `initLimit`, since it may be gone for
        // good.
        let now = ctx.now();
        let since =
            if let RecoveryPhase::AwaitingObservers(since) = self.recovery.phase { since } else { now };
        let is_silent = |id: &ServerId| *id != ctx.id() && !self.recovery.reports.contains_key(id);
        if ctx.membership.current().members.keys().any(is_silent) && now.since(since) < ctx.init_limit() {
            return RecoveryPhase::AwaitingObservers(since);
        }

        let (epoch, zxid) = disks[&winner].rank();
        RecoveryPhase::Mandate(Vote {
            leader: winner,
            zxid,
            round: ctx.search.round(),
            epoch: raw_epoch(epoch),
        })
    }
}

/// Logs that the disk of `best` continues.
fn log_recovery(best: ServerId, disks: &BTreeMap<ServerId, DiskSummary>) {
    // Epoch 0 is that of a standalone server. No other disk has ever acknowledged its writes, so none is lost.
    let was_standalone = disks[&best].condition.is_complete() && disks[&best].epoch == Epoch(0);
    if was_standalone && disks.iter().all(|(id, disk)| *id == best || disk.last <= Zxid::ZERO) {
        info!(server = %best, "the ensemble begins with the data of a standalone server");
    } else {
        error!(
            %best, disks = describe(disks),
            "too few complete disks for a quorum: recovering from the best one; writes that no disk holds any more are lost"
        );
    }
}
