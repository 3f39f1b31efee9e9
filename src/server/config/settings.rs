//! The validated settings, with their units.
//!
//! Invariants:
//! * a setting of Apache ZooKeeper 3.9.5 has the same default here.
//!
//! See also: defaults (`base::settings`), validating text (`validate`).

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::security::SecuritySettings;
use crate::startup::memory_limit::MemoryLimits;
use quorate_base::{Address, Compression, DigestAlgorithm, EnsembleConfig, Millis, ServerId};
use quorate_core::replica::MultiReadLimits;
use quorate_storage::Retention;

/// The settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The static file as given on the command line. The dynamic files are in the same directory.
    pub file: PathBuf,
    /// `dataDir`: `myid`, snapshots and epochs.
    pub data_dir: PathBuf,
    /// `dataLogDir`: the txn log. Default `dataDir`.
    pub data_log_dir: PathBuf,
    /// `tickTime`: the unit of the limits. At least 1.
    pub tick: Millis,
    /// `minSessionTimeout`. Default two ticks.
    pub session_timeout_min: Millis,
    /// `maxSessionTimeout`. Default twenty ticks; never below the minimum.
    pub session_timeout_max: Millis,
    /// `clientPort` and `clientPortAddress`; `None` opens no client port.
    pub client: Option<ListenAddress>,
    /// Limits on client connections.
    pub connections: ConnectionSettings,
    /// Standalone, or a member of an ensemble.
    pub mode: ServerMode,
    /// The ensemble that this server is a guest of; `None` for a member and for a standalone server.
    pub guest: Option<GuestSettings>,
    /// `quorate.follow`: the ensemble of which this server is a standby until its promotion, with the quorum ports
    /// only.
    pub source: Option<EnsembleConfig>,
    /// `quorate.follow.clients`: the client ports of the ensemble that this server follows or has followed.
    pub source_clients: Vec<Address>,
    /// `quorate.follow.allowWeakerAuth`: whether a standby may serve clients that its source would refuse.
    pub allows_weaker_auth: bool,
    /// Txn log, snapshots and purge.
    pub storage: StorageSettings,
    /// Authentication, and who may bypass ACLs.
    pub access: AuthSettings,
    /// TLS and SASL.
    pub security: SecuritySettings,
    /// Reconfig, quotas, and the removal of containers and TTL nodes.
    pub changes: WriteSettings,
    /// Local sessions and read-only mode.
    pub serving: SessionSettings,
    /// `4lw.commands.whitelist`: the enabled four-letter words.
    pub words: FourLetterWords,
    /// The admin port; `None` if it is switched off.
    pub admin: Option<AdminSettings>,
    /// The port of `/metrics`; `None` unless `metricsProvider.className` names the Prometheus provider.
    pub metrics: Option<ListenAddress>,
    /// The identity of ensemble and disk; `None` disables the check, as in ZooKeeper.
    pub identity: Option<IdentityFiles>,
    /// Format and level of the server's own log.
    pub log: LogSettings,
    /// The file of the audit log; `None` for standard error.
    pub audit_file: Option<AuditFileSettings>,
    /// `quorate.reloadOnChange`: whether the static file is reloaded when it changes, as on SIGHUP.
    pub reload_on_change: bool,
    /// `quorate.autoReconfig`: the pods that the membership follows. Default `None`.
    pub pods: Option<super::Pods>,
    /// `quorate.startupWaitInMs`: how long the startup probe fails while this member is not in sync.
    pub startup_wait: Millis,
    /// The limits of the process when the configuration was loaded.
    pub memory_limits: MemoryLimits,
    /// `quorate.refuseGrowth`: whether a leader refuses to enlarge a tree that is at its memory limit.
    pub refuses_growth: bool,
}

/// The ensemble of a guest: a server that serves clients and that no membership contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestSettings {
    /// `quorate.guestOf`: client ports of the ensemble, to which clients are proxied while this server is not in sync.
    pub ensemble: Vec<Address>,
    /// Whether those ports expect TLS: they are written as `tls://HOST:PORT`.
    pub has_tls: bool,
    /// `quorate.guestMemoryInMb`: memory above which this server drops its data, and only proxies its clients. Default
    /// 90 % of the control group's limit.
    pub memory_bytes: Option<u64>,
    /// `quorate.guestWaitInMs`: how long the startup probe fails while this server is not in sync.
    pub wait: Millis,
}

/// A port to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// A host name, or an address without brackets, optionally with a scope (`fe80::1%eth0`); `None` for all addresses.
    pub host: Option<String>,
    /// The port; 0 lets the system choose one.
    pub port: u16,
}

/// Limits on client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// `maxClientCnxns`: connections from one address. 0 or less for no limit.
    pub per_address_max: u32,
    /// `maxCnxns`: connections in all. 0 for no limit.
    pub total_max: u32,
    /// `clientPortListenBacklog`: the socket's listen backlog. Default -1; 0 and less mean 4096.
    pub backlog: i32,
    /// `jute.maxbuffer`: the maximum size of a client's request, in bytes.
    pub frame_bytes_max: u32,
    /// `nio.sessionlessCnxnTimeout`: time until a connection without a session is closed.
    pub sessionless_timeout: Millis,
    /// `quorate.clientOutstandingLimit`: outstanding requests of one client. At this limit the server stops reading
    /// from its connection. At least 1.
    pub client_requests_max: u32,
    /// `quorate.clientOutstandingInKb`: bytes of one client's outstanding requests and of their expected replies. At
    /// this limit the server stops reading from its connection. At least 1 KiB.
    pub client_bytes_enough: u64,
    /// Limits on the outstanding requests of all clients together.
    pub requests: RequestLimits,
    pub multi_read: MultiReadLimits,
    /// The rate limit on new sessions.
    pub throttle: ConnectionThrottle,
    /// `audit.enable`: whether write operations are written to the audit log.
    pub audit: bool,
    /// `clientTcpKeepAlive`: whether TCP keep-alive is enabled on client connections.
    pub keep_alive: bool,
    /// `leaderServes`: whether this server accepts clients while it is the leader.
    pub leader_serves: bool,
    /// `quorate.keepConnections`: whether clients stay connected through an election.
    pub keeps_connections: bool,
}

/// The rate limit on new sessions: a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionThrottle {
    /// `connection_throttle_tokens`: the bucket's capacity. 0 for no limit.
    pub tokens: u32,
    /// `connection_throttle_fill_time`: interval at which tokens are added.
    pub fill_time: Millis,
    /// `connection_throttle_fill_count`: tokens added in each interval.
    pub fill_count: u32,
    /// `connection_throttle_freeze_time`: interval at which the drop probability of new sessions is adjusted. `None`
    /// (-1, the default) disables random drops.
    pub freeze_time: Option<Millis>,
    /// `connection_throttle_drop_increase`: increase of the drop probability while the bucket is empty.
    pub drop_increase: Ratio,
    /// `connection_throttle_drop_decrease`: decrease of the drop probability while there are enough tokens.
    pub drop_decrease: Ratio,
    /// `connection_throttle_decrease_ratio`: the share of tokens in use up to which the drop probability decreases.
    pub decrease_ratio: Ratio,
    /// Tokens that each kind of session costs; `None` (`connection_throttle_weight_enabled=false`, the default) for one
    /// token each.
    pub weights: Option<SessionWeights>,
}

/// The cost of a session in tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWeights {
    /// `connection_throttle_global_session_weight`: a new global session.
    pub global: u32,
    /// `connection_throttle_renew_session_weight`: a session that a client resumes.
    pub renewed: u32,
    /// `connection_throttle_local_session_weight`: a new local session.
    pub local: u32,
}

/// A share from 0 to 1, stored in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ratio(pub u32);

/// Limits on the outstanding requests of all clients together. Reads that this server answers at once do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// `globalOutstandingLimit`: above this number of outstanding requests, the server stops reading from clients that
    /// have one of them. 0 for no limit.
    pub outstanding_max: u32,
    /// `request_throttle_max_requests`: at this number of outstanding requests, further ones are queued. 0 for no
    /// limit.
    pub throttle_max: u32,
    /// `request_throttle_stall_time`: interval at which queued requests are checked again.
    pub stall: Millis,
    /// `request_throttle_drop_stale`: whether the connection of a queued request that became stale is closed.
    pub drop_stale: bool,
    /// `request_stale_latency_check`: whether a request is stale once it was queued for a session timeout.
    pub stale_by_latency: bool,
    /// `request_stale_connection_check`: whether a request is stale once its client has disconnected.
    pub stale_by_connection: bool,
    /// `throttled_op_wait_time`: queueing time after which a request is answered with THROTTLEDOP. `None` (0, the
    /// default) for no limit.
    pub throttled_after: Option<Millis>,
    /// `largeRequestThreshold`: a request above this size in bytes is large. `None` (-1, the default): no request is.
    pub large_threshold: Option<u32>,
    /// `largeRequestMaxBytes`: total size of the outstanding large requests, in bytes. A connection whose request would
    /// exceed it is closed.
    pub large_bytes_max: u64,
}

/// Standalone, or a member of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerMode {
    /// A single server without quorum and election ports.
    Standalone,
    Ensemble(Box<MemberSettings>),
}

/// The settings of a member of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSettings {
    /// This server's id. It has a line in `members`, unless a stored membership replaces them.
    pub id: ServerId,
    /// The configured membership. A newer one that is stored on disk replaces it.
    pub members: EnsembleConfig,
    /// Whether this server is an observer, by its `server.N` line or by `peerType`.
    pub observer: bool,
    /// `initLimit`: ticks within which a learner must connect to the leader and sync with it. At least 1.
    pub init_limit_ticks: u32,
    /// `syncLimit`: ticks that a learner may be silent or behind. At least 1.
    pub sync_limit_ticks: u32,
    /// `quorate.leaderSilenceInMs`: how long a follower waits for a silent leader that runs Quorate. Default 2 s at most.
    pub leader_silence_max: Millis,
    /// `connectToLearnerMasterLimit`: ticks within which a learner must connect to its leader. Default `initLimit`.
    pub connect_limit_ticks: u32,
    /// `standaloneEnabled`: if true, a reconfig must leave at least two participants.
    pub standalone_enabled: bool,
    /// `quorumListenOnAllIPs`: whether the quorum and election ports listen on every address.
    pub listen_on_all: bool,
    /// Settings of the election port.
    pub election: ElectionPort,
    /// `commitLogCount`: committed txns kept in memory, from which a learner gets a DIFF. Default and minimum 500.
    pub commit_log_count: u32,
    /// `snapshotSizeFactor`: more than `commitLogCount` txns are kept while their size is below this share of a
    /// snapshot's size, and below 16 MiB. Above 1 means the default, below 0 means 0.
    pub snapshot_size_factor: Ratio,
    /// Settings for observers that sync from followers; `None` (no `observerMasterPort`, the default): they sync from
    /// the leader.
    pub observer_master: Option<ObserverMaster>,
}

/// Settings for observers that sync from followers instead of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObserverMaster {
    /// `observerMasterPort`: the port on which followers accept observers, from 1.
    pub port: u16,
    /// `observerMaster.sizeLimit`: bytes of txns queued for one observer. [`Config::observer_master`] gives the
    /// minimum.
    pub bytes_max: u32,
}

/// Settings of the election port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionPort {
    /// `electionPortBindRetry`: attempts to bind the port, 1 s apart. 0 for no limit.
    pub bind_tries: u32,
    /// `cnxTimeout`: timeout for connecting to a peer.
    pub connect_timeout: Millis,
    /// `quorumCnxnTimeoutMs`: timeout for a peer's initial message. Default `syncLimit` ticks.
    pub handshake_timeout: Millis,
    /// `tcpKeepAlive`: whether TCP keep-alive is enabled on election connections.
    pub keep_alive: bool,
}

/// When a server with an empty disk votes (`db.autocreate`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyDiskVote {
    /// Once every other voter has reported an empty disk, too, as in a new ensemble: the default.
    WithEmptyPeers,
    /// At once, as in ZooKeeper: `true`.
    Always,
    /// Not before a leader has filled the disk: `false`, and always with `quorate.ensembleIdFile`.
    Never,
}

/// Txn log, snapshots and purge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageSettings {
    /// `datadir.autocreate`: whether missing directories are created.
    pub create_directories: bool,
    /// `db.autocreate`: when a server with an empty disk votes.
    pub empty_disk_vote: EmptyDiskVote,
    /// `snapshot.trust.empty`: whether a log without any snapshot is accepted.
    pub trust_empty: bool,
    /// `snapshot.compression.method`: compression of new snapshots; all methods are readable. Default none.
    pub snapshot_compression: Compression,
    /// `jute.maxbuffer` plus `jute.maxbuffer.extrasize` (by default equal to it): maximum size of a txn that this
    /// server proposes, and of a record that it accepts from another server. At least 2 MiB whatever the settings:
    /// closing a session is a txn, too, and no client may make it impossible.
    pub txn_bytes_max: u32,
    /// `snapCount`: minimum number of txns between snapshots. At least 2.
    pub snapshot_every_txns: u32,
    /// `snapSizeLimitInKb`: a snapshot is also taken after this many bytes of txns. `None` (0 or less) for no such
    /// limit.
    pub snapshot_every_bytes: Option<u64>,
    /// `preAllocSize`: step by which a log file is preallocated.
    pub preallocate_bytes: u64,
    /// `txnLogSizeLimitInKb`: size above which a new log file is started. `None` (0 or less, the default) for no limit.
    pub log_bytes_max: Option<u64>,
    /// `quorate.diskReserveInKb`: disk space reserved for accepted writes, at most an eighth of the file system. 0 for
    /// none.
    pub reserve_bytes: u64,
    /// `quorate.dataDirLimitInKb`: the space that `dataDir` may take. `None` (0, the default) for no limit.
    pub data_dir_bytes_max: Option<u64>,
    /// `quorate.dataLogDirLimitInKb`: the same for `dataLogDir`.
    pub log_dir_bytes_max: Option<u64>,
    /// `forceSync`: whether writes are fsynced before they are acknowledged.
    pub force_sync: bool,
    /// `fsync.warningthresholdms`: an fsync that takes at least this long is logged. 0 or less logs all of them.
    pub sync_warning: Millis,
    /// `autopurge.purgeInterval`: interval between purges of old files. `None` (0 or less, the default) disables them.
    pub purge_interval: Option<Millis>,
    /// `autopurge.snapRetainCount`: snapshots that a purge keeps. Default and minimum 3.
    pub snapshots_kept: u32,
    /// The history that a purge keeps beyond those snapshots.
    pub history: HistorySettings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySettings {
    /// `quorate.historyTime`: how far back the tree can be built after a purge. `None` (0) keeps nothing more.
    pub time: Option<Millis>,
    /// Whether that time differs from the default, a day.
    pub is_custom: bool,
    /// `quorate.historySizeInMb`: maximum size of the files that are kept only for that.
    pub bytes_max: u64,
}

impl HistorySettings {
    /// Returns what a purge keeps at this time, in ms since 1970.
    pub fn retention(&self, now_ms: i64) -> Option<Retention> {
        let since_ms = now_ms.saturating_sub_unsigned(self.time?.0);
        Some(Retention { since_ms, bytes_max: self.bytes_max, is_custom: self.is_custom })
    }
}

/// Authentication, and who may bypass ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// `skipACL=yes`: whether ACL checks are disabled.
    pub skip_acl: bool,
    /// `DigestAuthenticationProvider.enabled`: whether the scheme `digest` is enabled.
    pub digest_enabled: bool,
    /// `DigestAuthenticationProvider.digestAlg`: the hash in the ids of the scheme `digest`.
    pub digest_algorithm: DigestAlgorithm,
    /// `DigestAuthenticationProvider.superDigest`: the superuser's digest, as `super:<hash>`; `None` for no superuser.
    pub super_digest: Option<String>,
    /// `ensembleAuthName`: comma-separated names that clients may present with the scheme `ensemble`; a client with any
    /// other name is disconnected. Empty if only an `authProvider.N` enables the scheme: every name is accepted. `None`
    /// (the default): the scheme does not exist.
    pub ensemble_names: Option<Vec<String>>,
    /// `enforce.auth.schemes`, if `enforce.auth.enabled` is true: comma-separated schemes. A client must authenticate
    /// with one of them before its first request. Default none.
    pub required_schemes: Vec<String>,
    /// `quorate.superPasswordFile`: a file whose first line is the password of the user `super`; `None` for none.
    pub super_password_file: Option<PathBuf>,
    /// `quorate.tenants`: whether the fences of tenants are enforced.
    pub tenants: bool,
    /// `quorate.closeRoot`: whether the first txn of a new tree closes its root.
    pub closes_root: bool,
}

/// Reconfig, quotas, and the removal of containers and TTL nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteSettings {
    /// `reconfigEnabled`: whether clients may change the membership.
    pub reconfig_enabled: bool,
    /// `extendedTypesEnabled`: whether clients may create TTL nodes.
    pub ttl_nodes: bool,
    /// `quorate.clickhouse`: whether ClickHouse gets the extensions of its Keeper.
    pub clickhouse: bool,
    /// `enforceQuota`: whether writes beyond a quota's hard limit are refused.
    pub enforce_quota: bool,
    /// `znode.container.checkIntervalMs`: interval between checks for empty containers and expired TTL nodes.
    pub reap_every: Millis,
    /// `znode.container.maxPerMinute`: maximum number of such nodes deleted in a minute. At least 1.
    pub reap_per_minute_max: u32,
    /// `znode.container.maxNeverUsedIntervalMs`: age at which a container that never had a child is deleted. `None` (0,
    /// the default) for never.
    pub reap_unused_after: Option<Millis>,
}

/// Local sessions and read-only mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSettings {
    /// `localSessionsEnabled`: whether new sessions are local, known only to the server that opened them.
    pub local_sessions: bool,
    /// `localSessionsUpgradingEnabled`: whether a local session becomes a global one when it creates an ephemeral node.
    pub upgrade_local_sessions: bool,
    /// `readonlymode.enabled`: whether read-only clients are served while there is no leader.
    pub read_only: bool,
}

/// The enabled four-letter words. `srvr` is always enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FourLetterWords {
    /// `*`: every word.
    All,
    /// These words, and `srvr`.
    Only(BTreeSet<String>),
}

/// The admin port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminSettings {
    /// `admin.serverAddress` and `admin.serverPort`. Default all addresses, 8080.
    pub listen: ListenAddress,
    /// `quorate.adminTokenFile`: a file whose first line is the bearer token. `None`: the server writes one at each
    /// start.
    pub token_file: Option<PathBuf>,
    /// `admin.commandURL`: path prefix of ZooKeeper's commands, with a leading and without a trailing slash.
    pub command_url: String,
    /// `admin.idleTimeout`: timeout for receiving a request's head, and again for its body. `None` (0): only the
    /// connection's maximum lifetime applies.
    pub idle_timeout: Option<Millis>,
    /// `admin.snapshot.enabled`: whether the command `snapshot` is enabled.
    pub snapshot_enabled: bool,
    /// `admin.restore.enabled`: whether the command `restore` is enabled.
    pub restore_enabled: bool,
    /// `admin.rateLimiterIntervalInMS`: minimum time between two `snapshot` commands, and between two `restore`
    /// commands.
    pub copy_interval: Millis,
}

/// Files that identify the ensemble, and the disks that may join it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityFiles {
    /// `quorate.ensembleIdFile`: its first line is the ensemble's id.
    pub ensemble_id: PathBuf,
    /// `quorate.bootstrapTokenFile`: a token, then the comma-separated ids of the servers that may vote with an empty
    /// disk. `None`, or a missing file: no server may.
    pub bootstrap_token: Option<PathBuf>,
    /// `quorate.retiredFile`: disks that must not rejoin, one per line: an incarnation, or `id=N` for any disk of that
    /// server. `None`, or a missing file: no disk is retired.
    pub retired: Option<PathBuf>,
    /// `quorate.restore`: the backup with which a server begins that may vote with an empty disk. `None`: with the
    /// empty tree.
    pub restore: Option<String>,
    /// `quorate.temporaryLog`: accept an empty `dataLogDir` at every start, and the loss of its txns. Default false: a
    /// server whose log is missing has no vote until it is in sync.
    pub has_temporary_log: bool,
}

/// Format and level of the server's own log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// `quorate.log.format`: `text` or `json`.
    pub format: LogFormat,
    /// `quorate.log.level`: `error`, `warn`, `info`, `debug` or `trace`.
    pub level: &'static str,
}

/// The rotated file of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditFileSettings {
    /// `audit.file`, resolved against `dataDir`.
    pub path: PathBuf,
    /// `audit.fileLimitInKb`: the limit for the file and its predecessors together.
    pub total_bytes_max: u64,
}

/// The form of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for human readers.
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Returns the settings for observers that sync from followers, or `None` if they sync from the leader. The queue
    /// limit is at least four txns of the maximum size.
    pub fn observer_master(&self) -> Option<ObserverMaster> {
        let ServerMode::Ensemble(mode) = &self.mode else { return None };
        let ObserverMaster { port, bytes_max } = mode.observer_master?;
        let bytes_max = bytes_max.max(self.storage.txn_bytes_max.saturating_mul(4));
        Some(ObserverMaster { port, bytes_max })
    }

    /// Returns this server's id, or `ServerId(0)` in standalone mode.
    pub fn id(&self) -> ServerId {
        match &self.mode {
            ServerMode::Standalone => ServerId(0),
            ServerMode::Ensemble(mode) => mode.id,
        }
    }
}

impl FourLetterWords {
    pub fn allow(&self, word: &str) -> bool {
        match self {
            FourLetterWords::All => true,
            FourLetterWords::Only(words) => word == "srvr" || words.contains(word),
        }
    }
}
