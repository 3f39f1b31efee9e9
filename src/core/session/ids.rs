//! The ids of new sessions.
//!
//! ZooKeeper's protocol derives a session's password from its id, so whoever guesses an id can end that session.
//!
//! Invariants:
//! * an id has its server in the highest byte, as in ZooKeeper;
//! * the other 56 bits cannot be derived from other ids, except within the range of one guest;
//! * no id is assigned while a session has it. One that has ended recurs only by a chance of 1 in 2⁵⁶.
//!
//! See also: what a guest may do with its range (`replica::sessions::guests`).

use std::ops::Range;

use sha2::{Digest as _, Sha256};

use crate::tree::NodeKind;
use quorate_base::{ServerId, SessionId};

/// The bits below the server id.
const RANDOM_MASK: i64 = (1 << SessionId::SERVER_SHIFT) - 1;
/// A guest requests another range when it has fewer ids left than this.
const RANGE_REFILL_AT: i64 = 1 << 10;

/// Assigns the ids of this server's new sessions, and the ranges of its guests.
#[derive(Clone, Debug)]
pub struct SessionIds {
    server: ServerId,
    /// The state of SHA-256 after the secret. `Rng` would not do, since its outputs reveal its state.
    keyed: Sha256,
    /// The number of ids that were drawn.
    counter: u64,
    /// The rest of the range that a member has assigned to this guest; `None` on other servers.
    range: Option<Range<i64>>,
}

impl SessionIds {
    /// Creates the ids of one process. `secret` must differ at each start, and be known to nobody else.
    pub fn new(server: ServerId, secret: &[u8]) -> SessionIds {
        SessionIds { server, keyed: Sha256::new_with_prefix(secret), counter: 0, range: None }
    }

    /// Returns the id of a new session.
    pub fn next_id(&mut self, is_in_use: impl Fn(SessionId) -> bool) -> SessionId {
        loop {
            let id = match &mut self.range {
                // Beyond the end of the range, the member refuses the session.
                Some(range) => {
                    let id = SessionId(range.start);
                    range.start = range.start.wrapping_add(1);
                    id
                }
                None => self.draw(),
            };
            if !is_reserved(id) && !is_in_use(id) {
                return id;
            }
        }
    }

    /// Returns the first id of a new range for a guest.
    pub fn next_range(&mut self) -> SessionId {
        loop {
            let first = self.draw();
            if can_begin_range(first) {
                return first;
            }
        }
    }

    /// Uses the ids of a range that a member has assigned to this guest.
    pub fn assign_range(&mut self, first: SessionId) {
        self.range = Some(first.0..first.0.saturating_add(SessionId::GUEST_RANGE));
    }

    /// Returns whether an assigned range has hardly any ids left.
    pub fn is_range_low(&self) -> bool {
        self.range.as_ref().is_some_and(|range| range.end.saturating_sub(range.start) < RANGE_REFILL_AT)
    }

    fn draw(&mut self) -> SessionId {
        self.counter += 1;
        let hash = self.keyed.clone().chain_update(self.counter.to_be_bytes()).finalize();
        let random = i64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"));
        SessionId(self.server.0 << SessionId::SERVER_SHIFT | random & RANDOM_MASK)
    }
}

/// Returns whether this server, or one of its guests, has opened a session.
pub(super) fn is_of_server(session: SessionId, server: ServerId) -> bool {
    session.0 & !RANDOM_MASK == server.0 << SessionId::SERVER_SHIFT
}

/// Returns whether an id, as the owner of a node, would mark a persistent node, a container or a node with a TTL.
fn is_reserved(id: SessionId) -> bool {
    !matches!(NodeKind::of_owner(id.0), NodeKind::Ephemeral(_))
}

/// Returns whether all ids of the range have the same server, and none is reserved. The reserved ids are the
/// lowest of their server.
fn can_begin_range(first: SessionId) -> bool {
    !is_reserved(first) && first.0 & RANDOM_MASK <= RANDOM_MASK - SessionId::GUEST_RANGE
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SERVER: ServerId = ServerId(3);

    fn first_ids(server: ServerId, secret: &[u8], count: usize) -> Vec<SessionId> {
        let mut ids = SessionIds::new(server, secret);
        (0..count).map(|_| ids.next_id(|_| false)).collect()
    }

    /// Behaviour 25: the top byte of a session id is the id of the server that created the session.
    #[test]
    fn session_id_has_the_server_id_and_56_random_bits() {
        let ids = first_ids(SERVER, b"secret", 1_000);
        assert!(ids.iter().all(|id| id.0 >> 56 == 3 && is_of_server(*id, SERVER)));
        for bit in 0..56 {
            let flips = ids.windows(2).filter(|pair| (pair[0].0 ^ pair[1].0) >> bit & 1 == 1).count();
            assert!((400..600).contains(&flips), "bit {bit} changes in {flips} of 999 steps");
        }
    }

    #[test]
    fn ids_depend_only_on_the_secret() {
        assert_eq!(first_ids(SERVER, b"one", 100), first_ids(SERVER, b"one", 100));
        let both = [first_ids(SERVER, b"one", 100), first_ids(SERVER, b"two", 100)].concat();
        assert_eq!(BTreeSet::from_iter(both).len(), 200);
    }

    #[test]
    fn id_in_use_is_skipped() {
        let expected = first_ids(SERVER, b"secret", 2);
        let mut ids = SessionIds::new(SERVER, b"secret");
        assert_eq!(ids.next_id(|id| id == expected[0]), expected[1]);
        ids.assign_range(SessionId(7));
        assert_eq!(ids.next_id(|id| id == SessionId(7)), SessionId(8));
    }

    #[test]
    fn markers_of_node_kinds_are_never_session_ids() {
        let ttl = NodeKind::Ttl((1 << 40) - 1).as_owner();
        for reserved in [NodeKind::Persistent.as_owner(), NodeKind::Container.as_owner(), ttl] {
            let mut ids = SessionIds::new(SERVER, b"secret");
            ids.assign_range(SessionId(reserved));
            assert_eq!(ids.next_id(|_| false), SessionId(reserved + 1));
            assert!(!can_begin_range(SessionId(reserved)) && can_begin_range(SessionId(reserved + 1)));
        }
    }

    #[test]
    fn guest_ranges_are_far_apart_and_end_within_their_server() {
        let mut ids = SessionIds::new(SERVER, b"secret");
        let firsts = Vec::from_iter((0..1_000).map(|_| ids.next_range().0).collect::<BTreeSet<_>>());
        assert_eq!(firsts.len(), 1_000);
        assert!(firsts.windows(2).all(|pair| pair[1] - pair[0] > SessionId::GUEST_RANGE));
        assert!(!can_begin_range(SessionId((4 << 56) - SessionId::GUEST_RANGE + 1)));
    }

    #[test]
    fn guest_uses_its_range_in_order_until_it_is_low() {
        let mut ids = SessionIds::new(ServerId(-5), b"secret");
        ids.assign_range(SessionId(1 << 56));
        for offset in 0..=SessionId::GUEST_RANGE - RANGE_REFILL_AT {
            assert!(!ids.is_range_low());
            assert_eq!(ids.next_id(|_| false), SessionId(1 << 56 | offset));
        }
        assert!(ids.is_range_low());
    }
}
