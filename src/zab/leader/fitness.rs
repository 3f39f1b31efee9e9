//! Whether a leader is fit to lead: one whose own disk is nearly full or hangs transfers leadership.
//!
//! Invariants:
//! * the successor has shown that it is fitter, so leadership stays where it is if all disks are full or hang.
//!
//! See also: the transfer itself (`transfer`), the followers' reports of free space (`free_space`).

use tracing::warn;

use super::Leader;
use crate::context::ZabContext;
use crate::machine::ZabRole;
use quorate_base::{Millis, ServerId, WriteSeq};

/// The progress of a leader's own disk, sampled on each tick so that writes cost nothing.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    /// A write that was not durable at this time.
    unsynced: Option<(WriteSeq, Millis)>,
    /// The earliest time of the next transfer. Each attempt stops proposals, so failed ones must leave gaps.
    next_attempt: Millis,
}

impl Fitness {
    fn sample(&mut self, ctx: &ZabContext) {
        let is_pending = |(seq, _): &(WriteSeq, Millis)| !ctx.effects.is_synced(*seq);

        // Only one write is watched at a time. Once it is durable, the newest one takes its place.
        let newest = Some((ctx.effects.written(), ctx.now.mono));
        self.unsynced = self.unsynced.filter(is_pending).or(newest.filter(is_pending));
    }

    /// Whether a write has been pending for two thirds of `syncLimit`. The last third is for the transfer.
    pub(super) fn is_disk_hanging(&self, ctx: &ZabContext) -> bool {
        self.unsynced.is_some_and(|(seq, since)| {
            !ctx.effects.is_synced(seq) && ctx.idle_time(since) > Millis(ctx.sync_limit().0 / 3 * 2)
        })
    }
}

impl Leader {
    /// Starts a transfer of leadership if another voter is fitter.
    pub(super) fn check_fitness(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        self.fitness.sample(ctx);
        let now = ctx.now.mono;
        if !ctx.status().is_serving() || self.transfer.is_some() || now < self.fitness.next_attempt {
            return None;
        }

        let (successor, reason) = if self.fitness.is_disk_hanging(ctx) {
            (self.successor_with_working_disk(ctx)?, "a write to its disk hangs")
        } else {
            (self.successor_with_more_space(ctx)?, "its disk is nearly full")
        };
        warn!(%successor, reason, "this server is not fit to lead; transferring leadership");
        self.fitness.next_attempt = now + ctx.sync_limit();

        // A successor that has fallen silent is refused, and another one is chosen at the next attempt.
        self.transfer(ctx, successor).ok().flatten()
    }

    /// The best voter that has logged a txn which this disk lacks, if the other voters commit without this server.
    fn successor_with_working_disk(&self, ctx: &ZabContext) -> Option<ServerId> {
        let (committed, durable) = (ctx.history.committed(), ctx.history.durable());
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
        self.best_successor_where(ctx, |learner| {
            learner.has_replied_to_ping() && learner.space < ctx.disk_space
        })
    }
}
