//! Requests of a learner's own clients, signs of life of their sessions, and the learner's free disk space.
//!
//! Invariants:
//! * requests go to the leader only while this server is in sync.
//!
//! See also: requests of observers (`observers`), replies of the leader (`follower`).

use super::{Follower, FollowerPhase};
use crate::Zab;
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::packet::{ForwardedRequest, Packet, SYNC_OP};
use quorate_base::wire::Writer;
use quorate_base::{DiskSpace, Millis, SessionId, Zxid};

/// Traffic of sessions with a shorter timeout is reported to the leader at once. With the next reply to a ping they
/// might expire: a connection reports traffic within half a tick, and an Apache ZooKeeper leader pings twice per tick.
/// Such sessions require a `minSessionTimeout` below its default.
const SHORT_SESSION_TICKS: u64 = 2;

impl Zab {
    /// Learner: forwards a write to the leader. Dropped without a leader.
    pub fn forward(&mut self, request: ForwardedRequest) {
        if let Some(follower) = self.role.follower_mut() {
            follower.forward(&mut self.ctx, request);
        }
    }

    /// Learner: asks the leader whether a session is alive. `ZabEvent::SessionRevalidated` has the reply, in order.
    pub fn revalidate(&mut self, session: SessionId, timeout_ms: i32) {
        if let Some(follower) = self.role.follower_mut() {
            follower.revalidate(&mut self.ctx, session, timeout_ms);
        }
    }

    /// Learner: records traffic of a session. The leader is informed with the next reply to a ping, or at once if the
    /// session might expire before that.
    pub fn touch(&mut self, session: SessionId, timeout_ms: i32) {
        if let Some(follower) = self.role.follower_mut() {
            follower.touch(&mut self.ctx, session, timeout_ms);
        }
    }

    /// Learner: reports the free space of its disk to a Quorate leader, once this server is in sync.
    pub fn report_free_space(&mut self, space: DiskSpace) {
        if let Some(follower) = self.role.follower_mut() {
            follower.report_free_space(&mut self.ctx, space);
        }
    }
}

impl Follower {
    /// Sends signs of life to a Quorate leader during the synchronization, which may take long.
    pub(super) fn keep_alive(&mut self, ctx: &mut ZabContext) {
        let is_joining = match self.phase {
            FollowerPhase::AwaitingSync
            | FollowerPhase::CompletingSnapshot(_)
            | FollowerPhase::InstallingSnapshot { .. }
            | FollowerPhase::Syncing(_)
            | FollowerPhase::AwaitingUpToDate(_) => true,
            FollowerPhase::Connecting { .. }
            | FollowerPhase::AwaitingLeaderInfo
            | FollowerPhase::Broadcast { .. } => false,
        };

        let is_due = ctx.now.mono.since(self.last_keep_alive) >= Millis(ctx.settings.tick.0 / 2);
        if let Some(link) = self.link.filter(|_| self.quorate && is_joining && is_due) {
            self.last_keep_alive = ctx.now.mono;
            ctx.effects.send(
                link,
                Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() },
                SendOrder::Unordered,
            );
        }
    }

    fn report_free_space(&mut self, ctx: &mut ZabContext, space: DiskSpace) {
        // Also without a vote, since a reconfig may give it one.
        if self.quorate && self.observer_master.is_none() && self.is_serving() {
            self.send(ctx, Packet::SpaceReport(space), SendOrder::Unordered);
        }
    }

    pub(crate) fn forward(&mut self, ctx: &mut ZabContext, request: ForwardedRequest) {
        if self.is_serving() {
            self.send(ctx, Packet::Request(request), SendOrder::Unordered);
        }
    }

    pub(crate) fn sync(&mut self, ctx: &mut ZabContext, session: SessionId, cxid: i32, path: &str) {
        if self.is_serving() {
            self.observers.syncs.push_back(None);
            let mut body = Writer::new();
            body.string(path);
            let (body, identities) = (body.finish(), Vec::new());
            self.forward(ctx, ForwardedRequest { session, cxid, op: SYNC_OP, body, identities });
        }
    }

    pub(crate) fn revalidate(&mut self, ctx: &mut ZabContext, session: SessionId, timeout_ms: i32) {
        if self.is_serving() {
            self.observers.revalidations.push_back(None);
            self.send(ctx, Packet::Revalidate { session, timeout_ms }, SendOrder::Unordered);
        }
    }

    pub(crate) fn touch(&mut self, ctx: &mut ZabContext, session: SessionId, timeout_ms: i32) {
        // Kept even if it is reported at once, since older Quorate leaders read sessions only from replies to pings.
        self.touched.insert(session, timeout_ms);
        let is_short = u64::try_from(timeout_ms).is_ok_and(|ms| Millis(ms) < ctx.ticks(SHORT_SESSION_TICKS));
        if is_short && self.is_serving() {
            let touched = vec![(session, timeout_ms)];
            self.send(ctx, Packet::Pong { zxid: Zxid::NONE, touched }, SendOrder::Unordered);
        }
    }
}
