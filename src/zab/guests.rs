//! Guests: servers outside the membership, to which a member sends all committed txns.
//!
//! Invariants:
//! * a guest never acts as the administrator, nor under a member's id.
//!
//! See also: synchronizing them (`follower::observers`, `leader`), their clients' sessions (`replica::sessions::guests`).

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
/// Identities of clients that a guest vouches for.
pub const GUEST_SCHEMES: [&str; 2] = ["ip", "digest"];

/// What a member has given to its guests so far, in all of its roles.
#[derive(Debug, Default)]
pub(super) struct GuestAdmission {
    /// When this server may bring further guests in sync.
    next_sync_at: Millis,
    /// Whether this server is about to stop.
    is_closed: bool,
}

impl GuestAdmission {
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
    /// The extension for a guest. The replica fills in the guest's session ids.
    pub(super) fn extension_for_guest(&self) -> QuorateExtension {
        QuorateExtension { sessions: Some(SessionId::NONE), ..self.extension() }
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
    fn sent_tree_delays_the_next_guest() {
        let mut guests = GuestAdmission::default();
        guests.on_tree_sent(Millis(1_000), 100 << 20);
        assert!(!guests.may_sync(Millis(2_999), 0));
        assert!(guests.may_sync(Millis(3_000), 3) && !guests.may_sync(Millis(3_000), 4));
    }
}
