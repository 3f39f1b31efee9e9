//! Discards all watches at once, when a server loses its leader. Removing millions of them one by one would compete
//! with the clients that register them again.
//!
//! Invariants:
//! * a connection whose watches are discarded sends nothing more. A later zxid in a reply would make its client skip
//!   the missed events when it restores its watches.

use std::sync::atomic::Ordering;

use super::{QueueState, Watcher, Watches, lock};

impl Watches {
    /// Replaces the table by an empty one. The connections that had watches must be closed, and their tasks free the old
    /// table in [`Watches::remove_portion`]. The caller holds the tree's write lock, so that no watch is registered.
    pub fn discard_all(&self) {
        // Held to the end, so that no connection closes before the shards that it must free are listed.
        let watchers = lock(&self.watchers);
        let mut has_watches = false;
        for watcher in watchers.values() {
            let mut state = watcher.lock();
            if !state.registered.is_empty() {
                (state.phase, state.data_count) = (QueueState::Closed, 0);
                watcher.is_discarded.store(true, Ordering::Release);
                has_watches = true;
            }
        }
        if !has_watches {
            return;
        }

        for index in 0..self.shards.len() {
            self.change(index, |shard| lock(&self.discarded).push(std::mem::take(shard)));
        }
        self.recursive_count.store(0, Ordering::Relaxed);
    }

    /// Frees one discarded shard, outside the lock. Returns `false` if there was none.
    pub(super) fn free_discarded_shard(&self) -> bool {
        let shard = lock(&self.discarded).pop();
        shard.is_some()
    }
}

impl Watcher {
    /// Returns whether [`Watches::discard_all`] has dropped watches of this connection.
    #[inline]
    pub fn is_discarded(&self) -> bool {
        self.is_discarded.load(Ordering::Acquire)
    }
}
