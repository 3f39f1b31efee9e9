//! A learner: it forwards the writes of its clients to the leader, and replies once it has applied their txns.
//!
//! In: writes of its own clients, and txns that its leader committed. Out: forwarded writes, each matched with its txn.
//!
//! Invariants:
//! * the leader decides whether a session is alive;
//! * once a client has presented a session again, its older connections write nothing. The leader cannot distinguish
//!   the clients of this server from those of its observers.
//!
//! See also: turning writes into txns (`prepare`, on the leader).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::role::ServingRole;
use crate::proto::Op;
use crate::replica::clients::forwarding::{ClientWrite, take_origin};
use crate::replica::deliver::PendingTxn;
use crate::replica::event::CloseMode;
use crate::replica::machine::{Replica, in_ms};
use crate::tree::Txn;
use quorate_base::{ConnId, Epoch, LinkId, Millis, ServerId, SessionId};
use quorate_zab::Zab;
use quorate_zab::packet::{Claim, ForwardedRequest, Proposal, Ticket};

/// The body of a `setData` that replaces a write whose session has moved to another connection. No leader can decode
/// it: it has no path, and too few bytes of data. A Quorate leader recognizes it, and replies with `SessionMoved`.
pub(crate) const MOVED_BODY: &[u8] = b"\xff\xff\xff\xffmoved";

/// How long a refusal by the leader counts as recent. Then the next write finds out whether it still refuses.
const REFUSAL_MEMORY: Millis = Millis(1_000);

/// The state of a learner, besides the tree.
#[derive(Debug)]
pub(crate) struct Learning {
    leader: ServerId,
    epoch: Epoch,
    /// Pending writes of all clients of this server, oldest first.
    pub forwarded: VecDeque<ClientWrite>,
    /// Received txns that are not applied, oldest first.
    received: VecDeque<Txn>,
    /// Clients whose sessions the leader is validating, oldest first.
    revalidating: VecDeque<(SessionId, ConnId)>,
    /// For each session that was presented to this server or its observers, the latest connection that did so.
    presented: BTreeMap<SessionId, PresentedTo>,
    /// The pending claims of kept connections, of this server and of its observers.
    claims: BTreeMap<SessionId, Vec<PendingClaim>>,
    /// Whether the leader is that of a followed ensemble. The protocol leaves it before the replica has handled its
    /// last txns.
    is_standby: bool,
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

#[derive(Debug)]
struct PendingClaim {
    claimant: PresentedTo,
    /// Whether a client has resumed the session through this server since.
    is_outdated: bool,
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
            claims: BTreeMap::new(),
            is_standby: zab.is_following(),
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

        PendingTxn { origin: take_origin(&mut self.forwarded, &due.txn.header), ..due }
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

    /// Returns whether a client of this server waits for the leader's reply about its session.
    pub fn is_revalidating(&self) -> bool {
        !self.revalidating.is_empty()
    }

    fn add_claim(&mut self, session: SessionId, claimant: PresentedTo) {
        self.claims.entry(session).or_default().push(PendingClaim { claimant, is_outdated: false });
    }

    fn take_claim(&mut self, session: SessionId, claimant: PresentedTo) -> Option<PendingClaim> {
        let claims = self.claims.get_mut(&session)?;
        let claim = claims.remove(claims.iter().position(|claim| claim.claimant == claimant)?);
        if claims.is_empty() {
            self.claims.remove(&session);
        }
        Some(claim)
    }

    /// Returns the number of pending writes.
    pub fn outstanding_count(&self) -> usize {
        self.forwarded.len()
    }

    pub fn shrink_queues(&mut self) {
        self.forwarded.shrink_to_fit();
        self.received.shrink_to_fit();
    }
}

/// Replaces a request by one that the leader rejects because its session has moved.
pub(crate) fn moved_write(request: &mut ForwardedRequest) {
    (request.op, request.body) = (Op::SetData.as_wire(), Bytes::from_static(MOVED_BODY));
}

impl Replica {
    /// Asks the leader to validate a session that a client presents.
    pub(crate) fn revalidate_session(&mut self, conn: ConnId, session: SessionId, timeout: Millis) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        learning.revalidating.push_back((session, conn));
        if self.zab.accepts_claims() {
            self.zab.claim(session, Claim::Resume { timeout_ms: in_ms(timeout) });
        } else {
            self.zab.revalidate(session, in_ms(timeout));
        }
        self.on_presented(session, PresentedTo::Client(conn));
    }

    /// Asks the leader whether a kept connection still has its session.
    pub(crate) fn send_claim(&mut self, conn: ConnId, session: SessionId, ticket: Ticket) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        learning.revalidating.push_back((session, conn));
        learning.add_claim(session, PresentedTo::Client(conn));
        self.zab.claim(session, Claim::Kept(ticket));
    }

    /// Records an observer's claim, which `zab` has passed on to the leader.
    pub(crate) fn on_observer_claim(&mut self, link: LinkId, session: SessionId, claim: Claim) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        match claim {
            Claim::Resume { .. } => self.on_presented(session, PresentedTo::Observer(link)),
            Claim::Kept(_) => learning.add_claim(session, PresentedTo::Observer(link)),
        }
    }

    /// Handles the leader's reply to an observer's claim. Removes the ticket if a resume has outdated the claim.
    pub(crate) fn on_observer_claimed(
        &mut self,
        link: LinkId,
        session: SessionId,
        ticket: &mut Option<Ticket>,
    ) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        let Some(claim) = learning.take_claim(session, PresentedTo::Observer(link)) else { return };
        ticket.take_if(|_| claim.is_outdated);
        if ticket.is_some() {
            self.assign_session(session, claim.claimant);
        }
    }

    /// Handles the leader's reply about the session of this server's client.
    pub(crate) fn on_revalidated(&mut self, session: SessionId, valid: Validity) {
        let ServingRole::Learning(learning) = &mut self.role else { return };

        // Replies arrive in the order of the requests, so only the oldest can match.
        let Some((_, conn)) = learning.revalidating.pop_front_if(|(revalidated, _)| *revalidated == session)
        else {
            return;
        };
        let own = PresentedTo::Client(conn);
        let claim = learning.take_claim(session, own);
        if self.clients.client(conn).is_none() {
            return;
        }

        // If the client has presented the session again since, only the newer connection gets it.
        let is_latest = learning.presented.get(&session).is_none_or(|presented_to| *presented_to == own);
        match (valid, claim) {
            (Validity::Alive(ticket), None) if is_latest => self.grant_resumed(conn, ticket),
            (Validity::Alive(ticket), Some(claim)) if !claim.is_outdated => {
                self.clients.set_ticket(conn, ticket);
                self.assign_session(session, own);
            }
            (Validity::Gone, None) => self.refuse(conn),
            (Validity::Alive(_), _) | (Validity::Gone, Some(_)) => {
                self.drop_client(conn, CloseMode::Immediate)
            }
        }
    }

    /// Handles a client's resume, which outranks every earlier claim.
    fn on_presented(&mut self, session: SessionId, target: PresentedTo) {
        let ServingRole::Learning(learning) = &mut self.role else { return };
        learning.claims.get_mut(&session).into_iter().flatten().for_each(|claim| claim.is_outdated = true);
        self.assign_session(session, target);
    }

    /// Lets only `target` write in this session. Another connection of this server that has it is closed.
    fn assign_session(&mut self, session: SessionId, target: PresentedTo) {
        if let Some(previous) = self.clients.conn_of(session).filter(|it| PresentedTo::Client(*it) != target)
        {
            self.drop_client(previous, CloseMode::Immediate);
        }

        // The end of a session removes its entry, so no entry may be added after it.
        let ServingRole::Learning(learning) = &mut self.role else { return };
        if self.service.tree.read(|tree| tree.sessions().contains_key(&session)) {
            learning.presented.insert(session, target);
        }
    }
}

/// The leader's reply about a presented session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Validity {
    /// It is alive, and belongs to the requesting server.
    Alive(Option<Ticket>),
    /// It is unknown or closing, or a later connection has it.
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
