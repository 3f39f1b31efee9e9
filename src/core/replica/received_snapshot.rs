//! The snapshot that a learner receives: it is completed by txns, and then replaces the tree.
//!
//! Invariants:
//! * clients never see a tree that is not complete.
//!
//! See also: the protocol (`zab`), snapshots that an administrator restores (`restore`).

use bytes::Bytes;

use super::machine::Replica;
use crate::tree::Txn;
use quorate_base::{Now, Zxid};
use quorate_zab::packet::Proposal;

impl Replica {
    /// Applies a txn to the received snapshot, which may already have a part of it.
    pub(super) fn apply_to_snapshot(&mut self, proposal: Proposal) {
        let tree = self.received_snapshot.as_mut().expect("a received snapshot is kept until it is complete");
        tree.reapply(&Txn::decode(proposal.txn).expect("txns are checked when they are received"));
    }

    /// Replaces the tree with the received snapshot. `body` is its encoding, or `None` if txns were applied to it
    /// since.
    pub(super) fn on_install(&mut self, now: Now, zxid: Zxid, body: Option<Bytes>) {
        let mut tree =
            self.received_snapshot.take().expect("a received snapshot is kept until it is installed");
        assert_eq!(tree.zxid(), zxid, "the installed snapshot is the received one");

        // As in ZooKeeper, `/zookeeper/config` shows this server's membership, whatever the snapshot has. On a standby it
        // shows that of the source.
        if !self.zab.is_following() {
            let ensemble = self.zab.ensemble();
            let text = ensemble.to_string();
            tree.set_config(&text, ensemble.version, now.wall_ms);
            self.written.on_config(&text);
        }

        let (body, digest) = (body.unwrap_or_else(|| tree.image().to_body()), tree.digest());

        // The snapshot does not show which of the pending writes it includes.
        self.abandon_pause();
        self.service.tree.write(|current| *current = tree);
        self.snapshots.on_replaced();
        self.zab.on_installed(now, body, digest);
    }
}
