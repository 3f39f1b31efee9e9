//! Global primary order: what an epoch commits comes before what any later epoch commits.
//!
//! In: each txn that is committed for the first time, and each proposal. Out: a panic when an earlier epoch commits late.
//!
//! Invariants:
//! * once a txn of an epoch is committed, nothing of an earlier epoch becomes committed.
//!
//! See also: the order inside an epoch (`local_primary_order`).

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a delivered txn.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    let ServerEvent::Delivered(index, logged) = event else { return };
    if *index < observed.committed.len() {
        return; // committed before: `agreement` compares it
    }
    let last = observed.last_committed().epoch();
    assert!(
        last <= logged.zxid.epoch(),
        "global primary order: {slot:?} commits {} after a txn of epoch {last}",
        logged.zxid
    );
}
