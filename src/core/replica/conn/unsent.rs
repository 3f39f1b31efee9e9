//! The budget for replies that wait for slow clients, for the whole server.
//!
//! Invariants:
//! * no client is refused or delayed for the sake of another: over the budget, each prepares fewer replies in advance;
//! * shared data and lists count once, however many replies refer to them, and against a budget of their own.
//!
//! See also: the limits of one connection (`conn`).

use std::collections::hash_map::Entry;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rustc_hash::FxHashMap;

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
    /// The number of references to each part, by its address and size.
    references: FxHashMap<(usize, usize), usize>,
    bytes: u64,
}

/// Counts against the budget until it is dropped.
#[derive(Debug)]
pub struct UnsentGuard<'a> {
    all: &'a UnsentBytes,
    bytes: usize,
    replies: &'a ReplyBytes,
}

impl UnsentBytes {
    /// Counts `replies`, and `pending_bytes` for the requests behind them.
    pub fn hold<'a>(&'a self, replies: &'a ReplyBytes, pending_bytes: usize) -> UnsentGuard<'a> {
        let bytes = replies.own.bytes.capacity() + pending_bytes;
        self.copied.fetch_add(bytes, Relaxed);
        replies.shared_parts().for_each(|part| self.shared().add(part));
        UnsentGuard { all: self, bytes, replies }
    }

    /// Returns the size without the shared parts.
    pub fn total(&self) -> usize {
        self.copied.load(Relaxed)
    }

    /// Returns whether replies keep too many versions of large data and lists. What exceeds the size of the tree cannot be
    /// in it any more.
    pub fn has_too_many_versions(&self, tree_bytes: u64) -> bool {
        self.shared().bytes > tree_bytes + OUTDATED_BYTES_MAX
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
    fn add(&mut self, part: &Bytes) {
        let references = self.references.entry((part.as_ptr().addr(), part.len())).or_default();
        if *references == 0 {
            self.bytes += part.len() as u64;
        }
        *references += 1;
    }

    fn remove(&mut self, part: &Bytes) {
        let Entry::Occupied(mut references) = self.references.entry((part.as_ptr().addr(), part.len()))
        else {
            unreachable!("a guard removes only the parts that it has added")
        };
        *references.get_mut() -= 1;
        if *references.get() == 0 {
            references.remove();
            self.bytes -= part.len() as u64;
        }
    }
}

impl Drop for UnsentGuard<'_> {
    fn drop(&mut self) {
        self.all.copied.fetch_sub(self.bytes, Relaxed);
        self.replies.shared_parts().for_each(|part| self.all.shared().remove(part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_part_counts_once_until_its_last_reply_is_sent() {
        let reply = |part: &Bytes| {
            let mut replies = ReplyBytes::default();
            replies.append(part);
            replies
        };
        let (old, new) = (Bytes::from(vec![0; 40 << 20]), Bytes::from(vec![0; 40 << 20]));
        let (unsent, replies) = (UnsentBytes::default(), [reply(&old), reply(&old), reply(&new)]);

        let (first, second) = (unsent.hold(&replies[0], 0), unsent.hold(&replies[1], 0));
        assert!(!unsent.has_too_many_versions(0));
        let _third = unsent.hold(&replies[2], 0);
        assert!(unsent.has_too_many_versions(0) && !unsent.has_too_many_versions(40 << 20));

        drop(first);
        assert!(unsent.has_too_many_versions(0));
        drop(second);
        assert!(!unsent.has_too_many_versions(0));
    }
}
