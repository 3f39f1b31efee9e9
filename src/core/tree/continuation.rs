//! Checks a tree against a history: that it matches the digests in the txns, and that a later tree can follow from it.
//!
//! Invariants:
//! * a tree of the same history never fails a check. So a failure proves that the histories differ, while a pass proves
//!   nothing.
//!
//! See also: the digest (`digest`), the consequences (`quorate-storage`, `replica::roles::source_check`).

use bytes::Bytes;

use super::DigestMismatch;
use super::data_tree::{ROOT, Tree};
use super::node::NodeKind;
use super::txn::Txn;
use quorate_base::{DigestRule, Zxid};

impl Tree {
    /// Applies txns to a copy of a tree, or to the empty one. An error describes the first digest that proves it wrong.
    pub(super) fn verify(
        tree: Option<&Tree>,
        txns: &[(Zxid, Bytes)],
        rule: DigestRule,
    ) -> Result<(), String> {
        if txns.is_empty() {
            return Ok(());
        }

        let mut copy = tree.cloned().unwrap_or_default();
        txns.iter().try_for_each(|(zxid, txn)| copy.apply_logged(*zxid, txn.clone(), rule))
    }

    /// Returns the first txn of the log that proves this tree wrong, and the tree's digest after it. `txns` are those that
    /// the start has not applied.
    pub fn first_contradiction(&self, txns: &[(Zxid, Bytes)], rule: DigestRule) -> Option<(Zxid, u64)> {
        let mut copy = self.clone();
        let _ = txns.iter().try_for_each(|(zxid, txn)| copy.apply_logged(*zxid, txn.clone(), rule));
        copy.apply_state.mismatches.first_proof
    }

    /// Applies a txn of the log. An error describes a digest that proves the tree wrong.
    pub(super) fn apply_logged(&mut self, zxid: Zxid, txn: Bytes, rule: DigestRule) -> Result<(), String> {
        let txn = Txn::decode(txn).map_err(|error| format!("the txn {zxid} cannot be decoded: {error}"))?;
        self.repack_during_replay();
        match self.apply(&txn).mismatch.filter(|mismatch| rule.is_proof(zxid, mismatch.outlasted)) {
            Some(DigestMismatch { found, expected, .. }) => {
                self.apply_state.mismatches.first_proof.get_or_insert((zxid, found));
                Err(format!(
                    "tree digest mismatch after txn {zxid}: found {found:#x}, expected {expected:#x}"
                ))
            }
            None => Ok(()),
        }
    }

    /// Returns whether later txns can have turned `earlier` into this tree.
    ///
    /// Ephemeral nodes and `pzxid` are not compared: bugs in Apache ZooKeeper let them differ between its own servers.
    pub fn may_continue(&self, earlier: &Tree) -> bool {
        // Walks both trees together. Each pair is the number of a node here and in `earlier`.
        let mut pairs = vec![(ROOT, ROOT)];
        while let Some((number, previous)) = pairs.pop() {
            let mut created = 0;
            for child in self.links.children(number) {
                let (name, stat) = (self.at(child).name(), self.at(child).stat());
                if stat.czxid > earlier.zxid {
                    created += 1;
                    continue;
                }

                // Servers write below `/zookeeper` without txns.
                let is_ephemeral = matches!(NodeKind::of_owner(stat.ephemeral_owner), NodeKind::Ephemeral(_));
                if is_ephemeral || number == ROOT && name == "zookeeper" {
                    continue;
                }

                // A node that was created before the earlier tree's last txn, and still exists, is in both.
                let is_same = |old: &u32| {
                    let old = earlier.at(*old).stat();
                    (old.czxid, old.ctime) == (stat.czxid, stat.ctime) && old.mzxid <= stat.mzxid
                };
                let Some(old) = earlier.find_child(previous, name).filter(is_same) else { return false };
                pairs.push((child, old));
            }

            // The stored `cversion` counts the children that were ever created.
            if self.at(number).stat().cversion.wrapping_sub(earlier.at(previous).stat().cversion) < created {
                return false;
            }
        }
        true
    }
}
