//! Tells when the protocol needs its next tick, so that an idle server can sleep.
//!
//! Invariants:
//! * only a steady state is quiet. In any other, the caller ticks regularly, so its timers need not be listed here;
//! * the result holds only until the next input.

use super::{Zab, ZabRole};
use quorate_base::{DiskSpace, Millis};

impl Zab {
    /// Returns the first time at which a tick has work; `None` if any tick may have some.
    pub fn quiet_until(&self) -> Option<Millis> {
        let ctx = &self.ctx;
        let is_settled = ctx.effects.is_synced(ctx.effects.written())
            && ctx.log_tail.next_uncommitted().is_none()
            && ctx.resources.space() == DiskSpace::Enough
            && ctx.standby.is_none();
        match &self.role {
            _ if !is_settled || ctx.links.has_lingering() => None,
            ZabRole::Standalone(_) => Some(Millis(u64::MAX)),
            ZabRole::Leading(leader) => leader.quiet_until(ctx),
            ZabRole::Following(follower) => follower.quiet_until().filter(|_| !ctx.links.has_undecided()),
            ZabRole::Looking(_) | ZabRole::Standby(_) => None,
        }
    }
}
