//! Ephemerals: an ephemeral node lives exactly as long as its session.
//!
//! In: a server's tree after each step that changed it. Out: a panic when a node outlives its session.
//!
//! Invariants:
//! * on every server, at every zxid, the owner of an ephemeral node is a session of the same tree.
//!
//! See also: the check that the end of a session deletes exactly its own nodes, and none of them is deleted earlier
//! (`model`).

use quorate_core::tree::Tree;

use crate::network::Slot;

/// Checks a tree.
pub fn check(slot: Slot, tree: &Tree) {
    for (session, count) in tree.ephemeral_owners() {
        assert!(
            count == 0 || tree.sessions().contains_key(&session),
            "ephemerals: at {} {slot:?} has {count} nodes of {session}, which is not open",
            tree.zxid()
        );
    }
}
