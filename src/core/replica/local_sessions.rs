//! Local sessions: their upgrade to global sessions, and their expiry.
//!
//! Invariants:
//! * a session is never both local and global: the local one is removed before the global one is requested, so that this
//!   server's clock cannot expire a session that other servers know;
//! * the leader orders the upgrade before the write that needs it.
//!
//! See also: opening and presenting a session (`client_requests`), what a local session may write (`prepare`).

use super::clients::SessionKind;
use super::event::CloseMode;
use super::lead::PendingProposal;
use super::machine::{Replica, ReplyTo, ServingRole, in_ms};
use crate::proto::multi::MultiOp;
use crate::proto::request::{CreateMode, CreateRequest};
use crate::proto::{Op, Request};
use crate::session::SessionMode;
use quorate_base::{ConnId, Millis, Now, SessionId};

impl Replica {
    /// Records traffic of a client, which keeps its session alive.
    pub(super) fn on_touched(&mut self, conn: ConnId, at: Millis) {
        let Some(client) = self.clients.client(conn) else { return };
        let (session, timeout) = (client.session, client.timeout);
        if self.locals.touch(at, session, timeout) {
            return;
        }
        match &mut self.role {
            ServingRole::Leading(leading) => {
                leading.tracker.touch(at, session, timeout);
            }
            ServingRole::Learning(_) => self.zab.touch(session, in_ms(timeout)),
            ServingRole::Idle | ServingRole::ReadOnly(_) => {}
        }
    }

    /// Proposes a global session for a client, or requests it from the leader if this server is a learner.
    pub(super) fn replicate_session(
        &mut self,
        now: Now,
        origin: ReplyTo,
        session: SessionId,
        timeout: Millis,
    ) {
        match self.role {
            ServingRole::Learning(_) => self.forward_session(origin, session, timeout),
            ServingRole::Leading(_) | ServingRole::Idle | ServingRole::ReadOnly(_) => {
                self.submit(now, PendingProposal::CreateSession { origin, session, timeout });
            }
        }
    }

    /// Upgrades a client's local session before a write that needs a global one, if that is allowed. Returns how to
    /// reply to the write.
    pub(super) fn upgrade_for(
        &mut self,
        now: Now,
        conn: ConnId,
        session: SessionId,
        request: &Request,
    ) -> ReplyTo {
        if !self.locals.has(session) || !creates_ephemerals(request) {
            return ReplyTo::Request(conn);
        }

        if self.locals.mode() != SessionMode::LocalUpgrading {
            // In a multi the client gets the leader's error, as from Apache ZooKeeper.
            return match request {
                Request::Multi(_) => ReplyTo::Request(conn),
                _ => ReplyTo::LocalEphemeral(conn),
            };
        }

        // The local session goes first, so that this server's clock cannot expire a session that other servers know.
        let timeout = self.locals.remove(session).expect("the session is local");
        self.clients.on_upgraded(conn);
        self.replicate_session(now, ReplyTo::Nobody, session, timeout);
        ReplyTo::Request(conn)
    }

    /// Removes the session of a client if it is local.
    pub(super) fn end_local(&mut self, conn: ConnId) {
        let local = self.clients.client(conn).filter(|client| client.session_kind == SessionKind::Local);
        if let Some(session) = local.map(|client| client.session) {
            self.locals.remove(session);
        }
    }

    /// Disconnects the clients of expired local sessions.
    pub(super) fn expire_locals(&mut self, now: Now) {
        for session in self.locals.expire(now.mono) {
            if let Some(conn) = self.clients.conn_of(session) {
                self.drop_client(conn, CloseMode::Immediate);
            }
        }
    }
}

fn creates_ephemerals(request: &Request) -> bool {
    let is_ephemeral = |create: &CreateRequest| {
        matches!(create.op, Op::Create | Op::Create2)
            && CreateMode::from_wire(create.flags).is_some_and(CreateMode::is_ephemeral)
    };
    match request {
        Request::Create(create) => is_ephemeral(create),
        Request::Multi(ops) => {
            ops.iter().any(|op| matches!(op, MultiOp::Create(create) if is_ephemeral(create)))
        }
        _ => false,
    }
}
