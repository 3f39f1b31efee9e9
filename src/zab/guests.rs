//! Guests: servers outside the membership. A member sends them all committed txns, and assigns them ids for their
//! clients' sessions.
//!
//! Invariants:
//! * a guest never acts as the administrator, nor under a member's id;
//! * no session id is assigned twice, nor given to a client of this server: ids contain the time, and this server's own
//!   begin with that of its start.
//!
//! See also: synchronizing them (`follower::observers`, `leader`).

use std::sync::Arc;

use super::context::ZabContext;
use super::election::Looking;
use super::machine::{Zab, ZabRole};
use super::settings::Standing;
use crate::codec::packet::{ForwardedRequest, Packet, QuorateExtension};
use quorate_base::identity::Id;
use quorate_base::{Millis, Now, ServerId, SessionId};

/// Maximum number of guests that one member synchronizes at a time.
const GUESTS_AT_ONCE: usize = 4;
/// Bytes of trees that one member sends to guests in a second, on average: about 4 % of a processor, and half of a
/// gigabit network.
const TREE_BYTES_PER_SECOND: u64 = 50 << 20;
/// Default of `observerMaster.sizeLimit`, in bytes, which limits the txns queued for a guest.
const GUEST_BYTES_MAX: usize = 32 << 20;
/// The time between a server's start and that in the first ids that it assigns to guests. After a restart, ids that
/// were assigned ahead of the clock are not assigned again: a thousand guests take 16 s.
const LEND_AHEAD_MS: i64 = 20_000;
/// Identities of clients that a guest vouches for.
pub const GUEST_SCHEMES: [&str; 2] = ["ip", "digest"];
/// The part of the time that an assigned range covers.
const LENT_MS: i64 = SessionId::GUEST_RANGE >> 16;

/// What a member has given to its guests so far, in all of its roles.
#[derive(Debug)]
pub(super) struct GuestAdmission {
    /// The time in the next session ids that are assigned to a guest, in ms.
    next_id_range_ms: i64,
    /// When this server may bring further guests in sync.
    next_sync_at: Millis,
    /// Whether this server is about to stop.
    is_closed: bool,
}

impl GuestAdmission {
    pub(super) fn new(wall_ms: i64) -> GuestAdmission {
        GuestAdmission {
            next_id_range_ms: wall_ms + LEND_AHEAD_MS,
            next_sync_at: Millis(0),
            is_closed: false,
        }
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether one more guest may be synchronized, given how many are joining. The others wait: most need a copy of the
    /// tree.
    pub(super) fn may_sync(&self, now: Millis, joining: usize) -> bool {
        !self.is_closed && joining < GUESTS_AT_ONCE && now >= self.next_sync_at
    }

    /// Counts a tree sent to a learner. The next guest waits for as long as sending it takes at the permitted rate.
    pub(super) fn on_tree_sent(&mut self, now: Millis, tree_bytes: u64) {
        let took = Millis(tree_bytes.saturating_mul(1_000) / TREE_BYTES_PER_SECOND);
        self.next_sync_at = self.next_sync_at.max(now) + took;
    }

    /// Returns the time in the first id of an unused range.
    fn take_id_range(&mut self, wall_ms: i64) -> i64 {
        let from_ms = self.next_id_range_ms.max(wall_ms);
        self.next_id_range_ms = from_ms + LENT_MS;
        from_ms
    }
}

impl Zab {
    /// Guest: joins again, and gets a new range of session ids.
    pub fn rejoin(&mut self, now: Now) {
        self.ctx.clock.set(now);
        let next = matches!(self.role, ZabRole::Following(_))
            .then(|| ZabRole::Looking(Looking::start(&mut self.ctx)));
        self.enter(next);
    }
}

impl Packet {
    /// Whether a guest introduces itself. Guests are observers.
    pub fn is_from_guest(&self) -> bool {
        matches!(self, Packet::LearnerInfo { observer: true, mark: Some(mark), .. } if mark.sessions.is_some())
    }
}

impl ForwardedRequest {
    /// Removes the identities that only a member may vouch for, such as the administrator's.
    pub(super) fn without_admin_ids(mut self) -> ForwardedRequest {
        let is_allowed = |identity: &Id| GUEST_SCHEMES.contains(&&*identity.scheme);
        if !self.identities.iter().all(is_allowed) {
            Arc::make_mut(&mut self.identities).retain(is_allowed);
        }
        self
    }
}

impl ZabContext {
    /// The extension for a guest, with a range of session ids that no other server uses.
    pub(super) fn extension_for_guest(&mut self) -> QuorateExtension {
        let from_ms = self.guests.take_id_range(self.clock.wall_ms());
        QuorateExtension { sessions: Some(SessionId::first_at(self.id(), from_ms)), ..self.extension() }
    }

    /// Whether a guest introduces itself with a member's id, for which its acknowledgements would count.
    pub(super) fn claims_member_id(&self, greeting: &Packet) -> bool {
        let Packet::LearnerInfo { id, .. } = greeting else { return false };
        greeting.is_from_guest() && id.is_none_or(|id| self.is_member_id(id))
    }

    /// Whether this is a member's id, in the committed or in a proposed membership.
    pub(super) fn is_member_id(&self, id: ServerId) -> bool {
        let is_named = self.membership.last_seen().members.contains_key(&id);
        id == self.id() || is_named || self.membership.is_voter(id)
    }

    /// Connects to the source of a server without a vote. Only members use the observer master port.
    pub(super) fn dial_source(&mut self, source: ServerId) {
        match self.standing() {
            Standing::Member => self.effects.dial_master(source),
            Standing::Guest | Standing::Standby => self.effects.dial(source),
        }
    }

    /// Limit of the txns queued for an observer or guest, in bytes.
    pub(super) fn observer_bytes_max(&self) -> usize {
        // Half of it is in the log's tail, and half in the link's queue.
        self.settings
            .observer_bytes_max
            .unwrap_or(GUEST_BYTES_MAX)
            .min(self.settings.tail_bytes_max.saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_ranges_stay_apart_when_the_clock_goes_back() {
        let mut guests = GuestAdmission::new(0);
        assert_eq!(
            [0, 90_000, 5].map(|wall_ms| guests.take_id_range(wall_ms)),
            [20_000, 90_000, 90_000 + LENT_MS]
        );
    }

    #[test]
    fn sent_tree_delays_the_next_guest() {
        let mut guests = GuestAdmission::new(0);
        guests.on_tree_sent(Millis(1_000), 100 << 20);
        assert!(!guests.may_sync(Millis(2_999), 0));
        assert!(guests.may_sync(Millis(3_000), 3) && !guests.may_sync(Millis(3_000), 4));
    }
}
