//! Connecting to the leader: when a learner dials again, when it gives up, and what it remembers of a failure.
//!
//! Invariants:
//! * only the wait for a TCP connection is shorter than `initLimit`, not that for DNS, TLS or a login.
//!
//! See also: the consequences of a failure (`election::exclusions`, `election::search`).

use super::{Follower, FollowerPhase};
use crate::context::ZabContext;
use crate::election::exclusions::doubled;
use crate::machine::{DialPhase, ZabRole};
use quorate_base::{Millis, ServerId};

/// Initial pause between two attempts to connect. It doubles each time.
const REDIAL_MS: Millis = Millis(50);
/// Number of attempts to connect before a new election, since a new leader needs a moment to listen.
const DIALS_MAX: u32 = 6;
/// An attempt to join that ends sooner is no failure of the leader: it happens when an election begins again.
const ATTEMPT_MIN_MS: Millis = Millis(500);

/// The attempts of a learner that has no link yet.
#[derive(Debug, Default)]
pub(super) struct Connecting {
    failure_count: u32,
    /// The time of the next attempt; `None` while one is in progress.
    pub(super) again_at: Option<Millis>,
    /// Whether the leader is known to listen already, so that one attempt is enough.
    is_listening: bool,
    /// Since when the current attempt has waited for a TCP connection; `None` in its other phases.
    tcp_pending_since: Option<Millis>,
}

impl Connecting {
    fn tcp_wait(&self, ctx: &ZabContext) -> Millis {
        self.tcp_pending_since.map_or(Millis(0), |since| ctx.idle_time(since))
    }

    /// Whether more is wrong than a slow lookup or handshake. A successor that refuses is gone, and wins no election.
    fn is_blocked(&self) -> bool {
        self.tcp_pending_since.is_some() || self.failure_count > 0 && !self.is_listening
    }
}

impl Follower {
    /// Makes one failed attempt to connect end this role.
    pub(super) fn expect_listener(&mut self) {
        if let FollowerPhase::Connecting(connecting) = &mut self.phase {
            connecting.is_listening = true;
        }
    }

    pub(crate) fn on_dial_phase(&mut self, now: Millis, server: ServerId, phase: DialPhase) {
        // Observer masters and the sources of guests and standbys have their own limits.
        let is_own_leader = self.observer_master.is_none() && server == self.leader;
        if let (true, FollowerPhase::Connecting(connecting)) = (is_own_leader, &mut self.phase) {
            connecting.tcp_pending_since = match phase {
                DialPhase::AwaitingTcp => connecting.tcp_pending_since.or(Some(now)),
                DialPhase::TcpFinished => None,
            };
        }
    }

    pub(crate) fn on_dial_failed(&mut self, ctx: &mut ZabContext, server: ServerId) -> Option<ZabRole> {
        let FollowerPhase::Connecting(connecting) = &mut self.phase else { return None };

        // Ignore the failure of a dial that an earlier role or attempt has started.
        if server != self.observer_master.unwrap_or(self.leader) || connecting.again_at.is_some() {
            return None;
        }
        connecting.failure_count += 1;

        // Only the leader is dialed again. Instead of an observer master, another one is tried.
        if connecting.failure_count >= DIALS_MAX || connecting.is_listening || self.observer_master.is_some()
        {
            self.on_source_unreachable(ctx);
            return Some(self.leave(ctx, "cannot connect to its port"));
        }

        connecting.again_at = Some(ctx.now() + doubled(REDIAL_MS, connecting.failure_count - 1));
        None
    }

    /// Dials again, or gives up a leader that accepts no connection.
    pub(super) fn on_connecting_tick(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let FollowerPhase::Connecting(connecting) = &mut self.phase else { return None };
        if connecting.tcp_wait(ctx) >= ctx.connect_wait() {
            let reason =
                format!("its quorum port has accepted no connection for {}", connecting.tcp_wait(ctx));
            return Some(self.leave(ctx, &reason));
        }
        if connecting.again_at.take_if(|at| ctx.now() >= *at).is_some() {
            ctx.effects.dial(self.leader);
        }
        None
    }

    /// Gives up a leader that this server cannot reach as soon as another voter does. Otherwise voters with waits of
    /// different lengths might never look for a leader at the same time.
    pub(super) fn on_dissent(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let is_blocked = matches!(&self.phase, FollowerPhase::Connecting(it) if it.is_blocked());
        (is_blocked && self.has_waited(ctx))
            .then(|| self.leave(ctx, "it cannot be reached, and a voter has given it up"))
    }

    fn has_waited(&self, ctx: &ZabContext) -> bool {
        ctx.idle_time(self.last_received) >= ATTEMPT_MIN_MS
    }

    /// Whether the source has sent its epoch, and this server does not serve yet.
    pub(super) fn is_syncing(&self) -> bool {
        !matches!(self.phase, FollowerPhase::Connecting(_) | FollowerPhase::AwaitingLeaderInfo)
            && !self.is_serving()
    }

    /// Records how far this server got with its leader. It is called at every end of this role, whatever the reason.
    pub(crate) fn on_exit(&self, ctx: &mut ZabContext) {
        let error = ctx.search.exit_reason.take();
        if self.is_syncing() {
            ctx.search.record_sync_error(ctx.clock.now(), self.source(), error);
        }

        // All voters of a leader should draw the same conclusion, whichever of them gives up first. Those that have reached
        // it count, too: it has not learnt that it has won, or too few others reach it. But one short wait may only mean that
        // the others have slower handshakes.
        let has_failed = ctx.search.exclusions.has_failed(self.leader);
        let is_overdue = ctx.idle_time(self.last_received).0 > ctx.first_connect_wait().0 * 3 / 4;
        match &self.phase {
            FollowerPhase::Connecting(it) if it.tcp_wait(ctx).0 > ctx.first_connect_wait().0 / 2 => {
                ctx.search.exclusions.on_connect_timeout();
                ctx.exclude(self.leader);
            }
            FollowerPhase::Connecting(it) => {
                let is_repeated = ctx.search.on_dial_abandoned(ctx.clock.now(), self.leader);
                if is_repeated || (has_failed || self.has_waited(ctx)) && it.is_blocked() {
                    ctx.exclude(self.leader);
                }
            }
            FollowerPhase::AwaitingLeaderInfo if has_failed || is_overdue => ctx.exclude(self.leader),
            FollowerPhase::AwaitingLeaderInfo if self.has_waited(ctx) => ctx.record_failure(self.leader),
            FollowerPhase::AwaitingLeaderInfo | FollowerPhase::Broadcast { serving: true, .. } => {}
            FollowerPhase::AwaitingSync
            | FollowerPhase::CompletingSnapshot(_)
            | FollowerPhase::InstallingSnapshot { .. }
            | FollowerPhase::Syncing(_)
            | FollowerPhase::AwaitingUpToDate(_)
            | FollowerPhase::Broadcast { serving: false, .. } => {
                ctx.search.on_sync_failed(ctx.clock.now(), self.leader);
            }
        }
    }
}
