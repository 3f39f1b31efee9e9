//! The rows of the settings that take effect, besides those that each port with TLS has (`tls_keys`).
//!
//! A row names only the columns of [`Key`] in which it differs from a plain key: one that is parsed strictly, has no
//! default and no variable, and needs a restart. The comment of a row is its meaning in the manual.
//!
//! A key has a plausible minimum if a number that is meant in seconds or megabytes harms the service. Each is below the
//! values of real configurations and test suites. There is no plausible maximum: ClickHouse's guide has `initLimit=30000`,
//! and a widespread script for Kubernetes has `syncLimit=2000`.

use super::Domain::{self, Count, Number, Share};
use super::JavaParser::{Decimal, Flag, Int, Long, SecurityFlag};
use super::Key;
use super::Reload::{Live, LiveInPods, NewConnections};
use super::Variable::{Gated, LogLevel, Switch, Value};
use super::tls_keys::CLIENT_SWITCH;

/// Bitnami's switch for the metrics port.
pub const METRICS_SWITCH: &str = "ZOO_ENABLE_PROMETHEUS_METRICS";
/// The value of `metricsProvider.className` that opens the metrics port.
pub const PROMETHEUS_PROVIDER: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// One day in ms.
const DAY: i32 = 86_400_000;

/// Defines a constant for each row, and the list of them.
macro_rules! table {
    ($($(#[doc = $meaning:literal])* $key:ident = $name:literal $(.$column:ident $value:tt)*;)*) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub const $key: &Key = &Key::new($name, concat!($($meaning),*))$(.$column $value)*;
        )*

        /// All keys of this module.
        pub const ALL: &[&Key] = &[$($key),*];
    };
}

table! {
    // ZooKeeper's keys.
    FOUR_LETTER_WORDS = "4lw.commands.whitelist".default_note("only `srvr`").reload(LiveInPods)
        .variables(&[Value("ZOO_4LW_COMMANDS_WHITELIST")]).in_chart().in_confluent();
    ADMIN_COMMAND_URL = "admin.commandURL".default("/commands").in_confluent();
    ADMIN_ENABLE_SERVER = "admin.enableServer".default("true")
        .variables(&[Switch("ZOO_ENABLE_ADMIN_SERVER"), Switch("ZOO_ADMINSERVER_ENABLED")]).in_chart()
        .in_confluent();
    ADMIN_FORCE_HTTPS = "admin.forceHttps".parser(SecurityFlag).default("false").reload(NewConnections)
        .loosens(&["false"]);
    ADMIN_IDLE_TIMEOUT = "admin.idleTimeout".parser(Int).default("30000").unit("ms").in_confluent()
        .plausible_from(100);
    ADMIN_NEED_CLIENT_AUTH = "admin.needClientAuth".parser(SecurityFlag).default("false")
        .reload(NewConnections).loosens(&["false"]);
    ADMIN_PORT_UNIFICATION = "admin.portUnification".default("false").reload(NewConnections)
        .loosens(&["true"]);
    ADMIN_RATE_LIMITER_INTERVAL_IN_MS = "admin.rateLimiterIntervalInMS".parser(Decimal).default("300000")
        .unit("ms");
    ADMIN_RESTORE_ENABLED = "admin.restore.enabled".parser(Flag).default("true");
    ADMIN_SERVER_ADDRESS = "admin.serverAddress".default_note("every address")
        .variables(&[Value("ZOO_ADMIN_SERVER_ADDRESS")]).in_confluent();
    ADMIN_SERVER_PORT = "admin.serverPort".parser(Int).default("8080")
        .variables(&[Value("ZOO_ADMIN_SERVER_PORT_NUMBER")]).in_confluent();
    ADMIN_SNAPSHOT_ENABLED = "admin.snapshot.enabled".parser(Flag).default("true");
    ALLOW_SASL_FAILED_CLIENTS = "allowSaslFailedClients".default("false").loosens(&["true"])
        .accepts(Domain::Switch);
    AUDIT_ENABLE = "audit.enable".parser(Flag).default("false").reload(Live);
    // Not ZooKeeper's keys, although they lack Quorate's prefix. Users' files have these names.
    /// file for [the audit log](../operate/monitoring.md#the-audit-log). A relative path is below `dataDir`
    AUDIT_FILE = "audit.file".default_note("standard error");
    /// the space that this file and its nine predecessors may take together, in KiB; at least 1024
    AUDIT_FILE_LIMIT_IN_KB = "audit.fileLimitInKb".default("1048576").accepts(Number(1024, i32::MAX));
    AUTOPURGE_PURGE_INTERVAL = "autopurge.purgeInterval".default("0").reload(LiveInPods)
        .variables(&[Value("ZOO_AUTOPURGE_INTERVAL"), Value("ZOO_AUTOPURGE_PURGEINTERVAL")]).in_chart()
        .in_confluent();
    AUTOPURGE_SNAP_RETAIN_COUNT = "autopurge.snapRetainCount".default("3").reload(LiveInPods)
        .variables(&[Value("ZOO_AUTOPURGE_RETAIN_COUNT"), Value("ZOO_AUTOPURGE_SNAPRETAINCOUNT")]).in_chart()
        .in_confluent();
    CLIENT_CERT_RELOAD = "client.certReload".default("true").reload(NewConnections).accepts(Domain::Switch);
    CLIENT_PORT_UNIFICATION = "client.portUnification".default("false").reload(NewConnections)
        .loosens(&["true"]).in_confluent().accepts(Domain::Switch);
    CLIENT_PORT = "clientPort".variables(&[Value("ZOO_PORT"), Value("ZOO_PORT_NUMBER")]).in_confluent();
    CLIENT_PORT_ADDRESS = "clientPortAddress".default_note("every address").in_confluent();
    CLIENT_PORT_LISTEN_BACKLOG = "clientPortListenBacklog".default("-1").accepts(Number(i32::MIN, i32::MAX));
    CLIENT_TCP_KEEP_ALIVE = "clientTcpKeepAlive".parser(Flag).default("false");
    CNX_TIMEOUT = "cnxTimeout".default("5000").unit("ms").in_confluent().accepts(Number(1, DAY))
        .plausible_from(10);
    COMMIT_LOG_COUNT = "commitLogCount".parser(Decimal).default("500");
    CONNECTION_THROTTLE_DECREASE_RATIO = "connection_throttle_decrease_ratio"
        .guide_name("connectionDecreaseRatio").default("0").reload(Live).accepts(Share);
    CONNECTION_THROTTLE_DROP_DECREASE = "connection_throttle_drop_decrease"
        .guide_name("connectionDropDecrease").default("0.002").reload(Live).accepts(Share);
    CONNECTION_THROTTLE_DROP_INCREASE = "connection_throttle_drop_increase"
        .guide_name("connectionDropIncrease").default("0.02").reload(Live).accepts(Share);
    CONNECTION_THROTTLE_FILL_COUNT = "connection_throttle_fill_count".guide_name("connectionTokenFillCount")
        .parser(Int).default("1").reload(Live);
    CONNECTION_THROTTLE_FILL_TIME = "connection_throttle_fill_time".guide_name("connectionTokenFillTime")
        .parser(Int).default("1").unit("ms").reload(Live);
    CONNECTION_THROTTLE_FREEZE_TIME = "connection_throttle_freeze_time".guide_name("connectionFreezeTime")
        .parser(Int).default("-1").unit("ms").default_note("no random drops").reload(Live);
    CONNECTION_THROTTLE_GLOBAL_SESSION_WEIGHT = "connection_throttle_global_session_weight".parser(Int)
        .default("3");
    CONNECTION_THROTTLE_LOCAL_SESSION_WEIGHT = "connection_throttle_local_session_weight".parser(Int)
        .default("1");
    CONNECTION_THROTTLE_RENEW_SESSION_WEIGHT = "connection_throttle_renew_session_weight".parser(Int)
        .default("2");
    CONNECTION_THROTTLE_TOKENS = "connection_throttle_tokens".guide_name("connectionMaxTokens").parser(Int)
        .default("0").reload(Live);
    CONNECTION_THROTTLE_WEIGHT_ENABLED = "connection_throttle_weight_enabled".parser(Flag).default("false");
    CONNECT_TO_LEARNER_MASTER_LIMIT = "connectToLearnerMasterLimit".default("0").unit("ticks")
        .default_note("`initLimit`").accepts(Number(0, 1_000_000));
    DATA_DIR = "dataDir";
    DATADIR_AUTOCREATE = "datadir.autocreate".parser(Flag).default("true");
    DATA_LOG_DIR = "dataLogDir".default_note("`dataDir`");
    DB_AUTOCREATE = "db.autocreate".parser(Flag)
        .default_note("an empty disk votes once all other voters report an empty one");
    DIGEST_ALG = "DigestAuthenticationProvider.digestAlg".default("SHA1");
    DIGEST_ENABLED = "DigestAuthenticationProvider.enabled".parser(Flag).default("true").loosens(&["true"]);
    SUPER_DIGEST = "DigestAuthenticationProvider.superDigest".loosens(&["*"]);
    DYNAMIC_CONFIG_FILE = "dynamicConfigFile";
    ELECTION_ALG = "electionAlg".default("3").in_confluent();
    ELECTION_PORT_BIND_RETRY = "electionPortBindRetry".parser(Int).default("3");
    ENFORCE_AUTH_ENABLED = "enforce.auth.enabled".parser(SecurityFlag).default("false").loosens(&["false"])
        .accepts(Domain::Switch);
    ENFORCE_AUTH_SCHEMES = "enforce.auth.schemes";
    ENFORCE_QUOTA = "enforceQuota".parser(Flag).default("false");
    ENSEMBLE_AUTH_NAME = "ensembleAuthName";
    EXTENDED_TYPES_ENABLED = "extendedTypesEnabled".parser(Flag).default("false");
    FIPS_MODE = "fips-mode".parser(Flag).loosens(&["false"]).variables(&[Switch("ZOO_FIPS_MODE")]);
    FORCE_SYNC = "forceSync".default("yes").in_confluent();
    FSYNC_WARNING_THRESHOLD_MS = "fsync.warningthresholdms".parser(Long).default("1000").unit("ms")
        .reload(LiveInPods).in_confluent().unprefixed();
    GLOBAL_OUTSTANDING_LIMIT = "globalOutstandingLimit".parser(Int).default("1000").reload(LiveInPods)
        .in_confluent();
    GROUP = "group.";
    INIT_LIMIT = "initLimit".default("0").unit("ticks").default_note("a member must set it")
        .variables(&[Value("ZOO_INIT_LIMIT")]).in_chart().in_confluent();
    JAAS_FILE = "java.security.auth.login.config".unprefixed();
    JUTE_MAXBUFFER = "jute.maxbuffer".parser(Int).default("1048575").unit("bytes").in_confluent()
        .unprefixed().plausible_from(1000);
    JUTE_MAXBUFFER_EXTRASIZE = "jute.maxbuffer.extrasize".parser(Int).unit("bytes")
        .default_note("`jute.maxbuffer`").unprefixed();
    KERBEROS_REMOVE_HOST_FROM_PRINCIPAL = "kerberos.removeHostFromPrincipal".default("false")
        .accepts(Domain::Switch);
    KERBEROS_REMOVE_REALM_FROM_PRINCIPAL = "kerberos.removeRealmFromPrincipal".default("false")
        .accepts(Domain::Switch);
    LARGE_REQUEST_MAX_BYTES = "largeRequestMaxBytes".parser(Int).default("104857600").unit("bytes")
        .reload(Live).plausible_from(1000);
    LARGE_REQUEST_THRESHOLD = "largeRequestThreshold".parser(Int).default("-1").unit("bytes")
        .default_note("no request is large").reload(Live);
    LEADER_SERVES = "leaderServes".default("yes").in_confluent();
    LOCAL_SESSIONS_ENABLED = "localSessionsEnabled".default("false");
    LOCAL_SESSIONS_UPGRADING_ENABLED = "localSessionsUpgradingEnabled".default("false")
        .accepts(Domain::Switch);
    MAX_CLIENT_CNXNS = "maxClientCnxns".default("60").reload(LiveInPods)
        .variables(&[Value("ZOO_MAX_CLIENT_CNXNS")]).in_chart().in_confluent();
    MAX_CNXNS = "maxCnxns".parser(Int).default("0").reload(LiveInPods).variables(&[Value("ZOO_MAX_CNXNS")])
        .in_chart();
    MAX_SESSION_TIMEOUT = "maxSessionTimeout".default("-1").unit("ms").default_note("20 ticks")
        .reload(LiveInPods).variables(&[Value("ZOO_MAX_SESSION_TIMEOUT")]).in_chart().in_confluent()
        .accepts(Number(-1, i32::MAX)).plausible_from(1000);
    METRICS_CLASS_NAME = "metricsProvider.className";
    METRICS_HTTP_HOST = "metricsProvider.httpHost".default_note("every address");
    METRICS_HTTP_PORT = "metricsProvider.httpPort".default("7000")
        .variables(&[Gated { name: "ZOO_PROMETHEUS_METRICS_PORT_NUMBER", switch: METRICS_SWITCH }]);
    METRICS_HTTPS_PORT = "metricsProvider.httpsPort";
    METRICS_SSL_WANT_CLIENT_AUTH = "metricsProvider.ssl.want.client.auth".default("true");
    MIN_SESSION_TIMEOUT = "minSessionTimeout".default("-1").unit("ms").default_note("2 ticks")
        .reload(LiveInPods).in_confluent().accepts(Number(-1, i32::MAX)).plausible_from(100);
    MULTI_ADDRESS_ENABLED = "multiAddress.enabled".default_note("several addresses are accepted")
        .accepts(Domain::Switch);
    MULTI_READ_MAX_OPS = "multiRead.maxOps".parser(Int).default("0").default_note("no limit");
    MULTI_READ_MAX_RESPONSE_BYTES = "multiRead.maxResponseBytes".parser(Long).default("0").unit("bytes")
        .default_note("no limit").plausible_from(1000);
    NIO_SESSIONLESS_CNXN_TIMEOUT = "nio.sessionlessCnxnTimeout".parser(Int).default("10000").unit("ms")
        .plausible_from(100);
    OBSERVER_MASTER_SIZE_LIMIT = "observerMaster.sizeLimit".parser(Int).default("33554432").unit("bytes");
    OBSERVER_MASTER_PORT = "observerMasterPort".default("0").default_note("none").accepts(Count(65_535));
    PEER_TYPE = "peerType".default_note("the role in `server.N`").variables(&[Value("ZOO_PEER_TYPE")]);
    PORT_UNIFICATION = "portUnification".default("false").reload(NewConnections).loosens(&["true"]);
    PRE_ALLOC_SIZE = "preAllocSize".parser(Decimal).default("65536").unit("KiB")
        .variables(&[Value("ZOO_PRE_ALLOC_SIZE")]).in_chart().in_confluent();
    QUORUM_AUTH_ENABLE_SASL = "quorum.auth.enableSasl".default("false").loosens(&["false"])
        .accepts(Domain::Switch);
    QUORUM_AUTH_LEARNER_SASL_LOGIN_CONTEXT = "quorum.auth.learner.saslLoginContext".default("QuorumLearner");
    QUORUM_AUTH_LEARNER_REQUIRE_SASL = "quorum.auth.learnerRequireSasl".default("false").loosens(&["false"])
        .accepts(Domain::Switch);
    QUORUM_AUTH_SERVER_SASL_LOGIN_CONTEXT = "quorum.auth.server.saslLoginContext".default("QuorumServer");
    QUORUM_AUTH_SERVER_REQUIRE_SASL = "quorum.auth.serverRequireSasl".default("false").loosens(&["false"])
        .accepts(Domain::Switch);
    QUORUM_CNXN_TIMEOUT_MS = "quorumCnxnTimeoutMs".parser(Int).default("-1").unit("ms")
        .default_note("`syncLimit` ticks").plausible_from(100);
    QUORUM_LISTEN_ON_ALL_IPS = "quorumListenOnAllIPs".default("false")
        .variables(&[Switch("ZOO_LISTEN_ALLIPS_ENABLED")]).in_confluent();
    READONLYMODE_ENABLED = "readonlymode.enabled".parser(Flag).default("false").unprefixed();
    RECONFIG_ENABLED = "reconfigEnabled".default("false").variables(&[Switch("ZOO_RECONFIG_ENABLED")])
        .in_chart();
    REQUEST_STALE_CONNECTION_CHECK = "request_stale_connection_check"
        .guide_name("requestStaleConnectionCheck").parser(Flag).default("true").reload(Live);
    REQUEST_STALE_LATENCY_CHECK = "request_stale_latency_check".guide_name("requestStaleLatencyCheck")
        .parser(Flag).default("false").reload(Live);
    REQUEST_THROTTLE_DROP_STALE = "request_throttle_drop_stale".guide_name("requestThrottleDropStale")
        .parser(Flag).default("true").reload(Live);
    REQUEST_THROTTLE_MAX_REQUESTS = "request_throttle_max_requests".guide_name("requestThrottleLimit")
        .parser(Int).default("0").reload(Live);
    REQUEST_THROTTLE_STALL_TIME = "request_throttle_stall_time".guide_name("requestThrottleStallTime")
        .parser(Int).default("100").unit("ms").reload(Live);
    SASL_SERVERCONFIG = "sasl.serverconfig".default("Server");
    SASL_SUPER_PASSWORD = "SASLAuthenticationProvider.superPassword".loosens(&["*"]);
    SECURE_CLIENT_PORT = "secureClientPort"
        .variables(&[Gated { name: "ZOO_TLS_PORT_NUMBER", switch: CLIENT_SWITCH }]).in_confluent();
    SECURE_CLIENT_PORT_ADDRESS = "secureClientPortAddress".default_note("every address");
    SECURITY_AUTH_TO_LOCAL = "security.auth_to_local".default("DEFAULT");
    SERVER = "server.";
    SESSION_REQUIRE_SASL = "sessionRequireClientSASLAuth".parser(SecurityFlag).default("false")
        .loosens(&["false"]).accepts(Domain::Switch);
    SKIP_ACL = "skipACL".default("no").loosens(&["yes"]).in_confluent();
    SNAP_COUNT = "snapCount".parser(Int).default("100000").reload(LiveInPods)
        .variables(&[Value("ZOO_SNAPCOUNT")]).in_chart().in_confluent();
    SNAPSHOT_COMPRESSION_METHOD = "snapshot.compression.method";
    SNAPSHOT_TRUST_EMPTY = "snapshot.trust.empty".parser(Flag).default("false");
    SNAPSHOT_SIZE_FACTOR = "snapshotSizeFactor".parser(Decimal).default("0.33");
    SNAP_SIZE_LIMIT_IN_KB = "snapSizeLimitInKb".parser(Long).default("4194304").unit("KiB").reload(Live)
        .plausible_from(16);
    SSL_AUTH_PROVIDER = "ssl.authProvider".default("x509").in_confluent();
    CERT_ID_SAN_GROUP_INDEX = "ssl.x509.clientCertIdSanExtractMatcherGroupIndex".default("0");
    CERT_ID_SAN_EXTRACT_REGEX = "ssl.x509.clientCertIdSanExtractRegex".default(".*");
    CERT_ID_SAN_MATCH_REGEX = "ssl.x509.clientCertIdSanMatchRegex".default(".*");
    CERT_ID_SAN_MATCH_TYPE = "ssl.x509.clientCertIdSanMatchType".default("6");
    CERT_ID_TYPE = "ssl.x509.clientCertIdType".default_note("the subject");
    SSL_QUORUM = "sslQuorum".default("false").reload(NewConnections).loosens(&["false"]).in_confluent();
    SSL_QUORUM_RELOAD_CERT_FILES = "sslQuorumReloadCertFiles".default("true").reload(NewConnections)
        .accepts(Domain::Switch);
    STANDALONE_ENABLED = "standaloneEnabled".default("true").variables(&[Switch("ZOO_STANDALONE_ENABLED")]);
    SUPER_USER = "superUser".loosens(&["*"]);
    SUPER_USERS = "superUser.".loosens(&["*"]);
    SYNC_LIMIT = "syncLimit".default("0").unit("ticks").default_note("a member must set it")
        .variables(&[Value("ZOO_SYNC_LIMIT")]).in_chart().in_confluent();
    TCP_KEEP_ALIVE = "tcpKeepAlive".parser(Flag).default("false").in_confluent();
    THROTTLED_OP_WAIT_TIME = "throttled_op_wait_time".guide_name("throttledOpWaitTime").parser(Int)
        .default("0").unit("ms").reload(Live);
    TICK_TIME = "tickTime".default("3000").unit("ms").variables(&[Value("ZOO_TICK_TIME")]).in_chart()
        .in_confluent().accepts(Number(1, DAY)).plausible_from(10);
    TXN_LOG_SIZE_LIMIT_IN_KB = "txnLogSizeLimitInKb".parser(Long).default("-1").unit("KiB")
        .default_note("no limit");
    VERSION = "version";
    WEIGHT = "weight.";
    X509_SUPER_USER = "X509AuthenticationProvider.superUser".loosens(&["*"]).in_confluent();
    CONTAINER_CHECK_INTERVAL_MS = "znode.container.checkIntervalMs".parser(Int).default("60000").unit("ms")
        .unprefixed();
    CONTAINER_MAX_NEVER_USED_INTERVAL_MS = "znode.container.maxNeverUsedIntervalMs".parser(Long).default("0")
        .unit("ms").unprefixed();
    CONTAINER_MAX_PER_MINUTE = "znode.container.maxPerMinute".parser(Int).default("10000").unprefixed();

    // Quorate's own keys.
    /// the stores of the admin port: `quorum` for `ssl.quorum.*`, or `client` for `ssl.*`, so that tools need nothing
    /// from the members' authority
    ADMIN_TLS = "quorate.adminTls".default("quorum");
    /// file with the bearer token for [the admin port](security.md#the-admin-port). A new token works within a
    /// second
    ADMIN_TOKEN_FILE = "quorate.adminTokenFile";
    /// whether a client certificate that names a member replaces that token; needs TLS on the admin port
    ADMIN_TRUSTS_MEMBERS = "quorate.adminTrustsMembers".default("false");
    /// whether the leader [keeps the membership equal to the
    /// pods](../kubernetes/chart.md#change-the-number-of-members) of a StatefulSet, which the ZooKeeper
    /// chart relies on. The first `server.N` line must name pod 0, and members must reach each other's admin port
    /// without TLS. While a member delays its stop for the quorum, its `/v1/member` has `stopping`
    AUTO_RECONFIG = "quorate.autoReconfig".default("false");
    /// file with a token and the ids of the servers that may elect the first leader with empty disks. Each waits up
    /// to 2 minutes for the others
    BOOTSTRAP_TOKEN_FILE = "quorate.bootstrapTokenFile".default_note("none may");
    /// whether ClickHouse gets [the extensions of its Keeper](../develop/systems.md#keepers-extensions)
    CLICKHOUSE = "quorate.clickhouse".default("false");
    /// maximum size of a client's pending requests and their replies, in KiB. At the limit, the server stops
    /// reading from the client. Other [limits](limits.md#sizes-and-counts) grow with it
    CLIENT_OUTSTANDING_IN_KB = "quorate.clientOutstandingInKb".default("8192");
    /// the same for the number of its pending requests
    CLIENT_OUTSTANDING_LIMIT = "quorate.clientOutstandingLimit".default("1000");
    /// whether a new ensemble begins with [a closed root](security.md#a-closed-root). An existing tree stays as it is
    CLOSE_ROOT = "quorate.closeRoot".default("false");
    /// the space that `dataDir` may take, in KiB, for [a limit that the file system does not
    /// show](../operate/sizing.md#a-directory-with-a-limit). It turns purging on
    DATA_DIR_LIMIT_IN_KB = "quorate.dataDirLimitInKb".default("0").default_note("no limit");
    /// the space that `dataLogDir` may take, in KiB
    DATA_LOG_DIR_LIMIT_IN_KB = "quorate.dataLogDirLimitInKb".default("0").default_note("no limit");
    /// free space reserved for accepted writes, in KiB, but at most an eighth of the disk. See [a full
    /// disk](../operate/sizing.md#a-full-disk)
    DISK_RESERVE_IN_KB = "quorate.diskReserveInKb".default("65536");
    /// file with the ensemble's id. The server refuses a disk with another id, and an empty disk has no vote.
    /// Additional lines list ids whose disks are accepted, and relabelled with the id on the first line
    ENSEMBLE_ID_FILE = "quorate.ensembleIdFile".default_note("no check");
    /// makes this server a [standby](../migrate/new-servers.md#follow-a-live-ensemble) of the source with these quorum ports: `HOST:2888,…`
    FOLLOW = "quorate.follow";
    /// whether a standby serves although its source [enforces more
    /// authentication](../migrate/new-servers.md#settings-that-must-agree)
    FOLLOW_ALLOW_WEAKER_AUTH = "quorate.follow.allowWeakerAuth".default("false");
    /// the source's client ports, where a standby checks settings and remaining clients: `HOST:2181,…`
    FOLLOW_CLIENTS = "quorate.follow.clients".default_note("port 2181 on the hosts of `quorate.follow`");
    /// file with the password of `quorate.follow.user`
    FOLLOW_PASSWORD_FILE = "quorate.follow.passwordFile".default_note("as `quorum.auth.*`");
    /// whether the source's quorum ports need TLS, with the [stores](#keys-of-tls) in `quorate.follow.ssl.*`
    FOLLOW_SSL_QUORUM = "quorate.follow.sslQuorum"
        .default_note("as `sslQuorum`, with the stores of `ssl.quorum.*`").reload(NewConnections)
        .loosens(&["false"]);
    /// the SASL user (DIGEST-MD5) at the source
    FOLLOW_USER = "quorate.follow.user".default_note("as `quorum.auth.*`");
    /// memory limit of a guest, in MiB. With more data, it [forwards its clients](../internals/guests.md)
    GUEST_MEMORY_IN_MB = "quorate.guestMemoryInMb".default("0")
        .default_note("nine tenths of the container's limit");
    /// makes this server a guest, or [sidecar](../kubernetes/sidecars.md), of the ensemble with these client ports:
    /// `[tls://]HOST:PORT,…`
    GUEST_OF = "quorate.guestOf";
    /// how long the startup probe of a guest fails while it is not in sync
    GUEST_WAIT_IN_MS = "quorate.guestWaitInMs".default("60000");
    /// maximum size of the files that are kept only for `quorate.historyTime`, in MiB
    HISTORY_SIZE_IN_MB = "quorate.historySizeInMb".default("1024").reload(LiveInPods);
    /// the [history](../operate/tools.md#keep-more-history) that a purge keeps: hours, or a number with
    /// `s`, `m`, `h` or `d`; 0 for none
    HISTORY_TIME = "quorate.historyTime".default("24h").reload(LiveInPods);
    /// whether clients [stay connected through an election](../develop/guarantees.md#elections-and-clients). Sidecars follow their
    /// ensemble
    KEEP_CONNECTIONS = "quorate.keepConnections".default("true");
    /// how long a follower [waits for a silent Quorate leader](#time-limits): from 2 s or one tick, whichever is less, to
    /// `syncLimit` ticks
    LEADER_SILENCE_IN_MS = "quorate.leaderSilenceInMs"
        .default_note("2 s, or less with a tick below that");
    /// `text` or `json`
    LOG_FORMAT = "quorate.log.format".default("text");
    /// `error`, `warn`, `info`, `debug` or `trace`
    LOG_LEVEL = "quorate.log.level".default("info").reload(LiveInPods)
        .variables(&[LogLevel("ZOO_LOG_LEVEL")]).in_chart();
    /// sets the server's id to this number plus the one at the end of the host name. A `myid` file must agree
    MYID_OFFSET = "quorate.myid.offset".default("0").default_note("the id is in `myid`");
    /// whether this server, as leader, refuses writes that enlarge a tree at its [memory
    /// limit](../operate/sizing.md#a-full-memory)
    REFUSE_GROWTH = "quorate.refuseGrowth".default("false");
    /// whether a change of the file acts like SIGHUP, within a second
    RELOAD_ON_CHANGE = "quorate.reloadOnChange".default("false");
    /// file, directory or bucket path with the [backup](../operate/backup.md) that the servers in
    /// `quorate.bootstrapTokenFile` restore if their disk is new
    RESTORE = "quorate.restore";
    /// file that lists the disks that must not rejoin, one per line: the disk's `incarnation` from `/v1/member`, or
    /// `id=N` for every disk of that server. The operator also writes the order of a
    /// [recovery](../operate/failures.md#recover-a-lost-quorum) there
    RETIRED_FILE = "quorate.retiredFile";
    /// how long the startup probe of a member fails while it is not in sync, so that an application in the same pod
    /// starts after it
    STARTUP_WAIT_IN_MS = "quorate.startupWaitInMs".default("0");
    /// file with the password of the user `super`. A change takes effect within seconds
    SUPER_PASSWORD_FILE = "quorate.superPasswordFile".default_note("no such user");
    /// whether `dataLogDir` may be empty after a restart. A voter then writes a snapshot when it gets SIGTERM, so
    /// give it the time for that. If all voters have lost their logs, the latest snapshot then continues without a
    /// command, unless it is an observer's.
    /// Needs `quorate.ensembleIdFile`
    TEMPORARY_LOG = "quorate.temporaryLog".default("false")
        .default_note("`false`: the members wait for `quorate recover`");
    /// whether the server enforces [tenants](../operate/applications.md). It needs `super` or the admin token, and a
    /// restart
    TENANTS = "quorate.tenants".default("false");
    /// directory with [further SASL users](security.md#with-tenants), a file each. It needs `quorate.tenants`, and
    /// DIGEST-MD5 in `java.security.auth.login.config`
    TENANT_USERS = "quorate.tenantUsers";
}
