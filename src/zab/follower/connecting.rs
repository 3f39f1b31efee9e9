//! Connecting to the leader: when a learner dials again, when it gives up, and what it remembers of a failure.
//!
//! Invariants:
//! * a wait is shorter than `initLimit` only where a healthy leader is never silent: not for DNS, TLS or a login, and not
//!   for the packets of Apache ZooKeeper.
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

/// A wait for a sign of life from a leader under which this server does not serve yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) elapsed: Millis,
    /// Its limit before any timeout has raised it.
    pub(super) first_limit: Millis,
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

    pub(super) fn dial_if_due(&mut self, ctx: &mut ZabContext) {
        if let FollowerPhase::Connecting(connecting) = &mut self.phase
            && let Some(at) = connecting.again_at
            && ctx.now() >= at
        {
            connecting.again_at = None;
            ctx.effects.dial(self.leader);
        }
    }

    /// The current wait for the leader; `None` if only the limits of Apache ZooKeeper apply.
    pub(super) fn wait_for_winner(&self, ctx: &ZabContext) -> Option<Wait> {
        if let FollowerPhase::Connecting(connecting) = &self.phase {
            if ctx.is_indispensable(self.leader) {
                return None;
            }
            let elapsed = ctx.idle_time(connecting.tcp_pending_since?);
            return Some(Wait { elapsed, first_limit: ctx.first_wait() });
        }
        if self.is_in_broadcast() || !self.is_with_own_leader(ctx) {
            return None;
        }

        // Quorate sends signs of life in every phase, however slow the disks are. But leaving gains nothing unless another
        // leader can be elected, and may waste most of a snapshot.
        if ctx.peers.runs_apache(self.leader) || !ctx.can_replace(self.leader) {
            return None;
        }
        Some(Wait {
            elapsed: ctx.idle_time(self.last_received),
            first_limit: ctx.settings.leader_silence_max,
        })
    }

    /// Gives up a silent leader after the first limit if another voter has. Otherwise voters with waits of different lengths
    /// might never look for a leader at the same time.
    pub(super) fn on_dissent(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let wait = self.wait_for_winner(ctx)?;
        if wait.elapsed < wait.first_limit {
            return None;
        }
        Some(self.give_up(ctx, wait))
    }

    pub(super) fn give_up(&mut self, ctx: &mut ZabContext, wait: Wait) -> ZabRole {
        self.leave(ctx, &format!("no reply from its quorum port for {}", wait.elapsed))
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
            ctx.search.on_sync_failed(ctx.clock.now(), self.leader);
        }
        if self.is_serving() {
            return;
        }

        // The voters that the first one to give up takes along must raise their waits, too.
        if let Some(wait) = self.wait_for_winner(ctx)
            && wait.elapsed.0 > wait.first_limit.0 / 2
        {
            ctx.on_wait_timed_out();
        }
        if self.is_with_own_leader(ctx) {
            ctx.on_leader_failed(self.leader);
        }
    }
}
