//! A whole standalone server in memory: a replica, its clients' connections, and a disk whose syncs the test controls.

mod apache;
mod bootstrap_vote;
mod ensemble;
mod frames;
mod golden;
mod guests;
mod keeper;
mod lease;
mod limits;
mod local;
mod moved_sessions;
mod order;
mod portions;
mod prepare;
mod random;
mod read_only;
mod reads;
mod reap;
mod scripts;
mod sessions;
mod slow_disks;
mod successor;
mod test_ensemble;
mod traps;
mod watches;

use std::sync::Arc;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};

use bytes::{BufMut, Bytes, BytesMut};

use self::frames::*;
use super::event::{AfterReply, Replies, ReplyRun};
use super::prepare::Switch;
use super::{
    ClientSettings, CloseMode, CloseReason, ConnectionCore, ConnectionMessage, Effect, Event, Reaping,
    Replica, Settings, SnapshotPolicy,
};
use crate::proto::{Acl, Id, Op, Stat};
use crate::session::{self, SessionMode, TimeoutLimits};
use crate::tree::{AclCheck, ExceededLimit, Schemes, Tree, Txn};
use quorate_base::wire::{Reader, Writer};
use quorate_base::{
    ConnId, EnsembleConfig, Millis, Now, Recovered, ServerId, SessionId, Write, WriteSeq, Zxid,
};
use quorate_zab as zab;
use quorate_zab::Input;

/// When writes become durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    Instant,
    Manual,
}

/// A standalone server.
pub(super) struct TestServer {
    pub replica: Replica,
    pub now: Now,
    pub disk: Disk,
    conns: BTreeMap<ConnId, ConnectionCore>,
    received: BTreeMap<ConnId, BytesMut>,
    closed: BTreeMap<ConnId, CloseMode>,
    /// Why the event loop has closed a connection.
    close_reasons: BTreeMap<ConnId, CloseReason>,
    unsynced: VecDeque<WriteSeq>,
    pub txns: Vec<(Zxid, Bytes)>,
    /// Exceeded quota limits that the server has reported.
    pub exceeded_limits: Vec<ExceededLimit>,
    conn_count: u64,
}

pub(super) fn settings() -> Settings {
    Settings {
        zab: zab::Settings {
            id: ServerId(1),
            tick: Millis(2_000),
            init_limit_ticks: 10,
            sync_limit_ticks: 5,
            leader_silence_max: Millis(2_000),
            reconfig: zab::Reconfig::Disabled,
            standalone_enabled: true,
            observer: false,
            standing: zab::Standing::Member,
            source: None,
            commit_log_count: 500,
            observer_bytes_max: None,
            pinned_bytes_max: 1 << 20,
            tail_bytes_max: usize::MAX,
            epoch_txns_max: Zxid::LAST_COUNTER,
            portion_txns: zab::PORTION_TXNS,
            ensemble_id: None,
        },
        ensemble: EnsembleConfig::default(),
        timeouts: TimeoutLimits { min: Millis(4_000), max: Millis(40_000) },
        local_sessions: SessionMode::Global,
        read_only: Switch::Off,
        clients: ClientSettings {
            multi_read: Default::default(),
            touch_every: Millis(1_000),
            session_wait: Millis(10_000),
            pending_max: 1_000,
            pending_high_watermark: 8 << 20,
            schemes: Schemes {
                super_digest: Some(Arc::new("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".to_owned())),
                ..Schemes::default()
            },
            sasl: None,
            acl_check: AclCheck::Enforced,
            tenants: Switch::Off,
        },
        ttl_nodes: Switch::On,
        quotas: Switch::On,
        snapshots: SnapshotPolicy { txns: 100_000, bytes: None },
        reaping: Reaping { every: Millis(60_000), per_minute_max: 10_000, unused_after: None },
        txn_bytes_max: 2 << 20,
        diff_per_mille: 0,
        keeps_connections: Switch::On,
        leader_serves: Switch::On,
        closes_root: Switch::Off,
        memory: super::MemoryPolicy::default(),
        keeper: None,
    }
}

/// When servers start.
const WALL_MS: i64 = 0x22_edf3;
const SEED: u64 = 59_587;

/// Returns the secret of a server that starts at this time.
fn secret(now: Now) -> [u8; 8] {
    now.wall_ms.to_be_bytes()
}

impl TestServer {
    pub fn new() -> TestServer {
        TestServer::with(settings(), Recovered::default())
    }

    pub fn with(settings: Settings, recovered: Recovered<Tree>) -> TestServer {
        TestServer::at(WALL_MS, settings, recovered)
    }

    /// Starts a server at this time, in ms since 1970.
    pub fn at(wall_ms: i64, settings: Settings, recovered: Recovered<Tree>) -> TestServer {
        let now = Now { mono: Millis(1_000), wall_ms };
        let replica = Replica::new(now, settings, recovered, SEED, &secret(now)).expect("it recovers");
        let mut server = TestServer {
            replica,
            now,
            disk: Disk::Instant,
            conns: BTreeMap::new(),
            received: BTreeMap::new(),
            closed: BTreeMap::new(),
            close_reasons: BTreeMap::new(),
            unsynced: VecDeque::new(),
            txns: Vec::new(),
            exceeded_limits: Vec::new(),
            conn_count: 0,
        };
        server.step(Event::Tick);
        server
    }

    /// Accepts a connection.
    pub fn accept(&mut self) -> ConnId {
        self.conn_count += 1;
        let id = ConnId(self.conn_count);
        let peer = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let conn = ConnectionCore::new(self.now.mono, id, peer, self.replica.service());
        self.conns.insert(id, conn);
        self.received.insert(id, BytesMut::new());
        id
    }

    /// Accepts a connection and opens a session.
    pub fn client(&mut self) -> ConnId {
        let id = self.accept();
        self.frames(id, [connect(10_000, SessionId::NONE, &[0; 16])]);
        let response = self.take(id);
        assert_eq!(response.len(), 41, "the session is granted");
        id
    }

    /// Returns the session of a connection.
    pub fn session(&self, id: ConnId) -> SessionId {
        self.conns[&id].granted().expect("it has a session").session
    }

    /// Sends frames in one segment.
    pub fn frames(&mut self, id: ConnId, frames: impl IntoIterator<Item = Bytes>) {
        let now = self.now.mono;
        let mut frames = frames.into_iter().peekable();
        while frames.peek().is_some() {
            self.conn(id).on_frames(now, &mut frames);
        }
        self.pump(id);
    }

    /// Sends one request, and returns all frames that the client has received.
    pub fn request(&mut self, id: ConnId, request: Bytes) -> Vec<Frame> {
        self.frames(id, [request]);
        self.replies(id)
    }

    /// Sends one request, and returns the only frame that the client has received.
    pub fn request_one(&mut self, id: ConnId, request: Bytes) -> Frame {
        let mut frames = self.request(id, request);
        assert_eq!(frames.len(), 1, "one reply: {frames:?}");
        frames.remove(0)
    }

    /// Sends one request, and returns the error code of its reply.
    pub fn err(&mut self, id: ConnId, request: Bytes) -> i32 {
        let frames = self.request(id, request);
        frames.last().expect("a reply").err
    }

    /// Takes the bytes that a client has received.
    pub fn take(&mut self, id: ConnId) -> Bytes {
        self.received.get_mut(&id).expect("a connection").split().freeze()
    }

    /// Takes the frames that a client has received.
    pub fn replies(&mut self, id: ConnId) -> Vec<Frame> {
        let mut bytes = Reader::new(self.take(id));
        let mut frames = Vec::new();
        while bytes.remaining() > 0 {
            let body = bytes.buffer("frame").expect("whole frames").expect("no null");
            frames.push(Frame::decode(body));
        }
        frames
    }

    /// Returns how the server has closed a connection; `None` if it is open.
    pub fn closed(&self, id: ConnId) -> Option<CloseMode> {
        self.closed.get(&id).copied()
    }

    /// Checks that the event loop has closed a connection for this reason.
    #[track_caller]
    pub fn assert_closed(&self, id: ConnId, reason: CloseReason) {
        assert_eq!(self.close_reasons.get(&id), Some(&reason));
        assert!(self.closed.contains_key(&id), "the connection is still open");
    }

    /// Disconnects a client.
    pub fn disconnect(&mut self, id: ConnId) {
        let now = self.now.mono;
        self.conn(id).on_disconnect(now);
        self.pump(id);
        self.conns.remove(&id);
    }

    /// Lets time pass, with a tick every 50 ms.
    pub fn wait(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(50) {
            self.now.mono = self.now.mono + Millis(50);
            self.now.wall_ms += 50;
            let now = self.now.mono;
            let ids: Vec<ConnId> = self.conns.keys().copied().collect();
            for id in ids {
                if self.conn(id).deadline().is_some_and(|deadline| deadline <= now) {
                    self.conn(id).on_tick(now);
                    self.pump(id);
                }
            }
            self.step(Event::Tick);
        }
    }

    /// Makes all pending writes durable at once.
    pub fn sync_all(&mut self) {
        let last = self.unsynced.drain(..).next_back().expect("something was written");
        self.step(Event::Zab(Input::Synced(last)));
    }

    /// Makes the oldest pending write durable.
    pub fn sync(&mut self) {
        let seq = self.unsynced.pop_front().expect("a write is pending");
        self.step(Event::Zab(Input::Synced(seq)));
    }

    /// Makes the oldest pending write durable. Returns `false` if there is none.
    pub fn sync_if_pending(&mut self) -> bool {
        let is_pending = !self.unsynced.is_empty();
        if is_pending {
            self.sync();
        }
        is_pending
    }

    pub fn zxid(&self) -> Zxid {
        self.replica.inspect().zxid
    }

    pub fn step(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let effects: Vec<Effect> = self.replica.step(self.now, event).collect();
            for effect in effects {
                match effect {
                    Effect::Write(seq, write) => {
                        if let Write::Append { zxid, txn } = write {
                            self.txns.push((zxid, txn));
                        }
                        match self.disk {
                            Disk::Instant => events.push_back(Event::Zab(Input::Synced(seq))),
                            Disk::Manual => self.unsynced.push_back(seq),
                        }
                    }
                    Effect::SendToClient(id, message) => events.extend(self.send_to_client(id, message)),
                    Effect::Notify(zxid, ids) => {
                        for id in ids {
                            events.extend(self.send_to_client(id, ConnectionMessage::Notify(zxid)));
                        }
                    }
                    Effect::TakeSnapshot(_) => events.push_back(Event::SnapshotEnded),
                    Effect::QuotaExceeded(limit) => self.exceeded_limits.push(limit),
                    Effect::Status(_) | Effect::Ensemble(_) | Effect::TransferFinished(_) => {}
                    Effect::MarkCommitted(_) | Effect::Admission(_) => {}
                    other => panic!("unexpected effect of a standalone server: {other:?}"),
                }
            }
        }
        assert_eq!(self.replica.inspect().digest_mismatch_count, 0, "digests are predicted exactly");
    }

    fn send_to_client(&mut self, id: ConnId, message: ConnectionMessage) -> Vec<Event> {
        let now = self.now.mono;
        if let ConnectionMessage::Disconnect(reason) = message {
            self.close_reasons.entry(id).or_insert(reason);
        }
        let Some(conn) = self.conns.get_mut(&id) else { return Vec::new() };
        conn.on_message(now, message);
        self.collect(id)
    }

    fn pump(&mut self, id: ConnId) {
        for event in self.collect(id) {
            self.step(event);
        }
    }

    fn collect(&mut self, id: ConnId) -> Vec<Event> {
        let conn = self.conns.get_mut(&id).expect("a connection");
        self.received.get_mut(&id).expect("a connection").put(conn.take_bytes().finish());
        let mut events = conn.take_events();
        if let Some(closing) = conn.closing()
            && !self.closed.contains_key(&id)
        {
            self.closed.insert(id, closing);
            conn.on_disconnect(self.now.mono);
            events.extend(conn.take_events());
        }
        events
    }

    fn conn(&mut self, id: ConnId) -> &mut ConnectionCore {
        self.conns.get_mut(&id).expect("a connection")
    }
}

/// Returns the last txn of the log.
pub(super) fn last_txn(server: &TestServer) -> Txn {
    let (_, bytes) = server.txns.last().expect("a txn");
    Txn::decode(bytes.clone()).expect("a txn")
}
