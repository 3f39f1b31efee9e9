//! Epoch order: acceptedEpoch never decreases, currentEpoch never decreases, currentEpoch ≤ acceptedEpoch; and an epoch
//! becomes current on a disk only on top of that epoch's initial history.
//!
//! In: epochs as written, as recovered, as durable and as used. Out: a panic if one decreases or runs ahead.
//!
//! Invariants:
//! * a start is compared with the durable epochs, a step with the step before;
//! * the initial history of an epoch is the log of its leader at the time when that writes the epoch.
//!
//! See also: data that must be durable before a promise is sent (`durability`).

use std::collections::BTreeMap;

use quorate_base::{Epoch, Epochs, Write, Zxid};
use quorate_zab::packet::Packet;

use super::Seen;
use crate::facts::Facts;
use crate::network::Slot;

/// The leader and the initial history of each epoch.
#[derive(Default)]
pub struct EpochOrder {
    /// The server that announced it.
    named: BTreeMap<Epoch, Slot>,
    /// The end of its initial history.
    initial: BTreeMap<Epoch, Zxid>,
}

impl EpochOrder {
    /// Checks a start, a write of epochs, what became durable, or a new picture.
    pub fn check(&mut self, facts: &Facts, slot: Slot, seen: &Seen<'_>) {
        let server = facts.server(slot);
        match seen {
            Seen::Started(recovered) => in_order(slot, server.durable.epochs, recovered.epochs),
            Seen::Write(Write::Epochs(epochs)) => {
                in_order(slot, server.written.epochs, *epochs);
                // Only its leader can write an epoch before it is announced: a single voter leads before it announces
                // its epoch.
                let leads = self.named.get(&epochs.current).is_none_or(|leader| *leader == slot);
                if leads && epochs.accepted == epochs.current {
                    self.initial.entry(epochs.current).or_insert(server.written.last());
                }
            }
            Seen::Synced(before) if server.durable.epochs.current != before.current => {
                let epoch = server.durable.epochs.current;
                let initial = self.initial.get(&epoch).copied().unwrap_or_default();
                assert!(
                    server.durable.holds(initial),
                    "epoch order: epoch {epoch} is current on the disk of {slot:?}, and its log ends at {} before the \
                     epoch's initial history does, at {initial}",
                    server.durable.last()
                );
            }
            Seen::Stepped(picture, Some(before)) if picture.epochs != before.epochs => {
                in_order(slot, before.epochs, picture.epochs);
            }
            Seen::Sent(_, Packet::LeaderInfo { epoch, .. }) => {
                self.named.entry(*epoch).or_insert(slot);
            }
            Seen::Synced(_)
            | Seen::Write(_)
            | Seen::Stepped(..)
            | Seen::Stopped
            | Seen::Sent(..)
            | Seen::Got(..)
            | Seen::Voted(_)
            | Seen::Proposed(_)
            | Seen::Installed(_)
            | Seen::Delivered(..) => {}
        }
    }
}

fn in_order(slot: Slot, before: Epochs, after: Epochs) {
    let holds = before.accepted <= after.accepted
        && before.current <= after.current
        && after.current <= after.accepted;
    assert!(holds, "epoch order: {slot:?} goes from {before:?} to {after:?}");
}
