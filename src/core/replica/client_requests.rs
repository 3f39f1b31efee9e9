//! Serves the clients of this server: their sessions, the order of their requests, and the replies.
//!
//! Invariants:
//! * one session has one connection on this server;
//! * a client whose session ended, or moved to another server, loses its connection.
//!
//! See also: ordering writes (`lead`), forwarding them (`learn`), the queue of a client (`clients`).

use super::clients::{Client, NextRequest, RunnableRequest, SessionKind};
use super::event::{AfterReply, ClientRequest, CloseMode, ConnectionMessage, Effect, RequestKind};
use super::lead::PendingProposal;
use super::learn::Write;
use super::machine::{Replica, ReplyTo, ServingRole, in_ms};
use super::read::{self, LocalRequest, ReadContext, Reply};
use crate::proto::{ConnectRequest, ConnectResponse, ErrorCode, Op, ReplyHeader, Request, Response};
use crate::session::{self, SessionMode};
use crate::tree::{ApplyResult, Outcome, Tree, Txn, TxnBody};
use quorate_base::{ConnId, DiskSpace, Millis, Now, SessionId};

impl Replica {
    /// Opens a session for a client, resumes the one that it presents, or refuses the client.
    pub(super) fn admit(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        // Serving a client that has seen a later zxid would move its view of the tree back in time.
        if self.is_behind_client(request) {
            return self.refuse_client_ahead(now, conn, request);
        }
        if !self.may_serve(request) {
            return self.send_to_client(conn, ConnectionMessage::Close(CloseMode::Immediate));
        }

        let timeout = self.timeout_limits().negotiate(request.timeout_ms);

        // Like other new work, a new session is refused if the disk is full.
        if request.session == SessionId::NONE && self.free_space() == DiskSpace::Scarce {
            return self.send_to_client(conn, ConnectionMessage::Close(CloseMode::Immediate));
        }

        if request.session == SessionId::NONE {
            return self.open_session(now, conn, timeout, request.read_only);
        }

        let session = request.session;
        if !session::is_password(session, Some(&request.password)) {
            let refusal = ConnectResponse::refused(request.read_only.map(|_| self.is_read_only()));
            return self.send_to_client(conn, ConnectionMessage::Connected(refusal));
        }

        // The client has given up its previous connection, even if this server has not noticed it yet.
        if let Some(previous) = self.clients.conn_of(session) {
            self.drop_client(previous, CloseMode::Immediate);
        }

        // A local session is known only here. For a global one the leader decides whether it is alive, and records its
        // new server.
        let is_local = self.locals.touch(now.mono, session, timeout);
        let kind = if is_local { SessionKind::Local } else { SessionKind::Replicated };
        self.clients.insert(conn, Client::new(session, kind, timeout, request.read_only));

        match &mut self.role {
            _ if is_local => self.grant(conn),
            ServingRole::Learning(_) => self.revalidate_session(conn, session, timeout),
            ServingRole::Leading(leading) => {
                match leading.tracker.reopen(now.mono, session, timeout, self.settings.zab.id) {
                    true => self.grant(conn),
                    false => self.refuse(conn),
                }
            }
            ServingRole::Idle | ServingRole::ReadOnly(_) => self.refuse(conn),
        }
    }

    /// Returns whether this server can serve a client, given its connect request.
    pub(super) fn may_serve(&self, request: &ConnectRequest) -> bool {
        match self.role {
            ServingRole::Idle => false,
            ServingRole::Leading(_) | ServingRole::Learning(_) => !self.is_paused(),
            ServingRole::ReadOnly(_) => {
                let is_replicated =
                    || self.service.tree.read(|tree| tree.sessions().contains_key(&request.session));
                let has_local = self.locals.mode() != SessionMode::Global;
                request.read_only == Some(true) && has_local && !is_replicated()
            }
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self.role, ServingRole::ReadOnly(_))
    }

    fn open_session(&mut self, now: Now, conn: ConnId, timeout: Millis, read_only: Option<bool>) {
        let session = self.ids.next_id();
        if self.locals.mode() != SessionMode::Global {
            self.locals.open(now.mono, session, timeout);
            self.clients.insert(conn, Client::new(session, SessionKind::Local, timeout, read_only));
            return self.grant(conn);
        }
        self.clients.insert(conn, Client::new(session, SessionKind::Replicated, timeout, read_only));
        self.replicate_session(now, ReplyTo::Connect(conn), session, timeout);
    }

    /// Grants the session that a client has requested, and disconnects an older client of the same session.
    pub(super) fn grant(&mut self, conn: ConnId) {
        let Some(client) = self.clients.client(conn) else { return };
        if let Some(previous) = self.clients.conn_of(client.session).filter(|previous| *previous != conn) {
            self.drop_client(previous, CloseMode::Immediate);
        }

        let is_read_only = self.is_read_only();
        let client = self.clients.grant(conn).expect("the client was found above");
        let response = ConnectResponse {
            timeout_ms: in_ms(client.timeout),
            session: client.session,
            password: session::password(client.session),
            read_only: client.read_only.map(|_| is_read_only),
        };

        if let Some(schemes) = self.ensemble_schemes() {
            self.send_to_client(conn, ConnectionMessage::Schemes(schemes));
        }
        self.send_to_client(conn, ConnectionMessage::Connected(response));
    }

    /// Refuses the session that a client requested.
    pub(super) fn refuse(&mut self, conn: ConnId) {
        let Some(client) = self.clients.remove(conn) else { return };
        let refusal = ConnectResponse::refused(client.read_only.map(|_| self.is_read_only()));
        self.send_to_client(conn, ConnectionMessage::Connected(refusal));
    }

    pub(super) fn on_requests(&mut self, now: Now, conn: ConnId, requests: Vec<ClientRequest>) {
        if requests.len() > 1 {
            // All nodes at once, so that the memory accesses overlap.
            let lookups = requests.iter().filter_map(|request| request.kind.seen());
            self.service.tree.read(|tree| tree.fetch(lookups));
        }
        for request in requests {
            self.on_request(now, conn, request);
        }
        self.flush(conn);
    }

    fn on_request(&mut self, now: Now, conn: ConnId, mut request: ClientRequest) {
        // Such a body would stop the pipeline of an Apache ZooKeeper leader, so it is not forwarded.
        if request.kind == (RequestKind::MalformedMulti { body: None })
            && matches!(self.role, ServingRole::Learning(_))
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

        if self.is_disk_too_full_for(&request.kind) {
            request.kind = RequestKind::Local(LocalRequest::Error(ErrorCode::ThrottledOp));
        }

        if let Some(start) = self.clients.push(conn, request) {
            self.start(now, conn, start);
        }
    }

    /// Returns whether a request is refused because the disk is too full. Only new work is refused: the remaining space
    /// is reserved for accepted requests. The client gets the code for "not executed at all, try again later".
    fn is_disk_too_full_for(&self, kind: &RequestKind) -> bool {
        match kind {
            RequestKind::Write { op: Op::CloseSession, .. } => self.free_space() == DiskSpace::Scarce,
            RequestKind::Write { .. } | RequestKind::MalformedMulti { .. } => {
                self.free_space() != DiskSpace::Enough
            }
            RequestKind::Sync(_) | RequestKind::Local(_) => false,
        }
    }

    fn start(&mut self, now: Now, conn: ConnId, start: RunnableRequest) {
        let RunnableRequest { session, xid, identities, kind: ask } = start;
        match ask {
            RequestKind::Sync(path) => {
                self.syncs.push_back(conn);
                if !self.is_paused() {
                    self.zab.sync(session, xid, path.as_deref().unwrap_or_default());
                }
            }
            RequestKind::Write { op, request, body, seen } => {
                // First, so that the leader orders the global session before the write that needs it.
                let origin = self.upgrade_for(now, conn, session, &request);
                match self.role {
                    ServingRole::Learning(_) => {
                        let write = Write { xid, identities: &identities, op, body };
                        self.forward_write(origin, session, write);
                    }
                    ServingRole::Leading(_) | ServingRole::Idle | ServingRole::ReadOnly(_) => {
                        self.submit(
                            now,
                            PendingProposal::Write { conn, session, xid, identities, request, seen },
                        );
                    }
                }
            }
            RequestKind::MalformedMulti { body } => match (&self.role, body) {
                (ServingRole::Learning(_), Some(body)) => {
                    let write = Write { xid, identities: &identities, op: Op::Multi, body };
                    self.forward_write(ReplyTo::Request(conn), session, write);
                }
                (_, _) => self.submit(now, PendingProposal::Malformed { conn, session, xid }),
            },
            RequestKind::Local(_) => unreachable!("local requests are ready at once"),
        }
    }

    /// Completes the oldest sync, and starts the writes and syncs that it has blocked.
    pub(super) fn on_synced(&mut self, now: Now) {
        let conn = self.syncs.pop_front().expect("a completed sync has a connection in the queue");
        self.clients.complete_sync(conn);
        self.flush(conn);
        while let Some(start) = self.clients.take_unblocked(conn) {
            self.start(now, conn, start);
        }
        self.flush(conn);
    }

    /// Adds every reply that is ready to the client's replies of this step.
    fn flush(&mut self, conn: ConnId) {
        let mut watcher = None;
        while let Some(next) = self.clients.take_ready(conn) {
            let NextRequest::Read { xid, identities, local } = next else { continue };
            if local == LocalRequest::CloseSession {
                self.end_local(conn);
            }

            // The reads run here, on the event loop, so that no later write of the client is applied before them.
            let watches = &self.service.watches;

            // `None` if the connection has closed, and the event loop is not notified of that yet.
            let Some(watcher) = watcher.get_or_insert_with(|| watches.watcher(conn)) else { break };
            let Some(client) = self.clients.client(conn) else { break };
            let (session, acl_check) = (client.session, self.settings.clients.acl_check);
            let context = ReadContext { session, identities: &identities, acl_check, watches, watcher };
            let clients = &mut self.clients;
            self.service.tree.read(|tree| {
                let answer = read::execute(tree, &context, xid, &local, None);
                clients.queue_reply(conn, tree.last_processed(), &answer);
            });
        }

        if self.clients.is_closing(conn) {
            self.flush_client(conn);
            self.clients.remove(conn);
        }
    }

    /// Completes the request that waits for this txn.
    pub(super) fn complete(&mut self, origin: ReplyTo, txn: &Txn, applied: &ApplyResult) {
        let conn = match origin {
            ReplyTo::Request(conn) | ReplyTo::LocalEphemeral(conn) => conn,
            ReplyTo::Connect(conn) => return self.grant(conn),
            ReplyTo::Nobody => return,
        };

        let (err, response) = match applied.to_response(txn) {
            Ok(response) => (0, response),
            Err(_) if origin == ReplyTo::LocalEphemeral(conn) => {
                (ErrorCode::EphemeralOnLocalSession.as_wire(), Response::Empty)
            }
            Err(err) => (err, Response::Empty),
        };

        // As in ZooKeeper, the client gets no reply with this error, but loses its connection.
        if is_moved(err, &response) {
            return self.drop_client(conn, CloseMode::Graceful);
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

        let zxid = applied.zxid;
        let has_more = self.clients.complete_write(conn, zxid, |xid| {
            let header = ReplyHeader { xid, zxid, err };
            Reply { header, response, then: after }
        });
        if has_more {
            self.flush(conn);
        }
    }

    /// Disconnects the clients of closed sessions, except for one that has requested it and gets a reply.
    pub(super) fn disconnect_closed_sessions(&mut self, origin: ReplyTo, applied: &ApplyResult) {
        for outcome in applied.outcomes.iter() {
            let Outcome::SessionClosed(session) = outcome else { continue };
            self.guests.on_session_closed(*session);
            if let ServingRole::Learning(learning) = &mut self.role {
                learning.on_session_closed(*session);
            }
            if let Some(conn) =
                self.clients.conn_of(*session).filter(|conn| origin != ReplyTo::Request(*conn))
            {
                self.drop_client(conn, CloseMode::Immediate);
            }
        }
    }

    pub(super) fn drop_client(&mut self, conn: ConnId, closing: CloseMode) {
        self.send_to_client(conn, ConnectionMessage::Close(closing));
        self.clients.remove(conn);
    }

    /// Sends a message to a client, after the replies so far.
    pub(super) fn send_to_client(&mut self, conn: ConnId, message: ConnectionMessage) {
        self.flush_client(conn);
        self.effects.push(Effect::SendToClient(conn, message));
    }

    fn flush_client(&mut self, conn: ConnId) {
        if let Some(replies) = self.clients.take_replies(conn) {
            self.effects.push(Effect::SendToClient(conn, ConnectionMessage::Replies(replies)));
        }
    }

    /// Sends the messages of a step to the clients: first the replies, which include the events up to their state, then
    /// notifications of further events.
    pub(super) fn flush_clients(&mut self) {
        while let Some((conn, replies)) = self.clients.next_replies() {
            self.effects.push(Effect::SendToClient(conn, ConnectionMessage::Replies(replies)));
        }
        if !self.conns_to_notify.is_empty() {
            let zxid = self.service.tree.read(Tree::zxid);
            let conns = std::mem::take(&mut self.conns_to_notify).into_iter().collect();
            self.effects.push(Effect::Notify(zxid, conns));
        }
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
