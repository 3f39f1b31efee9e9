//! `NameIndex`: a hash table that finds a node's child by name.
//!
//! Invariants:
//! * the cost of finding, adding and removing does not depend on the number of nodes, and a single call moves the
//!   entries of at most one shard;
//! * no result depends on the order of the entries.
//!
//! The names themselves are in the nodes. An entry is a node number and a hash, 4 bytes each. With the stored hash a
//! table can grow without accessing the nodes, which would take a seventh of the time of a create.

use std::hash::Hasher;

use memmap2::{MmapMut, MmapOptions};
use rustc_hash::FxHasher;

use quorate_base::prefetch::prefetch;

/// Number of shards. Each grows separately, so that no create has to wait until millions of entries are moved.
pub(crate) const SHARDS: usize = 1_024;
/// Initial capacity of a shard, as a power of two.
const LEVEL_MIN: usize = 3;
/// Larger shards grow only when they are full: a thousand of them at nearly the same time would delay writes.
const EARLY_LEVEL_MAX: usize = 9;
const ENTRY_BYTES: usize = size_of::<u64>();
/// An empty slot. Its number is that of the root, which has no name.
const EMPTY: Entry = Entry { number: 0, hash: 0 };

/// Size of the pieces that are copied: one page of memory.
const COPIED_BYTES: usize = 4_096;

/// Children by parent and name.
#[derive(Clone, Debug)]
pub(crate) struct NameIndex {
    shards: Vec<Shard>,
    /// Shards grouped by their capacity, as a power of two.
    levels: Vec<ShardTables>,
}

#[derive(Clone, Copy, Debug)]
struct Shard {
    level: u32,
    count: u32,
}

/// The tables of all shards of one size, in huge pages if the system provides them: with millions of nodes, small pages
/// would exceed the processor's TLB, and each lookup would cause a miss.
#[derive(Debug, Default)]
struct ShardTables {
    memory: Option<MmapMut>,
    shard_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    number: u32,
    hash: u32,
}

/// A parent and a name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChildKey<'a> {
    pub parent: u32,
    pub name: &'a [u8],
}

impl ChildKey<'_> {
    fn hash(self) -> u32 {
        let mut hasher = FxHasher::default();
        hasher.write_u32(self.parent);
        hasher.write(self.name);
        let hash = hasher.finish();
        (hash ^ (hash >> 32)) as u32
    }
}

impl NameIndex {
    pub fn new() -> NameIndex {
        NameIndex::with_capacity(0)
    }

    /// Creates an empty table with capacity for about `count` entries, which avoids moving them repeatedly while it
    /// grows.
    pub fn with_capacity(count: usize) -> NameIndex {
        let level = level_for(count / SHARDS);
        let mut levels: Vec<ShardTables> = (0..=level).map(|_| ShardTables::default()).collect();
        levels[level] = ShardTables::new(level, SHARDS);
        NameIndex { shards: vec![Shard { level: level as u32, count: 0 }; SHARDS], levels }
    }

    /// Returns the number of the child with this key; `None` if there is none. `key_of` returns the key of a number.
    pub fn find<'a>(&self, key: ChildKey<'_>, key_of: impl Fn(u32) -> ChildKey<'a>) -> Option<u32> {
        self.find_by(key.hash(), |number| is_same(key_of(number), key))
    }

    /// Prefetches the slot where the search for a key begins, and returns the key's hash.
    pub fn fetch(&self, key: ChildKey<'_>) -> u32 {
        let hash = key.hash();
        let shard = shard_of(hash);
        let level = self.shards[shard].level as usize;
        prefetch(&self.levels[level].table(shard, level)[home(hash, level)]);
        hash
    }

    /// Returns the number of the first entry with this hash, which is very probably the one that `find` would return.
    pub fn find_by_hash(&self, hash: u32) -> Option<u32> {
        self.find_by(hash, |_| true)
    }

    fn find_by(&self, hash: u32, matches: impl Fn(u32) -> bool) -> Option<u32> {
        let shard = shard_of(hash);
        let level = self.shards[shard].level as usize;
        let table = self.levels[level].table(shard, level);
        let mut at = home(hash, level);

        // Linear probing: `slot_count` leaves empty slots in every table, and a search ends at the first one.
        loop {
            let entry = Entry::from_bytes(table[at]);
            if entry == EMPTY {
                return None;
            }
            if entry.hash == hash && matches(entry.number) {
                return Some(entry.number);
            }
            at = (at + 1) & (table.len() - 1);
        }
    }

    /// Adds an entry. The key must not exist yet.
    pub fn insert(&mut self, number: u32, key: ChildKey<'_>) {
        self.add(number, key.hash());
    }

    fn add(&mut self, number: u32, hash: u32) {
        let shard = shard_of(hash);
        let Shard { level, count } = self.shards[shard];
        if self.is_growth_due(level as usize, count as usize) {
            self.resize(shard, level as usize + 1);
        }

        let Shard { level, count } = &mut self.shards[shard];
        *count += 1;
        let level = *level as usize;
        put(self.levels[level].table_mut(shard, level), level, Entry { number, hash });
    }

    /// Returns whether a shard is full, or should follow the many that have grown. Their mapping is in memory already,
    /// and the smaller one stays until its last shard leaves.
    fn is_growth_due(&self, level: usize, count: usize) -> bool {
        count == slot_count(level)
            || level <= EARLY_LEVEL_MAX
                && count > (1 << level) / 2
                && self.levels.get(level + 1).is_some_and(|next| next.shard_count >= SHARDS / 8)
    }

    /// Removes the entry of a number.
    pub fn remove(&mut self, number: u32, key: ChildKey<'_>) {
        self.take_out(number, key.hash());
    }

    fn take_out(&mut self, number: u32, hash: u32) {
        let shard = shard_of(hash);
        let level = self.shards[shard].level as usize;
        let table = self.levels[level].table_mut(shard, level);
        let mask = table.len() - 1;

        let mut at = home(hash, level);
        while Entry::from_bytes(table[at]).number != number {
            if Entry::from_bytes(table[at]) == EMPTY {
                return;
            }
            at = (at + 1) & mask;
        }

        // A search ends at an empty slot, so the gap is closed: the following entries move up, unless that would put
        // them before their home slot.
        let mut next = at;
        loop {
            next = (next + 1) & mask;
            let entry = Entry::from_bytes(table[next]);
            if entry == EMPTY {
                break;
            }
            let from_home = next.wrapping_sub(home(entry.hash, level)) & mask;
            if from_home >= next.wrapping_sub(at) & mask {
                table[at] = table[next];
                at = next;
            }
        }

        table[at] = EMPTY.as_bytes();
        self.shards[shard].count -= 1;
    }

    /// Shrinks a shard that is larger than an index of twice `total_count` entries needs. The total decides, so that
    /// all shards leave their mapping together.
    pub fn shrink(&mut self, shard: usize, total_count: usize) {
        let Shard { level, count } = self.shards[shard];
        let needed = level_for((2 * total_count / SHARDS).max(count as usize));
        if needed < level as usize {
            self.resize(shard, needed);
        }
    }

    /// Moves a shard to a table of the level `next`.
    fn resize(&mut self, shard: usize, next: usize) {
        let level = self.shards[shard].level as usize;
        if self.levels.len() == next {
            self.levels.push(ShardTables::default());
        }
        let [from, to] =
            self.levels.get_disjoint_mut([level, next]).expect("the two levels exist and differ");
        if to.memory.is_none() {
            *to = ShardTables::new(next, 0);
        }

        // The stored hashes give the new slots, so no node is accessed. The old table is left empty, since the shard
        // may return to it.
        let table = to.table_mut(shard, next);
        for entry in from.table_mut(shard, level) {
            let entry = Entry::from_bytes(std::mem::replace(entry, EMPTY.as_bytes()));
            if entry != EMPTY {
                put(table, next, entry);
            }
        }

        self.shards[shard].level = next as u32;
        to.shard_count += 1;
        from.shard_count -= 1;

        // The shards of one size share a mapping, which can be freed only when the last of them has left.
        if from.shard_count == 0 {
            from.memory = None;
        }
    }
}

impl Clone for ShardTables {
    fn clone(&self) -> ShardTables {
        let memory = self.memory.as_ref().map(|memory| {
            let mut copy = map(memory.len());
            let chunks = memory.chunks(COPIED_BYTES).zip(copy.chunks_mut(COPIED_BYTES));
            // The new memory is zeroed. Writing zeros would allocate its pages.
            for (from, to) in chunks.filter(|(from, _)| from.iter().any(|byte| *byte != 0)) {
                to.copy_from_slice(from);
            }
            copy
        });
        ShardTables { memory, shard_count: self.shard_count }
    }
}

/// Maps zeroed memory. Pages are allocated only when they are written, since one shard may be much larger than the
/// others.
fn map(bytes: usize) -> MmapMut {
    let memory = MmapOptions::new().len(bytes).no_reserve_swap().map_anon();
    let memory = memory.expect("the system has memory for the name table");
    // A system without huge pages refuses the advice, and ordinary pages work, too.
    #[cfg(target_os = "linux")]
    drop(memory.advise(memmap2::Advice::HugePage));
    memory
}

impl ShardTables {
    fn new(level: usize, shard_count: usize) -> ShardTables {
        ShardTables { memory: Some(map((SHARDS * ENTRY_BYTES) << level)), shard_count }
    }

    fn table(&self, shard: usize, level: usize) -> &[[u8; ENTRY_BYTES]] {
        let all = self.memory.as_ref().map_or(&[][..], |memory| memory.as_chunks().0);
        &all[shard << level..][..1 << level]
    }

    fn table_mut(&mut self, shard: usize, level: usize) -> &mut [[u8; ENTRY_BYTES]] {
        let all = self.memory.as_mut().map_or(&mut [][..], |memory| memory.as_chunks_mut().0);
        &mut all[shard << level..][..1 << level]
    }
}

impl Entry {
    fn from_bytes(bytes: [u8; ENTRY_BYTES]) -> Entry {
        let packed = u64::from_ne_bytes(bytes);
        Entry { number: packed as u32, hash: (packed >> 32) as u32 }
    }

    fn as_bytes(self) -> [u8; ENTRY_BYTES] {
        (u64::from(self.number) | u64::from(self.hash) << 32).to_ne_bytes()
    }
}

/// Inserts an entry into a table with free slots.
fn put(table: &mut [[u8; ENTRY_BYTES]], level: usize, entry: Entry) {
    let mut at = home(entry.hash, level);
    while Entry::from_bytes(table[at]) != EMPTY {
        at = (at + 1) & (table.len() - 1);
    }
    table[at] = entry.as_bytes();
}

fn is_same(a: ChildKey<'_>, b: ChildKey<'_>) -> bool {
    a.parent == b.parent && a.name == b.name
}

/// Returns the maximum number of entries in a shard. With more, searches for missing names would take many steps.
fn slot_count(level: usize) -> usize {
    (1 << level) / 4 * 3
}

/// Returns the lowest level at which a shard holds `count` entries.
fn level_for(count: usize) -> usize {
    let mut level = LEVEL_MIN;
    while count > slot_count(level) {
        level += 1;
    }
    level
}

fn shard_of(hash: u32) -> usize {
    (hash >> 22) as usize % SHARDS
}

/// Returns the home slot of a hash in a shard's table, at which a search begins. All bits of the hash contribute to it.
fn home(hash: u32, level: usize) -> usize {
    (hash.wrapping_mul(0x9e37_79b9) >> (32 - level)) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn million_names_are_found_during_inserts_and_removals() {
        let names: Vec<String> = (0..1_000_000_u32).map(|at| format!("{at:010}")).collect();
        let key_of = |number: u32| ChildKey { parent: 7, name: names[number as usize - 1].as_bytes() };
        let missing = ChildKey { parent: 8, name: b"0000000001" };
        for mut table in [NameIndex::new(), NameIndex::with_capacity(names.len())] {
            (1..=1_000_000).for_each(|number| table.insert(number, key_of(number)));
            let sizes = table.levels.iter().filter(|level| level.memory.is_some()).count();
            assert_eq!(sizes, 1, "the memory of smaller tables is freed");
            (1..=1_000_000)
                .filter(|number| number % 3 > 0)
                .for_each(|number| table.remove(number, key_of(number)));
            for number in 1..=1_000_000 {
                let expected = (number % 3 == 0).then_some(number);
                assert_eq!(table.find(key_of(number), key_of), expected);
            }
            assert_eq!(table.find(missing, key_of), None);
        }
    }

    #[test]
    fn smaller_mapping_is_freed_soon_after_the_average_shard_is_full() {
        let mut names = NameIndex::new();
        for number in 1..=(SHARDS * slot_count(8) / 20 * 21) as u32 {
            names.insert(number, ChildKey { parent: 7, name: format!("{number:010}").as_bytes() });
        }
        assert!(names.levels[8].memory.is_none());
    }

    #[test]
    fn shards_grow_in_sequence_with_sparse_hashes() {
        let mut names = NameIndex::new();
        let hash_of = |number: u32| ((number / 1_000) << 22) | (number % 1_000);
        (1..5_000).for_each(|number| names.add(number, hash_of(number)));
        for number in 1..5_000 {
            assert_eq!(names.find_by(hash_of(number), |other| other == number), Some(number));
        }
        assert_eq!(names.find_by(hash_of(5_000), |_| true), None);
    }

    #[test]
    fn shard_that_shrinks_and_grows_again_has_no_stale_entries() {
        let mut names = NameIndex::new();
        for _ in 0..2 {
            (1..1_000).for_each(|number| names.add(number, number));
            (1..997).for_each(|number| names.take_out(number, number));
            names.shrink(0, 3);
            assert!(names.levels[LEVEL_MIN + 1..].iter().all(|level| level.memory.is_none()));
            assert!((1..1_000).filter_map(|hash| names.find_by_hash(hash)).eq(997..1_000));
            (997..1_000).for_each(|number| names.take_out(number, number));
        }
    }

    proptest! {
        #[test]
        fn index_behaves_like_a_map_for_any_hashes(changes in prop::collection::vec((1..60_u32, any::<bool>()), 0..400)) {
            // All hashes have their home slots at the end of one small table, so that they collide and wrap around.
            let (level, mut map) = (6, HashMap::new());
            let hashes: Vec<u32> = (0..).filter(|hash| home(*hash, level) > 60).take(7).collect();
            let hash_of = |number: u32| hashes[number as usize % hashes.len()];
            let mut names = NameIndex::with_capacity(SHARDS * slot_count(level));
            for (number, comes) in changes {
                let hash = hash_of(number);
                if comes && map.len() < slot_count(level) && map.insert(number, hash).is_none() {
                    names.add(number, hash);
                } else if !comes {
                    map.remove(&number);
                    names.take_out(number, hash);
                }
                for number in 1..60 {
                    let found = names.find_by(hash_of(number), |other| other == number);
                    prop_assert_eq!(found, map.get(&number).map(|_| number));
                }
            }
        }
    }
}
