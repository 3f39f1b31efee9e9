//! Replacing a tree that differs from the leader's, or that was incomplete at the start.
//!
//! Invariants:
//! * the leader has every txn in this log before this server drops the log for the leader's tree.
//!
//! See also: installing the tree (`sync`).

use std::ops::RangeInclusive;

use tracing::warn;

use super::{Follower, FollowerPhase};
use crate::context::ZabContext;
use crate::machine::ZabRole;
use quorate_base::Millis;
use quorate_base::rng::Rng;

/// Initial and maximum pause before a follower requests the leader's tree again.
const SNAPSHOT_RETRY_MS: RangeInclusive<u64> = 1_000..=600_000;

/// When a learner whose tree is wrong requests the leader's.
///
/// A new leader may have to be asked again: it sends its tree only if that has every txn in the learner's log. The pauses
/// are random, so that learners do not leave at the same time, and grow, since clients have to reconnect each time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotRetry {
    pause_ms: u64,
    at: Option<Millis>,
}

impl SnapshotRetry {
    /// Makes the first request due.
    fn start(&mut self, now: Millis) {
        self.at = Some(now);
    }

    pub(super) fn schedule(&mut self, now: Millis, rng: &mut Rng) {
        self.pause_ms = (2 * self.pause_ms).clamp(*SNAPSHOT_RETRY_MS.start(), *SNAPSHOT_RETRY_MS.end());
        self.at = Some(now + Millis(self.pause_ms + rng.below(self.pause_ms)));
    }

    /// Whether it is time for a request.
    fn is_due(&self, now: Millis) -> bool {
        self.at.is_some_and(|at| now >= at)
    }
}

impl Follower {
    /// Requests the leader's tree, since this one differs from it.
    pub(crate) fn on_digest_mismatch(&self, ctx: &mut ZabContext) {
        ctx.needs_snapshot = true;
        ctx.snapshot_retry.start(ctx.now.mono);
    }

    /// Whether this server is about to request the leader's tree.
    pub(super) fn is_tree_due(&self, ctx: &ZabContext) -> bool {
        let is_live = matches!(self.phase, FollowerPhase::Broadcast { .. });
        is_live && ctx.needs_snapshot && ctx.snapshot_retry.is_due(ctx.now.mono)
    }

    /// Requests the leader's tree if that is due, by connecting to the leader again.
    ///
    /// A leader sends its tree only if that has every txn in this log: otherwise several followers could drop the same
    /// acknowledged txn at once. So this server first logs no more proposals, and waits until all earlier ones are
    /// committed. It returns within a tick, so that the leader keeps its quorum.
    pub(super) fn request_tree(&self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if !self.is_tree_due(ctx) || ctx.history.delivered() < ctx.history.last() {
            return None;
        }
        let reason = "this tree differs from the leader's: requesting a snapshot";
        if let Some(master) = self.observer_master {
            return Some(self.leave_master(ctx, master, reason));
        }
        warn!(leader = %self.leader, "{reason}");
        ctx.is_leader_established = true;
        Some(ZabRole::Following(Box::new(Follower::start(ctx, self.leader))))
    }
}
