//! Caches the encoded lists of children. The first reader after a change updates a list.
//!
//! Invariants:
//! * a reader gets exactly the children of the node, in the order of `children`, whatever is cached;
//! * a list takes less memory than its nodes, so the cache needs no limit of its own.
//!
//! Visiting a node for its name usually misses the processor's cache. Copying it from the previous list does not.
//!
//! See also: the children themselves (`children`), sending a list without a copy (`proto::reply_bytes`).

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::{BufMut, Bytes};
use rustc_hash::FxHashMap;

use crate::proto::response::Names;
use crate::tree::data_tree::Tree;
use crate::tree::node::Node;

/// Number of children from which their list is cached. The same number of changes without a reader evicts the list, so
/// that it never outlives its parent.
const CACHED_MIN: usize = 64;
/// Maximum number of names that are encoded while the tree is locked: less than a millisecond of work.
const LOCKED_MAX: usize = 8 << 10;

/// The lists by the numbers of their parents. Readers of the tree add them.
#[derive(Debug, Default)]
pub(crate) struct NameCache(Mutex<FxHashMap<u32, CacheEntry>>);

/// The list that was read last, and the changes since.
#[derive(Debug)]
struct CacheEntry {
    list: Arc<LazyList>,
    changes: ChildChanges,
}

/// The numbers of created children, oldest first, and of deleted ones. A number that was reused is in both.
#[derive(Debug, Default)]
struct ChildChanges {
    created: Vec<u32>,
    deleted: Vec<u32>,
}

/// A list that the first of its readers encodes.
#[derive(Debug)]
struct LazyList {
    /// The previous list and the changes since, until this list is encoded.
    source: Mutex<(EncodedList, ChildChanges)>,
    encoded: OnceLock<EncodedList>,
}

#[derive(Clone, Debug, Default)]
struct EncodedList {
    /// The number of the child for each name.
    children: Arc<[u32]>,
    bytes: Bytes,
}

impl Clone for NameCache {
    /// Returns an empty cache.
    fn clone(&self) -> NameCache {
        NameCache::default()
    }
}

impl NameCache {
    #[inline]
    pub(crate) fn on_created(&mut self, parent: u32, child: u32) {
        self.record(parent, |changes| changes.created.push(child));
    }

    #[inline]
    pub(crate) fn on_deleted(&mut self, parent: u32, child: u32) {
        // A child that was created since the last read is not in the list, so its two changes cancel out.
        self.record(parent, |changes| match changes.created.iter().position(|created| *created == child) {
            Some(index) => drop(changes.created.remove(index)),
            None => changes.deleted.push(child),
        });
    }

    #[inline]
    fn record(&mut self, parent: u32, change: impl FnOnce(&mut ChildChanges)) {
        let entries = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = entries.get_mut(&parent) else { return };
        change(&mut entry.changes);
        if entry.changes.count() >= CACHED_MIN {
            entries.remove(&parent);
        }
    }

    /// Returns the current list of a node. `children` is called only without a previous list.
    fn list(&self, parent: u32, children: impl FnOnce() -> Vec<u32>) -> Arc<LazyList> {
        let mut entries = lock(&self.0);
        if let Some(entry) = entries.get(&parent).filter(|entry| entry.changes.count() == 0) {
            return Arc::clone(&entry.list);
        }

        // Only a previous list that is encoded can be updated. Without one, all children count as created, oldest
        // first.
        let previous = entries
            .remove(&parent)
            .and_then(|entry| Some((entry.list.encoded.get()?.clone(), entry.changes)));
        let source = previous.unwrap_or_else(|| {
            let mut created = children();
            created.reverse();
            (EncodedList::default(), ChildChanges { created, deleted: Vec::new() })
        });

        let list = Arc::new(LazyList { source: Mutex::new(source), encoded: OnceLock::new() });
        entries.insert(parent, CacheEntry { list: Arc::clone(&list), changes: ChildChanges::default() });
        list
    }
}

impl ChildChanges {
    fn count(&self) -> usize {
        self.created.len() + self.deleted.len()
    }
}

impl LazyList {
    /// Returns the bytes of the list. `node` finds the children as they were when the list was current.
    fn encode<'a>(&self, node: impl Fn(u32) -> &'a Node) -> Bytes {
        let encoded = self.encoded.get_or_init(|| {
            let (previous, changes) = std::mem::take(&mut *lock(&self.source));
            previous.with(&changes, node)
        });
        encoded.bytes.clone()
    }
}

impl EncodedList {
    /// Returns this list after the changes: the created children first, newest first, and then the remaining ones.
    fn with<'a>(&self, changes: &ChildChanges, node: impl Fn(u32) -> &'a Node) -> EncodedList {
        let count = self.children.len() + changes.created.len() - changes.deleted.len();
        let mut children = Vec::with_capacity(count);
        children.extend(changes.created.iter().rev());
        let mut bytes = Names::encode(count, children.iter().map(|child| node(*child).name_bytes()));

        // The names between two deleted ones are copied in one piece. The list begins with a count of 4 bytes, and each
        // name with a length of 4 bytes.
        let names = self.bytes.get(4..).unwrap_or_default();
        let (mut start, mut end) = (0, 0);
        for child in self.children.iter() {
            let size =
                4 + u32::from_be_bytes(*names[end..].first_chunk().expect("each child has a name")) as usize;
            if changes.deleted.contains(child) {
                bytes.put_slice(&names[start..end]);
                start = end + size;
            } else {
                children.push(*child);
            }
            end += size;
        }
        bytes.put_slice(&names[start..end]);
        EncodedList { children: children.into(), bytes: bytes.into() }
    }
}

impl Tree {
    /// Returns the names of a node's children, in no particular order.
    pub(crate) fn names_of(&self, parent: u32) -> Names {
        let count = self.links.child_count(parent) as usize;
        if count < CACHED_MIN {
            let names = self.links.children(parent).map(|child| self.at(child).name_bytes());
            return Names::Encoded(Names::encode(count, names).into());
        }

        let list = self.name_cache.list(parent, || self.links.children(parent).collect());
        if count <= LOCKED_MAX || list.encoded.get().is_some() {
            return Names::Encoded(list.encode(|child| self.at(child)));
        }

        // The names are read later, from a view that no txn changes. Each reply has its own view, since one in the
        // cache would keep replaced nodes alive.
        let nodes = self.nodes.freeze();
        Names::Deferred(Arc::new(move || {
            list.encode(|child| nodes.at(child).expect("the view has the children"))
        }))
    }
}

/// Locks a mutex. It cannot be poisoned, since a panic aborts the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::StatPersisted;
    use quorate_base::rng::Rng;

    #[test]
    fn updated_list_equals_a_fresh_one() {
        let (mut tree, mut rng) = (Tree::new(), Rng::new(1));
        let root = tree.find("/").expect("the root");
        let mut cached_count = 0;
        for step in 0..20_000 {
            // Few names of different lengths, so that names and numbers are reused, and the list shrinks below the minimum.
            let number = rng.below(135) as usize;
            let path = format!("/{number}{}", "x".repeat(number % 7));
            match tree.find(&path) {
                Some(node) => tree.remove(&path, node),
                None => {
                    let acl = tree.acls.acquire(&[]);
                    tree.insert_at(&path, acl, None, &StatPersisted::default());
                }
            }

            if rng.below(if step % 2_000 < 1_000 { 5 } else { 150 }) == 0 {
                cached_count += usize::from(lock(&tree.name_cache.0).contains_key(&root));
                let expected: Vec<&str> = tree.node_at(root).children().collect();
                assert_eq!(tree.names_of(root), Names::of(&expected), "step {step}");
            }
        }
        assert!(cached_count > 1_000, "only {cached_count} reads had a previous list");
    }
}
