//! The encoded lists of children, kept for the next reader until a child is created or deleted.
//!
//! Invariants:
//! * a cached list has exactly the children of its node;
//! * a list takes less memory than its nodes, so the cache needs no limit of its own.
//!
//! See also: the children themselves (`children`), sending a list without a copy (`proto::reply_bytes`).

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::data_tree::Tree;
use crate::proto::response::Names;

/// Number of children from which their list is cached.
const CACHED_MIN: usize = 64;
/// Maximum number of names that are encoded while the tree is locked: less than a millisecond of work.
const LOCKED_MAX: usize = 8 << 10;

/// The lists by the numbers of their parents. Readers of the tree add them.
#[derive(Debug, Default)]
pub(super) struct NameCache(Mutex<FxHashMap<u32, Arc<CachedNames>>>);

#[derive(Debug, Default)]
struct CachedNames {
    /// The numbers of the children, for a list that is encoded without the tree's lock.
    children: OnceLock<Vec<u32>>,
    encoded: OnceLock<Bytes>,
}

impl Clone for NameCache {
    /// Returns an empty cache.
    fn clone(&self) -> NameCache {
        NameCache::default()
    }
}

impl NameCache {
    /// Drops the list of a node whose children change.
    #[inline]
    pub(super) fn invalidate(&mut self, parent: u32) {
        let lists = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !lists.is_empty() {
            lists.remove(&parent);
        }
    }
}

impl Tree {
    /// Returns the names of a node's children, in no particular order.
    pub(super) fn names_of(&self, parent: u32) -> Names {
        let count = self.links.child_count(parent) as usize;
        let encode =
            || Names::encode(count, self.links.children(parent).map(|child| self.at(child).name_bytes()));
        if count < CACHED_MIN {
            return Names::Encoded(encode());
        }

        let mut lists = self.name_cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = Arc::clone(lists.entry(parent).or_default());
        drop(lists);
        if count <= LOCKED_MAX || cached.encoded.get().is_some() {
            return Names::Encoded(cached.encoded.get_or_init(encode).clone());
        }

        // Following the links is a small part of the work. The names are read later, from a view that no txn changes. Each
        // reply has its own view, since one in the cache would keep replaced nodes alive.
        cached.children.get_or_init(|| self.links.children(parent).collect());
        let nodes = self.nodes.freeze();
        Names::Deferred(Arc::new(move || {
            let children = cached.children.get().into_iter().flatten();
            let names =
                children.map(|child| nodes.at(*child).expect("the view has the children").name_bytes());
            cached.encoded.get_or_init(|| Names::encode(count, names)).clone()
        }))
    }
}
