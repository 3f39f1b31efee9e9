//! Tells when the replica needs its next tick, so that an idle server can sleep.
//!
//! Invariants:
//! * a tick before that time would have no effect, which the simulator checks;
//! * a planned sleep does not count as a pause of the process, so it postpones no expiry and no failover.
//!
//! See also: the protocol's part (`zab::machine::quiet`).

use super::Replica;
use crate::replica::roles::role::ServingRole;
use quorate_base::Millis;

impl Replica {
    /// Returns the time until which no tick is needed; `None` if ticks must be regular. Holds from a tick at `now` until the next
    /// event.
    pub fn quiet_until(&self, now: Millis) -> Option<Millis> {
        let is_busy = self.has_backlog || self.is_paused() || self.clients.has_deferred();
        let (global_expiry, next_reap) = match &self.role {
            ServingRole::Leading(leading) if !is_busy => (leading.tracker.next_expiry(), self.next_reap()),
            ServingRole::Learning(_) if !is_busy => (None, None),
            ServingRole::Leading(_) | ServingRole::Learning(_) | ServingRole::Idle => return None,
        };

        let timers = [
            Some(self.zab.quiet_until()?),
            Some(self.lease.due()),
            global_expiry,
            self.locals.next_expiry(),
            next_reap,
        ];
        timers.into_iter().flatten().min().filter(|until| *until > now)
    }

    /// Returns whether this server tracks no session that could expire.
    pub fn has_no_expiry(&self) -> bool {
        let ServingRole::Leading(leading) = &self.role else { return false };
        leading.tracker.count() + self.locals.count() == 0
    }

    /// Records that the caller sends no tick before `until`, unless an event comes.
    pub fn plan_sleep(&mut self, until: Millis) {
        self.zab.plan_sleep(until);
        self.locals.plan_sleep(until);
        if let ServingRole::Leading(leading) = &mut self.role {
            leading.tracker.plan_sleep(until);
        }
    }
}
