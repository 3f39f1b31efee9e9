//! Keeps a leader that fails from winning every election.
//!
//! An attempt that ends before this server serves is a *failure* of that leader, in any phase. So is the loss of a leader
//! soon afterwards. A voter then *excludes* the leader: for a while it adopts no vote for that candidate. A winner that has
//! failed *steps aside*: it waits before it votes again, which also helps voters that exclude nobody, such as Apache ZooKeeper.
//! The winner sends a notification without a candidate. Each voter replies once another leader is established.
//!
//! Invariants:
//! * to the other servers, an exclusion looks like lost notifications, and a wait like a slow server. So neither is a
//!   matter of safety;
//! * both end within `initLimit`, and need the other voters with complete disks to be a quorum;
//! * neither keeps this server from a leader that a quorum has established.
//!
//! See also: why a follower gives up (`follower::connecting`), and a leader (`leader::liveness`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::info;

use crate::context::ZabContext;
use crate::election::vote::{Notification, PeerState, Vote};
use quorate_base::{Epoch, Millis, ServerId, Zxid};

/// Maximum of the first wait for a leader. It allows for a lost SYN.
const FIRST_WAIT_MAX: Millis = Millis(2_000);
/// The time in which one failure is forgotten, and for which a new leader must last.
const DECAY_MS: Millis = Millis(60_000);

/// The leaders that have failed, and the voters that could elect another one.
#[derive(Debug, Default)]
pub(crate) struct Exclusions {
    /// The last notifications of the other voters with complete disks.
    voters: BTreeMap<ServerId, LastVote>,
    /// One entry for each leader that has failed, which may be this server. Newest first.
    failures: Vec<LeaderFailures>,
    /// The end of the exclusions; `None` without any.
    until: Option<Millis>,
    /// The last winner that this server has voted for, with the epoch in that vote. Once established, it names a later one.
    elected: Option<(ServerId, i64)>,
    /// When this server has last seen an epoch established. Earlier failures still count, but exclude nobody.
    established_at: Millis,
    /// The minimum wait for a leader, which timeouts have raised since then.
    patience: Millis,
}

#[derive(Clone, Copy, Debug)]
struct LastVote {
    state: PeerState,
    vote: Vote,
    at: Millis,
    /// Whether it has no txn. It may have lost its disk, and vote all the same, as Apache ZooKeeper can.
    is_blank: bool,
}

#[derive(Clone, Copy, Debug)]
struct LeaderFailures {
    leader: ServerId,
    count: u32,
    last_at: Millis,
}

impl LeaderFailures {
    fn decayed_count(&self, now: Millis) -> u32 {
        let forgotten = now.since(self.last_at).0 / DECAY_MS.0;
        self.count.saturating_sub(u32::try_from(forgotten).unwrap_or(u32::MAX))
    }
}

impl Exclusions {
    /// Records whether the sender can help to elect a leader.
    pub(crate) fn on_notification(&mut self, now: Millis, from: ServerId, notification: &Notification) {
        let Notification { state, vote, .. } = *notification;
        let is_blank = match notification.disk() {
            Some(disk) if !disk.condition.is_complete() => {
                self.voters.remove(&from);
                return;
            }
            Some(disk) => disk.last <= Zxid::ZERO,
            // Apache ZooKeeper shows its disk only while it votes for itself.
            None if vote.leader == from => vote.zxid <= Zxid::ZERO,
            None => matches!(self.voters.get(&from), Some(last) if last.is_blank),
        };
        self.voters.insert(from, LastVote { state, vote, at: now, is_blank });
    }

    /// Records that this server's own vote has won.
    pub(super) fn on_elected(&mut self, vote: Vote) {
        self.elected = Some((vote.leader, vote.epoch));
    }

    /// Whether the sender has only just elected that leader, with the same vote as this server.
    pub(super) fn is_unestablished(&self, vote: Vote) -> bool {
        self.elected == Some((vote.leader, vote.epoch))
    }

    /// Whether the time of the exclusions is up. The next round ends them.
    pub(super) fn is_expired(&self, now: Millis) -> bool {
        matches!(self.until, Some(until) if now >= until)
    }

    /// The other voters that have named `candidate` in this round or a later one.
    fn supporters(&self, candidate: ServerId, round: i64) -> BTreeSet<ServerId> {
        self.voters_where(|last| last.vote.leader == candidate && last.vote.round >= round)
    }

    /// The other voters that have named a candidate.
    fn present(&self) -> BTreeSet<ServerId> {
        self.voters_where(|last| last.vote.leader != ServerId::NOBODY)
    }

    fn voters_where(&self, matches: impl Fn(&LastVote) -> bool) -> BTreeSet<ServerId> {
        self.voters.iter().filter(|(_, last)| matches(last)).map(|(id, _)| *id).collect()
    }

    /// The failures since an epoch was last established, newest first.
    fn open_failures(&self) -> impl Iterator<Item = &LeaderFailures> {
        self.failures.iter().take_while(|failed| failed.last_at >= self.established_at)
    }
}

impl ZabContext {
    /// The first wait for a TCP connection to the leader. The times of exclusions are multiples of it.
    pub(crate) fn first_wait(&self) -> Millis {
        FIRST_WAIT_MAX.min(Millis(self.init_limit().0 / 4))
    }

    /// Returns a wait for the leader that was `first` before any timeout.
    pub(crate) fn raised_wait(&self, first: Millis) -> Millis {
        first.max(self.search.exclusions.patience).min(self.init_limit())
    }

    /// Doubles the waits for a leader, so that a slow ensemble gets one. All candidates share the network, so this applies
    /// to each of them.
    pub(crate) fn on_wait_timed_out(&mut self) {
        self.search.exclusions.patience = doubled(self.raised_wait(self.first_wait()), 1);
    }

    /// Handles a connection that this server no longer waits for. If a wait has timed out before, the network is slow:
    /// ends the exclusions, and raises the waits to `initLimit`.
    pub(crate) fn on_late_connection(&mut self) {
        if self.search.exclusions.patience == Millis(0) {
            return;
        }
        self.search.exclusions.patience = self.init_limit();
        if let Some(until) = &mut self.search.exclusions.until {
            *until = self.clock.now();
        }
    }

    /// Forgets the voters that have not been heard from lately, since they may be gone. The others reply to the new round.
    pub(super) fn on_round_started(&mut self) {
        let (now, age_max) = (self.now(), self.first_wait());
        let exclusions = &mut self.search.exclusions;
        exclusions
            .voters
            .retain(|_, last| now.since(last.at) <= age_max || last.vote.leader == ServerId::NOBODY);
        if exclusions.is_expired(now) {
            exclusions.until = None;
        }
    }

    /// Records a leader that its predecessor has chosen, without an election.
    pub(crate) fn on_designated(&mut self, vote: Vote) {
        self.search.on_designated(self.clock.now(), vote);
        self.search.exclusions.on_elected(vote);
        self.search.exclusions.voters.clear();

        // No vote has shown which voters are present, so a follower takes all for electors. A reconfig may
        // designate a server of Apache ZooKeeper that has never sent a vote, and must get `initLimit`.
        if vote.leader != self.id() && self.peers.runs_quorate(vote.leader) {
            let elector = LastVote { state: PeerState::Looking, vote, at: self.now(), is_blank: false };
            let others = self.membership.voters().into_iter().filter(|id| *id != self.id());
            self.search.exclusions.voters = others.map(|id| (id, elector)).collect();
        }
    }

    /// Whether a voter has given up the last elected leader. One that has only just begun to look has an earlier round, and
    /// may still join it.
    pub(crate) fn has_dissented(&self, voter: ServerId) -> bool {
        let Some(last) = self.search.exclusions.voters.get(&voter) else { return false };
        last.state == PeerState::Looking
            && last.vote.leader != ServerId::NOBODY
            && last.vote.round > self.search.vote().round
    }

    /// Whether this server has won, and a quorum has named no other candidate since.
    pub(crate) fn is_still_supported(&self) -> bool {
        let mut supporters = self.search.exclusions.supporters(self.id(), self.search.vote().round);
        supporters.insert(self.id());
        self.membership.is_quorum(&supporters)
    }

    /// Whether leaving `leader` can lead to another one: it is not known to have a quorum without this server, and the others
    /// are a quorum without it.
    pub(crate) fn can_replace(&self, leader: ServerId) -> bool {
        // A voter that has only just elected that leader also says that it follows, as on a new connection.
        let exclusions = &self.search.exclusions;
        let following = exclusions.voters_where(|last| {
            last.state != PeerState::Looking
                && last.vote.leader == leader
                && !exclusions.is_unestablished(last.vote)
        });

        let mut others = self.electors();
        others.remove(&leader);
        self.can_exclude() && !self.membership.is_quorum(&following) && self.membership.is_quorum(&others)
    }

    /// Whether the voters other than `leader` are a quorum only with a blank disk. Then `leader` may have the only copy of
    /// committed txns, and gets all the time that Apache ZooKeeper would give it.
    pub(crate) fn is_indispensable(&self, leader: ServerId) -> bool {
        let (mut present, mut electors) = (self.search.exclusions.present(), self.electors());
        present.insert(self.id());
        present.remove(&leader);
        electors.remove(&leader);
        self.membership.is_quorum(&present) && !self.membership.is_quorum(&electors)
    }

    /// Whether this server withholds its vote from `candidate`. The latest failures go first, as far as a quorum remains.
    pub(super) fn is_excluded(&self, candidate: ServerId) -> bool {
        let exclusions = &self.search.exclusions;
        if exclusions.until.is_none() || exclusions.is_expired(self.now()) || !self.can_exclude() {
            return false;
        }

        // A voter that still leads or follows in an earlier epoch takes no part in this election yet.
        let epoch = self.own_vote().epoch;
        let deposed = exclusions.voters_where(|last| {
            last.state != PeerState::Looking
                && last.vote.epoch < epoch
                && !exclusions.is_unestablished(last.vote)
        });

        let mut remaining = &self.electors() - &deposed;
        for failed in exclusions.open_failures().filter(|failed| failed.leader != self.id()) {
            // A voter that supports the leader again, as Apache ZooKeeper always does, will elect no other one.
            let supporters = exclusions.supporters(failed.leader, self.search.round());
            remaining.retain(|id| *id != failed.leader && !supporters.contains(id));

            if !self.membership.is_quorum(&remaining) {
                return false;
            }
            if failed.leader == candidate {
                return true;
            }
        }
        false
    }

    /// Records an attempt that has ended before this server served.
    pub(crate) fn on_leader_failed(&mut self, leader: ServerId) {
        if self.can_exclude() {
            let span = self.record_failure(leader);
            self.search.exclusions.until = Some(self.now() + span);
            info!(%leader, duration = %span, "the leader has failed; preferring other candidates");
        }
    }

    /// Records that the link to the leader under which this server serves is silent or broken.
    pub(crate) fn on_leader_gone(&mut self, leader: ServerId) {
        if self.now().since(self.search.exclusions.established_at) < DECAY_MS {
            self.on_leader_failed(leader);
        }
    }

    /// Whether the other voters can elect a leader without this server.
    pub(crate) fn can_step_aside(&self) -> bool {
        let mut others = self.electors();
        others.remove(&self.id());
        self.membership.is_quorum(&others)
    }

    /// Records that this server has failed as the winner. Returns how long it waits before its next vote.
    pub(crate) fn exclude_self(&mut self) -> Millis {
        self.on_wait_timed_out();
        let mut span = self.record_failure(self.id());
        if !self.can_step_aside() {
            return Millis(0);
        }

        // A notification without a candidate makes Quorate give up this leader.
        let (leader, round) = (ServerId::NOBODY, self.search.round() + 1);
        let vote = Vote { leader, round, epoch: i64::MIN, ..self.own_vote() };
        let present = self.search.exclusions.present();
        for voter in &present {
            self.notify(*voter, PeerState::Looking, vote);
        }

        // Apache ZooKeeper tries to connect for `initLimit`, so only that long a wait is sure to meet all of its servers.
        if self.search.exclusions.failures[0].count > 1
            && present.iter().any(|id| self.peers.runs_apache(*id))
        {
            span = self.init_limit();
        }
        info!(duration = %span, "no quorum has joined this server; leaving the next election to the others");
        span
    }

    /// Whether this server has failed as a winner since it was last in sync.
    pub(crate) fn has_failed_to_lead(&self) -> bool {
        self.search.exclusions.open_failures().any(|failed| failed.leader == self.id())
    }

    /// Ends the exclusions, and the wait of the voters that have stepped aside.
    pub(crate) fn on_established(&mut self, leader: ServerId, epoch: Epoch) {
        self.search.on_established(leader, epoch);
        let exclusions = &mut self.search.exclusions;
        let waiting = exclusions.voters_where(|last| last.vote.leader == ServerId::NOBODY);
        let failures = std::mem::take(&mut exclusions.failures);
        *exclusions = Exclusions { failures, established_at: self.clock.now(), ..Exclusions::default() };

        let state = if leader == self.id() { PeerState::Leading } else { PeerState::Following };
        if self.is_voter() {
            waiting.into_iter().for_each(|voter| self.notify(voter, state, self.search.vote()));
        }
    }

    /// This server and the voters that are present. Once any txn is known, a blank disk does not count: a quorum with it may
    /// lack committed txns.
    fn electors(&self) -> BTreeSet<ServerId> {
        let exclusions = &self.search.exclusions;
        let mut electors = exclusions.present();
        electors.insert(self.id());

        let own = self.log_tail.last();
        let named = exclusions.voters.values().map(|last| last.vote.zxid);
        let has_txns = named.chain([own, self.search.vote().zxid]).any(|zxid| zxid > Zxid::ZERO);
        if has_txns {
            electors = &electors - &exclusions.voters_where(|last| last.is_blank);
            if own <= Zxid::ZERO {
                electors.remove(&self.id());
            }
        }
        electors
    }

    fn can_exclude(&self) -> bool {
        self.is_voter() && self.has_vote()
    }

    /// Counts a failure. Returns the length of the exclusion, which outlasts the first wait, so that voters that began later
    /// fail within it, too.
    fn record_failure(&mut self, leader: ServerId) -> Millis {
        let (now, first, limit) = (self.now(), self.first_wait(), self.init_limit());
        let failures = &mut self.search.exclusions.failures;
        let earlier = failures.iter().find(|failed| failed.leader == leader);
        let mut count = earlier.map_or(0, |failed| failed.decayed_count(now));

        // A count beyond the longest exclusion would only take longer to decay.
        if doubled(first, count) < limit {
            count = count.saturating_add(1);
        }
        failures.retain(|failed| failed.leader != leader && failed.decayed_count(now) > 0);
        failures.insert(0, LeaderFailures { leader, count, last_at: now });
        doubled(first, count).min(limit)
    }
}

/// Returns `span`, doubled `count` times.
pub(crate) fn doubled(span: Millis, count: u32) -> Millis {
    Millis(span.0.saturating_mul(2_u64.saturating_pow(count)))
}
