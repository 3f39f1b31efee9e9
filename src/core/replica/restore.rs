//! Replaces the tree of a standalone server by a snapshot, as ZooKeeper's command `restore` does.
//!
//! Invariants:
//! * an invalid snapshot changes nothing;
//! * no client sees the new tree before it is durable, and new zxids are above every zxid that clients have seen;
//! * no session outlives the restore;
//! * a member of an ensemble accepts only its leader's tree.
//!
//! See also: reading a snapshot file (`storage`), authorization (`net::admin`).

use bytes::Bytes;

use super::close_reason::CloseReason;
use super::event::Effect;
use super::machine::Replica;
use super::roles::role::ServingRole;
use crate::tree::Tree;
use quorate_base::{Now, Zxid};
use quorate_zab::effects::ServerState;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A member's history must be that of its ensemble.
    #[error("only a standalone server can restore a snapshot; this one is a member of an ensemble")]
    NotStandalone,
    #[error("no zxid is left for the restored tree")]
    ZxidsExhausted,
    /// The previous restored snapshot is not durable yet.
    #[error("another snapshot is being restored")]
    Busy,
    #[error("the snapshot cannot be decoded: {0}")]
    Unreadable(#[from] quorate_base::wire::DecodeError),
}

impl Replica {
    /// Replaces tree and history by a snapshot whose last txn is `last`. All sessions end, since their clients may rely
    /// on later txns. Clients are disconnected, and are served again once the last write of the returned effects is
    /// durable.
    pub fn restore(&mut self, now: Now, last: Zxid, mut body: Bytes) -> Result<Vec<Effect>, RestoreError> {
        if self.status.current() != ServerState::Standalone {
            return Err(RestoreError::NotStandalone);
        }
        if !matches!(self.role, ServingRole::Leading(_)) {
            return Err(RestoreError::Busy);
        }

        // A new zxid, since clients must not see a known zxid with other contents.
        let next = self.zab.next_zxid().ok_or(RestoreError::ZxidsExhausted)?;
        let zxid = next.max(last);
        let mut tree = Tree::from_body(zxid, body.clone(), None)?;

        // A fuzzy snapshot of Apache ZooKeeper may lack ACLs and sessions, and there is no log to replay here. The
        // repair comes first, so that the nodes of a missing session are deleted, too.
        let saved_digest = tree.digest();
        if tree.has_dangling_references() || !tree.sessions().is_empty() {
            tree.repair_sessions();
            tree.end_sessions(last);
            body = tree.image().to_body();
        }

        // The role stays idle until the new history is durable: `end_restore` resumes serving.
        self.close_service(CloseReason::Restore);
        self.role = ServingRole::Idle;

        let digest = tree.digest();
        self.replace_tree(tree);

        self.zab.restore(now, (last, zxid), body.into(), digest, saved_digest);
        self.process_zab_effects(now);
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        Ok(std::mem::take(&mut self.effects))
    }

    /// Serves clients again once a restored snapshot is durable.
    pub(super) fn end_restore(&mut self, now: Now) {
        let is_restoring =
            self.status.current() == ServerState::Standalone && matches!(self.role, ServingRole::Idle);
        if is_restoring && self.zab.is_tree_durable() {
            self.start_leading(now);
            self.on_role_started(now);
        }
    }
}
