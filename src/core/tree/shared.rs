//! Shares the tree between one writer and many readers.
//!
//! Invariants:
//! * a read sees every txn completely or not at all;
//! * other actions in a read's closure, such as registering a watch, are atomic with regard to the writer.
//!
//! See also: the writer, which is the server's event loop (`server::event_loop`).

use std::sync::{Arc, PoisonError, RwLock};

use super::data_tree::Tree;
use super::repack::{Repack, RepackProgress};

/// A handle to the tree. Clones refer to the same tree.
#[derive(Clone, Debug)]
pub struct SharedTree {
    tree: Arc<RwLock<Tree>>,
}

impl SharedTree {
    pub fn new(tree: Tree) -> SharedTree {
        SharedTree { tree: Arc::new(RwLock::new(tree)) }
    }

    /// Reads the tree, in parallel to other readers. The closure must be short, since it blocks the writer.
    #[inline]
    pub fn read<R>(&self, look: impl FnOnce(&Tree) -> R) -> R {
        // A panic of the writer aborts the process, and a panic of a reader leaves the tree unchanged.
        look(&self.tree.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Continues a repack, in any thread. It never waits for the lock: a waiting writer blocks new readers, which
    /// would deadlock a nested read of the event loop.
    pub fn try_repack(&self, repack: &mut Repack) -> RepackProgress {
        self.tree.try_write().map_or(RepackProgress::Pending, |mut tree| repack.step(&mut tree))
    }

    /// Changes the tree, with exclusive access.
    pub fn write<R>(&self, change: impl FnOnce(&mut Tree) -> R) -> R {
        change(&mut self.tree.write().unwrap_or_else(PoisonError::into_inner))
    }
}
