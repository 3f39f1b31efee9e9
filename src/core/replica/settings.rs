//! Settings of a replica, and the errors of its start.
//!
//! See also: the text of a `zoo.cfg` and its defaults (`config`).
//!
//! Invariants:
//! * only the settings in [`RuntimeSettings`] and [`MemorySettings`] change while a server runs.

use super::ClientSettings;
use super::keeper::KeeperSettings;
use super::limits::memory::MemoryPolicy;
use super::prepare::{Rules, Switch};
use super::snapshot_scheduler::SnapshotPolicy;
use crate::session::{SessionMode, TimeoutLimits};
use quorate_base::ensemble_config::EnsembleConfigError;
use quorate_base::{EnsembleConfig, Millis, Zxid};
use quorate_zab as zab;

#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Settings of election and replication.
    pub zab: zab::Settings,
    /// The membership of the configuration files, unless a newer one is on disk. Empty for a standalone server.
    pub ensemble: EnsembleConfig,
    /// The range of negotiable session timeouts.
    pub timeouts: TimeoutLimits,
    /// `localSessionsEnabled` and `localSessionsUpgradingEnabled`; ignored by a standalone server.
    pub local_sessions: SessionMode,
    /// `readonlymode.enabled`: whether this server serves read-only clients while it has no leader. Their sessions are
    /// local, so this requires `local_sessions`, too.
    pub read_only: Switch,
    /// `quorate.keepConnections`: whether clients stay connected while this server changes its leader.
    pub keeps_connections: Switch,
    /// `leaderServes`: whether this server has clients while it leads an ensemble.
    pub leader_serves: Switch,
    /// `quorate.closeRoot`: whether the first txn of a new tree closes its root.
    pub closes_root: Switch,
    pub clients: ClientSettings,
    /// `extendedTypesEnabled`: whether nodes may have a time to live.
    pub ttl_nodes: Switch,
    /// `enforceQuota`: whether writes beyond the hard limit of a quota are refused, and those beyond a soft limit
    /// logged.
    pub quotas: Switch,
    /// `None` unless this server has the extensions of ClickHouse Keeper.
    pub keeper: Option<KeeperSettings>,
    pub snapshots: SnapshotPolicy,
    pub memory: MemoryPolicy,
    pub reaping: Reaping,
    /// `jute.maxbuffer` and `jute.maxbuffer.extrasize` together: a longer txn is refused, since no ZooKeeper with the
    /// same settings would read it. ZooKeeper: 2 MiB.
    pub txn_bytes_max: u32,
    /// `snapshotSizeFactor`, in thousandths: a learner that lacks at most this share of a snapshot in txns gets those
    /// instead of the tree. ZooKeeper: 330.
    pub diff_per_mille: u64,
}

/// Settings for the deletion of empty containers and expired TTL nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reaping {
    /// `znode.container.checkIntervalMs`: interval of the search for such nodes. ZooKeeper: 60 s.
    pub every: Millis,
    /// `znode.container.maxPerMinute`: maximum number of deletions per minute, evenly spread. ZooKeeper: 10,000.
    pub per_minute_max: u32,
    /// `znode.container.maxNeverUsedIntervalMs`: age at which a container is deleted that never had a child; `None` for
    /// never, as in ZooKeeper 3.9.
    pub unused_after: Option<Millis>,
}

/// Settings that change while a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeSettings {
    /// The range of negotiable session timeouts. Existing sessions keep theirs.
    pub timeouts: TimeoutLimits,
    pub snapshots: SnapshotPolicy,
}

/// Settings that follow the memory limit of the process, which may change while a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySettings {
    pub policy: MemoryPolicy,
    /// See [`zab::Settings::pinned_bytes_max`].
    pub pinned_bytes_max: usize,
    /// See [`zab::Settings::tail_bytes_max`].
    pub tail_bytes_max: usize,
}

impl Settings {
    /// Returns the settings that requests are checked against.
    pub(super) fn rules(&self) -> Rules {
        Rules {
            schemes: self.clients.schemes.clone(),
            acl_check: self.clients.acl_check,
            ttl_nodes: self.ttl_nodes,
            quotas: self.quotas,
            tenants: self.clients.tenants,
            keeper: self.keeper,
            // The rest is for the header and the digest of that txn.
            ephemeral_list_bytes_max: (self.txn_bytes_max as usize).saturating_sub(128),
        }
    }

    /// Returns how many bytes of txns are retained for learners that lag, given the size of a snapshot.
    pub(super) fn diff_bytes(&self, snapshot_bytes: u64) -> u64 {
        snapshot_bytes / 1_000 * self.diff_per_mille
    }
}

/// Why a server cannot start with the data on its disk.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The log lacks txns of the snapshot.
    #[error("txns are missing: the snapshot has txns up to {reaches}, but the log ends at {last}")]
    LogTooShort {
        /// The last txn that the snapshot may contain, at least in part.
        reaches: Zxid,
        /// The last txn of the log.
        last: Zxid,
    },
    /// A stored membership cannot be parsed.
    #[error("invalid stored membership: {0}")]
    Ensemble(#[from] EnsembleConfigError),
}
