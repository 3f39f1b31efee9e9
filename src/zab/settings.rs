//! The protocol's initial input: settings, and the state recovered from disk.
//!
//! Invariants:
//! * settings do not change while a server runs.
//!
//! See also: the text of a `zoo.cfg` and its defaults (`config`), reading the disk (`storage`).

use bytes::Bytes;

use super::membership::Reconfig;
use quorate_base::{DiskState, EnsembleConfig, Epochs, Millis, ServerId, SourceRecord, Zxid};

/// Default memory limit for txns kept for joining learners, in bytes: enough for the seconds that sending most trees
/// takes, even under heavy load.
pub const PINNED_BYTES_MAX: usize = 64 << 20;
/// Default number of txns that one step delivers. Applying a txn takes about two microseconds.
pub const PORTION_TXNS: usize = 2_048;
/// Maximum interval of the pings to Quorate learners.
pub const PING_INTERVAL_MAX: Millis = Millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub id: ServerId,
    pub tick: Millis,
    /// `initLimit`: ticks within which a learner must connect and sync.
    pub init_limit_ticks: u64,
    /// `syncLimit`: ticks of silence after which a peer counts as lost.
    pub sync_limit_ticks: u64,
    /// Silence after which a follower leaves its leader, if both run Quorate. It may be below a tick, since such a leader
    /// pings at least every [`PING_INTERVAL_MAX`].
    pub leader_silence_max: Millis,
    /// Whether memberships may change while the ensemble runs.
    pub reconfig: Reconfig,
    /// `standaloneEnabled`: whether a membership with a single server runs without a quorum protocol.
    pub standalone_enabled: bool,
    /// `peerType=observer`. Used only if no membership contains this server.
    pub observer: bool,
    /// This server's relationship to the ensemble that it replicates from.
    pub standing: Standing,
    /// `quorate.follow`: the addresses of an ensemble of which this member is a standby until its promotion.
    pub source: Option<EnsembleConfig>,
    /// `commitLogCount`: minimum number of committed txns kept in memory for learners. Default 500.
    pub commit_log_count: usize,
    /// If `observerMasterPort` is set, followers serve observers, and this is the maximum size of the txns queued for
    /// one observer, in bytes. `None` if it is not set.
    pub observer_bytes_max: Option<usize>,
    /// Memory limit for txns kept for joining learners, in bytes. Older txns are read from the log. It also
    /// limits the txns that are delivered before they are durable here. Default [`PINNED_BYTES_MAX`].
    pub pinned_bytes_max: usize,
    /// Size of the txns in memory above which fewer than `commit_log_count` are kept, in bytes. It also limits the txns
    /// that a follower keeps for a joining observer.
    pub tail_bytes_max: usize,
    /// Maximum number of txns in an epoch. After them, the leader steps down, so that the ensemble continues in a new
    /// epoch. At most [`Zxid::LAST_COUNTER`], the value of every real server.
    pub epoch_txns_max: u32,
    /// Maximum number of txns that one step delivers. Default [`PORTION_TXNS`].
    pub portion_txns: usize,
    /// The identity of the ensemble; `None` if this server knows none.
    pub ensemble_id: Option<String>,
}

impl Settings {
    /// The settings of a standalone server, which has no learners.
    pub fn standalone(tick: Millis, reconfig: Reconfig) -> Settings {
        Settings {
            id: ServerId(1), // the server id in session ids of a standalone ZooKeeper
            tick,
            init_limit_ticks: 1,
            sync_limit_ticks: 1,
            leader_silence_max: tick,
            reconfig,
            standalone_enabled: true,
            observer: false,
            standing: Standing::Member,
            source: None,
            commit_log_count: 0,
            observer_bytes_max: None,
            pinned_bytes_max: 0,
            tail_bytes_max: usize::MAX,
            epoch_txns_max: Zxid::LAST_COUNTER,
            portion_txns: PORTION_TXNS,
            ensemble_id: None,
        }
    }

    /// Interval of the pings to Quorate learners.
    pub(super) fn ping_interval(&self) -> Millis {
        Millis((self.tick.0 / 4).max(1)).min(PING_INTERVAL_MAX)
    }

    /// Size of the txns that stay in memory for guests with a small tree: by default 2 MB, or about 15,000
    /// small txns.
    pub fn recent_txn_bytes(&self) -> usize {
        self.commit_log_count.saturating_mul(4 << 10)
    }

    /// Size of the txns that stay in memory at rest. An observer master may get the guests of another one at any time.
    pub(super) fn txn_bytes_at_rest(&self) -> usize {
        self.recent_txn_bytes() / if self.observer_bytes_max.is_some() { 1 } else { 8 }
    }

    /// Whether a server with this membership runs without a quorum protocol.
    pub(super) fn is_alone(&self, ensemble: &EnsembleConfig) -> bool {
        ensemble.members.len() <= 1 && self.standalone_enabled || ensemble.members.is_empty()
    }
}

/// A server's relationship to the ensemble that it replicates from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A member, with or without a vote.
    Member,
    /// A guest: no membership contains it, it has no vote, and any member may be its source.
    Guest,
    /// A standby: it follows the leader of another ensemble, which may be of Apache ZooKeeper, and must not affect it.
    /// The protocol gives this standing to a member with a [`Settings::source`].
    Standby,
}

/// The part of the recovered state that the protocol needs.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ZabRecovered {
    pub epochs: Epochs,
    pub state: DiskState,
    /// The last txn that a damaged disk is known to have had.
    pub reached: Zxid,
    /// The last txn that an earlier run is known to have applied; 0 for none.
    pub last_applied: Zxid,
    /// The version of a membership that this server has stored, and can no longer read.
    pub lost_membership: Option<Zxid>,
    /// The zxid of the recovered snapshot; 0 for an empty tree.
    pub snapshot_zxid: Zxid,
    /// Every txn after the snapshot.
    pub txns: Vec<(Zxid, Bytes)>,
    pub source: Option<SourceRecord>,
}
