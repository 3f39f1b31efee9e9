//! A learner: it forwards the writes of its clients to the leader, and replies once it has applied their txns.
//!
//! In: writes of its own clients, and txns that its leader committed. Out: forwarded writes, each matched with its txn.
//!
//! Invariants:
//! * the leader decides whether a session is alive.
//!
//! See also: turning writes into txns (`prepare`, on the leader), the sessions that clients present (`resume`).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::proto::Op;
use crate::replica::clients::forwarding::{ClientWrite, take_origin};
use crate::replica::deliver::PendingTxn;
use crate::replica::resume::read_barriers::ReadBarriers;
use crate::replica::resume::session_resumes::SessionResumes;
use crate::tree::Txn;
use quorate_base::{Epoch, Millis, ServerId};
use quorate_zab::Zab;
use quorate_zab::packet::{ForwardedRequest, Proposal};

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
    pub resumes: SessionResumes,
    /// Whether the leader is that of a followed ensemble. The protocol leaves it before the replica has handled its
    /// last txns.
    is_standby: bool,
    /// When the leader has refused a write of this server's clients for want of room, if that is recent.
    refused_at: Option<Millis>,
}

impl Learning {
    /// Creates the state of a learner without pending writes.
    pub fn new(leader: ServerId, epoch: Epoch, zab: &Zab) -> Learning {
        Learning {
            leader,
            epoch,
            forwarded: VecDeque::new(),
            received: VecDeque::new(),
            resumes: SessionResumes::default(),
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
    pub fn due(&mut self, proposal: Proposal, barriers: &ReadBarriers) -> PendingTxn {
        // Txns that were received before this one and are still here were never committed.
        while self.received.pop_front_if(|txn| txn.header.zxid < proposal.zxid).is_some() {}
        let due = match self.received.pop_front_if(|txn| txn.header.zxid == proposal.zxid) {
            Some(txn) => PendingTxn::new(txn, proposal.txn.len()),
            None => PendingTxn::read(proposal),
        };

        PendingTxn { origin: take_origin(&mut self.forwarded, &due.txn.header, barriers), ..due }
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

/// Returns whether the leader rejects this operation from a connection whose session has moved. As in ZooKeeper, that
/// connection may still close its session.
pub(crate) fn needs_holder(op: i32) -> bool {
    ![Op::CreateSession, Op::CloseSession, Op::Sync].map(Op::as_wire).contains(&op)
}

/// Replaces a request by one that the leader rejects because its session has moved.
pub(crate) fn moved_write(request: &mut ForwardedRequest) {
    (request.op, request.body) = (Op::SetData.as_wire(), Bytes::from_static(MOVED_BODY));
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
