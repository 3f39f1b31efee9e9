//! Digests: two trees at one zxid are equal, and a wrong one is replaced by the right one.
//!
//! In: the digest of each server's tree after each step. Out: a panic if two servers differ at the same zxid.
//!
//! Invariants:
//! * a tree is compared by the number of committed txns that it holds, so also right after a start or a snapshot;
//! * a tree that a fault has changed, or a copy of it, differs by exactly that change.
//!
//! See also: the content of the tree (`oracle` replays the history on a model of its own).

use std::collections::{BTreeMap, BTreeSet};

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// The digests of all trees.
#[derive(Default)]
pub struct Digests {
    /// The right digest at each position of the history, with the server that had it first.
    at: Vec<Option<(u64, Slot)>>,
    /// The difference of each server's digest from the right one.
    wrong: BTreeMap<Slot, u64>,
    /// The changes that faults have made to trees.
    changes: BTreeSet<u64>,
    /// The servers whose trees they have changed.
    changed: BTreeSet<Slot>,
}

impl Digests {
    /// Records that a fault has changed a server's tree, and its digest by this difference.
    pub fn on_wrong_tree(&mut self, slot: Slot, delta: u64) {
        let wrong = self.wrong.entry(slot).or_default();
        *wrong = wrong.wrapping_add(delta);
        self.changes.insert(*wrong);
        self.changed.insert(slot);
    }

    /// Returns whether a fault has ever changed this server's tree.
    pub fn was_changed(&self, slot: Slot) -> bool {
        self.changed.contains(&slot)
    }

    /// Returns whether a fault has ever changed a tree.
    pub fn has_wrong_tree(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns whether these servers have the right tree, whatever the position of each in the history.
    pub fn are_right(&self, slots: &[Slot]) -> bool {
        slots.iter().all(|slot| self.wrong_by(*slot) == 0)
    }

    fn wrong_by(&self, slot: Slot) -> u64 {
        self.wrong.get(&slot).copied().unwrap_or(0)
    }

    /// Checks a new summary.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        let ServerEvent::Stepped(summary, _) = event else { return };
        let count = observed.server(slot).delivered_count;
        if self.at.len() <= count {
            self.at.resize(count + 1, None);
        }

        let right = summary.digest.wrapping_sub(self.wrong_by(slot));
        let (digest, first) = *self.at[count].get_or_insert((right, slot));
        let wrong = summary.digest.wrapping_sub(digest);
        self.wrong.insert(slot, wrong);
        assert!(
            wrong == 0 || self.changes.contains(&wrong),
            "digests: after {count} txns ({}) {slot:?} has {:x}, {first:?} had {digest:x}",
            summary.delivered,
            summary.digest
        );
    }
}
