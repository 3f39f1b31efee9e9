//! Local primary order: the txns of one epoch are proposed and committed in order and without a gap.
//!
//! In: each proposal, append and delivered txn. Out: a panic at a gap.
//!
//! Invariants:
//! * an epoch's first txn has counter 1, and each further one has the next counter.
//!
//! See also: the order between epochs (`global_primary_order`).

use quorate_base::{Write, Zxid};

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a proposal, an append or a delivered txn.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    if let ServerEvent::Proposed(logged) = event {
        let before = observed.proposed.range(..logged.zxid).next_back();
        assert_follows("proposes", slot, before.map_or(Zxid::ZERO, |(zxid, _)| *zxid), logged.zxid);
    }
    if let ServerEvent::Write(Write::Append { zxid, .. }) = event {
        assert_follows("logs", slot, observed.server(slot).written.last(), *zxid);
    }
    if let ServerEvent::Delivered(index, logged) = event {
        let before = index.checked_sub(1).and_then(|before| observed.committed.get(before));
        assert_follows("delivers", slot, before.map_or(Zxid::ZERO, |before| before.logged.zxid), logged.zxid);
    }
}

fn assert_follows(verb: &str, slot: Slot, before: Zxid, zxid: Zxid) {
    let is_next = if before.epoch() == zxid.epoch() {
        zxid == before.next()
    } else {
        zxid.epoch() > before.epoch() && zxid.counter() == 1
    };
    assert!(is_next, "local primary order: {slot:?} {verb} {zxid} after {before}");
}
