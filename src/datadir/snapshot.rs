//! Trees from the files of a server, for backups and for tools that inspect them. No file of a server is changed.

use std::path::Path;

use quorate_api::recovery::Sessions;
use quorate_base::Zxid;
use quorate_core::tree::{NodeRef, Tree, Txn};
use quorate_storage::copy::write_snapshot;
use quorate_storage::inspect::{RecoveryPreview, SnapshotSummary, check_snapshot, read_snapshot};
use quorate_storage::{Error, FileSystem, encode_snapshot};

/// A snapshot with its tree.
pub struct Loaded {
    pub summary: SnapshotSummary,
    pub tree: Tree,
    /// The digest of the tree as it was read. A restore may end its sessions.
    pub digest: u64,
}

impl Loaded {
    /// Returns the last txn whose effects the nodes may contain.
    pub fn last_zxid(&self) -> Zxid {
        let SnapshotSummary { zxid, last_processed, digest, .. } = self.summary;
        zxid.max(last_processed).max(digest.map(|(zxid, _)| zxid)).unwrap_or(Zxid::ZERO)
    }

    /// Returns whether the snapshot was written while txns were applied, so that only a replay of the log makes it exact.
    pub fn is_fuzzy(&self) -> bool {
        self.tree.fuzzy_until().is_some() || self.tree.is_digest_unverified()
    }

    /// Returns what the snapshot holds, in words.
    pub fn contents(&self) -> String {
        let (tree, last) = (&self.tree, self.last_zxid());
        let bytes: usize = nodes(tree).map(|node| node.data().map_or(0, <[u8]>::len)).sum();
        let (nodes, sessions) = (tree.node_count(), tree.sessions().len());
        format!("{nodes} nodes with {bytes} bytes of data, and {sessions} sessions, up to {last}")
    }

    /// Returns the tree as an uncompressed snapshot, unless a running server can restore the file as it is.
    pub fn into_upload(mut self, sessions: Sessions) -> Option<Vec<u8>> {
        let is_exact =
            self.summary.last_processed.is_some() && !self.is_fuzzy() && !self.tree.has_dangling_references();
        if is_exact && (sessions == Sessions::Keep || self.tree.sessions().is_empty()) {
            return None;
        }

        let last = self.last_zxid();
        self.tree.repair_sessions();
        if sessions == Sessions::End {
            self.tree.end_sessions(last);
        }
        let image = self.tree.image();
        let content = encode_snapshot(Vec::new(), last, image.digest(), |out| image.write_body(out));
        Some(content.expect("writing to memory cannot fail"))
    }

    /// Writes the tree to a file, with all ACLs and sessions that its nodes refer to.
    pub fn write_repaired(mut self, target: &Path) -> Result<(), Error> {
        self.tree.repair_sessions();

        // The server's digest stays in a fuzzy snapshot, since it shows a restore that the tree is not exact.
        let digest =
            self.summary.digest.filter(|_| self.is_fuzzy()).map_or(self.digest, |(_, stated)| stated);
        let image = self.tree.image();
        write_snapshot(&FileSystem, target, self.last_zxid(), digest, |out| image.write_body(out))
    }
}

/// Reads a snapshot and builds its tree.
pub fn load(path: &Path) -> Result<Loaded, Error> {
    let (summary, body) = read_snapshot(&FileSystem, path)?;
    let zxid = summary.zxid.or(summary.last_processed).unwrap_or(Zxid::ZERO);
    match Tree::from_body(zxid, body, summary.digest) {
        Ok(tree) => Ok(Loaded { summary, digest: tree.digest(), tree }),
        Err(error) => {
            let what = format!("valid checksums, but unreadable sessions, ACLs or nodes: {error}");
            Err(Error::Damaged { path: path.to_owned(), offset: 0, what })
        }
    }
}

/// Like [`load`], but first validates the file in bounded memory, before the tree is built.
///
/// This alone decides whether a backup is valid, for saving, checking, pruning, restoring and importing it.
pub fn load_checked(path: &Path) -> Result<Loaded, Error> {
    check_snapshot(&FileSystem, path)?;
    load(path)
}

/// Returns the tree that a start would build.
pub fn replay(found: RecoveryPreview<Tree>) -> Tree {
    let mut tree = found.snapshot.map_or_else(Tree::new, |snapshot| snapshot.body);
    for (_, txn) in found.txns {
        tree.apply(&Txn::decode(txn).expect("txns are validated when they are read"));
    }
    tree
}

/// Writes a tree to a file, compressed according to the file's name.
pub fn write_tree(tree: Tree, target: &Path) -> Result<(), Error> {
    let image = tree.image();
    write_snapshot(&FileSystem, target, tree.zxid(), image.digest(), |out| image.write_body(out))
}

/// Returns every node, parents before children. Unlike [`paths`], this needs no memory for each node.
pub fn nodes(tree: &Tree) -> impl Iterator<Item = NodeRef<'_>> {
    let mut ancestors = vec![(String::new(), node(tree, "/").children())];
    let descendants = std::iter::from_fn(move || {
        loop {
            let (parent, names) = ancestors.last_mut()?;
            if let Some(name) = names.next() {
                let path = format!("{parent}/{name}");
                let child = node(tree, &path);
                ancestors.push((path, child.children()));
                return Some(child);
            }
            ancestors.pop();
        }
    });
    std::iter::once(node(tree, "/")).chain(descendants)
}

/// Returns every path, parents before children, siblings by name.
pub fn paths(tree: &Tree, top: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut waiting = vec![top.to_owned()];
    while let Some(path) = waiting.pop() {
        let node = tree.node(&path).expect("paths come from the tree");
        let mut names: Vec<&str> = node.children().collect();
        // In reverse order, since the stack returns the last name first.
        names.sort_unstable_by(|a, b| b.cmp(a));
        let base = if path == "/" { "" } else { &path };
        waiting.extend(names.into_iter().map(|name| format!("{base}/{name}")));
        paths.push(path);
    }
    paths
}

/// Returns the node at one of the [`paths`].
pub fn node<'a>(tree: &'a Tree, path: &str) -> NodeRef<'a> {
    tree.node(path).expect("paths come from the tree")
}

/// The number of a node's descendants, and the bytes of data in the node and all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SubtreeSize {
    pub descendants: u64,
    pub bytes: u64,
}

/// Returns the sums of all nodes of [`paths`], in its order.
pub fn sums(tree: &Tree, paths: &[String]) -> Vec<SubtreeSize> {
    let mut sums = vec![SubtreeSize::default(); paths.len()];

    // Descendants follow their node in `paths`. Going backwards, the totals of every child are complete before they are
    // added to its parent.
    let mut open: Vec<usize> = Vec::new();
    for index in (0..paths.len()).rev() {
        let own = node(tree, &paths[index]);
        let mut sum = SubtreeSize { descendants: 0, bytes: own.data().map_or(0, <[u8]>::len) as u64 };
        for _ in 0..own.child_count() {
            let child = sums[open.pop().expect("children come before their parent here")];
            sum.descendants += child.descendants + 1;
            sum.bytes += child.bytes;
        }
        sums[index] = sum;
        open.push(index);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(name: &str) -> std::path::PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/zookeeper-3.9.5").join(name)
    }

    #[test]
    fn subtree_totals_include_all_descendants() {
        let loaded = load(&sample("standalone/version-2/snapshot.95")).expect("it is whole");
        let paths = paths(&loaded.tree, "/");
        assert_eq!(paths.len(), loaded.tree.node_count());
        assert_eq!(paths.len(), nodes(&loaded.tree).count());
        assert!(paths.windows(2).all(|pair| pair[1] != "/"), "parents come first");
        let sums = sums(&loaded.tree, &paths);
        assert_eq!(sums[0].descendants, loaded.tree.node_count() as u64 - 1);
        for (path, sum) in paths.iter().zip(&sums) {
            assert_eq!(sum.descendants, node(&loaded.tree, path).descendant_count(), "{path}");
        }
        let below = super::paths(&loaded.tree, "/seq");
        assert!(below.len() > 5 && below[1..].iter().all(|path| path.starts_with("/seq/")));
    }
}
