//! The table of known keys, and how each is handled.
//!
//! Invariants:
//! * every key of Apache ZooKeeper 3.8 to 3.10 is here, so that only a mistake is reported as unknown.
//!
//! See also: values (`validate`).

use super::{java_parsing, tls};

/// The treatment of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeySupport {
    /// The setting takes effect.
    Used,
    /// The key configures Kerberos or names a Java class: a warning is logged, unless the class is built in.
    Unsupported,
    /// Accepted and ignored, with a warning that gives this reason.
    NoEffect { reason: &'static str },
    /// Refused unless it is empty, since ignoring it would be unsafe.
    Refused { expected: &'static str },
}

/// The keys that take effect, besides those of TLS (`tls`) and those that ZooKeeper reads as system properties
/// (`java_parsing`). In this list and the next ones, an entry that ends in a dot stands for all keys that begin with
/// it.
const USED: &[&str] = &[
    "4lw.commands.whitelist",
    "DigestAuthenticationProvider.digestAlg",
    "DigestAuthenticationProvider.superDigest",
    "SASLAuthenticationProvider.superPassword",
    "X509AuthenticationProvider.superUser",
    "admin.commandURL",
    "admin.enableServer",
    "admin.portUnification",
    "admin.serverAddress",
    "allowSaslFailedClients",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "client.certReload",
    "client.portUnification",
    "clientPort",
    "clientPortAddress",
    "clientPortListenBacklog",
    "cnxTimeout",
    "connectToLearnerMasterLimit",
    "connection_throttle_decrease_ratio",
    "connection_throttle_drop_decrease",
    "connection_throttle_drop_increase",
    "dataDir",
    "dataLogDir",
    "dynamicConfigFile",
    "electionAlg",
    "enforce.auth.schemes",
    "ensembleAuthName",
    "forceSync",
    "group.",
    "initLimit",
    "java.security.auth.login.config",
    "kerberos.removeHostFromPrincipal",
    "kerberos.removeRealmFromPrincipal",
    "leaderServes",
    "localSessionsEnabled",
    "localSessionsUpgradingEnabled",
    "maxClientCnxns",
    "maxSessionTimeout",
    "metricsProvider.className",
    "metricsProvider.httpHost",
    "metricsProvider.httpPort",
    "metricsProvider.httpsPort",
    "metricsProvider.ssl.want.client.auth",
    "minSessionTimeout",
    "multiAddress.enabled",
    "observerMasterPort",
    "peerType",
    "portUnification",
    "quorate.adminTokenFile",
    "quorate.adminTrustsMembers",
    "quorate.autoReconfig",
    "quorate.bootstrapTokenFile",
    "quorate.clickhouse",
    "quorate.clientOutstandingInKb",
    "quorate.clientOutstandingLimit",
    "quorate.diskReserveInKb",
    "quorate.ensembleIdFile",
    "quorate.follow",
    "quorate.follow.allowWeakerAuth",
    "quorate.follow.clients",
    "quorate.follow.passwordFile",
    "quorate.follow.sslQuorum",
    "quorate.follow.user",
    "quorate.guestMemoryInMb",
    "quorate.guestOf",
    "quorate.guestWaitInMs",
    "quorate.historySizeInMb",
    "quorate.historyTime",
    "quorate.leaderSilenceInMs",
    "quorate.log.format",
    "quorate.log.level",
    "quorate.myid.offset",
    "quorate.refuseGrowth",
    "quorate.reloadOnChange",
    "quorate.restore",
    "quorate.retiredFile",
    "quorate.startupWaitInMs",
    "quorate.superPasswordFile",
    "quorate.temporaryLog",
    "quorate.tenantUsers",
    "quorate.tenants",
    "quorum.auth.enableSasl",
    "quorum.auth.learner.saslLoginContext",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.server.saslLoginContext",
    "quorum.auth.serverRequireSasl",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "sasl.serverconfig",
    "secureClientPort",
    "secureClientPortAddress",
    "security.auth_to_local",
    "server.",
    "skipACL",
    "snapshot.compression.method",
    "ssl.authProvider",
    "ssl.x509.clientCertIdSanExtractMatcherGroupIndex",
    "ssl.x509.clientCertIdSanExtractRegex",
    "ssl.x509.clientCertIdSanMatchRegex",
    "ssl.x509.clientCertIdSanMatchType",
    "ssl.x509.clientCertIdType",
    "sslQuorum",
    "sslQuorumReloadCertFiles",
    "standaloneEnabled",
    "superUser",
    "superUser.",
    "syncLimit",
    "tickTime",
    "version",
    "weight.",
];

/// Keys that configure Kerberos or name Java classes.
const UNSUPPORTED: &[&str] = &[
    "authProvider.",
    "kerberos.",
    "kinit",
    "quorum.auth.kerberos.servicePrincipal",
    "requireKerberosConfig",
    "server.realm",
];

/// Keys that have no effect, by the reason.
const NO_EFFECT: &[(&str, &[&str])] = &[
    ("Quorate does not run in a JVM", &["metricsProvider.exportJvmInfo"]),
    ("Quorate speaks HTTP 1.1 only", &["admin.httpVersion", "metricsProvider.httpVersion"]),
    (
        "Quorate tries each address of a server, and uses the first that accepts",
        &["multiAddress.reachabilityCheckEnabled", "multiAddress.reachabilityCheckTimeoutMs"],
    ),
    (
        "a learner gets a snapshot only if the leader's log does not go back far enough",
        &["forceSnapshotSync"],
    ),
    ("Quorate has no response cache", &["maxGetChildrenResponseCacheSize", "maxResponseCacheSize"]),
    (
        "Quorate has no such threads, queues or buffers",
        &[
            "advancedFlowControlEnabled",
            "commitProcessor.",
            "flushDelay",
            "follower.skipLearnerRequestToNextProcessor",
            "forward_learner_requests_to_commit_processor_disabled",
            "intBufferStartingSizeBytes",
            "leader.closeSocketAsync",
            "learner.asyncSending",
            "learner.closeSocketAsync",
            "maxBatchSize",
            "maxWriteQueuePollTime",
            "metricsProvider.maxQueueSize",
            "metricsProvider.numWorkerThreads",
            "metricsProvider.prometheusMetricsSummaryRotateIntervalSeconds",
            "metricsProvider.workerShutdownTimeoutMs",
            "netty.",
            "nio.",
            "outstandingHandshake.limit",
            "quorum.cnxn.threads.size",
            "request_throttler.shutdownTimeout",
            "serverCnxnFactory",
            "skip_learner_request_to_next_processor",
        ],
    ),
    (
        "this feature is always on",
        &[
            "closeSessionTxn.enabled",
            "digest.enabled",
            "follower.nodelay",
            "leader.nodelay",
            "serializeLastProcessedZxid.enabled",
        ],
    ),
    ("the ACL of a write is checked once, by the server that orders writes", &["enableEagerACLCheck"]),
    (
        "watches are removed at once",
        &[
            "bitHashCacheSize",
            "maxInProcessingDeadWatchers",
            "watchManagerName",
            "watcherCleanIntervalInSeconds",
            "watcherCleanThreadsNum",
            "watcherCleanThreshold",
        ],
    ),
    ("observers always store txns and snapshots", &["observer.syncEnabled", "syncEnabled"]),
    (
        "Quorate sets the pace of election and synchronization itself",
        &[
            "fastleader.maxNotificationInterval",
            "fastleader.minNotificationInterval",
            "leader.ackLoggingFrequency",
            "leader.maxConcurrentDiffSyncs",
            "leader.maxConcurrentSnapSyncs",
            "leader.maxTimeToWaitForEpoch",
            "leaderConnectDelayDuringRetryMs",
            "maxConcurrentDiffSyncs",
            "maxConcurrentSnapSyncs",
            "maxTimeToWaitForEpoch",
            "observer.election.DelayMs",
            "observer.reconnectDelayMs",
        ],
    ),
    (
        "it applies to Java only",
        &[
            "audit.impl.class",
            "jmx.",
            "jvm.pause.info-threshold.ms",
            "jvm.pause.monitor",
            "jvm.pause.sleep.time.ms",
            "jvm.pause.warn-threshold.ms",
            "ssl.quorum.sslProvider",
            "ssl.sslProvider",
        ],
    ),
    (
        "Quorate has no equivalent",
        &["IPAuthenticationProvider.usexforwardedfor", "emulate353TTLNodes", "messageTracker.", "pathStats."],
    ),
];

/// Refused keys, and the expected value for the error message.
const REFUSED: &[(&str, &str)] = &[
    ("letAnySaslUserDoX", "no value: ACLs cannot be bypassed"),
    ("oraclePath", "no value: an oracle outside the ensemble must not decide the leader"),
];

/// Keys with two names: the one in ZooKeeper's administrator's guide, and the one in configuration files.
const GUIDE_NAMES: &[[&str; 2]] = &[
    ["connectionDecreaseRatio", "connection_throttle_decrease_ratio"],
    ["connectionDropDecrease", "connection_throttle_drop_decrease"],
    ["connectionDropIncrease", "connection_throttle_drop_increase"],
    ["connectionFreezeTime", "connection_throttle_freeze_time"],
    ["connectionMaxTokens", "connection_throttle_tokens"],
    ["connectionTokenFillCount", "connection_throttle_fill_count"],
    ["connectionTokenFillTime", "connection_throttle_fill_time"],
    ["requestStaleConnectionCheck", "request_stale_connection_check"],
    ["requestStaleLatencyCheck", "request_stale_latency_check"],
    ["requestThrottleDropStale", "request_throttle_drop_stale"],
    ["requestThrottleLimit", "request_throttle_max_requests"],
    ["requestThrottleStallTime", "request_throttle_stall_time"],
    ["throttledOpWaitTime", "throttled_op_wait_time"],
];

/// Translates a key from its name in ZooKeeper's guide to its name in configuration files; returns any other key
/// unchanged.
pub fn plain_name(key: &str) -> &str {
    GUIDE_NAMES.iter().find(|[guide, _]| *guide == key).map_or(key, |[_, plain]| plain)
}

/// Translates a key from its name in configuration files to its name in ZooKeeper's guide; returns any other key
/// unchanged.
pub(super) fn guide_name(key: &str) -> &str {
    GUIDE_NAMES.iter().find(|[_, plain]| *plain == key).map_or(key, |[guide, _]| guide)
}

/// Returns whether the key's value is a secret, which must not appear in messages.
pub(super) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    // Names of files and algorithms, and switches, are not secret.
    let is_about_one = ["passw", "digest", "secret"].iter().any(|part| key.contains(part));
    let is_harmless = ["file", "path", "enabled", "alg"].iter().any(|end| key.ends_with(end));
    is_about_one && !is_harmless || key.ends_with("token")
}

/// Values by which a setting loosens security; `*` is any value.
const LOOSENING: &[(&str, &[&str])] = &[
    ("skipACL", &["yes"]),
    ("DigestAuthenticationProvider.enabled", &["true"]),
    ("DigestAuthenticationProvider.superDigest", &["*"]),
    ("SASLAuthenticationProvider.superPassword", &["*"]),
    ("X509AuthenticationProvider.superUser", &["*"]),
    ("admin.forceHttps", &["false"]),
    ("admin.needClientAuth", &["false"]),
    ("admin.portUnification", &["true"]),
    ("allowSaslFailedClients", &["true"]),
    ("client.portUnification", &["true"]),
    ("enforce.auth.enabled", &["false"]),
    ("fips-mode", &["false"]),
    ("portUnification", &["true"]),
    ("quorate.follow.sslQuorum", &["false"]),
    ("quorum.auth.enableSasl", &["false"]),
    ("quorum.auth.learnerRequireSasl", &["false"]),
    ("quorum.auth.serverRequireSasl", &["false"]),
    ("sessionRequireClientSASLAuth", &["false"]),
    ("sslQuorum", &["false"]),
    ("superUser", &["*"]),
];
/// The same for the ends of keys about TLS.
const LOOSENING_TLS: &[(&str, &[&str])] = &[
    ("lientAuth", &["none", "want"]),
    ("need.client.auth", &["false"]),
    ("ostnameVerification", &["false"]),
    (".crl", &["false"]),
];

/// Returns whether a setting loosens security.
pub fn loosens_security(key: &str, value: &str) -> bool {
    let key = if key.starts_with("superUser.") { "superUser" } else { key };
    let plain = LOOSENING.iter().filter(|(name, _)| *name == key);
    let of_tls = LOOSENING_TLS.iter().filter(|(end, _)| tls::is_key(key) && key.ends_with(end));
    let loosens = |loose: &&str| *loose == "*" || loose.eq_ignore_ascii_case(value);
    plain.chain(of_tls).any(|(_, values)| values.iter().any(loosens))
}

pub fn is_supported(key: &str) -> bool {
    find(key) == Some(KeySupport::Used)
}

pub fn is_known(key: &str) -> bool {
    find(key).is_some()
}

/// Returns the treatment of a key, or `None` if it is unknown.
pub(super) fn find(key: &str) -> Option<KeySupport> {
    let key = plain_name(key);
    if let Some((_, expected)) = REFUSED.iter().find(|(name, _)| *name == key) {
        return Some(KeySupport::Refused { expected });
    }
    if includes(USED, key) || java_parsing::properties().any(|name| name == key) || tls::is_key(key) {
        return Some(KeySupport::Used);
    }
    if includes(UNSUPPORTED, key) {
        return Some(KeySupport::Unsupported);
    }
    let (reason, _) = NO_EFFECT.iter().find(|(_, keys)| includes(keys, key))?;
    Some(KeySupport::NoEffect { reason })
}

/// Returns whether a list has this key, or the beginning of it with a dot at the end.
fn includes(keys: &[&str], key: &str) -> bool {
    keys.iter().any(|known| *known == key || known.ends_with('.') && key.starts_with(known))
}

/// Returns the known key that an unknown one resembles most, or `None` if it resembles none.
pub(super) fn nearest(key: &str) -> Option<&'static str> {
    let no_effect = NO_EFFECT.iter().flat_map(|(_, keys)| *keys);
    let known = USED.iter().chain(UNSUPPORTED).chain(no_effect).copied().filter(|name| !name.ends_with('.'));
    let known = known.chain(java_parsing::properties()).chain(GUIDE_NAMES.iter().map(|[guide, _]| *guide));
    let known = known.chain(REFUSED.iter().map(|(name, _)| *name));

    // Allow one edit for every four letters, and at most four.
    let limit = (key.len() / 4).clamp(1, 4);
    // A large difference in length alone rules a key out, which saves most comparisons.
    let length = key.chars().count();
    let known = known.filter(|name| name.len().abs_diff(length) <= limit);
    let near = known.map(|name| (distance(key, name), name)).filter(|(distance, _)| *distance <= limit);
    near.min().map(|(_, name)| name)
}

/// Returns the edit distance (Levenshtein) of two keys, ignoring case.
fn distance(a: &str, b: &str) -> usize {
    strsim::levenshtein(&a.to_lowercase(), &b.to_lowercase())
}
