//! Applies committed txns: to the tree, the watches, and the clients that wait for them.
//!
//! Invariants:
//! * the events of a txn are in the mailboxes before any client can read its change;
//! * a read that waits in the event loop for a write is answered before any later txn is applied.
//!
//! See also: the effect of a txn on the tree (`tree`), the order of replies (`clients`).

use std::sync::atomic::Ordering::Relaxed;

use tracing::{error, warn};

use super::close_reason::CloseReason;
use super::event::Effect;
use super::machine::{Replica, ReplyTo};
use super::prepare::Switch;
use super::roles::role::ServingRole;
use super::snapshot_scheduler::SnapshotTrigger;
use crate::proto::Op;
use crate::tree::{
    ApplyResult, DigestMismatch, Hints, NodeChange, NodeLocation, PrefetchDepth, Tree, Txn, TxnBody,
};
use quorate_base::{DiskCondition, Now};
use quorate_zab::ServerState;
use quorate_zab::TreeDigest;
use quorate_zab::packet::Proposal;

/// Number of txns that are applied under one write lock of the tree. Connections read in between, and wait for at most
/// a few dozen microseconds.
const TXNS_PER_HOLD: usize = 16;
/// How many times as many txns are kept for a missing voter as for guests. A frozen leader misses seconds of them.
const AWAITED_VOTER_FACTOR: usize = 8;

/// The warning about a mismatch that does not prove a wrong tree.
pub(super) const DIGEST_DOUBT: &str =
    "digest mismatch in a txn that ZooKeeper may have miscalculated; continuing unless it lasts";

/// A txn that is applied once it is committed.
#[derive(Debug)]
pub(crate) struct PendingTxn {
    pub(super) txn: Txn,
    /// Results of lookups during preparation; `None` if they must be repeated.
    pub(super) found: Option<NodeLocation>,
    pub(super) origin: ReplyTo,
    /// Its size in the log.
    pub(super) bytes: usize,
    /// The length of its data, which is only in the log; `None` for null.
    pub(super) data_bytes: Option<usize>,
}

impl PendingTxn {
    /// Decodes a txn that was not prepared here, and for which no client of this server waits.
    pub(super) fn read(proposal: Proposal) -> PendingTxn {
        let bytes = proposal.txn.len();
        let txn = Txn::decode(proposal.txn).expect("txns are checked when they are received or recovered");
        PendingTxn::new(txn, bytes)
    }

    /// Creates a decoded txn of this size in the log, for which no client of this server waits.
    pub(super) fn new(txn: Txn, bytes: usize) -> PendingTxn {
        PendingTxn { txn, found: None, origin: ReplyTo::Nobody, bytes, data_bytes: None }
    }
}

impl Replica {
    /// Applies txns in batches, which end where a client must read the state between two txns.
    pub(super) fn on_deliver(&mut self, now: Now, proposals: Vec<Proposal>) {
        if self.is_read_only() {
            // This server is about to lead, and its new status arrives only after these txns. They must be applied to
            // the committed tree, which `close_service` restores.
            self.close_service(CloseReason::RoleEnded);
        }

        let mut batch = Vec::with_capacity(TXNS_PER_HOLD.min(proposals.len()));
        for proposal in proposals {
            let mut due = self.due(proposal);
            if let Some(pause) = self.serving.pause_mut() {
                due.origin = pause.take_origin(&due.txn.header, &self.clients.barriers);
            }

            // Held reads must not see a later write of their connection. Everything that they wait for precedes it.
            let session = due.txn.header.session;
            if !self.clients.barriers.is_empty()
                && let Some(conn) = due.origin.conn()
                && self.clients.barriers.on_write(session, conn)
            {
                self.apply(now, &std::mem::take(&mut batch));
                self.release_reads(now, session, conn);
            }

            // Reads that wait for this txn must be answered before the next one is applied.
            let has_reads = self.has_reads_behind(due.origin);
            batch.push(due);
            if has_reads || batch.len() == TXNS_PER_HOLD {
                self.apply(now, &batch);
                batch.clear();
            }
        }

        if !batch.is_empty() {
            self.apply(now, &batch);
        }
        self.release_passed_reads(now);
    }

    /// Applies txns under one write lock of the tree, and handles their results after it.
    fn apply(&mut self, now: Now, batch: &[PendingTxn]) {
        let (watches, conns_to_notify) = (&self.service.watches, self.clients.pending_notifications());
        let (is_audited, mut deleted) = (self.service.is_audited.load(Relaxed), Vec::new());
        let has_tenants = self.service.settings.tenants == Switch::On;

        // Watches fire under the write lock, so that no client can read a change before its event is in the mailbox.
        let (applied, image_bytes) = self.service.tree.write(|tree| {
            // Prefetches the nodes of all txns, so that their memory accesses overlap.
            tree.fetch(batch.iter().filter_map(|due| Some((due.found?.place, due.txn.body.path()?))));

            // A learner has not looked up its nodes yet. The hints are of no use once the tree changes, but the nodes
            // stay in the processor's cache.
            if batch.len() > 1 && batch[0].found.is_none() {
                Hints::new(tree, PrefetchDepth::Node, batch.iter().map(|due| due.txn.body.path()));
            }

            let mut apply = |PendingTxn { txn, found, .. }: &PendingTxn| {
                let zxid = txn.header.zxid;
                let is_logged = is_audited && matches!(txn.body, TxnBody::CloseSession { .. });
                let tenants = has_tenants.then(|| tree.share_tenants());
                tree.apply_with_listener(*found, txn, &mut |change| {
                    self.service.meters.on_change(change);
                    if let (true, NodeChange::Deleted { path, .. }) = (is_logged, change) {
                        deleted.push((txn.header.session, path.to_owned()));
                    }
                    watches.fire(now.mono, zxid, change, tenants.as_deref(), conns_to_notify);
                })
            };
            let applied: Vec<ApplyResult> = batch.iter().map(&mut apply).collect();
            (applied, tree.image_bytes())
        });

        self.restore_config(now, batch);
        if !deleted.is_empty() {
            self.effects.push(Effect::EphemeralsDeleted(deleted));
        }
        self.service.meters.applied.add(batch.len() as u64);

        // Txns from a synchronization are old, and would distort the statistics.
        if let ServingRole::Leading(_) | ServingRole::Learning(_) = self.role {
            let took = batch.iter().map(|due| u64::try_from(now.wall_ms - due.txn.header.time).unwrap_or(0));
            self.service.meters.propagation.observe_all(took);
            batch.iter().for_each(|due| self.written.on_applied(&due.txn.body));
        }

        self.retain_txns(image_bytes);

        // The tree has these changes now, so later requests no longer need their outstanding copies.
        if let ServingRole::Leading(leading) = &mut self.role {
            leading.on_applied(&applied);
        }

        // Replies are created after the lock is released, since the reads that are queued behind them take it again.
        for (due, applied) in batch.iter().zip(&applied) {
            self.on_applied(now, due, applied);
        }

        // A snapshot of a wrong tree would hide the txn that contradicts it.
        if self.has_wrong_tree() {
            return;
        }

        let Some(last) = applied.last() else { return };
        self.effects.push(Effect::MarkCommitted(last.zxid));
        for due in batch {
            if self.snapshots.is_due_after_txn(due.bytes, image_bytes) {
                self.snapshots.defer(SnapshotTrigger::Policy, last.zxid, self.service.tree.read(Tree::image));
            }
        }

        if self.snapshots.begin_required(last.zxid) {
            self.snapshots.defer(SnapshotTrigger::Policy, last.zxid, self.service.tree.read(Tree::image));
        }
    }

    /// Sets how many txns stay in memory to spare a lagging learner a snapshot. The larger the tree, the more are worth it.
    pub(super) fn retain_txns(&mut self, image_bytes: u64) {
        // A paused guest, or a voter that has missed the election, would lose its clients with a snapshot, however small
        // the tree is.
        let zab = &self.settings.zab;
        let recent_bytes = match self.status.current() {
            _ if self.settings.keeps_connections == Switch::Off => 0,
            ServerState::Leading(_) if self.zab.is_missing_voter() => {
                zab.recent_txn_bytes() * AWAITED_VOTER_FACTOR
            }
            ServerState::Joining(_) | ServerState::Following(..) if self.zab.ensemble().is_voter(zab.id) => {
                zab.recent_txn_bytes()
            }
            _ => 0,
        };
        self.zab.set_retained_bytes(self.settings.diff_bytes(image_bytes).max(recent_bytes as u64));
    }

    /// Returns whether the tree is known to contradict a digest. Then it is neither served nor written.
    pub fn has_wrong_tree(&self) -> bool {
        self.zab.disk_condition() == DiskCondition::WrongTree
    }

    /// Returns whether the nodes contradict the tree's own digest. The files have none of that corruption, so the process
    /// must restart before it handles another event.
    pub fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    /// Adds `delta` to the digests of a leader's next txns. For simulations of corrupt memory.
    #[doc(hidden)]
    pub fn shift_proposed_digest(&mut self, delta: u64) {
        if let ServingRole::Leading(leading) = &mut self.role {
            leading.shift_digest(delta);
        }
    }

    /// Restores this server's membership in `/zookeeper/config` after a reconfig of its former source was applied. That
    /// reconfig is in the log, but older than the membership, whose version is the start of an epoch.
    fn restore_config(&mut self, now: Now, applied: &[PendingTxn]) {
        let ensemble = self.zab.ensemble();
        let version = ensemble.version;
        let is_overridden =
            |PendingTxn { txn, .. }: &PendingTxn| txn.header.zxid < version && txn.body.op() == Op::Reconfig;
        if version.counter() == 0 && applied.iter().any(is_overridden) {
            let text = ensemble.to_string();
            self.service.tree.write(|tree| tree.set_config(&text, version, now.wall_ms));
        }
    }

    /// Returns the pending txn of a proposal. Decodes it, unless it was prepared here.
    fn due(&mut self, proposal: Proposal) -> PendingTxn {
        match &mut self.role {
            ServingRole::Leading(leading) => leading.due(proposal),
            ServingRole::Learning(learning) => learning.due(proposal, &self.clients.barriers),
            ServingRole::Idle => PendingTxn::read(proposal),
        }
    }

    fn has_reads_behind(&self, origin: ReplyTo) -> bool {
        match origin {
            ReplyTo::Request(conn) | ReplyTo::LocalEphemeral(conn) => self.clients.has_pending_reads(conn),
            ReplyTo::Connect(_) | ReplyTo::Nobody => false,
        }
    }

    fn on_applied(&mut self, now: Now, due: &PendingTxn, applied: &ApplyResult) {
        let PendingTxn { txn, origin, .. } = due;

        self.complete(now, *origin, txn, applied);
        self.disconnect_closed_sessions(*origin, applied);
        self.drop_client_if_moved(*origin, txn);
        self.mark_if_superseded(txn);

        if (applied.raises_doubt || applied.mismatch.is_some()) && !self.needs_restart {
            self.on_digest_mismatch(now, applied);
        }
    }

    /// Checks the nodes against the tree's own digest. This reads all of them, so it is only for a server that does not serve.
    pub(super) fn verify_tree(&mut self) {
        self.needs_restart |= self.committed_tree(Tree::image).write_body(&mut std::io::sink()).is_err();
    }

    /// Finds out whether this tree or the txn's digest is wrong. No quorum is needed to overrule corrupt nodes.
    fn dispute_digest(&mut self, now: Now, digest: TreeDigest) {
        self.verify_tree();
        if !self.needs_restart {
            // If the tree is confirmed, later starts should not have to replay the wrong digests.
            self.snapshots.require_after(self.zab.last_logged());
            self.zab.dispute_digest(now, digest);
        }
    }

    #[cold]
    fn on_digest_mismatch(&mut self, now: Now, applied: &ApplyResult) {
        let (zxid, rule) = (applied.zxid, self.zab.digest_rule());
        match applied.mismatch.filter(|mismatch| rule.is_proof(zxid, mismatch.outlasted)) {
            // Revoking the lease stops the connections from serving the wrong tree, even before they receive a message.
            Some(DigestMismatch { expected, found, .. }) => {
                error!(%zxid, expected, found, "tree digest mismatch");
                self.revoke_lease();
                if self.zab.can_dispute(zxid) && self.zab.disk_condition().is_complete() {
                    self.dispute_digest(now, TreeDigest { zxid, digest: found });
                } else {
                    self.zab.on_digest_mismatch(now);
                }
            }
            None if applied.raises_doubt => {
                if let Some(suppressed) = self.digest_warnings.record(now.mono) {
                    warn!(%zxid, suppressed, "{DIGEST_DOUBT}");
                }
            }
            None => {}
        }
    }
}
