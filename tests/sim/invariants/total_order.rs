//! Total order: every server delivers in the order of zxids.
//!
//! In: each delivered txn. Out: a panic if its zxid is not above those of all txns delivered before.
//!
//! Invariants:
//! * the last delivered zxid of a process never decreases, unless a leader replaces a history that lacks txns.
//!
//! See also: the check that two servers deliver the same txns (`agreement`).

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a delivered txn or a new summary.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    if let ServerEvent::Delivered(index, logged) = event
        && let Some(before) = index.checked_sub(1).and_then(|before| observed.committed.get(before))
    {
        assert!(
            before.logged.zxid < logged.zxid,
            "total order: {slot:?} delivers {} after {}",
            logged.zxid,
            before.logged.zxid
        );
    }

    if let ServerEvent::Stepped(summary, Some(before)) = event {
        assert!(
            before.delivered <= summary.delivered || observed.server(slot).written.was_incomplete,
            "total order: {slot:?} goes back from {} to {}",
            before.delivered,
            summary.delivered
        );
    }
}
