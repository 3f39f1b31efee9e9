//! Agreement: what one server delivers at a position in the history, every server delivers there.
//!
//! In: each delivered txn with its position. Out: a panic with both txns when they differ.
//!
//! Invariants:
//! * an installed snapshot has only txns that some server had delivered before.
//!
//! See also: the order of zxids (`total_order`).

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a delivered txn or an installed snapshot.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    if let ServerEvent::Delivered(index, logged) = event
        && let Some(committed) = observed.committed.get(*index)
    {
        assert!(
            committed.logged == **logged,
            "agreement: position {index}: {slot:?} delivers {} (hash {:x}), {:?} delivered {} (hash {:x})",
            logged.zxid,
            logged.hash,
            committed.first,
            committed.logged.zxid,
            committed.logged.hash
        );
    }

    if let ServerEvent::Installed(zxid) = event {
        assert!(
            *zxid <= observed.last_committed() || zxid.counter() == 0,
            "agreement: {slot:?} installs a snapshot of {zxid}, and the last committed txn is {}",
            observed.last_committed()
        );
    }
}
