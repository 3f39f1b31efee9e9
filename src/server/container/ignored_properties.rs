//! Java properties that a container applies, although ZooKeeper reads their keys only from `zoo.cfg`.
//!
//! Such a property changes the behaviour of a server that replaces ZooKeeper: with `-Dzookeeper.sslQuorum=true`, it
//! cannot reach its peers. Containers of 0.6.0 may rely on it, so only a start on ZooKeeper's own data is refused.

use std::fs;
use std::path::Path;

use super::Container;
use crate::config::{Config, ConfigError, RawConfig, Setting};
use crate::exit::Failure;
use quorate_base::settings::{self, Key, keys};

/// The keys that decide whether a handshake between members succeeds.
const OF_HANDSHAKES: [&Key; 5] = [
    keys::SSL_QUORUM,
    keys::PORT_UNIFICATION,
    keys::QUORUM_AUTH_ENABLE_SASL,
    keys::QUORUM_AUTH_LEARNER_REQUIRE_SASL,
    keys::QUORUM_AUTH_SERVER_REQUIRE_SASL,
];
/// The other keys of ZooKeeper's `QuorumPeerConfig`, besides those below `metricsProvider.`.
const OTHERS: [&Key; 32] = [
    keys::AUTOPURGE_PURGE_INTERVAL,
    keys::AUTOPURGE_SNAP_RETAIN_COUNT,
    keys::CLIENT_PORT,
    keys::CLIENT_PORT_ADDRESS,
    keys::CLIENT_PORT_LISTEN_BACKLOG,
    keys::CONNECT_TO_LEARNER_MASTER_LIMIT,
    keys::DATA_DIR,
    keys::DATA_LOG_DIR,
    keys::DYNAMIC_CONFIG_FILE,
    keys::ELECTION_ALG,
    keys::GROUP,
    keys::INIT_LIMIT,
    keys::LOCAL_SESSIONS_ENABLED,
    keys::LOCAL_SESSIONS_UPGRADING_ENABLED,
    keys::MAX_CLIENT_CNXNS,
    keys::MAX_SESSION_TIMEOUT,
    keys::MIN_SESSION_TIMEOUT,
    keys::OBSERVER_MASTER_PORT,
    keys::PEER_TYPE,
    keys::QUORUM_AUTH_LEARNER_SASL_LOGIN_CONTEXT,
    keys::QUORUM_AUTH_SERVER_SASL_LOGIN_CONTEXT,
    keys::QUORUM_LISTEN_ON_ALL_IPS,
    keys::RECONFIG_ENABLED,
    keys::SECURE_CLIENT_PORT,
    keys::SECURE_CLIENT_PORT_ADDRESS,
    keys::SERVER,
    keys::SSL_QUORUM_RELOAD_CERT_FILES,
    keys::STANDALONE_ENABLED,
    keys::SYNC_LIMIT,
    keys::TICK_TIME,
    keys::VERSION,
    keys::WEIGHT,
];

/// The properties of this kind that take effect in a container.
pub struct IgnoredProperties(Vec<Setting>);

impl IgnoredProperties {
    /// Leaves out those that only repeat a default.
    pub fn find(container: &Container, raw: &RawConfig) -> IgnoredProperties {
        let is_ignored = |setting: &Setting| {
            let Setting { key, value, .. } = setting;
            let of_image = super::DEFAULTS.iter().find(|(name, _)| name == key && container.file.is_none());
            let default = of_image.map(|(_, value)| *value).or(settings::find(key).map(|key| key.default));
            let is_file_only = OF_HANDSHAKES.iter().chain(&OTHERS).any(|known| known.matches(key))
                || key.starts_with("metricsProvider.");
            is_file_only && raw.setting(key) == Some(setting) && default != Some(value)
        };
        IgnoredProperties(container.java_flags.applicable().into_iter().filter(is_ignored).collect())
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|setting| {
            let (place, property) = (&setting.file, describe(setting));
            format!("{place}: {property} takes effect, although ZooKeeper ignores it; remove it, or make it a setting")
        })
    }

    /// Returns what to add to the error of a handshake between members.
    pub fn handshake_hint(&self) -> Option<String> {
        let setting =
            self.0.iter().find(|setting| OF_HANDSHAKES.iter().any(|key| key.matches(&setting.key)))?;
        Some(format!(
            "this server applies {} of {}, which ZooKeeper ignores",
            describe(setting),
            setting.file
        ))
    }

    /// Fails if the properties would take effect for the first time on data that ZooKeeper has written.
    pub fn check(&self, config: &Config) -> Result<(), Failure> {
        let refusal = |setting: &Setting| {
            let text = format!(
                "ZooKeeper has ignored {}, but Quorate would apply it. To run as before, remove it. To apply it, set {} \
                 in zoo.cfg or in ZOO_CFG_EXTRA",
                describe(setting),
                setting.key
            );
            ConfigError::new(&setting.file, "", None, text)
        };
        if self.0.is_empty() || !is_only_zookeepers(&config.data_dir) {
            return Ok(());
        }
        Err(Failure::Config(self.0.iter().map(refusal).collect()))
    }
}

fn describe(setting: &Setting) -> String {
    format!("-Dzookeeper.{}={}", setting.key, setting.shown())
}

/// Returns whether a data directory has a snapshot, and none of the files that Quorate leaves.
fn is_only_zookeepers(dir: &Path) -> bool {
    let entries =
        [dir.to_owned(), dir.join("version-2")].into_iter().flat_map(fs::read_dir).flatten().flatten();
    let names = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let has = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
    has("snapshot.") && !has("quorate")
}
