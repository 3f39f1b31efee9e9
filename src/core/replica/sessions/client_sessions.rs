//! Opens, upgrades and ends the sessions of this server's clients.
//!
//! Invariants:
//! * one session has one connection on this server;
//! * a client whose session ended loses its connection;
//! * a client that has seen a dropped txn does not get its session back;
//! * a session is never both local and global;
//! * the leader orders the upgrade of a local session before the write that needs it.
//!
//! See also: a session that a client presents (`resume`), the requests of a session (`client_requests`), what a local session may write (`prepare`).

use tracing::info;

use crate::proto::multi::MultiOp;
use crate::proto::request::{CreateMode, CreateRequest};
use crate::proto::{ConnectRequest, ConnectResponse, Op, Request};
use crate::replica::clients::forwarding::ClientWrite;
use crate::replica::clients::{Client, DeferredClient, SessionKind};
use crate::replica::close_reason::CloseReason;
use crate::replica::event::ConnectionMessage;
use crate::replica::machine::{Replica, ReplyTo, in_ms};
use crate::replica::roles::role::ServingRole;
use crate::session::{self, SessionMode};
use crate::tree::{ApplyResult, Outcome, Tree};
use quorate_base::{ConnId, Millis, Now, SessionId};
use quorate_zab::{Standing, WriteRoom};

/// How long a client waits for the end of a pause, for a renewal of the lease, or on a guest for the txns that it has seen.
/// A server that is in sync needs a fraction of this.
pub(crate) const ADMISSION_TIMEOUT: Millis = Millis(1_000);

impl Replica {
    /// Handles a connect request.
    pub(crate) fn on_client_up(&mut self, now: Now, conn: ConnId, request: ConnectRequest) {
        self.admit_or_defer(now, DeferredClient { conn, request, deadline: now.mono + ADMISSION_TIMEOUT });
    }

    /// Admits or refuses the deferred clients whose wait is over, and defers the others again.
    pub(crate) fn admit_deferred_clients(&mut self, now: Now) {
        for client in self.clients.take_deferred() {
            self.admit_or_defer(now, client);
        }
    }

    fn admit_or_defer(&mut self, now: Now, client: DeferredClient) {
        if self.is_paused() && now.mono < client.deadline {
            return self.clients.defer(client);
        }

        // This comes before the check for a client that is ahead: no server will ever have that txn.
        if self.has_seen_dropped_txn(&client.request) {
            return self.refuse_client_of_dropped_txn(now, client.conn, &client.request);
        }

        // A member refuses a client that has seen later txns, which then tries another server. The client of a guest
        // has no other server, and may come from the ensemble, which is a little ahead of the guest. So it waits.
        let awaits_txns =
            self.settings.zab.standing == Standing::Guest && self.is_behind_client(&client.request);

        let timeout = self.session_timeout(&client.request);
        let awaits_lease = self.needs_lease() && !self.lease.is_recent(now.mono, timeout);

        // `admit` also does the refusing, so it gets a client whose deadline has passed, or that cannot be served at
        // all.
        if !(awaits_txns || awaits_lease) || now.mono >= client.deadline || !self.may_serve(&client.request) {
            return self.admit(now, client.conn, &client.request);
        }

        if awaits_lease {
            self.lease.request_renewal(now.mono, timeout);
        }
        self.clients.defer(client);
    }

    /// Returns the timeout to grant. A new leader knows only the one in the tree, so a lease must not count on more.
    fn session_timeout(&self, request: &ConnectRequest) -> Millis {
        let negotiated = self.guests.timeout_limits(&self.settings).negotiate(request.timeout_ms);
        let stored = self.stored_timeout(request.session).filter(|_| self.needs_lease());
        stored.map_or(negotiated, |stored| stored.min(negotiated))
    }

    pub(crate) fn stored_timeout(&self, session: SessionId) -> Option<Millis> {
        let timeout_ms = self.service.tree.read(|tree| tree.sessions().get(&session).copied())?;
        u64::try_from(timeout_ms).ok().map(Millis)
    }

    pub(crate) fn is_global(&self, session: SessionId) -> bool {
        self.service.tree.read(|tree| tree.sessions().contains_key(&session))
    }

    /// Returns whether new clients are answered under the lease. Read-only ones expect stale data.
    pub(crate) fn needs_lease(&self) -> bool {
        !self.status.is_standalone() && !self.is_read_only()
    }

    /// Adds a client whose session is not granted yet. Its connect request counts as traffic.
    pub(crate) fn insert_client(&mut self, now: Now, conn: ConnId, client: Client) {
        if let Some(lease) = &client.lease {
            self.lease.on_touched(conn, now.mono, lease);
        }
        self.clients.insert(conn, client);
    }

    /// Opens a session for a client, resumes the one that it presents, or refuses the client.
    fn admit(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        // Serving a client that has seen a later zxid would move its view of the tree back in time.
        if self.is_behind_client(request) {
            return self.refuse_client_ahead(now, conn, request);
        }
        if !self.may_serve(request) {
            return self.drop_client(conn, CloseReason::NotServing);
        }

        // The lease of a session begins with the last renewal. If that is too old, the connection could never reply.
        let timeout = self.session_timeout(request);
        let lease = self.needs_lease().then(|| self.lease.new_session(timeout));
        if lease.as_ref().is_some_and(|lease| !self.service.lease.allows(now.mono, lease)) {
            self.service.meters.closed_by_lease.add(1);
            return self.drop_client(conn, CloseReason::LeaseLapsed);
        }
        let new_client = |session, kind| Client::new(session, kind, timeout, request.read_only, lease);

        // Like other new work, a new session is refused if the disks are full.
        if request.session == SessionId::NONE && self.disk_room() == WriteRoom::Nothing {
            return self.drop_client(conn, CloseReason::DisksFull);
        }

        if request.session == SessionId::NONE {
            let is_local = self.locals.mode() != SessionMode::Global;
            let kind = if is_local { SessionKind::Local } else { SessionKind::Replicated };
            let is_global = |id| self.service.tree.read(|tree| tree.sessions().contains_key(&id));
            let session = self.ids.next_id(|id| is_global(id) || self.locals.has(id));
            return self.open_session(now, conn, new_client(session, kind));
        }

        self.resume_session(now, conn, request, new_client(request.session, SessionKind::Replicated));
    }

    /// Returns whether a client resumes a session in which it has seen a txn that the history has dropped. It may hold a
    /// lock that the tree does not have.
    fn has_seen_dropped_txn(&self, request: &ConnectRequest) -> bool {
        request.session != SessionId::NONE
            && self.may_serve(request)
            && self.zab.has_dropped(request.last_zxid_seen)
    }

    /// Tells such a client that its session has expired. The session is not extended, so its nodes go at its timeout.
    fn refuse_client_of_dropped_txn(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        if let Some(suppressed) = self.service.rejections.record(now.mono) {
            let seen = request.last_zxid_seen;
            info!(%conn, %seen, suppressed, "refusing a session as expired: its client has seen a txn that the history has dropped");
        }
        self.refuse(conn, request.read_only);
    }

    /// Returns whether a client has seen txns that this server lacks.
    fn is_behind_client(&self, request: &ConnectRequest) -> bool {
        request.last_zxid_seen > self.service.tree.read(Tree::last_processed)
    }

    /// Closes the connection of a client that has seen txns that this server lacks. Another server may have them. If
    /// none has, every server refuses the client, and the log line is the only sign that the ensemble has lost data.
    fn refuse_client_ahead(&mut self, now: Now, conn: ConnId, request: &ConnectRequest) {
        if let Some(suppressed) = self.service.rejections.record(now.mono) {
            let (last_seen, last) = (request.last_zxid_seen, self.service.tree.read(Tree::last_processed));
            info!(%conn, seen = %last_seen, %last, suppressed, "closing client connection: the client has seen a newer zxid than this server");
        }
        self.drop_client(conn, CloseReason::ClientAhead);
    }

    fn open_session(&mut self, now: Now, conn: ConnId, client: Client) {
        let (session, kind, timeout) = (client.session, client.session_kind, client.timeout);
        self.insert_client(now, conn, client);
        match kind {
            SessionKind::Local => {
                self.locals.open(now.mono, session, timeout);
                self.grant(conn);
            }
            SessionKind::Replicated => {
                self.forward(now, ClientWrite::create_session(ReplyTo::Connect(conn), session, timeout))
            }
        }
    }

    /// Grants the session that a client has requested, if it is still connected.
    pub(crate) fn grant(&mut self, conn: ConnId) {
        let is_read_only = self.is_read_only();
        let Some(client) = self.clients.grant(conn) else { return };
        let response = ConnectResponse {
            timeout_ms: in_ms(client.timeout),
            session: client.session,
            password: session::password(client.session),
            read_only: client.read_only.map(|_| is_read_only),
        };

        // `Connected` comes last: the connection then handles the frames that the client has pipelined, for which the
        // other messages must already apply.
        if let Some(lease) = client.lease.clone() {
            self.send_to_client(conn, ConnectionMessage::Lease(lease));
        }
        if let Some(schemes) = self.guests.ensemble_schemes() {
            self.send_to_client(conn, ConnectionMessage::Schemes(schemes));
        }
        if let Some(offer) = self.keeper_offer() {
            self.send_to_client(conn, ConnectionMessage::Keeper(offer));
        }
        self.send_to_client(conn, ConnectionMessage::Connected(response));
    }

    /// Records traffic of a client, which keeps its session alive.
    pub(crate) fn on_touched(&mut self, conn: ConnId, at: Millis) {
        let Some(client) = self.clients.client(conn) else { return };
        let (session, timeout) = (client.session, client.timeout);
        if let Some(lease) = &client.lease {
            self.lease.on_touched(conn, at, lease);
        }
        if self.locals.touch(at, session, timeout) {
            return;
        }
        match &mut self.role {
            ServingRole::Leading(leading) => {
                leading.tracker.touch(at, session, timeout);
            }
            ServingRole::Learning(_) => self.zab.touch(session, in_ms(timeout)),
            ServingRole::Idle => {}
        }
    }

    /// Upgrades a client's local session before a write that needs a global one, if that is allowed. Returns how to
    /// reply to the write.
    pub(crate) fn upgrade_for(
        &mut self,
        now: Now,
        conn: ConnId,
        session: SessionId,
        request: &Request,
    ) -> ReplyTo {
        if !self.locals.has(session) || !creates_ephemerals(request) {
            return ReplyTo::Request(conn);
        }

        // Without upgrades the write is still ordered, and the leader rejects it.
        if self.locals.mode() != SessionMode::LocalUpgrading {
            // In a multi the client gets the leader's error, as from Apache ZooKeeper.
            return match request {
                Request::Multi(_) => ReplyTo::Request(conn),
                _ => ReplyTo::LocalEphemeral(conn),
            };
        }

        // The local session is removed first, so that this server's clock cannot expire a session that other servers
        // know.
        let opened_with = self.locals.remove(session).expect("the session is local");

        // The lease counts on the timeout of this connection, which a resume may have raised.
        let timeout = self.clients.client(conn).map_or(opened_with, |client| client.timeout.max(opened_with));
        self.clients.on_upgraded(conn);
        self.forward(now, ClientWrite::create_session(ReplyTo::Nobody, session, timeout));
        ReplyTo::Request(conn)
    }

    /// Removes the session of a client if it is local.
    pub(crate) fn end_local(&mut self, conn: ConnId) {
        let local = self.clients.client(conn).filter(|client| client.session_kind == SessionKind::Local);
        if let Some(session) = local.map(|client| client.session) {
            self.locals.remove(session);
        }
    }

    /// Disconnects the clients of expired local sessions.
    pub(crate) fn expire_locals(&mut self, now: Now) {
        for session in self.locals.expire(now.mono) {
            if let Some(conn) = self.clients.conn_of(session) {
                self.drop_client(conn, CloseReason::SessionEnded);
            }
        }
    }

    /// Disconnects the clients of closed sessions. A client that has requested the close gets its reply first.
    pub(crate) fn disconnect_closed_sessions(&mut self, origin: ReplyTo, applied: &ApplyResult) {
        for outcome in applied.outcomes.iter() {
            let Outcome::SessionClosed(session) = outcome else { continue };
            self.guests.on_session_closed(*session);
            if let ServingRole::Learning(learning) = &mut self.role {
                learning.resumes.on_session_closed(*session);
            }

            if let Some(conn) =
                self.clients.conn_of(*session).filter(|conn| origin != ReplyTo::Request(*conn))
            {
                self.drop_client(conn, CloseReason::SessionEnded);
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
        Request::Multi(ops) => ops.iter().filter_map(MultiOp::create).any(is_ephemeral),
        _ => false,
    }
}
