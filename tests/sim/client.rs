//! One client: connects, keeps its session, sends requests and checks what comes back on its connection.
//!
//! In: time, frames of a server, the end of a connection. Out: [`ClientAction`]es, and the time of the next wake-up.
//!
//! Invariants:
//! * replies arrive in the order of the requests, and the zxids that a session sees never decrease, over any
//!   number of connections and servers;
//! * the result of a request is unknown if its connection ends before the reply, and the request is never
//!   repeated.
//!
//! See also: choosing requests (`workload`), checking replies (`oracle`).

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{SessionId, Zxid};

use crate::acl::Identities;
use crate::invariants::local_sessions::{self, IdleTime, RolePeriod};
use crate::invariants::watches::{WatchList, Watches};
use crate::oracle::{Oracle, SentRequest, code};
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::wire::{self, ConnectMode, Reply};
use crate::workload::Workload;

/// The xid of a ping, of an event and of an auth packet.
const PING_XID: i32 = -2;
const EVENT_XID: i32 = -1;
const AUTH_XID: i32 = -4;
/// The xid with which the reply to setWatches names the state that its events are checked against.
const RELAY_XID: i32 = -16;

/// An action that a client requests from the world.
#[derive(Debug)]
pub enum ClientAction {
    /// Connect to the server at this index.
    Connect(usize),
    /// Send a frame.
    Send(Bytes),
    /// Close the connection.
    Disconnect,
}

/// A session as the client knows it.
#[derive(Clone, Debug)]
pub struct Session {
    pub id: SessionId,
    password: Bytes,
    /// The negotiated timeout.
    pub timeout: Micros,
    /// The highest zxid that it has seen.
    last_zxid: Zxid,
    next_xid: i32,
    /// When the latest request with a reply was sent: the server has seen the session at least that late.
    pub touched: Micros,
    /// The server that sent this reply.
    home: Option<RolePeriod>,
    /// Whether the server was in read-only mode.
    is_read_only: bool,
}

/// A request without a reply yet.
#[derive(Debug)]
struct Pending {
    xid: i32,
    request: Request,
    /// For a sync: the highest zxid that any client had seen when it was sent.
    seen: Zxid,
    at: Micros,
    identities: Identities,
}

/// The state of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientPhase {
    /// There is none; the next attempt is at this time.
    Disconnected(Micros),
    /// The client has requested a connection and a session, at this time.
    Connecting(Micros),
    /// The client has a connection and a session.
    Connected,
    /// The client is finished.
    Done,
}

pub struct Client {
    phase: ClientPhase,
    servers: usize,
    tick: Micros,
    requested_timeout: Micros,
    /// Its session; `None` before the first and after an expiry.
    pub session: Option<Session>,
    pending: VecDeque<Pending>,
    /// Chooses its requests.
    pub workload: Workload,
    /// Its watches that have not fired.
    pub watches: Watches,
    sent: Micros,
    /// When it had sent its last frame before it requested the current connection.
    previous_sent_at: Micros,
    received_at: Micros,
    /// The lowest zxid that replies may have after a sync on this connection.
    floor: Zxid,
    /// The identities that it has proved on this connection.
    identities: Identities,
    mode: ConnectMode,
    /// The server at the other end of its connection; `None` once that has left the role in which it accepted the connection.
    pub peer: Option<RolePeriod>,
    /// The indexes of the servers that are guests.
    guests: Range<usize>,
    /// The index of the last server to which it connected.
    last_server: usize,
    /// The index of the server to which it connects; `None` for any.
    pub only_server: Option<usize>,
    pub has_relay: bool,
    /// Whether it has sent an unknown operation, after whose reply every server closes the connection.
    expects_close: bool,
    rng: Rng,
    /// Number of connections that have ended while it used them, and not by its own request.
    pub lost_connections: u64,
    /// Number of expired sessions.
    pub expired: u64,
    /// Number of connections to servers in read-only mode.
    pub read_only: u64,
    /// Number of sessions that it gave up.
    pub abandoned: u64,
}

impl Client {
    /// Creates a client that connects at `at`.
    pub fn new(index: usize, setup: &Setup, at: Micros, seed: u64) -> Client {
        let mut rng = Rng::new(seed);
        let workload = Workload::new(index, setup, rng.next_u64());
        let has_readers = setup.has_read_only();
        Client {
            phase: ClientPhase::Disconnected(at),
            servers: setup.servers + setup.guests,
            guests: setup.servers..setup.servers + setup.guests - setup.standbys,
            tick: setup.tick,
            requested_timeout: setup.session_timeout,
            session: None,
            pending: VecDeque::new(),
            workload,
            watches: Watches::default(),
            sent: at,
            previous_sent_at: at,
            received_at: at,
            floor: Zxid::ZERO,
            identities: Identities::default(),
            // The first client creates the common nodes. The others may read from any server.
            mode: if has_readers && index > 0 { ConnectMode::AllowReadOnly } else { ConnectMode::ReadWrite },
            peer: None,
            last_server: 0,
            only_server: None,
            has_relay: false,
            expects_close: false,
            lost_connections: 0,
            rng,
            expired: 0,
            read_only: 0,
            abandoned: 0,
        }
    }

    /// Returns whether the client has a session and a connection.
    pub fn is_live(&self) -> bool {
        self.phase == ClientPhase::Connected
    }

    /// Returns whether the client has no pending requests.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns whether the client has sent a reconfig without a reply so far, or is about to send one.
    pub fn wants_reconfig(&self) -> bool {
        let is_reconfig = |request: &Request| matches!(request, Request::Reconfig { .. });
        self.pending.iter().any(|pending| is_reconfig(&pending.request)) || self.workload.wants(is_reconfig)
    }

    /// Disconnects until a later time, like a client whose machine is suspended.
    pub fn freeze(&mut self, until: Micros, actions: &mut Vec<ClientAction>) {
        if self.phase != ClientPhase::Done {
            self.disconnect(until, actions);
        }
    }

    /// Performs due actions. Returns the time of the next wake-up; `None` for never.
    pub fn wake(
        &mut self,
        now: Micros,
        oracle: &mut Oracle,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Micros> {
        match self.phase {
            ClientPhase::Disconnected(at) if at <= now => {
                self.phase = ClientPhase::Connecting(now);
                self.abandon_session(now);

                // The client often returns to its last server, since a local session exists only there.
                if self.rng.below(3) > 0 {
                    self.last_server = self.rng.below(self.servers as u64) as usize;
                }
                self.last_server = self.only_server.unwrap_or(self.last_server);

                actions.push(ClientAction::Connect(self.last_server));
                self.previous_sent_at = std::mem::replace(&mut self.sent, now);
                Some(now + self.connect_timeout())
            }

            ClientPhase::Disconnected(at) => Some(at),
            ClientPhase::Connecting(at) if at + self.connect_timeout() <= now => {
                let pause = Micros::of_ms(5 + self.rng.below(40));
                self.disconnect(now + pause, actions);
                self.wake(now, oracle, actions)
            }
            ClientPhase::Connecting(at) => Some(at + self.connect_timeout()),

            ClientPhase::Connected => self.poll(now, oracle, actions),
            ClientPhase::Done => None,
        }
    }

    /// Requests the session on a new connection.
    pub fn on_connected(&mut self, actions: &mut Vec<ClientAction>) {
        let (zxid, session) = match &self.session {
            Some(session) => (session.last_zxid, (session.id, &session.password[..])),
            None => (Zxid::ZERO, (SessionId::NONE, &[0; 16][..])),
        };
        let frame = wire::connect(zxid, self.timeout_ms(), session, self.mode);
        actions.push(ClientAction::Send(frame));
    }

    /// Handles the end of a connection, or a failed attempt to connect.
    pub fn on_closed(&mut self, now: Micros) {
        if self.phase == ClientPhase::Done {
            return;
        }
        // These servers have no SASL, so a login at a reconnect ends the connection instead of getting a reply.
        let is_logging_in = self.pending.iter().any(|pending| pending.request == Request::Sasl);
        self.lost_connections += u64::from(self.is_live() && !self.expects_close && !is_logging_in);
        self.forget_connection();
        self.phase = ClientPhase::Disconnected(now + Micros::of_ms(5 + self.rng.below(60)));
    }

    /// Handles a frame that the server has sent at `sent`.
    pub fn on_frame(
        &mut self,
        now: Micros,
        (sent, frame): (Micros, Bytes),
        oracle: &mut Oracle,
        actions: &mut Vec<ClientAction>,
    ) {
        self.received_at = now;
        match self.phase {
            ClientPhase::Connecting(_) => {
                self.on_session(now, frame, oracle, actions);
                if let Some(session) = self.session.as_ref().filter(|session| !session.is_read_only) {
                    oracle.leases.check_session(sent, session.id);
                }
            }
            ClientPhase::Connected => {
                let reply = wire::reply(frame).unwrap_or_else(|err| panic!("a reply cannot be read: {err}"));
                if self.session.as_ref().is_some_and(|it| it.is_read_only) && !oracle.is_committed(reply.zxid)
                {
                    // A server in read-only mode may show txns that are never committed, so the client forgets the
                    // session and what it saw.
                    self.session = None;
                    self.watches.clear();
                    return self.disconnect(now + Micros::of_ms(20), actions);
                }
                self.check_lease(sent, &reply, oracle);
                self.on_reply(now, reply, oracle);
            }
            ClientPhase::Disconnected(_) | ClientPhase::Done => {}
        }
    }

    /// Stops new requests, and keeps the session.
    pub fn finish(&mut self) {
        self.workload.stop();
    }

    fn on_session(
        &mut self,
        now: Micros,
        frame: Bytes,
        oracle: &mut Oracle,
        actions: &mut Vec<ClientAction>,
    ) {
        let response =
            wire::connect_response(frame).unwrap_or_else(|err| panic!("no connect response: {err}"));
        self.check_local(now, &response, oracle);

        // A timeout of 0 means that the session has expired.
        if response.timeout_ms == 0 {
            let session = self.session.take();
            session.expect("only a resumed session is refused");
            self.expired += 1;
            self.watches.clear();
            self.disconnect(now + Micros::of_ms(5), actions);
            return;
        }

        let timeout = Micros::of_ms(u64::try_from(response.timeout_ms).expect("a timeout is positive"));
        match &mut self.session {
            Some(session) => {
                assert!(session.id == response.session, "requested {}, got {}", session.id, response.session);
                session.timeout = timeout;
                session.home = self.peer;
            }
            None => {
                let (id, password) = (response.session, response.password);
                let (last_zxid, touched, home) = (Zxid::ZERO, self.sent, self.peer);
                let is_read_only = response.is_read_only;
                self.session = Some(Session {
                    id,
                    password,
                    timeout,
                    last_zxid,
                    next_xid: 1,
                    touched,
                    home,
                    is_read_only,
                });
            }
        }

        let session = self.session.as_mut().expect("it was set above");
        // This is the reply to the connect request, so the server has seen the session since that was sent.
        session.touched = session.touched.max(self.sent);
        session.is_read_only = response.is_read_only;
        assert!(
            !response.is_read_only || self.mode == ConnectMode::AllowReadOnly,
            "a read-only server accepted a read-write client"
        );
        self.read_only += u64::from(response.is_read_only);
        self.phase = ClientPhase::Connected;

        // Watches belong to the connection, so the client registers them again.
        if self.watches.count() > 0 {
            let seen = self.session.as_ref().map_or(Zxid::ZERO, |session| session.last_zxid);
            let lists = self.watches.on_registering();

            // This stands for the first of several requests, after whose reply the connection may break.
            self.send(now, Request::SetWatches { seen, lists: Default::default() }, oracle, actions);
            self.send(now, Request::SetWatches { seen, lists }, oracle, actions);
        }
    }

    /// Checks that a server resumes or expires a local session according to its idle time.
    fn check_local(&self, now: Micros, response: &wire::ConnectResponse, oracle: &Oracle) {
        let Some(session) = &self.session else { return };
        let is_same_server = session.home.is_some() && session.home == self.peer;
        if !is_same_server || !oracle.may_be_local(session.id) {
            return;
        }
        let (timeout, tick) = (session.timeout, self.tick);
        if response.timeout_ms != 0 {
            let duration = Micros(self.sent.0 - self.previous_sent_at.0);
            local_sessions::on_session_resumed(session.id, IdleTime { duration, timeout, tick });
        } else if !oracle.requested_ephemeral(session.id) {
            let duration = Micros(now.0 - session.touched.0);
            local_sessions::on_session_refused(session.id, IdleTime { duration, timeout, tick });
        }
    }

    /// Checks that the server could still vouch for the session, and for the state in its reply.
    fn check_lease(&self, sent: Micros, reply: &Reply, oracle: &Oracle) {
        let Some(session) = self.session.as_ref().filter(|session| !session.is_read_only) else { return };
        let Some(pending) = self.pending.front().filter(|pending| pending.xid == reply.xid) else { return };
        if matches!(reply.err, code::SESSION_EXPIRED | code::SESSION_MOVED)
            || pending.request == Request::Close
        {
            return;
        }
        oracle.leases.check_session(sent, session.id);
        if pending.request.reflects_state() {
            oracle.leases.check_age(pending.at, reply.zxid);
        }
    }

    fn on_event(&mut self, mut event: Reply, oracle: &Oracle) {
        let read = |body: &mut quorate_base::wire::Reader| -> Result<(i32, String), wire::DecodeError> {
            let kind = body.i32("type")?;
            body.i32("state")?;
            Ok((kind, wire::string(body)?))
        };
        let (kind, path) =
            read(&mut event.body).unwrap_or_else(|err| panic!("an event cannot be read: {err}"));
        self.watches.on_event(&oracle.model, event.zxid, kind, &path);
    }

    fn on_reply(&mut self, now: Micros, mut reply: Reply, oracle: &mut Oracle) {
        if reply.xid == EVENT_XID {
            return self.on_event(reply, oracle);
        }

        // Replies arrive in the order of the requests.
        let pending = self.pending.pop_front();
        let pending = pending.unwrap_or_else(|| panic!("order: a reply without a request: {reply:?}"));
        assert!(
            pending.xid == reply.xid,
            "order: a reply to {} came where {} was due",
            reply.xid,
            pending.xid
        );

        // The zxids that a session sees never decrease, on any connection.
        let session = self.session.as_mut().expect("a live client has a session");
        session.touched = session.touched.max(pending.at);
        if pending.request.reflects_state() && pending.request != Request::Ping {
            assert!(
                reply.zxid >= session.last_zxid,
                "order: {} saw {} and then {}: {:?}",
                session.id,
                session.last_zxid,
                reply.zxid,
                pending.request
            );
            session.last_zxid = reply.zxid;
        }

        // Every event up to the reply's zxid must have arrived before the reply.
        let (id, is_read_only) = (session.id, session.is_read_only);
        match &pending.request {
            Request::SetWatches { seen, .. } if pending.xid != RELAY_XID => {
                assert!(
                    reply.zxid == *seen,
                    "watches: setWatches takes a client from {seen} to {}",
                    reply.zxid
                );
            }
            Request::SetWatches { seen, .. } => {
                self.watches.on_registered_again(&oracle.model, *seen, reply.zxid);
            }
            request if request.reflects_state() => self.watches.on_reply(&oracle.model, reply.zxid),
            _ => {}
        }
        if pending.request == Request::Ping {
            return;
        }

        let Pending { request, at, identities, .. } = &pending;
        let (floor, dialect) = (self.floor, self.workload.dialect);
        let has_sidecar = self.has_relay || self.guests.contains(&self.last_server);
        let sent = SentRequest {
            request,
            at: *at,
            floor,
            identities: *identities,
            is_read_only,
            has_sidecar,
            dialect,
        };
        oracle.on_reply(id, &sent, &mut reply);
        self.register(&pending.request, &reply);
        self.workload.on_reply(&oracle.model, &pending.request, &reply);

        match pending.request {
            Request::Check { .. } => self.expects_close = true,
            Request::Sync if reply.err == 0 => self.floor = self.floor.max(pending.seen),
            Request::Close if reply.err == 0 => {
                self.session = None;
                self.forget_connection();
                self.watches.clear();
                self.phase = ClientPhase::Disconnected(now + Micros::of_ms(1 + self.rng.below(20)));
            }
            _ => {}
        }
    }

    fn register(&mut self, request: &Request, reply: &Reply) {
        let watches = &mut self.watches;
        match request {
            Request::Get { path, watch: true } if reply.err == 0 => {
                watches.on_registered(path, WatchList::Data)
            }
            Request::Exists { path, watch: true } => match reply.err {
                0 => watches.on_registered(path, WatchList::Data),
                code::NO_NODE => watches.on_registered(path, WatchList::Exist),
                _ => {}
            },
            Request::Children { path, watch: true, .. } if reply.err == 0 => {
                watches.on_registered(path, WatchList::Children);
            }
            Request::AddWatch { path, mode } => watches.on_added(path, *mode),
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => {
                let (has, found) = (watches.has(path, *kind), reply.err == 0);
                assert!(
                    has == found,
                    "watches: {request:?} got error {}, and there are {watches:?}",
                    reply.err
                );
                if matches!(request, Request::RemoveWatches { .. }) {
                    watches.on_removed(path, *kind);
                }
            }
            _ => {}
        }
    }

    /// Sends due requests or a ping, or disconnects from a server that does not reply.
    fn poll(&mut self, now: Micros, oracle: &mut Oracle, actions: &mut Vec<ClientAction>) -> Option<Micros> {
        // Like ZooKeeper's client, it gives up after two thirds of the timeout, and pings after one third.
        let timeout = self.session.as_ref().expect("a live client has a session").timeout;
        let waiting_since = self.pending.front().map_or(now, |pending| pending.at.max(self.received_at));
        if waiting_since + Micros(timeout.0 * 2 / 3) <= now {
            let pause = Micros::of_ms(1 + self.rng.below(20));
            self.lost_connections += 1;
            self.disconnect(now + pause, actions);
            return self.wake(now, oracle, actions);
        }

        let due = self.workload.due();
        if due <= now && self.pending.len() < self.workload.window() {
            let watches = self.watches.one_shot_count();
            for request in self.workload.next(now, &oracle.model, watches) {
                self.send(now, request, oracle, actions);
            }
        }

        let ping_at = self.sent + Micros(timeout.0 / 3);
        if ping_at <= now {
            self.send(now, Request::Ping, oracle, actions);
        }

        let give_up_at = waiting_since + Micros(timeout.0 * 2 / 3);
        let next = (self.sent + Micros(timeout.0 / 3)).min(give_up_at);
        Some(if self.pending.len() < self.workload.window() { next.min(self.workload.due()) } else { next })
    }

    fn send(&mut self, now: Micros, request: Request, oracle: &mut Oracle, actions: &mut Vec<ClientAction>) {
        let session = self.session.as_mut().expect("a live client has a session");
        let xid = match request {
            Request::Ping => PING_XID,
            Request::Auth(_) => AUTH_XID,
            Request::SetWatches { .. } if request.reflects_state() => RELAY_XID,
            _ => {
                session.next_xid += 1;
                session.next_xid - 1
            }
        };

        if let Request::Auth(user) = request {
            self.identities.add(user);
        }
        let identities = self.identities;
        // A guest does not forward that a client is the administrator.
        let is_at_guest = self.guests.contains(&self.last_server);
        let forwarded = if is_at_guest { identities.without_rights() } else { identities };
        let seen = oracle.on_sent(session.id, xid, &request, forwarded);

        actions.push(ClientAction::Send(request.encode(xid)));
        self.pending.push_back(Pending { xid, request, seen, at: now, identities });
        self.sent = now;
    }

    fn disconnect(&mut self, retry_at: Micros, actions: &mut Vec<ClientAction>) {
        actions.push(ClientAction::Disconnect);
        self.forget_connection();
        self.phase = ClientPhase::Disconnected(retry_at);
    }

    fn forget_connection(&mut self) {
        // In reverse order, so that the first request is repeated first.
        for pending in self.pending.drain(..).rev() {
            self.workload.on_unknown(&pending.request);
        }
        self.watches.on_disconnected();
        self.floor = Zxid::ZERO;
        self.identities = Identities::default();
        self.peer = None;
        self.expects_close = false;
        self.workload.on_disconnected();
    }

    /// Gives up a session that must have expired, if the client accepts servers in read-only mode, so that any server
    /// can open a new one.
    fn abandon_session(&mut self, now: Micros) {
        let is_expired = |session: &mut Session| session.touched + Micros(session.timeout.0 * 2) < now;
        if self.mode == ConnectMode::AllowReadOnly && self.session.take_if(is_expired).is_some() {
            self.watches.clear();
            self.abandoned += 1;
        }
    }

    fn connect_timeout(&self) -> Micros {
        Micros(self.requested_timeout.0 / 3)
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.requested_timeout.0 / 1_000).expect("a timeout is short")
    }
}
