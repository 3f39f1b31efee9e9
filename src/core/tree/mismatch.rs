//! Compares the tree with the digests in txns, and remembers a mismatch until a later digest agrees.
//!
//! Invariants:
//! * a txn without a digest changes nothing here;
//! * a known error of Apache ZooKeeper is counted like any mismatch, but never refuses a tree. The rule for the others
//!   would: a client can repeat such an error after every gap, and some checks are strict.
//!
//! See also: what a mismatch proves (`quorate_base::DigestRule`).

use std::mem;

use super::apply_result::DigestMismatch;
use super::data_tree::Tree;
use super::node::NodeKind;
use super::txn::{Txn, TxnBody};
use crate::proto::StatPersisted;
use quorate_base::{Millis, SessionId, Zxid};

/// Maximum number of creates in a multi that are examined for a known digest error.
const QUIRKS_MAX: usize = 8;

/// The digests of txns that have differed from this tree.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MismatchRecord {
    /// `None` if the last digest has agreed.
    open: Option<OpenMismatch>,
    /// Number of those with a known error.
    known_count: u64,
    /// The last txn whose mismatch was no known error; 0 for none.
    last_unexplained: Zxid,
    /// The first txn of a replayed log that proves the tree wrong, and the tree's digest after it.
    pub(super) first_proof: Option<(Zxid, u64)>,
}

/// Consecutive digests that differ.
#[derive(Clone, Copy, Debug)]
struct OpenMismatch {
    first: Zxid,
    /// The time of the last one's txn, its difference from the tree's digest, and whether that is a known error.
    time_ms: i64,
    difference: u64,
    is_known: bool,
}

impl MismatchRecord {
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }
}

impl Tree {
    /// Returns the first txn since which no digest has agreed with the tree; `None` if the last one has.
    pub fn mismatch_since(&self) -> Option<Zxid> {
        self.apply_state.mismatches.open.map(|open| open.first)
    }

    /// Returns whether a mismatch that is no known error has not been forgiven yet.
    pub fn may_be_wrong(&self) -> bool {
        self.in_doubt || self.mismatch_since().is_some_and(|first| self.last_mismatch() >= first)
    }

    /// Returns the last txn whose digest a strict check refuses; 0 for none.
    pub fn last_mismatch(&self) -> Zxid {
        self.apply_state.mismatches.last_unexplained
    }

    /// Like [`digest_mismatch_count`](Self::digest_mismatch_count), with the known errors of Apache ZooKeeper.
    pub fn differing_digest_count(&self) -> u64 {
        self.mismatch_count + self.apply_state.mismatches.known_count
    }

    /// Compares the digest after a txn with the one in the txn or the snapshot, and adds it to the history.
    #[inline]
    pub(super) fn compare_digest(&mut self, txn: &Txn) -> Option<DigestMismatch> {
        let zxid = txn.header.zxid;

        // A tree from a fuzzy snapshot is ahead of the txns that are replayed on it, so their digests cannot match.
        // Comparing begins at the zxid of the snapshot's own digest.
        if let Some((due, expected)) = self.digest_due {
            self.digest_due.take_if(|_| due <= zxid);
            if due == zxid {
                self.compare_stated(expected);
            }
            return None;
        }
        self.history.note(zxid, self.digest);
        let expected = txn.digest?;

        // Now the tree can be verified, so the snapshot's mismatch no longer counts.
        if mem::take(&mut self.in_doubt) {
            self.mismatch_count -= 1;
        }
        if expected == self.digest {
            self.apply_state.mismatches.open = None;
            return None;
        }
        self.record_mismatch(txn, expected)
    }

    /// Compares the digest with the one in the snapshot, see [`Tree::is_digest_unverified`].
    pub(super) fn compare_stated(&mut self, expected: u64) {
        self.in_doubt = expected != self.digest;
        self.mismatch_count += u64::from(self.in_doubt);
    }

    #[cold]
    fn record_mismatch(&mut self, txn: &Txn, expected: u64) -> Option<DigestMismatch> {
        let (zxid, time_ms, previous) = (txn.header.zxid, txn.header.time, self.apply_state.mismatches.open);
        let difference = expected.wrapping_sub(self.digest);
        let previous_error = previous.filter(|it| it.is_known).map_or(0, |it| it.difference);
        let is_known = self.has_known_digest_error(txn, difference, previous_error);

        let record = &mut self.apply_state.mismatches;
        record.open =
            Some(OpenMismatch { first: previous.map_or(zxid, |it| it.first), time_ms, difference, is_known });
        if is_known {
            record.known_count += 1;
            return None;
        }
        record.last_unexplained = zxid;
        self.mismatch_count += 1;

        // The operations of a multi are pending for each other, so it can have a new error even after a gap.
        let may_be_new = |previous: &OpenMismatch| {
            matches!(txn.body, TxnBody::Multi(_)) && previous.difference != difference
        };
        let gap =
            |previous: OpenMismatch| Millis(time_ms.saturating_sub(previous.time_ms).try_into().unwrap_or(0));
        let outlasted = previous.filter(|previous| !may_be_new(previous)).map(gap);
        Some(DigestMismatch { expected, found: self.digest, outlasted })
    }

    /// Returns whether the digest of an Apache ZooKeeper leader has a known error. The operation of a create request
    /// decides whether the node is a container. But the leader goes by the request's flags when it computes the digest
    /// of this txn, and of those that it prepares meanwhile.
    fn has_known_digest_error(&self, txn: &Txn, difference: u64, previous_error: u64) -> bool {
        let body = &txn.body;
        let bodies = if let TxnBody::Multi(bodies) = body { bodies } else { std::slice::from_ref(body) };
        let creates = bodies.iter().filter_map(|body| self.possible_digest_errors(txn.header.session, body));

        // The error of the previous txn may persist. The flags are not in the txn, so every combination is tried.
        let mut sums = vec![0, previous_error];
        for errors in creates.take(QUIRKS_MAX) {
            sums = sums.iter().flat_map(|sum| errors.iter().map(|error| sum.wrapping_add(*error))).collect();
        }
        sums.contains(&difference) || bodies.iter().any(|body| self.changes_exhausted_node(body))
    }

    /// Returns whether a txn changes a node whose sequence counter is at its end. The counter then stays there in every
    /// tree, but overflows in the pending changes from which an Apache ZooKeeper leader computes digests.
    fn changes_exhausted_node(&self, body: &TxnBody) -> bool {
        let is_exhausted =
            |path: &str| self.node(path).is_some_and(|node| node.stat_persisted().cversion == i32::MAX);
        let has_exhausted_parent =
            |path: &str| path.rfind('/').is_some_and(|slash| is_exhausted(&path[..slash.max(1)]));

        match body {
            TxnBody::Create(create) => has_exhausted_parent(&create.path),
            TxnBody::Delete { path, .. } => has_exhausted_parent(path),
            TxnBody::CloseSession { paths } => paths.iter().any(|path| has_exhausted_parent(path)),
            TxnBody::SetData(set) => is_exhausted(&set.path),
            TxnBody::SetAcl { path, .. } => is_exhausted(path),
            TxnBody::CreateSession { .. }
            | TxnBody::Error { .. }
            | TxnBody::Check { .. }
            | TxnBody::Multi(_) => false,
        }
    }

    /// Returns the digest error of a create for each kind of node that its flags may have named, 0 for the actual one.
    fn possible_digest_errors(&self, session: SessionId, body: &TxnBody) -> Option<Vec<u64>> {
        let TxnBody::Create(create) = body else { return None };
        let flagged: &[NodeKind] = match create.kind.node_kind(session) {
            NodeKind::Persistent => &[NodeKind::Persistent, NodeKind::Container],
            NodeKind::Container => &[NodeKind::Persistent, NodeKind::Container, NodeKind::Ephemeral(session)],
            NodeKind::Ephemeral(_) | NodeKind::Ttl(_) => return None,
        };

        let node = self.node(&create.path)?;
        let sums = node.sums(&create.path);
        let error_as = |kind: &NodeKind| {
            let stat = StatPersisted { ephemeral_owner: kind.as_owner(), ..*node.stat_persisted() };
            u64::from(sums.with(&create.path, &stat).part).wrapping_sub(u64::from(sums.part))
        };
        Some(flagged.iter().map(error_as).collect())
    }
}
