//! The variables of the three images, as settings.
//!
//! See also: those for users and passwords (`authentication`), and for directories (`layout`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::harmless;
use crate::config::{ConfigError, Setting};
use crate::exit::{Failure, in_file};

/// Variables of Docker's library and of Bitnami whose value is that of a key.
const VALUES: &[(&str, &str)] = &[
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
    ("ZOO_ADMIN_SERVER_ADDRESS", "admin.serverAddress"),
    ("ZOO_ADMIN_SERVER_PORT_NUMBER", "admin.serverPort"),
    ("ZOO_AUTOPURGE_INTERVAL", "autopurge.purgeInterval"),
    ("ZOO_AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval"),
    ("ZOO_AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount"),
    ("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount"),
    ("ZOO_INIT_LIMIT", "initLimit"),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns"),
    ("ZOO_MAX_CNXNS", "maxCnxns"),
    ("ZOO_MAX_SESSION_TIMEOUT", "maxSessionTimeout"),
    ("ZOO_PEER_TYPE", "peerType"),
    ("ZOO_PORT", "clientPort"),
    ("ZOO_PORT_NUMBER", "clientPort"),
    ("ZOO_PRE_ALLOC_SIZE", "preAllocSize"),
    ("ZOO_SNAPCOUNT", "snapCount"),
    ("ZOO_SYNC_LIMIT", "syncLimit"),
    ("ZOO_TICK_TIME", "tickTime"),
];
/// Their variables that are true if they are `yes`, `true` or `1`.
const SWITCHES: &[(&str, &str)] = &[
    ("ZOO_ADMINSERVER_ENABLED", "admin.enableServer"),
    ("ZOO_ENABLE_ADMIN_SERVER", "admin.enableServer"),
    ("ZOO_FIPS_MODE", "fips-mode"),
    ("ZOO_LISTEN_ALLIPS_ENABLED", "quorumListenOnAllIPs"),
    ("ZOO_RECONFIG_ENABLED", "reconfigEnabled"),
    ("ZOO_STANDALONE_ENABLED", "standaloneEnabled"),
];
/// The ends of Bitnami's variables after `ZOO_TLS_CLIENT_` and `ZOO_TLS_QUORUM_`, and those of their keys.
const BITNAMI_TLS: &[(&str, &str)] = &[
    ("KEYSTORE_FILE", "keyStore.location"),
    ("KEYSTORE_PASSWORD", "keyStore.password"),
    ("KEYSTORE_TYPE", "keyStore.type"),
    ("TRUSTSTORE_FILE", "trustStore.location"),
    ("TRUSTSTORE_PASSWORD", "trustStore.password"),
    ("TRUSTSTORE_TYPE", "trustStore.type"),
];
/// The keys that Confluent's image sets. Its variables are `ZOOKEEPER_` and the key in capitals, with underscores here
/// and there.
const CONFLUENT: &str = "4lw.commands.whitelist X509AuthenticationProvider.superUser admin.commandURL admin.enableServer \
    admin.idleTimeout admin.serverAddress admin.serverPort authProvider.sasl authProvider.x509 autopurge.purgeInterval \
    autopurge.snapRetainCount client.portUnification clientPort clientPortAddress cnxTimeout electionAlg forceSync \
    fsync.warningthresholdms globalOutstandingLimit initLimit jute.maxbuffer leaderServes maxClientCnxns maxSessionTimeout \
    minSessionTimeout preAllocSize quorumListenOnAllIPs secureClientPort serverCnxnFactory skipACL snapCount ssl.authProvider \
    sslQuorum syncEnabled syncLimit tcpKeepAlive tickTime";
/// The ends of its keys after `ssl.` and `ssl.quorum.`.
const CONFLUENT_TLS: &str = "ciphersuites clientAuth crl enabledProtocols handshakeDetectionTimeoutMillis hostnameVerification \
    keyStore.location keyStore.password keyStore.type trustStore.location trustStore.password trustStore.type";
/// Beginnings of the variables that only Bitnami's image has.
const ONLY_BITNAMI: &str = "ALLOW_ANONYMOUS_LOGIN BITNAMI_ ZOO_ADMIN_SERVER_ ZOO_AUTOPURGE_INTERVAL \
    ZOO_AUTOPURGE_RETAIN_COUNT ZOO_CLIENT_USER ZOO_ENABLE_ ZOO_HEAP_SIZE ZOO_LISTEN_ALLIPS_ENABLED ZOO_LOG_LEVEL \
    ZOO_PEER_TYPE ZOO_PORT_NUMBER ZOO_SERVER_ ZOO_TLS_";
/// Beginnings of variables for Java, its logs, or the clients and scripts in those images.
const IRRELEVANT: &[&str] = &[
    "ZOOKEEPER_CLIENT_CNXN_SOCKET",
    "ZOOKEEPER_LOG4J_",
    "ZOOKEEPER_SASL_ENABLED",
    "ZOOKEEPER_TOOLS_LOG4J_",
    "ZOO_CLIENT_PASSWORD",
    "ZOO_CLIENT_USER",
    "ZOO_HC_TIMEOUT",
    "ZOO_HEAP_SIZE",
    "ZOO_LOG4J_PROP",
    "ZOO_LOG_DIR",
];

/// The variables of a container, and which of them have been read.
pub(super) struct Environment {
    values: BTreeMap<String, String>,
    used: BTreeSet<String>,
}

impl Environment {
    /// Keeps the variables that are not empty, without Kubernetes' links to Services.
    pub(super) fn new(mut values: BTreeMap<String, String>) -> Result<Environment, Failure> {
        // A file of variables may have been written on Windows.
        values.values_mut().for_each(|value| value.truncate(value.trim_end_matches('\r').len()));

        // Kubernetes sets variables for each Service, so one named `zookeeper` would look like settings.
        let is_link = |name: &str, value: &str| {
            let ends_with_port = |start: &str| start.trim_end_matches(char::is_numeric).ends_with("_PORT_");
            value.starts_with("tcp://")
                || name.rsplit_once("_TCP_").is_some_and(|(start, _)| ends_with_port(start))
                || ["_SERVICE_HOST", "_SERVICE_PORT"].iter().any(|part| name.contains(part))
        };
        values.retain(|name, value| !value.is_empty() && !is_link(name, value));

        // With `_FILE` at its end, a variable of Bitnami names a file with the value. The stores are files themselves.
        let is_indirect = |name: &String| {
            name.starts_with("ZOO_") && !name.starts_with("ZOO_CFG_") && !name.ends_with("STORE_FILE")
        };
        let files = values.extract_if(.., |name, _| name.ends_with("_FILE") && is_indirect(name));
        for (name, file) in Vec::from_iter(files) {
            let text = std::fs::read_to_string(&file).map_err(in_file(Path::new(&file)))?;
            values.insert(
                name[..name.len() - "_FILE".len()].to_owned(),
                text.trim_end_matches(['\r', '\n']).replace("\r\n", "\n"),
            );
        }
        Ok(Environment { values, used: BTreeSet::new() })
    }

    /// Returns the value of a variable, and records that it was read.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let value = self.values.get(name)?;
        self.used.insert(name.to_owned());
        Some(value.clone())
    }

    /// Returns the value of a switch. Bitnami's image reads a typo as `no`, which would silently turn off TLS.
    pub(super) fn switch(&mut self, name: &str) -> Result<Option<bool>, Failure> {
        let Some(value) = self.take(name) else { return Ok(None) };
        match value.trim().to_ascii_lowercase().as_str() {
            "yes" | "true" | "1" => Ok(Some(true)),
            "no" | "false" | "0" => Ok(Some(false)),
            _ => Err(ConfigError::new("environment", name, Some(&value), "yes or no").into()),
        }
    }

    /// Fails if a variable about security is set, but the switch that gives it an effect is neither on nor off.
    pub(super) fn require_switch(&self, switch: &str, name: &str) -> Result<(), Failure> {
        if self.values.contains_key(name) && !self.values.contains_key(switch) {
            return Err(ConfigError::new(
                "environment",
                switch,
                None,
                format!("yes or no, since {name} is set"),
            )
            .into());
        }
        Ok(())
    }

    /// Returns whether a variable says `no`.
    pub(super) fn is_off(&self, name: &str) -> bool {
        self.values
            .get(name)
            .is_some_and(|value| ["no", "false", "0"].contains(&&*value.to_ascii_lowercase()))
    }

    /// Returns whether a server is no less protected without this variable.
    pub(super) fn opens_nothing(&self, name: &str) -> bool {
        self.values.get(name).is_none_or(|value| harmless::opens_nothing(name, value))
    }

    pub(super) fn is_for_bitnami(&self) -> bool {
        self.values.keys().any(|name| ONLY_BITNAMI.split(' ').any(|start| name.starts_with(start)))
    }

    fn setting(&mut self, name: &str, key: &str) -> Option<Setting> {
        self.take(name).map(|value| Setting::without_line(name, key, &value))
    }

    /// Returns the names of the variables that were read; `None` if there are none.
    pub(super) fn used(&self) -> Option<String> {
        (!self.used.is_empty()).then(|| Vec::from_iter(self.used.iter().map(String::as_str)).join(", "))
    }

    /// Returns the variables that are meant for ZooKeeper, and were not read.
    pub(super) fn unused(&self) -> impl Iterator<Item = &String> {
        let is_meant = |name: &&String| name.starts_with("ZOO_") || name.starts_with("ZOOKEEPER_");
        let matters = |name: &&String| !IRRELEVANT.iter().any(|prefix| name.starts_with(prefix));
        self.values.keys().filter(is_meant).filter(matters).filter(|name| !self.used.contains(*name))
    }
}

/// Returns the variable with the server's id, and that id.
pub(super) fn id(environment: &mut Environment) -> (String, String) {
    let names = ["ZOO_MY_ID", "ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID"];
    let found =
        names.iter().find_map(|name| Some(((*name).to_owned(), environment.take(name)?.trim().to_owned())));
    found.unwrap_or_else(|| ("default".to_owned(), "1".to_owned()))
}

/// Returns the settings in the variables. Those that name their keys come last, and so replace the others.
pub(super) fn settings(environment: &mut Environment) -> Result<Vec<Setting>, Failure> {
    let mut settings = confluent(environment);
    settings.extend(VALUES.iter().filter_map(|(name, key)| environment.setting(name, key)));

    for (name, key) in SWITCHES {
        settings.extend(
            environment.switch(name)?.map(|is_on| Setting::without_line(name, key, &is_on.to_string())),
        );
    }

    let level = environment.take("ZOO_LOG_LEVEL").map(|level| nearest_log_level(&level));
    settings.extend(level.map(|level| Setting::without_line("ZOO_LOG_LEVEL", "quorate.log.level", &level)));
    settings.extend(bitnami_ports(environment)?);
    settings.extend(servers(environment)?);

    for entry in environment.take("ZOO_CFG_EXTRA").unwrap_or_default().split_whitespace() {
        settings.push(key_and_value("ZOO_CFG_EXTRA", entry)?);
    }

    for name in Vec::from_iter(environment.unused().cloned()) {
        let key = name.strip_prefix("ZOO_CFG_").map(|key| key.replace('_', "."));
        settings.extend(key.and_then(|key| environment.setting(&name, &key)));
    }
    Ok(settings)
}

/// Translates a level of Log4j, which has three more than Quorate.
fn nearest_log_level(level: &str) -> String {
    match level.trim().to_ascii_lowercase().as_str() {
        "fatal" | "off" => "error",
        "all" => "trace",
        other => other,
    }
    .to_owned()
}

fn key_and_value(name: &str, entry: &str) -> Result<Setting, Failure> {
    // The error does not show the entry, which may be part of a password.
    let problem = || ConfigError::new(name, "", None, "expected KEY=VALUE, with spaces between the settings");
    let (key, value) = entry.split_once('=').ok_or_else(problem)?;
    Ok(Setting::without_line(name, key, value))
}

fn confluent(environment: &mut Environment) -> Vec<Setting> {
    // The variables place their underscores irregularly, so names are compared by their letters only.
    let letters = |name: &str| name.replace(['.', '_'], "").to_ascii_uppercase();
    let of_tls = CONFLUENT_TLS.split(' ').flat_map(|end| [format!("ssl.{end}"), format!("ssl.quorum.{end}")]);
    let keys = CONFLUENT.split(' ').map(str::to_owned).chain(of_tls);
    let keys: BTreeMap<String, String> = keys.map(|key| (letters(&key), key)).collect();

    let mut settings = Vec::new();
    for name in Vec::from_iter(environment.unused().cloned()) {
        let key = name.strip_prefix("ZOOKEEPER_").and_then(|rest| keys.get(&letters(rest)));
        let provider = name.strip_prefix("ZOOKEEPER_AUTH_PROVIDER_").map(|end| format!("authProvider.{end}"));
        settings.extend(key.or(provider.as_ref()).and_then(|key| environment.setting(&name, key)));
    }

    // The entries of these lists are numbered from 1.
    for (name, key) in
        [("ZOOKEEPER_SERVERS", "server"), ("ZOOKEEPER_GROUPS", "group"), ("ZOOKEEPER_WEIGHTS", "weight")]
    {
        let list = environment.take(name).unwrap_or_default();
        let entries = (1..).zip(list.split_terminator(';'));
        settings.extend(
            entries.map(|(number, entry)| Setting::without_line(name, &format!("{key}.{number}"), entry)),
        );
    }
    settings
}

/// Returns the settings for TLS and metrics. Their variables count only while a switch is on.
fn bitnami_ports(environment: &mut Environment) -> Result<Vec<Setting>, Failure> {
    let stores = |name: &str, key: &str| {
        BITNAMI_TLS
            .iter()
            .map(move |end| (format!("{name}{}", end.0), format!("{key}{}", end.1)))
            .collect::<Vec<_>>()
    };
    let pair = |name: &str, key: &str| (name.to_owned(), key.to_owned());
    let clients =
        [pair("ZOO_TLS_PORT_NUMBER", "secureClientPort"), pair("ZOO_TLS_CLIENT_AUTH", "ssl.clientAuth")];
    let members = [pair("ZOO_TLS_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth")];

    environment.require_switch("ZOO_TLS_CLIENT_ENABLE", "ZOO_TLS_CLIENT_KEYSTORE_FILE")?;
    environment.require_switch("ZOO_TLS_QUORUM_ENABLE", "ZOO_TLS_QUORUM_KEYSTORE_FILE")?;

    // Each feature has a switch, the settings that it implies, and its variables.
    let provider =
        ("metricsProvider.className", "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider");
    let port = environment.take("ZOO_PORT_NUMBER").unwrap_or_else(|| "2181".to_owned());
    let features = [
        (
            "ZOO_TLS_CLIENT_ENABLE",
            vec![("secureClientPort", "3181"), ("clientPort", port.as_str())],
            [stores("ZOO_TLS_CLIENT_", "ssl."), clients.into()].concat(),
        ),
        (
            "ZOO_TLS_QUORUM_ENABLE",
            vec![("sslQuorum", "true")],
            [stores("ZOO_TLS_QUORUM_", "ssl.quorum."), members.into()].concat(),
        ),
        (
            "ZOO_ENABLE_PROMETHEUS_METRICS",
            vec![provider],
            vec![pair("ZOO_PROMETHEUS_METRICS_PORT_NUMBER", "metricsProvider.httpPort")],
        ),
    ];

    let mut settings = Vec::new();
    for (switch, fixed, variables) in features {
        // The variables are read even if the switch is off, so that they are not reported as unknown.
        let given = Vec::from_iter(variables.iter().filter_map(|(name, key)| environment.setting(name, key)));
        if environment.switch(switch)? == Some(true) {
            settings.extend(fixed.iter().map(|(key, value)| Setting::without_line(switch, key, value)));
            settings.extend(given);
        }
    }
    Ok(settings)
}

/// Returns the members in `ZOO_SERVERS`: `server.N=…` as in Docker's library, or `HOST:2888:3888[::N]` as with Bitnami.
fn servers(environment: &mut Environment) -> Result<Vec<Setting>, Failure> {
    const NAME: &str = "ZOO_SERVERS";
    let port = environment
        .take("ZOO_PORT_NUMBER")
        .or_else(|| environment.take("ZOO_PORT"))
        .unwrap_or_else(|| "2181".to_owned());

    // Without a list, a server that must not be standalone is the only member of its ensemble.
    let Some(list) = environment.take(NAME) else {
        let is_ensemble = environment.switch("ZOO_STANDALONE_ENABLED")? == Some(false);
        let own = || Setting::without_line("default", "server.1", &format!("localhost:2888:3888;{port}"));
        return Ok(Vec::from_iter(is_ensemble.then(own)));
    };

    if list.contains('=') {
        return list.split_whitespace().map(|entry| key_and_value(NAME, entry)).collect();
    }

    // Bitnami's form: an entry without `::N` gets its position as its id, and a single entry means a standalone server.
    let entries: Vec<&str> = list.split([';', ',', ' ', '\n']).filter(|entry| !entry.is_empty()).collect();
    let member = |(number, entry): (u32, &&str)| {
        let with_id = entry.rsplit_once("::").filter(|(_, id)| id.parse::<u32>().is_ok());
        let (address, id) =
            with_id.map_or((*entry, number.to_string()), |(address, id)| (address, id.to_owned()));
        Setting::without_line(NAME, &format!("server.{id}"), &format!("{address};{port}"))
    };
    Ok((1..).zip(&entries).map(member).filter(|_| entries.len() > 1).collect())
}
