//! A tree with only one subtree and its ancestors, from a snapshot and the txns after it.
//!
//! Invariants:
//! * the nodes of the subtree are those that the whole tree would have. The ancestors' counters of children are not;
//! * no digest is compared, so the caller must know that the snapshot is sound and that no txn is missing.

use super::loader::TreeLoader;
use crate::tree::{Tree, Txn, TxnBody};
use quorate_base::{BodyStream, Zxid};

/// A subtree and its ancestors, within a limit of memory.
#[derive(Debug)]
pub struct Subtree {
    tree: Tree,
    top: String,
    bytes_max: u64,
}

/// Returns whether a node is in the subtree `top`, or above it.
pub(super) fn is_kept(path: &str, top: &str) -> bool {
    is_within(path, top) || is_within(top, path)
}

fn is_within(path: &str, ancestor: &str) -> bool {
    let rest = path.strip_prefix(ancestor.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Subtree {
    /// Returns `None` if the snapshot is invalid, the subtree is too large, or its nodes depend on others, as quotas do.
    pub fn load(zxid: Zxid, body: BodyStream<'_>, top: &str, bytes_max: u64) -> Option<Subtree> {
        if is_kept("/zookeeper", top) {
            return None;
        }
        let mut loader = TreeLoader::of_subtree(top);
        for piece in body.pieces {
            loader.feed(piece, None).ok().filter(|()| loader.image_bytes() <= bytes_max)?;
        }
        Some(Subtree { tree: loader.finish(zxid, None, None).ok()?, top: top.to_owned(), bytes_max })
    }

    /// Applies the next txn. Returns `None` if it is another one, or if the subtree has grown too large.
    pub fn apply(mut self, txn: Txn) -> Option<Subtree> {
        if txn.header.zxid != self.tree.zxid().next() {
            return None;
        }
        let body = self.narrow(txn.body);
        self.tree.apply(&Txn { header: txn.header, body, digest: None });
        Some(self).filter(|subtree| subtree.tree.image_bytes() <= subtree.bytes_max)
    }

    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Leaves out what would add to the memory. Any other change of a node that is not kept fails, and has no effect.
    fn narrow(&self, body: TxnBody) -> TxnBody {
        let nothing = || TxnBody::Check { path: String::new(), version: -1 };
        match body {
            TxnBody::Create(create) if !is_kept(&create.path, &self.top) => nothing(),
            TxnBody::CreateSession { .. } => nothing(),
            TxnBody::Multi(ops) => TxnBody::Multi(ops.into_iter().map(|op| self.narrow(op)).collect()),
            TxnBody::Create(_)
            | TxnBody::CloseSession { .. }
            | TxnBody::Error { .. }
            | TxnBody::Delete { .. }
            | TxnBody::SetData(_)
            | TxnBody::SetAcl { .. }
            | TxnBody::Check { .. } => body,
        }
    }
}
