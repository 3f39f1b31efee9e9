//! Sessions that move to another connection: the replies to resumes, and whether the next leader will know of each move.
//!
//! Invariants:
//! * a client reads after a move only once a quorum has received its record, or has been told that there is none;
//! * a witness of an epoch has served in it since its start, has received no other history since, and has not been told
//!   of a move without a record;
//! * replies about sessions keep their order on each link.
//!
//! See also: the proof (`docs/internals/replication.md`), the records (`replica::resume`), counting the witnesses
//! (`epoch_quorum`).

use super::Leader;
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::machine::{Zab, ZabRole};
use quorate_base::{LinkId, SessionId};

/// When a reply about a session may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyTime {
    Now,
    /// Once a quorum has received the proposals so far, and has confirmed this leader. That needs no disk.
    Confirmed,
}

impl Zab {
    /// Leader: sends the reply to `ZabEvent::RevalidateSession` or `ZabEvent::ClaimSession`.
    pub fn reply_on_session(&mut self, link: LinkId, reply: Packet, time: ReplyTime) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.reply_on_session(&mut self.ctx, link, reply, time);
        }
    }

    /// Leader: whether its history has every move of the previous epoch after which a client has read.
    pub fn has_all_moves(&self) -> bool {
        matches!(&self.role, ZabRole::Leading(leader) if leader.quorum.has_witnesses())
    }

    /// Leader: tells the learners that a session has moved without a record.
    pub fn on_move_unrecorded(&mut self) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.on_move_unrecorded(&mut self.ctx);
        }
    }

    /// Leader: excludes a session from renewals, until [`Zab::on_deferred_proposed`].
    pub fn on_move_deferred(&mut self, session: SessionId) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.renewals.on_move_deferred(session);
        }
    }

    /// Leader: records that no proposal is deferred any more.
    pub fn on_deferred_proposed(&mut self) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.renewals.on_deferred_proposed();
        }
    }
}

impl Leader {
    /// Sends the replies about sessions that a quorum has confirmed.
    pub(super) fn send_confirmed_replies(&mut self, ctx: &mut ZabContext) {
        let confirmed = self.confirmations.confirmed();
        for (link, learner) in &mut self.learners {
            while let Some((_, reply)) =
                learner.pending.session_replies.pop_front_if(|(round, _)| *round <= confirmed)
            {
                ctx.effects.send(*link, reply, SendOrder::InOrder);
            }
        }
    }

    /// Sends or queues the reply, unless the learner has left meanwhile.
    fn reply_on_session(&mut self, ctx: &mut ZabContext, link: LinkId, reply: Packet, time: ReplyTime) {
        let Some(learner) = self.learners.get_mut(&link).filter(|it| it.has_up_to_date()) else { return };
        match time {
            ReplyTime::Now if learner.pending.session_replies.is_empty() => {
                ctx.effects.send(link, reply, SendOrder::InOrder)
            }
            ReplyTime::Now => learner.pending.session_replies.push_back((0, reply)),
            ReplyTime::Confirmed => {
                learner.pending.session_replies.push_back((self.confirmations.next(), reply));

                // The round may pass a record that waits here, or that no follower gets before a reconfig is committed.
                if self.renewals.has_deferred_moves() || ctx.membership.proposed().is_some() {
                    self.on_move_unrecorded(ctx);
                }
                self.request_confirmation(ctx);
            }
        }
    }

    fn on_move_unrecorded(&mut self, ctx: &mut ZabContext) {
        // The leader is a witness of its own epoch until the first such move.
        if ctx.search.witness_of.take().is_some() {
            for (link, _) in self.learners.iter().filter(|(_, learner)| learner.is_quorate()) {
                ctx.effects.send(*link, Packet::MoveUnrecorded, SendOrder::InOrder);
            }
        }
    }
}
