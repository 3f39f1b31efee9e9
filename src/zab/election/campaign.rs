//! One round of an election: collects the votes, adopts better ones, and decides.
//!
//! See also: when a round begins, and which notifications reach it (`election`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::info;

use super::vote::{Notification, PeerState, Vote};
use super::{RESEND_MAX_MS, RESEND_MIN_MS};
use crate::context::ZabContext;
use crate::follower::Follower;
use crate::leader::Leader;
use crate::machine::ZabRole;
use quorate_base::{DiskCondition, Millis, ServerId, Zxid};

/// How long to wait for a better vote once a quorum agrees (`finalizeWait`).
const FINAL_WAIT_MS: Millis = Millis(200);

/// One round of votes.
#[derive(Debug)]
pub(super) struct Campaign {
    /// This server's vote for itself.
    pub(super) own_vote: Vote,
    pub(super) proposal: Vote,
    /// Votes received in this round.
    pub(super) received: BTreeMap<ServerId, Ballot>,
    /// Votes of servers that already follow or lead.
    pub(super) established: BTreeMap<ServerId, Ballot>,
    pub(super) resend_at: Millis,
    pub(super) interval: Millis,
    /// When the election ends unless a better vote arrives; `None` until a quorum agrees.
    pub(super) decide_at: Option<Millis>,
}

/// A vote and the state of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ballot {
    pub(super) vote: Vote,
    pub(super) state: PeerState,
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

impl Campaign {
    /// Votes for the current proposal, and notifies all voters.
    pub(super) fn broadcast(&mut self, ctx: &mut ZabContext) {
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

    pub(super) fn send(&self, ctx: &mut ZabContext) {
        for voter in ctx.membership.voters() {
            if voter != ctx.id() {
                ctx.notify(voter, PeerState::Looking, self.proposal);
            }
        }
    }

    /// Notifies the non-voters that wait for a report. One of them may not know that it has lost its vote, and would
    /// otherwise neither get a notification from this server nor send it one.
    pub(super) fn send_to_unreported(&self, ctx: &mut ZabContext) {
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
    pub(super) fn on_round(&mut self, ctx: &mut ZabContext, round: i64) -> Option<ZabRole> {
        self.join_round(ctx, round);
        self.broadcast(ctx);
        self.count(ctx)
    }

    /// Whether the candidate of this server reports less than its vote says: its disk was lost or damaged after the
    /// vote was received.
    pub(super) fn has_outdated_candidate(&self, from: ServerId, notification: &Notification) -> bool {
        let is_candidate = from == self.proposal.leader && notification.state == PeerState::Looking;
        let is_wrong = notification.disk().is_some_and(|disk| disk.condition == DiskCondition::WrongTree);
        let is_shorter = notification.history.is_some_and(|disk| disk.last < self.proposal.zxid);
        is_candidate && (is_wrong || is_shorter)
    }

    /// Counts the vote of a server that is looking for a leader. If that vote is better, this server proposes the same
    /// candidate.
    pub(super) fn on_looking(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        ballot: Ballot,
    ) -> Option<ZabRole> {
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

    /// Counts a vote by or for a stranger, or for an excluded candidate, but never adopts it. A stranger whose disk has nothing
    /// to lose may vote for this history.
    pub(super) fn on_unacceptable_vote(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        ballot: Ballot,
    ) -> Option<ZabRole> {
        if ballot.vote.round > ctx.search.round() {
            self.join_round(ctx, ballot.vote.round);
            self.broadcast(ctx);
        }
        self.received.insert(from, ballot);
        self.count(ctx)
    }

    /// Counts the votes. The round ends at once if no more votes can arrive, else after a final wait.
    pub(super) fn count(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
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
        let lost_leader = ctx.search.lost_leader(now).filter(|leader| !ctx.is_indispensable(*leader));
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
    pub(super) fn on_established(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        ballot: Ballot,
    ) -> Option<ZabRole> {
        let vote = ballot.vote;
        let is_me = vote.leader == ctx.id();

        // After failures to join this leader, or a dispute about its digest, the replies to a later vote count.
        if let Some(until) = ctx.search.pause_end(ctx.now(), vote.leader).max(ctx.dispute_end()) {
            self.resend_at = self.resend_at.min(until);
            return None;
        }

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
        let earlier = self.established.insert(from, ballot);
        let is_new = earlier.map(|earlier| earlier.vote) != Some(vote);
        if is_new && self.own_vote.zxid == Zxid::NONE {
            self.interval = RESEND_MIN_MS;
            self.resend_at = self.resend_at.min(ctx.now() + RESEND_MIN_MS);
        }

        // Others may still follow this server as it was before its restart.
        let has_quorum = is_established(ctx, &self.established, ballot, Compare::LeaderAndEpoch);
        if !is_me && (has_quorum || self.completes_quorum(ctx, from, ballot)) {
            ctx.search.set_round(vote.round);
            return Some(self.decide(ctx, vote));
        }
        None
    }

    /// Whether a winner would have a quorum with this server, whose own round has stalled. This server may not hear the
    /// voters that have elected the winner, and those may be unable to join it.
    fn completes_quorum(&self, ctx: &ZabContext, from: ServerId, ballot: Ballot) -> bool {
        let is_winner = ballot.state == PeerState::Leading && ballot.vote.leader == from;
        let is_stalled = self.interval >= RESEND_MAX_MS && self.decide_at.is_none();
        let is_ahead = (self.own_vote.epoch, self.own_vote.zxid) > (ballot.vote.epoch, ballot.vote.zxid);
        if !is_winner || !is_stalled || is_ahead || !ctx.has_vote() || ctx.is_excluded(from) {
            return false;
        }

        let mut joining = agreeing(&self.established, ballot, Compare::LeaderAndEpoch);
        joining.insert(ctx.id());
        ctx.membership.is_quorum(&joining)
    }

    pub(super) fn decide(&self, ctx: &mut ZabContext, vote: Vote) -> ZabRole {
        info!(round = ctx.search.round(), leader = %vote.leader, zxid = %vote.zxid, "elected");

        if (vote.leader, vote.epoch) == (self.proposal.leader, self.proposal.epoch) {
            ctx.search.exclusions.on_elected(vote);
        }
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
