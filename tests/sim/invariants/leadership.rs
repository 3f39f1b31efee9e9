//! Leadership: at most one established leader per epoch.
//!
//! In: the status after each step. Out: a panic when two processes lead one epoch.
//!
//! Invariants:
//! * a server that starts again is another process: it may not lead an epoch that it led before its crash.
//!
//! See also: the history that a leader must have (`primary_integrity`).

use std::collections::BTreeMap;

use quorate_base::Epoch;

use super::Seen;
use crate::facts::Facts;
use crate::network::Slot;

/// The leader of each epoch.
#[derive(Default)]
pub struct Leadership {
    /// The process, as slot and number, by epoch.
    leaders: BTreeMap<Epoch, (Slot, u32)>,
}

impl Leadership {
    /// Returns the number of epochs with an established leader.
    pub fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Checks a new picture.
    pub fn check(&mut self, facts: &Facts, slot: Slot, seen: &Seen<'_>) {
        let Seen::Stepped(picture, before) = seen else { return };
        if before.is_some_and(|before| before.status == picture.status) {
            return;
        }
        let Some(epoch) = facts.server(slot).leads() else { return };
        let process = (slot, facts.server(slot).life);
        let leader = *self.leaders.entry(epoch).or_insert(process);
        assert!(leader == process, "leadership: epoch {epoch} has two leaders, {leader:?} and {process:?}");
    }
}
