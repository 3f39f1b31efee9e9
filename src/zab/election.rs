//! Leader election: the fast leader election of Apache ZooKeeper 3.9, compatible on the wire.
//!
//! Invariants:
//! * an election begins only once all writes are durable, so that the vote matches the disk;
//! * votes are ordered by (epoch, zxid, id); the winner needs a quorum of the committed membership, and also of a
//!   proposed one if there is one;
//! * an established leader is followed only if a quorum and the leader itself confirm it.
//!
//! See also: the safety of the elected leader (`leader`: the quorum of the new epoch ensures that no member has more
//! txns).

pub(crate) mod bootstrap_vote;
pub(crate) mod peer_disks;
pub(crate) mod reports;
pub(crate) mod search;
pub mod vote;

use std::collections::{BTreeMap, BTreeSet};

use tracing::{debug, info, warn};

use self::peer_disks::PeerDisks;
use super::context::ZabContext;
use super::follower::Follower;
use super::leader::Leader;
use super::machine::ZabRole;
use super::settings::Standing;
use super::standalone::Standalone;
use crate::election::vote::{Notification, PeerState, Vote};
use crate::invariants::{Check, ensure};
use quorate_base::{DiskCondition, Epoch, Millis, ServerId, WriteSeq, Zxid};

/// Maximum plausible round. Rounds count up from 1 in memory. Adopting an absurdly high one would exhaust the counter.
const ROUND_MAX: i64 = 1 << 48;
/// How long to wait for a better vote once a quorum agrees (`finalizeWait`).
const FINAL_WAIT_MS: Millis = Millis(200);
/// Initial interval for resending an unanswered vote (`minNotificationInterval`).
const RESEND_MIN_MS: Millis = Millis(200);
/// Maximum interval for resending. Apache ZooKeeper allows 60 s, but votes are small, and a lost one costs
/// availability.
const RESEND_MAX_MS: Millis = Millis(2_000);
/// Maximum random delay of a server without a vote, so that many of them do not send requests at once.
const NON_VOTER_DELAY_MS: u64 = 200;

/// The role of a server without a leader.
#[derive(Debug)]
pub(super) struct Looking {
    pub(super) pause: Pause,
    campaign: Option<Campaign>,
}

/// The time between two roles.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The last write of the previous role. A server reports only what a restart would find on its disk.
    drained: WriteSeq,
    pub(super) until: Millis,
}

impl Pause {
    pub(super) fn is_over(&self, ctx: &ZabContext) -> bool {
        ctx.effects.is_synced(self.drained) && ctx.now() >= self.until
    }
}

/// One round of votes.
#[derive(Debug)]
struct Campaign {
    /// This server's vote for itself.
    own_vote: Vote,
    proposal: Vote,
    /// Votes received in this round.
    received: BTreeMap<ServerId, Ballot>,
    /// Votes of servers that already follow or lead.
    established: BTreeMap<ServerId, Ballot>,
    resend_at: Millis,
    interval: Millis,
    /// When the election ends unless a better vote arrives; `None` until a quorum agrees.
    decide_at: Option<Millis>,
}

/// A vote and the state of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ballot {
    vote: Vote,
    state: PeerState,
}

/// When votes of servers that already have a leader count as equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compare {
    /// Within a round: if the leader is the same.
    Leader,
    /// Across rounds: if leader and epoch are the same.
    LeaderAndEpoch,
}

impl Ballot {
    fn matches(self, other: Ballot, compare: Compare) -> bool {
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            return self.vote == other.vote;
        }
        // Servers that joined a leader at different times report different rounds and zxids for it.
        let same_leader = self.vote.leader == other.vote.leader;
        match compare {
            Compare::Leader => same_leader,
            Compare::LeaderAndEpoch => same_leader && self.vote.epoch == other.vote.epoch,
        }
    }
}

impl Looking {
    /// Leaves the current role and looks for a leader.
    pub(super) fn start(ctx: &mut ZabContext) -> Looking {
        Looking::start_after(ctx, Millis(0))
    }

    /// Like [`start`](Self::start), with a pause before the first vote.
    pub(super) fn start_after(ctx: &mut ZabContext, pause: Millis) -> Looking {
        ctx.leave_role();
        let delay = if ctx.is_voter() { 0 } else { ctx.rng.below(NON_VOTER_DELAY_MS) };
        let pause = Pause { drained: ctx.effects.written(), until: ctx.now() + pause + Millis(delay) };
        Looking { pause, campaign: None }
    }

    pub(super) fn on_entry(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        self.begin(ctx)
    }

    pub(super) fn on_synced(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        self.begin(ctx)
    }

    /// Begins the round once all writes are durable.
    fn begin(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if self.campaign.is_some() || !self.pause.is_over(ctx) {
            return None;
        }

        if ctx.standing() == Standing::Guest {
            // No member counts its vote, and it gets its txns from any of them.
            return Some(ZabRole::Following(Box::new(Follower::start(ctx, ServerId::NOBODY))));
        }
        if ctx.disk.epoch_min() > Epoch(0) && ctx.is_alone() && ctx.disk.is_usable() {
            // A promoted standby without other members.
            return Some(ZabRole::Standalone(Standalone::start(ctx)));
        }

        ctx.search.set_round(ctx.search.round() + 1);
        let own_vote = ctx.own_vote();
        let hint = ctx.search.hint(ctx.now());

        // A server votes for itself at first. Exceptions: the winner of a recovery, and the successor
        // after a transfer of leadership.
        let proposal =
            ctx.peers.mandate().or(hint).map_or(own_vote, |vote| Vote { round: ctx.search.round(), ..vote });
        let mut campaign = Campaign {
            own_vote: proposal,
            proposal,
            received: BTreeMap::new(),
            established: BTreeMap::new(),
            resend_at: ctx.now() + RESEND_MIN_MS,
            interval: RESEND_MIN_MS,
            decide_at: None,
        };

        debug!(round = ctx.search.round(), zxid = %own_vote.zxid, epoch = own_vote.epoch, "starting leader election");

        // This server's own vote may already be a quorum, and then no notification would arrive to trigger the count.
        campaign.broadcast(ctx);
        campaign.send_to_unreported(ctx);
        let next = campaign.count(ctx);
        self.campaign = Some(campaign);
        next
    }

    /// Decides after the final wait, and resends the vote at growing intervals.
    pub(super) fn on_tick(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if ctx.on_bootstrap_tick() {
            // This server has just gained its vote, so it begins a round in which it is counted.
            *self = Looking::start(ctx);
        }

        if let Some(next) = self.vote_for_recovery(ctx) {
            return Some(next);
        }

        let Some(campaign) = &mut self.campaign else { return self.begin(ctx) };
        let now = ctx.now();
        if campaign.decide_at.is_some_and(|at| now >= at) {
            return Some(campaign.decide(ctx, campaign.proposal));
        }

        // The election port may lose a notification, and a peer may have started since the last one.
        if now >= campaign.resend_at {
            campaign.interval = Millis(campaign.interval.0 * 2).min(RESEND_MAX_MS);
            campaign.resend_at = now + campaign.interval;
            campaign.send(ctx);
        }
        None
    }

    pub(super) fn next_deadline(&self, now: Millis) -> Millis {
        match &self.campaign {
            None => self.pause.until.max(now + Millis(1)),
            Some(campaign) => campaign.decide_at.unwrap_or(campaign.resend_at).min(campaign.resend_at),
        }
    }

    /// Processes a notification: counts the vote, and replies if the sender needs this server's vote.
    pub(super) fn on_vote(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        notification: Notification,
    ) -> Option<ZabRole> {
        // A notification may remove what keeps this server from voting: a deferred first vote, or a missing report of
        // another disk.
        if ctx.on_bootstrap_notification(from, &notification) {
            *self = Looking::start(ctx);
            if let Some(next) = self.begin(ctx) {
                return Some(next);
            }
        }

        if notification.state == PeerState::Looking {
            ctx.search.on_peer_looking(from);
        }

        ctx.peers.on_report(ctx.now(), from, &notification);
        if let Some(next) = self.vote_for_recovery(ctx) {
            return Some(next);
        }

        let campaign = self.campaign.as_mut()?;

        // Votes for a history that no longer exists must not elect its server.
        if campaign.has_outdated_candidate(from, &notification) {
            info!(candidate = %from, "the candidate has lost data since: starting a new round");
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }

        if notification.vote.round > ROUND_MAX {
            if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
                warn!(%from, round = notification.vote.round, suppressed, "ignoring a vote with an implausible round");
            }
            return None;
        }

        // The vote of a server that is no voter is not counted, but it gets a reply, as from Apache ZooKeeper.
        if !ctx.membership.is_voter(from) {
            // The sender would reply to a round older than its own, and get this reply again, without end.
            let round = campaign.proposal.round.max(notification.vote.round);
            if notification.state == PeerState::Looking {
                ctx.notify(from, PeerState::Looking, Vote { round, ..campaign.proposal });
            }
            return None;
        }

        if notification.state == PeerState::Looking && campaign.own_vote.zxid == Zxid::NONE {
            // This server has no vote to send, and its notifications always have an older round.
            return None;
        }

        let is_behind = notification.vote.round < ctx.search.round();

        // The reply lets a server with an older round join this one at once.
        if notification.state == PeerState::Looking && is_behind {
            ctx.notify(from, PeerState::Looking, campaign.proposal);
        }

        if !ctx.membership.is_voter(notification.vote.leader) {
            // A server that only a proposed membership gives a vote has no candidate yet, and waits for votes of its
            // own round.
            let is_ahead =
                notification.state == PeerState::Looking && notification.vote.round > ctx.search.round();
            return is_ahead.then(|| campaign.on_round(ctx, notification.vote.round)).flatten();
        }

        let ballot = Ballot { vote: notification.vote, state: notification.state };
        match notification.state {
            PeerState::Looking if is_behind => None,
            PeerState::Looking
                if ctx.peers.is_stranger(ctx, from) || ctx.peers.is_stranger(ctx, ballot.vote.leader) =>
            {
                campaign.on_strange_vote(ctx, from, ballot)
            }
            PeerState::Leading if ctx.peers.is_stranger(ctx, from) && ctx.peers.mandate().is_none() => None,
            PeerState::Following | PeerState::Leading
                if !ctx.search.may_join(ctx.now(), ballot.vote.leader) =>
            {
                None
            }
            PeerState::Looking => campaign.on_looking(ctx, from, ballot),
            PeerState::Following | PeerState::Leading => campaign.on_established(ctx, from, ballot),
            PeerState::Observing => None,
        }
    }

    pub(super) fn check_invariants(&self, ctx: &ZabContext) -> Check {
        ensure(!ctx.status().is_serving(), "a server does not serve during an election")?;
        ensure(
            self.campaign.is_none() || self.pause.is_over(ctx),
            "an election begins only once all writes are durable",
        )
    }

    /// Sends the current vote to one server, as soon as the round has begun.
    pub(super) fn repeat_vote(&self, ctx: &mut ZabContext, peer: ServerId) {
        match &self.campaign {
            Some(campaign) => ctx.notify(peer, PeerState::Looking, campaign.proposal),
            None => ctx.peers.defer_report(peer),
        }
    }

    /// Begins a round with a vote for the winner of a recovery, if this server gets a mandate for it.
    fn vote_for_recovery(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let vote = PeerDisks::assess_recovery(ctx)?;
        *self = Looking::start(ctx);
        ctx.peers.set_mandate(Some(vote));
        self.begin(ctx)
    }
}

impl Campaign {
    /// Votes for the current proposal, and notifies all voters.
    fn broadcast(&mut self, ctx: &mut ZabContext) {
        let own_id = ctx.id();

        // A server counts its own vote without a notification, unless it has none.
        if ctx.membership.is_voter(own_id) && self.own_vote.zxid != Zxid::NONE {
            self.received.insert(own_id, Ballot { vote: self.proposal, state: PeerState::Looking });
        }

        // The proposal is new, so neither the back-off nor the final wait of the previous one applies.
        self.interval = RESEND_MIN_MS;
        self.resend_at = ctx.now() + self.interval;
        self.decide_at = None;
        self.send(ctx);
    }

    fn send(&self, ctx: &mut ZabContext) {
        for voter in ctx.membership.voters() {
            if voter != ctx.id() {
                ctx.notify(voter, PeerState::Looking, self.proposal);
            }
        }
    }

    /// Notifies the non-voters that wait for a report. One of them may not know that it has lost its vote, and would
    /// otherwise neither get a notification from this server nor send it one.
    fn send_to_unreported(&self, ctx: &mut ZabContext) {
        for peer in &ctx.peers.take_unreported() - &ctx.membership.voters() {
            ctx.notify(peer, PeerState::Looking, self.proposal);
        }
    }

    /// Votes for itself again, in a later round. Votes of the earlier round no longer count.
    fn join_round(&mut self, ctx: &mut ZabContext, round: i64) {
        ctx.search.set_round(round);
        self.received.clear();
        self.own_vote.round = round;
        self.proposal = self.own_vote;
    }

    /// Handles a later round of a voter that has no candidate.
    fn on_round(&mut self, ctx: &mut ZabContext, round: i64) -> Option<ZabRole> {
        self.join_round(ctx, round);
        self.broadcast(ctx);
        self.count(ctx)
    }

    /// Whether the candidate of this server reports less than its vote says: its disk was lost or damaged after the
    /// vote was received.
    fn has_outdated_candidate(&self, from: ServerId, notification: &Notification) -> bool {
        let is_candidate = from == self.proposal.leader && notification.state == PeerState::Looking;
        let is_wrong = notification.disk().is_some_and(|disk| disk.condition == DiskCondition::WrongTree);
        let is_shorter = notification.history.is_some_and(|disk| disk.last < self.proposal.zxid);
        is_candidate && (is_wrong || is_shorter)
    }

    /// Counts the vote of a server that is looking for a leader. If that vote is better, this server proposes the same
    /// candidate.
    fn on_looking(&mut self, ctx: &mut ZabContext, from: ServerId, ballot: Ballot) -> Option<ZabRole> {
        let vote = ballot.vote;

        // The sender's disk is empty or incomplete, so it must not count towards a quorum.
        if vote.zxid == Zxid::NONE {
            return None;
        }
        if vote.leader == ctx.id() && vote.zxid > ctx.own_vote().zxid {
            // The sender knows this server as it was before it lost data. The reply has its present history.
            ctx.notify(from, PeerState::Looking, self.proposal);
            return None;
        }

        // A later round voids the votes collected so far, including the one that this server adopted. The new vote is
        // therefore compared with its own.
        if vote.round > ctx.search.round() {
            self.join_round(ctx, vote.round);
            if is_better(ctx, vote, self.own_vote) {
                self.proposal = vote;
            }
            self.broadcast(ctx);
        } else if is_better(ctx, vote, self.proposal) {
            self.proposal = vote;
            self.broadcast(ctx);
        } else if is_better(ctx, self.proposal, vote) {
            // The sender does not know this proposal: it still followed a leader when it was sent, and replied with
            // that leader. Resend it now instead of after the interval.
            ctx.notify(from, PeerState::Looking, self.proposal);
        }

        self.received.insert(from, ballot);
        self.count(ctx)
    }

    /// Counts a vote by or for a stranger, but never adopts it. A disk that has nothing to lose may vote for this history.
    fn on_strange_vote(&mut self, ctx: &mut ZabContext, from: ServerId, ballot: Ballot) -> Option<ZabRole> {
        if ballot.vote.round > ctx.search.round() {
            self.join_round(ctx, ballot.vote.round);
            self.broadcast(ctx);
        }
        self.received.insert(from, ballot);
        self.count(ctx)
    }

    /// Counts the votes. The round ends at once if no more votes can arrive, else after a final wait.
    fn count(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let expected = Ballot { vote: self.proposal, state: PeerState::Looking };
        let agreeing = agreeing(&self.received, expected, Compare::Leader);
        if !ctx.membership.is_quorum(&agreeing) {
            self.decide_at = None;
            return None;
        }

        let now = ctx.now();
        ctx.search.on_new_epoch_seen(now);

        // Only a voter that has not agreed yet can still send a better vote. The leader whose link just broke is
        // probably down, and its vote is not worth the final wait.
        let lost_leader = ctx.search.lost_leader(now);
        let mut awaited = ctx.membership.voters();
        awaited.retain(|voter| !agreeing.contains(voter) && Some(*voter) != lost_leader);
        if awaited.is_empty() {
            return Some(self.decide(ctx, self.proposal));
        }

        // Further votes for the same proposal do not extend the wait.
        self.decide_at.get_or_insert(now + FINAL_WAIT_MS);
        None
    }

    /// Counts the vote of a server that has a leader, so that this server joins that leader instead of electing
    /// another. Votes of this round are compared with those of servers still looking; votes of other rounds are counted
    /// separately, and must also agree on the epoch.
    fn on_established(&mut self, ctx: &mut ZabContext, from: ServerId, ballot: Ballot) -> Option<ZabRole> {
        let vote = ballot.vote;
        let is_me = vote.leader == ctx.id();

        // Rounds begin at 1 with every start: votes from before this server's restart may have the same round, but they
        // are for the history that it had then.
        let own_vote = ctx.own_vote();
        let is_current = !is_me || (vote.zxid, vote.epoch) == (own_vote.zxid, own_vote.epoch);
        if vote.round == ctx.search.round() && is_current {
            self.received.insert(from, ballot);
            if is_established(ctx, &self.received, ballot, Compare::Leader) {
                return Some(self.decide(ctx, vote));
            }
        }

        // The followers of a new leader decide soon, and tell a server without a vote only when it asks.
        let is_new = self.established.insert(from, ballot).is_none_or(|earlier| earlier.vote != vote);
        if is_new && self.own_vote.zxid == Zxid::NONE {
            self.interval = RESEND_MIN_MS;
            self.resend_at = self.resend_at.min(ctx.now() + RESEND_MIN_MS);
        }

        // Others may still follow this server as it was before its restart.
        if !is_me && is_established(ctx, &self.established, ballot, Compare::LeaderAndEpoch) {
            ctx.search.set_round(vote.round);
            return Some(self.decide(ctx, vote));
        }
        None
    }

    fn decide(&self, ctx: &mut ZabContext, vote: Vote) -> ZabRole {
        info!(round = ctx.search.round(), leader = %vote.leader, zxid = %vote.zxid, "elected");

        ctx.search.on_elected(vote);
        ctx.peers.on_elected();

        if vote.leader == ctx.id() {
            ZabRole::Leading(Box::new(Leader::start(ctx)))
        } else {
            ZabRole::Following(Box::new(Follower::start(ctx, vote.leader)))
        }
    }
}

/// Whether a vote is better than another. The order ensures that the winner has the latest history of its quorum: by
/// epoch first, since txns of a later epoch replace those that an earlier leader left uncommitted. A server with weight
/// 0 can never lead.
fn is_better(ctx: &ZabContext, new: Vote, current: Vote) -> bool {
    let order = |vote: Vote| (vote.epoch, vote.zxid, vote.leader);
    ctx.membership.last_seen().weight(new.leader) > 0 && order(new) > order(current)
}

fn agreeing(ballots: &BTreeMap<ServerId, Ballot>, expected: Ballot, compare: Compare) -> BTreeSet<ServerId> {
    ballots.iter().filter(|(_, ballot)| ballot.matches(expected, compare)).map(|(id, _)| *id).collect()
}

/// Whether a quorum follows that leader, and the leader itself confirms it.
///
/// For following another server, a quorum of either membership is enough: a proposed membership that was never
/// committed may contain servers that are gone. Only the leader needs a quorum of both.
fn is_established(
    ctx: &ZabContext,
    ballots: &BTreeMap<ServerId, Ballot>,
    expected: Ballot,
    compare: Compare,
) -> bool {
    let leader = expected.vote.leader;
    let following = agreeing(ballots, expected, compare);

    // This server cannot confirm itself. As in Apache ZooKeeper, it leads only by votes of its current round.
    if leader == ctx.id() {
        return expected.vote.round == ctx.search.round() && ctx.membership.is_quorum(&following);
    }
    let leads = ballots.get(&leader).is_some_and(|ballot| ballot.state == PeerState::Leading);
    leads && ctx.membership.is_quorum_of_either(&following)
}
