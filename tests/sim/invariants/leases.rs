//! Leases: no client gets a reply after its session has expired, and no reply shows a state older than the lease.
//!
//! In: the time of each commit, and the times of each request and its reply. Out: a panic for a reply that is too late.
//!
//! Invariants:
//! * a txn counts from the moment at which the first server delivers it;
//! * clients of a server in read-only mode are exempt: they expect stale data.
//!
//! See also: expiries that are too early (`sessions`).

use std::collections::BTreeMap;

use quorate_base::{SessionId, Zxid};

use crate::queue::Micros;

/// The times of commits and expiries.
#[derive(Clone)]
pub struct Leases {
    /// `syncLimit`, by the slowest clock of a run.
    age_max: Micros,
    commits: Vec<(Zxid, Micros)>,
    expiries: BTreeMap<SessionId, Micros>,
}

impl Leases {
    pub fn new(sync_limit: Micros) -> Leases {
        // A clock is up to 3 % slow, and counts whole milliseconds.
        let age_max = Micros(sync_limit.0 * 100 / 97) + Micros::of_ms(2);
        Leases { age_max, commits: Vec::new(), expiries: BTreeMap::new() }
    }

    /// Records a commit, and the session that it expires.
    pub fn on_committed(&mut self, now: Micros, zxid: Zxid, expired: Option<SessionId>) {
        self.commits.push((zxid, now));
        if let Some(session) = expired {
            self.expiries.entry(session).or_insert(now);
        }
    }

    /// Checks a reply that treats a session as alive.
    pub fn check_session(&self, sent: Micros, session: SessionId) {
        let expired = self.expiries.get(&session).filter(|expired| **expired < sent);
        assert!(expired.is_none(), "lease: {session} gets a reply at {sent}, and has expired at {expired:?}");
    }

    /// Checks a reply that shows the state at `zxid`, to a request that was sent at `sent`. The time of the reply would not
    /// do: one that waits behind a write shows the state of that write.
    pub fn check_age(&self, sent: Micros, zxid: Zxid) {
        let next = self.commits.partition_point(|(committed, _)| *committed <= zxid);
        if let Some((later, at)) = self.commits.get(next) {
            assert!(
                sent <= *at + self.age_max,
                "lease: the reply to a request at {sent} shows {zxid}, and {later} was committed at {at}"
            );
        }
    }
}
