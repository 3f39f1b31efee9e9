//! A client that keeps several requests in flight: sequential creates, multis and syncs.
//!
//! In: the servers that it knows. Out: its acknowledged writes, and the check of a tree against them.
//!
//! Invariants:
//! * each write has its own number, so that a tree shows one that took effect twice, or out of order.
//!
//! See also: its connections (`world`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_base::wire::Reader;
use quorate_base::{ConnId, SessionId, Zxid};
use quorate_core::tree::Tree;

use super::world::World;
use crate::request::{Create, Request, flags};
use crate::wire::{self, ConnectMode, ConnectResponse};

const IN_FLIGHT_MAX: usize = 4;
/// Long enough for every fault of a scenario.
pub const SESSION_TIMEOUT_MS: i32 = 60_000;

#[derive(Default)]
pub struct Client {
    name: usize,
    pub servers: BTreeSet<i64>,
    /// Requests that it sends instead of its next writes.
    pub requests: VecDeque<Request>,
    /// Time between two writes; 0 if it does not write.
    pub write_interval_ms: u64,
    conn: Option<(i64, ConnId)>,
    /// Whether the connect request has its reply.
    is_granted: bool,
    session: Option<ConnectResponse>,
    last_zxid: Zxid,
    last_xid: i32,
    /// The xids of the pending requests, and whether each is a numbered write.
    pending: VecDeque<(i32, bool)>,
    /// The zxid of each acknowledged write, by its number.
    pub acknowledged: BTreeMap<i32, Zxid>,
    /// Number of connections that have had a session.
    pub connections: u64,
    /// The longest time between two acknowledged writes, and when the last one was.
    pub gap_max_ms: u64,
    last_write_ms: Option<u64>,
}

impl Client {
    pub fn new(name: usize, servers: &[i64], write_interval_ms: u64) -> Client {
        Client { name, servers: servers.iter().copied().collect(), write_interval_ms, ..Client::default() }
    }

    pub fn is_idle(&self) -> bool {
        self.is_granted && self.pending.is_empty() && self.requests.is_empty()
    }

    /// Sends what is due, and handles the replies.
    pub fn run(&mut self, world: &mut World) {
        let mut frames = Vec::new();
        if self.conn.is_none() && world.now_ms.is_multiple_of(20) {
            self.conn = world.connect(&self.servers);
            let session = self.session.as_ref().map(|known| (known.session, &known.password[..]));
            let session = session.unwrap_or((SessionId::NONE, &[]));
            frames.push(wire::connect(self.last_zxid, SESSION_TIMEOUT_MS, session, ConnectMode::ReadWrite));
        }

        let Some(conn) = self.conn else { return };
        if self.is_granted && self.pending.len() < IN_FLIGHT_MAX {
            frames.extend(self.next_request(world.now_ms));
        }

        let (bytes, is_open) = world.exchange(conn, frames);
        let mut replies = Reader::new(bytes);
        while replies.remaining() > 0 {
            self.on_frame(replies.buffer("frame").expect("whole frames").expect("no null"), world.now_ms);
        }

        if !is_open {
            (self.conn, self.is_granted) = (None, false);
            self.pending.clear();
        }
    }

    fn next_request(&mut self, now_ms: u64) -> Option<Bytes> {
        let xid = self.last_xid + 1;
        let create = || {
            Request::Create(Create::open(format!("/{}-{xid}-", self.name), Bytes::new(), flags::SEQUENTIAL))
        };
        let (request, is_write) = match self.requests.pop_front() {
            Some(request @ Request::Auth(_)) => return Some(request.encode(-4)),
            Some(request) => (request, false),
            None if !now_ms.is_multiple_of(self.write_interval_ms) => return None,
            None if xid % 7 == 0 => (Request::Sync, false),
            None if xid % 3 == 0 => (Request::Multi(vec![create()]), true),
            None => (create(), true),
        };
        self.last_xid = xid;
        self.pending.push_back((xid, is_write));
        Some(request.encode(xid))
    }

    fn on_frame(&mut self, frame: Bytes, now_ms: u64) {
        if !self.is_granted {
            let granted = wire::connect_response(frame).expect("a connect response");
            assert!(granted.timeout_ms > 0, "sessions: client {} has lost its session", self.name);
            (self.session, self.is_granted) = (Some(granted), true);
            self.connections += 1;
            return;
        }
        let reply = wire::reply(frame).expect("a reply");
        if reply.xid < 0 {
            return;
        }
        let (xid, is_write) = self.pending.pop_front().expect("order: a reply has no request");
        assert_eq!(reply.xid, xid, "order: the replies of client {} are out of order", self.name);
        self.last_zxid = self.last_zxid.max(reply.zxid);
        if is_write {
            assert_eq!(reply.err, 0, "replies: write {xid} of client {} fails", self.name);
            self.acknowledged.insert(xid, reply.zxid);
            self.gap_max_ms = self.gap_max_ms.max(now_ms - self.last_write_ms.unwrap_or(now_ms));
            self.last_write_ms = Some(now_ms);
        }
    }

    /// Checks that a tree has each write at most once and in order, and every acknowledged one.
    pub fn check(&self, tree: &Tree) {
        let root = tree.node("/").expect("the root");
        let numbers = |name: &str| {
            let (xid, sequence) = name.strip_prefix(&format!("{}-", self.name))?.split_once('-')?;
            Some((sequence.parse::<u64>().ok()?, xid.parse::<i32>().ok()?))
        };
        let in_order: Vec<i32> =
            root.children().filter_map(numbers).collect::<BTreeMap<_, _>>().into_values().collect();
        let wrong = in_order.windows(2).find(|pair| pair[0] >= pair[1]);
        assert!(wrong.is_none(), "order: the writes {wrong:?} of client {} follow each other", self.name);
        let is_missing = |(xid, _): &(&i32, &Zxid)| in_order.binary_search(xid).is_err();
        let missing = self.acknowledged.iter().find(is_missing);
        assert!(
            missing.is_none(),
            "durability: the acknowledged write {missing:?} of client {} is missing",
            self.name
        );
    }
}
