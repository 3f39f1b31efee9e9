//! Sessions whose `digest` login has failed on this server, and which may not resume here for a while.
//!
//! A client of SASL gives up when its login fails, so its session expires. A `digest` credential is always acknowledged,
//! so its client reconnects without end. A resume extends the session before any login, and would keep the locks of a
//! removed user for ever.
//!
//! Invariants:
//! * a refusal only closes connections to this server, so a client that another server accepts keeps its session.
//!
//! See also: the login itself (`replica::conn::sasl`), changes of the users (`runtime::logins`).

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::port::ClientPort;
use crate::net::lock;
use quorate_base::{Millis, SessionId};

/// The length of a refusal, in timeouts of the session. The session expires only once all members refuse it, and an idle
/// client stays a third of its timeout on each of them.
const REFUSAL_TIMEOUTS: u64 = 10;

#[derive(Debug, Default)]
pub struct FailedLogins(Mutex<Refusals>);

#[derive(Debug, Default)]
struct Refusals {
    ends: BTreeMap<SessionId, Millis>,
    /// The number of entries after those that had ended were last removed.
    pruned_count: usize,
}

impl FailedLogins {
    pub(super) fn insert(&self, now: Millis, session: SessionId, timeout: Millis) {
        let mut refusals = lock(&self.0);
        if refusals.ends.len() > 2 * refusals.pruned_count {
            refusals.ends.retain(|_, end| now < *end);
            refusals.pruned_count = refusals.ends.len();
        }
        refusals.ends.insert(session, now + Millis(timeout.0 * REFUSAL_TIMEOUTS));
    }

    fn contains(&self, now: Millis, session: SessionId) -> bool {
        lock(&self.0).ends.get(&session).is_some_and(|end| now < *end)
    }

    /// Ends all refusals. Called when the users change, since a failed login may then succeed.
    pub fn clear(&self) {
        *lock(&self.0) = Refusals::default();
    }
}

impl ClientPort {
    /// Returns whether a failed login keeps a session from resuming here. Once it has expired, its client must learn that.
    pub(super) fn is_refused_for_login(&self, session: SessionId) -> bool {
        self.failed_logins.contains((self.context.clock)(), session)
            && self.context.service.tree.read(|tree| tree.sessions().contains_key(&session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_end_and_do_not_accumulate() {
        let refused = FailedLogins::default();
        for second in 0..1_000 {
            refused.insert(Millis(second * 1_000), SessionId(second.cast_signed()), Millis(1_000));
        }
        assert!(lock(&refused.0).ends.len() < 30);
        let last = SessionId(999);
        assert!(refused.contains(Millis(1_008_999), last) && !refused.contains(Millis(1_009_000), last));
    }
}
