//! One client: connects, keeps its session, sends requests and checks what comes back on its connection.
//!
//! In: time, frames of a server, the end of a connection. Out: [`Wish`]es, and the time of the next wake-up.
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
use crate::invariants::local_sessions::{self, Reign, Silence};
use crate::invariants::watches::{List, Watches};
use crate::oracle::{Asked, Oracle, code};
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::wire::{self, ConnectMode, Reply};
use crate::workload::Workload;

/// The xid of a ping, of an event and of an auth packet.
const PING_XID: i32 = -2;
const EVENT_XID: i32 = -1;
const AUTH_XID: i32 = -4;

/// An action that a client requests from the world.
#[derive(Debug)]
pub enum Wish {
    /// Connect to the server at this index.
    Connect(usize),
    /// Send a frame.
    Send(Bytes),
    /// Close the connection.
    HangUp,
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
    /// When the latest request with a reply was sent.
    pub heard: Micros,
    /// The server that sent this reply.
    home: Option<Reign>,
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
enum Phase {
    /// There is none; the next attempt is at this time.
    Away(Micros),
    /// The client has requested a connection and a session, at this time.
    Connecting(Micros),
    /// The client has a connection and a session.
    Live,
    /// The client is finished.
    Done,
}

pub struct Client {
    phase: Phase,
    servers: usize,
    tick: Micros,
    asked_timeout: Micros,
    /// Its session; `None` before the first and after an expiry.
    pub session: Option<Session>,
    pending: VecDeque<Pending>,
    /// Chooses its requests.
    pub workload: Workload,
    /// Its watches that have not fired.
    pub watches: Watches,
    sent: Micros,
    /// When it had sent its last frame before it requested the current connection.
    sent_before: Micros,
    heard: Micros,
    /// The lowest zxid that replies may have after a sync on this connection.
    floor: Zxid,
    /// The identities that it has proved on this connection.
    identities: Identities,
    mode: ConnectMode,
    /// The server at the other end of its connection.
    pub peer: Option<Reign>,
    /// The indexes of the servers that are guests.
    guests: Range<usize>,
    /// The index of the last server to which it connected.
    last_server: usize,
    rng: Rng,
    /// Number of expired sessions.
    pub expired: u64,
    /// Number of connections to servers in read-only mode.
    pub read_only: u64,
    /// Number of sessions that it gave up.
    pub given_up: u64,
}

impl Client {
    /// Creates a client that connects at `at`.
    pub fn new(index: usize, setup: &Setup, at: Micros, seed: u64) -> Client {
        let mut rng = Rng::new(seed);
        let workload = Workload::new(index, setup, rng.next_u64());
        let has_readers = setup.has_read_only();
        Client {
            phase: Phase::Away(at),
            servers: setup.servers + setup.guests,
            guests: setup.servers..setup.servers + setup.guests - setup.standbys,
            tick: setup.tick,
            asked_timeout: setup.session_timeout,
            session: None,
            pending: VecDeque::new(),
            workload,
            watches: Watches::default(),
            sent: at,
            sent_before: at,
            heard: at,
            floor: Zxid::ZERO,
            identities: Identities::default(),
            // The first client creates the common nodes. The others may read from any server.
            mode: if has_readers && index > 0 { ConnectMode::ReadOnlyWillDo } else { ConnectMode::ReadWrite },
            peer: None,
            last_server: 0,
            rng,
            expired: 0,
            read_only: 0,
            given_up: 0,
        }
    }

    /// Returns whether the client has a session and a connection.
    pub fn is_live(&self) -> bool {
        self.phase == Phase::Live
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
    pub fn freeze(&mut self, until: Micros, wishes: &mut Vec<Wish>) {
        if self.phase != Phase::Done {
            self.hang_up(until, wishes);
        }
    }

    /// Performs due actions. Returns the time of the next wake-up; `None` for never.
    pub fn wake(&mut self, now: Micros, oracle: &mut Oracle, wishes: &mut Vec<Wish>) -> Option<Micros> {
        match self.phase {
            Phase::Away(at) if at <= now => {
                self.phase = Phase::Connecting(now);
                self.give_up_session(now);
                // The client often returns to its last server, since a local session exists only there.
                if self.rng.below(3) > 0 {
                    self.last_server = self.rng.below(self.servers as u64) as usize;
                }
                wishes.push(Wish::Connect(self.last_server));
                self.sent_before = std::mem::replace(&mut self.sent, now);
                Some(now + self.connect_timeout())
            }
            Phase::Away(at) => Some(at),
            Phase::Connecting(at) if at + self.connect_timeout() <= now => {
                let pause = Micros::of_ms(5 + self.rng.below(40));
                self.hang_up(now + pause, wishes);
                self.wake(now, oracle, wishes)
            }
            Phase::Connecting(at) => Some(at + self.connect_timeout()),
            Phase::Live => self.work(now, oracle, wishes),
            Phase::Done => None,
        }
    }

    /// Requests the session on a new connection.
    pub fn on_connected(&mut self, wishes: &mut Vec<Wish>) {
        let (zxid, session) = match &self.session {
            Some(session) => (session.last_zxid, (session.id, &session.password[..])),
            None => (Zxid::ZERO, (SessionId::NONE, &[0; 16][..])),
        };
        let frame = wire::connect(zxid, self.timeout_ms(), session, self.mode);
        wishes.push(Wish::Send(frame));
    }

    /// Handles the end of a connection, or a failed attempt to connect.
    pub fn on_closed(&mut self, now: Micros) {
        if self.phase == Phase::Done {
            return;
        }
        self.forget_connection();
        self.phase = Phase::Away(now + Micros::of_ms(5 + self.rng.below(60)));
    }

    /// Handles a frame of the server.
    pub fn on_frame(&mut self, now: Micros, frame: Bytes, oracle: &mut Oracle, wishes: &mut Vec<Wish>) {
        self.heard = now;
        match self.phase {
            Phase::Connecting(_) => self.on_session(now, frame, oracle, wishes),
            Phase::Live => {
                let reply = wire::reply(frame).unwrap_or_else(|err| panic!("a reply cannot be read: {err}"));
                if self.session.as_ref().is_some_and(|it| it.is_read_only) && !oracle.is_agreed(reply.zxid) {
                    // A server in read-only mode may show txns that are never committed, so the client forgets the
                    // session and what it saw.
                    self.session = None;
                    self.watches.clear();
                    return self.hang_up(now + Micros::of_ms(20), wishes);
                }
                self.on_reply(now, reply, oracle);
            }
            Phase::Away(_) | Phase::Done => {}
        }
    }

    /// Stops new requests, and keeps the session.
    pub fn finish(&mut self) {
        self.workload.stop();
    }

    fn on_session(&mut self, now: Micros, frame: Bytes, oracle: &mut Oracle, wishes: &mut Vec<Wish>) {
        let connected = wire::connected(frame).unwrap_or_else(|err| panic!("no connect response: {err}"));
        self.check_local(now, &connected, oracle);
        if connected.timeout_ms == 0 {
            let session = self.session.take();
            session.expect("only a session that is asked for again is refused");
            self.expired += 1;
            self.watches.clear();
            self.hang_up(now + Micros::of_ms(5), wishes);
            return;
        }
        let timeout = Micros::of_ms(u64::try_from(connected.timeout_ms).expect("a timeout is positive"));
        match &mut self.session {
            Some(session) => {
                assert!(
                    session.id == connected.session,
                    "asked for {}, got {}",
                    session.id,
                    connected.session
                );
                session.timeout = timeout;
                session.home = self.peer;
            }
            None => {
                let (id, password) = (connected.session, connected.password);
                let (last_zxid, heard, home) = (Zxid::ZERO, self.sent, self.peer);
                let is_read_only = connected.is_read_only;
                self.session = Some(Session {
                    id,
                    password,
                    timeout,
                    last_zxid,
                    next_xid: 1,
                    heard,
                    home,
                    is_read_only,
                });
            }
        }
        let session = self.session.as_mut().expect("it was set above");
        // This reply answers the connect request, so the server has heard from the client since that was sent.
        session.heard = session.heard.max(self.sent);
        session.is_read_only = connected.is_read_only;
        assert!(
            !connected.is_read_only || self.mode == ConnectMode::ReadOnlyWillDo,
            "a server that only reads takes a client that writes"
        );
        self.read_only += u64::from(connected.is_read_only);
        self.phase = Phase::Live;
        if self.watches.count() > 0 {
            let seen = self.session.as_ref().map_or(Zxid::ZERO, |session| session.last_zxid);
            let lists = self.watches.on_registering();
            self.send(now, Request::SetWatches { seen, lists }, oracle, wishes);
        }
    }

    /// Checks that the server has kept or expired a local session as its time without requests demands.
    fn check_local(&self, now: Micros, connected: &wire::Connected, oracle: &Oracle) {
        let Some(session) = &self.session else { return };
        let is_at_home = session.home.is_some() && session.home == self.peer;
        if !is_at_home || !oracle.may_be_local(session.id) {
            return;
        }
        let (timeout, tick) = (session.timeout, self.tick);
        if connected.timeout_ms != 0 {
            let lasted = Micros(self.sent.0 - self.sent_before.0);
            local_sessions::on_taken(session.id, Silence { lasted, timeout, tick });
        } else if !oracle.wanted_ephemeral(session.id) {
            let lasted = Micros(now.0 - session.heard.0);
            local_sessions::on_refused(session.id, Silence { lasted, timeout, tick });
        }
    }

    fn on_reply(&mut self, now: Micros, mut reply: Reply, oracle: &mut Oracle) {
        if reply.xid == EVENT_XID {
            let mut body = reply.body.clone();
            let read = |body: &mut quorate_base::wire::Reader| -> Result<(i32, String), wire::Unreadable> {
                let kind = body.i32("type")?;
                body.i32("state")?;
                Ok((kind, wire::string(body)?))
            };
            let (kind, path) = read(&mut body).unwrap_or_else(|err| panic!("an event cannot be read: {err}"));
            self.watches.on_event(&oracle.model, reply.zxid, kind, &path);
            return;
        }
        let pending = self.pending.pop_front();
        let pending = pending.unwrap_or_else(|| panic!("a reply to nothing: {reply:?}"));
        assert!(pending.xid == reply.xid, "a reply to {} came where {} was due", reply.xid, pending.xid);
        let session = self.session.as_mut().expect("a live client has a session");
        session.heard = session.heard.max(pending.at);
        if pending.request.tells_of_state() && pending.request != Request::Ping {
            assert!(
                reply.zxid >= session.last_zxid,
                "{} saw {} and then {}: {:?}",
                session.id,
                session.last_zxid,
                reply.zxid,
                pending.request
            );
            session.last_zxid = reply.zxid;
        }
        let (id, is_read_only) = (session.id, session.is_read_only);
        match &pending.request {
            Request::SetWatches { seen, .. } => {
                self.watches.on_registered_again(&oracle.model, *seen, reply.zxid);
            }
            request if request.tells_of_state() => self.watches.on_reply(&oracle.model, reply.zxid),
            _ => {}
        }
        if pending.request == Request::Ping {
            return;
        }
        let Pending { request, at, identities, .. } = &pending;
        let asked = Asked { request, at: *at, floor: self.floor, identities: *identities, is_read_only };
        oracle.on_reply(id, &asked, &mut reply);
        self.register(&pending.request, &reply);
        self.workload.on_reply(&oracle.model, &pending.request, &reply);
        match pending.request {
            Request::Sync if reply.err == 0 => self.floor = self.floor.max(pending.seen),
            Request::Close if reply.err == 0 => {
                self.session = None;
                self.forget_connection();
                self.watches.clear();
                self.phase = Phase::Away(now + Micros::of_ms(1 + self.rng.below(20)));
            }
            _ => {}
        }
    }

    fn register(&mut self, request: &Request, reply: &Reply) {
        let watches = &mut self.watches;
        match request {
            Request::Get { path, watch: true } if reply.err == 0 => watches.on_registered(path, List::Data),
            Request::Exists { path, watch: true } => match reply.err {
                0 => watches.on_registered(path, List::Data),
                code::NO_NODE => watches.on_registered(path, List::Exist),
                _ => {}
            },
            Request::Children { path, watch: true, .. } if reply.err == 0 => {
                watches.on_registered(path, List::Children);
            }
            Request::AddWatch { path, mode } => watches.on_added(path, *mode),
            Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind } => {
                let (has, found) = (watches.has(path, *kind), reply.err == 0);
                assert!(
                    has == found,
                    "watches: {request:?} is answered with {}, and there are {watches:?}",
                    reply.err
                );
                if matches!(request, Request::RemoveWatches { .. }) {
                    watches.on_removed(path, *kind);
                }
            }
            _ => {}
        }
    }

    /// Sends due requests or a ping, or disconnects from a silent server.
    fn work(&mut self, now: Micros, oracle: &mut Oracle, wishes: &mut Vec<Wish>) -> Option<Micros> {
        let timeout = self.session.as_ref().expect("a live client has a session").timeout;
        let silent_from = self.pending.front().map_or(now, |pending| pending.at.max(self.heard));
        if silent_from + Micros(timeout.0 * 2 / 3) <= now {
            let pause = Micros::of_ms(1 + self.rng.below(20));
            self.hang_up(now + pause, wishes);
            return self.wake(now, oracle, wishes);
        }
        let due = self.workload.due();
        if due <= now && self.pending.len() < self.workload.window() {
            let watches = self.watches.waiting_count();
            for request in self.workload.next(now, &oracle.model, watches) {
                self.send(now, request, oracle, wishes);
            }
        }
        let ping_at = self.sent + Micros(timeout.0 / 3);
        if ping_at <= now {
            self.send(now, Request::Ping, oracle, wishes);
        }
        let silent_until = silent_from + Micros(timeout.0 * 2 / 3);
        let next = (self.sent + Micros(timeout.0 / 3)).min(silent_until);
        Some(if self.pending.len() < self.workload.window() { next.min(self.workload.due()) } else { next })
    }

    fn send(&mut self, now: Micros, request: Request, oracle: &mut Oracle, wishes: &mut Vec<Wish>) {
        let session = self.session.as_mut().expect("a live client has a session");
        let xid = match request {
            Request::Ping => PING_XID,
            Request::Auth(_) => AUTH_XID,
            _ => {
                session.next_xid += 1;
                session.next_xid - 1
            }
        };
        if let Request::Auth(user) = request {
            self.identities.add(user);
        }
        let identities = self.identities;
        // A guest does not pass on that a client is the administrator.
        let is_at_guest = self.guests.contains(&self.last_server);
        let vouched = if is_at_guest { identities.without_rights() } else { identities };
        let seen = oracle.on_sent(session.id, xid, &request, vouched);
        wishes.push(Wish::Send(request.encode(xid)));
        self.pending.push_back(Pending { xid, request, seen, at: now, identities });
        self.sent = now;
    }

    fn hang_up(&mut self, again: Micros, wishes: &mut Vec<Wish>) {
        wishes.push(Wish::HangUp);
        self.forget_connection();
        self.phase = Phase::Away(again);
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
        self.workload.on_disconnected();
    }

    /// Gives up a session that must have expired, if the client accepts servers in read-only mode, so that any server
    /// can open a new one.
    fn give_up_session(&mut self, now: Micros) {
        let is_over = |session: &mut Session| session.heard + Micros(session.timeout.0 * 2) < now;
        if self.mode == ConnectMode::ReadOnlyWillDo && self.session.take_if(is_over).is_some() {
            self.watches.clear();
            self.given_up += 1;
        }
    }

    fn connect_timeout(&self) -> Micros {
        Micros(self.asked_timeout.0 / 3)
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.asked_timeout.0 / 1_000).expect("a timeout is short")
    }
}
