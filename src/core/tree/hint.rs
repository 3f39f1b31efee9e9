//! Looks up the nodes of many requests together, so that their memory accesses overlap.
//!
//! Invariants:
//! * a hint only saves a search: the same node is found with and without it;
//! * a hint cannot outlive a change of the tree.
//!
//! In a tree of a million nodes a read accesses eight memory locations, none of which is in the processor's cache.
//! Processing reads one after the other would wait for each of them.
//!
//! See also: performing reads (`replica::read`).

use super::data_tree::{NodeIndex, ROOT, Tree};
use super::node::Node;
use super::node_lookup::NodeLocation;
use super::node_ref::NodeRef;
use quorate_base::prefetch::prefetch;

/// Maximum number of paths with a hint.
pub const HINTS_MAX: usize = 64;

/// The parts of a node that will be accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrefetchDepth {
    /// Only the fields that identify the node.
    Position,
    /// Its data and stat.
    Node,
}

/// The probable positions of the nodes of several paths.
#[derive(Debug)]
pub struct Hints<'a> {
    tree: &'a Tree,
    /// Numbers of parent and node; [`ROOT`] if there is no node.
    of: [(u32, u32); HINTS_MAX],
}

/// The probable position of one node.
#[derive(Clone, Copy, Debug)]
pub struct Hint<'a> {
    tree: &'a Tree,
    parent: u32,
    number: u32,
}

impl<'a> Hints<'a> {
    /// Looks up the first [`HINTS_MAX`] paths; `None` is skipped.
    pub fn new<'b>(
        tree: &'a Tree,
        need: PrefetchDepth,
        paths: impl Iterator<Item = Option<&'b str>>,
    ) -> Hints<'a> {
        // Each loop prefetches for all paths what the next loop reads.
        let (mut of, mut keys, mut count) = ([(ROOT, ROOT); HINTS_MAX], [None; HINTS_MAX], 0);
        let mut looker = tree.looker();
        for (key, path) in keys.iter_mut().zip(paths) {
            count += 1;
            let found = path.and_then(|path| looker.key(path));
            *key = found.map(|found| (found.parent, tree.names.fetch(found)));
        }

        // Only hashes are compared here, since the names are in nodes that are not loaded yet. `check` compares them
        // later.
        for (hint, key) in of.iter_mut().zip(&keys[..count]) {
            let Some((parent, hash)) = *key else { continue };
            *hint = (parent, tree.names.find_by_hash(hash).unwrap_or(ROOT));
            tree.nodes.fetch(hint.1);
            if need == PrefetchDepth::Node {
                tree.links.fetch(hint.1);
            }
        }

        for node in of[..count].iter().filter_map(|(_, number)| tree.nodes.at(*number)) {
            match need {
                PrefetchDepth::Position => node.fetch_head(),
                PrefetchDepth::Node => node.fetch(),
            }
        }

        Hints { tree, of }
    }

    /// Returns the hint for the path with index `at`; `None` if there is none.
    #[inline]
    pub fn at(&self, at: usize) -> Option<Hint<'a>> {
        let (parent, number) = *self.of.get(at)?;
        (number != ROOT).then_some(Hint { tree: self.tree, parent, number })
    }
}

impl<'a> Hint<'a> {
    /// Returns the position of the node at this path, for a write with the checksum `prefix`; `None` if the hint was
    /// wrong. The hint must be for the same path.
    pub fn locate(self, path: &str, prefix: u32) -> Option<NodeLocation> {
        let node = self.check(path)?;
        Some(NodeLocation { place: NodeIndex(self.number), czxid: node.czxid(), prefix })
    }

    /// Returns the node, if the hint was right. The hint must be for the same path.
    #[inline]
    fn check(self, path: &str) -> Option<&'a Node> {
        let node = self.tree.nodes.at(self.number)?;
        let before_name = path.as_bytes().strip_suffix(node.name_bytes())?;
        (node.parent() == self.parent && before_name.ends_with(b"/")).then_some(node)
    }
}

impl Tree {
    /// Returns the node at a path, with or without a hint.
    #[inline]
    pub fn node_by<'a>(&'a self, path: &str, hint: Option<Hint<'a>>) -> Option<NodeRef<'a>> {
        match hint {
            Some(hint) if hint.check(path).is_some() => Some(self.node_at(hint.number)),
            Some(_) | None => self.node(path),
        }
    }

    /// Prefetches the nodes and paths that several writes need, before the first one is processed.
    pub fn fetch<'a>(&self, writes: impl Iterator<Item = (NodeIndex, &'a str)> + Clone) {
        for (NodeIndex(number), path) in writes.clone() {
            self.nodes.fetch(number);
            prefetch(path);
        }
        for node in writes.filter_map(|(NodeIndex(number), _)| self.nodes.at(number)) {
            node.fetch();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::StatPersisted;

    #[test]
    fn lookup_finds_the_same_nodes_with_and_without_hints() {
        let mut tree = Tree::new();
        let there = ["/a", "/a/a", "/a/b", "/b", "/b/a", "/a/a/a"];
        for path in there {
            let open = tree.acls.acquire(&[]);
            tree.insert_at(path, open, None, &StatPersisted::default());
        }
        let others = ["", "/", "//", "//a", "/a/", "/a//a", "/c", "/c/a", "a", "a/a", "/b/a/a", "/a/ab"];
        let paths = || there.iter().chain(&others).copied();
        let hints = Hints::new(&tree, PrefetchDepth::Node, paths().map(Some));
        for (at, path) in paths().enumerate() {
            let place = |node: Option<NodeRef<'_>>| node.map(|node| node.place());
            assert_eq!(hints.at(at).is_some(), there.contains(&path), "{path}");
            assert_eq!(place(tree.node_by(path, hints.at(at))), place(tree.node(path)), "{path}");
        }
        assert!(
            hints.at(HINTS_MAX).is_none()
                && Hints::new(&tree, PrefetchDepth::Node, std::iter::once(None)).at(0).is_none()
        );
    }
}
