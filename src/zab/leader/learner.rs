//! A learner, as tracked by its leader.
//!
//! Invariants:
//! * a learner is in sync only after it has acknowledged NEWLEADER and received UPTODATE.

use std::collections::VecDeque;

use super::confirmations::PingCounter;
use super::syncs::PendingSync;
use crate::WriteRoom;
use crate::codec::packet::{Packet, QuorateExtension};
use crate::inspect::LearnerProgress;
use crate::replication::learner_feed::LearnerType;
use crate::resources::Resources;
use quorate_base::{EnsembleConfig, Epoch, LinkId, LogPosition, Millis, ServerId, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LearnerStage {
    Connected,
    /// It has introduced itself, and waits for the epoch.
    Identified,
    /// LEADERINFO is sent.
    EpochProposed,
    /// It has accepted the epoch, and waits for its synchronization.
    EpochAccepted {
        /// The last txn in its log.
        last: Zxid,
        /// Its current epoch; `None` if it is not counted.
        current: Option<Epoch>,
        /// Whether it requested the tree, although its log would do.
        needs_snapshot: bool,
    },
    /// The replica is sending it the tree.
    SendingSnapshot,
    /// NEWLEADER is sent.
    Syncing,
    /// It has acknowledged NEWLEADER, and waits until the epoch is established.
    NewLeaderAcked,
    /// UPTODATE is sent. It lacks txns that are no longer in memory, and gets them from the log.
    CatchingUp(CatchUpState),
    /// UPTODATE is sent, and it gets every proposal and commit.
    InSync,
}

/// The progress of a learner that gets txns from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CatchUpState {
    /// The next part is being read from the log.
    ReadingLog,
    /// A part was sent. The next one begins at this position.
    AwaitingAck(LogPosition),
}

/// Detects that the oldest of several txns is overdue. Only two of them have a time: once `oldest` is complete,
/// `newest` takes its place, so that txns cost nothing while they are completed in time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OldestPending {
    oldest: Option<(Zxid, Millis)>,
    newest: Option<(Zxid, Millis)>,
}

impl OldestPending {
    pub(super) fn add(&mut self, zxid: Zxid, now: Millis) {
        if self.oldest.is_none() {
            self.oldest = Some((zxid, now));
        } else {
            self.newest = Some((zxid, now));
        }
    }

    /// Completes every txn up to `zxid`.
    pub(super) fn complete(&mut self, zxid: Zxid) {
        if self.oldest.is_some_and(|(oldest, _)| oldest <= zxid) {
            self.oldest = self.newest.take().filter(|(newest, _)| *newest > zxid);
        }
    }

    /// When the oldest txn was added; `None` if all are complete.
    pub(super) fn since(&self) -> Option<Millis> {
        self.oldest.map(|(_, since)| since)
    }
}

/// The packets that a learner accepts, according to its first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Apache,
    Quorate,
    QuorateWithRanges,
}

impl Dialect {
    pub(super) fn of(mark: Option<&QuorateExtension>) -> Dialect {
        match mark {
            None => Dialect::Apache,
            Some(mark) if mark.accepts_ranges => Dialect::QuorateWithRanges,
            Some(_) => Dialect::Quorate,
        }
    }
}

/// The replies that a leader owes a learner.
#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    /// The syncs that it has forwarded, oldest first.
    pub(super) syncs: VecDeque<PendingSync>,
    /// The replies about its sessions that wait, oldest first, each with the confirmation round that it needs.
    pub(super) session_replies: VecDeque<(u64, Packet)>,
}

/// A learner's connection and its progress.
#[derive(Debug)]
pub(super) struct LearnerHandler {
    pub(super) id: ServerId,
    pub(super) kind: LearnerType,
    pub(super) dialect: Dialect,
    pub(super) is_guest: bool,
    pub(super) stage: LearnerStage,
    pub(super) connected: Millis,
    pub(super) last_received: Millis,
    pub(super) resources: Resources,
    /// The last room that was announced to it.
    pub(super) room: Option<WriteRoom>,
    /// The last txn that was sent to it, or that it already had.
    pub(super) sent: Zxid,
    /// The last txn whose commit was sent to it.
    pub(super) last_commit_sent: Zxid,
    pub(super) acked: Zxid,
    /// Whether the txns that it lacks are kept in memory for it.
    pub(super) is_log_pinned: bool,
    pub(super) pending: PendingReplies,
    pub(super) unacked: OldestPending,
    pub(super) pings: PingCounter,
}

impl LearnerHandler {
    pub(super) fn new(now: Millis) -> LearnerHandler {
        LearnerHandler {
            id: ServerId::NOBODY,
            kind: LearnerType::Follower,
            dialect: Dialect::Apache,
            is_guest: false,
            stage: LearnerStage::Connected,
            connected: now,
            last_received: now,
            resources: Resources::new(),
            room: None,
            sent: Zxid::ZERO,
            last_commit_sent: Zxid::ZERO,
            acked: Zxid::ZERO,
            is_log_pinned: true,
            pending: PendingReplies::default(),
            unacked: OldestPending::default(),
            pings: PingCounter::default(),
        }
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.dialect != Dialect::Apache
    }

    pub(super) fn accepts_ranges(&self) -> bool {
        self.dialect == Dialect::QuorateWithRanges
    }

    pub(super) fn is_identified(&self) -> bool {
        self.stage != LearnerStage::Connected
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.stage == LearnerStage::InSync
    }

    /// Whether UPTODATE was sent. From then on an Apache ZooKeeper learner serves clients, even if it is not in sync.
    pub(super) fn has_up_to_date(&self) -> bool {
        matches!(self.stage, LearnerStage::InSync | LearnerStage::CatchingUp(_))
    }

    /// The zxid after which txns are kept in memory for this learner; `None` if none are kept.
    pub(super) fn pinned_after(&self) -> Option<Zxid> {
        let after = match self.stage {
            LearnerStage::Connected
            | LearnerStage::Identified
            | LearnerStage::EpochProposed
            | LearnerStage::InSync => None,
            LearnerStage::EpochAccepted { last, .. } => Some(last),
            LearnerStage::SendingSnapshot
            | LearnerStage::Syncing
            | LearnerStage::NewLeaderAcked
            | LearnerStage::CatchingUp(_) => Some(self.last_commit_sent.min(self.sent)),
        };
        after.filter(|_| self.is_log_pinned)
    }

    /// Whether it has received everything sent to it. An observer acknowledges no txns, but replies to the ping after
    /// them.
    pub(super) fn has_acked_all(&self) -> bool {
        match self.kind {
            LearnerType::Follower => self.acked >= self.sent,
            LearnerType::Observer => self.pings.has_all_replies(),
        }
    }

    /// Whether the learner can handle pings: Apache ZooKeeper learners do not expect any before NEWLEADER.
    pub(super) fn accepts_pings(&self) -> bool {
        match self.stage {
            LearnerStage::Syncing
            | LearnerStage::NewLeaderAcked
            | LearnerStage::CatchingUp(_)
            | LearnerStage::InSync => true,
            LearnerStage::EpochAccepted { .. } => self.is_quorate(),
            LearnerStage::Connected
            | LearnerStage::Identified
            | LearnerStage::EpochProposed
            | LearnerStage::SendingSnapshot => false,
        }
    }

    /// Records that the proposals up to `zxid` were sent to it.
    pub(super) fn on_proposed(&mut self, zxid: Zxid, now: Millis) {
        self.sent = zxid;
        self.unacked.add(zxid, now);
    }

    pub(super) fn on_ack(&mut self, zxid: Zxid) {
        self.acked = self.acked.max(zxid);
        self.unacked.complete(zxid);
    }

    /// Records a ping sent to it, which belongs to the current confirmation round, if any.
    pub(super) fn on_ping(&mut self, round: Option<u64>) {
        // Other learners do not reply to pings, or their reply confirms nothing.
        if self.is_in_sync() || self.has_up_to_date() && !self.is_quorate() {
            self.pings.on_ping(round);
        }
    }

    /// The learner's progress, for metrics and tests.
    pub(super) fn progress(
        &self,
        link: LinkId,
        current: &EnsembleConfig,
        last_proposed: Zxid,
    ) -> LearnerProgress {
        let votes = current.is_voter(self.id);

        // Zxids of different epochs cannot be subtracted. A follower that has acknowledged nothing in this epoch lacks
        // all of its txns.
        let lag_txns = match self.kind {
            LearnerType::Follower if last_proposed.epoch() == self.acked.epoch() => {
                last_proposed.0 - self.acked.0
            }
            LearnerType::Follower => i64::from(last_proposed.counter()),
            LearnerType::Observer => 0,
        };

        let lag = u64::try_from(lag_txns).unwrap_or(0);
        let (id, quorate, synced, acked) = (self.id, self.is_quorate(), self.is_in_sync(), self.acked);
        LearnerProgress { id, link, votes, quorate, synced, acked, lag }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_pending_advances_on_completion() {
        let mut pending = OldestPending::default();
        pending.add(Zxid(1), Millis(0));
        pending.add(Zxid(2), Millis(5));
        assert_eq!(pending.since(), Some(Millis(0)));
        pending.complete(Zxid(1));
        assert_eq!(pending.since(), Some(Millis(5)));
        pending.complete(Zxid(2));
        assert_eq!(pending.since(), None);
    }
}
