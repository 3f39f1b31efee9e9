//! Receives the tree of a leader, and replaces this server's tree with it.
//!
//! Invariants:
//! * a step decodes only the parts that have arrived with its event, and their bytes are not kept;
//! * the current tree is unchanged until the received one is complete;
//! * the nodes of a tree that is no longer needed are not freed within a step.
//!
//! See also: when a snapshot is accepted (`zab::follower`), decoding it (`tree::snapshot`).

use bytes::Bytes;

use super::close_reason::CloseReason;
use super::event::Effect;
use super::machine::Replica;
use crate::tree::{Tree, TreeLoader, Txn};
use quorate_base::wire::DecodeError;
use quorate_base::{LinkId, Now, SnapshotBody, Zxid};
use quorate_zab::packet::Proposal;

/// A snapshot that the protocol has neither installed nor rejected yet.
#[derive(Debug)]
pub(super) enum ReceivedSnapshot {
    /// Further parts arrive on this link.
    Loading(LinkId, Box<TreeLoader>),
    Loaded(Box<Tree>),
}

impl Replica {
    /// Decodes a part of the snapshot that arrives on this link.
    pub(super) fn on_snapshot_part(&mut self, link: LinkId, part: Bytes) -> Result<(), DecodeError> {
        let mut loader = self.take_loader(link);
        let fed = self.committed_tree(|old| loader.feed(part, Some(old)));
        self.received_snapshot = Some(ReceivedSnapshot::Loading(link, loader));
        fed
    }

    /// Decodes the last part of the snapshot at `zxid`.
    pub(super) fn on_snapshot_end(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        part: Bytes,
    ) -> Result<(), DecodeError> {
        self.on_snapshot_part(link, part)?;
        let loader = self.take_loader(link);
        let tree = self.committed_tree(|old| loader.finish(zxid, None, Some(old)))?;
        self.received_snapshot = Some(ReceivedSnapshot::Loaded(Box::new(tree)));
        Ok(())
    }

    /// Returns the loader of the snapshot on this link, which is new for its first part.
    fn take_loader(&mut self, link: LinkId) -> Box<TreeLoader> {
        match self.received_snapshot.take() {
            Some(ReceivedSnapshot::Loading(of, loader)) if of == link => loader,
            earlier => {
                self.release(earlier);
                Box::new(self.committed_tree(TreeLoader::replacing))
            }
        }
    }

    /// Applies a txn to the received snapshot, which may already have a part of it.
    pub(super) fn apply_to_snapshot(&mut self, proposal: Proposal) {
        let Some(ReceivedSnapshot::Loaded(tree)) = &mut self.received_snapshot else {
            unreachable!("a received snapshot is kept until it is complete")
        };
        tree.reapply(&Txn::decode(proposal.txn).expect("txns are checked when they are received"));
    }

    /// Replaces the tree with the received snapshot.
    pub(super) fn on_install(&mut self, now: Now, zxid: Zxid) {
        let Some(ReceivedSnapshot::Loaded(mut tree)) = self.received_snapshot.take() else {
            unreachable!("a received snapshot is kept until it is installed")
        };
        assert_eq!(tree.zxid(), zxid, "the installed snapshot is the received one");

        // A standby keeps its data if the source's tree cannot have followed from it.
        if self.is_tree_foreign(&tree) {
            self.release(Some(ReceivedSnapshot::Loaded(tree)));
            return self.zab.on_source_diverged(now);
        }

        // As in ZooKeeper, `/zookeeper/config` shows this server's membership, whatever the snapshot has. On a standby
        // it shows that of the source.
        if !self.zab.is_following() {
            let ensemble = self.zab.ensemble();
            let text = ensemble.to_string();
            tree.set_config(&text, ensemble.version, now.wall_ms);
            self.written.on_config(&text);
        }

        // The file is written from an image, like any other snapshot.
        let (image, digest) = (tree.image(), tree.digest());
        let body = SnapshotBody::new(move |out| image.write_body(out));

        // A snapshot fires no watches, and does not show which pending writes it includes.
        self.abandon_pause(now, CloseReason::SnapshotNeeded);
        self.replace_tree(*tree);
        self.zab.on_installed(now, body, digest);
    }

    /// Replaces the tree with one that is being written as a snapshot.
    pub(super) fn replace_tree(&mut self, tree: Tree) {
        self.snapshots.on_replaced(tree.image_bytes());
        let old = self.service.tree.write(|current| {
            tree.tenants().inherit_counts(current.tenants());
            std::mem::replace(current, tree)
        });

        // The image outlives `old`, so the nodes are freed outside of this step.
        self.effects.push(Effect::Release(old.image()));
    }

    /// Drops the received snapshot if the protocol no longer waits for it.
    pub(super) fn drop_rejected_snapshot(&mut self) {
        let rejected = self.received_snapshot.take_if(|received| match received {
            ReceivedSnapshot::Loading(link, _) => !self.zab.accepts_snapshot(*link),
            ReceivedSnapshot::Loaded(_) => !self.zab.is_completing(),
        });
        self.release(rejected);
    }

    fn release(&mut self, received: Option<ReceivedSnapshot>) {
        self.effects.extend(received.map(|received| match received {
            ReceivedSnapshot::Loading(_, loader) => Effect::Release(loader.abandon()),
            ReceivedSnapshot::Loaded(tree) => Effect::Release(tree.image()),
        }));
    }
}
