//! The budget for replies that wait for slow clients, for the whole server.
//!
//! Invariants:
//! * over the budget for copied replies, each client prepares fewer in advance, and none is refused or delayed;
//! * shared data and lists count once, however many replies refer to them, and against a budget of their own.
//!
//! See also: the limits of one connection (`conn`).

use std::collections::hash_map::Entry;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rustc_hash::{FxHashMap, FxHashSet};

use crate::proto::reply_bytes::ReplyBytes;

const BUDGET_BYTES: usize = 32 << 20;
/// How much more than the tree's size the shared parts may take.
const OUTDATED_BYTES_MAX: u64 = 64 << 20;

/// The memory of connections whose sockets are full.
#[derive(Debug, Default)]
pub struct UnsentBytes {
    copied: AtomicUsize,
    shared: Mutex<SharedParts>,
}

#[derive(Debug, Default)]
struct SharedParts {
    uses: FxHashMap<PartId, PartUse>,
    bytes: u64,
    /// Counts the references that were ever added.
    clock: u64,
}

/// Identifies a shared part for as long as a reply keeps it.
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

/// Counts against the budgets until it is dropped.
#[derive(Debug)]
pub struct UnsentGuard<'a> {
    all: &'a UnsentBytes,
    bytes: usize,
    parts: FxHashSet<PartId>,
}

impl UnsentBytes {
    /// Counts `replies`, and `pending_bytes` for the requests behind them.
    pub fn hold(&self, replies: &ReplyBytes, pending_bytes: usize) -> UnsentGuard<'_> {
        let bytes = replies.own.bytes.capacity() + pending_bytes;
        self.copied.fetch_add(bytes, Relaxed);

        let mut guard = UnsentGuard { all: self, bytes, parts: FxHashSet::default() };
        replies.shared_parts().for_each(|part| guard.add_shared(part));
        guard
    }

    /// Returns the size without the shared parts.
    pub fn total(&self) -> usize {
        self.copied.load(Relaxed)
    }

    /// Returns a connection's limit: `usual`, or a sixty-fourth of it while the server is over its budget.
    #[inline]
    pub(super) fn limit(&self, usual: usize) -> usize {
        if self.total() < BUDGET_BYTES { usual } else { usual.div_ceil(64) }
    }

    fn shared(&self) -> MutexGuard<'_, SharedParts> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SharedParts {
    fn add(&mut self, part: PartId) {
        self.clock += 1;
        let used = self.uses.entry(part).or_default();
        if used.references == 0 {
            self.bytes += part.bytes;
        }
        *used = PartUse { references: used.references + 1, read_at: self.clock };
    }

    fn remove(&mut self, part: PartId) {
        let Entry::Occupied(mut used) = self.uses.entry(part) else {
            unreachable!("a guard removes only the parts that it has added")
        };
        used.get_mut().references -= 1;
        if used.get().references == 0 {
            used.remove();
            self.bytes -= part.bytes;
        }
    }
}

impl UnsentGuard<'_> {
    /// Counts a part that the connection keeps at least as long as this guard.
    pub fn add_shared(&mut self, part: &Bytes) {
        let part = PartId { address: part.as_ptr().addr(), bytes: part.len() as u64 };
        if self.parts.insert(part) {
            self.all.shared().add(part);
        }
    }

    /// Returns whether this connection keeps a part for which the budget has no room. The most recently read parts get it
    /// first. It includes the size of the tree, since parts that are still in the tree cost nothing.
    pub fn is_over_budget(&self, tree_bytes: u64) -> bool {
        let (shared, budget) = (self.all.shared(), tree_bytes + OUTDATED_BYTES_MAX);
        if shared.bytes <= budget {
            return false;
        }

        let Some(oldest) = self.parts.iter().map(|part| shared.uses[part].read_at).min() else {
            return false;
        };
        let recent = shared.uses.iter().filter(|(_, used)| used.read_at >= oldest);
        recent.map(|(part, _)| part.bytes).sum::<u64>() > budget
    }
}

impl Drop for UnsentGuard<'_> {
    fn drop(&mut self) {
        self.all.copied.fetch_sub(self.bytes, Relaxed);
        self.parts.iter().for_each(|part| self.all.shared().remove(*part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_read_version_is_over_the_budget() {
        let (first, second) = (Bytes::from(vec![0; 40 << 20]), Bytes::from(vec![0; 40 << 20]));
        let unsent = UnsentBytes::default();
        let hold = |part: &Bytes| {
            let mut replies = ReplyBytes::default();
            replies.append(part);
            unsent.hold(&replies, 0)
        };

        let (old, same) = (hold(&first), hold(&first));
        assert!(!old.is_over_budget(0), "a part counts once");
        let new = hold(&second);
        assert!(old.is_over_budget(0) && !new.is_over_budget(0));
        assert!(!old.is_over_budget(40 << 20), "both may be in a larger tree");

        let again = hold(&first);
        assert!(!old.is_over_budget(0) && new.is_over_budget(0));
        drop((old, same, again));
        assert!(!new.is_over_budget(0));
    }
}
