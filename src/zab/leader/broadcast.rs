//! The broadcast phase of a leader: proposals, acknowledgements and commits; requests and pings of learners.
//!
//! Invariants:
//! * a txn is committed once all earlier ones are, and a quorum of every relevant membership has it on disk.
//!
//! See also: turning requests into txns (`replica`), replies to syncs (`syncs`).

use std::collections::{BTreeMap, BTreeSet};

use super::{Leader, LeaderPhase, LearnerStage};
use crate::codec::packet::{FORWARDED_OPS, ForwardedRequest, Proposal, SYNC_OP};
use crate::context::ZabContext;
use crate::effects::ZabEvent;
use crate::machine::ZabRole;
use crate::membership::membership_of;
use crate::replication::learner_feed::{FeedPosition, LearnerType, feed, last_to_send};
use quorate_base::{LinkId, ServerId, SessionId, Zxid};

impl Leader {
    /// The zxid of the next proposal; `None` if none can be made.
    pub(crate) fn next_zxid(&self, ctx: &ZabContext) -> Option<Zxid> {
        let may_propose = ctx.status().is_serving() && self.transfer.is_none();
        let has_room = self.last_proposed.counter() < ctx.settings.epoch_txns_max;
        (may_propose && has_room).then(|| self.last_proposed.next())
    }

    /// Logs a txn. [`Leader::feed`] sends it to the followers at the end of the step, before it is durable here: all
    /// disks write in parallel.
    pub(crate) fn propose(&mut self, ctx: &mut ZabContext, proposal: Proposal) {
        self.last_proposed = proposal.zxid;
        self.uncommitted.add(proposal.zxid, ctx.now());
        self.renewals.on_proposed(&proposal);
        let reconfig = membership_of(&proposal);
        ctx.log_tail.append(&mut ctx.effects, proposal);
        // Written after the txn, so that no disk has the proposed membership without its txn.
        if let Some(ensemble) = reconfig {
            ctx.set_proposed_membership(ensemble);
            self.drop_guests_with_member_ids(ctx);
        }
        self.limit_pinned_bytes(ctx);
    }

    /// Processes an ACK. Depending on the learner's stage, it is for NEWLEADER, for a part of the history, or for a
    /// proposal. Proposals are committed at the end of the step.
    pub(super) fn on_ack(&mut self, ctx: &mut ZabContext, link: LinkId, zxid: Zxid) -> Option<ZabRole> {
        let learner = self.learners.get_mut(&link)?;
        let is_new_leader = zxid == Zxid::new(self.epoch, 0);
        match learner.stage {
            LearnerStage::Syncing if is_new_leader => return self.on_new_leader_ack(ctx, link),
            LearnerStage::Syncing | LearnerStage::NewLeaderAcked => {}

            // The start of the epoch is acknowledged twice, and observers acknowledge nothing else.
            LearnerStage::InSync | LearnerStage::CatchingUp(_)
                if zxid.counter() == 0 || learner.kind == LearnerType::Observer => {}

            // An ACK counts for all earlier txns, so one above what was sent could commit txns that the learner does
            // not have.
            LearnerStage::InSync | LearnerStage::CatchingUp(_)
                if (Zxid::ZERO..=learner.sent).contains(&zxid) =>
            {
                learner.on_ack(zxid);
                self.on_catch_up_ack(ctx, link);
            }
            LearnerStage::InSync
            | LearnerStage::CatchingUp(_)
            | LearnerStage::Connected
            | LearnerStage::Identified
            | LearnerStage::EpochProposed
            | LearnerStage::EpochAccepted { .. }
            | LearnerStage::SendingSnapshot => {
                self.drop_learner(ctx, link, "it acknowledged a txn that was not sent to it");
            }
        }
        None
    }

    /// Ends a step: commits what a quorum has on disk, and sends every learner in sync what it lacks. Packets that
    /// arrive together are one step, so that their txns are committed, sent and delivered together.
    pub(crate) fn finish_step(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if self.phase != LeaderPhase::Broadcast {
            return None;
        }

        // One pass stops at a reconfig, since the txns after it are counted by the new membership.
        while let Some(zxid) = self.next_commit(ctx) {
            ctx.log_tail.commit(zxid);
            self.uncommitted.complete(zxid);
            self.timers.committed_at = ctx.now();
            if let Some(ensemble) =
                ctx.membership.proposed().cloned().filter(|proposed| proposed.version <= zxid)
                && let Some(role) = self.commit_reconfig(ctx, ensemble)
            {
                return Some(role);
            }
        }

        // Learners are fed before the delivery, after which a txn may no longer be in memory.
        self.feed(ctx, ctx.id());
        ctx.deliver();
        self.complete_own_syncs(ctx);
        self.complete_renewals(ctx);
        self.send_confirmed_replies(ctx);
        self.check_awaited_voters(ctx);

        self.serve_if_delivered(ctx).or_else(|| self.continue_transfer(ctx))
    }

    /// The last txn up to which a quorum has everything on disk; `None` if nothing can be committed. Servers log and
    /// acknowledge txns in their order, so an acknowledgement includes all earlier txns.
    fn next_commit(&self, ctx: &ZabContext) -> Option<Zxid> {
        let first = ctx.log_tail.next_uncommitted()?.zxid;

        // A reconfig changes who counts, so it is committed alone. It also waits for the leader's own disk, and for a
        // step that can deliver it, so that it is delivered at the moment it takes effect.
        let reconfig =
            ctx.membership.proposed().map(|proposed| proposed.version).filter(|version| *version >= first);
        let can_deliver =
            |version| ctx.log_tail.durable() >= version && ctx.log_tail.fits(version, ctx.delivery.portion());
        let limit = match reconfig {
            Some(version) if version == first && !can_deliver(version) => return None,
            Some(version) if version == first => version,
            Some(version) => ctx.log_tail.before(version),
            None => ctx.log_tail.last(),
        };

        // Collect how far each server has logged, the leader included.
        let followers = self.learners.values().filter(|learner| {
            learner.is_in_sync() && learner.kind == LearnerType::Follower && learner.acked >= first
        });
        let mut logged: Vec<(Zxid, ServerId)> =
            followers.map(|learner| (learner.acked.min(limit), learner.id)).collect();
        if ctx.log_tail.durable() >= first {
            logged.push((ctx.log_tail.durable().min(limit), ctx.id()));
        }

        // Going from the longest log down, every server seen so far has the current txn. The first quorum thus gives
        // the highest txn that can be committed.
        logged.sort_unstable_by(|one, other| other.cmp(one));
        let mut acks = BTreeSet::new();
        logged.into_iter().find_map(|(zxid, id)| {
            acks.insert(id);
            ctx.membership.may_commit(zxid, &acks).then_some(zxid)
        })
    }

    /// Sends each learner in sync what it lacks. `leader` leads after a reconfig among these txns.
    pub(super) fn feed(&mut self, ctx: &mut ZabContext, leader: ServerId) {
        // The reply to a sync goes between the commits before and after it, so it is sent before the remaining commits.
        self.reply_to_syncs(ctx, leader);

        // Learners at the same position are grouped, so that their packets are encoded only once.
        let (last, committed) = (last_to_send(ctx), ctx.log_tail.committed());
        let mut lacking: BTreeMap<FeedPosition, Vec<LinkId>> = BTreeMap::new();
        for (link, learner) in self.learners.iter_mut().filter(|(_, learner)| learner.is_in_sync()) {
            let position = FeedPosition {
                kind: learner.kind,
                sent: learner.sent,
                committed: learner.last_commit_sent,
                accepts_ranges: learner.accepts_ranges(),
            };
            let has_proposals = learner.kind == LearnerType::Follower && learner.sent < last;
            if !has_proposals && learner.last_commit_sent >= committed {
                continue;
            }

            // An observer gets a txn only with its commit, so its two positions are always equal.
            if has_proposals {
                learner.on_proposed(last, ctx.now());
            } else if learner.kind == LearnerType::Observer {
                learner.sent = committed;
            }
            learner.last_commit_sent = learner.last_commit_sent.max(committed);
            lacking.entry(position).or_default().push(*link);
        }

        feed(ctx, lacking, leader);
    }

    /// The last txn that this learner has acknowledged; 0 if it is not connected.
    pub(super) fn acked_of(&self, id: ServerId) -> Zxid {
        self.learners.values().find(|learner| learner.id == id).map_or(Zxid::ZERO, |learner| learner.acked)
    }

    /// Processes a request forwarded by a learner. The replica turns a write into a proposal.
    pub(super) fn on_request(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        request: ForwardedRequest,
    ) -> Option<ZabRole> {
        // A guest is not a member, so it cannot vouch for the administrator's identity.
        let learner = self.learners.get(&link)?;
        let (id, request) =
            (learner.id, if learner.is_guest { request.without_admin_ids() } else { request });

        // A sync passes through the replica, too, so that it keeps its place among this learner's writes.
        if request.op == SYNC_OP {
            ctx.effects.emit(ZabEvent::LearnerSync(link));
        } else if ForwardedRequest::accepts(request.op) {
            ctx.effects.emit(ZabEvent::Request(id, request));
        } else {
            self.drop_learner(ctx, link, "it forwarded an operation that is not a write");
        }
        None
    }

    /// Processes the reply to a ping. It reports traffic of sessions, and may confirm this leader for pending syncs.
    pub(super) fn on_pong(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        touched: Vec<(SessionId, i32)>,
    ) -> Option<ZabRole> {
        self.learners.get_mut(&link)?.pings.on_pong();
        if !touched.is_empty() {
            ctx.effects.emit(ZabEvent::SessionsTouched(touched));
        }

        // The reply may complete a confirmation round, or show that an observer has received its last part.
        self.on_confirmation(ctx);
        self.on_catch_up_ack(ctx, link);
        None
    }
}

impl ForwardedRequest {
    /// Whether a leader accepts an operation from its learners; it closes the link of one that forwards any other.
    pub fn accepts(op: i32) -> bool {
        FORWARDED_OPS.contains(&op)
    }
}
