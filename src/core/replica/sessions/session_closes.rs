//! Clients' requests to close their sessions, which start in portions.
//!
//! Invariants:
//! * a close is the last request of its connection, so its wait delays no other request;
//! * a close starts even if its client has disconnected meanwhile;
//! * a started close is applied or reported as dropped, or else it would hold up all later ones.
//!
//! One close may delete many nodes, and applications that stop send thousands at once. A leader must keep the order of
//! a learner's requests, so they wait here, where other clients can still overtake them.
//!
//! See also: the portions of expiry (`lead`).

use std::collections::VecDeque;

use crate::replica::clients::request_queue::RunnableRequest;
use crate::tree::{Tree, TxnHeader};
use quorate_base::{ConnId, SessionId};
use quorate_zab::invariants::{Check, ensure};

/// Number of sessions and ephemeral nodes at which a portion of closes or of expiry ends: about 2 ms of work on each
/// server.
pub(crate) const CLOSE_PORTION: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct SessionCloses {
    waiting: VecDeque<(ConnId, RunnableRequest)>,
    /// The session, xid and cost of each close that has started and is not applied, oldest first.
    started: VecDeque<(SessionId, i32, usize)>,
    /// The sum of these costs.
    cost: usize,
}

/// Returns the part of a portion that the end of a session takes.
pub(crate) fn close_cost(tree: &Tree, session: SessionId) -> usize {
    1 + tree.ephemeral_count(session)
}

impl SessionCloses {
    pub fn push(&mut self, conn: ConnId, request: RunnableRequest) {
        self.waiting.push_back((conn, request));
    }

    /// Returns the oldest close if it may start.
    pub fn start_next(
        &mut self,
        cost_of: impl FnOnce(SessionId) -> usize,
    ) -> Option<(ConnId, RunnableRequest)> {
        let (conn, request) = self.waiting.pop_front_if(|_| self.cost < CLOSE_PORTION)?;
        let cost = cost_of(request.session);
        self.started.push_back((request.session, request.xid, cost));
        self.cost += cost;
        Some((conn, request))
    }

    pub fn check_invariants(&self) -> Check {
        ensure(
            self.cost == self.started.iter().map(|(.., cost)| cost).sum::<usize>(),
            "only started closes take up the portion",
        )
    }

    /// Records that a write will get no txn. It may be a close.
    pub fn on_dropped(&mut self, session: SessionId, xid: i32) {
        let index = self.started.iter().position(|started| (started.0, started.1) == (session, xid));
        if let Some((_, _, cost)) = index.and_then(|index| self.started.remove(index)) {
            self.cost -= cost;
        }
    }

    /// Records an applied txn. A close gets one even if it fails, and in the order in which they started.
    #[inline]
    pub fn on_applied(&mut self, txn: &TxnHeader) {
        let is_its_txn = |(session, xid, _): &mut _| (*session, *xid) == (txn.session, txn.cxid);
        if let Some((_, _, cost)) = self.started.pop_front_if(is_its_txn) {
            self.cost -= cost;
        }
    }
}
