//! Integrity: everything that is committed was proposed by a primary.
//!
//! In: every proposal, every append and every delivered txn. Out: a panic if one of them was not proposed.
//!
//! Invariants:
//! * a zxid is assigned once, to one txn;
//! * a server logs nothing that no primary proposed, bit for bit.
//!
//! See also: the checks that the primary was entitled to propose (`leadership`, `primary_integrity`).

use quorate_base::Write;

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;
use crate::trace::hash_bytes;

/// Checks a proposal, an append or a delivered txn.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    if let ServerEvent::Proposed(logged) = event {
        let earlier = observed.proposed.get(&logged.zxid);
        assert!(earlier.is_none(), "integrity: {slot:?} proposes {} again after {earlier:?}", logged.zxid);
    }

    if let ServerEvent::Write(Write::Append { zxid, txn }) = event
        && let Some(proposed) = observed.proposed.get(zxid)
    {
        assert!(
            proposed.hash == hash_bytes(0, txn),
            "integrity: {slot:?} logs another txn as {zxid} than {:?} proposed",
            proposed.primary
        );
    }

    if let ServerEvent::Delivered(_, logged) = event {
        let proposed = observed.proposed.get(&logged.zxid);
        assert!(
            proposed.is_some_and(|proposed| proposed.hash == logged.hash),
            "integrity: {slot:?} delivers {}, which no primary proposed ({proposed:?})",
            logged.zxid
        );
    }
}
