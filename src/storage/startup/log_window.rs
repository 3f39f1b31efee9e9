//! Applies a long log to the snapshot's tree while it is read, and holds back only its end.
//!
//! Invariants:
//! * every txn is either applied or held, and the held ones are the last of the log;
//! * only committed txns are applied: a leader may truncate the others, and no other server may get a tree with them;
//! * no txn is applied that could still change this server's membership: the protocol must see those.
//!
//! See also: reading the log (`replay`), the rules (`docs/internals/disks.md`).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::log::format::is_reconfig;
use crate::state::dynamic_config::StoredMembership;
use quorate_base::{ApplyTxn, DigestRule, EnsembleConfig, SourceRecord, Zxid};

/// Size of the last txns, which are held in any case. If this server leads, it sends them to its learners. Checking
/// them on a copy of the tree takes up to ten times as much memory.
pub(crate) const HELD_BYTES: usize = 1 << 20;

/// The txns that a start may apply by itself. It holds the first other one, and all that follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApplyLimits {
    last: Zxid,
    last_reconfig: Zxid,
    /// How it judges their digests.
    pub digests: DigestRule,
}

impl ApplyLimits {
    pub(crate) fn new(
        committed: Zxid,
        source: Option<&SourceRecord>,
        membership: &StoredMembership,
        digests: DigestRule,
    ) -> ApplyLimits {
        match source {
            // A standby's stored membership is its own, while the reconfigs are those of its source.
            Some(SourceRecord::Following { promotions }) if promotions.is_empty() => {
                ApplyLimits { last: committed, last_reconfig: Zxid::NONE, digests }
            }
            // Any txn may be the one that promotes this standby.
            Some(SourceRecord::Following { .. } | SourceRecord::Joined { .. }) => {
                ApplyLimits { last: Zxid::NONE, last_reconfig: Zxid::NONE, digests }
            }
            Some(SourceRecord::Left(_)) | None => {
                let stored =
                    membership.current.as_ref().and_then(|(text, _)| EnsembleConfig::parse(text).ok());
                ApplyLimits {
                    last: committed,
                    last_reconfig: stored.map_or(Zxid::NONE, |stored| stored.version),
                    digests,
                }
            }
        }
    }

    fn allow(self, zxid: Zxid, txn: &[u8]) -> bool {
        zxid <= self.last && (zxid <= self.last_reconfig || !is_reconfig(txn))
    }
}

/// The txns that a start has applied.
#[derive(Debug, Default)]
pub(crate) struct AppliedTxns {
    pub count: usize,
    /// The first digest that proves the tree wrong.
    pub mismatch: Option<String>,
}

/// The last txns that were read.
pub(crate) struct LogWindow<T> {
    apply: ApplyTxn<T>,
    limits: ApplyLimits,
    held: VecDeque<(Zxid, Bytes)>,
    held_bytes: usize,
    applied: AppliedTxns,
}

impl<T> LogWindow<T> {
    pub(crate) fn new(apply: ApplyTxn<T>, limits: ApplyLimits) -> LogWindow<T> {
        LogWindow { apply, limits, held: VecDeque::new(), held_bytes: 0, applied: AppliedTxns::default() }
    }

    /// Adds the next txns, and applies those to `tree` that they push out of the window.
    pub(crate) fn extend(&mut self, txns: Vec<(Zxid, Bytes)>, tree: &mut T) {
        self.held_bytes += txns.iter().map(|(_, txn)| txn.len()).sum::<usize>();
        self.held.extend(txns);

        while let Some((zxid, txn)) = self.held.pop_front_if(|(zxid, txn)| {
            self.held_bytes - txn.len() >= HELD_BYTES && self.limits.allow(*zxid, txn)
        }) {
            self.held_bytes -= txn.len();
            self.applied.count += 1;

            // A mismatch does not end the replay: the tools that recover a disk need all of its txns.
            if let Err(mismatch) = (self.apply)(tree, zxid, txn, self.limits.digests) {
                self.applied.mismatch.get_or_insert(mismatch);
            }
        }
    }

    pub(crate) fn finish(self) -> (AppliedTxns, Vec<(Zxid, Bytes)>) {
        (self.applied, self.held.into())
    }
}
