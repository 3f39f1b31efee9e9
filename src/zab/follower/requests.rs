//! Requests of a learner's own clients, signs of life of their sessions, renewals of its lease, and reports on its
//! disk and its memory limit.
//!
//! Invariants:
//! * requests go to the leader only while this server is in sync.
//!
//! See also: requests of observers (`observers`), replies of the leader (`follower`).

use std::sync::Arc;

use super::inform::FeedTrigger;
use super::{Follower, FollowerPhase};
use crate::Zab;
use crate::codec::packet::{Claim, ForwardedRequest, NO_MEMORY_LIMIT, Packet, SYNC_OP, WriteRoom};
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::lease::{LeaseKind, LocalRequester, Renewer, Requester};
use crate::machine::ZabRole;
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
            follower.request_session(&mut self.ctx, Packet::Revalidate { session, timeout_ms });
        }
    }

    /// Whether this server leads, or may send claims to its leader.
    pub fn accepts_claims(&self) -> bool {
        matches!(self.role, ZabRole::Leading(_)) || self.role.follower().is_some_and(|it| it.accepted.claims)
    }

    /// Learner: requests a session for a connection. `ZabEvent::SessionClaimed` has the reply, in order.
    pub fn claim(&mut self, session: SessionId, claim: Claim) {
        if let Some(follower) = self.role.follower_mut() {
            follower.request_session(&mut self.ctx, Packet::Claim(session, claim));
        }
    }

    /// Learner: records traffic of a session. The leader is informed with the next reply to a ping, or at once if the
    /// session might expire before that.
    pub fn touch(&mut self, session: SessionId, timeout_ms: i32) {
        if let Some(follower) = self.role.follower_mut() {
            follower.touch(&mut self.ctx, session, timeout_ms);
        }
    }

    /// Sets this server's memory limit, which it reports to its leader.
    pub fn set_memory_limit(&mut self, limit_bytes: Option<u64>) {
        self.ctx.resources.set_memory_limit(limit_bytes);
    }

    /// Changes `Settings::pinned_bytes_max` and `Settings::tail_bytes_max`.
    pub fn resize_log_tail(&mut self, pinned_bytes_max: usize, tail_bytes_max: usize) {
        self.ctx.settings.pinned_bytes_max = pinned_bytes_max;
        self.ctx.settings.tail_bytes_max = tail_bytes_max;
        self.ctx.log_tail.set_bytes_max(tail_bytes_max);
    }

    /// The free space of this server's disk.
    pub fn disk_space(&self) -> DiskSpace {
        self.ctx.resources.space()
    }

    /// Learner: the writes for which a quorum has space. `None` while no disk has been short of space, and under a
    /// leader that announces nothing.
    #[inline]
    pub fn announced_room(&self) -> Option<WriteRoom> {
        self.role.follower()?.announced.room
    }

    /// Records a change of the free space. A learner reports it, and a leader may transfer leadership soon.
    pub fn set_disk_space(&mut self, space: DiskSpace) {
        self.ctx.resources.set_space(space);
        if let Some(follower) = self.role.follower_mut() {
            follower.report_free_space(&mut self.ctx);
        } else if let ZabRole::Leading(leader) = &mut self.role {
            leader.on_disk_space_changed(self.ctx.now());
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
            FollowerPhase::Connecting(_)
            | FollowerPhase::AwaitingLeaderInfo
            | FollowerPhase::Broadcast { .. } => false,
        };

        // An Apache ZooKeeper leader gets none: it expects the ACK of NEWLEADER as the next packet.
        let is_due = ctx.now().since(self.last_keep_alive) >= Millis(ctx.settings.tick.0 / 2);
        if let Some(link) = self.link.filter(|_| self.quorate && is_joining && is_due) {
            self.last_keep_alive = ctx.now();
            ctx.effects.send(
                link,
                Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() },
                SendOrder::Unordered,
            );
        }
    }

    /// Replies to a ping. A shortage of space is reported before each reply, so that a leader with a reply and no
    /// report knows that there is enough.
    pub(super) fn reply_to_ping(&mut self, ctx: &mut ZabContext, zxid: Zxid) {
        ctx.clock.pinged_at = Some(ctx.now());
        if ctx.resources.space() != DiskSpace::Enough {
            self.report_free_space(ctx);
        }
        self.report_memory_limit(ctx);

        let touched = self.touches.take_all();
        self.send(ctx, Packet::Pong { zxid, touched }, SendOrder::Unordered);
    }

    /// Reports the memory limit unless the leader knows it. The first report follows ACKEPOCH, so that the leader has it
    /// before its first proposal.
    pub(super) fn report_memory_limit(&mut self, ctx: &mut ZabContext) {
        let limit = ctx.resources.memory_limit_bytes();
        if limit != self.reported_memory_limit
            && self.quorate
            && self.observer_master.is_none()
            && !ctx.is_following()
        {
            self.reported_memory_limit = limit;
            self.send(ctx, Packet::MemoryLimit(limit.unwrap_or(NO_MEMORY_LIMIT)), SendOrder::AfterSync);
        }
    }

    /// Tells a Quorate leader that the next acknowledgement is delayed by a disk that still works.
    pub(crate) fn report_disk_progress(&self, ctx: &mut ZabContext) {
        if self.quorate && self.observer_master.is_none() {
            self.send(ctx, Packet::DiskProgress, SendOrder::Unordered);
        }
    }

    fn report_free_space(&mut self, ctx: &mut ZabContext) {
        // Also without a vote, since a reconfig may give it one.
        if self.quorate && self.observer_master.is_none() && self.is_in_broadcast() {
            self.send(ctx, Packet::SpaceReport(ctx.resources.space()), SendOrder::Unordered);
        }
    }

    pub(crate) fn forward(&mut self, ctx: &mut ZabContext, request: ForwardedRequest) {
        if self.is_serving() {
            self.send(ctx, Packet::Request(request), SendOrder::Unordered);
        }
    }

    pub(crate) fn sync(&mut self, ctx: &mut ZabContext, session: SessionId, cxid: i32, path: &str) {
        if self.is_serving() {
            self.send_sync(ctx, Requester::Local(LocalRequester::Client), session, cxid, path);
        }
    }

    pub(super) fn send_sync(
        &mut self,
        ctx: &mut ZabContext,
        requester: Requester,
        session: SessionId,
        cxid: i32,
        path: &str,
    ) {
        self.observers.syncs.push_back(requester);
        let mut body = Writer::new();
        body.string(path);
        let (body, identities) = (body.finish(), Arc::default());
        self.forward(ctx, ForwardedRequest { session, cxid, op: SYNC_OP, body, identities });
    }

    /// The number of pending syncs, without those of this server's lease.
    pub(super) fn pending_sync_count(&self) -> usize {
        let is_renewal =
            |requester: &Requester| matches!(requester, Requester::Local(LocalRequester::Lease(_)));
        self.observers.syncs.iter().filter(|requester| !is_renewal(requester)).count()
    }

    pub(crate) fn lease_kind(&self) -> LeaseKind {
        if self.quorate { LeaseKind::Full } else { LeaseKind::SyncLimit }
    }

    /// Begins a renewal of the lease. With an Apache ZooKeeper leader it revalidates a session that does not exist: the
    /// reply follows every earlier commit, too, and a sync would prove no more.
    pub(crate) fn renew_lease(&mut self, ctx: &mut ZabContext) {
        let requester = LocalRequester::Lease(ctx.now());
        if self.accepted.renewals {
            self.send_renewal(ctx, Renewer::Local(ctx.now()));
        } else if self.quorate {
            self.flush_touches(ctx);
            self.send_sync(ctx, Requester::Local(requester), SessionId::NONE, 0, "/");
        } else {
            self.observers.revalidations.push_back(Requester::Local(requester));
            self.send(
                ctx,
                Packet::Revalidate { session: SessionId::NONE, timeout_ms: 0 },
                SendOrder::Unordered,
            );
        }
    }

    pub(super) fn send_renewal(&mut self, ctx: &mut ZabContext, renewer: Renewer) {
        // The touches go first, so that the leader has them when it replies.
        self.flush_touches(ctx);
        self.observers.renewals.push_back(renewer);
        self.send(ctx, Packet::Renew, SendOrder::Unordered);
    }

    /// Completes the oldest renewal, of this server or of an observer.
    pub(super) fn on_renewed(&mut self, ctx: &mut ZabContext, closing: Vec<SessionId>) {
        self.feed_observers(ctx, FeedTrigger::Commit); // the reply may deliver what they lack
        let Some(renewer) = self.observers.renewals.pop_front() else { return };
        if let Renewer::Learner(link) = renewer
            && let Some(observer) = self.observers.links.get_mut(&link)
        {
            observer.catch_up(ctx, link, self.leader);
        }
        renewer.complete(ctx, closing);
    }

    fn request_session(&mut self, ctx: &mut ZabContext, packet: Packet) {
        if self.is_serving() {
            self.observers.revalidations.push_back(Requester::Local(LocalRequester::Client));
            self.send(ctx, packet, SendOrder::Unordered);
        }
    }

    pub(crate) fn touch(&mut self, ctx: &mut ZabContext, session: SessionId, timeout_ms: i32) {
        self.touches.record(session, timeout_ms);
        let is_short = u64::try_from(timeout_ms).is_ok_and(|ms| Millis(ms) < ctx.ticks(SHORT_SESSION_TICKS));
        if is_short && self.is_serving() {
            self.flush_touches(ctx);
        }
    }

    /// Reports the traffic that no packet has reported yet, without waiting for a ping.
    pub(super) fn flush_touches(&mut self, ctx: &mut ZabContext) {
        let touched = self.touches.take_unsent();
        if !touched.is_empty() {
            self.send(ctx, Packet::Pong { zxid: Zxid::NONE, touched }, SendOrder::Unordered);
        }
    }
}
