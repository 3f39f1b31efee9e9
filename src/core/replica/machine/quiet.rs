//! Tells when the replica needs its next tick, so that an idle server can sleep.
//!
//! Invariants:
//! * a tick before that time would have no effect, which the simulator checks;
//! * no sleep is so long that it would count as a pause of the process.
//!
//! See also: the protocol's part (`zab::machine::quiet`).

use super::Replica;
use crate::replica::roles::role::ServingRole;
use quorate_base::Millis;

/// The longest sleep of a server that tracks sessions, whose clock takes 250 ms without a step for a pause.
const SLEEP_WITH_SESSIONS: Millis = Millis(200);
/// The longest sleep of any other server. The protocol takes 500 ms for a pause.
const SLEEP_MAX: Millis = Millis(400);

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

        let expiry = global_expiry.into_iter().chain(self.locals.next_expiry()).min();
        let longest = now + expiry.map_or(SLEEP_MAX, |_| SLEEP_WITH_SESSIONS);
        let timers = [self.zab.quiet_until()?, self.lease.due(), longest];
        timers.into_iter().chain(expiry).chain(next_reap).min().filter(|until| *until > now)
    }
}
