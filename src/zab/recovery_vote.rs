//! Elections in an ensemble that has too few complete disks for a quorum.
//!
//! A server whose disk is empty or incomplete has no vote, since it may have acknowledged txns that it lacks. If
//! failures take the vote of a majority in this way, no leader could be elected any more, although the data may be
//! there. What was acknowledged and still exists is on one of the voters' disks. So once every voter has reported its
//! disk, the servers without a vote support the one with the best history:
//!
//! | Voters report | Result |
//! | --- | --- |
//! | a quorum of complete disks | they elect a leader, which fills this disk |
//! | all disks, too few of them complete | this server votes for the best history |
//! | not all disks | this server waits, and names the voters that it waits for |
//!
//! Invariants:
//! * such a vote is for the best history among all voters' disks, or for one that is better still;
//! * it ends with the election: the next one needs new reports.
//!
//! See also: empty disks of a new ensemble (`bootstrap_vote`), when a history becomes incomplete (`incomplete`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::{error, warn};

use super::context::ZabContext;
use super::settings::Standing;
use super::vote::{DiskHistory, Notification, PeerState, Vote, raw_epoch};
use quorate_base::{Epoch, Millis, ServerId, Zxid};

/// How long a report counts. Every Quorate server that looks for a leader notifies the others at least every two
/// seconds, and Apache ZooKeeper replies to each notification of a server without a vote, see [`ROUND_WITHOUT_VOTE`].
const REPORT_MS: Millis = Millis(5_000);
/// When the voters that have not reported are logged: not while an ensemble starts, and then at this interval.
const FIRST_LOG_MS: Millis = Millis(10_000);
const LOG_INTERVAL_MS: Millis = Millis(30_000);

/// The round in the notifications of a server without a vote. Apache ZooKeeper repeats its own vote at intervals of up
/// to a minute, but replies at once to a notification with an older round than its own, and its rounds begin at 1.
pub(super) const ROUND_WITHOUT_VOTE: i64 = 0;

/// The disk of a voter that looks for a leader, as that voter reported it.
#[derive(Clone, Copy, Debug)]
struct DiskReport {
    disk: DiskHistory,
    /// The server whose disk that is: the sender, or the server that it votes for. Apache ZooKeeper reports its own
    /// history only as long as it votes for itself. Later its history is not better than that of its candidate.
    owner: ServerId,
    at: Millis,
}

/// The disks of the other voters, and the vote that follows from them.
#[derive(Debug, Default)]
pub(super) struct RecoveryVote {
    reports: BTreeMap<ServerId, DiskReport>,
    /// The best history, once every voter has reported; `None` before that.
    pub(super) vote: Option<Vote>,
    /// The voters that have not reported; empty unless this server waits for them.
    pub(super) missing: BTreeSet<ServerId>,
    next_log: Option<Millis>,
}

impl ZabContext {
    /// Whether this server has a vote, by its own disk or by the reports of all voters.
    pub(super) fn has_vote(&self) -> bool {
        self.may_vote || self.recovery.vote.is_some()
    }

    /// Ends the vote that follows from the reports.
    pub(super) fn end_recovery_vote(&mut self) {
        self.recovery.vote = None;
        self.recovery.missing.clear();
    }

    /// Records the disk of a voter that looks for a leader.
    pub(super) fn on_disk_report(&mut self, from: ServerId, notification: &Notification) {
        let Notification { state, vote, history, .. } = notification;
        if *state != PeerState::Looking {
            self.recovery.reports.remove(&from);
            return;
        }
        let at = self.now.mono;
        let previous =
            self.recovery.reports.get(&from).filter(|previous| vote.leader != from && previous.owner == from);
        let report = match (history, previous) {
            (Some(disk), _) => DiskReport { disk: *disk, owner: from, at },
            (None, Some(previous)) => DiskReport { at, ..*previous },
            (None, None) => DiskReport { disk: DiskHistory::of_vote(vote), owner: vote.leader, at },
        };
        self.recovery.reports.insert(from, report);
    }

    /// Without a vote: whether every voter has reported and too few disks are complete, so that this server votes for
    /// the best history from now on.
    pub(super) fn find_recovery_vote(&mut self) -> Option<Vote> {
        if self.has_vote() || !self.is_voter() || self.settings.standing != Standing::Member {
            return None;
        }

        let now = self.now.mono;
        self.recovery.reports.retain(|_, report| now.since(report.at) <= REPORT_MS);
        let own_report = DiskReport { disk: self.disk_history(), owner: self.id(), at: now };
        let mut reports = self.recovery.reports.clone();
        reports.insert(self.id(), own_report);
        let voters = self.membership.voters();
        reports.retain(|id, _| voters.contains(id));

        // With a quorum of complete disks the normal election works, and its leader fills this disk.
        let complete =
            reports.iter().filter(|(_, report)| report.disk.is_complete).map(|(id, _)| *id).collect();
        if self.membership.is_quorum(&complete) {
            self.recovery.missing.clear();
            return None;
        }

        let disks: BTreeMap<ServerId, DiskHistory> = reports
            .iter()
            .filter(|(id, report)| report.owner == **id)
            .map(|(id, report)| (*id, report.disk))
            .collect();

        // The candidate of another voter may have lost data since. Then that voter may have the best history.
        let is_known = |voter: &ServerId| {
            let report = reports.get(voter);
            report.is_some_and(|report| {
                disks.get(&report.owner).is_some_and(|disk| disk.rank() >= report.disk.rank())
            })
        };

        self.recovery.missing = voters.into_iter().filter(|voter| !is_known(voter)).collect();
        if !self.recovery.missing.is_empty() {
            self.log_awaited(now);
            return None;
        }

        let best = disks.iter().max_by_key(|(id, disk)| (disk.rank(), **id));

        // Empty disks alone may be those of another ensemble: they need a bootstrap token, or an administrator's decision.
        // A disk that has taken part in an epoch belongs to this one, and has lost nothing but its log.
        let has_epoch = self.epochs.current > Epoch(0);
        let (leader, disk) = best.filter(|(_, disk)| disk.last > Zxid::ZERO || has_epoch)?;

        let disks: Vec<String> = disks.iter().map(|(id, disk)| format!("server {id}: {disk}")).collect();
        error!(
            best = %leader, disks = disks.join(", "),
            "too few complete disks for a quorum: electing the best history; writes that no disk holds any more are lost"
        );
        Some(Vote { leader: *leader, zxid: disk.last, round: self.round, epoch: raw_epoch(disk.epoch) })
    }

    fn log_awaited(&mut self, now: Millis) {
        if now < *self.recovery.next_log.get_or_insert(now + FIRST_LOG_MS) {
            return;
        }
        self.recovery.next_log = Some(now + LOG_INTERVAL_MS);
        warn!(
            missing = ?self.recovery.missing,
            "this disk is empty or incomplete and has no vote; waiting for the other voters, which may have the data. \
             If their disks are lost for good, see `quorate recover`"
        );
    }

    /// The history on this disk, as the other voters compare it.
    pub(super) fn disk_history(&self) -> DiskHistory {
        let last = self.history.last().max(Zxid::ZERO);
        match self.incomplete {
            None => DiskHistory { is_complete: self.may_vote, epoch: self.epochs.current, last },
            // The history of an earlier ensemble is better than none.
            Some(_) if self.refusal().is_some() => DiskHistory { is_complete: false, epoch: Epoch(0), last },
            // The current epoch does not count, since its initial history may be missing.
            Some(_) => DiskHistory { is_complete: false, epoch: last.epoch(), last },
        }
    }
}
