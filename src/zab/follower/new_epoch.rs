//! A learner's part in a change of the epoch: the signs that a new one is on its way, and being a witness of the last.
//!
//! See also: the leader's side (`leader::pings`, `leader::moves`), the clients that wait meanwhile (`replica::service`).

use super::Follower;
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::machine::Zab;
use quorate_base::{Epoch, LinkId, Millis, Zxid};

impl Zab {
    /// Whether this server leads, or the replies about its sessions name their last writes.
    pub fn has_resume_info(&self) -> bool {
        self.role.follower().is_none_or(|follower| follower.accepted.resume_info)
    }
}

impl Follower {
    /// Handles [`Packet::NewEpoch`]. `quorum_seen_at` is `None` if the new leader misses its quorum.
    pub(super) fn on_new_epoch(&mut self, ctx: &mut ZabContext, quorum_seen_at: Option<Millis>) {
        self.announced.is_source_waiting = true;
        let is_new = self.epoch == Epoch(0) || self.epoch > ctx.search.served_epoch;
        if let Some(now) = quorum_seen_at.filter(|_| is_new) {
            ctx.search.on_new_epoch_seen(now);
            ctx.search.masters().prolong_urgency(now);
        }

        // The leader counts the replies. An observer master expects no packet before LEADERINFO.
        if self.observer_master.is_none() {
            self.send(ctx, Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }, SendOrder::Unordered);
        }
    }

    pub(super) fn on_move_unrecorded(&mut self, ctx: &mut ZabContext) {
        self.announced.are_moves_recorded = false;
        ctx.search.witness_of = None;
    }

    /// Makes this server a witness of the epoch in which it begins to serve. It has every earlier proposal by now.
    pub(super) fn on_serving(&self, ctx: &mut ZabContext) {
        let is_witness = self.announced.are_moves_recorded && self.observer_master.is_none();
        ctx.search.on_sync_succeeded();
        ctx.search.served_epoch = self.epoch;
        ctx.search.witness_of = is_witness.then_some(self.epoch);
    }
}

/// Tells an observer that waits for this server, with this first packet, that a new epoch is being established.
pub(super) fn pass_on_new_epoch(ctx: &mut ZabContext, link: LinkId, greeting: &Packet) {
    if matches!(greeting, Packet::LearnerInfo { mark: Some(_), .. }) && ctx.search.sees_new_epoch(ctx.now()) {
        ctx.effects.send(link, Packet::NewEpoch { has_quorum: true }, SendOrder::InOrder);
    }
}
