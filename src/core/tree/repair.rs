//! Nodes whose ACL or session is missing in a snapshot of Apache ZooKeeper.
//!
//! ZooKeeper writes its sessions and ACLs before the nodes, and applies txns meanwhile. Only the log has what was added
//! in between, and a backup has no log. With ZOOKEEPER-4846, ZooKeeper loses such ACLs despite its log.
//!
//! Invariants:
//! * no repair changes a stat, so the digest stays the one that every other server computes.

use std::collections::BTreeSet;
use std::fmt;

use super::data_tree::Tree;
use super::paths::path_by;
use super::snapshot::TreeSnapshot;
use crate::proto::Acl;
use quorate_base::SessionId;
use quorate_base::text::printable;

/// Number of nodes that a warning names.
const NAMED_MAX: usize = 20;
/// The timeout of a session that is known only by its nodes: the shortest one with the usual `tickTime`.
const ORPHAN_TIMEOUT_MS: i32 = 4_000;

/// The warning about nodes whose ACL is lost, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAclWarning {
    pub count: usize,
    /// The paths of the first nodes.
    pub named: Vec<String>,
}

impl LostAclWarning {
    /// Returns `None` if there are no paths.
    pub fn of(paths: &[String]) -> Option<LostAclWarning> {
        let named = paths.iter().take(NAMED_MAX).cloned().collect();
        (!paths.is_empty()).then_some(LostAclWarning { count: paths.len(), named })
    }

    /// Returns the text for a snapshot file, whose server or log may still have the ACLs.
    pub fn for_file(&self) -> String {
        format!("this file lacks ACLs that its server may still have; once restored from it, {self}")
    }
}

impl fmt::Display for LostAclWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names: Vec<String> = self.named.iter().map(|path| printable(path)).collect();
        let unnamed = self.count - names.len();
        if unnamed > 0 {
            names.push(format!("{unnamed} that `quorate snapshot check --json` lists for a backup"));
        }
        write!(
            f,
            "nodes with a lost ACL are closed to all but super, who can give them a new one with setAcl: {}",
            names.join(", ")
        )
    }
}

impl TreeSnapshot {
    /// Returns the sorted paths of the nodes whose ACL is lost. Scans the nodes only if there is one.
    pub fn lost_acl_paths(&self) -> Vec<String> {
        let lost = self.view.acls.iter().filter(|(_, entry)| entry.is_lost());
        let lost: BTreeSet<u32> = lost.map(|(number, _)| number).collect();
        if lost.is_empty() {
            return Vec::new();
        }

        let nodes = self.view.nodes.iter().filter(|(_, node)| lost.contains(&node.unpack().0.acl));
        let mut paths: Vec<String> =
            nodes.map(|(number, _)| path_by(number, |number| self.node(number))).collect();
        paths.sort_unstable();
        paths
    }
}

impl Tree {
    /// Returns whether [`TreeSnapshot::lost_acl_paths`] would find a node.
    pub fn has_lost_acls(&self) -> bool {
        self.acls.has_lost()
    }

    /// Returns whether a node refers to an ACL or a session that the tree does not have.
    pub fn has_dangling_references(&self) -> bool {
        self.acl_pending_count() > 0 || self.missing_sessions().next().is_some()
    }

    /// Sets the ACL of a node without a txn, and keeps its ACL version. Only for a tree that no server has yet.
    pub fn repair_acl(&mut self, path: &str, acl: &[Acl]) {
        if let Some(number) = self.find(path) {
            self.replace_acl(path.trim_end_matches('/'), number, acl, self.at(number).stat().aversion);
        }
    }

    /// Adds the missing owners of ephemeral nodes, so that these sessions expire by a txn. An Apache leader would
    /// otherwise delete the nodes only from its own tree. Only for a tree that no server has yet.
    pub fn repair_sessions(&mut self) {
        for session in Vec::from_iter(self.missing_sessions()) {
            self.sessions.insert(session, ORPHAN_TIMEOUT_MS);
        }
    }

    fn missing_sessions(&self) -> impl Iterator<Item = SessionId> {
        self.ephemeral_owners().map(|(owner, _)| owner).filter(|owner| !self.sessions.contains_key(owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Id, StatPersisted};

    #[test]
    fn lost_acl_is_written_closed_and_stays_named_until_it_is_set() {
        let mut tree = Tree::new();
        let lost = tree.acls.acquire_pending(9);
        tree.insert_at("/lost", lost, None, &StatPersisted::default());
        let closed = tree.acls.acquire(&[Acl { perms: 0, id: Id::new("world", "anyone") }]);
        tree.insert_at("/closed-by-a-user", closed, None, &StatPersisted::default());

        let mut copy = Tree::from_body(tree.zxid(), tree.image().to_body(), None).unwrap();
        assert!(tree.has_dangling_references() && !copy.has_dangling_references());
        assert_eq!(copy.image().lost_acl_paths(), ["/lost"]);

        ["/", "/lost"].iter().for_each(|path| copy.repair_acl(path, &Acl::read_only()));
        assert_eq!((copy.image().lost_acl_paths(), copy.digest()), (vec![], tree.digest()));
        assert!(tree.has_lost_acls() && !copy.has_lost_acls());
    }

    #[test]
    fn warning_counts_the_nodes_that_it_does_not_name() {
        let paths = Vec::from_iter((0..23).map(|number| format!("/{number}")));
        assert!(LostAclWarning::of(&paths).unwrap().to_string().contains("/18, /19, 3 that"));
        assert_eq!(LostAclWarning::of(&[]), None);
    }
}
