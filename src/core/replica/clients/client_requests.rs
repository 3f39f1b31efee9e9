//! Serves the requests of this server's clients: starts them in order, and replies.
//!
//! Invariants:
//! * a refused request keeps its place among the replies of its client;
//! * the refusal of a lock's write for want of disk space or memory closes the connection (`lock_writes`);
//! * a client whose session has moved to another server loses its connection at its next write.
//!
//! See also: ordering writes (`lead`), forwarding them (`forwarding`), the queue of a client (`clients`).

use super::forwarding::ClientWrite;
use super::request_queue::{NextRequest, RunnableRequest};
use crate::proto::{ErrorCode, Op, ReplyHeader, Request, Response};
use crate::replica::close_reason::CloseReason;
use crate::replica::event::{AfterReply, ClientRequest, ConnectionMessage, Effect, RequestKind};
use crate::replica::limits::fenced_writes;
use crate::replica::limits::space::missing_room;
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::read::{self, LocalRequest, ReadContext, Reply};
use crate::replica::roles::lead::PendingProposal;
use crate::replica::roles::role::ServingRole;
use crate::replica::sessions::session_closes::close_cost;
use crate::tree::{ApplyResult, Txn, TxnBody};
use quorate_base::{ConnId, Now};
use quorate_zab::WriteRoom;

/// The code for "not executed at all, try again later".
const REFUSED: LocalRequest = LocalRequest::Error(ErrorCode::ThrottledOp);

impl Replica {
    pub(crate) fn on_requests(&mut self, now: Now, conn: ConnId, requests: Vec<ClientRequest>) {
        if requests.len() > 1 {
            // Prefetches the nodes of all requests first, so that their cache misses overlap.
            let lookups = requests.iter().filter_map(|request| request.kind.seen());
            self.service.tree.read(|tree| tree.fetch(lookups));
        }

        for request in requests {
            self.on_request(now, conn, request);
        }
        self.flush(now, conn);
    }

    fn on_request(&mut self, now: Now, conn: ConnId, mut request: ClientRequest) {
        // Such a body would stop the pipeline of an Apache ZooKeeper leader, so it is not forwarded.
        if request.kind == (RequestKind::MalformedMulti { body: None })
            && !matches!(&self.role, ServingRole::Leading(leading) if leading.can_propose(&self.zab))
            && !self.is_read_only()
        {
            request.kind = RequestKind::Local(LocalRequest::Error(ErrorCode::MarshallingError));
        }

        // Refusals become local requests, so that their replies keep their place in the client's order.
        if self.is_read_only()
            && !matches!(request.kind, RequestKind::Local(_))
            && !ends_session(&request.kind)
        {
            request.kind = RequestKind::Local(LocalRequest::Error(ErrorCode::NotReadOnly));
        }

        if let Some(refusal) = self.refusal_for_space(&request.kind) {
            request.kind = RequestKind::Local(refusal);
        }

        let start = match fenced_writes::is_fenced(&self.service, &request.kind, &request.identities) {
            true => self.clients.push_fenced(conn, request),
            false => self.clients.push(conn, request),
        };
        if let Some(start) = start {
            self.start(now, conn, start);
        }
    }

    /// Returns the replacement of a request for which the disks have no room. Only new work is refused: the remaining
    /// space is reserved for accepted requests.
    fn refusal_for_space(&self, kind: &RequestKind) -> Option<LocalRequest> {
        match kind {
            RequestKind::Write { request, .. } => {
                let needed = missing_room(self.disk_room(), request, &self.service.tree)?;
                let is_of_lock = needed != WriteRoom::All && !ends_session(kind);
                Some(if is_of_lock { LocalRequest::RefusedLockWrite } else { REFUSED })
            }
            RequestKind::MalformedMulti { .. } => (self.disk_room() != WriteRoom::All).then_some(REFUSED),
            RequestKind::Sync(_) | RequestKind::Local(_) => None,
        }
    }

    fn start(&mut self, now: Now, conn: ConnId, request: RunnableRequest) {
        // One close may delete many nodes, so closes start in portions.
        if ends_session(&request.kind) {
            self.clients.closes.push(conn, request);
            self.start_closes(now);
        } else {
            self.start_now(now, conn, request);
        }
    }

    /// Starts the closes of sessions for which the current portion has room.
    pub(crate) fn start_closes(&mut self, now: Now) {
        while let Some((conn, request)) =
            self.clients.closes.start_next(|session| self.service.tree.read(|tree| close_cost(tree, session)))
        {
            self.start_now(now, conn, request);
        }
    }

    fn start_now(&mut self, now: Now, conn: ConnId, start: RunnableRequest) {
        let RunnableRequest { session, xid, identities, kind } = start;
        match kind {
            RequestKind::Sync(path) => {
                self.forward_sync(now, session, xid, path.as_deref().unwrap_or_default())
            }
            RequestKind::Write { op, request, body, seen } => {
                // First, so that the leader orders the global session before the write that needs it.
                let origin = self.upgrade_for(now, conn, session, &request);
                if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now) {
                    leading.log_move(ctx, session);
                    if leading.can_propose(ctx.zab) {
                        let write = PendingProposal::Write { conn, session, xid, identities, request, seen };
                        return leading.submit(ctx, write);
                    }
                }
                self.forward(now, ClientWrite { session, xid, origin, op, body, identities });
            }
            // As in ZooKeeper, its error uses a zxid, so it is ordered like a write.
            RequestKind::MalformedMulti { body } => {
                if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now)
                    && leading.can_propose(ctx.zab)
                {
                    return leading.submit(ctx, PendingProposal::Malformed { conn, session, xid });
                }

                // Without a body it has waited behind a sync, and this server has stopped proposing meanwhile.
                let Some(body) = body else { return self.drop_client(conn, CloseReason::MalformedMulti) };
                let origin = ReplyTo::Request(conn);
                self.forward(now, ClientWrite { session, xid, origin, op: Op::Multi, body, identities });
            }
            RequestKind::Local(_) => unreachable!("local requests are ready at once"),
        }
    }

    /// Completes the oldest sync, and starts the writes and syncs that it has blocked.
    pub(crate) fn on_synced(&mut self, now: Now) {
        let fenced = self
            .clients
            .complete_fence_sync(|write, ids| fenced_writes::refuse(&self.service, now.mono, write, ids));
        let conn = fenced.unwrap_or_else(|| self.clients.complete_sync());
        self.flush(now, conn);

        // These writes were blocked so that the sync could not observe them.
        while let Some(start) = self.clients.take_unblocked(conn) {
            self.start(now, conn, start);
        }
        self.flush(now, conn);
    }

    /// Adds every reply that is ready to the client's replies of this step.
    pub(crate) fn flush(&mut self, now: Now, conn: ConnId) {
        let mut watcher = None;
        while let Some(next) = self.clients.take_ready(conn) {
            let NextRequest::Read { xid, identities, local } = next else { continue };
            if local == LocalRequest::CloseSession {
                self.end_local(conn);
            } else if local == LocalRequest::RefusedLockWrite {
                self.send_to_client(conn, ConnectionMessage::LockWriteRefused);
            }

            // The reads run here, on the event loop, so that no later write of the client is applied before them.
            let watches = &self.service.watches;

            // There is no watcher if the connection has closed, and its `ClientDisconnected` is still queued.
            let Some(watcher) = watcher.get_or_insert_with(|| watches.watcher(conn)) else { break };
            let Some(client) = self.clients.client(conn) else { break };
            let (session, service) = (client.session, &*self.service);
            let context = ReadContext { now: now.mono, session, identities: &identities, service, watcher };

            let clients = &mut self.clients;
            self.service.tree.read(|tree| {
                let answer = read::execute(tree, &context, xid, &local, None);
                read::count(tree, &local, &answer, &mut service.meters.reads());
                clients.queue_reply(conn, tree.last_processed(), &answer);
            });
        }

        // The last replies are sent now: the end of the step would no longer find the client.
        if self.clients.is_closing(conn) {
            self.clients.flush(conn, &mut self.effects);
            self.clients.remove(conn);
        }
    }

    /// Completes the request that waits for this txn.
    pub(crate) fn complete(&mut self, now: Now, origin: ReplyTo, txn: &Txn, applied: &ApplyResult) {
        self.clients.closes.on_applied(&txn.header);
        let conn = match origin {
            ReplyTo::Request(conn) | ReplyTo::LocalEphemeral(conn) => conn,
            ReplyTo::Connect(conn) => return self.grant(conn),
            ReplyTo::Nobody => return,
        };

        // The leader does not know this server's local sessions, and reports them as expired. The client gets the real
        // cause.
        let (err, response) = match applied.to_response(txn) {
            Ok(response) => (0, response),
            Err(_) if origin == ReplyTo::LocalEphemeral(conn) => {
                (ErrorCode::EphemeralOnLocalSession.as_wire(), Response::Empty)
            }
            Err(err) => (err, Response::Empty),
        };

        // As in ZooKeeper, the client gets no reply with this error, but loses its connection.
        if is_moved(err, &response) {
            return self.drop_client(conn, CloseReason::SessionMoved);
        }

        if err == ErrorCode::ThrottledOp.as_wire() {
            self.on_refused_by_leader(now, conn);
        }

        let after = match txn.body {
            TxnBody::CloseSession { .. } => AfterReply::Close,
            TxnBody::CreateSession { .. }
            | TxnBody::Error { .. }
            | TxnBody::Create(_)
            | TxnBody::Delete { .. }
            | TxnBody::SetData(_)
            | TxnBody::SetAcl { .. }
            | TxnBody::Check { .. }
            | TxnBody::Multi(_) => AfterReply::KeepOpen,
        };

        // The reply has the zxid of the txn, even for an error. The flush then runs the reads that are queued behind
        // it.
        let zxid = applied.zxid;
        let has_more = self.clients.complete_write(conn, zxid, |xid, shape| {
            let (err, response) = match shape {
                Some(shape) => shape.convert(&txn.body, (err, response)),
                None => (err, response),
            };
            let header = ReplyHeader { xid, zxid, err };
            Reply { header, response, then: after }
        });
        if has_more {
            self.flush(now, conn);
        }
    }

    /// Handles the leader's refusal of a client's oldest pending write, before its reply.
    fn on_refused_by_leader(&mut self, now: Now, conn: ConnId) {
        if let ServingRole::Learning(learning) = &mut self.role {
            learning.on_refused(now.mono);
        }
        if self.clients.is_next_write_of_lock(conn) {
            self.send_to_client(conn, ConnectionMessage::LockWriteRefused);
        }
    }

    pub(crate) fn drop_client(&mut self, conn: ConnId, reason: CloseReason) {
        self.clients.disconnect(conn, reason, &mut self.effects);
    }

    /// Sends a message to a client, after the replies so far.
    pub(crate) fn send_to_client(&mut self, conn: ConnId, message: ConnectionMessage) {
        self.clients.flush(conn, &mut self.effects);
        self.effects.push(Effect::SendToClient(conn, message));
    }
}

fn ends_session(kind: &RequestKind) -> bool {
    matches!(kind, RequestKind::Write { request: Request::CloseSession, .. })
}

/// Returns whether a write failed because its session is on another server.
fn is_moved(err: i32, response: &Response) -> bool {
    let moved = ErrorCode::SessionMoved.as_wire();
    match response {
        Response::Multi(results) => results.contains(&Err(moved)),
        _ => err == moved,
    }
}
