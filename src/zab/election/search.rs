//! What the search for a leader or an observer master remembers from one role to the next.
//!
//! A leader may close this server's links before it has sent its epoch, such as when another server has the same id. Or each
//! synchronization may fail, such as at a txn that is too large for this server. Only the next link to that leader is then
//! delayed: this server votes meanwhile, and joins any other leader at once.
//!
//! See also: one round of votes (`election`), the leader's reasons (`leader::discovery`), leaders that
//! fail (`exclusions`).

use crate::effects::ServerState;
use crate::election::exclusions::{Exclusions, doubled};
use crate::election::vote::{Vote, raw_epoch};
use crate::follower::MasterSearch;
use crate::waiting::FailedSyncs;
use quorate_base::{Epoch, Millis, ServerId};

/// How long a round does not wait for the vote of a leader whose link broke.
const LOST_LEADER_MS: Millis = Millis(3_000);
/// How long this server votes for its successor.
const HINT_MS: Millis = Millis(2_000);
/// Number of failed handshakes in a row from which the leader counts as refusing. One or two are normal when a leader changes.
const FAILURES_MIN: u32 = 3;
/// The pause after each of those failures, and the longest one after a failed synchronization.
const PAUSE_MS: Millis = Millis(1_000);
/// The pause after the second failed synchronization in a row. It doubles with each further one.
const FIRST_SYNC_PAUSE_MS: Millis = Millis(125);
/// How long a failure counts: longer than the pause and the longest interval for resending a vote.
const RECENT_MS: Millis = Millis(5_000);
/// How long a sign of a new epoch counts. A new leader and its learners exchange two in this time.
pub(crate) const NEW_EPOCH_SIGN_MS: Millis = Millis(1_000);

/// The failures to join one leader, without a success in between.
#[derive(Clone, Copy, Debug)]
struct Failures {
    leader: ServerId,
    count: u32,
    last_at: Millis,
}

impl Failures {
    /// Returns the failures after one more.
    fn after(earlier: Option<Failures>, now: Millis, leader: ServerId) -> Failures {
        let count = match earlier {
            Some(failed) if failed.leader == leader && failed.is_recent(now) => {
                failed.count.saturating_add(1)
            }
            Some(_) | None => 1,
        };
        Failures { leader, count, last_at: now }
    }

    fn is_recent(&self, now: Millis) -> bool {
        now.since(self.last_at) <= RECENT_MS
    }
}

#[derive(Debug)]
pub(crate) struct LeaderSearch {
    /// The election's logical clock.
    round: i64,
    /// The vote that won the last election. It is sent to servers that are still looking for a leader.
    vote: Vote,
    /// The last leader whose link broke, and when.
    lost_leader: Option<(ServerId, Millis)>,
    /// The vote for this server's successor, and until when it applies.
    hint: Option<(Vote, Millis)>,
    /// The links that have ended before LEADERINFO.
    failed_handshakes: Option<Failures>,
    /// Those that have ended later, but before this server served.
    failed_syncs: Option<Failures>,
    /// Like `failed_syncs`, but with any leader and however long each took, and the time of the last. It is only reported.
    failed_syncs_in_total: Option<(FailedSyncs, Millis)>,
    /// Why the current learner leaves its source, until its role has ended.
    pub(crate) exit_reason: Option<String>,
    pub(crate) exclusions: Exclusions,
    /// The voter that has taken over in this server's last transfer of leadership; `None` if none has.
    pub(crate) successor: Option<ServerId>,
    masters: MasterSearch,
    /// The last sign that a quorum is establishing a new epoch.
    new_epoch_seen_at: Option<Millis>,
    /// The last epoch in which this server has served clients; 0 before the first.
    pub(crate) served_epoch: Epoch,
    /// The epoch of which this server has every move of a session that it has received: see `leader::moves`.
    pub(crate) witness_of: Option<Epoch>,
}

impl LeaderSearch {
    pub(crate) fn new(vote: Vote) -> LeaderSearch {
        LeaderSearch {
            round: 0,
            vote,
            lost_leader: None,
            hint: None,
            failed_handshakes: None,
            failed_syncs: None,
            failed_syncs_in_total: None,
            exit_reason: None,
            exclusions: Exclusions::default(),
            successor: None,
            masters: MasterSearch::default(),
            new_epoch_seen_at: None,
            served_epoch: Epoch(0),
            witness_of: None,
        }
    }

    pub(crate) fn round(&self) -> i64 {
        self.round
    }

    pub(crate) fn set_round(&mut self, round: i64) {
        self.round = round;
    }

    pub(crate) fn vote(&self) -> Vote {
        self.vote
    }

    pub(crate) fn on_elected(&mut self, vote: Vote) {
        (self.vote, self.hint) = (vote, None);
    }

    /// Records a leader that its predecessor has chosen, without an election.
    pub(super) fn on_designated(&mut self, now: Millis, vote: Vote) {
        self.on_new_epoch_seen(now);
        (self.round, self.vote) = (self.round.max(vote.round), vote);
    }

    /// Names the established epoch in the vote, since servers that join later compare those of leader and followers.
    pub(super) fn on_established(&mut self, leader: ServerId, epoch: Epoch) {
        self.vote = Vote { leader, epoch: raw_epoch(epoch), ..self.vote };
    }

    pub(crate) fn on_new_epoch_seen(&mut self, now: Millis) {
        self.new_epoch_seen_at = Some(now);
    }

    pub(crate) fn sees_new_epoch(&self, now: Millis) -> bool {
        let Some(at) = self.new_epoch_seen_at else { return false };
        now.since(at) < NEW_EPOCH_SIGN_MS
    }

    pub(crate) fn on_leader_lost(&mut self, now: Millis, leader: ServerId) {
        self.lost_leader = Some((leader, now));
    }

    /// Returns the leader whose link has just broken. An election does not wait for its vote.
    pub(crate) fn lost_leader(&self, now: Millis) -> Option<ServerId> {
        let (leader, at) = self.lost_leader?;
        if now.since(at) < LOST_LEADER_MS { Some(leader) } else { None }
    }

    /// Makes the next rounds begin with `vote`, which is for this server's successor.
    pub(crate) fn set_hint(&mut self, now: Millis, vote: Vote) {
        self.hint = Some((vote, now + HINT_MS));
        self.on_new_epoch_seen(now);
    }

    pub(crate) fn hint(&self, now: Millis) -> Option<Vote> {
        let (vote, until) = self.hint?;
        if now < until { Some(vote) } else { None }
    }

    /// Whether clients are waiting for this server to find another observer master.
    pub(crate) fn is_urgent(&self, now: Millis) -> bool {
        self.masters.is_urgent(now)
    }

    pub(crate) fn masters(&mut self) -> &mut MasterSearch {
        &mut self.masters
    }

    /// Forgets which observer masters have failed this server.
    pub(crate) fn reset_masters(&mut self) {
        self.masters = MasterSearch::default();
    }

    pub(crate) fn on_handshake_succeeded(&mut self) {
        self.failed_handshakes = None;
    }

    /// Records that the link to `leader` has ended before LEADERINFO.
    pub(crate) fn on_handshake_failed(&mut self, now: Millis, leader: ServerId) {
        self.failed_handshakes = Some(Failures::after(self.failed_handshakes, now, leader));
    }

    pub(crate) fn on_sync_succeeded(&mut self) {
        (self.failed_syncs, self.failed_syncs_in_total) = (None, None);
    }

    pub(crate) fn on_sync_failed(&mut self, now: Millis, leader: ServerId) {
        self.failed_syncs = Some(Failures::after(self.failed_syncs, now, leader));
    }

    /// Records a failed synchronization for [`Self::failed_syncs`].
    pub(crate) fn record_sync_error(&mut self, now: Millis, source: ServerId, error: Option<String>) {
        let earlier = self.failed_syncs_in_total.as_ref().map_or(0, |(failed, _)| failed.count);
        self.failed_syncs_in_total =
            Some((FailedSyncs { count: earlier.saturating_add(1), source, error }, now));
    }

    /// The failed synchronizations, if they are too many for a coincidence, and this server still finds a leader to try.
    pub(crate) fn failed_syncs(&self, now: Millis, status: ServerState) -> Option<FailedSyncs> {
        let (failed, last_at) = self.failed_syncs_in_total.as_ref()?;
        let is_trying = matches!(status, ServerState::Joining(_)) || now.since(*last_at) <= RECENT_MS;
        if failed.count < FAILURES_MIN || !is_trying || status.is_serving() {
            return None;
        }
        Some(failed.clone())
    }

    /// Forgets the failures with a server that no longer leads, since it may win the next election.
    pub(crate) fn on_peer_looking(&mut self, peer: ServerId) {
        self.failed_handshakes.take_if(|failed| failed.leader == peer);
        self.failed_syncs.take_if(|failed| failed.leader == peer);
    }

    /// The end of the pause before the next link to an established leader; `None` if this server may connect now.
    pub(crate) fn pause_end(&self, now: Millis, leader: ServerId) -> Option<Millis> {
        let mut end = now;
        if let Some(failed) = self.refusals(now)
            && failed.leader == leader
        {
            end = end.max(failed.last_at + PAUSE_MS);
        }
        if let Some(failed) = self.failed_syncs
            && failed.leader == leader
            && failed.count > 1
        {
            end = end.max(failed.last_at + doubled(FIRST_SYNC_PAUSE_MS, failed.count - 2).min(PAUSE_MS));
        }
        if now < end { Some(end) } else { None }
    }

    /// The leader that keeps closing this server's links before LEADERINFO.
    pub(crate) fn refusing_leader(&self, now: Millis) -> Option<ServerId> {
        self.refusals(now).map(|failed| failed.leader)
    }

    fn refusals(&self, now: Millis) -> Option<Failures> {
        self.failed_handshakes.filter(|failed| failed.is_recent(now) && failed.count >= FAILURES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;

    const LEADER: ServerId = ServerId(2);
    const VOTE: Vote = Vote { leader: LEADER, zxid: Zxid::ZERO, round: 1, epoch: 1 };

    #[test]
    fn third_failed_handshake_delays_only_that_leader() {
        let (mut search, now) = (LeaderSearch::new(VOTE), Millis(0));
        for _ in 0..3 {
            assert_eq!(search.pause_end(now, LEADER), None);
            search.on_handshake_failed(now, LEADER);
        }
        assert_eq!([999, 1_000].map(|ms| search.pause_end(Millis(ms), LEADER)), [Some(Millis(1_000)), None]);
        assert_eq!(search.pause_end(now, ServerId(3)), None);
    }

    #[test]
    fn pause_after_failed_synchronizations_grows_to_a_second() {
        let (mut search, now) = (LeaderSearch::new(VOTE), Millis(0));
        let pauses = [(); 7].map(|()| {
            search.on_sync_failed(now, LEADER);
            search.pause_end(now, LEADER).map_or(0, |end| end.0)
        });
        assert_eq!(pauses, [0, 125, 250, 500, 1_000, 1_000, 1_000]);
        assert_eq!(search.pause_end(now, ServerId(3)), None);

        search.on_sync_succeeded();
        search.on_sync_failed(now, LEADER);
        assert_eq!(search.pause_end(now, LEADER), None);
    }

    #[test]
    fn third_failed_synchronization_is_reported_however_long_each_took() {
        let mut search = LeaderSearch::new(VOTE);
        let counts = [0, 60_000, 120_000].map(Millis).map(|now| {
            search.record_sync_error(now, LEADER, None);
            search.failed_syncs(now, ServerState::Looking).map(|failed| failed.count)
        });
        assert_eq!(counts, [None, None, Some(3)]);

        let (later, joining) = (Millis(130_000), ServerState::Joining(LEADER));
        assert!(search.failed_syncs(later, joining).is_some());
        assert_eq!(search.failed_syncs(later, ServerState::Looking), None, "the leader is gone");
        search.on_sync_succeeded();
        assert_eq!(search.failed_syncs(later, joining), None);
    }

    #[test]
    fn hint_ends_with_its_timeout_or_the_election() {
        let mut search = LeaderSearch::new(VOTE);
        search.set_hint(Millis(0), VOTE);
        assert_eq!([1_999, 2_000].map(|ms| search.hint(Millis(ms))), [Some(VOTE), None]);
        search.on_elected(VOTE);
        assert_eq!(search.hint(Millis(0)), None);
    }
}
