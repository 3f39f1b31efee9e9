//! Lent sessions: no two guests of one process get the same session id.
//!
//! In: every LEADERINFO with session ids for a guest. Out: a panic when its range overlaps with an earlier one.
//!
//! Invariants:
//! * a range counts as lent once it is sent, whether the guest gets it or not.
//!
//! See also: ranges of an earlier process, whose clock may have jumped since; what a guest does with its ids.

use std::collections::BTreeSet;

use quorate_base::SessionId;
use quorate_zab::packet::Packet;

use super::ServerEvent;
use crate::network::Slot;

/// The first ids of the ranges that each process has lent.
#[derive(Default)]
pub struct LentSessions(BTreeSet<(Slot, SessionId)>);

impl LentSessions {
    /// Checks a packet that is sent.
    pub fn check(&mut self, slot: Slot, event: &ServerEvent<'_>) {
        if let ServerEvent::Stopped = event {
            self.0.retain(|(of, _)| *of != slot);
        }
        let ServerEvent::Sent(_, Packet::LeaderInfo { mark: Some(mark), .. }) = event else {
            return;
        };
        let Some(first) = &mark.sessions else { return };

        let after = |id: SessionId, count: i64| (slot, SessionId(id.0.saturating_add(count)));
        let near = after(*first, 1 - SessionId::GUEST_RANGE)..after(*first, SessionId::GUEST_RANGE);
        let earlier = self.0.range(near).next();
        assert!(
            earlier.is_none(),
            "sessions: {slot:?} lends ids from {first} on, and some of them before: {earlier:?}"
        );
        self.0.insert((slot, *first));
    }
}
