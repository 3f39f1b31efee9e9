//! Chooses how to synchronize a learner: DIFF, TRUNC or SNAP.
//!
//! Invariants:
//! * after the synchronization a learner has every txn up to the plan's point, and none that the leader lacks;
//! * a truncation ends at a txn that the learner's log provably has, at or before the plan's point.
//!
//! See also: sending packets (`leader`), sending the tree (`replica`).

use crate::replication::log_tail::LogTail;
use quorate_base::{Epoch, Zxid};

/// The history that a learner reports in ACKEPOCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StateSummary {
    /// The last txn in its log.
    pub(crate) last: Zxid,
    /// Its current epoch; `None` if it must not be counted.
    pub(crate) current: Option<Epoch>,
    /// Whether it runs Quorate: then its snapshots have no uncommitted txns, and it can truncate across epochs.
    pub(crate) quorate: bool,
}

/// The first packet of a synchronization, and the start of the txns after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncPlan {
    /// The learner keeps everything. The txns after `from` follow.
    Diff {
        /// The last txn that both have.
        from: Zxid,
    },
    /// The learner truncates to `to`. The txns after it follow.
    Trunc {
        /// A txn that both have.
        to: Zxid,
    },
    /// The learner gets the whole tree.
    Snap,
}

/// Chooses the plan. `sync_point` is the last txn to send, `current` the leader's current epoch, whose initial history
/// it has.
///
/// Two histories with the same txn are equal up to it. A learner with a txn of epoch e has the whole initial history of
/// e, and so does a leader whose current epoch is e or later: therefore both have the last txn before epoch e.
pub(crate) fn plan(history: &LogTail, sync_point: Zxid, current: Epoch, summary: StateSummary) -> SyncPlan {
    let last = summary.last;

    // A learner whose disk is empty or unusable reports a zxid that says nothing about its log.
    let asks_for_snapshot = last == Zxid::ZERO && summary.current.is_none();
    if last < Zxid::ZERO || asks_for_snapshot {
        return SyncPlan::Snap;
    }

    if last == sync_point {
        return SyncPlan::Diff { from: last };
    }

    // An empty log needs everything anyway. A log from a later epoch than the leader's has no provable common part.
    if last == Zxid::ZERO || last.epoch() > current {
        return SyncPlan::Snap;
    }

    // Even beyond the point: txns proposed by this leader may have been acknowledged, and must not be truncated.
    if last == history.base() || history.position(last).is_some() {
        return SyncPlan::Diff { from: last };
    }

    // The learner's log ends before the txns in memory.
    if last <= history.base() {
        return SyncPlan::Snap;
    }

    // The leader does not have the learner's last txn, so go back to the newest one that both have. Not beyond the sync
    // point: the learner delivers what it keeps, and no correct one has txns of this epoch that the leader lacks.
    let last_common = history.before(last).min(sync_point);
    if last.counter() == 0 {
        // The start of an epoch is not a txn: the learner has only the epoch's initial history, which the leader has,
        // too.
        return SyncPlan::Diff { from: last_common };
    }

    // An Apache ZooKeeper learner cannot be truncated across an epoch boundary, so it gets the tree instead.
    if last_common.epoch() == last.epoch() || summary.quorate {
        SyncPlan::Trunc { to: last_common }
    } else {
        SyncPlan::Snap
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[derive(PartialEq)]
    enum Peer {
        Quorate,
        Apache,
    }

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    /// Snapshot at (1,3), then (1,4), (1,5), (3,1), (3,2).
    fn history() -> LogTail {
        let txns = [(1, 4), (1, 5), (3, 1), (3, 2)];
        let txns = txns.iter().map(|(epoch, counter)| (zxid(*epoch, *counter), Bytes::new())).collect();
        LogTail::new(zxid(1, 3), txns, 500)
    }

    fn of(last: Zxid, peer: Peer) -> SyncPlan {
        let claim = StateSummary { last, current: Some(last.epoch()), quorate: peer == Peer::Quorate };
        plan(&history(), zxid(3, 2), Epoch(3), claim)
    }

    #[test]
    fn learner_within_the_log_gets_a_diff() {
        for from in [zxid(1, 3), zxid(1, 5), zxid(3, 1), zxid(3, 2)] {
            assert_eq!(of(from, Peer::Apache), SyncPlan::Diff { from }, "{from}");
            let claim = StateSummary { last: from, current: None, quorate: false };
            assert_eq!(plan(&history(), zxid(1, 4), Epoch(3), claim), SyncPlan::Diff { from }, "{from}");
        }
    }

    #[test]
    fn learner_before_the_log_gets_a_snapshot() {
        for last in [zxid(1, 2), Zxid::ZERO, Zxid::NONE, zxid(1, 0)] {
            assert_eq!(of(last, Peer::Quorate), SyncPlan::Snap, "{last}");
        }
    }

    #[test]
    fn divergent_tail_is_truncated_to_the_common_zxid() {
        assert_eq!(of(zxid(1, 9), Peer::Apache), SyncPlan::Trunc { to: zxid(1, 5) });
        assert_eq!(of(zxid(3, 4), Peer::Apache), SyncPlan::Trunc { to: zxid(3, 2) });
        assert_eq!(of(zxid(2, 4), Peer::Quorate), SyncPlan::Trunc { to: zxid(1, 5) });
        assert_eq!(of(zxid(2, 4), Peer::Apache), SyncPlan::Snap);
    }

    #[test]
    fn trunc_never_goes_beyond_the_sync_point() {
        let claim = StateSummary { last: zxid(3, 9), current: None, quorate: true };
        assert_eq!(plan(&history(), zxid(3, 1), Epoch(3), claim), SyncPlan::Trunc { to: zxid(3, 1) });
    }

    #[test]
    fn epoch_start_zxid_is_not_a_txn() {
        assert_eq!(of(zxid(3, 0), Peer::Apache), SyncPlan::Diff { from: zxid(1, 5) });
        assert_eq!(of(zxid(2, 0), Peer::Apache), SyncPlan::Diff { from: zxid(1, 5) });
    }

    #[test]
    fn learner_from_a_later_epoch_gets_a_snapshot() {
        assert_eq!(of(zxid(4, 1), Peer::Quorate), SyncPlan::Snap);
    }

    #[test]
    fn learner_that_cannot_truncate_requests_a_snapshot_with_zxid_0() {
        let claim = StateSummary { last: Zxid::ZERO, current: None, quorate: true };
        assert_eq!(plan(&LogTail::new(Zxid::ZERO, vec![], 1), Zxid::ZERO, Epoch(1), claim), SyncPlan::Snap);
        let fresh = StateSummary { current: Some(Epoch(0)), ..claim };
        let from = Zxid::ZERO;
        assert_eq!(plan(&LogTail::new(from, vec![], 1), from, Epoch(1), fresh), SyncPlan::Diff { from });
    }
}
