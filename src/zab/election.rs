//! Leader election: the fast leader election of Apache ZooKeeper 3.9, compatible on the wire.
//!
//! Invariants:
//! * an election begins only once all writes are durable, so that the vote matches the disk;
//! * votes are ordered by (epoch, zxid, id); the winner needs a quorum of the committed membership, and also of a
//!   proposed one if there is one;
//! * an established leader is followed only if the leader itself and a quorum confirm it. Once a round has stalled, this
//!   server counts for that quorum.
//!
//! See also: the safety of the elected leader (`leader`: the quorum of the new epoch ensures that no member has more
//! txns).

pub(crate) mod bootstrap_vote;
mod campaign;
pub(crate) mod dispute;
pub(crate) mod exclusions;
pub(crate) mod peer_disks;
pub(crate) mod reports;
pub(crate) mod search;
pub mod vote;

use std::collections::BTreeMap;

use tracing::{debug, info, warn};

use self::campaign::{Ballot, Campaign};
use self::peer_disks::PeerDisks;
use super::context::ZabContext;
use super::follower::Follower;
use super::machine::ZabRole;
use super::settings::Standing;
use super::standalone::Standalone;
use crate::election::vote::{Notification, PeerState, Vote};
use crate::invariants::{Check, ensure};
use quorate_base::{Epoch, Millis, ServerId, WriteSeq, Zxid};

/// Maximum plausible round. Rounds count up from 1 in memory. Adopting an absurdly high one would exhaust the counter.
const ROUND_MAX: i64 = 1 << 48;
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
    /// Whether the pause only leaves the election to the others.
    has_stepped_aside: bool,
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
        Looking { pause, has_stepped_aside: false, campaign: None }
    }

    /// Like [`start`](Self::start), for a winner that has failed.
    pub(super) fn step_aside(ctx: &mut ZabContext) -> Looking {
        let pause = ctx.exclude_self();
        Looking { has_stepped_aside: true, ..Looking::start_after(ctx, pause) }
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
        ctx.on_round_started();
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
        let has_gained_vote = ctx.on_bootstrap_tick();
        if has_gained_vote {
            // This server begins a round in which it is counted.
            *self = Looking::start(ctx);
        }

        if let Some(next) = self.vote_for_recovery(ctx) {
            return Some(next);
        }

        let Some(campaign) = &mut self.campaign else { return self.begin(ctx) };
        let now = ctx.now();
        if let Some(at) = campaign.decide_at
            && now >= at
        {
            return Some(campaign.decide(ctx, campaign.proposal));
        }

        // The votes that this server has ignored may not come again in this round.
        if campaign.decide_at.is_none() && ctx.search.exclusions.is_expired(now) {
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }

        // The election port may lose a notification, and a peer may have started since the last one.
        if now >= campaign.resend_at {
            campaign.interval = Millis(campaign.interval.0 * 2).min(RESEND_MAX_MS);
            campaign.resend_at = now + campaign.interval;
            campaign.send(ctx);
        }
        None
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
        let has_gained_vote = ctx.on_bootstrap_notification(from, &notification);
        if has_gained_vote {
            *self = Looking::start(ctx);
            if let Some(next) = self.begin(ctx) {
                return Some(next);
            }
        }

        if let Some(next) = self.end_wait(ctx, from, &notification) {
            return Some(next);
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

        // Only this notification may have shown that a quorum can do without the candidate.
        if campaign.proposal != campaign.own_vote && ctx.is_excluded(campaign.proposal.leader) {
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }

        let is_behind = notification.vote.round < ctx.search.round();

        // The reply lets a server with an older round join this one at once.
        if notification.state == PeerState::Looking && is_behind {
            ctx.notify(from, PeerState::Looking, campaign.proposal);
        }

        if !ctx.membership.is_voter(notification.vote.leader) {
            // A server that only a proposed membership gives a vote has no candidate yet, and waits for votes of its
            // own round.
            if notification.state == PeerState::Looking && notification.vote.round > ctx.search.round() {
                return campaign.on_round(ctx, notification.vote.round);
            }
            return None;
        }

        let ballot = Ballot { vote: notification.vote, state: notification.state };
        on_ballot(campaign, ctx, from, ballot)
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

    /// Ends the wait after stepping aside if a vote shows that the others have got a leader.
    fn end_wait(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        let is_peer = ctx.membership.is_voter(from) && !ctx.peers.is_from_stranger(ctx, notification);
        if !self.has_stepped_aside || !is_peer || notification.vote.epoch <= ctx.own_vote().epoch {
            return None;
        }
        self.pause.until = ctx.now();
        self.begin(ctx)
    }

    /// Begins a round with a vote for the winner of a recovery, if this server gets a mandate for it.
    fn vote_for_recovery(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let vote = PeerDisks::assess_recovery(ctx)?;
        *self = Looking::start(ctx);
        ctx.peers.set_mandate(Some(vote));
        self.begin(ctx)
    }
}

/// Counts a voter's ballot, as far as its sender and its candidate are acceptable.
fn on_ballot(
    campaign: &mut Campaign,
    ctx: &mut ZabContext,
    from: ServerId,
    ballot: Ballot,
) -> Option<ZabRole> {
    let is_excluded = ctx.is_excluded(ballot.vote.leader);
    match ballot.state {
        PeerState::Looking if ballot.vote.round < ctx.search.round() => None,
        PeerState::Looking
            if is_excluded
                || ctx.peers.is_stranger(ctx, from)
                || ctx.peers.is_stranger(ctx, ballot.vote.leader) =>
        {
            campaign.on_unacceptable_vote(ctx, from, ballot)
        }
        PeerState::Leading if ctx.peers.is_stranger(ctx, from) && ctx.peers.mandate().is_none() => None,
        // The sender is still in the attempt that has failed. Voters that joined each other there would never elect another leader.
        PeerState::Following | PeerState::Leading
            if is_excluded && ctx.search.exclusions.is_unestablished(ballot.vote) =>
        {
            None
        }
        PeerState::Looking => campaign.on_looking(ctx, from, ballot),
        PeerState::Following | PeerState::Leading => campaign.on_established(ctx, from, ballot),
        PeerState::Observing => None,
    }
}
