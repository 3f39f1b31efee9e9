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

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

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

    /// Checks a new summary.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        let ServerEvent::Stepped(summary, before) = event else { return };
        if before.is_some_and(|before| before.status == summary.status) {
            return;
        }
        let Some(epoch) = observed.server(slot).leads() else { return };
        let process = (slot, observed.server(slot).incarnation);
        let leader = *self.leaders.entry(epoch).or_insert(process);
        assert!(leader == process, "leadership: epoch {epoch} has two leaders, {leader:?} and {process:?}");
    }
}
