//! A server that orders writes: the leader of an ensemble, or a standalone server.
//!
//! In: writes of its own clients and of its learners' clients, and the clock. Out: one proposal for each.
//!
//! Invariants:
//! * a session ends only by a proposal, and however many expire at once, a write waits for one portion of them;
//! * a write is accepted only if the disks of a quorum have room for it (`space`).
//!
//! See also: turning writes into proposals (`propose`), the replication of proposals (`zab`).

mod propose;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use self::propose::ProposalRequest;
use super::learn::{MOVED_BODY, moved_write, needs_holder};
use super::reap::Reaper;
use super::role::RoleContext;
use crate::proto::{Id, Op, Request};
use crate::replica::clients::forwarding::ClientWrite;
use crate::replica::deliver::PendingTxn;
use crate::replica::limits::memory::GrowthLimit;
use crate::replica::limits::space::QuorumSpace;
use crate::replica::machine::ReplyTo;
use crate::replica::outstanding_changes::OutstandingChanges;
use crate::replica::prepare::{PrepRequest, Requester, Rules, Switch};
use crate::replica::resume::holders::SessionHolders;
use crate::replica::sessions::session_closes::{CLOSE_PORTION, close_cost};
use crate::replica::settings::Settings;
use crate::session::SessionTracker;
use crate::tree::{ApplyResult, NodeLocation, Outcome, Tree, TxnBody, TxnHeader};
use quorate_base::wire::Writer;
use quorate_base::{ConnId, LinkId, Millis, ServerId, SessionId, Zxid};
use quorate_zab::effects::ServerState;
use quorate_zab::packet::{ForwardedRequest, Proposal};
use quorate_zab::{WriteRoom, Zab};

/// Size of a buffer that many txns share, which costs less than a buffer for each.
const TXNS_BYTES: usize = 64 << 10;

/// Maximum number of deferred changes that one call proposes.
const DEFERRED_PORTION: usize = 1024;

/// The state of a leader or standalone server, besides the tree.
#[derive(Debug)]
pub(crate) struct Leading {
    /// Expiry and owners of all global sessions.
    pub tracker: SessionTracker,
    pub holders: SessionHolders,
    /// The time of the last tick, by which sessions expire. Only then has the event loop handled all earlier touches.
    last_tick: Millis,
    /// The last txn of the latest portion of expiry.
    expiry_portion_end: Zxid,
    /// Owners of ephemeral nodes that were no sessions when this leader began, and are not closed yet. Ordered by id.
    orphans: VecDeque<SessionId>,
    pub space: QuorumSpace,
    pub growth: GrowthLimit,
    /// The settings that requests are checked against.
    rules: Rules,
    in_flight: OutstandingChanges,
    /// Proposals that are not applied, oldest first, without their data, which is in the encoded txns.
    proposed: VecDeque<PendingTxn>,
    /// Proposals that are deferred during a leadership transfer. If the transfer fails, they are submitted.
    waiting: VecDeque<PendingProposal>,
    reaper: Reaper,
    /// The last txn of the reaper's latest portion.
    reap_portion_end: Zxid,
    /// The buffer of [`TXNS_BYTES`] for encoded txns.
    writer: Writer,
}

/// A change that needs a proposal, or a sync that must keep its place among them.
#[derive(Debug)]
pub(crate) enum PendingProposal {
    /// A write of this server's client that may have to wait, or the opening of its session.
    OwnWrite(ClientWrite),
    /// A sync of this server's client.
    OwnSync,
    /// Records that a session has changed hands (`resume::holders`).
    Move { session: SessionId, xid: i32 },
    /// A decoded write of this server's client, which is proposed at once.
    Write {
        conn: ConnId,
        session: SessionId,
        xid: i32,
        identities: Arc<Vec<Id>>,
        request: Request,
        seen: Option<NodeLocation>,
    },
    /// A write of this server's client that cannot be decoded.
    Malformed { conn: ConnId, session: SessionId, xid: i32 },
    /// A write from a learner, or the opening or closing of a session there.
    Forwarded(ServerId, ForwardedRequest),
    /// Deletes a container or TTL node.
    DeleteExpired(String),
    /// Closes the root of a new tree.
    CloseRoot,
    /// A sync from a learner.
    LearnerSync(LinkId),
}

impl Leading {
    /// Creates the state of a new leader of this tree. Every session gets its full timeout.
    fn new(now: Millis, settings: &Settings, tree: &Tree) -> Leading {
        let sessions = tree
            .sessions()
            .iter()
            .map(|(session, timeout_ms)| (*session, Millis(u64::try_from(*timeout_ms).unwrap_or(0))));
        let owners = tree.ephemeral_owners().map(|(session, _)| session);
        Leading {
            tracker: SessionTracker::new(settings.zab.tick, now, sessions),
            holders: SessionHolders::default(),
            last_tick: now,
            expiry_portion_end: Zxid::ZERO,
            orphans: owners.filter(|session| !tree.sessions().contains_key(session)).collect(),
            space: QuorumSpace::default(),
            growth: GrowthLimit::default(),
            rules: settings.rules(),
            in_flight: OutstandingChanges::new(tree),
            proposed: VecDeque::new(),
            waiting: VecDeque::new(),
            reaper: Reaper::new(settings.reaping, now),
            reap_portion_end: Zxid::ZERO,
            writer: Writer::with_capacity(TXNS_BYTES),
        }
    }

    /// Returns the txn that was prepared for this proposal. Decodes the proposal if an earlier leader made it.
    pub fn due(&mut self, proposal: Proposal) -> PendingTxn {
        match self.proposed.pop_front_if(|due| due.txn.header.zxid == proposal.zxid) {
            Some(mut own) => {
                own.txn.reattach_data(proposal.txn, own.data_bytes);
                own
            }
            None => PendingTxn::read(proposal),
        }
    }

    /// See [`OutstandingChanges::shift_digest`].
    pub fn shift_digest(&mut self, delta: u64) {
        self.in_flight.shift_digest(delta);
    }

    /// Removes applied txns from the outstanding changes, and closed sessions from the tracker.
    pub fn on_applied(&mut self, applied: &[ApplyResult]) {
        if let Some(last) = applied.last() {
            self.in_flight.applied(last.zxid);
            self.growth.on_applied(last.zxid);
        }
        for outcome in applied.iter().flat_map(|applied| applied.outcomes.iter()) {
            if let Outcome::SessionClosed(session) = outcome {
                self.tracker.remove(*session);
                self.holders.on_session_closed(*session);
            }
        }
    }

    /// Removes the writes of this server's clients: those that are proposed, and those that are deferred. The first have no
    /// bodies, since nobody dismisses a leader, and so they are never sent again.
    pub fn take_own_writes(&mut self) -> (VecDeque<ClientWrite>, VecDeque<ClientWrite>) {
        let proposed = self.proposed.drain(..).filter(|due| due.origin != ReplyTo::Nobody).map(|due| {
            let (TxnHeader { session, cxid: xid, .. }, op) = (due.txn.header, due.txn.body.op());
            ClientWrite {
                session,
                xid,
                origin: due.origin,
                op,
                body: Bytes::new(),
                identities: Arc::default(),
            }
        });
        let own = |proposal| if let PendingProposal::OwnWrite(write) = proposal { Some(write) } else { None };
        (proposed.collect(), self.waiting.drain(..).filter_map(own).collect())
    }

    /// Makes the deferred writes of a session fail, since it has a new connection whose reads do not wait for them.
    pub fn reject_deferred_writes(&mut self, session: SessionId) {
        for proposal in &mut self.waiting {
            if let PendingProposal::Forwarded(_, request) = proposal
                && request.session == session
                && needs_holder(request.op)
            {
                moved_write(request);
            } else if let PendingProposal::OwnWrite(write) = proposal
                && write.session == session
                && needs_holder(write.op.as_wire())
            {
                (write.op, write.body) = (Op::SetData, Bytes::from_static(MOVED_BODY));
            }
        }
    }

    /// Returns the zxid of a session's last proposal that is not applied; 0 for none.
    pub fn last_proposal_of(&self, session: SessionId) -> Zxid {
        let mut headers = self.proposed.iter().rev().map(|due| due.txn.header);
        headers.find(|header| header.session == session).map_or(Zxid::ZERO, |header| header.zxid)
    }

    pub fn outstanding_count(&self) -> usize {
        self.proposed.len()
    }

    /// Opens or closes the session of a proposed txn. Later requests must see that before the txn is applied.
    fn track_session(&mut self, now: Millis, requester: Requester<'_>, txn: &TxnBody) {
        match txn {
            TxnBody::CreateSession { timeout_ms } => {
                let timeout = Millis(u64::try_from(*timeout_ms).unwrap_or(0));
                self.tracker.open(now, requester.session, timeout, requester.server);
            }
            TxnBody::CloseSession { .. } => self.tracker.close(requester.session),
            TxnBody::Error { .. }
            | TxnBody::Create(_)
            | TxnBody::Delete { .. }
            | TxnBody::SetData(_)
            | TxnBody::SetAcl { .. }
            | TxnBody::Check { .. }
            | TxnBody::Multi(_) => {}
        }
    }

    pub fn shrink_queues(&mut self) {
        self.proposed.shrink_to_fit();
        self.in_flight.shrink_if_empty();
    }

    /// Starts to order writes. Ephemeral nodes without a session are deleted by txns, so that all servers delete them.
    pub fn start(ctx: &mut RoleContext<'_>) -> Box<Leading> {
        let mut leading =
            Box::new(ctx.service.tree.read(|tree| Leading::new(ctx.now.mono, ctx.settings, tree)));
        leading.update_quorum_space(ctx);
        leading.update_growth_limit(ctx);

        // As in ZooKeeper, replies carry the zxid at which the epoch begins until its first txn is applied.
        if let ServerState::Leading(epoch) = ctx.status.current() {
            ctx.service.tree.write(|tree| tree.begin_epoch(epoch));
        }

        // This txn precedes all others. If it is lost with its leader, so are they, and the next leader repeats it.
        if ctx.settings.closes_root == Switch::On && ctx.service.tree.read(is_new) {
            leading.submit(ctx, PendingProposal::CloseRoot);
        }
        leading.close_expired(ctx);
        leading
    }

    /// Closes expired sessions, and deletes containers and TTL nodes that are due.
    pub fn on_tick(&mut self, ctx: &mut RoleContext<'_>) {
        self.update_growth_limit(ctx);
        self.last_tick = ctx.now.mono;
        self.close_expired(ctx);

        // Reaping can wait, so it neither uses the last free space nor adds to the deferred proposals. A portion follows
        // only once the previous one is applied.
        let is_pending =
            self.proposed.front().is_some_and(|due| due.txn.header.zxid <= self.reap_portion_end);
        if self.space.room(ctx.own_space) == WriteRoom::All && ctx.zab.next_zxid().is_some() && !is_pending {
            for path in self.reaper.poll(ctx.now, &ctx.service.tree) {
                self.reap_portion_end = ctx.zab.next_zxid().unwrap_or(self.reap_portion_end);
                self.submit(ctx, PendingProposal::DeleteExpired(path));
            }
        }
    }

    /// Returns when the next container or TTL node may be due.
    pub fn next_reap(&self) -> Millis {
        self.reaper.next_due()
    }

    /// Proposes the end of a portion of the expired sessions, once the previous portion is applied. So expiry advances
    /// as fast as the ensemble commits, and no queue of it forms in front of clients' writes or of pings.
    fn close_expired(&mut self, ctx: &mut RoleContext<'_>) {
        let is_pending =
            self.proposed.front().is_some_and(|due| due.txn.header.zxid <= self.expiry_portion_end);
        if is_pending || self.space.room(ctx.own_space) == WriteRoom::Nothing {
            return; // with a full disk, sessions expire once there is space for their txns
        }

        // An expired session refuses requests, so it is taken only if its end can be proposed at once.
        let mut work = 0;
        while work < CLOSE_PORTION
            && let Some(zxid) = ctx.zab.next_zxid()
        {
            // Orphans are closed like expired sessions, so that every server deletes their nodes by the same txn.
            let expired = self.tracker.pop_expired(self.last_tick);
            let Some(session) = expired.or_else(|| self.orphans.pop_front()) else { return };
            self.expiry_portion_end = zxid;
            ctx.service.meters.sessions_expired.add(u64::from(expired.is_some()));
            work += ctx.service.tree.read(|tree| close_cost(tree, session));

            let requester = Requester { session, server: ctx.settings.zab.id, identities: &[] };
            let (request, origin) = (PrepRequest::CloseSession, ReplyTo::Nobody);
            self.propose(ctx, ProposalRequest { requester, cxid: 0, request, origin });
        }
    }

    fn update_growth_limit(&mut self, ctx: &RoleContext<'_>) {
        if ctx.settings.memory.refuses_growth {
            self.growth.set_memory_limit(ctx.zab.quorum_memory_limit());
        }
    }

    /// Returns whether a change would be proposed at once. Overtaking a deferred one would break its client's order.
    #[inline]
    pub fn can_propose(&self, zab: &Zab) -> bool {
        self.waiting.is_empty() && zab.next_zxid().is_some()
    }

    /// Proposes a change, or defers it.
    pub fn submit(&mut self, ctx: &mut RoleContext<'_>, proposal: PendingProposal) {
        if self.can_propose(ctx.zab) {
            self.propose_pending(ctx, proposal);
        } else {
            self.waiting.push_back(proposal);
        }
    }

    /// Proposes a portion of the deferred changes if this server can propose again, and continues with expiry. The
    /// commit of a portion is the next step.
    pub fn propose_deferred(&mut self, ctx: &mut RoleContext<'_>) {
        for _ in 0..DEFERRED_PORTION {
            let Some(proposal) = self.waiting.pop_front_if(|_| ctx.zab.next_zxid().is_some()) else { break };
            self.propose_pending(ctx, proposal);
            if self.waiting.is_empty() {
                ctx.zab.on_deferred_proposed();
            }
        }
        self.close_expired(ctx);
    }

    /// Extends the sessions whose activity a learner has reported.
    pub fn on_learner_touched(&mut self, now: Millis, sessions: &[(SessionId, i32)]) {
        for (session, timeout_ms) in sessions {
            let timeout = Millis(u64::try_from(*timeout_ms).unwrap_or(0));
            self.tracker.touch(now, *session, timeout);
        }
    }
}

/// Returns whether no client has used a tree. A snapshot from the start of an epoch has no counter in its zxid, so the
/// content is checked, too.
fn is_new(tree: &Tree) -> bool {
    let root = tree.node("/").expect("the root always exists");
    let stat = root.stat_persisted();
    let is_untouched =
        root.child_count() == 1 && (stat.version, stat.aversion, stat.pzxid) == (0, 0, Zxid::ZERO);
    tree.zxid().counter() == 0 && tree.sessions().is_empty() && is_untouched
}
