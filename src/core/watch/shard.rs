//! A part of the table of watches: the connections that watch each of its paths.
//!
//! Invariants:
//! * a path is stored once for each kind of watch, however many connections have it;
//! * a connection refers to an entry by its number, which may be reused once the entry has no watchers.
//!
//! See also: locks, and the paths affected by a change (`watch`).

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;

use super::slab::Slab;
use super::{WatchKind, Watcher};

/// Maximum number of watchers of a path that are searched one by one.
const FEW_MAX: usize = 16;
/// Capacity of a shard's index up to which it is not worth shrinking: a few KiB.
const INDEX_KEPT_MAX: usize = 1024;

/// A path with its hash, which is the same for all kinds of watches.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashedPath<'a> {
    pub(super) path: &'a str,
    pub(super) hash: u64,
}

impl HashedPath<'_> {
    pub(super) fn new(path: &str) -> HashedPath<'_> {
        HashedPath { path, hash: FxBuildHasher.hash_one(path) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Shard {
    /// The numbers of the used `entries`.
    by_path: HashTable<u32>,
    entries: Slab<Entry>,
    /// Paths with a data watch of any kind.
    pub(super) data_paths: usize,
    /// Pairs of such a path and a connection.
    pub(super) data_watches: usize,
}

/// The watches of one kind on one path.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) path: Box<str>,
    pub(super) kind: WatchKind,
    pub(super) watchers: WatcherSet,
}

impl Shard {
    /// Returns the number of entries.
    pub(super) fn count(&self) -> usize {
        self.by_path.len()
    }

    /// Returns the entry with this number, unless it is free.
    pub(super) fn entry(&self, number: u32) -> Option<&Entry> {
        self.entries.at(number)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_path.iter().filter_map(|number| self.entry(*number))
    }

    /// Returns the entry of a path, and its number.
    pub(super) fn find(&self, key: HashedPath<'_>, kind: WatchKind) -> Option<(u32, &Entry)> {
        self.entries_of(key).find(|(_, entry)| entry.kind == kind)
    }

    fn entries_of(&self, key: HashedPath<'_>) -> impl Iterator<Item = (u32, &Entry)> {
        let candidates = self.by_path.iter_hash(key.hash);
        let entries = candidates.filter_map(|number| Some((*number, self.entry(*number)?)));
        entries.filter(move |(_, entry)| *entry.path == *key.path)
    }

    /// Returns the entries of a path's data watches.
    fn data_entries(&self, key: HashedPath<'_>) -> impl Iterator<Item = &Entry> {
        self.entries_of(key).map(|(_, entry)| entry).filter(|entry| entry.kind.is_data())
    }

    fn has_data_watch(&self, key: HashedPath<'_>) -> bool {
        self.data_entries(key).next().is_some()
    }

    /// Returns whether a connection has a data watch of any kind on a path.
    fn watches_data(&self, key: HashedPath<'_>, watcher: &Watcher) -> bool {
        self.data_entries(key).any(|entry| entry.watchers.contains(watcher))
    }

    /// Adds a watch, and returns the number of its entry; `None` if the connection has that watch already.
    pub(super) fn insert(
        &mut self,
        key: HashedPath<'_>,
        kind: WatchKind,
        watcher: &Arc<Watcher>,
    ) -> Option<u32> {
        // The path is searched only once: after an election, clients register millions of watches.
        let (mut found, mut has_data_watch) = (None, false);
        for (number, entry) in self.entries_of(key) {
            let is_listed = entry.watchers.contains(watcher);
            if entry.kind == kind {
                if is_listed {
                    return None;
                }
                found = Some(number);
            }
            has_data_watch |= is_listed && entry.kind.is_data();
        }

        // As in ZooKeeper, several kinds of data watches of one connection on one path count once.
        self.data_watches += usize::from(kind.is_data() && !has_data_watch);
        let number = found.unwrap_or_else(|| self.add_entry(key, kind));
        self.entries.at_mut(number).expect("the entry is used").watchers.insert(watcher);
        Some(number)
    }

    fn add_entry(&mut self, key: HashedPath<'_>, kind: WatchKind) -> u32 {
        self.data_paths += usize::from(kind.is_data() && !self.has_data_watch(key));
        let number =
            self.entries.insert(Entry { path: key.path.into(), kind, watchers: WatcherSet::default() });
        self.by_path.insert_unique(key.hash, number, path_hash_in(&self.entries));
        number
    }

    /// Removes a connection from an entry. Does nothing unless it is there.
    pub(super) fn remove(&mut self, number: u32, watcher: &Watcher) {
        let Some(entry) = self.entries.at_mut(number) else { return };
        if !entry.watchers.remove(watcher) {
            return;
        }

        let entry = self.entry(number).expect("the entry was found above");
        let (key, is_unused) = (HashedPath::new(&entry.path), entry.watchers.iter().next().is_none());
        self.data_watches -= usize::from(entry.kind.is_data() && !self.watches_data(key, watcher));
        if is_unused {
            self.take(number);
        }
    }

    /// Removes a used entry with all of its watchers.
    pub(super) fn take(&mut self, number: u32) -> WatcherSet {
        let Entry { path, kind, watchers } = self.entries.remove(number).expect("the entry is used");
        let key = HashedPath::new(&path);
        self.by_path
            .find_entry(key.hash, |other| *other == number)
            .expect("a used entry is indexed")
            .remove();

        // The path and its connections still count if they have another kind of data watch.
        if kind.is_data() {
            self.data_paths -= usize::from(!self.has_data_watch(key));
            self.data_watches -= watchers.iter().filter(|watcher| !self.watches_data(key, watcher)).count();
        }
        watchers
    }

    /// Frees most of an index that is nearly empty.
    pub(super) fn shrink_if_sparse(&mut self) {
        if self.by_path.capacity() > INDEX_KEPT_MAX.max(8 * self.count()) {
            self.by_path.shrink_to(2 * self.count(), path_hash_in(&self.entries));
        }
    }

    /// Returns the numbers of allocated slots for entries, and in the index.
    #[cfg(test)]
    pub(super) fn capacities(&self) -> [usize; 2] {
        [self.entries.capacity(), self.by_path.capacity()]
    }
}

/// Returns the function by which the index finds the hash of an entry.
fn path_hash_in(entries: &Slab<Entry>) -> impl Fn(&u32) -> u64 {
    |number| entries.at(*number).map_or(0, |entry| HashedPath::new(&entry.path).hash)
}

/// A set of connections in no particular order. Most paths have few, which cost only their pointers.
#[derive(Debug)]
pub(super) enum WatcherSet {
    Few(Box<[Arc<Watcher>]>),
    Many(Box<HashTable<Arc<Watcher>>>),
}

impl Default for WatcherSet {
    fn default() -> WatcherSet {
        WatcherSet::Few(Box::default())
    }
}

impl WatcherSet {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Watcher>> {
        let (few, many) = match self {
            WatcherSet::Few(few) => (&few[..], None),
            WatcherSet::Many(many) => (&[][..], Some(many.iter())),
        };
        few.iter().chain(many.into_iter().flatten())
    }

    pub(super) fn contains(&self, watcher: &Watcher) -> bool {
        match self {
            WatcherSet::Few(few) => few.iter().any(is(watcher)),
            WatcherSet::Many(many) => many.find(hash_of(watcher), is(watcher)).is_some(),
        }
    }

    /// Adds a connection that is not in the set.
    fn insert(&mut self, watcher: &Arc<Watcher>) {
        match self {
            WatcherSet::Few(few) if few.len() < FEW_MAX => {
                *few = std::mem::take(few).into_iter().chain([Arc::clone(watcher)]).collect();
            }
            WatcherSet::Few(few) => {
                let few = std::mem::take(few);
                *self = WatcherSet::Many(Box::default());
                few.iter().chain([watcher]).for_each(|watcher| self.insert(watcher));
            }
            WatcherSet::Many(many) => {
                many.insert_unique(hash_of(watcher), Arc::clone(watcher), |other| hash_of(other));
            }
        }
    }

    /// Removes a connection. Returns `false` if it was not in the set.
    fn remove(&mut self, watcher: &Watcher) -> bool {
        match self {
            WatcherSet::Few(few) => {
                let Some(index) = few.iter().position(is(watcher)) else { return false };
                let mut others = std::mem::take(few).into_vec();
                others.swap_remove(index);
                *few = others.into_boxed_slice();
                true
            }
            WatcherSet::Many(many) => {
                many.find_entry(hash_of(watcher), is(watcher)).map(|entry| entry.remove()).is_ok()
            }
        }
    }
}

/// Returns a test for this watcher. It compares addresses, so that a search reads no other watcher's memory.
fn is(watcher: &Watcher) -> impl Fn(&Arc<Watcher>) -> bool {
    move |other| std::ptr::eq(&raw const **other, watcher)
}

fn hash_of(watcher: &Watcher) -> u64 {
    FxBuildHasher.hash_one(watcher.conn)
}
