//! The broadcast phase of a learner: logs proposals, delivers commits, and follows a change of the leader.
//!
//! Invariants:
//! * clients are served only once the tree has everything that the leader had proposed when this server caught up;
//! * a reconfig takes effect when its txn is delivered, and before any packet that follows its commit.
//!
//! See also: the phases before it (`sync`), the leader's side (`leader::broadcast`).

use tracing::info;

use super::inform::FeedTrigger;
use super::{Follower, FollowerPhase, follow_or_lead, follow_successor, log};
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::{ServerState, ZabEvent};
use crate::election::vote::Vote;
use crate::machine::ZabRole;
use crate::standby::Standby;
use quorate_base::{EnsembleConfig, MemberRole, ServerId, Zxid};

impl Follower {
    /// Processes a packet of the broadcast phase.
    pub(super) fn on_live_packet(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        match packet {
            Packet::Proposal(proposal) => {
                // A leader proposes only in its own epoch. After a gap, an ACK would cover txns that this log lacks.
                if proposal.zxid.epoch() != self.epoch || !ctx.log_tail.may_follow(proposal.zxid) {
                    return Some(self.resync(ctx, "gap between two proposals"));
                }
                log(ctx, proposal);
                None
            }
            Packet::Commit(zxid) => self.on_commit(ctx, zxid, zxid),
            Packet::CommitRange { first, last } => self.on_commit(ctx, first, last),
            Packet::Inform(_) | Packet::InformAndActivate { .. } => self.on_inform(ctx, packet),
            Packet::CommitAndActivate { zxid, leader } => {
                self.activations.push_back((zxid, leader));

                // The packets after it may be for the new membership.
                self.on_commit(ctx, zxid, zxid).or_else(|| self.after_commit(ctx))
            }
            Packet::Ping(zxid) => {
                self.reply_to_ping(ctx, zxid);
                self.on_ping(ctx, zxid)
            }
            Packet::Room(room) => {
                self.announced.room = Some(room);
                None
            }
            Packet::Revalidated { .. } | Packet::Claimed(..) | Packet::Sync => {
                self.on_leader_reply(ctx, packet);
                None
            }
            Packet::Renewed { closing } => {
                self.on_renewed(ctx, closing);
                None
            }
            Packet::TransferLeadership { leader, last, round } if self.quorate => {
                // A reconfig that is committed before this packet takes effect first, and may end this role itself.
                self.after_commit(ctx).or_else(|| self.on_hand_over(ctx, leader, last, round))
            }
            Packet::Dismiss if self.quorate => self.after_commit(ctx).or_else(|| {
                self.on_dismissed(ctx);
                Some(self.leave(ctx, "it stops, or its epoch ends"))
            }),
            _ => Some(self.resync(ctx, "unexpected packet during broadcast")),
        }
    }

    /// The first ping with a txn's zxid means that this server has caught up once that txn is delivered.
    fn on_ping(&mut self, ctx: &mut ZabContext, last_proposed: Zxid) -> Option<ZabRole> {
        let FollowerPhase::Broadcast { serve_from, is_in_sync, .. } = &mut self.phase else {
            return None;
        };
        if *is_in_sync || last_proposed == Zxid::NONE {
            return None;
        }
        *is_in_sync = true;

        // The start of an epoch is not a txn.
        if last_proposed.counter() > 0 {
            *serve_from = last_proposed.max(*serve_from);
        }
        self.after_commit(ctx)
    }

    /// Commits the txns from `first` to `last`.
    fn on_commit(&mut self, ctx: &mut ZabContext, first: Zxid, last: Zxid) -> Option<ZabRole> {
        // Commits arrive in the order of the proposals. Apache ZooKeeper exits on a mismatch; a new synchronization
        // repairs it.
        let is_next = ctx.log_tail.next_uncommitted().is_some_and(|next| next.zxid == first);
        if !is_next || last != first && ctx.log_tail.position(last).is_none() {
            return Some(self.resync(ctx, "commit out of order"));
        }
        ctx.log_tail.commit(last);
        None
    }

    /// Delivers committed txns, and applies the consequences.
    pub(super) fn after_commit(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let FollowerPhase::Broadcast { .. } = self.phase else { return None };

        // Observers are fed before the delivery, after which a txn may no longer be in memory.
        self.feed_observers(ctx, FeedTrigger::Commit);
        Standby::report_to_peers(ctx, self.epoch);

        ctx.deliver();
        if let Some(role) = Standby::leave_if_promoted(ctx) {
            return Some(role);
        }

        // Serving starts only once the tree has caught up, so that clients do not read the state from before the
        // synchronization.
        let FollowerPhase::Broadcast { serve_from, is_in_sync, serving } = &mut self.phase else {
            return None;
        };
        let delivered = ctx.log_tail.delivered();
        if !*serving && *is_in_sync && delivered >= *serve_from && !Standby::is_ahead_of_quorum(ctx) {
            *serving = true;
            self.on_serving(ctx);
        }
        let is_serving = self.is_serving();

        // A proposed membership takes effect once its txn is delivered, whether by COMMIT or by COMMITANDACTIVATE. One
        // with counter 0 has no txn, and is activated with the epoch.
        let is_committed = |ensemble: &&EnsembleConfig| {
            ensemble.version.counter() != 0 && ensemble.version <= ctx.log_tail.delivered()
        };
        if let Some(ensemble) = ctx.membership.proposed().filter(is_committed).cloned() {
            ctx.activate(ensemble);
        }

        if let Some(role) = self.follow_own_role(ctx) {
            return Some(role);
        }

        // A reconfig may designate another leader. All servers learn that from the same commit, so no election is
        // needed.
        while let Some((zxid, leader)) = self.activations.pop_front_if(|(zxid, _)| *zxid <= delivered) {
            if leader != self.leader {
                info!(%leader, "leadership changes with a reconfig");
                self.on_dismissed(ctx);
                let vote =
                    Vote { leader, zxid, round: ctx.search.vote().round + 1, epoch: ctx.search.vote().epoch };
                return Some(follow_or_lead(ctx, vote));
            }
        }

        if is_serving {
            ctx.set_status(match ctx.member_role() {
                MemberRole::Participant => ServerState::Following(self.leader, self.epoch),
                MemberRole::Observer => ServerState::Observing(self.leader, self.epoch),
            });
        }
        None
    }

    /// Acknowledges the proposals that are durable. Once an ACK has left, no crash may remove the txn from this log.
    pub(super) fn acknowledge(&mut self, ctx: &mut ZabContext) {
        let durable = ctx.log_tail.durable();
        let (Some(link), FollowerPhase::Broadcast { .. }) = (self.link, &self.phase) else { return };
        // An observer master sends only committed txns, and expects no acknowledgement.
        if durable > self.acked && self.observer_master.is_none() {
            let logged = ctx.log_tail.after(self.acked).take_while(|proposal| proposal.zxid <= durable);
            let acks = logged.map(|proposal| proposal.zxid);

            // Apache ZooKeeper counts an ACK only for the txn that it names.
            let acks = match self.accepted.ranges {
                true => acks.last().into_iter().map(Packet::Ack).collect(),
                false => acks.map(Packet::Ack).collect(),
            };
            self.acked = durable;
            ctx.effects.send_all(vec![link], acks);
        }
    }

    /// Reports that the requests on this link will get no further txns.
    fn on_dismissed(&mut self, ctx: &mut ZabContext) {
        self.dismiss_observers(ctx);
        ctx.effects.emit(ZabEvent::Dismissed);
    }

    /// Follows the successor that the leader has chosen, or leads if it is this server.
    fn on_hand_over(
        &mut self,
        ctx: &mut ZabContext,
        leader: ServerId,
        last: Zxid,
        round: i64,
    ) -> Option<ZabRole> {
        // Voters with more txns than this server could not follow it.
        if leader == ctx.id() && ctx.log_tail.last() != last {
            return Some(self.resync(ctx, "leadership was transferred to a server that is not in sync"));
        }
        info!(%leader, "the leader transfers leadership");
        self.on_dismissed(ctx);
        let vote = Vote { leader, zxid: last, round, epoch: ctx.search.vote().epoch };
        Some(follow_successor(ctx, vote))
    }
}
