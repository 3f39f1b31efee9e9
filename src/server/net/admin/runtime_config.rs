//! Settings that change while the server runs.
//!
//! In: keys and values, from `POST /v1/config` or from a reloaded configuration. Out: the change, or why it is refused;
//! the current values.
//!
//! Invariants:
//! * a change is checked as a whole, as at a start, and applied completely or not at all;
//! * the stored settings are always the current ones.
//!
//! See also: reloading the configuration (`server::reload`), the meaning of a value (`config`).

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Map, Value, json};
use tracing::info;

use crate::config::{self, Config, ConfigError, FourLetterWords, HostInputs, Ratio, RawConfig};
use crate::net::client::port::ClientPort;
use crate::net::lock;
use crate::report::status_report::SettingsUpdate;
use quorate_base::Millis;
use quorate_base::settings::{self, Key, keys};
use quorate_core::replica::{RuntimeSettings, SnapshotPolicy};
use quorate_core::session::TimeoutLimits;

pub type SetLevel = fn(&str);

/// The source of settings from the admin port, as error messages name it.
const REQUEST: &str = "POST /v1/config";

/// The settings of a running server.
pub struct RuntimeConfig {
    set_level: SetLevel,
    /// The current settings, as written in the configuration or the request.
    current: Mutex<RawConfig>,
    /// Files found next to the configuration at the start.
    found: HostInputs,
}

/// Why none of the changed settings is applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("{}", .0.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(Vec<ConfigError>),
    #[error("event loop is not responding")]
    Busy,
}

/// Returns the value of a setting in a configuration.
type ReadSetting = fn(&Config) -> Value;
/// How `GET /v1/config` shows the effective value of each live key.
const SHOWN: &[(&Key, ReadSetting)] = &[
    (keys::FOUR_LETTER_WORDS, |now| json!(words(&now.words))),
    (keys::AUDIT_ENABLE, |now| json!(now.connections.audit)),
    (keys::AUTOPURGE_PURGE_INTERVAL, |now| {
        json!(now.storage.purge_interval.unwrap_or(Millis(0)).to_string())
    }),
    (keys::AUTOPURGE_SNAP_RETAIN_COUNT, |now| json!(now.storage.snapshots_kept)),
    (keys::CONNECTION_THROTTLE_DECREASE_RATIO, |now| share(now.connections.throttle.decrease_ratio)),
    (keys::CONNECTION_THROTTLE_DROP_DECREASE, |now| share(now.connections.throttle.drop_decrease)),
    (keys::CONNECTION_THROTTLE_DROP_INCREASE, |now| share(now.connections.throttle.drop_increase)),
    (keys::CONNECTION_THROTTLE_FILL_COUNT, |now| json!(now.connections.throttle.fill_count)),
    (keys::CONNECTION_THROTTLE_FILL_TIME, |now| json!(now.connections.throttle.fill_time.0)),
    (keys::CONNECTION_THROTTLE_FREEZE_TIME, |now| {
        now.connections.throttle.freeze_time.map_or(json!(-1), |time| json!(time.0))
    }),
    (keys::CONNECTION_THROTTLE_TOKENS, |now| json!(now.connections.throttle.tokens)),
    (keys::FSYNC_WARNING_THRESHOLD_MS, |now| json!(now.storage.sync_warning.0)),
    (keys::GLOBAL_OUTSTANDING_LIMIT, |now| json!(now.connections.requests.outstanding_max)),
    (keys::LARGE_REQUEST_MAX_BYTES, |now| json!(now.connections.requests.large_bytes_max)),
    (keys::LARGE_REQUEST_THRESHOLD, |now| {
        now.connections.requests.large_threshold.map_or(json!(-1), |bytes| json!(bytes))
    }),
    (keys::MAX_CLIENT_CNXNS, |now| json!(now.connections.per_address_max)),
    (keys::MAX_CNXNS, |now| json!(now.connections.total_max)),
    (keys::MAX_SESSION_TIMEOUT, |now| json!(now.session_timeout_max.0)),
    (keys::MIN_SESSION_TIMEOUT, |now| json!(now.session_timeout_min.0)),
    (keys::HISTORY_SIZE_IN_MB, |now| json!(now.storage.history.bytes_max >> 20)),
    (keys::HISTORY_TIME, |now| json!(now.storage.history.time.unwrap_or(Millis(0)).to_string())),
    (keys::LOG_LEVEL, |now| json!(now.log.level)),
    (keys::REQUEST_STALE_CONNECTION_CHECK, |now| json!(now.connections.requests.stale_by_connection)),
    (keys::REQUEST_STALE_LATENCY_CHECK, |now| json!(now.connections.requests.stale_by_latency)),
    (keys::REQUEST_THROTTLE_DROP_STALE, |now| json!(now.connections.requests.drop_stale)),
    (keys::REQUEST_THROTTLE_MAX_REQUESTS, |now| json!(now.connections.requests.throttle_max)),
    (keys::REQUEST_THROTTLE_STALL_TIME, |now| json!(now.connections.requests.stall.0)),
    (keys::SNAP_COUNT, |now| json!(now.storage.snapshot_every_txns)),
    (keys::SNAP_SIZE_LIMIT_IN_KB, |now| json!(now.storage.snapshot_every_bytes.unwrap_or(0) / 1024)),
    (keys::THROTTLED_OP_WAIT_TIME, |now| {
        json!(now.connections.requests.throttled_after.unwrap_or(Millis(0)).0)
    }),
];

fn words(words: &FourLetterWords) -> String {
    match words {
        FourLetterWords::All => "*".to_owned(),
        FourLetterWords::Only(words) => {
            let words: Vec<&str> = words.iter().map(String::as_str).filter(|word| !word.is_empty()).collect();
            words.join(",")
        }
    }
}

fn share(share: Ratio) -> Value {
    json!(f64::from(share.0) / 1e6)
}

/// Returns the keys that can change at runtime, by their names in a configuration.
pub fn keys() -> impl Iterator<Item = &'static str> {
    settings::all().filter(|key| key.is_live()).map(|key| key.name).collect::<BTreeSet<_>>().into_iter()
}

/// Returns whether a key can change at runtime, under either of its names.
fn is_live(key: &str) -> bool {
    settings::find(key).is_some_and(Key::is_live)
}

/// Returns whether a reload of the configuration applies a change of this key.
fn is_reloaded(key: &str) -> bool {
    is_live(key) || config::is_of_connections(key) || config::is_unknown_tls_key(key)
}

/// Returns the value of each key that can change at runtime.
fn values(config: &Config) -> Map<String, Value> {
    SHOWN.iter().map(|(key, shown)| (key.to_string(), shown(config))).collect()
}

/// Returns the settings of the replica that can change at runtime.
pub fn of_replica(config: &Config) -> RuntimeSettings {
    RuntimeSettings {
        timeouts: TimeoutLimits { min: config.session_timeout_min, max: config.session_timeout_max },
        snapshots: SnapshotPolicy {
            txns: u64::from(config.storage.snapshot_every_txns),
            bytes: config.storage.snapshot_every_bytes,
        },
    }
}

impl RuntimeConfig {
    /// Creates the initial settings. `found` describes the files next to the configuration.
    pub fn new(set_level: SetLevel, written: RawConfig, found: HostInputs) -> RuntimeConfig {
        RuntimeConfig { set_level, current: Mutex::new(written), found }
    }

    /// Returns the current value of each key that can change at runtime.
    pub fn values(&self) -> Result<Map<String, Value>, String> {
        let written = lock(&self.current).clone();
        Ok(values(&self.check(&written).map_err(|error| error.to_string())?))
    }

    /// Applies all of these values, or none. The error says why none is applied.
    pub async fn set(&self, clients: &ClientPort, order: &Map<String, Value>) -> Result<(), String> {
        if let Some(key) = order.keys().find(|key| !is_live(key)) {
            let keys: Vec<&str> = keys().collect();
            return Err(format!("{key} cannot change while the server runs; {} can", keys.join(", ")));
        }
        let change = |written: &mut RawConfig| {
            for (key, value) in order {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                written.set_from_request(REQUEST, config::plain_name(key), &value);
            }
        };
        self.change(clients, change).await.map_err(|error| error.to_string())
    }

    /// Applies all changes of a reloaded configuration that are possible at runtime. The error says why none is
    /// applied.
    pub async fn reload(&self, clients: &ClientPort, read: &RawConfig) -> Result<(), ChangeError> {
        self.change(clients, |written| written.take_from(read, is_reloaded)).await
    }

    /// Returns the keys of a reloaded configuration that have changed and need a restart.
    pub fn for_restart(&self, read: &RawConfig) -> Vec<String> {
        let written = lock(&self.current);
        let keys: BTreeSet<&str> =
            written.settings().chain(read.settings()).map(|setting| setting.key.as_str()).collect();
        let has_changed = |key: &str| {
            config::is_supported(key) && !is_reloaded(key) && written.value(key) != read.value(key)
        };
        let changed = keys.into_iter().filter(|key| has_changed(key));
        changed.filter(|key| !has_moved(key, &written, read)).map(str::to_owned).collect()
    }

    /// Applies a change to a copy of the settings, and keeps the copy once the server uses it.
    async fn change(
        &self,
        clients: &ClientPort,
        change: impl FnOnce(&mut RawConfig),
    ) -> Result<(), ChangeError> {
        let applied = {
            // Validate the whole configuration, as a start does, since settings depend on each other.
            let mut written = lock(&self.current);
            let mut changed = written.clone();
            change(&mut changed);
            let (old, new) = (self.check(&written)?, self.check(&changed)?);

            // The event loop may be too busy to reply, so it comes first. None of the later steps can fail.
            let applied = clients.server.loop_handle.change(SettingsUpdate {
                replica: of_replica(&new),
                purge_every: new.storage.purge_interval,
                snapshots_kept: new.storage.snapshots_kept,
                history: new.storage.history,
            });
            let applied = applied.ok_or(ChangeError::Busy)?;
            self.apply_to_components(clients, &new);
            *written = changed;

            let old = values(&old);
            for (key, value) in values(&new).iter().filter(|(key, value)| old.get(*key) != Some(value)) {
                info!(key, %value, "setting changed");
            }
            applied
        };

        // The lock is released before the wait.
        applied.await;
        Ok(())
    }

    /// Applies the settings to all components except the event loop.
    fn apply_to_components(&self, clients: &ClientPort, new: &Config) {
        (self.set_level)(new.log.level);
        clients.update(&new.connections);
        clients.server.four_letter.update(new);
        clients.server.slow_sync.store(new.storage.sync_warning.0, Relaxed);
    }

    fn check(&self, written: &RawConfig) -> Result<Config, ChangeError> {
        config::check(written, &self.found).map(|(config, _)| config).map_err(ChangeError::Invalid)
    }
}

/// Returns whether the membership moved from the static file: if clients may change the membership, the server keeps it
/// in a separate file.
fn has_moved(key: &str, written: &RawConfig, read: &RawConfig) -> bool {
    let is_on = |key: &Key| written.value(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let may_move = is_on(keys::RECONFIG_ENABLED);
    let is_gone = read.setting(key).is_none() && read.setting(keys::DYNAMIC_CONFIG_FILE).is_some();
    // If the file is reloaded on change, it names the members for new servers; the others have the membership on their
    // disks.
    let is_gone = is_gone || is_on(keys::RELOAD_ON_CHANGE);
    let of_membership = [
        keys::SERVER,
        keys::GROUP,
        keys::WEIGHT,
        keys::PEER_TYPE,
        keys::CLIENT_PORT,
        keys::CLIENT_PORT_ADDRESS,
        keys::SECURE_CLIENT_PORT,
        keys::SECURE_CLIENT_PORT_ADDRESS,
    ];
    let is_of_membership = of_membership.iter().any(|known| known.matches(key));
    may_move && (key == keys::DYNAMIC_CONFIG_FILE.name || is_gone && is_of_membership)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> RawConfig {
        RawConfig::parse("zoo.cfg", &format!("dataDir=/d\n{text}")).expect("a valid properties file")
    }

    fn live(text: &str) -> RuntimeConfig {
        RuntimeConfig::new(|_| {}, read(text), HostInputs::default())
    }

    #[test]
    fn runtime_settings_are_shown_in_config_file_syntax() {
        let odd = "4lw.commands.whitelist=ruok,mntr\naudit.enable=true\nautopurge.purgeInterval=90m\n\
                   autopurge.snapRetainCount=4\nconnection_throttle_decrease_ratio=0.1\n\
                   connection_throttle_drop_decrease=0.2\nconnection_throttle_drop_increase=0.3\n\
                   connection_throttle_fill_count=5\nconnection_throttle_fill_time=6\n\
                   connection_throttle_freeze_time=7\nconnection_throttle_tokens=8\n\
                   fsync.warningthresholdms=9\nglobalOutstandingLimit=10\nlargeRequestMaxBytes=11\n\
                   largeRequestThreshold=12\nmaxClientCnxns=13\nmaxCnxns=14\nmaxSessionTimeout=70000\n\
                   minSessionTimeout=15\nquorate.log.level=debug\nrequest_stale_connection_check=false\n\
                   request_stale_latency_check=true\nrequest_throttle_drop_stale=false\n\
                   request_throttle_max_requests=16\nrequest_throttle_stall_time=17\nsnapCount=18\n\
                   snapSizeLimitInKb=19\nthrottled_op_wait_time=20\nquorate.historySizeInMb=21\n\
                   quorate.historyTime=22m\n";
        let usual = live("").values().expect("the settings are valid");
        // The default history gives way sooner than the same value in a file.
        for (text, changed) in [("quorate.historyTime=24h\n", 0), (odd, keys().count())] {
            let shown = live(text).values().expect("the settings are valid");
            let differing = shown.iter().filter(|(key, value)| usual.get(*key) != Some(value)).count();
            assert_eq!(differing, changed, "{shown:?}");
            let mut written = read("");
            for (key, value) in &shown {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                written.set_from_request(REQUEST, key, &value);
            }
            assert_eq!(live("").check(&written), live(text).check(&read(text)));
        }
    }

    #[test]
    fn restart_is_required_only_for_effective_changes() {
        let members = "server.1=a:1:2\nserver.2=b:1:2\nclientPort=1\ntickTime=5\n";
        let changed = |old: &str, new: &str| live(old).for_restart(&read(new));
        assert_eq!(
            changed("clientPort=1\n", "clientPort=2\nfoo=1\nmaxResponseCacheSize=1\n"),
            ["clientPort"]
        );
        assert_eq!(changed("maxClientCnxns=1\nconnectionMaxTokens=1\n", ""), [""; 0]);
        let moved = "reconfigEnabled=true\ntickTime=6\ndynamicConfigFile=zoo.cfg.dynamic.1\n";
        assert_eq!(changed(&format!("reconfigEnabled=true\n{members}"), moved), ["tickTime"]);
        assert_eq!(changed("server.1=a:1:2\n", "server.1=a:1:3\n"), ["server.1"]);
        let followed = "reconfigEnabled=true\nquorate.reloadOnChange=true\n";
        let (old, new) =
            (format!("{followed}server.1=a:1:2\n"), format!("{followed}server.1=a:1:2\nserver.2=b:1:2\n"));
        assert_eq!(changed(&old, &new), [""; 0], "members come and go");
    }
}
