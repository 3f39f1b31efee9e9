//! A learner: it forwards the writes of its clients to the leader, and replies once it has applied their txns.
//!
//! In: writes of its own clients, and txns that its leader committed. Out: forwarded writes, each matched with its txn.
//!
//! Invariants:
//! * the oldest forwarded write is committed first, so a txn matches this one or none;
//! * the leader decides whether a session is alive;
//! * once a client has presented a session again, its older connections write nothing. The leader cannot distinguish
//!   the clients of this server from those of its observers.
//!
//! See also: turning writes into txns (`prepare`, on the leader).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::deliver::PendingTxn;
use super::event::CloseMode;
use super::machine::{Replica, ReplyTo, in_ms};
use super::role::ServingRole;
use crate::proto::{Id, Op};
use crate::tree::Txn;
use quorate_base::wire::Writer;
use quorate_base::{ConnId, Epoch, LinkId, Millis, ServerId, SessionId};
use quorate_zab::Zab;
use quorate_zab::packet::{AuthId, ForwardedRequest, Proposal};

/// The body of a `setData` that replaces a write whose session has moved to another connection. No leader can decode
/// it: it has no path, and too few bytes of data. A Quorate leader recognizes it, and replies with `SessionMoved`.
pub(super) const MOVED_BODY: &[u8] = b"\xff\xff\xff\xffmoved";

/// How long a refusal by the leader counts as recent. Then the next write finds out whether it still refuses.
const REFUSAL_MEMORY: Millis = Millis(1_000);

/// The state of a learner, besides the tree.
#[derive(Debug)]
pub(super) struct Learning {
    leader: ServerId,
    epoch: Epoch,
    /// Pending writes of all clients of this server, oldest first.
    forwarded: VecDeque<ForwardedWrite>,
    /// Received txns that are not applied, oldest first.
    received: VecDeque<Txn>,
    /// Clients whose sessions the leader is validating, oldest first.
    revalidating: VecDeque<(SessionId, ConnId)>,
    /// For each session that was presented to this server or its observers, the latest connection that did so.
    presented: BTreeMap<SessionId, PresentedTo>,
    /// Whether the leader is that of a followed ensemble. The protocol leaves it before the replica has handled its
    /// last txns.
    is_standby: bool,
    /// When this standby was promoted; `None` unless its clients wait for the leader of its own ensemble.
    paused_at: Option<Millis>,
    /// When the leader has refused a write of this server's clients for want of room, if that is recent.
    refused_at: Option<Millis>,
}

/// The connection to which a client has presented its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PresentedTo {
    /// A connection of this server.
    Client(ConnId),
    /// A connection of the observer on this link.
    Observer(LinkId),
}

/// A write whose txn this server has not applied yet.
#[derive(Debug)]
struct ForwardedWrite {
    session: SessionId,
    cxid: i32,
    origin: ReplyTo,
    /// The request, which a standby submits again after its promotion; `None` on other servers.
    request: Option<Box<ForwardedRequest>>,
}

impl Learning {
    /// Creates the state of a learner without pending writes.
    pub fn new(leader: ServerId, epoch: Epoch, zab: &Zab) -> Learning {
        Learning {
            leader,
            epoch,
            forwarded: VecDeque::new(),
            received: VecDeque::new(),
            revalidating: VecDeque::new(),
            presented: BTreeMap::new(),
            is_standby: zab.is_following(),
            paused_at: None,
            refused_at: None,
        }
    }

    /// Returns whether this is the state for that leader and epoch.
    pub fn is_of(&self, leader: ServerId, epoch: Epoch) -> bool {
        (self.leader, self.epoch) == (leader, epoch)
    }

    pub fn is_standby(&self) -> bool {
        self.is_standby
    }

    /// Stops forwarding writes, since this standby is promoted and has no leader until its own ensemble elects one.
    pub fn pause(&mut self, now: Millis) {
        self.paused_at = Some(now);
    }

    /// Returns how long the pause has lasted; `None` without one.
    pub fn pause_duration(&self, now: Millis) -> Option<Millis> {
        self.paused_at.map(|since| now.since(since))
    }

    pub fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    pub fn on_refused(&mut self, now: Millis) {
        self.refused_at.get_or_insert(now);
    }

    pub fn expire_refusal(&mut self, now: Millis) {
        self.refused_at.take_if(|at| now.since(*at) >= REFUSAL_MEMORY);
    }

    pub fn is_refused_recently(&self) -> bool {
        self.refused_at.is_some()
    }

    /// Keeps a txn that was decoded to check it, until it is committed.
    pub fn on_received(&mut self, txn: Txn) {
        self.received.push_back(txn);
    }

    /// Finds the client that waits for a txn, which has the session and cxid of the oldest forwarded write. Txns of
    /// other servers' clients match none.
    pub fn due(&mut self, proposal: Proposal) -> PendingTxn {
        // Txns that were received before this one and are still here were never committed.
        while self.received.pop_front_if(|txn| txn.header.zxid < proposal.zxid).is_some() {}
        let due = match self.received.pop_front_if(|txn| txn.header.zxid == proposal.zxid) {
            Some(txn) => PendingTxn::new(txn, proposal.txn.len()),
            None => PendingTxn::read(proposal),
        };

        // The leader commits this server's writes in the order in which they were forwarded, so only the oldest can
        // match.
        let (session, cxid) = (due.txn.header.session, due.txn.header.cxid);
        match self.forwarded.pop_front_if(|oldest| (oldest.session, oldest.cxid) == (session, cxid)) {
            Some(write) => PendingTxn { origin: write.origin, ..due },
            None => due,
        }
    }

    /// Makes the leader reject an observer's write if its session has moved to a newer connection. The write is still
    /// forwarded, since the observer waits for its txn, and matches later ones only after it. As on a leader, an older
    /// connection may still close its session.
    pub fn reject_if_moved(&self, link: LinkId, request: &mut ForwardedRequest) {
        let is_allowed =
            [Op::CreateSession, Op::CloseSession, Op::Sync].map(Op::as_wire).contains(&request.op);
        let presented_to = self.presented.get(&request.session);
        let has_moved = presented_to.is_some_and(|presented_to| *presented_to != PresentedTo::Observer(link));
        if has_moved && !is_allowed {
            moved_write(request);
        }
    }

    /// Removes a closed session.
    pub fn on_session_closed(&mut self, session: SessionId) {
        self.presented.remove(&session);
    }

    /// Returns the number of pending writes.
    pub fn outstanding_count(&self) -> usize {
        self.forwarded.len()
    }

    /// Returns the pending writes of a standby, oldest first, and the clients whose sessions are being validated.
    pub fn into_pending(self) -> (Vec<(ForwardedRequest, ReplyTo)>, Vec<ConnId>) {
        let writes = self.forwarded.into_iter().filter_map(|write| Some((*write.request?, write.origin)));
        (writes.collect(), self.revalidating.into_iter().map(|(_, conn)| conn).collect())
    }
}

/// Replaces a request by one that the leader rejects because its session has moved.
pub(super) fn moved_write(request: &mut ForwardedRequest) {
    (request.op, request.body) = (Op::SetData.as_wire(), Bytes::from_static(MOVED_BODY));
}

impl Replica {
    /// Requests a global session for a client, which is new or has a local one.
    pub(super) fn forward_session(&mut self, origin: ReplyTo, session: SessionId, timeout: Millis) {
        let mut body = Writer::new();
        body.i32(in_ms(timeout));
        let op = Op::CreateSession.as_wire();
        let request = ForwardedRequest { session, cxid: 0, op, body: body.finish(), identities: Vec::new() };
        self.forward(request, origin);
    }

    /// Forwards a write of this server's client to the leader.
    pub(super) fn forward_write(&mut self, origin: ReplyTo, session: SessionId, write: Write<'_>) {
        let Write { xid, identities, op, body } = write;
        let identity = |id: &Id| AuthId { scheme: id.scheme.to_string(), id: id.id.to_string() };
        let identities = identities.iter().map(identity).collect();
        let request = ForwardedRequest { session, cxid: xid, op: op.as_wire(), body, identities };
        self.forward(request, origin);
    }

    /// Asks the leader to validate a session that a client presents.
    pub(super) fn revalidate_session(&mut self, conn: ConnId, session: SessionId, timeout: Millis) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        learning.revalidating.push_back((session, conn));
        self.zab.revalidate(session, in_ms(timeout));
        self.on_presented(session, PresentedTo::Client(conn));
    }

    /// Handles a session that a client presents to an observer of this server. An older connection here is closed.
    pub(super) fn on_presented_to_observer(&mut self, link: LinkId, session: SessionId) {
        if let Some(previous) = self.clients.conn_of(session) {
            self.drop_client(previous, CloseMode::Immediate);
        }
        self.on_presented(session, PresentedTo::Observer(link));
    }

    fn on_presented(&mut self, session: SessionId, target: PresentedTo) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        // The end of a session removes its entry, so no entry may be added after it.
        if self.service.tree.read(|tree| tree.sessions().contains_key(&session)) {
            learning.presented.insert(session, target);
        }
    }

    /// Handles the leader's reply to the validation of a session.
    pub(super) fn on_revalidated(&mut self, session: SessionId, valid: Validity) {
        let ServingRole::Learning(learning) = &mut self.role else { return };

        // Replies arrive in the order of the requests, so only the oldest can match.
        let Some((_, conn)) = learning.revalidating.pop_front_if(|(revalidated, _)| *revalidated == session)
        else {
            return;
        };

        let presented_to = learning.presented.get(&session);
        let is_latest = presented_to.is_none_or(|presented_to| *presented_to == PresentedTo::Client(conn));
        match valid {
            // If the client has presented the session again since, only the newer connection gets it.
            Validity::Alive if is_latest => self.grant_resumed(conn),
            Validity::Alive if self.clients.client(conn).is_some() => {
                self.drop_client(conn, CloseMode::Immediate);
            }
            Validity::Alive => {}
            Validity::Gone => self.refuse(conn),
        }
    }

    pub(super) fn forward(&mut self, request: ForwardedRequest, origin: ReplyTo) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        let (session, cxid, is_paused) = (request.session, request.cxid, learning.paused_at.is_some());

        // A standby keeps the request until its txn is applied. During a promotion there is no leader to send it to,
        // and `resume_clients` submits it later.
        let kept = learning.is_standby.then(|| Box::new(request.clone()));
        learning.forwarded.push_back(ForwardedWrite { session, cxid, origin, request: kept });
        if !is_paused {
            self.zab.forward(request);
        }
    }
}

/// A write of a client of this server, in the form that is forwarded.
#[derive(Debug)]
pub(super) struct Write<'a> {
    pub xid: i32,
    pub identities: &'a [Id],
    pub op: Op,
    pub body: Bytes,
}

/// The leader's reply about a presented session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    /// It is alive, and belongs to the requesting server.
    Alive,
    /// It is unknown or closing.
    Gone,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether servers forward an operation to their leader.
    fn is_forwarded(op: Op) -> bool {
        match op {
            Op::CloseSession
            | Op::CreateSession
            | Op::Create
            | Op::Delete
            | Op::SetData
            | Op::SetAcl
            | Op::Check
            | Op::Multi
            | Op::Create2
            | Op::Reconfig
            | Op::CreateContainer
            | Op::DeleteContainer
            | Op::CreateTtl => true,
            Op::Error
            | Op::Exists
            | Op::GetData
            | Op::GetAcl
            | Op::GetChildren
            | Op::Sync // has its own kind of packet
            | Op::Ping
            | Op::GetChildren2
            | Op::CheckWatches
            | Op::RemoveWatches
            | Op::MultiRead
            | Op::Auth
            | Op::SetWatches
            | Op::Sasl
            | Op::GetEphemerals
            | Op::GetAllChildrenNumber
            | Op::SetWatches2
            | Op::AddWatch
            | Op::WhoAmI => false,
        }
    }

    /// A leader closes the link of a learner that forwards any other operation, so new writes must be added to its
    /// list.
    #[test]
    fn leader_accepts_every_operation_that_learners_forward() {
        for op in Op::ALL {
            assert_eq!(ForwardedRequest::accepts(op.as_wire()), is_forwarded(*op), "{op:?} in FORWARDED_OPS");
        }
    }
}
