//! The writes of this server's clients in the form in which any leader accepts them, until their txns are applied.
//!
//! Invariants:
//! * the oldest forwarded write is committed first, so a txn matches this one or none.
//!
//! See also: a learner's other requests (`learn`), writes that outlive their leader (`pause`).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::proto::{Id, Op};
use crate::replica::machine::{Replica, ReplyTo, in_ms};
use crate::replica::resume::read_barriers::ReadBarriers;
use crate::replica::roles::lead::PendingProposal;
use crate::replica::roles::role::ServingRole;
use crate::tree::TxnHeader;
use quorate_base::{Millis, Now, SessionId};
use quorate_zab::packet::ForwardedRequest;

/// A write of this server's client, or the opening of its session.
#[derive(Debug)]
pub(crate) struct ClientWrite {
    pub session: SessionId,
    pub xid: i32,
    pub origin: ReplyTo,
    pub op: Op,
    pub body: Bytes,
    pub identities: Arc<Vec<Id>>,
}

impl ClientWrite {
    /// Returns the request for a global session, for a client that is new or has a local one.
    pub fn create_session(origin: ReplyTo, session: SessionId, timeout: Millis) -> ClientWrite {
        let body = Bytes::copy_from_slice(&in_ms(timeout).to_be_bytes());
        ClientWrite { session, xid: 0, origin, op: Op::CreateSession, body, identities: Arc::default() }
    }

    pub fn to_request(&self) -> ForwardedRequest {
        let (body, identities) = (self.body.clone(), Arc::clone(&self.identities));
        ForwardedRequest { session: self.session, cxid: self.xid, op: self.op.as_wire(), body, identities }
    }
}

/// Removes the write that has led to `txn`, and returns who waits for it.
pub(crate) fn take_origin(
    forwarded: &mut VecDeque<ClientWrite>,
    txn: &TxnHeader,
    barriers: &ReadBarriers,
) -> ReplyTo {
    let write = forwarded.pop_front_if(|oldest| {
        (oldest.session, oldest.xid) == (txn.session, txn.cxid) && !barriers.precedes(txn, oldest.origin)
    });
    write.map_or(ReplyTo::Nobody, |write| write.origin)
}

impl Replica {
    /// Passes a write to the leader, which may be this server. During a pause it waits.
    pub(crate) fn forward(&mut self, now: Now, write: ClientWrite) {
        if let Some(pause) = self.serving.pause_mut() {
            return pause.defer(write);
        }
        match &mut self.split_role(now) {
            (ServingRole::Learning(learning), ctx) => {
                learning.resumes.on_write(write.session);
                ctx.zab.forward(write.to_request());
                learning.forwarded.push_back(write);
            }
            (ServingRole::Leading(leading), ctx) => {
                leading.log_move(ctx, write.session);
                leading.submit(ctx, PendingProposal::OwnWrite(write));
            }
            (ServingRole::Idle, _) => {}
        }
    }

    /// Passes a client's sync to the leader. The end of a pause does that for all pending ones.
    pub(crate) fn forward_sync(&mut self, now: Now, session: SessionId, xid: i32, path: &str) {
        if self.is_paused() {
            return;
        }
        match &mut self.split_role(now) {
            (ServingRole::Leading(leading), ctx) => {
                leading.log_move(ctx, session);
                leading.submit(ctx, PendingProposal::OwnSync);
            }
            (ServingRole::Learning(_) | ServingRole::Idle, ctx) => ctx.zab.sync(session, xid, path),
        }
    }
}
