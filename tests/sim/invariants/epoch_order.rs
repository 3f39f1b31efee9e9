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

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// The leader and the initial history of each epoch.
#[derive(Default)]
pub struct EpochOrder {
    /// The server that announced it.
    announced_by: BTreeMap<Epoch, Slot>,
    /// The end of its initial history.
    initial: BTreeMap<Epoch, Zxid>,
}

impl EpochOrder {
    /// Checks a start, a write of epochs, a sync, or a new summary.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        let server = observed.server(slot);
        match event {
            ServerEvent::Started(recovered) => {
                assert_epochs_ordered(slot, server.durable.epochs, recovered.epochs)
            }
            ServerEvent::Write(Write::Epochs(epochs)) => {
                assert_epochs_ordered(slot, server.written.epochs, *epochs);
                // Only its leader can write an epoch before it is announced: a single voter leads before it announces
                // its epoch.
                let leads = self.announced_by.get(&epochs.current).is_none_or(|leader| *leader == slot);
                if leads && epochs.accepted == epochs.current {
                    self.initial.entry(epochs.current).or_insert(server.written.last());
                }
            }
            ServerEvent::Synced(before) if server.durable.epochs.current != before.current => {
                let epoch = server.durable.epochs.current;
                let initial = self.initial.get(&epoch).copied().unwrap_or_default();
                assert!(
                    server.durable.contains(initial),
                    "epoch order: epoch {epoch} is current on the disk of {slot:?}, and its log ends at {} before the \
                     epoch's initial history does, at {initial}",
                    server.durable.last()
                );
            }
            ServerEvent::Stepped(summary, Some(before)) if summary.epochs != before.epochs => {
                assert_epochs_ordered(slot, before.epochs, summary.epochs);
            }
            ServerEvent::Sent(_, Packet::LeaderInfo { epoch, .. }) => {
                self.announced_by.entry(*epoch).or_insert(slot);
            }
            ServerEvent::Synced(_)
            | ServerEvent::Write(_)
            | ServerEvent::Stepped(..)
            | ServerEvent::Stopped
            | ServerEvent::Sent(..)
            | ServerEvent::Received(..)
            | ServerEvent::Voted(_)
            | ServerEvent::Proposed(_)
            | ServerEvent::Installed(_)
            | ServerEvent::Delivered(..) => {}
        }
    }
}

fn assert_epochs_ordered(slot: Slot, before: Epochs, after: Epochs) {
    let is_ordered = before.accepted <= after.accepted
        && before.current <= after.current
        && after.current <= after.accepted;
    assert!(is_ordered, "epoch order: {slot:?} goes from {before:?} to {after:?}");
}
