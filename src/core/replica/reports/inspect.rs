//! `ReplicaStatus`: a copy of a replica's state for metrics, the admin port and tests.
//!
//! See also: the names of the metrics (`quorate-server`).

use super::namespace_stats::Namespaces;
use crate::replica::limits::memory::{MemoryPolicy, MemoryStatus, tree_bytes};
use crate::replica::machine::Replica;
use crate::replica::membership::MembershipSource;
use crate::replica::roles::role::ServingRole;
use crate::tree::Tree;
use quorate_base::memory::tree_limit_bytes;
use quorate_base::{DiskSpace, EnsembleConfig, Epochs, Millis, SessionId, Zxid};
use quorate_zab::WriteRoom;
use quorate_zab::{ServerState, ZabStatus};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Election and replication.
    pub zab: ZabStatus,
    /// Whether this server has no leader and serves read-only clients.
    pub is_read_only: bool,
    /// Whether this server keeps its clients while their writes wait for a leader.
    pub is_paused: bool,
    /// The effective membership.
    pub ensemble: EnsembleConfig,
    pub membership_source: MembershipSource,
    /// A membership that is proposed but not committed.
    pub ensemble_proposed: Option<EnsembleConfig>,
    /// The last txn in the tree that is known to be committed.
    pub zxid: Zxid,
    /// Time of the last txn in the tree; `None` if there was none after the snapshot.
    pub last_txn_ms: Option<i64>,
    /// The zxid in replies to clients: `zxid`, or the start of the epoch that this server leads, or the last txn in the
    /// tree for read-only clients.
    pub last_processed: Zxid,
    /// Digest of the tree.
    pub digest: u64,
    /// Number of txns after which the tree did not have the expected digest.
    pub digest_mismatch_count: u64,
    /// The first txn since which no digest has agreed with the tree.
    pub mismatch_since: Option<Zxid>,
    /// Number of nodes, including the root.
    pub node_count: usize,
    /// Bytes of all paths and data.
    pub size_bytes: u64,
    pub ephemeral_count: usize,
    /// Number of data watches. Several watches of one connection on the same path count once.
    pub watch_count: usize,
    /// Number of global sessions.
    pub session_count: usize,
    /// Number of local sessions of this server.
    pub local_session_count: usize,
    /// Number of this server's clients that have a session or have requested one.
    pub client_count: usize,
    /// Number of client requests that are queued in the event loop.
    pub request_count: usize,
    /// Number of writes that are proposed or forwarded, but not applied.
    pub outstanding_count: usize,
    /// Free space of this server's disk.
    pub disk_space: DiskSpace,
    /// The writes that this server accepts, by the free space of a quorum.
    pub disk_room: WriteRoom,
    /// Whether this server refuses all clients, since its disk is full and a quorum has space.
    pub is_sending_clients_away: bool,
    pub memory: MemoryStatus,
    /// Writes by top-level node since the start.
    pub written: Namespaces,
}

/// The values that change with nearly every step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSummary {
    pub status: ServerState,
    pub epochs: Epochs,
    /// The last txn in the tree.
    pub zxid: Zxid,
    /// Digest of the tree.
    pub digest: u64,
}

impl Replica {
    /// Returns the values that change with nearly every step. Cheap enough to be called after each.
    pub fn summary(&self) -> ReplicaSummary {
        let (zxid, digest) = self.committed_tree(|tree| (tree.zxid(), tree.digest()));
        ReplicaSummary { status: self.zab.status(), epochs: self.zab.epochs(), zxid, digest }
    }

    /// Returns the last zxid that is known to be committed.
    pub fn committed(&self) -> Zxid {
        self.zab.committed()
    }

    /// Returns the current state. The cost grows with the number of sessions, whose requests and nodes are counted.
    pub fn inspect(&self) -> ReplicaStatus {
        let outstanding_count = match &self.role {
            ServingRole::Idle => 0,
            ServingRole::Leading(leading) => leading.outstanding_count(),
            ServingRole::Learning(learning) => learning.outstanding_count(),
        };
        let growth =
            if let ServingRole::Leading(leading) = &self.role { Some(&leading.growth) } else { None };
        let MemoryPolicy { limit_bytes, high_bytes, refuses_growth } = self.settings.memory;
        let watch_count = self.service.watches.data_count();
        let (zxid, digest) = self.committed_tree(|tree| (tree.zxid(), tree.digest()));

        self.service.tree.read(|tree| ReplicaStatus {
            zab: self.zab.inspect(),
            is_read_only: self.is_read_only(),
            is_paused: self.is_paused(),
            ensemble: self.zab.ensemble().clone(),
            membership_source: self.membership_source(),
            ensemble_proposed: self.zab.ensemble_proposed().cloned(),
            zxid,
            last_txn_ms: tree.last_txn_ms(),
            last_processed: tree.last_processed(),
            digest,
            digest_mismatch_count: tree.differing_digest_count(),
            mismatch_since: tree.mismatch_since().filter(|zxid| !self.zab.digest_rule().is_overruled(*zxid)),
            node_count: tree.node_count(),
            size_bytes: tree.size_bytes(),
            ephemeral_count: tree.ephemeral_owners().map(|(_, count)| count).sum(),
            watch_count,
            session_count: tree.sessions().len(),
            local_session_count: self.locals.count(),
            client_count: self.clients.count(),
            request_count: self.clients.pending_count(),
            outstanding_count,
            disk_space: self.disk_space(),
            disk_room: self.disk_room(),
            is_sending_clients_away: self.is_sending_clients_away(),
            memory: MemoryStatus {
                tree_bytes: tree_bytes(tree),
                tree_limit_bytes: limit_bytes.into_iter().chain(high_bytes).min().map(tree_limit_bytes),
                is_growth_refused: growth.is_some_and(|growth| growth.is_reached(tree)),
                lacks_limit: refuses_growth && limit_bytes.is_none(),
            },
            written: self.written.clone(),
        })
    }

    /// Returns the live sessions by their expiry, or `None` if the leader's clock decides.
    pub fn expiries(&self) -> Option<Vec<(Millis, Vec<SessionId>)>> {
        let ServingRole::Leading(leading) = &self.role else { return None };
        let expiries = leading.tracker.expiries();
        Some(expiries.map(|(at, sessions)| (at, sessions.iter().copied().collect())).collect())
    }

    /// Returns the global sessions that are not closing; empty unless this server tracks their expiry.
    pub fn live_sessions(&self) -> Vec<SessionId> {
        let sessions: Vec<SessionId> =
            self.service.tree.read(|tree: &Tree| tree.sessions().keys().copied().collect());
        match &self.role {
            ServingRole::Leading(leading) => {
                sessions.into_iter().filter(|session| leading.tracker.is_alive(*session)).collect()
            }
            ServingRole::Idle | ServingRole::Learning(_) => Vec::new(),
        }
    }
}
