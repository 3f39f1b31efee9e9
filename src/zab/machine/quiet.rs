//! Tells when the protocol needs its next tick, so that an idle server can sleep.
//!
//! Invariants:
//! * only a steady state is quiet. In any other, the caller ticks regularly, so its timers need not be listed here;
//! * the result holds only until the next input.

use super::{Zab, ZabRole};
use quorate_base::{DiskSpace, Millis};

impl Zab {
    /// Returns the time until which no tick is needed; `None` if any tick may have work.
    pub fn quiet_until(&self) -> Option<Millis> {
        let ctx = &self.ctx;
        let is_settled = ctx.effects.is_synced(ctx.effects.written())
            && ctx.log_tail.next_uncommitted().is_none()
            && ctx.resources.space() == DiskSpace::Enough
            && ctx.standby.is_none();
        let until = match &self.role {
            _ if !is_settled || ctx.links.has_lingering() => None,
            ZabRole::Standalone(_) => Some(Millis(u64::MAX)),
            ZabRole::Leading(leader) => leader.quiet_until(ctx),
            ZabRole::Following(follower) => follower.quiet_until(ctx).filter(|_| !ctx.links.has_undecided()),
            ZabRole::Looking(_) | ZabRole::Standby(_) => None,
        };

        // A stall during the sleep goes unnoticed, so the sleep must be short beside every timeout. The extra quarter lets
        // the leader's next ping end it, which saves the wake-up for a timer.
        let interval = ctx.settings.ping_interval();
        Some(until?.min(ctx.now() + interval + Millis(interval.0 / 4)))
    }

    /// Returns whether this server has pinged its learners at `now`, or replied to a ping. Its peers are then awake, too.
    pub fn has_pinged_at(&self, now: Millis) -> bool {
        self.ctx.clock.pinged_at == Some(now)
    }

    /// Records that no tick comes before `until`, so that this does not count as a pause of the process.
    pub fn plan_sleep(&mut self, until: Millis) {
        self.ctx.clock.plan_sleep(until);
    }
}
