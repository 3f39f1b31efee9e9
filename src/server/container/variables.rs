//! The variables of the three images, as settings.
//!
//! See also: those for users and passwords (`authentication`), and for directories (`layout`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::harmless;
use crate::config::{ConfigError, Setting};
use crate::exit::{Failure, in_file};
use quorate_base::settings::tls_keys::{CLIENT_SWITCH, QUORUM_SWITCH};
use quorate_base::settings::{self, Key, Variable, ignored, keys};
use quorate_base::text;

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
            let text = std::fs::File::open(&file)
                .and_then(text::read)
                .and_then(text::decode_strict)
                .map_err(in_file(Path::new(&file)))?;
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
    for (variable, key) in variables() {
        let value = match variable {
            Variable::Value(name) => environment.take(name),
            Variable::Switch(name) => environment.switch(name)?.map(|is_on| is_on.to_string()),
            Variable::LogLevel(name) => environment.take(name).map(|level| nearest_log_level(&level)),
            Variable::Gated { .. } => continue,
        };
        settings.extend(value.map(|value| Setting::without_line(variable.name(), key.name, &value)));
    }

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

/// Returns the variables in the table of settings with their keys, in rising precedence.
fn variables() -> Vec<(Variable, &'static Key)> {
    let mut all = Vec::from_iter(
        settings::all().flat_map(|key| key.variables.iter().map(move |variable| (*variable, key))),
    );
    all.sort_by_key(|(variable, _)| variable.name());
    all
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
    let keys = settings::all().filter(|key| key.is_in_confluent).map(|key| key.name);
    let keys = keys.chain(ignored::IN_CONFLUENT.iter().copied());
    let keys: BTreeMap<String, &str> = keys.map(|key| (letters(key), key)).collect();

    let mut settings = Vec::new();
    for name in Vec::from_iter(environment.unused().cloned()) {
        let key = name.strip_prefix("ZOOKEEPER_").and_then(|rest| keys.get(&letters(rest)));
        let provider = name.strip_prefix("ZOOKEEPER_AUTH_PROVIDER_").map(|end| format!("authProvider.{end}"));
        settings.extend(key.copied().or(provider.as_deref()).and_then(|key| environment.setting(&name, key)));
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
    environment.require_switch(CLIENT_SWITCH, "ZOO_TLS_CLIENT_KEYSTORE_FILE")?;
    environment.require_switch(QUORUM_SWITCH, "ZOO_TLS_QUORUM_KEYSTORE_FILE")?;

    // Each feature has a switch, and the settings that it implies.
    let provider =
        (keys::METRICS_CLASS_NAME, "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider");
    let port = environment.take("ZOO_PORT_NUMBER").unwrap_or_else(|| "2181".to_owned());
    let features = [
        (CLIENT_SWITCH, vec![(keys::SECURE_CLIENT_PORT, "3181"), (keys::CLIENT_PORT, port.as_str())]),
        (QUORUM_SWITCH, vec![(keys::SSL_QUORUM, "true")]),
        (keys::METRICS_SWITCH, vec![provider]),
    ];

    let mut settings = Vec::new();
    for (switch, fixed) in features {
        // The variables are read even if the switch is off, so that they are not reported as unknown.
        let gated =
            variables().into_iter().filter(|(it, _)| *it == Variable::Gated { name: it.name(), switch });
        let given = Vec::from_iter(gated.filter_map(|(it, key)| environment.setting(it.name(), key.name)));
        if environment.switch(switch)? == Some(true) {
            settings.extend(fixed.iter().map(|(key, value)| Setting::without_line(switch, key.name, value)));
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
