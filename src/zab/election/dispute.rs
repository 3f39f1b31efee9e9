//! Decides whether a tree or the leader's digest is wrong, if the two differ.
//!
//! A voter that finds a mismatch gives up its vote, and reports its own digest. If a quorum reports the same one, their
//! trees are right and they vote again. Otherwise a leader replaces the tree.
//!
//! Invariants:
//! * a vote returns only to a disk that was complete at the mismatch, and whose files no leader has replaced since. Any
//!   other wrong tree has no `quorate_after`, without which there is no dispute;
//! * a digest is reported until its tree is replaced, since a lagging peer may need it long after the decision.
//!
//! See also: the stored condition (`disk`), the rules (`docs/internals/disks.md`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::{error, warn};

use crate::context::ZabContext;
use crate::election::Looking;
use crate::election::vote::Notification;
use crate::machine::{Zab, ZabRole};
use quorate_base::wire::{Reader, Writer};
use quorate_base::{DiskCondition, Millis, Now, ServerId, Zxid};

/// The digest of a server's tree after a txn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeDigest {
    pub zxid: Zxid,
    pub digest: u64,
}

impl TreeDigest {
    pub(super) fn encode(&self, out: &mut Writer) {
        out.i64(self.zxid.0).i64(self.digest.cast_signed());
    }

    /// Returns `None` at the end of a report.
    pub(super) fn decode(reader: &mut Reader) -> Option<TreeDigest> {
        let zxid = Zxid(reader.i64("disputed zxid").ok()?);
        Some(TreeDigest { zxid, digest: reader.i64("disputed digest").ok()?.cast_unsigned() })
    }
}

/// The digests with which this server and its peers contradict a txn.
#[derive(Debug, Default)]
pub(crate) struct Dispute {
    pub(crate) own: Option<TreeDigest>,
    /// The end of the wait for the peers to apply the same txn.
    until: Millis,
    reported: BTreeMap<ServerId, TreeDigest>,
    /// The last disputed txn for which this server has verified its own tree.
    verified: Zxid,
}

impl ZabContext {
    /// The time until which this server joins no leader, since that leader's tree may be the wrong one.
    pub(crate) fn dispute_end(&self) -> Option<Millis> {
        let is_open =
            self.disk.condition() == DiskCondition::WrongTree && self.now() < self.disk.dispute.until;
        if is_open { Some(self.disk.dispute.until) } else { None }
    }

    /// Whether a quorum has this digest.
    fn is_confirmed(&self, digest: TreeDigest) -> bool {
        let own = self.disk.dispute.own.map(|own| (self.id(), own));
        let all = self.disk.dispute.reported.iter().map(|(id, digest)| (*id, *digest)).chain(own);
        let agreeing: BTreeSet<_> = all.filter(|(_, other)| *other == digest).map(|(id, _)| id).collect();
        self.membership.is_quorum(&agreeing)
    }

    /// Returns the vote to this disk if a quorum confirms its tree.
    fn settle_dispute(&mut self) {
        let Some(own) = self.disk.dispute.own else { return };
        if self.disk.condition() == DiskCondition::WrongTree && self.is_confirmed(own) {
            warn!(zxid = %own.zxid, "a quorum has the same tree, so the txn's digest was wrong; voting again");
            self.on_tree_confirmed(own.zxid);
            self.peers.end_recovery();
        }
    }
}

impl Zab {
    /// Whether other voters can decide about a mismatch at `zxid`. Only with a leader that runs Quorate do all of them
    /// stop at the same txn.
    pub fn can_dispute(&self, zxid: Zxid) -> bool {
        let ctx = &self.ctx;
        let has_peers = !ctx.is_alone() && !ctx.is_sole_voter();
        has_peers && ctx.is_voter() && ctx.standby.is_none() && self.digest_rule().is_proof(zxid, None)
    }

    /// Gives up the vote, unless an earlier run has, and asks the other voters whether they have the same tree.
    pub fn dispute_digest(&mut self, now: Now, digest: TreeDigest) {
        assert!(self.can_dispute(digest.zxid), "only a voter with peers disputes a digest");
        let ctx = &mut self.ctx;
        ctx.clock.set(now);
        let is_found_by_start = ctx.disk.condition() == DiskCondition::WrongTree;
        let pause = if is_found_by_start { Millis(0) } else { ctx.on_wrong_tree() };
        (ctx.disk.dispute.own, ctx.disk.dispute.until) = (Some(digest), ctx.now() + ctx.ticks(1).max(pause));

        if !is_found_by_start {
            ctx.settle_dispute();
            let looking = Looking::start(ctx);
            self.enter(Some(ZabRole::Looking(looking)));
        }
    }

    /// Returns whether this server should verify its tree: a peer contradicts it, and no leader is left to decide. That
    /// is due once for each txn.
    pub fn take_doubt(&mut self) -> bool {
        if !matches!(self.role, ZabRole::Looking(_)) {
            return false;
        }
        let disputed = self.ctx.disk.dispute.reported.values().map(|digest| digest.zxid);
        let Some(last) = disputed.filter(|zxid| self.has_agreed(*zxid)).max() else { return false };
        let is_due = self.ctx.disk.dispute.verified != last;
        self.ctx.disk.dispute.verified = last;
        is_due
    }

    /// Whether this server has applied the txn `zxid` without a dispute.
    fn has_agreed(&self, zxid: Zxid) -> bool {
        self.ctx.disk.is_complete() && self.can_dispute(zxid) && self.delivered() >= zxid
    }

    /// Counts the digest in a voter's notification. Returns the next role if that decides about this server's tree.
    pub(crate) fn on_reported_digest(
        &mut self,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        let Some(digest) = notification.report.as_ref().and_then(|report| report.disputed) else {
            self.ctx.disk.dispute.reported.remove(&from);
            return None;
        };
        if !self.ctx.membership.is_voter(from) || from == self.ctx.id() {
            return None;
        }
        self.ctx.disk.dispute.reported.insert(from, digest);

        let has_agreed = self.has_agreed(digest.zxid);
        let ctx = &mut self.ctx;
        if !ctx.disk.is_complete() {
            ctx.settle_dispute();
            if !ctx.disk.is_complete() {
                return None;
            }
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }
        if !has_agreed || !ctx.is_confirmed(digest) {
            return None;
        }

        error!(zxid = %digest.zxid, "a quorum has another tree than this server; test this machine's memory");
        let pause = ctx.on_tree_refuted();
        Some(ZabRole::Looking(Looking::start_after(ctx, pause)))
    }
}
