//! The kind, the directories and the peers of a stopped server, as its files show them.
//!
//! Invariants:
//! * the configuration is read leniently, since it may be valid only with files that are lost, such as `myid`.
//!
//! See also: the flags for its directories (`data_dirs`), asking its peers (`tools::peers`).

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_base::text::decode_first_line;
use quorate_base::{Address, EnsembleConfig, ServerId, SourceRecord};
use quorate_client::transport::Transport;
use quorate_server::Failure;
use quorate_server::config::{Config, HostInputs, RawConfig, check};
use quorate_server::config_pointer::{self, ConfigSource};
use quorate_storage::stopped::stored_membership;
use quorate_storage::{Error, FileSystem, Layout, Retention, source_record};
use quorate_tools::discovery::query::USUAL_PORT;
use quorate_tools::peers::KnownPeers;

use quorate_base::settings::{Key, keys, tls_keys};
use quorate_client::connect_string::ConnectString;

/// The remedy for a member whose tree cannot be read.
const READ_ANOTHER: &str = "read the data of another voter. Start this server only if the other members still serve: \
    it then gets the data from them. If every voter is damaged, accept the newest one with \
    `quorate recover CONFIG`";

/// Where a server gets its data from if its disk is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    /// From the other members.
    Member,
    /// From the ensemble that it follows.
    Standby,
    /// From nowhere: it is standalone, or the only voter.
    Alone,
    /// The files do not show it.
    Unknown,
}

pub struct StoppedServer {
    pub layout: Layout,
    /// `None` if its file is unknown or unreadable.
    config: Option<RawConfig>,
}

/// Validates only some keys of a configuration: the others may be valid only on the server's machine.
pub(super) fn only_settings(raw: &RawConfig, is_wanted: fn(&str) -> bool) -> Result<Config, Failure> {
    let mut alone = RawConfig::default();
    alone.be_strict();
    alone.set_default(keys::DATA_DIR, "none");
    alone.take_from(raw, is_wanted);
    Ok(check(&alone, &HostInputs::default()).map_err(Failure::Config)?.0)
}

impl StoppedServer {
    /// Returns the number of snapshots and the history that its purges keep; neither without a configuration.
    pub fn retention(&self) -> anyhow::Result<(u32, Option<Retention>)> {
        let Some(raw) = &self.config else { return Ok((0, None)) };
        let is_wanted = |name: &str| {
            [keys::AUTOPURGE_SNAP_RETAIN_COUNT, keys::HISTORY_TIME, keys::HISTORY_SIZE_IN_MB]
                .iter()
                .any(|key| key.name == name)
        };
        let storage = only_settings(raw, is_wanted)?.storage;
        let now_ms = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
        Ok((storage.snapshots_kept, storage.history.retention(now_ms)))
    }

    pub fn new(layout: Layout, config: Option<&ConfigSource>) -> StoppedServer {
        StoppedServer { layout, config: config.and_then(|source| source.read().ok()) }
    }

    /// Returns the server with this configuration; `None` if that is unreadable or has no `dataDir`.
    pub fn of_config(source: &ConfigSource) -> Option<StoppedServer> {
        let config = source.read().ok()?;
        let data = PathBuf::from(config.value(keys::DATA_DIR)?);
        let log_dir = config.value(keys::DATA_LOG_DIR).map_or(data.clone(), PathBuf::from);
        Some(StoppedServer {
            layout: Layout { log_dir, ..Layout::in_dir(&data, ServerId(0)) },
            config: Some(config),
        })
    }

    /// Returns the server that has last used this directory as `dataDir` or `dataLogDir`, and its configuration.
    pub fn of_dir(dir: &Path) -> Option<(StoppedServer, ConfigSource)> {
        let source = config_pointer::read(dir)?;
        let server = StoppedServer::of_config(&source)?;
        let is_named = is_same_dir(dir, &server.layout.data_dir) || is_same_dir(dir, &server.layout.log_dir);
        is_named.then_some((server, source))
    }

    /// Returns the server to which a file in `version-2` belongs.
    pub fn of_file(file: &Path) -> StoppedServer {
        let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
        let dir = file.ancestors().nth(2).unwrap_or(Path::new("."));
        let by_dir = || StoppedServer::new(Layout::in_dir(dir, ServerId(0)), None);
        StoppedServer::of_dir(dir).map_or_else(by_dir, |(server, _)| server)
    }

    pub fn has_config(&self) -> bool {
        self.config.is_some()
    }

    pub fn value(&self, key: &Key) -> Option<&str> {
        self.config.as_ref()?.value(key)
    }

    pub fn kind(&self) -> ServerKind {
        // A promoted server may still have `quorate.follow`, so the record that it has left takes precedence. Otherwise
        // the configuration decides, and the record only if there is no configuration.
        let is_standby = match source_record(&FileSystem, &self.layout) {
            Ok(Some(SourceRecord::Left(_))) => false,
            Ok(Some(SourceRecord::Following { .. } | SourceRecord::Joined { .. })) if !self.has_config() => {
                true
            }
            Ok(_) | Err(_) => self.value(keys::FOLLOW).is_some(),
        };

        // The stored membership comes last, and overrides the configured one.
        let voters: Vec<ServerId> = self
            .memberships()
            .last()
            .iter()
            .flat_map(|members| members.voters())
            .map(|voter| voter.id)
            .collect();

        match (&voters[..], self.id()) {
            _ if is_standby => ServerKind::Standby,
            ([_, _, ..], _) => ServerKind::Member,
            // An observer of a single voter.
            ([voter], Some(own)) if *voter != own => ServerKind::Member,
            // A guest gets its data from the members, too.
            _ if self.value(keys::GUEST_OF).is_some() => ServerKind::Member,
            _ if self.has_config() => ServerKind::Alone,
            _ => ServerKind::Unknown,
        }
    }

    fn id(&self) -> Option<ServerId> {
        let line = std::fs::File::open(self.layout.data_dir.join("myid"))
            .and_then(quorate_base::text::read)
            .and_then(decode_first_line)
            .ok()?;
        line.trim().parse().ok().map(ServerId)
    }

    /// Returns the configured membership, and then the stored one.
    fn memberships(&self) -> Vec<EnsembleConfig> {
        let dynamic = self
            .value(keys::DYNAMIC_CONFIG_FILE)
            .and_then(|file| ConfigSource::File(file.into()).read().ok());
        let settings = dynamic.as_ref().or(self.config.as_ref()).into_iter().flat_map(RawConfig::settings);
        let lines = settings.filter(|line| line.key.starts_with("server."));
        let configured: String = lines.map(|line| format!("{}={}\n", line.key, line.value)).collect();

        let stored = stored_membership(&FileSystem, &self.layout).ok().and_then(|stored| stored.current);
        let texts = [configured].into_iter().chain(stored.map(|(text, _)| text));
        texts
            .filter_map(|text| EnsembleConfig::parse(&text).ok())
            .filter(|it| !it.members.is_empty())
            .collect()
    }

    /// Adds the servers that this one knows of.
    pub fn add_peers(&self, peers: &mut KnownPeers) {
        peers.own.extend(self.id());
        peers.memberships.extend(self.memberships());

        let port = |key| self.value(key).and_then(|port| port.parse().ok());
        peers.client_port = peers.client_port.or(port(keys::CLIENT_PORT));
        peers.secure_client_port = peers.secure_client_port.or(port(keys::SECURE_CLIENT_PORT));
        peers.admin_port = peers.admin_port.or(port(keys::ADMIN_SERVER_PORT));

        if self.kind() == ServerKind::Standby && peers.source.is_empty() {
            let addresses = |key| Some(ConnectString::parse(self.value(key)?).ok()?.addresses);
            let on_hosts =
                addresses(keys::FOLLOW).into_iter().flatten().map(|at| Address { port: 2181, ..at });
            peers.source = addresses(keys::FOLLOW_CLIENTS).unwrap_or_else(|| on_hosts.collect());
        }
    }

    /// Returns `given`, unless that lacks TLS and this server has no plain port. Its peers are then probably alike, and
    /// the result trusts the authorities of its client port, if they are in a readable PEM file.
    pub fn with_own_trust(&self, given: Transport) -> Transport {
        let has_plain_line = |it: &EnsembleConfig| it.members.values().any(|member| member.client.is_some());
        let is_tls_only = self.is_on(keys::ADMIN_FORCE_HTTPS) == Some(true)
            && self.value(keys::CLIENT_PORT).is_none()
            && !self.memberships().iter().any(has_plain_line);

        // A standby also queries its source, which may have no TLS.
        if given.has_tls() || !is_tls_only || self.kind() == ServerKind::Standby {
            return given;
        }
        let trusted = self.value(tls_keys::CLIENTS.trust_store);
        trusted.and_then(|file| Transport::of_pem(Path::new(file), None).ok()).unwrap_or(given)
    }

    fn is_on(&self, key: &Key) -> Option<bool> {
        self.value(key).map(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the URL of the commands on the server's admin port, for a caller on its machine; `None` without that port.
    pub fn admin_address(&self) -> Option<String> {
        if self.is_on(keys::ADMIN_ENABLE_SERVER) == Some(false) {
            return None;
        }
        let is_https = self.is_on(keys::ADMIN_FORCE_HTTPS) == Some(true);

        // A certificate names the member's host, and seldom `localhost`.
        let member =
            self.memberships().pop().zip(self.id()).and_then(|(mut all, id)| all.members.remove(&id));
        let named = member.as_ref().map(|member| member.hosts()[0]).filter(|_| is_https);
        let mut hosts = self.value(keys::ADMIN_SERVER_ADDRESS).into_iter().chain(named);
        let host = hosts.find(|host| !["0.0.0.0", "::"].contains(host)).unwrap_or("localhost").to_owned();

        let port = self.value(keys::ADMIN_SERVER_PORT).map_or(Some(USUAL_PORT), |port| port.parse().ok())?;
        let path = self.value(keys::ADMIN_COMMAND_URL).unwrap_or("/commands");
        Some(format!("{}://{}{path}", if is_https { "https" } else { "http" }, Address { host, port }))
    }

    /// Returns `given`, or if that lacks TLS, a transport that trusts the authorities of the admin port's certificate.
    pub fn with_admin_trust(&self, given: Transport) -> Transport {
        let keys = match self.value(keys::ADMIN_TLS) {
            None | Some("quorum") => tls_keys::MEMBERS,
            Some(_) => tls_keys::CLIENTS,
        };
        let trusted = self.value(keys.trust_store).filter(|_| !given.has_tls());
        trusted.and_then(|file| Transport::of_pem(Path::new(file), None).ok()).unwrap_or(given)
    }

    /// Returns what to do about a damaged file, if the server can get its data from others.
    pub fn repair_advice(&self) -> Option<&'static str> {
        match self.kind() {
            ServerKind::Member => Some(
                "just start the server, and change none of its files: it gets the data from the other members",
            ),
            ServerKind::Standby => Some(
                "just start the standby, and change none of its files: it gets the data from the followed ensemble, or after a \
                 promotion from the other standbys",
            ),
            ServerKind::Alone | ServerKind::Unknown => None,
        }
    }

    /// Replaces the remedy in an error about damage by the one that fits this server.
    pub fn with_remedy(&self, error: Error) -> Error {
        match (error, self.repair_advice()) {
            (Error::WithRemedy { damage, .. }, Some(remedy)) => {
                Error::WithRemedy { damage, remedy: remedy.to_owned() }
            }
            (Error::WithRemedy { damage, .. }, None) if self.kind() == ServerKind::Alone => {
                damage.with_remedy()
            }
            (error, _) => error,
        }
    }

    /// Like [`StoppedServer::with_remedy`], for a command that reads the tree. Its directories are often a copy, on which
    /// a member must not start if the others have copies, too.
    pub fn with_remedy_for_reading(&self, error: Error) -> Error {
        let Error::WithRemedy { damage, .. } = error else { return error };
        let remedy = match self.kind() {
            ServerKind::Member => READ_ANOTHER.to_owned(),
            ServerKind::Standby => "read the data of another standby, or of the followed ensemble".to_owned(),
            ServerKind::Alone => damage.remedy_without_peers(),
            ServerKind::Unknown => format!(
                "in an ensemble, {READ_ANOTHER}. Only without peers: {}",
                damage.remedy_without_peers()
            ),
        };
        Error::WithRemedy { damage, remedy }
    }
}

pub fn is_same_dir(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}
