//! Whether a leader is fit to lead: one whose own disk is nearly full or hangs transfers leadership.
//!
//! Invariants:
//! * the successor has shown that it is fitter, so leadership stays where it is if all disks are full or hang.
//!
//! See also: the transfer itself (`transfer`), the followers' reports of free space (`free_space`).

use tracing::warn;

use super::Leader;
use crate::context::ZabContext;
use quorate_base::{Millis, ServerId};

impl Leader {
    pub(crate) fn on_disk_space_changed(&mut self, now: Millis) {
        self.timers.on_space_changed(now);
    }

    /// Starts a transfer of leadership if another voter is fitter.
    pub(super) fn check_fitness(&mut self, ctx: &mut ZabContext) {
        let now = ctx.now();
        if !ctx.status().is_serving() || self.transfer.is_some() || !self.timers.may_transfer(now) {
            return;
        }

        let (successor, reason) = if ctx.is_disk_hanging() {
            (self.successor_with_working_disk(ctx), "a write to its disk hangs")
        } else {
            (self.successor_with_more_space(ctx), "its disk is nearly full")
        };
        let Some(successor) = successor else { return };
        warn!(%successor, reason, "this server is not fit to lead; transferring leadership");
        self.timers.defer_transfer(now + ctx.sync_limit());

        // After a failure, the next attempt chooses again.
        let _ = self.transfer(ctx, successor);
    }

    /// The best voter that has logged a txn which this disk lacks, if the other voters commit without this server.
    fn successor_with_working_disk(&self, ctx: &ZabContext) -> Option<ServerId> {
        let (committed, durable) = (ctx.log_tail.committed(), ctx.log_tail.durable());
        let mut others = self.in_sync_voters(ctx);
        others.remove(&ctx.id());

        // If this disk has all committed txns, nothing shows that another one is faster.
        if committed <= durable || !ctx.membership.is_quorum(&others) {
            return None;
        }
        self.best_successor_where(ctx, |learner| learner.acked >= committed)
    }

    /// The best voter with more free space than this server. A follower reports a shortage before its reply to a ping,
    /// so its space is unknown until the first reply.
    fn successor_with_more_space(&self, ctx: &ZabContext) -> Option<ServerId> {
        if !self.timers.is_space_comparable(ctx.now()) {
            return None;
        }
        self.best_successor_where(ctx, |learner| {
            learner.pings.has_reply() && learner.resources.space() < ctx.resources.space()
        })
    }
}
