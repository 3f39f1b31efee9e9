//! One simulated server: its machine (clock, disk) and, while it runs, its process (replica, storage, connections).
//!
//! In: events, and the time of the world. Out: effects of the replica, and writes to the disk.
//!
//! Invariants:
//! * it gives the replica the guarantees of a real server and no more: effects begin in order, and writes are reported
//!   in order, once they are durable;
//! * one sync of the disk serves every pending write.
//!
//! See also: packets between servers (`network`), the queue of events (`world`).

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use quorate_base::rng::Rng;
use quorate_base::{ConnId, LinkId, Millis, Now, Recovered, ServerId, SourceRecord, Write, WriteSeq};
use quorate_core::replica::ConnectionCore;
use quorate_core::replica::{Admission, Effect, Event, PauseChange, Replica, Settings};
use quorate_core::tree::{Tree, TreeSnapshot};
use quorate_datadir::member_disk::MemberDisk;
use quorate_storage::sim_disk::{CrashLoss, DiskFaults};
use quorate_storage::{Error, Layout, SimDisk};
use quorate_zab::Standing;
use quorate_zab::effects::ServerState;

use crate::files::{EmptyDisk, Files, LogFormat};
use crate::freezes::Hang;
use crate::nemesis::Crash;
use crate::network::Side;
use crate::observations::ServerSummary;
use crate::queue::Micros;
use crate::restarts;
use crate::setup::Setup;
use crate::stops::StopPhase;
use crate::world::SimEvent;

/// A machine's clocks.
#[derive(Clone, Debug)]
pub struct Clock {
    /// The rate in millionths: above 1,000,000 the clock is fast, below it is slow.
    rate: u64,
    /// The world's time at which the rate was set, and the time that the clock showed then, in microseconds.
    set_at: Micros,
    mono_at_set: u64,
    /// Milliseconds between 1970 and the world's start, by this machine.
    wall_ms: i64,
}

impl Clock {
    /// Creates a random clock: up to a minute off, up to 2 % fast or slow.
    pub fn new(rng: &mut Rng) -> Clock {
        Clock {
            rate: 980_000 + rng.below(40_001),
            set_at: Micros(0),
            mono_at_set: rng.below(100_000_000),
            wall_ms: 1_700_000_000_000 + rng.below(120_000) as i64,
        }
    }

    pub fn now(&self, at: Micros) -> Now {
        let mono_us = self.mono_at_set + (at.0 - self.set_at.0) * self.rate / 1_000_000;
        let mono = Millis(mono_us / 1_000);
        Now { mono, wall_ms: self.wall_ms + mono.0 as i64 }
    }

    /// Changes the rate from now on.
    pub fn drift(&mut self, at: Micros, rate: u64) {
        self.mono_at_set += (at.0 - self.set_at.0) * self.rate / 1_000_000;
        self.set_at = at;
        self.rate = rate;
    }

    /// Moves the wall clock.
    pub fn jump(&mut self, by_ms: i64) {
        self.wall_ms += by_ms;
    }
}

/// A client's connection, seen from the server.
pub struct ServerConnection {
    pub conn: ConnectionCore,
    /// The client, and the number of its connection.
    pub client: (usize, u64),
}

/// A running process.
pub struct ServerProcess {
    pub replica: Replica,
    pub files: Files,
    /// Writes that the disk has not begun.
    pub queued: VecDeque<(WriteSeq, Write)>,
    /// Writes that the disk is performing.
    pub batch: Vec<(WriteSeq, Write)>,
    /// A snapshot that is being written.
    pub snapshot: Option<TreeSnapshot>,
    /// Its links with the quorum port, by the world's number of the link.
    pub links: BTreeMap<LinkId, (usize, Side)>,
    /// Connections of clients.
    pub clients: BTreeMap<ConnId, ServerConnection>,
    /// Whether it accepts clients.
    pub serves: bool,
    /// Whether it is in read-only mode.
    pub is_read_only: bool,
    /// `None` until an orderly stop begins.
    pub stop: Option<StopPhase>,
    status: ServerState,
    /// Number of changes of its role.
    pub role_changes: u64,
    /// Whether a tick is queued with which it continues to apply its backlog.
    pub is_continuing: bool,
    /// Until when a real server would sleep, if the last step was a tick.
    pub quiet_until: Option<Millis>,
    next_link: u64,
    next_conn: u64,
}

impl ServerProcess {
    /// Returns a number for a new link.
    pub fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId(self.next_link)
    }

    pub fn set_status(&mut self, status: ServerState) {
        self.role_changes += u64::from(self.status != status && !self.is_read_only);
        self.status = status;
    }

    pub fn on_pause(&mut self, change: PauseChange) {
        self.role_changes += u64::from(change == PauseChange::Abandoned);
    }

    pub fn set_admission(&mut self, admission: Admission) {
        self.serves = admission == Admission::Accept;
        self.is_read_only = self.serves && self.status.is_leaderless();
        self.role_changes += u64::from(self.is_read_only);
    }

    /// Accepts a client's connection.
    pub fn accept(&mut self, now: Millis, client: (usize, u64)) -> ConnId {
        self.next_conn += 1;
        let id = ConnId(self.next_conn);
        let address = IpAddr::V4(Ipv4Addr::new(10, 0, 0, (client.0 % 255) as u8 + 1));
        let conn = ConnectionCore::new(now, id, address, self.replica.service());
        self.clients.insert(id, ServerConnection { conn, client });
        id
    }

    /// Passes an event to the replica, and appends the effects to `effects`. Returns the number of applied txns.
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) -> u64 {
        let service = self.replica.service();
        let before = service.meters.applied.count();
        effects.extend(self.replica.step(now, event));
        service.meters.applied.count() - before
    }

    /// Returns the observable state of the replica.
    pub fn summary(&self) -> ServerSummary {
        let summary = self.replica.summary();
        ServerSummary {
            status: summary.status,
            epochs: summary.epochs,
            delivered: summary.zxid,
            digest: summary.digest,
        }
    }
}

/// One server, running or not.
pub struct Server {
    pub id: ServerId,
    /// Its ensemble: 1 for [`Setup::neighbours`], otherwise 0.
    pub ensemble: usize,
    /// The number of its process, counted from 1.
    pub incarnation: u32,
    pub disk: SimDisk,
    pub clock: Clock,
    /// Its process; `None` while it is down.
    pub running: Option<ServerProcess>,
    /// Additional duration of its syncs.
    pub sync_extra: Micros,
    /// How its process ends after a disk error, if the disk was made to fail. Otherwise an error is a bug.
    pub failing: Option<Crash>,
    /// Number of bytes that fit on its disk, while the disk is full.
    pub full_at: Option<u64>,
    /// Whether power was cut: the other servers see that only when the machine is on again.
    pub is_powered_off: bool,
    /// Files and directories of its disk with damage that no start has found yet.
    pub flipped: Vec<PathBuf>,
    /// Whether its disk is not complete, and no leader has filled it yet.
    pub lacks_data: bool,
    /// Events that its frozen process must handle later, in order; `None` if it is not frozen.
    pub frozen: Option<Vec<SimEvent>>,
    /// Whether the next sync of its disk does not return, and on which thread.
    pub hang: Option<Hang>,
    /// Why its last start has failed; `None` if it has not.
    pub start_error: Option<String>,
    /// Whether its disk has the record that it has left its source.
    pub is_promoted: bool,
    /// Whether Quorate's extensions are removed from its notifications and links, in both directions.
    pub looks_like_zookeeper: bool,
    pub empty_disk: EmptyDisk,
    /// Changes the settings in which it differs from the other servers.
    pub configure: fn(&mut Settings),
    log_format: LogFormat,
    has_log_dir: bool,
}

impl Server {
    /// Creates a server that has never run.
    pub fn new(id: ServerId, setup: &Setup, rng: &mut Rng) -> Server {
        Server {
            id,
            ensemble: 0,
            incarnation: 0,
            disk: SimDisk::new(rng.next_u64()),
            clock: Clock::new(rng),
            running: None,
            sync_extra: Micros(0),
            failing: None,
            full_at: None,
            is_powered_off: false,
            flipped: Vec::new(),
            lacks_data: false,
            frozen: None,
            hang: None,
            empty_disk: match (setup.has_histories, setup.is_founder(id)) {
                (true, true) => EmptyDisk::AsksPeers,
                (true, false) if setup.standing(id) == Standing::Standby => EmptyDisk::AsksPeers,
                (false, true) => EmptyDisk::Votes,
                (_, false) => EmptyDisk::IsFilledFirst,
            },
            log_format: setup.log_format,
            has_log_dir: setup.has_log_dir,
            start_error: None,
            is_promoted: false,
            looks_like_zookeeper: false,
            configure: |_| {},
        }
    }

    /// Recovers the data on its disk, as a start does.
    pub fn open(&mut self, setup: &Setup) -> Result<(Files, Recovered<Tree>), Error> {
        self.set_faults();
        let (disk, settings) = (self.member_disk(), setup.settings(self.id));
        let is_refused = disk.would_serve_alone(&settings).unwrap_or(false);
        assert!(!is_refused, "liveness: server {} is refused, since it would serve alone", self.id);

        let start = disk.membership(&settings);
        let (mut files, recovered) =
            Files::open(&self.disk, self.layout(), self.empty_disk, self.log_format, start.on_damage)?;
        files.begin_member(&start.effective.ensemble)?;
        Ok((files, recovered))
    }

    /// Returns its disk, as the administrator's tools reach it.
    pub fn member_disk(&self) -> MemberDisk {
        MemberDisk { disk: Arc::new(self.disk.clone()), layout: self.layout() }
    }

    /// Returns the layout of its files at its next start.
    pub fn layout(&self) -> Layout {
        restarts::layout(self.id, self.incarnation + 1, self.has_log_dir)
    }

    /// Removes all faults of its disk, except that it may be full.
    pub fn set_faults(&mut self) {
        self.disk.set_faults(DiskFaults { capacity_bytes: self.full_at, ..DiskFaults::default() });
    }

    /// Cuts the power of its machine: what was not synced is lost in part, and direct I/O loses single blocks.
    pub fn lose_power(&mut self) {
        self.disk.crash_with(match self.log_format {
            LogFormat::Exact => CrashLoss::Tail,
            LogFormat::Preallocated => CrashLoss::Blocks,
        });
        self.is_powered_off = true;
    }

    /// Replaces its disk by an empty one.
    pub fn replace_disk(&mut self, seed: u64, empty_disk: EmptyDisk) {
        self.disk = SimDisk::new(seed);
        self.flipped.clear();
        (self.full_at, self.is_promoted) = (None, false);
        (self.empty_disk, self.lacks_data) = (empty_disk, true);
    }

    /// Starts the process with the recovered data.
    pub fn start(&mut self, setup: &Setup, at: Micros, seed: u64, files: Files, recovered: Recovered<Tree>) {
        assert!(self.running.is_none(), "a server runs once");
        self.incarnation += 1;
        (self.is_powered_off, self.failing, self.start_error) = (false, None, None);
        self.is_promoted = matches!(recovered.source, Some(SourceRecord::Left(_)));

        let now = self.clock.now(at);
        let mut settings = restarts::settings(setup.settings(self.id), self.incarnation);
        let is_standby = setup.standing(self.id) == Standing::Standby;
        let ensemble_id = if is_standby { "standbys".to_owned() } else { self.ensemble.to_string() };
        settings.zab.ensemble_id = setup.has_ensemble_ids.then_some(ensemble_id);
        if self.ensemble > 0 {
            let addresses = settings.ensemble.members.values_mut().flat_map(|member| &mut member.addresses);
            addresses.for_each(|address| address.host.push_str(".second"));
        }
        (self.configure)(&mut settings);
        let replica = Replica::new(now, settings, recovered, seed, &seed.to_be_bytes());
        let mut replica = replica.unwrap_or_else(|err| panic!("server {} cannot start: {err}", self.id));
        replica.set_disk_reserve(crate::files::RESERVE_BYTES);
        if self.empty_disk == EmptyDisk::AsksPeers {
            replica.defer_bootstrap_vote(None);
        }

        self.running = Some(ServerProcess {
            replica,
            files,
            queued: VecDeque::new(),
            batch: Vec::new(),
            snapshot: None,
            links: BTreeMap::new(),
            clients: BTreeMap::new(),
            serves: false,
            is_read_only: false,
            status: ServerState::Looking,
            stop: None,
            role_changes: 0,
            is_continuing: false,
            quiet_until: None,
            next_link: 0,
            next_conn: 0,
        });
    }
}
