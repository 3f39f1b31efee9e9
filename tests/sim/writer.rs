//! A client for runs with several histories. It keeps several requests in flight: sequential creates, multis and syncs.
//!
//! In: the servers that it knows. Out: its acknowledged writes, and the check of a tree against them.
//!
//! Invariants:
//! * each write has its own number, so that a tree shows one that took effect twice, or out of order;
//! * it connects like every other client (`traffic`), with an index after theirs.
//!
//! See also: the client of runs with one history (`client`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{SessionId, Zxid};
use quorate_core::tree::Tree;

use crate::acl::User;
use crate::client::ClientAction;
use crate::network::Slot;
use crate::queue::Micros;
use crate::request::{Create, Request, flags};
use crate::traffic::Connection;
use crate::wire::{self, ConnectMode, ConnectResponse, Reply};
use crate::world::World;

const IN_FLIGHT_MAX: usize = 4;
/// Long enough for every fault of a scenario.
pub const SESSION_TIMEOUT: Micros = Micros::of_s(60);
const CONNECT_INTERVAL: Micros = Micros::of_ms(20);
const PING_INTERVAL: Micros = Micros::of_s(5);
/// The beginning of the path of every write.
const PREFIX: &str = "/write-";

/// A write: the index of its writer, and its xid.
pub type WriteId = (usize, i32);

/// The state of a writer's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterPhase {
    Disconnected,
    Connecting,
    Connected,
    /// It never connects again.
    Done,
}

#[derive(Clone)]
pub struct Writer {
    index: usize,
    pub servers: Vec<Slot>,
    /// Frames that it sends instead of its next writes.
    pub frames: VecDeque<Bytes>,
    /// The reply to the last of these frames.
    pub reply: Option<Reply>,
    /// Time between two writes; `None` if it does not write.
    pub interval: Option<Micros>,
    /// Whether a new connection continues its session, or opens another one.
    pub resumes_session: bool,
    phase: WriterPhase,
    /// When its next write, ping or attempt to connect is due.
    due: Micros,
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
    pub gap_max: Micros,
    last_write: Option<Micros>,
    rng: Rng,
}

impl Writer {
    pub fn is_connected(&self) -> bool {
        self.phase == WriterPhase::Connected
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.frames.is_empty()
    }

    pub fn session(&self) -> Option<SessionId> {
        self.session.as_ref().map(|granted| granted.session)
    }

    /// Returns the xid for a frame that the caller encodes.
    pub fn next_xid(&mut self) -> i32 {
        self.last_xid += 1;
        self.last_xid
    }

    /// Performs due actions. Returns the time of the next wake-up; `None` if it waits for the server.
    pub fn wake(&mut self, now: Micros, actions: &mut Vec<ClientAction>) -> Option<Micros> {
        match self.phase {
            WriterPhase::Disconnected if self.due <= now => {
                self.phase = WriterPhase::Connecting;
                let server = self.servers[self.rng.below(self.servers.len() as u64) as usize];
                actions.push(ClientAction::Connect(server.0));
                None
            }
            WriterPhase::Disconnected => Some(self.due),
            WriterPhase::Connecting | WriterPhase::Done => None,
            WriterPhase::Connected => {
                for frame in self.frames.drain(..) {
                    let xid = i32::from_be_bytes(frame[4..8].try_into().expect("an xid has four bytes"));
                    self.pending.extend((xid > 0).then_some((xid, false)));
                    actions.push(ClientAction::Send(frame));
                }
                if self.due <= now && self.pending.len() < IN_FLIGHT_MAX {
                    self.due = now + self.interval.unwrap_or(PING_INTERVAL);
                    actions.push(ClientAction::Send(self.next_request()));
                }
                Some(self.due).filter(|due| *due > now)
            }
        }
    }

    fn next_request(&mut self) -> Bytes {
        if self.interval.is_none() {
            return Request::Ping.encode(-2);
        }
        let xid = self.next_xid();
        let path = format!("{PREFIX}{}-{xid}-", self.index);
        let create = Request::Create(Create::open(path, Bytes::new(), flags::SEQUENTIAL));
        let request = match xid {
            _ if xid % 7 == 0 => Request::Sync,
            _ if xid % 3 == 0 => Request::Multi(vec![create]),
            _ => create,
        };
        self.pending.push_back((xid, request.is_write()));
        request.encode(xid)
    }

    /// Requests the session on a new connection.
    pub fn on_connected(&mut self, actions: &mut Vec<ClientAction>) {
        if !self.resumes_session {
            self.session = None;
        }
        let session = self.session.as_ref().map(|known| (known.session, &known.password[..]));
        let session = session.unwrap_or((SessionId::NONE, &[]));
        let timeout_ms = (SESSION_TIMEOUT.0 / 1_000) as i32;
        actions.push(ClientAction::Send(wire::connect(
            self.last_zxid,
            timeout_ms,
            session,
            ConnectMode::ReadWrite,
        )));
    }

    /// Handles the end of a connection, or a failed attempt to connect.
    pub fn on_closed(&mut self, now: Micros) {
        if self.phase != WriterPhase::Done {
            (self.phase, self.due) = (WriterPhase::Disconnected, now + CONNECT_INTERVAL);
        }
        self.pending.clear();
    }

    pub fn on_frame(&mut self, now: Micros, frame: Bytes) {
        if self.phase == WriterPhase::Connecting {
            let granted = wire::connect_response(frame).expect("a connect response");
            assert!(granted.timeout_ms > 0, "sessions: writer {} has lost its session", self.index);
            (self.session, self.phase) = (Some(granted), WriterPhase::Connected);
            self.connections += 1;
            return;
        }

        let reply = wire::reply(frame).expect("a reply");
        if reply.xid < 0 {
            return;
        }
        let (xid, is_write) = self.pending.pop_front().expect("order: a reply has no request");
        assert_eq!(reply.xid, xid, "order: the replies of writer {} are out of order", self.index);
        self.last_zxid = self.last_zxid.max(reply.zxid);
        if !is_write {
            self.reply = Some(reply);
            return;
        }

        assert_eq!(reply.err, 0, "replies: write {xid} of writer {} fails", self.index);
        self.acknowledged.insert(xid, reply.zxid);
        self.gap_max = self.gap_max.max(Micros(now.0 - self.last_write.unwrap_or(now).0));
        self.last_write = Some(now);
    }

    /// Returns the acknowledged writes that a tree lacks. Checks that it has each write at most once, and in order.
    pub fn missing_in(&self, tree: &Tree) -> Vec<WriteId> {
        let prefix = format!("{}{}-", &PREFIX[1..], self.index);
        let numbers = |name: &str| {
            let (xid, sequence) = name.strip_prefix(&prefix)?.split_once('-')?;
            Some((sequence.parse::<u64>().ok()?, xid.parse::<i32>().ok()?))
        };
        let root = tree.node("/").expect("the root");
        let in_order: Vec<i32> =
            root.children().filter_map(numbers).collect::<BTreeMap<_, _>>().into_values().collect();
        let wrong = in_order.windows(2).find(|pair| pair[0] >= pair[1]);
        assert!(wrong.is_none(), "order: the writes {wrong:?} of writer {} follow each other", self.index);

        let missing = self.acknowledged.keys().filter(|xid| in_order.binary_search(xid).is_err());
        missing.map(|xid| (self.index, *xid)).collect()
    }
}

/// Returns the writes whose paths are in the bytes of a log or a snapshot.
pub fn writes_in(bytes: &[u8]) -> BTreeSet<WriteId> {
    let write = |rest: &[u8]| {
        let mut parts = rest.strip_prefix(&PREFIX.as_bytes()[1..])?.splitn(3, |byte| *byte == b'-');
        let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse::<u32>().ok();
        let id = (number()? as usize, number()?.cast_signed());
        parts.next().map(|_| id)
    };
    bytes.split(|byte| *byte == b'/').filter_map(write).collect()
}

impl World {
    /// Adds a writer that connects to these servers, and writes every `interval_ms`; never for 0. Returns its index.
    pub fn add_writer(&mut self, servers: &[Slot], interval_ms: u64) -> usize {
        let index = self.writers.len();
        self.writers.push(Writer {
            index,
            servers: servers.to_vec(),
            frames: VecDeque::new(),
            reply: None,
            interval: (interval_ms > 0).then_some(Micros::of_ms(interval_ms)),
            resumes_session: true,
            phase: WriterPhase::Disconnected,
            due: Micros(0),
            session: None,
            last_zxid: Zxid::ZERO,
            last_xid: 0,
            pending: VecDeque::new(),
            acknowledged: BTreeMap::new(),
            connections: 0,
            gap_max: Micros(0),
            last_write: None,
            rng: Rng::new(self.rng.next_u64()),
        });
        self.connections.push(Connection::default());
        self.run_writer(index);
        index
    }

    /// Lets a writer perform due actions.
    pub fn run_writer(&mut self, index: usize) {
        self.run_client(self.clients.len() + index);
    }

    /// Lets a writer send a request as the user `super`.
    pub fn send_as_super(&mut self, index: usize, request: &Request) {
        let writer = &mut self.writers[index];
        writer.frames = [Request::Auth(User::Super).encode(-4), request.encode(writer.next_xid())].into();
        self.run_writer(index);
    }

    /// Disconnects a writer for good. Its acknowledged writes still count.
    pub fn end_writer(&mut self, index: usize) {
        let writer = &mut self.writers[index];
        (writer.phase, writer.interval) = (WriterPhase::Done, None);
        writer.pending.clear();
        writer.frames.clear();
        self.perform_actions(self.clients.len() + index, vec![ClientAction::Disconnect]);
    }

    pub fn end_writers(&mut self) {
        (0..self.writers.len()).for_each(|writer| self.end_writer(writer));
    }

    /// Returns the writer with this index among all clients; `None` for another client.
    pub fn writer_at(&mut self, client: usize) -> Option<&mut Writer> {
        self.writers.get_mut(client.checked_sub(self.clients.len())?)
    }

    /// Waits until every writer that writes has done so `count` more times.
    pub fn await_writes(&mut self, count: usize) {
        let before: Vec<usize> = self.writers.iter().map(|writer| writer.acknowledged.len()).collect();
        let has_written = |(writer, before): (&Writer, &usize)| {
            writer.interval.is_none() || writer.acknowledged.len() >= before + count
        };
        self.wait_until("every client writes", |world| world.writers.iter().zip(&before).all(has_written));
    }

    /// Returns the acknowledged writes that the tree of a running server lacks.
    pub fn missing_writes(&self, slot: Slot) -> Vec<WriteId> {
        let service = self.replica(slot).expect("the process runs").service();
        service.tree.read(|tree| self.writers.iter().flat_map(|writer| writer.missing_in(tree)).collect())
    }

    /// Ends all writes, waits until these servers serve the same txns, and returns the acknowledged writes that they lack.
    pub fn settle(&mut self, slots: &[Slot]) -> Vec<WriteId> {
        self.writers.iter_mut().for_each(|writer| writer.interval = None);
        self.wait_until("the members are in sync", |world| {
            let record = |slot: &Slot| world.observed.server(*slot);
            let last = record(&slots[0]).delivered();
            let is_in_sync = |slot: &Slot| {
                world.is_serving(*slot)
                    && record(slot).delivered() == last
                    && record(slot).durable.last() == last
            };
            // The client of another server may be ahead of them.
            let is_done = |writer: &Writer| {
                writer.phase == WriterPhase::Done || writer.is_idle() && writer.last_zxid <= last
            };
            world.writers.iter().all(is_done) && slots.iter().all(is_in_sync)
        });
        slots.iter().flat_map(|slot| self.missing_writes(*slot)).collect()
    }

    /// Like `settle`, and checks that no acknowledged write is missing.
    pub fn assert_no_loss(&mut self, slots: &[Slot]) {
        let missing = self.settle(slots);
        assert!(
            missing.is_empty(),
            "durability: {} acknowledged writes are missing, such as {:?}",
            missing.len(),
            missing[0]
        );
    }
}
