//! A learner's invariants, and its part of the status.

use super::{Follower, FollowerPhase};
use crate::context::ZabContext;
use crate::inspect::ZabStatus;
use crate::invariants::{Check, ensure};
use quorate_base::Zxid;

impl Follower {
    pub(crate) fn check_invariants(&self, ctx: &ZabContext) -> Check {
        ensure(self.link.is_none_or(|link| ctx.links.is_live(link)), "a learner's link is open")?;
        ensure(self.is_serving() == ctx.status().is_serving(), "the status says whether a learner serves")?;
        if let FollowerPhase::Broadcast { serve_from, serving: true, .. } = self.phase {
            ensure(
                serve_from <= ctx.log_tail.delivered(),
                "a learner serves only once its tree has caught up",
            )?;
            ensure(
                self.observer_master.is_none() || !ctx.is_voter(),
                "only servers without a vote sync from an observer master",
            )?;
        }
        let mut observers = self.observers.links.values().filter(|observer| observer.is_live());
        let committed = ctx.log_tail.committed().max(Zxid::new(self.epoch, 0));
        ensure(observers.all(|observer| observer.sent <= committed), "an observer gets only committed txns")
    }

    pub(crate) fn inspect(&self, status: &mut ZabStatus) {
        status.pending_syncs = self.pending_sync_count();
        status.is_syncing = self.is_syncing();
        status.leader_quorate = self.quorate;
        status.source = self.link.map(|_| self.source());
        status.peers = self.observers.progress();
    }
}
