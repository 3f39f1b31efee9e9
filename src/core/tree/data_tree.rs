//! `Tree`: its tables, and read access to them.
//!
//! See also: writing nodes (`changes`), applying txns (`apply`), snapshots (`snapshot`), permissions (`acl`).

mod changes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) use self::changes::NewChild;
use super::apply::ApplyState;
use super::digest::History;
use super::node::{Node, NodeKind};
use super::node_ref::NodeRef;
use super::paths::{path_by, split};
use super::quota::Quotas;
use super::tables::acl_table::AclTable;
use super::tables::children::ChildLists;
use super::tables::name_cache::NameCache;
use super::tables::name_index::{ChildKey, NameIndex};
use super::tables::slots::Slots;
use super::tenant::index::TenantIndex;
use crate::proto::record::DerivedStat;
use crate::proto::{Acl, Stat, StatPersisted};
use quorate_base::{SessionId, Zxid};

/// Number of the root, which is its own parent.
pub(super) const ROOT: u32 = 0;
/// Size of a node in a snapshot without path and data, in bytes: two lengths, ACL id and stat.
const IMAGE_BYTES_OF_NODE: u64 = 76;

/// The data tree, the global sessions, and the zxid of the last applied txn. Clones share unchanged nodes.
#[derive(Clone, Debug)]
pub struct Tree {
    pub(super) nodes: Slots<Node>,
    pub(super) names: NameIndex,
    pub(super) links: ChildLists,
    pub(super) name_cache: NameCache,
    pub(super) acls: AclTable,
    pub(super) sessions: BTreeMap<SessionId, i32>,
    ephemerals: BTreeMap<SessionId, SessionNodes>,
    containers: BTreeSet<u32>,
    ttls: BTreeSet<u32>,
    pub(super) quotas: Quotas,
    pub(super) tenant_index: TenantIndex,
    pub(super) zxid: Zxid,
    /// Time of the last applied txn; `None` if there was none after the snapshot.
    pub(super) last_txn_ms: Option<i64>,
    pub(super) apply_state: ApplyState,
    pub(super) digest: u64,
    pub(super) history: History,
    /// The expected digest at a zxid that is not reached yet. Until then the digests in txns are not compared.
    pub(super) digest_due: Option<(Zxid, u64)>,
    /// Size of the nodes that were deleted or allocated again since the last repack began.
    pub(super) freed_bytes: u64,
    pub(super) in_doubt: bool,
    pub(super) mismatch_count: u64,
    /// Set by an image whose nodes contradict its digest, in the thread that writes it.
    pub(super) is_corrupt: Arc<AtomicBool>,
    size_bytes: u64,
    /// A reusable buffer for packing nodes.
    node_buffer: Vec<u8>,
}

/// The ephemeral nodes of a session.
#[derive(Clone, Debug, Default)]
struct SessionNodes {
    nodes: BTreeSet<u32>,
    list_bytes: usize,
}

/// The position of a node. It is fixed while the node exists, and may be reused afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIndex(pub(super) u32);

impl NodeIndex {
    pub const FIRST: NodeIndex = NodeIndex(ROOT);
}

impl Default for Tree {
    fn default() -> Tree {
        Tree::new()
    }
}

impl Tree {
    /// Creates the initial tree of a server without data.
    pub fn new() -> Tree {
        let mut tree = Tree::empty();
        let fresh = StatPersisted::default();
        let open = tree.acls.acquire(&[]);
        tree.insert_root(open, Some(b""), &fresh);
        for path in ["/zookeeper", "/zookeeper/quota"] {
            let open = tree.acls.acquire(&[]);
            tree.insert_at(path, open, Some(b""), &fresh);
        }
        tree.insert_config();
        tree
    }

    /// Creates a tree without any node, not even a root, for loading a snapshot.
    pub(super) fn empty() -> Tree {
        Tree {
            nodes: Slots::new(),
            names: NameIndex::new(),
            links: ChildLists::default(),
            name_cache: NameCache::default(),
            acls: AclTable::new(),
            sessions: BTreeMap::new(),
            ephemerals: BTreeMap::new(),
            containers: BTreeSet::new(),
            ttls: BTreeSet::new(),
            quotas: Quotas::default(),
            tenant_index: TenantIndex::default(),
            zxid: Zxid::ZERO,
            last_txn_ms: None,
            apply_state: ApplyState::default(),
            digest: 0,
            history: History::default(),
            digest_due: None,
            freed_bytes: 0,
            in_doubt: false,
            mismatch_count: 0,
            is_corrupt: Arc::default(),
            size_bytes: 0,
            node_buffer: Vec::new(),
        }
    }

    /// Returns the node at a path; `None` if it does not exist. An empty path also means the root.
    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        self.find(path).map(|number| self.node_at(number))
    }

    /// Returns whether `parent` has a child with the name in `path`. Always true for the root's path, which has no
    /// name.
    pub fn has_child(&self, parent: NodeIndex, path: &str) -> bool {
        split(path).is_none_or(|(_, name)| self.find_child(parent.0, name).is_some())
    }

    /// Returns the ACL, shared with nodes that have an equal one.
    pub fn share_acl(&self, acl: &[Acl]) -> Arc<[Acl]> {
        self.acls.share(acl)
    }

    /// Returns the last applied txn.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the digests of every 128th txn, oldest first, at most 1,024.
    pub fn digests(&self) -> impl Iterator<Item = (Zxid, u64)> + '_ {
        self.history.iter()
    }

    /// Returns the number of txns and snapshots whose digest did not match the tree, without the known errors of Apache
    /// ZooKeeper.
    pub fn digest_mismatch_count(&self) -> u64 {
        self.mismatch_count
    }

    /// Returns the last txn with effects in the fuzzy snapshot that this tree was loaded from. A log that ends before
    /// it is too short. `None` once it was applied, or if the snapshot was not fuzzy.
    pub fn fuzzy_until(&self) -> Option<Zxid> {
        self.digest_due.map(|(zxid, _)| zxid)
    }

    /// Returns whether the snapshot's digest did not match the tree, and no txn with a digest was applied since. Apache
    /// ZooKeeper may write a snapshot while it applies the next txn, so that it partly contains that txn. Only after
    /// applying it can the tree be verified. Until then this counts as a mismatch.
    pub fn is_digest_unverified(&self) -> bool {
        self.in_doubt
    }

    /// Returns the number of ACLs that are missing in the snapshot and were not set by a txn since. If it is not 0
    /// after the whole log was applied, these ACLs are lost, and their nodes stay closed.
    pub fn acl_pending_count(&self) -> usize {
        self.acls.pending_count()
    }

    /// Returns the number of nodes, including the root.
    pub fn node_count(&self) -> usize {
        self.nodes.count()
    }

    /// Returns the size of all paths and data, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Estimates the size of a snapshot, in bytes.
    pub fn image_bytes(&self) -> u64 {
        self.size_bytes + self.node_count() as u64 * IMAGE_BYTES_OF_NODE
    }

    /// Returns the global sessions and their timeouts in ms.
    pub fn sessions(&self) -> &BTreeMap<SessionId, i32> {
        &self.sessions
    }

    /// Returns the paths of a session's ephemeral nodes, ordered by their position in the tree's table.
    pub fn ephemerals(&self, session: SessionId) -> Vec<String> {
        self.ephemerals
            .get(&session)
            .map_or_else(Vec::new, |owned| owned.nodes.iter().map(|number| self.path_of(*number)).collect())
    }

    /// Returns the size of the list of a session's ephemeral nodes, in bytes. It must fit into the txn that closes
    /// the session.
    pub fn ephemeral_list_bytes(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, |owned| owned.list_bytes)
    }

    /// Returns the number of a session's ephemeral nodes.
    pub fn ephemeral_count(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, |owned| owned.nodes.len())
    }

    /// Returns the sessions with ephemeral nodes, and the number of these nodes.
    pub fn ephemeral_owners(&self) -> impl Iterator<Item = (SessionId, usize)> + '_ {
        self.ephemerals.iter().map(|(session, owned)| (*session, owned.nodes.len()))
    }

    pub fn containers(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.containers.iter().map(|number| self.node_at(*number))
    }

    pub fn ttls(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.ttls.iter().map(|number| self.node_at(*number))
    }

    /// Returns the containers and TTL nodes among `count` positions from `start`, and the position of the next one.
    pub fn reapable(
        &self,
        start: NodeIndex,
        count: u32,
    ) -> (impl Iterator<Item = NodeRef<'_>>, Option<NodeIndex>) {
        let (sets, end) = ([&self.containers, &self.ttls], start.0.saturating_add(count));
        let next = sets.iter().filter_map(|set| set.range(end..).next()).min();
        let numbers = sets.into_iter().flat_map(move |set| set.range(start.0..end));
        (numbers.map(|number| self.node_at(*number)), next.copied().map(NodeIndex))
    }

    pub(super) fn at(&self, number: u32) -> &Node {
        self.nodes.at(number).expect("numbers in the indexes are in use")
    }

    pub(super) fn node_at(&self, number: u32) -> NodeRef<'_> {
        NodeRef::new(self, number)
    }

    /// Returns the number of the node at a path; `None` if it does not exist.
    pub(super) fn find(&self, path: &str) -> Option<u32> {
        if path.is_empty() || path == "/" {
            return Some(ROOT);
        }
        let mut names = path.as_bytes().strip_prefix(b"/")?.split(|byte| *byte == b'/');
        names.try_fold(ROOT, |parent, name| self.find_named(parent, name))
    }

    /// Returns the number of a node's child.
    pub(super) fn find_child(&self, parent: u32, name: &str) -> Option<u32> {
        self.find_named(parent, name.as_bytes())
    }

    pub(super) fn find_named(&self, parent: u32, name: &[u8]) -> Option<u32> {
        self.names.find(ChildKey { parent, name }, |number| key_of(&self.nodes, number))
    }

    /// Returns the client's view of a node with this stat and data.
    pub(super) fn stat_of(&self, number: u32, stat: &StatPersisted, data: Option<&[u8]>) -> Stat {
        let owner = match NodeKind::of_owner(stat.ephemeral_owner) {
            NodeKind::Ephemeral(session) => session,
            NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl(_) => SessionId::NONE,
        };
        stat.as_stat(DerivedStat {
            data_length: i32::try_from(data.map_or(0, <[u8]>::len)).unwrap_or(i32::MAX),
            num_children: i32::try_from(self.links.child_count(number)).unwrap_or(i32::MAX),
            owner_visible: owner,
        })
    }

    /// Returns the path of a node; `/` for the root.
    pub(super) fn path_of(&self, number: u32) -> String {
        path_by(number, |number| self.at(number))
    }
}

fn key_of(nodes: &Slots<Node>, number: u32) -> ChildKey<'_> {
    let node = nodes.at(number).expect("numbers in the name table are in use");
    ChildKey { parent: node.parent(), name: node.name_bytes() }
}
