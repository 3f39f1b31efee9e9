//! The setup of a run: everything that derives from its seed before it begins.
//!
//! In: a seed. Out: sizes, limits and durations; the settings of each server.
//!
//! Invariants:
//! * no run is longer than two simulated minutes;
//! * all servers of a run have the same limits.
//!
//! See also: the events of a run (`faults`, `workload`).

use std::sync::Arc;

use quorate_base::rng::Rng;
use quorate_base::{EnsembleConfig, Millis, ServerId, Zxid};
use quorate_core::replica::keeper::KeeperSettings;
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{ClientSettings, MemoryPolicy, Reaping, Settings, SnapshotPolicy};
use quorate_core::session::{SessionMode, TimeoutLimits};
use quorate_core::tree::{AclCheck, Schemes};
use quorate_zab::{self as zab, Reconfig, Standing};

use crate::acl::User;
use crate::faults::{FrozenLeader, Growth};
use crate::files::{EmptyDisk, LogFormat};
use crate::invariants::sessions::ExpiryTiming;
use crate::network::Slot;
use crate::queue::Micros;

/// The parameters of a run, which derive from its seed.
#[derive(Clone, Debug)]
pub struct Setup {
    pub seed: u64,
    /// Number of servers: 3 or 5.
    pub servers: usize,
    /// Number of members at the start: all servers, or one that the others must join.
    pub founders: usize,
    /// Number of servers that begin without a vote: the last ones.
    pub observers: usize,
    /// Number of guests, in addition to the servers.
    pub guests: usize,
    /// How many of the guests, the last ones, are standbys instead: they follow the leader, as if this were another ensemble.
    pub standbys: usize,
    /// Number of additional guests that lie about their position.
    pub liars: usize,
    /// The limit in bytes for an observer's queue at a follower; `None` if followers serve none.
    pub observer_bytes_max: Option<usize>,
    pub clients: usize,
    /// `tickTime`.
    pub tick: Micros,
    /// `initLimit`.
    pub init_limit_ticks: u64,
    /// `syncLimit`.
    pub sync_limit_ticks: u64,
    /// Duration of the faulty phase.
    pub faulty: Micros,
    /// The session timeout that clients request.
    pub session_timeout: Micros,
    /// Txns between two snapshots.
    pub snapshot_every: u64,
    /// Number of txns that a leader keeps for lagging learners.
    pub commit_log_count: usize,
    /// The limit in bytes for txns that a leader keeps for joining learners.
    pub pinned_bytes_max: usize,
    /// Other faults while a leader is frozen.
    pub frozen_leader: FrozenLeader,
    /// Number of txns in an epoch. Few runs reach its end.
    pub epoch_txns_max: u32,
    /// Number of txns that a step may apply.
    pub portion_txns: usize,
    /// Maximum duration of a disk sync without faults.
    pub sync_max: Micros,
    /// The interval at which servers read from their links.
    pub read_interval: Micros,
    /// Whether new sessions are local.
    pub local_sessions: SessionMode,
    /// Whether servers without a leader serve reads.
    pub read_only: Switch,
    /// Whether nodes may have a time to live.
    pub ttl_nodes: Switch,
    /// Whether limits of quotas are enforced.
    pub quotas: Switch,
    /// When containers and nodes with a time to live are reaped.
    pub reaping: Reaping,
    /// Size of the txns that are kept for learners, in thousandths of the size of a snapshot.
    pub diff_per_mille: u64,
    /// Whether the servers have the extensions of ClickHouse Keeper, and the last client uses them.
    pub has_keeper: bool,
    /// How servers write their logs.
    pub log_format: LogFormat,
    /// What a member with a lost disk does.
    pub lost_disk: EmptyDisk,
    /// Whether servers have a `dataLogDir`.
    pub has_log_dir: bool,
    /// Whether promotions, recoveries and restores begin other histories. The checks that assume one are off then.
    pub has_histories: bool,
    /// Whether leaders send no id of their history, like ZooKeeper.
    pub hides_lineage_ids: bool,
    /// Number of servers of a second ensemble on the same network. They have the last slots, and the ids of the first servers.
    pub neighbours: usize,
    /// Whether each ensemble has an ensemble id of its own, also that of the standbys.
    pub has_ensemble_ids: bool,
    /// Whether a snapshot takes longer than the run.
    pub has_endless_snapshots: bool,
    /// `reconfigEnabled`.
    pub reconfig: Reconfig,
}

/// The settings that the oracle needs.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether new sessions are local.
    pub local_sessions: SessionMode,
    /// Whether nodes may have a time to live.
    pub has_ttl_nodes: bool,
    /// Whether limits of quotas are enforced.
    pub enforces_quotas: bool,
    /// When containers and nodes with a time to live are reaped.
    pub reaping: Reaping,
    pub sync_limit: Micros,
}

impl Setup {
    /// Derives the setup from a seed.
    pub fn new(seed: u64) -> Setup {
        let mut rng = Rng::new(seed ^ 0x5e7_0b5e);
        let tick_ms = [100, 150, 200, 200, 300, 500][rng.below(6) as usize];
        let tick = Micros::of_ms(tick_ms);
        let is_large = rng.below(3) == 0;
        let observers = if seed % 8 == 4 { 2 } else { 0 };
        let servers = if is_large || observers > 0 { 5 } else { 3 };
        let frozen_leader = match seed {
            seed if seed % 4 == 3 => FrozenLeader::Alone,
            seed if seed % 16 == 4 => FrozenLeader::KeepsFollowers,
            _ => FrozenLeader::AmongFaults,
        };
        let has_raised_limits = frozen_leader == FrozenLeader::KeepsFollowers;

        Setup {
            seed,
            servers,
            founders: if seed % 8 == 5 { 1 } else { servers },
            observers,
            // With ten guests, followers batch txns.
            guests: match seed {
                seed if seed % 32 == 16 => 10,
                seed if seed.is_multiple_of(8) => 2,
                _ => 0,
            },
            standbys: usize::from(seed % 16 == 8),
            // If there is only one member, the leader serves them.
            liars: if matches!(seed % 8, 0 | 5) { 1 } else { 0 },
            observer_bytes_max: seed.is_multiple_of(4).then_some(64 << 10),
            clients: 3 + rng.below(3) as usize,
            tick,
            init_limit_ticks: if has_raised_limits { 20 } else { 8 + rng.below(6) },
            sync_limit_ticks: if has_raised_limits { 35 } else { 3 + rng.below(3) },
            faulty: Micros::of_s(30 + rng.below(40)),
            session_timeout: Micros(tick.0 * (6 + rng.below(12))),
            snapshot_every: 50 + rng.below(500),
            commit_log_count: 20 + rng.below(200) as usize,
            pinned_bytes_max: [0, 4 << 10, 1 << 20][(seed / 2 % 3) as usize],
            frozen_leader,
            epoch_txns_max: if seed % 16 == 15 { 50 + (seed / 16 % 400) as u32 } else { Zxid::LAST_COUNTER },
            portion_txns: [1, 3, 10, 50, 200][(seed % 5) as usize],
            sync_max: Micros(200 + rng.below(4_000)),
            read_interval: [Micros(1), Micros(1), Micros(500), Micros(5_000)][(seed / 3 % 4) as usize],
            local_sessions: match seed % 8 {
                3 | 6 => SessionMode::LocalUpgrading,
                1 if seed % 16 == 1 => SessionMode::Local,
                _ => SessionMode::Global,
            },
            read_only: if !seed.is_multiple_of(3) { Switch::On } else { Switch::Off },
            ttl_nodes: if rng.below(6) > 0 { Switch::On } else { Switch::Off },
            quotas: if rng.below(4) > 0 { Switch::On } else { Switch::Off },
            reaping: Reaping {
                every: Millis(tick_ms * (3 + rng.below(5))),
                per_minute_max: 10_000,
                unused_after: (rng.below(2) == 0).then_some(Millis(2_000)),
            },
            diff_per_mille: if seed.is_multiple_of(2) { 330 } else { 0 },
            has_keeper: seed % 16 == 10,
            log_format: if seed % 5 < 2 { LogFormat::Preallocated } else { LogFormat::Exact },
            // The configuration of a founder that began alone still contains no other member.
            lost_disk: if seed % 8 == 5 || seed.is_multiple_of(3) {
                EmptyDisk::IsFilledFirst
            } else {
                EmptyDisk::AsksPeers
            },
            has_log_dir: seed % 7 < 3,
            has_histories: false,
            hides_lineage_ids: false,
            has_endless_snapshots: false,
            neighbours: 0,
            has_ensemble_ids: false,
            reconfig: Reconfig::Enabled,
        }
    }

    /// Returns the default of `quorate.leaderSilenceInMs`: short, unless `syncLimit` was raised.
    fn leader_silence_max(&self, tick: Millis) -> Millis {
        let sync_limit_ms = tick.0 * self.sync_limit_ticks;
        Millis(sync_limit_ms.min(if self.sync_limit_ticks > 5 { 2_000 } else { tick.0.clamp(1_000, 2_000) }))
    }

    /// Returns whether servers may be in read-only mode at times. Their sessions are local then.
    pub fn has_read_only(&self) -> bool {
        self.read_only == Switch::On && self.local_sessions != SessionMode::Global
    }

    /// Returns whether a server sends no dropped zxids to its learners, like ZooKeeper or 0.6.0 in a mixed ensemble.
    pub fn hides_dropped_zxids(&self, slot: Slot) -> bool {
        !self.has_histories && self.seed.is_multiple_of(3) && slot.0.is_multiple_of(2)
    }

    pub fn rules(&self) -> Rules {
        Rules {
            local_sessions: self.local_sessions,
            has_ttl_nodes: self.ttl_nodes == Switch::On,
            enforces_quotas: self.quotas == Switch::On,
            reaping: self.reaping,
            sync_limit: Micros(self.tick.0 * self.sync_limit_ticks),
        }
    }

    /// Returns the time after the last fault within which the ensemble must serve and be in sync.
    pub fn recovery_limit(&self) -> Micros {
        Micros(3 * self.init_limit_ticks * self.tick.0)
    }

    /// Returns the ids of the servers that are members, or may become some.
    pub fn ids(&self) -> impl Iterator<Item = ServerId> + use<> {
        (1..=self.servers as i64).map(ServerId)
    }

    /// Returns the ids of all servers, then of guests, then of lying guests, then of the second ensemble.
    pub fn all_ids(&self) -> impl Iterator<Item = ServerId> + use<> {
        (1..=(self.servers + self.guests + self.liars) as i64).chain(1..=self.neighbours as i64).map(ServerId)
    }

    /// Returns how a server belongs to the ensemble.
    pub fn standing(&self, id: ServerId) -> Standing {
        let guests = (self.guests - self.standbys) as i64;
        match id.0 - self.servers as i64 {
            ..=0 => Standing::Member,
            number if number <= guests || number > self.guests as i64 => Standing::Guest,
            _ => Standing::Standby,
        }
    }

    /// Returns the settings of one server.
    pub fn settings(&self, id: ServerId) -> Settings {
        let (tick, standing) = (self.tick_ms(), self.standing(id));
        let ensemble = if self.is_founder(id) { self.ensemble() } else { self.ensemble_of(self.servers) };

        let (ensemble, source) = match standing {
            Standing::Member | Standing::Guest => (ensemble, None),
            Standing::Standby => {
                // A standby knows the members of its source by negative ids.
                let source = Setup::voters(self.ids().map(|id| ServerId(-1 - id.0)));
                (self.standby_ensemble(), Some(source))
            }
        };

        let zab = zab::Settings {
            id,
            tick,
            init_limit_ticks: self.init_limit_ticks,
            sync_limit_ticks: self.sync_limit_ticks,
            leader_silence_max: self.leader_silence_max(tick),
            reconfig: self.reconfig,
            standalone_enabled: false,
            observer: false,
            standing: if source.is_some() { Standing::Member } else { standing },
            source,
            commit_log_count: self.commit_log_count,
            observer_bytes_max: self.observer_bytes_max,
            pinned_bytes_max: self.pinned_bytes_max,
            tail_bytes_max: usize::MAX,
            epoch_txns_max: self.epoch_txns_max,
            portion_txns: self.portion_txns,
            ensemble_id: None,
        };

        let clients = ClientSettings {
            multi_read: Default::default(),
            touch_every: Millis(tick.0 / 2),
            session_wait: Millis(10_000),
            pending_max: 1_000,
            pending_high_watermark: 8 << 20,
            schemes: Schemes {
                super_digest: Some(Arc::new(User::Super.id().to_owned())),
                ..Schemes::default()
            },
            sasl: None,
            acl_check: AclCheck::Enforced,
            tenants: Switch::Off,
        };

        Settings {
            zab,
            ensemble,
            timeouts: TimeoutLimits {
                min: Millis(tick.0 * 2),
                max: Millis((tick.0 * 20).max(self.session_timeout.0 / 1_000)),
            },
            local_sessions: self.local_sessions,
            read_only: self.read_only,
            clients,
            ttl_nodes: self.ttl_nodes,
            quotas: self.quotas,
            snapshots: SnapshotPolicy { txns: self.snapshot_every, bytes: None },
            reaping: self.reaping,
            txn_bytes_max: 2 << 20,
            diff_per_mille: self.diff_per_mille,
            keeps_connections: Switch::On,
            leader_serves: Switch::On,
            closes_root: Switch::Off,
            memory: MemoryPolicy::default(),
            keeper: self.has_keeper.then_some(KeeperSettings { request_bytes_max: 1 << 20 }),
        }
    }

    /// Returns the timing of session expiry, on a server with this interval between ticks.
    pub fn expiry_timing(&self, check_interval: Micros) -> ExpiryTiming {
        let timeout = Millis(self.session_timeout.0 / 1_000);
        ExpiryTiming { timeout, tick: self.tick_ms(), check_interval: Millis(check_interval.0 / 1_000) }
    }

    /// Returns the line of one server, as a participant.
    pub fn line(id: ServerId) -> String {
        format!("server.{id}=s{id}:2888:3888:participant;s{id}:2181")
    }

    /// Returns the membership of these voters.
    fn voters(ids: impl Iterator<Item = ServerId>) -> EnsembleConfig {
        EnsembleConfig::parse(&ids.map(Setup::line).collect::<Vec<String>>().join("\n"))
            .expect("the lines are valid")
    }

    pub fn standby_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        let end = self.servers + self.guests;
        (end - self.standbys..end).map(Slot)
    }

    /// Returns the membership that the standbys have after their promotion.
    pub fn standby_ensemble(&self) -> EnsembleConfig {
        Setup::voters(self.standby_slots().map(|slot| ServerId(slot.0 as i64 + 1)))
    }

    /// Returns whether a server is a member from the start, so that its empty disk votes.
    pub fn is_founder(&self, id: ServerId) -> bool {
        id.0 <= self.founders as i64
    }

    /// Returns whether other servers must still join.
    pub fn growth(&self) -> Growth {
        if self.founders < self.servers { Growth::Wanted } else { Growth::Done }
    }

    /// Returns the membership with which the founders start. The other servers are configured with the final one.
    pub fn ensemble(&self) -> EnsembleConfig {
        self.ensemble_of(self.founders)
    }

    fn ensemble_of(&self, count: usize) -> EnsembleConfig {
        let has_vote = |id: &ServerId| id.0 <= (self.servers - self.observers) as i64;
        let line = |id| match has_vote(&id) {
            true => Setup::line(id),
            false => Setup::line(id).replace("participant", "observer"),
        };
        let lines: Vec<String> = self.ids().take(count).map(line).collect();
        EnsembleConfig::parse(&lines.join("\n")).expect("the lines are valid")
    }

    /// Returns `tickTime` in ms.
    pub fn tick_ms(&self) -> Millis {
        Millis(self.tick.0 / 1_000)
    }
}
