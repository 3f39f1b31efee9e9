//! The allowed four-letter words, and the texts that depend on the configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::config::{Config, ServerMode};
use crate::net::lock;
use crate::report::status_report::StatusReport;
use crate::startup::configured_membership::ConfiguredMembership;
use quorate_api::report::MEMBER_WORD;
use quorate_base::Millis;
use quorate_base::settings::keys;
use quorate_base::{Address, EnsembleConfig, Member, MemberRole};

/// The configuration, as four-letter words show it.
#[derive(Debug)]
pub struct FourLetterConfig {
    config: Mutex<Config>,
    /// `dataDir` and `dataLogDir`, with their `version-2`. They never change.
    dirs: [PathBuf; 2],
}

impl FourLetterConfig {
    /// Creates the texts of a configuration.
    pub fn new(config: &Config) -> FourLetterConfig {
        let dirs = [config.data_dir.join("version-2"), config.data_log_dir.join("version-2")];
        FourLetterConfig { config: Mutex::new(config.clone()), dirs }
    }

    /// Applies changed settings.
    pub fn update(&self, config: &Config) {
        *lock(&self.config) = config.clone();
    }

    /// Returns whether a word is allowed.
    pub fn allows(&self, word: &str) -> bool {
        let config = lock(&self.config);

        // `memb` shows little more than /zookeeper/config, which an anonymous client can read unless authentication is
        // enforced.
        config.words.allow(word) || word == MEMBER_WORD && config.access.required_schemes.is_empty()
    }

    /// Returns the client ports of the ensemble that this server follows or has followed.
    pub fn source_clients(&self) -> Vec<Address> {
        lock(&self.config).source_clients.clone()
    }

    pub fn session_timeout_max(&self) -> Millis {
        lock(&self.config).session_timeout_max
    }

    pub fn unknown_tls_keys(&self) -> Vec<String> {
        lock(&self.config).security.unknown_tls_keys.clone()
    }

    /// Returns the settings that must be equal on all members; none for a guest or a standalone server.
    pub fn shared_settings(&self) -> BTreeMap<String, u64> {
        let config = lock(&self.config);
        let is_member = matches!(config.mode, ServerMode::Ensemble(_)) && config.guest.is_none();
        let settings = [
            (keys::JUTE_MAXBUFFER, u64::from(config.connections.frame_bytes_max)),
            (keys::TICK_TIME, config.tick.0),
        ];
        settings.into_iter().filter(|_| is_member).map(|(key, value)| (key.to_string(), value)).collect()
    }

    pub(crate) fn configured_membership(&self) -> ConfiguredMembership {
        ConfiguredMembership::new(&lock(&self.config))
    }

    pub fn admin_port(&self) -> Option<u16> {
        lock(&self.config).admin.as_ref().map(|admin| admin.listen.port)
    }

    pub fn secure_client_port(&self) -> Option<u16> {
        lock(&self.config).security.secure_client.as_ref().map(|listen| listen.port)
    }

    /// Returns the reply to the command `configuration`.
    pub fn configuration(&self) -> serde_json::Value {
        let config = lock(&self.config);
        serde_json::json!({
            "client_port": client_port(&config),
            "data_dir": self.dirs[0].display().to_string(),
            "data_log_dir": self.dirs[1].display().to_string(),
            "tick_time": config.tick.0,
            "max_client_cnxns": config.connections.per_address_max,
            "min_session_timeout": config.session_timeout_min.0,
            "max_session_timeout": config.session_timeout_max.0,
            "server_id": config.id().0,
            "client_port_listen_backlog": config.connections.backlog,
        })
    }

    /// Returns the zxid in the name of the newest snapshot, and when it was written, in seconds since 1970.
    pub fn last_snapshot(&self) -> Option<(i64, u64)> {
        last_snapshot(&self.dirs[0])
    }

    /// Returns the sizes in bytes of the directories of snapshots and of logs.
    pub fn dir_sizes(&self) -> [u64; 2] {
        self.dirs.each_ref().map(|dir| size_of(dir))
    }

    /// Returns the reply to `conf`.
    pub(super) fn conf(&self, report: &StatusReport) -> String {
        let [data_size, log_size] = self.dir_sizes();
        let config = lock(&self.config);

        let mut text = format!(
            "clientPort={}\nsecureClientPort={}\n\
             dataDir={}\ndataDirSize={data_size}\ndataLogDir={}\ndataLogSize={log_size}\n\
             tickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\nmaxSessionTimeout={}\n\
             clientPortListenBacklog={}\nserverId={}\n",
            client_port(&config),
            config.security.secure_client.as_ref().map_or(-1, |listen| i32::from(listen.port)),
            self.dirs[0].display(),
            self.dirs[1].display(),
            config.tick.0,
            config.connections.per_address_max,
            config.session_timeout_min.0,
            config.session_timeout_max.0,
            config.connections.backlog,
            config.id()
        );

        if let ServerMode::Ensemble(mode) = &config.mode {
            let (init, sync) = (mode.init_limit_ticks, mode.sync_limit_ticks);
            text += &format!("initLimit={init}\nsyncLimit={sync}\nelectionAlg=3\n{}", membership(report));
        }
        text
    }
}

/// Returns the number of the client port, or -1 without one.
fn client_port(config: &Config) -> i32 {
    config.client.as_ref().map_or(-1, |listen| i32::from(listen.port))
}

/// Returns the end of `conf` on a member of an ensemble.
fn membership(report: &StatusReport) -> String {
    let EnsembleConfig { members, .. } = &report.replica.ensemble;
    let member = members.get(&report.id);
    let ports = |addresses_of: fn(&Member) -> Vec<Address>| {
        let mut ports: Vec<u16> =
            member.map(addresses_of).unwrap_or_default().iter().map(|address| address.port).collect();
        ports.sort_unstable();
        ports.dedup();
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        if ports.is_empty() { "-1".to_owned() } else { ports.join("|") }
    };
    let role = member.map(|member| member.role);
    format!(
        "electionPort={}\nquorumPort={}\npeerType={}\nmembership: \n{}",
        ports(Member::election),
        ports(Member::quorum),
        i32::from(role == Some(MemberRole::Observer)),
        report.replica.ensemble
    )
}

fn last_snapshot(dir: &Path) -> Option<(i64, u64)> {
    let entries = std::fs::read_dir(dir).ok()?.flatten();
    let snapshots = entries.filter_map(|entry| {
        let name = entry.file_name();
        let zxid = name.to_str()?.strip_prefix("snapshot.")?.split('.').next()?;
        let written = entry.metadata().ok()?.modified().ok()?;
        let seconds = written.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs();
        Some((i64::from_str_radix(zxid, 16).ok()?, seconds))
    });
    snapshots.max()
}

/// Returns the total size of the files below a directory, at any depth. Unreadable files count as empty.
fn size_of(dir: &Path) -> u64 {
    let mut total = 0;
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                Ok(metadata) => total += metadata.len(),
                Err(_) => {} // deleted in the meantime
            }
        }
    }
    total
}
