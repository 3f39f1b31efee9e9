//! Prefix consistency: of two committed histories one is a prefix of the other.
//!
//! In: what each server has delivered, as one running hash. Out: a panic when it is no prefix of the committed history.
//!
//! Invariants:
//! * every server is compared with the one committed history, so that any two are compared with each other.
//!
//! See also: the check that names the differing txn and fails earlier (`agreement`).

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a new summary.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    let ServerEvent::Stepped(summary, before) = event else { return };
    if before.is_some_and(|before| before.delivered == summary.delivered) {
        return;
    }
    let server = observed.server(slot);
    assert!(
        server.delivered_count <= observed.committed.len()
            && server.delivered_hash == observed.prefix_hash(server.delivered_count),
        "prefix consistency: {slot:?} delivered {} txns that are no prefix of the committed history",
        server.delivered_count
    );
}
