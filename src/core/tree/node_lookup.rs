//! The position of a node, looked up once for a write: when it is received, prepared or applied.
//!
//! Invariants:
//! * a node is distinguished from later ones at the same position by the txn that created it: no two nodes have both in
//!   common, except one that was deleted within its own txn.
//!
//! See also: txns in flight (`replica::outstanding_changes`), preparing the write (`replica::prepare`).

use super::data_tree::{NodeIndex, Tree};
use super::node_ref::NodeRef;
use super::paths::split;
use super::tables::name_index::ChildKey;
use quorate_base::Zxid;

/// Results of lookups for a write, so that later steps need not repeat them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLocation {
    /// The position of the written node, or of its parent for a create or delete.
    pub place: NodeIndex,
    /// The txn that created that node, which distinguishes it from later ones at the same position.
    pub czxid: Zxid,
    /// Checksum of the path and the new data ([`digest::prefix`](super::digest::prefix)). Undefined for a write without
    /// data.
    pub prefix: u32,
}

/// Looks up a series of nodes. Nodes with the same parent as the previous one, the usual case, need only one step.
#[derive(Debug)]
pub struct PathLookup<'a> {
    tree: &'a Tree,
    /// Path and number of the last node's parent.
    parent: Option<(&'a str, u32)>,
}

impl<'a> PathLookup<'a> {
    /// Returns the key of the node at a path; `None` if its parent does not exist, and for the root, which callers must
    /// look up separately.
    pub(super) fn key(&mut self, path: &'a str) -> Option<ChildKey<'a>> {
        let (parent_path, name) = split(path)?;
        let parent = match self.parent {
            Some((same, parent)) if same == parent_path => parent,
            Some(_) | None => self.tree.find(parent_path)?,
        };
        self.parent = Some((parent_path, parent));
        Some(ChildKey { parent, name: name.as_bytes() })
    }
}

impl Tree {
    /// Starts a series of lookups.
    pub fn looker(&self) -> PathLookup<'_> {
        PathLookup { tree: self, parent: None }
    }

    /// Returns the node at a path, with the help of an earlier lookup if there was one.
    pub fn node_seen(&self, path: &str, seen: Option<NodeLocation>) -> Option<NodeRef<'_>> {
        match seen.filter(|seen| self.is_present(seen)) {
            Some(seen) => Some(self.node_at(seen.place.0)),
            None => self.node(path),
        }
    }

    /// Returns the number of the node at a path, using the result of an earlier lookup if there is one. The node must
    /// still exist.
    pub(super) fn find_at(&self, found: Option<NodeLocation>, path: &str) -> Option<u32> {
        let Some(location) = found else { return self.find(path) };
        assert!(self.is_present(&location), "the node at {path} is not at its position");
        Some(location.place.0)
    }

    fn is_present(&self, location: &NodeLocation) -> bool {
        self.nodes.at(location.place.0).is_some_and(|node| node.czxid() == location.czxid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::txn::{CreateKind, CreateTxn, DeleteReason};
    use crate::tree::{Hints, PrefetchDepth, Txn, TxnBody, TxnHeader};

    fn apply(tree: &mut Tree, zxid: i64, body: TxnBody) {
        let header = TxnHeader { session: quorate_base::SessionId(1), cxid: 0, zxid: Zxid(zxid), time: 0 };
        tree.apply(&Txn { header, body, digest: None });
    }

    fn locate(tree: &Tree, path: &str, prefix: u32) -> Option<NodeLocation> {
        Hints::new(tree, PrefetchDepth::Position, std::iter::once(Some(path))).at(0)?.locate(path, prefix)
    }

    fn create(tree: &mut Tree, zxid: i64, path: &str) {
        let kind = CreateKind::Create { ephemeral: false };
        let create =
            CreateTxn { path: path.to_owned(), data: None, acl: Vec::new(), kind, parent_cversion: 0 };
        apply(tree, zxid, TxnBody::Create(create));
    }

    #[test]
    fn cached_lookup_never_returns_a_node_that_reused_the_slot() {
        let mut tree = Tree::new();
        create(&mut tree, 1, "/a");
        let seen = locate(&tree, "/a", 7);
        assert_eq!(seen.map(|seen| seen.prefix), Some(7));
        assert_eq!(locate(&tree, "/b", 7), None);
        let path = |tree: &Tree, path| tree.node_seen(path, seen).map(|node| node.path());
        assert_eq!(path(&tree, "/a").as_deref(), Some("/a"));
        apply(&mut tree, 2, TxnBody::Delete { path: "/a".to_owned(), reason: DeleteReason::Client });
        assert_eq!(path(&tree, "/a"), None);
        create(&mut tree, 3, "/b");
        assert_eq!(
            locate(&tree, "/b", 0).map(|seen| seen.place),
            seen.map(|seen| seen.place),
            "its position is reused"
        );
        assert_eq!(path(&tree, "/a"), None);
        create(&mut tree, 4, "/a");
        assert_eq!(path(&tree, "/a").as_deref(), Some("/a"));
    }

    #[test]
    fn lookup_finds_nodes_under_any_parent() {
        let mut tree = Tree::new();
        let paths = ["/a", "/a/a", "/a/b", "/b", "/b/a", "/a/a/a"];
        (1..).zip(paths).for_each(|(zxid, path)| create(&mut tree, zxid, path));
        for path in [
            "/a/a", "/a/b", "/a/c", "/b/a", "/b/b", "/a", "/b", "/a/a/a", "/c/a", "/c/b", "", "/", "/a/", "a",
        ] {
            let seen = locate(&tree, path, 0);
            let is_there = paths.contains(&path);
            assert_eq!(seen.is_some(), is_there, "{path}");
            let node = tree.node_seen("/none", seen).map(|node| node.path());
            assert_eq!(node.as_deref(), is_there.then_some(path));
        }
    }
}
