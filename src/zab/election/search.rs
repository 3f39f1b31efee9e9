//! What the search for a leader or an observer master remembers from one role to the next.
//!
//! A leader may close this server's links before it has sent its epoch, such as when another server has the same id. Only the
//! next link to that leader is then delayed: this server votes meanwhile, and joins any other leader at once.
//!
//! See also: one round of votes (`election`), the leader's reasons (`leader::discovery`).

use tracing::warn;

use crate::election::vote::{Vote, raw_epoch};
use crate::follower::MasterSearch;
use quorate_base::{Epoch, Millis, ServerId};

/// How long a round does not wait for the vote of a leader whose link broke.
const LOST_LEADER_MS: Millis = Millis(3_000);
/// How long this server votes for its successor.
const HINT_MS: Millis = Millis(2_000);
/// Number of failed handshakes in a row from which the leader counts as refusing. One or two are normal when a leader changes.
const FAILURES_MIN: u32 = 3;
/// The pause after each of those failures. The reply to the next resent vote ends it.
const PAUSE_MS: Millis = Millis(1_000);
/// How long a failure counts: longer than the pause and the longest interval for resending a vote.
const RECENT_MS: Millis = Millis(5_000);
/// How long a sign of a new epoch counts. A new leader and its learners exchange two in this time.
pub(crate) const NEW_EPOCH_SIGN_MS: Millis = Millis(1_000);

/// The links to one leader that have ended before LEADERINFO, without a success in between.
#[derive(Clone, Copy, Debug)]
struct FailedHandshakes {
    leader: ServerId,
    count: u32,
    last_at: Millis,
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
    failed_handshakes: Option<FailedHandshakes>,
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
    pub(crate) fn on_designated(&mut self, now: Millis, vote: Vote) {
        self.on_new_epoch_seen(now);
        (self.round, self.vote) = (self.round.max(vote.round), vote);
    }

    /// Names the established epoch in the vote, since servers that join later compare those of leader and followers.
    pub(crate) fn on_established(&mut self, leader: ServerId, epoch: Epoch) {
        self.vote = Vote { leader, epoch: raw_epoch(epoch), ..self.vote };
    }

    pub(crate) fn on_new_epoch_seen(&mut self, now: Millis) {
        self.new_epoch_seen_at = Some(now);
    }

    pub(crate) fn sees_new_epoch(&self, now: Millis) -> bool {
        self.new_epoch_seen_at.is_some_and(|at| now.since(at) < NEW_EPOCH_SIGN_MS)
    }

    pub(crate) fn on_leader_lost(&mut self, now: Millis, leader: ServerId) {
        self.lost_leader = Some((leader, now));
    }

    /// Returns the leader whose link has just broken. An election does not wait for its vote.
    pub(crate) fn lost_leader(&self, now: Millis) -> Option<ServerId> {
        self.lost_leader.filter(|(_, at)| now.since(*at) < LOST_LEADER_MS).map(|(id, _)| id)
    }

    /// Makes the next rounds begin with `vote`, which is for this server's successor.
    pub(crate) fn set_hint(&mut self, now: Millis, vote: Vote) {
        self.hint = Some((vote, now + HINT_MS));
        self.on_new_epoch_seen(now);
    }

    pub(crate) fn hint(&self, now: Millis) -> Option<Vote> {
        self.hint.filter(|(_, until)| now < *until).map(|(vote, _)| vote)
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
    pub(crate) fn on_handshake_failed(&mut self, now: Millis, own_id: ServerId, leader: ServerId) {
        let earlier = self.recent_failures(now).filter(|failed| failed.leader == leader);
        let count = earlier.map_or(1, |failed| failed.count.saturating_add(1));
        self.failed_handshakes = Some(FailedHandshakes { leader, count, last_at: now });

        if let Some(reason) = self.handshake_reason(now, own_id).filter(|_| count == FAILURES_MIN) {
            warn!("{reason}");
        }
    }

    /// Forgets the failures with a server that no longer leads, since it may win the next election.
    pub(crate) fn on_peer_looking(&mut self, peer: ServerId) {
        self.failed_handshakes.take_if(|failed| failed.leader == peer);
    }

    /// Whether this server may connect to an established leader now.
    pub(crate) fn may_join(&self, now: Millis, leader: ServerId) -> bool {
        self.refusals(now).is_none_or(|failed| failed.leader != leader || now >= failed.last_at + PAUSE_MS)
    }

    /// Why this server does not get into the ensemble, with the remedy; `None` unless the leader refuses it.
    pub(crate) fn handshake_reason(&self, now: Millis, own_id: ServerId) -> Option<String> {
        Some(format!(
            "leader {} closes this server's connections: another server may have the id {}. See the leader's log for the \
             reason, and check myid and the server lines",
            self.refusals(now)?.leader,
            own_id
        ))
    }

    fn refusals(&self, now: Millis) -> Option<FailedHandshakes> {
        self.recent_failures(now).filter(|failed| failed.count >= FAILURES_MIN)
    }

    fn recent_failures(&self, now: Millis) -> Option<FailedHandshakes> {
        self.failed_handshakes.filter(|failed| now.since(failed.last_at) <= RECENT_MS)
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
            assert!(search.may_join(now, LEADER));
            search.on_handshake_failed(now, ServerId(1), LEADER);
        }
        assert!(!search.may_join(Millis(999), LEADER));
        assert!(search.may_join(Millis(1_000), LEADER) && search.may_join(now, ServerId(3)));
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
