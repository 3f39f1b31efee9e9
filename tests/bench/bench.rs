//! Measures the time that the core takes for each operation, without sockets and disks. `cargo bench` runs all rows,
//! `cargo bench -- ROW OPERATIONS` one row with fewer operations, as `tests/bench/instructions` does under cachegrind.
//!
//! The server is a standalone one. Each of its connections sends several requests at once, and a sync follows every few
//! hundred writes. Only the time of the loop counts, which decides, applies and answers, not the work of the
//! connections.

use std::alloc::GlobalAlloc;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_base::wire::Writer;
use quorate_base::{EnsembleConfig, Millis, Now, Recovered, ServerId, WriteSeq, Zxid};
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{
    ClientSettings, ConnectionCore, Effect, Event, MemoryPolicy, Reaping, Replica, Settings, SnapshotPolicy,
};
use quorate_core::session::{SessionMode, TimeoutLimits};
use quorate_core::tree::{AclCheck, Schemes};
use quorate_proto::{Acl, Op};
use quorate_zab::Input;

/// The allocator that the program uses: it replaces `malloc`.
#[used]
static ALLOCATOR: &(dyn GlobalAlloc + Sync) = &mimalloc::MiMalloc;

/// Connections, and requests in flight on each.
const CONNECTIONS: u64 = 64;
const PIPELINE: u64 = 16;
/// Writes that one sync makes durable.
const WRITES_A_SYNC: u64 = 256;
/// Nodes that are set, and bytes of each.
const KEYS: u64 = 1_000;
const NODE_BYTES: usize = 256;
/// Operations of each round, and rounds of each row.
const OPERATIONS: u64 = 300_000;
const ROUNDS: u32 = 5;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let operations = words.iter().find_map(|word| word.parse().ok()).unwrap_or(OPERATIONS);
    let is_wanted = |row: &str| words.iter().all(|word| word == row || word.parse::<u64>().is_ok());
    let mut server = Server::start(operations);
    let mut numbers = 0..;
    let mut next = || numbers.next().expect("a range without an end");
    for _ in 0..KEYS / CONNECTIONS {
        server.turn(1, |_| create(&key(next())));
    }
    if is_wanted("set") {
        server.report("set", || set(&key(next() * 7_919 % (KEYS / CONNECTIONS * CONNECTIONS))));
    }
    if is_wanted("create") {
        server.report("create", || create(&format!("{}/{:010}", key(1), next())));
    }
}

fn key(number: u64) -> String {
    format!("/key{number:06}")
}

/// A standalone server with its connections.
struct Server {
    now: Now,
    replica: Replica,
    conns: Vec<ConnectionCore>,
    unsynced: u64,
    last: WriteSeq,
    took: Duration,
    /// Operations of each round.
    operations: u64,
}

impl Server {
    fn start(operations: u64) -> Server {
        let now = Now { mono: Millis(1_000), wall_ms: 1_000_000 };
        let recovered = Recovered::default();
        let replica =
            Replica::new(now, settings(), recovered, 1, b"secret").expect("a server without data starts");
        let (conns, last, took) = (Vec::new(), WriteSeq(0), Duration::ZERO);
        let mut server = Server { now, replica, conns, unsynced: 0, last, took, operations };
        server.step(Event::Tick);
        for number in 1..=CONNECTIONS {
            let peer = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let mut conn =
                ConnectionCore::new(now.mono, quorate_base::ConnId(number), peer, server.replica.service());
            conn.on_frame(now.mono, connect());
            server.conns.push(conn);
            server.take_events();
            server.sync();
        }
        server
    }

    /// Sends `each` requests on every connection.
    fn turn(&mut self, each: u64, mut request: impl FnMut(u64) -> Bytes) {
        for place in 0..self.conns.len() {
            let mut frames = (0..each).map(&mut request).collect::<Vec<_>>().into_iter();
            while frames.len() > 0 {
                self.conns[place].on_frames(self.now.mono, &mut frames);
            }
            self.take_events();
            if self.unsynced >= WRITES_A_SYNC {
                self.sync();
            }
        }
        self.sync();
    }

    fn take_events(&mut self) {
        let events: Vec<Event> = self.conns.iter_mut().flat_map(ConnectionCore::take_events).collect();
        events.into_iter().for_each(|event| self.step(event));
    }

    fn sync(&mut self) {
        self.unsynced = 0;
        self.step(Event::Zab(Input::Synced(self.last)));
    }

    fn step(&mut self, event: Event) {
        let begun = Instant::now();
        let effects: Vec<Effect> = self.replica.step(self.now, event).collect();
        self.took += begun.elapsed();
        for effect in effects {
            match effect {
                Effect::Write(seq, _) => {
                    self.last = seq;
                    self.unsynced += 1;
                }
                Effect::SendToClient(id, told) => {
                    let place = usize::try_from(id.0 - 1).expect("a small number");
                    self.conns[place].on_message(self.now.mono, told);
                    drop(self.conns[place].take_bytes());
                }
                _ => {}
            }
        }
    }

    /// Prints the time of one operation in the loop: the shortest of several rounds, because other processes use the
    /// machine, too.
    fn report(&mut self, name: &str, mut request: impl FnMut() -> Bytes) {
        let mut least = Duration::MAX;
        let turns = self.operations.div_ceil(CONNECTIONS * PIPELINE);
        for _ in 0..ROUNDS {
            self.took = Duration::ZERO;
            for _ in 0..turns {
                self.turn(PIPELINE, |_| request());
            }
            least = least.min(self.took);
        }
        let operations = u32::try_from(turns * CONNECTIONS * PIPELINE).expect("a small number");
        println!("{name:8} {:5} ns, {} operations", (least / operations).as_nanos(), operations * ROUNDS);
    }
}

fn settings() -> Settings {
    Settings {
        zab: quorate_zab::Settings {
            id: ServerId(1),
            tick: Millis(2_000),
            init_limit_ticks: 10,
            sync_limit_ticks: 5,
            leader_silence_max: Millis(2_000),
            reconfig: quorate_zab::Reconfig::Disabled,
            standalone_enabled: true,
            observer: false,
            standing: quorate_zab::Standing::Member,
            source: None,
            commit_log_count: 500,
            observer_bytes_max: None,
            pinned_bytes_max: 1 << 20,
            tail_bytes_max: usize::MAX,
            epoch_txns_max: Zxid::LAST_COUNTER,
            portion_txns: usize::MAX,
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
            schemes: Schemes::default(),
            sasl: None,
            acl_check: AclCheck::Enforced,
            tenants: Switch::Off,
        },
        ttl_nodes: Switch::On,
        quotas: Switch::Off,
        snapshots: SnapshotPolicy { txns: u64::MAX, bytes: None },
        reaping: Reaping { every: Millis(60_000), per_minute_max: 10_000, unused_after: None },
        txn_bytes_max: 2 << 20,
        diff_per_mille: 330,
        leader_serves: Switch::On,
        keeps_connections: Switch::On,
        closes_root: Switch::Off,
        memory: MemoryPolicy::default(),
        keeper: None,
    }
}

fn connect() -> Bytes {
    let mut writer = Writer::new();
    writer.i32(0).i64(0).i32(10_000).i64(0).buffer(Some(&[0; 16])).bool(false);
    writer.finish()
}

fn create(path: &str) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(1).i32(Op::Create.as_wire()).string(path).buffer(Some(&[7; NODE_BYTES]));
    Acl::encode_list(&Acl::open(), &mut writer);
    writer.i32(0);
    writer.finish()
}

fn set(path: &str) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(1).i32(Op::SetData.as_wire()).string(path).buffer(Some(&[7; NODE_BYTES])).i32(-1);
    writer.finish()
}
