//! Txns in the format of the log and of proposals, and the tree that results from them.
//!
//! The length of each txn stands before it.

use bytes::Bytes;
use quorate_base::wire::Reader;
use quorate_core::tree::{Tree, Txn};

pub fn check_input(input: &[u8]) {
    let mut tree = Tree::new();
    let mut reader = Reader::new(Bytes::copy_from_slice(input));
    while let Ok(Some(bytes)) = reader.buffer("txn") {
        let Ok(txn) = Txn::decode(bytes) else { continue };
        assert_eq!(Txn::decode(txn.to_bytes()), Ok(txn.clone()));
        // Callers of `apply` check the order of txns before.
        if txn.header.zxid > tree.zxid() {
            tree.apply(&txn);
        }
    }
    assert_snapshot_round_trip(&tree);
}

/// Checks that a tree stays the same when it is written to a snapshot and read again.
pub fn assert_snapshot_round_trip(tree: &Tree) {
    let body = tree.image().to_body();
    let digest = Some((tree.zxid(), tree.digest()));
    let again = Tree::from_body(tree.zxid(), body, digest).expect("a tree's own snapshot is read");
    assert_eq!(again.digest(), tree.digest(), "digest");
    assert_eq!(again.node_count(), tree.node_count(), "nodes");
    assert_eq!(again.sessions(), tree.sessions(), "sessions");
}
