//! When a digest that differs proves that a tree is wrong.
//!
//! Apache ZooKeeper computes a txn's digest from the changes that it has not applied yet, and gets some of those wrong.
//! Its next digests are right again once these changes are applied, whereas a tree that has diverged stays so.
//!
//! See also: the comparison (`quorate_core::tree`), the consequences (`docs/internals/disks.md`).

use crate::{Millis, Zxid};

/// The rule for a running server and for its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestRule {
    /// `syncLimit`: after this time between two txns, the leader has applied the first one.
    pub gap: Millis,
    /// The txns after the first zxid and up to the second, whose digests are never wrong. If the first one ends an epoch,
    /// a quorum has overruled that epoch's leader, and no earlier digest proves anything.
    pub strict: Option<(Zxid, Zxid)>,
}

impl DigestRule {
    /// The rule by which every mismatch counts.
    pub const STRICT: DigestRule = DigestRule { gap: Millis(0), strict: Some((Zxid::NONE, Zxid(i64::MAX))) };

    /// Returns whether the snapshot at `zxid` is known to be Quorate's. ZooKeeper's may have a part of the next txn, and
    /// then contradicts its own digest.
    pub fn is_snapshot_exact(self, zxid: Zxid) -> bool {
        self != DigestRule::STRICT && self.is_proof(zxid, None)
    }

    /// Returns whether a quorum has found the digests up to `zxid` wrong, and this server's tree right.
    pub fn is_overruled(self, zxid: Zxid) -> bool {
        let Some((after, _)) = self.strict else { return false };
        zxid <= after && after.counter() == Zxid::LAST_COUNTER
    }

    /// Returns whether a mismatch at `zxid` proves a wrong tree. It has `outlasted` the gap before that txn, if any.
    pub fn is_proof(self, zxid: Zxid, outlasted: Option<Millis>) -> bool {
        match self.strict {
            Some((after, last)) if after < zxid && zxid <= last => true,
            Some(_) if self.is_overruled(zxid) => false,
            Some(_) | None => outlasted.is_some_and(|gap| gap >= self.gap),
        }
    }
}
