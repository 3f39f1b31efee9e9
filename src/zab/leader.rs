//! The role of the leader: establishes an epoch, synchronizes learners, commits proposals, gives up leadership.
//!
//! Invariants:
//! * the first proposal is made only after a quorum has the leader's whole history in the new epoch (NEWLEADER is
//!   acknowledged);
//! * the leader counts itself only for txns that are durable on its disk.
//!
//! See also: electing a leader (`election`), the learner's side (`follower`), choosing a synchronization (`sync_plan`).

mod broadcast;
mod catch_up;
mod confirmations;
mod discovery;
mod epoch_quorum;
mod fitness;
mod free_space;
mod learner;
mod liveness;
pub(super) mod moves;
mod pings;
mod renewals;
mod synchronization;
mod syncs;
mod timers;
pub(super) mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tracing::{info, warn};

use self::confirmations::Confirmations;
use self::epoch_quorum::EpochQuorum;
use self::learner::{LearnerHandler, LearnerStage, OldestPending};
use self::renewals::Renewals;
use self::syncs::PendingSync;
use self::timers::LeaderTimers;
use self::transfer::Transfer;
use super::context::ZabContext;
use super::effects::{ServerState, ZabEvent};
use super::election::Looking;
use super::inspect::ZabStatus;
use super::lease::Renewer;
use super::machine::ZabRole;
use crate::codec::packet::{NO_MEMORY_LIMIT, Packet};
use crate::election::vote::{Notification, PeerState};
use crate::invariants::{Check, ensure};
use crate::replication::learner_feed::LearnerType;
use quorate_base::{DiskCondition, Epoch, Lineage, LinkId, Millis, ServerId, WriteSeq, Zxid};

/// Maximum number of connected learners, including those without a vote. Further ones are refused.
const LEARNERS_MAX: usize = 1_024;
/// Time after which a voter that is still looking for a leader counts as lost for this one: longer than the final wait
/// of an election.
const DISLOYAL_AFTER_MS: Millis = Millis(600);

/// The role of the elected leader.
#[derive(Debug)]
pub(super) struct Leader {
    phase: LeaderPhase,
    /// Start of the current phase.
    since: Millis,
    /// The new epoch; 0 until it is determined.
    epoch: Epoch,
    /// The history that it continues; `None` until the epoch is determined.
    lineage: Option<Lineage>,
    learners: BTreeMap<LinkId, LearnerHandler>,
    quorum: EpochQuorum,
    next_anonymous_id: i64,
    last_proposed: Zxid,
    uncommitted: OldestPending,
    /// Requests of learners that wait until the tree has the initial history, oldest first.
    deferred: Vec<(LinkId, Packet)>,
    /// Syncs of this server's clients.
    syncs: VecDeque<PendingSync>,
    renewals: Renewals,
    confirmations: Confirmations,
    transfer: Option<Transfer>,
    timers: LeaderTimers,
    /// Whether a voter has not been in sync yet, and `syncLimit` has not passed since the epoch was established.
    is_missing_voter: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderPhase {
    /// Collects the accepted epochs of a quorum.
    Discovery,
    /// The new epoch is determined, and a quorum must accept it. The write makes the leader's own acceptance durable.
    ProposingEpoch(WriteSeq),
    /// A quorum must get the leader's history. The write makes the leader's own current epoch durable.
    Synchronization(WriteSeq),
    /// The epoch is established. Clients are served once its initial history is delivered.
    Broadcast,
}

impl Leader {
    /// Leaves the current role and becomes leader.
    pub(super) fn start(ctx: &mut ZabContext) -> Leader {
        // Learners may have connected before this server knew that it was elected. Their links are kept.
        ctx.drop_links(ctx.links.not_accepted());
        ctx.stop_serving();
        ctx.set_status(ServerState::Discovering);

        let now = ctx.now();
        Leader {
            phase: LeaderPhase::Discovery,
            since: now,
            epoch: Epoch(0),
            lineage: None,
            learners: BTreeMap::new(),
            quorum: EpochQuorum::new(ctx.id(), ctx.disk.epochs().accepted, ctx.disk_summary().rank()),
            next_anonymous_id: -1,
            last_proposed: Zxid::ZERO,
            uncommitted: OldestPending::default(),
            deferred: Vec::new(),
            syncs: VecDeque::new(),
            renewals: Renewals::default(),
            confirmations: Confirmations::default(),
            transfer: None,
            timers: LeaderTimers::new(now),
            is_missing_voter: true,
        }
    }

    /// Processes the learners that connected before this server knew its role.
    pub(super) fn on_entry(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let accepted = ctx.links.take_pending();
        for (link, _) in &accepted {
            self.learners.insert(*link, LearnerHandler::new(ctx.now()));
        }

        // A single voter is a quorum and needs no packets.
        if let Some(role) = self.advance(ctx) {
            return Some(role);
        }

        accepted.into_iter().find_map(|(link, greeting)| self.on_packet(ctx, link, greeting?))
    }

    pub(super) fn on_link_up(&mut self, ctx: &mut ZabContext, link: LinkId) {
        if self.learners.len() >= LEARNERS_MAX {
            ctx.drop_link(link);
            return;
        }
        self.learners.insert(link, LearnerHandler::new(ctx.now()));
    }

    pub(super) fn on_link_down(&mut self, ctx: &mut ZabContext, link: LinkId) -> Option<ZabRole> {
        if let Some(learner) = self.learners.get(&link).filter(|learner| learner.is_identified()) {
            info!(server = %learner.id, reason = "the connection closed", "lost a learner");
        }
        let was_silent = self.is_silent(ctx, link);
        self.forget(ctx, link);
        if was_silent { self.check_quorum(ctx) } else { None }
    }

    pub(super) fn on_progress(&mut self, now: Millis, link: LinkId) {
        // An unidentified connection must not stay open by sending single bytes.
        if let Some(learner) = self.learners.get_mut(&link).filter(|learner| learner.is_identified()) {
            learner.last_received = now;
        }
    }

    fn forget(&mut self, ctx: &mut ZabContext, link: LinkId) {
        if let Some(learner) = self.learners.remove(&link) {
            self.quorum.on_disconnected(learner.id);
        }
        self.pin(ctx);
    }

    fn drop_learner(&mut self, ctx: &mut ZabContext, link: LinkId, reason: &str) {
        match self.learners.get(&link).filter(|learner| learner.is_identified()) {
            Some(learner) => warn!(server = %learner.id, reason, "dropping a learner"),
            None => {
                if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
                    info!(reason, suppressed, "closing an unidentified connection on the quorum port");
                }
            }
        }
        ctx.drop_link(link);
        self.forget(ctx, link);
    }

    /// Like `drop_learner`, for a learner that has stopped or moved on. That is no fault of the protocol, so it is no warning.
    fn drop_stale_learner(&mut self, ctx: &mut ZabContext, link: LinkId, reason: &str) {
        let Some(learner) = self.learners.get(&link).filter(|learner| learner.is_identified()) else {
            return self.drop_learner(ctx, link, reason);
        };
        info!(server = %learner.id, reason, "dropping a learner");
        ctx.drop_link(link);
        self.forget(ctx, link);
    }

    pub(super) fn on_synced(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        self.advance(ctx)
    }

    /// Processes a learner's packet. One that does not belong to the learner's stage closes the link.
    pub(super) fn on_packet(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        packet: Packet,
    ) -> Option<ZabRole> {
        let learner = self.learners.get_mut(&link)?;
        learner.last_received = ctx.now();

        match packet {
            // A sign of life without a ping, which may also report traffic of sessions with short timeouts.
            Packet::Pong { zxid: Zxid::NONE, touched } if learner.is_identified() => {
                if learner.has_up_to_date() && !touched.is_empty() {
                    ctx.effects.emit(ZabEvent::SessionsTouched(touched));
                }
                None
            }
            Packet::SpaceReport(space) if learner.is_identified() => {
                learner.resources.set_space(space);
                None
            }
            Packet::MemoryLimit(bytes) if learner.is_identified() => {
                learner.resources.set_memory_limit((bytes != NO_MEMORY_LIMIT).then_some(bytes));
                None
            }
            Packet::DiskProgress if learner.is_identified() => {
                learner.resources.on_disk_progress(ctx.now());

                // A learner that stores the epoch gets no other pings, and would leave after `initLimit`.
                if learner.stage == LearnerStage::EpochProposed {
                    self.ping_one(ctx, link);
                }
                None
            }
            Packet::LearnerInfo { .. } if !learner.is_identified() => self.on_learner_info(ctx, link, packet),
            Packet::AckEpoch { .. } | Packet::AckEpochForSnapshot { .. }
                if learner.stage == LearnerStage::EpochProposed =>
            {
                self.on_ack_epoch(ctx, link, &packet)
            }
            Packet::Ack(zxid) => self.on_ack(ctx, link, zxid),
            Packet::Pong { touched, .. } if learner.has_up_to_date() => self.on_pong(ctx, link, touched),
            // A learner with a shorter log to apply serves earlier than this server.
            Packet::Request(_) | Packet::Revalidate { .. } | Packet::Claim(..) | Packet::Renew
                if learner.has_up_to_date() && !ctx.status().is_serving() =>
            {
                self.deferred.push((link, packet));
                None
            }
            Packet::Request(request) if learner.has_up_to_date() => self.on_request(ctx, link, request),
            Packet::Renew if learner.is_in_sync() => {
                self.add_renewal(ctx, Renewer::Learner(link));
                None
            }
            Packet::Claim(session, claim) if learner.has_up_to_date() => {
                ctx.effects.emit(ZabEvent::ClaimSession(link, learner.id, session, claim));
                None
            }
            Packet::Revalidate { session, timeout_ms } if learner.has_up_to_date() => {
                ctx.effects.emit(ZabEvent::RevalidateSession(link, learner.id, session, timeout_ms));
                None
            }
            _ => {
                self.drop_learner(ctx, link, "unexpected packet");
                None
            }
        }
    }

    /// Disconnects silent learners, steps down without a quorum, and sends pings.
    pub(super) fn on_tick(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let now = ctx.now();
        let has_lost = self.drop_unresponsive(ctx);

        // A leader that cannot establish its epoch makes way for another election.
        if self.phase != LeaderPhase::Broadcast {
            // Sending a large tree may take longer than initLimit.
            let has_time = now.since(self.since.max(self.last_disk_progress(ctx))) <= ctx.init_limit();
            if !has_time && !self.is_progressing(ctx) {
                return Some(self.step_aside(ctx, "no quorum within initLimit"));
            }

            if self.is_deserted(ctx) {
                return Some(self.step_aside(ctx, "its voters have left, or do not reply"));
            }

            // The pings of a leader whose disk hangs would keep its learners waiting forever.
            if ctx.disk_delay() > ctx.init_limit() {
                return Some(self.step_aside(ctx, "a write to its disk hangs"));
            }
        }

        // An exhausted epoch makes no more proposals. Those in progress are committed before the leader steps down.
        let is_exhausted = self.last_proposed.counter() >= ctx.settings.epoch_txns_max;
        if is_exhausted && ctx.log_tail.next_uncommitted().is_none() {
            self.dismiss_learners(ctx, |_| true);
            return Some(self.step_down(ctx, "the epoch's counter is exhausted: a new epoch is needed"));
        }

        if let Some(targets) = self.timers.poll_pings(now, ctx.settings.tick, ctx.settings.ping_interval()) {
            self.ping(ctx, targets);
            self.announce_epoch(ctx);
        }

        // A closed link may be reopened within a tick, but after a silence no further time is given.
        if has_lost || self.timers.is_quorum_check_due(now, ctx.settings.tick) {
            self.timers.on_quorum_checked(now);
            if let Some(role) = self.check_quorum(ctx) {
                return Some(role);
            }
        }

        self.on_transfer_tick(ctx);
        self.check_fitness(ctx);
        None
    }

    /// When the next ping or check is due; `None` unless every learner is in sync.
    pub(super) fn quiet_until(&self, ctx: &ZabContext) -> Option<Millis> {
        let is_exhausted = self.last_proposed.counter() >= ctx.settings.epoch_txns_max;
        let is_changing = self.transfer.is_some() || self.is_missing_voter || is_exhausted;
        if self.phase != LeaderPhase::Broadcast || is_changing {
            return None;
        }
        let timers = self.timers.next_due(ctx.settings.tick, ctx.settings.ping_interval());
        self.learners.values().try_fold(timers, |until, learner| {
            let is_steady = learner.has_up_to_date() && learner.unacked.since().is_none();
            is_steady.then(|| until.min(learner.last_received + ctx.sync_limit()))
        })
    }

    /// Whether a quorum is connected and learners are still synchronizing, so that the time limit is extended.
    fn is_progressing(&self, ctx: &ZabContext) -> bool {
        matches!(self.phase, LeaderPhase::Synchronization(_))
            && ctx.membership.is_quorum(&self.connected(ctx))
    }

    /// This server, and the voters that are connected and not silent.
    fn connected(&self, ctx: &ZabContext) -> BTreeSet<ServerId> {
        // A learner that has not accepted the epoch yet may still refuse it.
        let last_received = self.learners.values().filter(|learner| {
            let has_accepted = learner.is_identified()
                && !matches!(learner.stage, LearnerStage::Identified | LearnerStage::EpochProposed);
            has_accepted && ctx.idle_time(learner.last_received) <= ctx.sync_limit()
        });
        last_received.map(|learner| learner.id).chain([ctx.id()]).collect()
    }

    /// Gives up an established leadership if no quorum is connected, or none acknowledges.
    fn check_quorum(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if self.phase != LeaderPhase::Broadcast {
            return None;
        }
        if !ctx.membership.is_quorum(&self.connected(ctx)) {
            return Some(self.step_down(ctx, "no quorum is connected"));
        }
        // Links can be alive while disks are stuck: a connected quorum must also acknowledge.
        let since = self.uncommitted.since()?.max(self.last_disk_progress(ctx)).max(self.timers.committed_at);
        let is_stuck = ctx.idle_time(since) > ctx.sync_limit();
        is_stuck.then(|| self.step_down(ctx, "a proposal could not be committed in time"))
    }

    /// Gives up leadership without a successor.
    fn step_down(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        info!(epoch = %self.epoch, reason, "giving up leadership");
        ZabRole::Looking(Looking::start(ctx))
    }

    /// Handles the vote of a voter that is still looking for a leader, or has found another one. Without a
    /// quorum of others, leadership is given up early.
    pub(super) fn on_vote(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        let vote = notification.vote;

        // Only a vote for itself has the voter's own history. `on_later_promise` needs it.
        let is_own = vote.leader == from || vote.leader == ServerId::NOBODY;
        if notification.state == PeerState::Looking && is_own && ctx.membership.is_voter(from) {
            let summary = match notification.report.as_ref().map(|report| report.disk.condition) {
                None | Some(DiskCondition::Complete) => {
                    (vote.leader == from).then_some((vote.as_disk().epoch, vote.zxid))
                }
                Some(DiskCondition::Foreign { .. }) => None,
                // It cannot win an election, so a new epoch for its sake is harmless.
                Some(_) => Some((Epoch(0), Zxid::NONE)),
            };
            self.quorum.on_own_vote(from, summary);
        }

        if self.phase == LeaderPhase::Broadcast {
            return self.on_vote_in_broadcast(ctx, from, notification);
        }

        // The end of the voter's link may never arrive.
        if ctx.has_dissented(from)
            && let Some(link) = self.link_of(from)
            && self.is_silent(ctx, link)
        {
            self.drop_stale_learner(ctx, link, "it has left this leader");
        }

        // Before the epoch is established, waiting for a voter that has moved on to another election would take all of
        // `initLimit`.
        let is_here = self.learners.values().any(|learner| learner.id == from);
        let has_left = !self.is_early(ctx) && !is_here && notification.state == PeerState::Looking;
        if !has_left || self.may_find_quorum(ctx) {
            return None;
        }

        let reason = "no quorum is connected, and a voter started another election";
        if ctx.has_dissented(from) {
            return Some(self.step_aside(ctx, reason));
        }

        // The electors may still be connecting, and a voter that has only just begun to look must not interrupt them.
        if ctx.is_still_supported() && ctx.now().since(self.since) < ctx.raised_wait(ctx.first_wait()) {
            return None;
        }
        Some(self.step_down(ctx, reason))
    }

    /// Whether this server was elected so recently that voters may still be connecting.
    fn is_early(&self, ctx: &ZabContext) -> bool {
        ctx.now().since(self.since) < DISLOYAL_AFTER_MS
    }

    /// Whether a quorum of voters can still follow this server, without those that have more txns. After a while
    /// disconnected and mute voters are excluded, too: waiting for them would take the whole initLimit.
    fn may_find_quorum(&self, ctx: &ZabContext) -> bool {
        let mut candidates = if self.is_early(ctx) {
            ctx.membership.voters()
        } else {
            let identified = self.learners.values().filter(|it| it.is_identified() && !it.is_mute(ctx));
            identified.map(|learner| learner.id).chain([ctx.id()]).collect()
        };
        candidates.retain(|id| !self.quorum.is_ahead(*id));
        ctx.membership.is_quorum(&candidates)
    }

    fn link_of(&self, id: ServerId) -> Option<LinkId> {
        self.learners
            .iter()
            .find(|(_, learner)| learner.id == id && learner.is_identified())
            .map(|(link, _)| *link)
    }

    /// This server, and the followers that are in sync and not silent.
    fn in_sync_voters(&self, ctx: &ZabContext) -> BTreeSet<ServerId> {
        let in_sync = self.learners.values().filter(|learner| {
            learner.is_in_sync()
                && learner.kind == LearnerType::Follower
                && ctx.idle_time(learner.last_received) <= ctx.sync_limit()
        });
        in_sync.map(|learner| learner.id).chain([ctx.id()]).collect()
    }

    pub(super) fn check_invariants(&self, ctx: &ZabContext) -> Check {
        let is_established = self.phase == LeaderPhase::Broadcast;
        ensure(
            is_established || ctx.log_tail.last() <= self.quorum.initial_zxid(),
            "the first proposal follows a quorum for NEWLEADER",
        )?;
        ensure(!is_established || ctx.is_voter(), "a leader that has lost its vote steps down")?;
        ensure(
            self.confirmations.next() - self.confirmations.confirmed() <= 2,
            "only one confirmation round is pending",
        )?;

        for (link, learner) in self.learners.iter().filter(|(_, learner)| learner.is_identified()) {
            ensure(
                self.link_of(learner.id) == Some(*link) && ctx.links.is_live(*link),
                "each learner has one open link",
            )?;
            ensure(!learner.is_guest || !ctx.is_member_id(learner.id), "no guest has a member's id")?;
            if learner.has_up_to_date() {
                ensure(is_established, "UPTODATE is sent only in an established epoch")?;
                let is_counted = learner.kind == LearnerType::Follower;
                ensure(
                    !is_counted || learner.acked <= learner.sent,
                    "a follower counts only for txns that it has",
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn inspect(&self, ctx: &ZabContext, status: &mut ZabStatus) {
        let current = ctx.membership.current();
        let identified = self.learners.iter().filter(|(_, learner)| learner.is_identified());
        let identified =
            identified.map(|(link, learner)| learner.progress(*link, current, self.last_proposed));
        status.peers = identified.collect();
        status.outstanding = ctx.log_tail.after(ctx.log_tail.committed()).count();
        status.pending_syncs = self.pending_sync_count();
        status.transferring = self.transferring();
        let refused = self.quorum.refused().filter(|member| current.role(member.id).is_some());
        status.refused = refused.copied().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_overflow_ends_the_epoch() {
        let mut ctx = ZabContext::with_voters(1);
        let mut leader = Leader::start(&mut ctx);
        (leader.phase, leader.epoch) = (LeaderPhase::Broadcast, Epoch(1));
        ctx.set_status(ServerState::Leading(Epoch(1)));
        leader.last_proposed = Zxid::new(Epoch(1), Zxid::LAST_COUNTER - 1);
        assert!(leader.next_zxid(&ctx).is_some() && leader.on_tick(&mut ctx).is_none());
        leader.last_proposed = Zxid::new(Epoch(1), Zxid::LAST_COUNTER);
        assert_eq!(leader.next_zxid(&ctx), None);
        assert!(leader.on_tick(&mut ctx).is_some(), "it goes on without proposing for ever");
    }
}
