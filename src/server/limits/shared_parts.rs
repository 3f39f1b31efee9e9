//! The budget for large data and lists that unsent replies share with the tree.
//!
//! Such a part costs nothing while it is in the tree. Once its node changes, the reply keeps an outdated version, which only
//! the end of the write or of the connection frees.
//!
//! Invariants:
//! * a part counts once, however many replies refer to it;
//! * while the parts take less memory than the tree, no connection is over the budget.
//!
//! See also: the budget for copied replies (`replica::conn::unsent`).

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Mutex;

use bytes::Bytes;

use crate::net::lock;

/// The parts of all connections.
#[derive(Debug, Default)]
pub struct SharedParts(Mutex<PartTable>);

#[derive(Debug, Default)]
struct PartTable {
    uses: HashMap<PartId, PartUse>,
    bytes: u64,
    /// Counts the references that were ever added.
    clock: u64,
}

/// Identifies a part for as long as a reply keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PartId {
    address: usize,
    bytes: u64,
}

#[derive(Debug, Default)]
struct PartUse {
    references: usize,
    /// The clock at the latest reference. An outdated version gets no new ones.
    read_at: u64,
}

/// The parts of one connection, which count until this is dropped.
#[derive(Debug)]
pub(crate) struct HeldParts<'a> {
    all: &'a SharedParts,
    parts: HashSet<PartId>,
}

impl<'a> HeldParts<'a> {
    pub(crate) fn new(all: &'a SharedParts) -> HeldParts<'a> {
        HeldParts { all, parts: HashSet::new() }
    }

    /// Counts a part that the connection keeps at least as long as `self`.
    pub(crate) fn add(&mut self, part: &Bytes) {
        let part = PartId { address: part.as_ptr().addr(), bytes: part.len() as u64 };
        if !self.parts.insert(part) {
            return;
        }

        let table = &mut *lock(&self.all.0);
        let used = table.uses.entry(part).or_default();
        if used.references == 0 {
            table.bytes += part.bytes;
        }
        table.clock += 1;
        *used = PartUse { references: used.references + 1, read_at: table.clock };
    }

    /// Returns whether the budget has no room for one of these parts. The most recently read parts get room first.
    pub(crate) fn is_over_budget(&self, budget: u64) -> bool {
        let table = lock(&self.all.0);
        if table.bytes <= budget {
            return false;
        }

        let Some(oldest) = self.parts.iter().map(|part| table.uses[part].read_at).min() else { return false };
        let recent = table.uses.iter().filter(|(_, used)| used.read_at >= oldest);
        recent.map(|(part, _)| part.bytes).sum::<u64>() > budget
    }
}

impl Drop for HeldParts<'_> {
    fn drop(&mut self) {
        for part in &self.parts {
            let table = &mut *lock(&self.all.0);
            let Entry::Occupied(mut used) = table.uses.entry(*part) else {
                unreachable!("a part stays in the table while it is held")
            };
            used.get_mut().references -= 1;
            if used.get().references == 0 {
                used.remove();
                table.bytes -= part.bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_read_version_is_over_the_budget() {
        let (first, second) = (Bytes::from(vec![0; 40 << 20]), Bytes::from(vec![0; 40 << 20]));
        let all = SharedParts::default();
        let hold = |part: &Bytes| {
            let mut held = HeldParts::new(&all);
            held.add(part);
            held
        };

        let (old, same) = (hold(&first), hold(&first));
        assert!(!old.is_over_budget(64 << 20), "a part counts once");
        let new = hold(&second);
        assert!(old.is_over_budget(64 << 20) && !new.is_over_budget(64 << 20));
        assert!(!old.is_over_budget(104 << 20), "both may be in a larger tree");

        let again = hold(&first);
        assert!(!old.is_over_budget(64 << 20) && new.is_over_budget(64 << 20));
        drop((old, same, again));
        assert!(!new.is_over_budget(64 << 20));
    }
}
