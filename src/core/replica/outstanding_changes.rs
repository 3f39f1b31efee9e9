//! Proposed changes that are not applied yet, as later requests must see them.
//!
//! Invariants:
//! * a failed request leaves no changes, however far it came;
//! * nothing depends on the order of the records;
//! * a record is freed once the last txn that wrote it is applied, since the tree then has the same state.
//!
//! See also: checks of requests (`prepare`), pending requests of clients (`clients`).

mod tenants;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hasher;
use std::sync::Arc;

use hashbrown::HashTable;
use rustc_hash::FxHasher;

use self::tenants::PendingTenants;
use crate::proto::record::DerivedStat;
use crate::proto::{Acl, Stat, StatPersisted};
use crate::tree::digest::NodeChecksums;
use crate::tree::{NodeIndex, NodeKind, NodeLocation, NodeRef, Tree, listed_bytes};
use quorate_base::path::parent_of;
use quorate_base::{SessionId, Zxid};

/// Capacity for the next path that a free record keeps.
const PATH_BYTES_KEPT: usize = 128;

/// A node after the outstanding changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The checksums. A request updates `prefix` with the data. [`PendingView::put`] updates `part`, the node's part of
    /// the digest, which is 0 for a new node.
    pub sums: NodeChecksums,
    pub acl: Arc<[Acl]>,
    pub stat: StatPersisted,
    /// Size of the data in bytes; 0 for null.
    pub data_bytes: u32,
    pub children: u32,
    /// The position in the tree; `None` if the first outstanding change created the node, even if it was applied since.
    pub place: Option<NodeIndex>,
}

/// The changes of all outstanding proposals, and of the request that is being prepared.
#[derive(Debug, Default)]
pub struct OutstandingChanges {
    records: Vec<ChangeRecord>,
    /// Indexes of the used `records`, by path.
    by_path: HashTable<usize>,
    /// Indexes of the free `records`.
    free: Vec<usize>,
    /// The proposal and the record of each write, oldest first.
    written: VecDeque<(Zxid, usize)>,
    /// The records of ephemeral nodes by owner, so that closing a session does not visit those of others.
    by_owner: BTreeMap<SessionId, OwnedRecords>,
    digest: u64,
    /// Records that the current request replaced, oldest first; `None` where there was none.
    undo_log: Vec<(usize, Option<PendingChange>)>,
    /// The digest before that request.
    digest_before: u64,
    tenants: PendingTenants,
}

/// The outstanding change of a path. A free record keeps the memory of its path.
#[derive(Debug, Default)]
struct ChangeRecord {
    path: String,
    hash: u64,
    /// `None` if the record is free.
    written: Option<PendingChange>,
}

/// The records of one session's ephemeral nodes.
#[derive(Debug, Default)]
struct OwnedRecords {
    indexes: BTreeSet<usize>,
    list_bytes: usize,
}

#[derive(Debug)]
struct PendingChange {
    /// The last proposal that wrote the path.
    zxid: Zxid,
    /// `None` if that proposal deletes the node.
    node: Option<NodeState>,
}

impl PendingChange {
    /// Returns the session that owns the node, if it is ephemeral.
    fn owner(&self) -> Option<SessionId> {
        match self.node.as_ref()?.kind() {
            NodeKind::Ephemeral(session) => Some(session),
            NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl(_) => None,
        }
    }
}

/// The view of one request: the tree, the outstanding changes, and the request's own changes so far.
#[derive(Debug)]
pub struct PendingView<'a> {
    tree: &'a Tree,
    in_flight: &'a mut OutstandingChanges,
    zxid: Zxid,
}

impl OutstandingChanges {
    /// Creates the state without outstanding changes.
    pub fn new(tree: &Tree) -> OutstandingChanges {
        OutstandingChanges { digest: tree.digest(), ..OutstandingChanges::default() }
    }

    /// Returns a view for the next request, which gets this zxid.
    pub fn view<'a>(&'a mut self, tree: &'a Tree, zxid: Zxid) -> PendingView<'a> {
        self.commit();
        PendingView { tree, in_flight: self, zxid }
    }

    /// Keeps the changes of the last request, which is proposed.
    pub fn commit(&mut self) {
        self.undo_log.clear();
        self.digest_before = self.digest;
        self.tenants.commit();
    }

    /// Undoes the changes of the last request.
    pub fn rollback(&mut self) {
        // Newest first, since the request may have written a path several times.
        while let Some((index, written)) = self.undo_log.pop() {
            self.written.pop_back();
            match written {
                Some(_) => drop(self.replace(index, written)),
                None => self.free_record(index),
            }
        }
        self.digest = self.digest_before;
        self.tenants.rollback();
    }

    /// Frees the records whose last txn is applied.
    pub fn applied(&mut self, zxid: Zxid) {
        while let Some((_, index)) = self.written.pop_front_if(|(proposed, _)| *proposed <= zxid) {
            // If a proposal wrote a record twice, it is already free the second time.
            if self.records[index].written.as_ref().is_some_and(|written| written.zxid <= zxid) {
                self.free_record(index);
            }
        }
    }

    /// Frees the memory of the records, unless one is in use.
    pub fn shrink_if_empty(&mut self) {
        if self.written.is_empty() && self.undo_log.is_empty() {
            (self.records, self.by_path, self.free, self.written) = Default::default();
        }
    }

    /// Returns the digest of the tree after all outstanding changes.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Adds `delta` to the digest, as the overwriting of a corrupt node does.
    pub fn shift_digest(&mut self, delta: u64) {
        self.digest = self.digest.wrapping_add(delta);
        self.digest_before = self.digest_before.wrapping_add(delta);
    }

    /// Returns the outstanding state of a path: `Some(None)` if it will be deleted.
    fn get(&self, path: &str) -> Option<Option<&NodeState>> {
        let index = self.find(hash_of(path), path)?;
        self.records[index].written.as_ref().map(|written| written.node.as_ref())
    }

    /// Records a change of the current request, and the replaced one for [`OutstandingChanges::rollback`].
    fn write(&mut self, zxid: Zxid, path: &str, node: Option<NodeState>) {
        let hash = hash_of(path);
        let index = self.find(hash, path).unwrap_or_else(|| self.add(hash, path));
        let replaced = self.replace(index, Some(PendingChange { zxid, node }));
        self.written.push_back((zxid, index));
        self.undo_log.push((index, replaced));
    }

    /// Replaces the change of a record, and moves the record to its new owner.
    fn replace(&mut self, index: usize, change: Option<PendingChange>) -> Option<PendingChange> {
        let record = &mut self.records[index];
        let owner = |change: &Option<PendingChange>| change.as_ref()?.owner();

        if let Some(session) = owner(&record.written) {
            let owned = self.by_owner.get_mut(&session).expect("the record is listed under its owner");
            owned.indexes.remove(&index);
            owned.list_bytes -= listed_bytes(&record.path);
            if owned.indexes.is_empty() {
                self.by_owner.remove(&session);
            }
        }

        if let Some(session) = owner(&change) {
            let owned = self.by_owner.entry(session).or_default();
            owned.indexes.insert(index);
            owned.list_bytes += listed_bytes(&record.path);
        }
        std::mem::replace(&mut record.written, change)
    }

    fn find(&self, hash: u64, path: &str) -> Option<usize> {
        self.by_path.find(hash, |index| self.records[*index].path == path).copied()
    }

    fn add(&mut self, hash: u64, path: &str) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.records.push(ChangeRecord::default());
            self.records.len() - 1
        });

        let record = &mut self.records[index];
        record.path.push_str(path);
        record.hash = hash;
        let records = &self.records;
        self.by_path.insert_unique(hash, index, |index| records[*index].hash);
        index
    }

    fn free_record(&mut self, index: usize) {
        self.replace(index, None);
        let record = &mut self.records[index];
        record.path.clear();
        record.path.shrink_to(PATH_BYTES_KEPT);
        if let Ok(entry) = self.by_path.find_entry(record.hash, |other| *other == index) {
            entry.remove();
        }
        self.free.push(index);
    }
}

fn hash_of(path: &str) -> u64 {
    let mut hasher = FxHasher::default();
    hasher.write(path.as_bytes());
    hasher.finish()
}

impl PendingView<'_> {
    /// Returns a node after the outstanding changes.
    pub fn node(&self, path: &str) -> Option<NodeState> {
        self.node_seen(path, None)
    }

    /// Like `node`, but uses the node's location in the tree if that is known.
    pub fn node_seen(&self, path: &str, lookup: Option<NodeLocation>) -> Option<NodeState> {
        match self.in_flight.get(path) {
            Some(node) => node.cloned(),
            None => self.tree.node_seen(path, lookup).map(|node| NodeState::of(path, node)),
        }
    }

    /// Returns whether there will be a node at this path, whose parent is `parent`.
    pub fn has_child(&self, parent: &NodeState, path: &str) -> bool {
        match self.in_flight.get(path) {
            Some(node) => node.is_some(),
            None => match parent.place {
                Some(index) => self.tree.has_child(index, path),
                // The parent was new when it was first written, and may be in the tree since, with children.
                None => self.tree.node(path).is_some(),
            },
        }
    }

    /// Returns the number of records that [`PendingView::outstanding_by_parent`] searches.
    pub fn outstanding_count(&self) -> usize {
        self.in_flight.written.len()
    }

    /// Returns the nodes that outstanding changes create or change, and whose paths begin with `prefix`, by their
    /// parent.
    pub fn outstanding_by_parent(&self, prefix: &str) -> BTreeMap<String, Vec<String>> {
        let mut by_parent: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (_, index) in &self.in_flight.written {
            let ChangeRecord { path, written, .. } = &self.in_flight.records[*index];
            if path.starts_with(prefix) && written.as_ref().is_some_and(|written| written.node.is_some()) {
                by_parent.entry(parent_of(path).to_owned()).or_default().push(path.clone());
            }
        }
        by_parent
    }

    /// Returns the tree without the outstanding changes.
    pub fn tree(&self) -> &Tree {
        self.tree
    }

    /// Stores a node that the request has created or changed. A changed node is based on [`PendingView::node`].
    pub fn put(&mut self, path: &str, mut node: NodeState) {
        // `node` still has its old part of the digest, which is replaced by the part for its new stat and data.
        let sums = node.sums.with(path, &node.stat);
        let digest = &mut self.in_flight.digest;
        *digest = digest.wrapping_sub(u64::from(node.sums.part)).wrapping_add(u64::from(sums.part));
        node.sums = sums;
        self.in_flight.write(self.zxid, path, Some(node));
    }

    /// Removes a node, and returns the size of its data.
    pub fn remove(&mut self, path: &str) -> u32 {
        // The digest is a sum, from which the node's part is subtracted.
        let (part, data_bytes) = self.node(path).map_or((0, 0), |node| (node.sums.part, node.data_bytes));
        self.in_flight.digest = self.in_flight.digest.wrapping_sub(u64::from(part));
        self.in_flight.write(self.zxid, path, None);
        data_bytes
    }

    /// Returns the sorted paths of a session's ephemeral nodes after the outstanding changes.
    pub fn ephemerals(&self, session: SessionId) -> Vec<String> {
        // An outstanding change of a path replaces its node in the tree, even one with another owner.
        let mut paths = self.tree.ephemerals(session);
        paths.retain(|path| self.in_flight.get(path).is_none());
        let outstanding = self.in_flight.by_owner.get(&session).into_iter().flat_map(|owned| &owned.indexes);
        paths.extend(outstanding.map(|index| self.in_flight.records[*index].path.clone()));
        paths.sort_unstable();
        paths
    }

    /// Returns an upper limit for the size of the list of a session's ephemeral nodes: those in the tree, and
    /// those with outstanding changes.
    pub fn ephemeral_list_bytes_max(&self, session: SessionId) -> usize {
        let outstanding = self.in_flight.by_owner.get(&session).map_or(0, |owned| owned.list_bytes);
        self.tree.ephemeral_list_bytes(session) + outstanding
    }
}

impl NodeState {
    /// Returns the state of a node in the tree.
    fn of(path: &str, node: NodeRef<'_>) -> NodeState {
        NodeState {
            sums: node.sums(path),
            acl: Arc::clone(node.acl()),
            stat: *node.stat_persisted(),
            data_bytes: node.data().map_or(0, <[u8]>::len) as u32,
            children: node.child_count(),
            place: Some(node.place()),
        }
    }

    /// Returns the location for a txn that changes this node or one of its children, so that applying the txn needs no
    /// lookup. `prefix` is the [checksum](crate::tree::digest::prefix) of the txn's path and data.
    pub fn found(&self, prefix: u32) -> Option<NodeLocation> {
        self.place.map(|index| NodeLocation { place: index, czxid: self.stat.czxid, prefix })
    }

    pub fn kind(&self) -> NodeKind {
        NodeKind::of_owner(self.stat.ephemeral_owner)
    }

    /// Returns the stat that clients will see.
    pub fn visible_stat(&self) -> Stat {
        self.stat.as_stat(DerivedStat {
            data_length: i32::try_from(self.data_bytes).unwrap_or(i32::MAX),
            num_children: i32::try_from(self.children).unwrap_or(i32::MAX),
            owner_visible: if let NodeKind::Ephemeral(session) = self.kind() {
                session
            } else {
                SessionId::NONE
            },
        })
    }

    /// Adds a child, as `Tree::apply` does. `cversion` never decreases.
    pub fn add_child(&mut self, cversion: i32, zxid: Zxid) {
        if cversion > self.stat.cversion {
            self.stat.cversion = cversion;
            self.stat.pzxid = self.stat.pzxid.max(zxid);
        }
        self.children += 1;
    }

    /// Removes a child, as `Tree::apply` does. `cversion` does not change.
    pub fn remove_child(&mut self, zxid: Zxid) {
        self.stat.pzxid = self.stat.pzxid.max(zxid);
        self.children -= 1;
    }
}
