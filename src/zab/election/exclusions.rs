//! Keeps a candidate that its voters cannot join from winning every election.
//!
//! A voter that could not join the winner *excludes* it: for a while it adopts no vote for that candidate. A winner that its
//! voters have not joined *steps aside*: it waits before it votes again, which also helps voters that exclude nobody, such as
//! Apache ZooKeeper. The winner sends a notification without a candidate. Each voter replies once another leader is
//! established.
//!
//! Invariants:
//! * to the other servers, an exclusion looks like lost notifications, and a wait like a slow server. So neither is a
//!   matter of safety;
//! * both end, and neither begins unless the remaining voters that are present form a quorum.
//!
//! See also: why a follower gives up (`follower::connecting`), and a leader (`leader::liveness`).

use std::collections::{BTreeSet, VecDeque};

use tracing::info;

use crate::context::ZabContext;
use crate::election::vote::{Notification, PeerState, Vote};
use quorate_base::{Epoch, Millis, ServerId};

/// Maximum of the first wait for a TCP connection to the leader. It allows for a lost SYN.
const FIRST_CONNECT_WAIT_MAX: Millis = Millis(2_000);

/// The failures to join or to lead since this server was last in sync.
#[derive(Debug, Default)]
pub(crate) struct Exclusions {
    /// The other voters with complete disks that have named a candidate since this server's last round began.
    present: BTreeSet<ServerId>,
    /// Those that were present when the last election ended; empty if a leader has chosen its successor since.
    electors: BTreeSet<ServerId>,
    /// The voters whose last notification named no candidate.
    waiting: BTreeSet<ServerId>,
    /// Whether a voter runs Apache ZooKeeper.
    has_apache_voter: bool,
    /// The leaders of the last failures, newest first. The length is at most a minority of the voters, so newer
    /// failures push out a leader that has recovered.
    failed: VecDeque<ServerId>,
    excluded: BTreeSet<ServerId>,
    until: Millis,
    /// Number of exclusions and waits.
    exclusion_count: u32,
    /// Number of times that this server, or its voters, have given up waiting for a connection.
    timeout_count: u32,
    /// Whether this server has won, but no quorum has connected. It is only reported.
    pub(crate) was_unreached: bool,
}

impl Exclusions {
    pub(crate) fn contains(&self, candidate: ServerId) -> bool {
        self.excluded.contains(&candidate)
    }

    /// Whether there are exclusions whose time is up.
    pub(crate) fn is_expired(&self, now: Millis) -> bool {
        now >= self.until && !self.excluded.is_empty()
    }

    /// Ends the exclusions if their time is up.
    pub(crate) fn expire(&mut self, now: Millis) {
        if now >= self.until {
            self.excluded.clear();
        }
    }

    pub(super) fn on_elected(&mut self) {
        self.electors = self.present.clone();
    }

    pub(super) fn on_designated(&mut self) {
        (self.present, self.electors) = Default::default();
    }

    pub(crate) fn has_failed(&self, leader: ServerId) -> bool {
        self.failed.contains(&leader)
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.timeout_count > 0
    }

    pub(crate) fn set_present(&mut self, voters: BTreeSet<ServerId>) {
        self.present = voters;
    }

    /// Records whether the sender can help to elect a leader.
    pub(crate) fn on_notification(&mut self, from: ServerId, notification: &Notification) {
        let is_complete = notification.disk().is_none_or(|disk| disk.condition.is_complete());
        self.present.remove(&from);
        self.waiting.remove(&from);
        if is_complete {
            let has_candidate = notification.vote.leader != ServerId::NOBODY;
            if has_candidate { &mut self.present } else { &mut self.waiting }.insert(from);
        }
        self.has_apache_voter |= notification.disk().is_none();
    }

    /// Handles a connection that this server no longer waits for. If a dial has timed out before, the network is slow:
    /// ends the exclusions, and raises the connect wait to `initLimit`.
    pub(crate) fn on_late_connection(&mut self) {
        if self.has_timed_out() {
            (self.timeout_count, self.until) = (u32::MAX, Millis(0));
        }
    }

    pub(crate) fn on_connect_timeout(&mut self) {
        self.timeout_count = self.timeout_count.saturating_add(1);
    }
}

impl ZabContext {
    /// The first wait for a TCP connection to the leader. The times of exclusions are multiples of it.
    pub(crate) fn first_connect_wait(&self) -> Millis {
        FIRST_CONNECT_WAIT_MAX.min(Millis(self.init_limit().0 / 4))
    }

    /// The wait for a TCP connection to the leader. It doubles after each timeout, so that a slow network gets a leader.
    pub(crate) fn connect_wait(&self) -> Millis {
        doubled(self.first_connect_wait(), self.search.exclusions.timeout_count).min(self.init_limit())
    }

    /// Whether the sender has tried the last elected leader, or rejects it. A server that has only just begun to look for
    /// one may still join it.
    pub(crate) fn is_dissent(&self, from: ServerId, notification: &Notification) -> bool {
        let (vote, winner) = (notification.vote, self.search.vote());
        let is_elector = self.search.exclusions.electors.contains(&from);
        notification.state == PeerState::Looking
            && self.search.exclusions.present.contains(&from)
            && (vote.round > winner.round || is_elector && vote.leader != winner.leader)
    }

    pub(crate) fn record_failure(&mut self, leader: ServerId) {
        let failed = &mut self.search.exclusions.failed;
        failed.push_front(leader);
        failed.truncate(self.membership.voters().len().saturating_sub(1) / 2);
    }

    /// Excludes a leader that this server could not join, and the ones before it as far as a quorum remains.
    pub(crate) fn exclude(&mut self, leader: ServerId) {
        if !self.is_voter() || !self.has_vote() {
            return;
        }

        // The limit is low, since the leader may have a quorum without this server, which then stays out for as long.
        let span = self.next_exclusion().min(Millis(3 * self.first_connect_wait().0));
        let (own_id, until) = (self.id(), self.now() + span);
        self.record_failure(leader);

        let exclusions = &mut self.search.exclusions;
        let mut remaining = exclusions.present.clone();
        remaining.insert(own_id);
        exclusions.excluded.clear();
        for id in &exclusions.failed {
            remaining.remove(id);
            if !self.membership.is_quorum(&remaining) {
                break;
            }
            exclusions.excluded.insert(*id);
        }

        if exclusions.contains(leader) {
            info!(%leader, duration = %span, "cannot join the elected leader; ignoring votes for it");
            exclusions.until = until;
            exclusions.exclusion_count = exclusions.exclusion_count.saturating_add(1);
        }
    }

    /// Returns how long this server waits before its next vote, since its voters have not joined it.
    pub(crate) fn exclude_self(&mut self) -> Millis {
        self.search.exclusions.on_connect_timeout();
        self.search.exclusions.was_unreached = true;
        if !self.membership.is_quorum(&self.search.exclusions.present) {
            return Millis(0);
        }

        // A notification without a candidate makes Quorate give up this leader.
        let (leader, round) = (ServerId::NOBODY, self.search.round() + 1);
        let vote = Vote { leader, round, epoch: i64::MIN, ..self.own_vote() };
        for voter in self.search.exclusions.present.clone() {
            self.notify(voter, PeerState::Looking, vote);
        }

        // The wait must come to outlast slow handshakes with the next leader. Apache ZooKeeper tries to connect for `initLimit`,
        // so only that long a wait is sure to meet all of its servers.
        let Exclusions { has_apache_voter, exclusion_count, .. } = self.search.exclusions;
        let limit = self.init_limit();
        let span =
            if has_apache_voter && exclusion_count > 0 { limit } else { self.next_exclusion().min(limit) };
        info!(duration = %span, "no quorum has connected to this server's quorum port; leaving the next election to the others");
        self.search.exclusions.exclusion_count = self.search.exclusions.exclusion_count.saturating_add(1);
        span
    }

    /// Forgets all failures, and ends the wait of those that have stepped aside.
    pub(crate) fn on_established(&mut self, leader: ServerId, epoch: Epoch) {
        self.search.on_established(leader, epoch);
        let state = if leader == self.id() { PeerState::Leading } else { PeerState::Following };
        let waiting = std::mem::take(&mut self.search.exclusions).waiting;
        if self.is_voter() {
            waiting.into_iter().for_each(|voter| self.notify(voter, state, self.search.vote()));
        }
    }

    /// An exclusion outlasts the first wait for a connection, so that voters that began later fail within it, too.
    fn next_exclusion(&self) -> Millis {
        doubled(Millis(self.first_connect_wait().0 * 3 / 2), self.search.exclusions.exclusion_count)
    }
}

/// Returns `span`, doubled `count` times.
pub(crate) fn doubled(span: Millis, count: u32) -> Millis {
    Millis(span.0.saturating_mul(2_u64.saturating_pow(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns server 1 of `voters`, with `initLimit` at 20 s.
    fn server(voters: u8, present: &[i64]) -> ZabContext {
        let mut ctx = ZabContext::with_voters(voters);
        ctx.settings.tick = Millis(2_000);
        ctx.search.exclusions.set_present(present.iter().copied().map(ServerId).collect());
        ctx
    }

    fn excluded_after(ctx: &mut ZabContext, leader: i64) -> Vec<i64> {
        ctx.exclude(ServerId(leader));
        ctx.search.exclusions.excluded.iter().map(|id| id.0).collect()
    }

    #[test]
    fn connect_wait_doubles_up_to_init_limit() {
        let mut ctx = server(3, &[]);
        let waits = [(); 6].map(|()| {
            let wait = ctx.connect_wait().0;
            ctx.search.exclusions.on_connect_timeout();
            wait
        });
        assert_eq!(waits, [2_000, 4_000, 8_000, 16_000, 20_000, 20_000]);
    }

    #[test]
    fn exclusion_grows_and_ends() {
        let mut ctx = server(3, &[2, 3]);
        for span in [3_000, 6_000, 6_000] {
            assert_eq!(excluded_after(&mut ctx, 3), [3]);
            assert!(!ctx.search.exclusions.is_expired(ctx.now() + Millis(span - 1)));
            assert!(ctx.search.exclusions.is_expired(ctx.now() + Millis(span)));
            ctx.search.exclusions.expire(ctx.now() + Millis(span));
            assert!(!ctx.search.exclusions.contains(ServerId(3)));
        }

        let mut ctx = server(3, &[2, 3]);
        assert_eq!([(); 5].map(|()| ctx.exclude_self().0), [3_000, 6_000, 12_000, 20_000, 20_000]);

        let mut ctx = server(3, &[2, 3]);
        ctx.search.exclusions.has_apache_voter = true;
        assert_eq!([(); 3].map(|()| ctx.exclude_self().0), [3_000, 20_000, 20_000]);
    }

    #[test]
    fn needed_vote_is_not_excluded() {
        let mut ctx = server(3, &[3]);
        assert_eq!((excluded_after(&mut ctx, 3), ctx.exclude_self()), (vec![], Millis(0)));

        let mut ctx = server(5, &[2, 4, 5]);
        assert_eq!([5, 4].map(|leader| excluded_after(&mut ctx, leader)), [[5], [4]]);
    }

    #[test]
    fn earlier_leader_stays_excluded_until_later_failures_displace_it() {
        let mut ctx = server(5, &[2, 3, 4, 5]);
        assert_eq!([5, 4, 4].map(|leader| excluded_after(&mut ctx, leader)), [vec![5], vec![4, 5], vec![4]]);
    }
}
