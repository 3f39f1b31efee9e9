//! The clients of this server, their sessions, and the messages that they are owed.
//!
//! See also: the order of a client's requests (`request_queue`), the connection itself (`conn`).

pub(crate) mod client_requests;
mod fence_sync;
pub(crate) mod forwarding;
mod reply_buffer;
pub(super) mod request_queue;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use self::reply_buffer::ReplyBuffer;
use self::request_queue::PendingRequest;
use super::close_reason::CloseReason;
use super::event::{AfterReply, ConnectionMessage, Effect};
use super::resume::read_barriers::ReadBarriers;
use super::sessions::lease::SessionLease;
use super::sessions::session_closes::SessionCloses;
use crate::proto::ConnectRequest;
use crate::tree::{SharedTree, Tree};
use quorate_base::{ConnId, Millis, SessionId};
use quorate_zab::Ticket;
use quorate_zab::invariants::{Check, ensure};

/// Everything that this server owes its clients: connect responses, replies and notifications.
#[derive(Debug, Default)]
pub struct Clients {
    by_conn: FxHashMap<ConnId, Client>,
    by_session: BTreeMap<SessionId, ConnId>,
    /// Clients that wait for their admission. They are not in `by_conn` yet.
    deferred: BTreeMap<ConnId, DeferredClient>,
    /// Connections with pending syncs, oldest first: the order in which the leader completes them. An entry outlives
    /// its connection, so that a completion is never taken for a later sync.
    syncs: VecDeque<ConnId>,
    pub(super) closes: SessionCloses,
    pub(super) barriers: ReadBarriers,
    /// Clients with unsent replies, in the order of their first ones.
    replied: VecDeque<ConnId>,
    /// Connections for which events of this step's txns wait.
    to_notify: BTreeSet<ConnId>,
}

/// A client that waits for a recent lease, for the end of a pause, or on a guest for the txns that it has seen.
#[derive(Debug)]
pub struct DeferredClient {
    pub conn: ConnId,
    pub request: ConnectRequest,
    pub deadline: Millis,
}

/// A client, with its session and its pending requests.
#[derive(Debug)]
pub struct Client {
    /// Its session, which may not be granted yet.
    pub session: SessionId,
    /// Whether the session is local or global.
    pub session_kind: SessionKind,
    /// The negotiated timeout.
    pub timeout: Millis,
    /// The read-only byte of its connect request, for the response.
    pub read_only: Option<bool>,
    /// `None` on a standalone server, and for a read-only client.
    pub lease: Option<Arc<SessionLease>>,
    /// `None` if the session was resumed through a server that accepts no claims.
    pub ticket: Option<Ticket>,
    /// Whether a later connection has the session.
    pub is_superseded: bool,
    pending: VecDeque<PendingRequest>,
    /// How many of the pending requests are syncs that have started.
    syncing: usize,
    /// How many of the pending requests are blocked. They all follow those syncs.
    blocked: usize,
    /// How many of the pending requests are reads.
    reading: usize,
    /// Replies that were not sent yet.
    replies: ReplyBuffer,
}

/// The servers that know a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// Global: every server knows the session.
    Replicated,
    /// Only this server knows the session.
    Local,
}

impl Clients {
    /// Adds a client whose session is not granted yet.
    pub fn insert(&mut self, conn: ConnId, client: Client) {
        self.by_conn.insert(conn, client);
    }

    /// Records that the client's local session becomes global.
    pub fn on_upgraded(&mut self, conn: ConnId) {
        if let Some(client) = self.by_conn.get_mut(&conn) {
            client.session_kind = SessionKind::Replicated;
        }
    }

    pub fn on_superseded(&mut self, conn: ConnId) {
        if let Some(client) = self.by_conn.get_mut(&conn) {
            client.is_superseded = true;
        }
    }

    pub fn set_ticket(&mut self, conn: ConnId, ticket: Option<Ticket>) {
        if let Some(client) = self.by_conn.get_mut(&conn) {
            client.ticket = ticket;
        }
    }

    /// Grants the client's session. No other connection of this server may have it.
    pub fn grant(&mut self, conn: ConnId) -> Option<&Client> {
        let client = self.by_conn.get(&conn)?;
        self.by_session.insert(client.session, conn);
        Some(client)
    }

    pub fn client(&self, conn: ConnId) -> Option<&Client> {
        self.by_conn.get(&conn)
    }

    /// Returns all connections, sorted, so that their order does not depend on the hash table.
    pub fn conns(&self) -> BTreeSet<ConnId> {
        self.by_conn.keys().copied().collect()
    }

    /// Returns the clients that have their sessions.
    pub fn granted(&self) -> impl Iterator<Item = &Client> {
        self.by_session.values().filter_map(|conn| self.client(*conn))
    }

    /// Returns the connection to which a session is granted.
    pub fn conn_of(&self, session: SessionId) -> Option<ConnId> {
        self.by_session.get(&session).copied()
    }

    /// Removes a client. Its pending requests continue without a reply.
    pub fn remove(&mut self, conn: ConnId) -> Option<Client> {
        let client = self.by_conn.remove(&conn)?;
        if self.conn_of(client.session) == Some(conn) {
            self.by_session.remove(&client.session);
            self.barriers.remove(client.session);
        }
        Some(client)
    }

    /// Forgets a closed connection, whether or not its client was admitted.
    pub fn on_disconnected(&mut self, conn: ConnId) {
        self.remove(conn);
        self.deferred.remove(&conn);
    }

    /// Closes a connection after the replies so far.
    pub fn disconnect(&mut self, conn: ConnId, reason: CloseReason, effects: &mut Vec<Effect>) {
        self.flush(conn, effects);
        effects.push(Effect::SendToClient(conn, ConnectionMessage::Disconnect(reason)));
        self.remove(conn);
    }

    /// Closes every connection. Unsent replies, pending syncs and waiting closes are dropped.
    pub fn close_all(&mut self, reason: CloseReason, effects: &mut Vec<Effect>) {
        self.by_session.clear();
        self.syncs.clear();
        self.closes = SessionCloses::default();
        self.barriers = ReadBarriers::default();

        // Sorted, so that the order of the effects does not depend on the hash table.
        let mut conns: Vec<ConnId> = self.by_conn.drain().map(|(conn, _)| conn).collect();
        conns.sort_unstable();
        conns.extend(std::mem::take(&mut self.deferred).into_keys());
        effects.extend(
            conns.into_iter().map(|conn| Effect::SendToClient(conn, ConnectionMessage::Disconnect(reason))),
        );
    }

    /// Defers the admission of a client.
    pub fn defer(&mut self, client: DeferredClient) {
        self.deferred.insert(client.conn, client);
    }

    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Takes all deferred clients, in the order in which they connected.
    pub fn take_deferred(&mut self) -> impl Iterator<Item = DeferredClient> + use<> {
        std::mem::take(&mut self.deferred).into_values()
    }

    /// Returns the number of clients, including those whose session is not granted yet.
    pub fn count(&self) -> usize {
        self.by_conn.len()
    }

    pub fn check_invariants(&self) -> Check {
        self.closes.check_invariants()?;
        ensure(
            self.replied.is_empty() && self.to_notify.is_empty(),
            "a step sends all its replies and events",
        )?;
        for (session, conn) in &self.by_session {
            let client = self
                .client(*conn)
                .filter(|it| it.session == *session)
                .ok_or("a session has one connection")?;
            let syncs = self.syncs.iter().filter(|it| *it == conn).count();
            ensure(client.syncing == syncs, "each pending sync waits for one completion")?;
            ensure(client.blocked == 0 || syncs > 0, "a write is blocked only by a sync")?;
        }
        Ok(())
    }

    /// Returns whether the client's last reply closes its connection.
    pub fn is_closing(&self, conn: ConnId) -> bool {
        self.by_conn.get(&conn).is_some_and(|client| client.replies.after == AfterReply::Close)
    }

    /// Returns the set to which fired watches add their connections, until [`Clients::flush_all`].
    pub fn pending_notifications(&mut self) -> &mut BTreeSet<ConnId> {
        &mut self.to_notify
    }

    /// Sends the client's buffered replies, if there are any.
    pub fn flush(&mut self, conn: ConnId, effects: &mut Vec<Effect>) {
        if let Some(replies) = self.by_conn.get_mut(&conn).and_then(|client| client.replies.take()) {
            effects.push(Effect::SendToClient(conn, ConnectionMessage::Replies(replies)));
        }
    }

    /// Sends the messages of a step: first the replies, which include the events up to their state, then notifications
    /// of further events.
    pub fn flush_all(&mut self, tree: &SharedTree, effects: &mut Vec<Effect>) {
        while let Some(conn) = self.replied.pop_front() {
            self.flush(conn, effects);
        }

        if !self.to_notify.is_empty() {
            let conns = std::mem::take(&mut self.to_notify).into_iter().collect();
            effects.push(Effect::Notify(tree.read(Tree::zxid), conns));
        }
    }
}

impl Client {
    pub fn new(
        session: SessionId,
        session_kind: SessionKind,
        timeout: Millis,
        read_only: Option<bool>,
        lease: Option<Arc<SessionLease>>,
    ) -> Client {
        Client {
            session,
            session_kind,
            timeout,
            read_only,
            lease,
            ticket: Some(Ticket::default()),
            is_superseded: false,
            pending: VecDeque::new(),
            syncing: 0,
            blocked: 0,
            reading: 0,
            replies: ReplyBuffer::default(),
        }
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }
}
