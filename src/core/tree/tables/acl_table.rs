//! `AclTable`: stores each distinct ACL once, by number.
//!
//! Invariants:
//! * equal lists have the same number, and an unused list is removed;
//! * an id used in snapshots is never reused for another list.
//!
//! See also: checking permissions (`acl`).

use std::sync::{Arc, LazyLock};

use rustc_hash::FxHashMap;

use super::slots::{Frozen, Slots};
use crate::proto::{Acl, Id};

/// The number of the open ACL, `world:anyone` with all permissions. It has the id -1 in snapshots, and is not in their
/// table.
pub(crate) const OPEN: u32 = 0;
/// The id of the open ACL in snapshots.
pub(crate) const OPEN_ID: i64 = -1;

static OPEN_LIST: LazyLock<Arc<[Acl]>> = LazyLock::new(|| Acl::open().into());
/// Replaces a list that is missing in a snapshot of Apache ZooKeeper. It grants no permission, and every server accepts
/// its schemes. The second entry tells it from the ACL of a node that a user has closed.
static LOST_LIST: LazyLock<Arc<[Acl]>> = LazyLock::new(|| {
    Arc::new([Id::new("world", "anyone"), Id::new("ip", "0.0.0.0")].map(|id| Acl { perms: 0, id }))
});

/// Returns whether `acl` only stands in for one that is lost.
pub fn is_lost_acl(acl: &[Acl]) -> bool {
    *acl == **LOST_LIST
}

#[derive(Clone, Debug)]
pub(crate) struct AclTable {
    entries: Slots<Entry>,
    /// Number of nodes that use each number.
    uses: Vec<u32>,
    by_list: FxHashMap<Arc<[Acl]>, u32>,
    by_pending_id: FxHashMap<i64, u32>,
    /// Number of entries that are lost.
    lost_count: usize,
    /// The highest id ever used.
    last_id: i64,
}

/// An ACL, and its id in snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub id: i64,
    /// The list. `None` if a node of a fuzzy snapshot has this id, but the table does not: a replayed txn will set the
    /// node's list.
    pub list: Option<Arc<[Acl]>>,
}

impl Entry {
    pub fn effective_list(&self) -> &Arc<[Acl]> {
        self.list.as_ref().unwrap_or(&LOST_LIST)
    }

    /// Returns whether the list is missing, or was missing in an earlier snapshot.
    pub fn is_lost(&self) -> bool {
        is_lost_acl(self.effective_list())
    }
}

impl AclTable {
    /// Creates a table with only the open ACL.
    pub fn new() -> AclTable {
        let mut entries = Slots::new();
        entries.insert(Entry { id: OPEN_ID, list: Some(OPEN_LIST.clone()) });
        // The table itself counts as a user of the open ACL, so that it is never removed.
        AclTable {
            entries,
            uses: vec![1],
            by_list: FxHashMap::default(),
            by_pending_id: FxHashMap::default(),
            lost_count: 0,
            last_id: 0,
        }
    }

    /// Returns the number of a list for an additional node. An empty list is the open ACL, since both allow everything.
    pub fn acquire(&mut self, list: &[Acl]) -> u32 {
        let known = if list.is_empty() { Some(OPEN) } else { self.by_list.get(list).copied() };
        let number = known.unwrap_or_else(|| {
            self.last_id += 1;
            self.insert(self.last_id, Some(list.into()))
        });
        self.acquire_number(number)
    }

    /// Returns the list, shared with the nodes that already have it.
    pub fn share(&self, list: &[Acl]) -> Arc<[Acl]> {
        self.by_list.get_key_value(list).map_or_else(|| list.into(), |(shared, _)| Arc::clone(shared))
    }

    /// Releases a number that a node no longer uses.
    pub fn release(&mut self, number: u32) {
        let uses = &mut self.uses[number as usize];
        *uses -= 1;
        if *uses > 0 {
            return;
        }

        let Some(entry) = self.entries.remove(number) else {
            return;
        };
        self.lost_count -= usize::from(entry.is_lost());
        match entry.list {
            // Two ids of a snapshot may have equal lists, and the index contains only one of them.
            Some(list) => {
                if self.by_list.get(&list) == Some(&number) {
                    self.by_list.remove(&list);
                }
            }
            None => {
                self.by_pending_id.remove(&entry.id);
            }
        }
    }

    /// Adds an entry of a snapshot's table, not used by any node yet.
    pub fn load(&mut self, id: i64, list: &[Acl]) -> u32 {
        self.last_id = self.last_id.max(id);
        self.insert(id, Some(list.into()))
    }

    /// Returns the number of an id that is missing in the snapshot's table, for an additional node.
    pub fn acquire_pending(&mut self, id: i64) -> u32 {
        let number = match self.by_pending_id.get(&id) {
            Some(number) => *number,
            None => {
                self.last_id = self.last_id.max(id);
                let number = self.insert(id, None);
                self.by_pending_id.insert(id, number);
                number
            }
        };
        self.acquire_number(number)
    }

    /// Counts an additional node for a number, and returns it.
    pub fn acquire_number(&mut self, number: u32) -> u32 {
        self.uses[number as usize] += 1;
        number
    }

    /// Removes the unused lists after a snapshot was loaded.
    pub fn forget_unused(&mut self, numbers: impl Iterator<Item = u32>) {
        for number in numbers {
            if self.uses[number as usize] == 0 {
                // `release` removes a list when it takes away the last use.
                self.uses[number as usize] = 1;
                self.release(number);
            }
        }
    }

    /// Returns the list of a number.
    pub fn list(&self, number: u32) -> &Arc<[Acl]> {
        self.entries.at(number).expect("a node uses this number").effective_list()
    }

    pub fn has_lost(&self) -> bool {
        self.lost_count > 0
    }

    /// Returns the number of lists that are still missing.
    pub fn pending_count(&self) -> usize {
        self.by_pending_id.len()
    }

    /// Returns an immutable view of all lists.
    pub fn freeze(&self) -> Frozen<Entry> {
        self.entries.freeze()
    }

    fn insert(&mut self, id: i64, list: Option<Arc<[Acl]>>) -> u32 {
        let entry = Entry { id, list: list.clone() };
        self.lost_count += usize::from(entry.is_lost());
        let number = self.entries.insert(entry);
        if self.uses.len() <= number as usize {
            self.uses.resize(number as usize + 1, 0);
        }
        self.uses[number as usize] = 0;
        if let Some(list) = list {
            self.by_list.entry(list).or_insert(number);
        }
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(perms: i32) -> Vec<Acl> {
        vec![Acl { perms, id: Id::new("world", "anyone") }]
    }

    fn ids(acls: &AclTable) -> Vec<i64> {
        acls.freeze().iter().map(|(_, entry)| entry.id).collect()
    }

    #[test]
    fn equal_acls_share_a_reference_counted_id() {
        let mut acls = AclTable::new();
        let read = acls.acquire(&list(1));
        assert_eq!((acls.acquire(&list(1)), acls.acquire(&[])), (read, OPEN));
        let write = acls.acquire(&list(2));
        assert_eq!(ids(&acls), [OPEN_ID, 1, 2]);
        acls.release(read);
        acls.release(read);
        assert_eq!(ids(&acls), [OPEN_ID, 2]);
        // The number is reused, the id is not.
        assert_eq!((acls.acquire(&list(4)), acls.list(write).to_vec()), (read, list(2)));
        assert_eq!(ids(&acls), [OPEN_ID, 3, 2]);
    }

    #[test]
    fn pending_acl_id_denies_access_until_released() {
        let mut acls = AclTable::new();
        let number = acls.acquire_pending(8);
        assert_eq!((acls.acquire_pending(8), acls.pending_count()), (number, 1));
        assert_eq!(acls.list(number)[0].perms, 0);
        acls.release(number);
        acls.release(number);
        assert_eq!(acls.pending_count(), 0);
        acls.acquire(&list(1));
        assert_eq!(ids(&acls), [OPEN_ID, 9]);
    }
}
