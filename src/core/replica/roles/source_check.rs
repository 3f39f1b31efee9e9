//! Checks that the source continues a standby's tree, before a txn or a snapshot of the source is stored.
//!
//! Invariants:
//! * a check changes neither the tree nor the disk.
//!
//! See also: the checks of ids and zxids, and what a failure leads to (`zab::standby_role`).

use crate::replica::machine::Replica;
use crate::tree::{Tree, Txn};
use quorate_zab::packet::Proposal;

impl Replica {
    /// Returns whether this is a standby whose tree contradicts the digest of the source's next txn.
    pub(crate) fn is_txn_foreign(&mut self, txn: &Txn) -> bool {
        if txn.digest.is_none() || !self.zab.is_following() {
            return false;
        }

        // Only one txn of each synchronization is checked, on a copy of the tree.
        let Some(earlier) = self.zab.take_txns_to_verify(txn.header.zxid) else { return false };
        let earlier: Vec<Proposal> = earlier.cloned().collect();
        self.tree_with(&earlier).apply(txn).mismatch.is_some()
    }

    /// Returns whether this is a standby whose tree contradicts this later one of the source.
    pub(crate) fn is_tree_foreign(&self, tree: &Tree) -> bool {
        let Some(txns) = self.zab.txns_to_continue() else { return false };
        !tree.may_continue(&self.tree_with(txns))
    }

    /// Returns a copy of the tree, with these txns of the log.
    fn tree_with<'a>(&self, txns: impl IntoIterator<Item = &'a Proposal>) -> Tree {
        let mut tree = self.committed_tree(Tree::clone);
        for proposal in txns {
            tree.apply(&Txn::decode(proposal.txn.clone()).expect("txns are checked when they are received"));
        }
        tree
    }
}
