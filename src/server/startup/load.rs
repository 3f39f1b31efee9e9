//! Reads the files of a configuration.
//!
//! Invariants:
//! * every file that a setting names is read before the server changes a file or opens a port.
//!
//! See also: the meaning of settings (`config`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::ServerArgs;
use crate::clock;
use crate::config::{AdminSettings, Config, ConfigError, HostInputs, RawConfig, ServerMode, check};
use crate::container::{Container, IgnoredProperties, Survey, jvm_flags};
use crate::exit::{Failure, if_exists, in_file};
use crate::net::admin::commands::Commands;
use crate::net::admin::commands::authorization::CommandLimits;
use crate::net::admin::commands::inspection::Inspection;
use crate::net::admin::commands::promotion::standby_settings;
use crate::net::admin::{AdminScope, AdminToken, HttpTimeouts};
use crate::startup::credentials::{Authenticator, Credentials};
use crate::startup::membership::layout_of;
use crate::startup::super_user::SuperUser;
use crate::startup::{memory_limit, misread_dirs, stateful_set};
use quorate_api::report::UNLIMITED_GROWTH;
use quorate_base::settings::keys;
use quorate_base::{LogThrottle, Millis, ServerId, Zxid, properties, text};
use quorate_datadir::past::LocalHistory;
use quorate_storage::Layout;
use quorate_storage::copy::uncompressed;
use quorate_storage::inspect::read_snapshot_bytes;

/// A configuration with all files that it names.
pub struct LoadedConfig {
    pub config: Config,
    /// The settings as written.
    pub raw: RawConfig,
    /// The inputs besides the settings: the dynamic file, `myid` and the host name.
    pub found: HostInputs,
    /// The ensemble id beside `myid`; `None` if there is none.
    pub(crate) ensemble_id: Option<String>,
    /// Log lines about defaults that a user may not expect.
    pub notes: Vec<String>,
    /// Warnings about the settings, one line each.
    pub warnings: Vec<String>,
    /// `None` if the user `super` has no password.
    pub super_user: Option<Arc<SuperUser>>,
    /// The token of the admin port.
    pub admin_token: Arc<AdminToken>,
    pub credentials: Credentials,
    /// What the variables and volumes of a container have contributed; `None` without `--container`.
    pub(crate) container: Option<Container>,
}

impl LoadedConfig {
    /// Returns SASL for clients; `None` if it is not configured.
    pub(crate) fn authenticator(&self) -> Result<Option<Authenticator>, Failure> {
        let sasl = self.config.security.sasl.as_ref().zip(self.credentials.sasl.clone());
        let tenant_users = self.credentials.tenant_users.clone();
        sasl.map(|(sasl, accounts)| Authenticator::new(accounts, tenant_users, sasl.mapping)).transpose()
    }

    /// Returns the settings of ZooKeeper's commands on the admin port.
    pub fn commands(&self) -> Commands {
        let admin = self.config.admin.as_ref();
        let limits = |admin: &AdminSettings| {
            let limit = || LogThrottle::new(admin.copy_interval);
            CommandLimits {
                snapshot: admin.snapshot_enabled.then(limit),
                restore: admin.restore_enabled.then(limit),
                interval: admin.copy_interval,
                for_root_users: Vec::from_iter(
                    [("snapshot", keys::ADMIN_SNAPSHOT_ENABLED), ("restore", keys::ADMIN_RESTORE_ENABLED)]
                        .into_iter()
                        .filter_map(|(name, key)| self.raw.value(key).map(|_| name)),
                ),
            }
        };
        let Layout { data_dir, log_dir, .. } = layout_of(self);
        Commands {
            url: admin.map_or_else(
                || keys::ADMIN_COMMAND_URL.default.to_owned(),
                |admin| admin.command_url.clone(),
            ),
            written: self.raw.without_secrets(),
            limits: admin.map_or_else(CommandLimits::default, limits),
            read_snapshot,
            standby_settings: standby_settings(&self.config),
            inspection: Inspection::new(self.config.id(), LocalHistory::new(data_dir, log_dir)),
        }
    }

    /// Returns which requests the admin port serves.
    pub fn admin_scope(&self) -> AdminScope {
        match self.config.guest {
            Some(_) => AdminScope::Sidecar,
            None => AdminScope::Server,
        }
    }

    /// Returns the timeouts of the admin port.
    pub fn http_timeouts(&self) -> HttpTimeouts {
        let default = HttpTimeouts::default();
        let Some(admin) = &self.config.admin else { return default };
        let idle = admin.idle_timeout.map_or(default.all, Millis::as_duration);
        HttpTimeouts { head: idle, body: idle, ..default }
    }
}

/// Returns the last txn in a snapshot file, which may be compressed, and its body.
fn read_snapshot(content: &Bytes) -> Result<(Zxid, Bytes), String> {
    let content =
        uncompressed(content).map_err(|error| format!("cannot decompress the snapshot: {error}"))?;
    let (last, body) = read_snapshot_bytes(&content)?;
    Ok((last.ok_or("the snapshot does not contain its last zxid")?, body))
}

/// Like [`load`], and compares the configuration of a container with its mounts and variables.
pub fn load_for_start(args: &ServerArgs) -> Result<LoadedConfig, Failure> {
    let mut loaded = load(args)?;
    let survey = Survey::of_process(&loaded.raw);
    let warnings = if loaded.container.is_some() { survey.check()? } else { survey.check_named()? };
    loaded.warnings.extend(warnings);
    if let Some(container) = &loaded.container {
        IgnoredProperties::find(container, &loaded.raw).check(&loaded.config)?;
    }
    Ok(loaded)
}

/// Reads the configuration that the arguments name.
pub fn load(args: &ServerArgs) -> Result<LoadedConfig, Failure> {
    // A configuration file among the arguments switches off the variables of the container.
    let container = (args.container && args.config.is_none()).then(Container::of_process).transpose()?;
    let file = container.as_ref().map_or(&args.config, |container| &container.file);
    let (name, text) = match file {
        Some(path) => (path.display().to_string(), read(path)?),
        None => (String::new(), String::new()),
    };
    let mut raw = RawConfig::parse(&name, &text)?;
    container.iter().for_each(|container| container.add_to(&mut raw));

    // The command line comes after the file and the variables, and so overrides them.
    for setting in &args.settings {
        raw.set(setting)?;
    }
    if let Some(source) = &args.follow {
        raw.set(&format!("quorate.follow={source}"))?;
    }

    if let Some(file) = &args.config {
        jvm_flags::report_ignored(&mut raw, file);
    }
    if args.check || args.strict {
        raw.be_strict();
    }
    if args.check {
        // At a start the last of several settings takes effect, but `--check` should find the mistake.
        raw.refuse_repeated();
    }

    // Defaults come last, since they fill only the keys that are still unset.
    let mut notes = Vec::new();
    if let (Some(members), Some(service)) = (args.members, &args.service) {
        stateful_set::add_members(&mut raw, members, service, &host_name().unwrap_or_default())?;
    }
    if args.config.is_none() && container.is_none() {
        notes = set_defaults(&mut raw)?;
    }

    // This comes before `myid`, which would be missing, too.
    misread_dirs::check(&raw)?;

    // Only errors about ports need the id.
    load_beside(&raw, notes, container).map_err(|failure| failure.with_setting(&raw, ServerId(0)))
}

/// Reads the files that settings name, and checks the configuration.
fn load_beside(
    raw: &RawConfig,
    mut notes: Vec<String>,
    container: Option<Container>,
) -> Result<LoadedConfig, Failure> {
    let dynamic = match raw.value(keys::DYNAMIC_CONFIG_FILE) {
        Some(file) => Some((file.to_owned(), read(Path::new(file))?)),
        None => None,
    };

    // The file `myid` takes precedence over a container's variable: the id belongs to the disk.
    let my_id = read_my_id(raw)?.or_else(|| Some(container.as_ref()?.id.clone()));
    let found = HostInputs { dynamic, my_id, host_name: host_name() };
    let (mut config, mut warnings) = check(raw, &found).map_err(Failure::Config)?;

    if let (Some(_), ServerMode::Ensemble(mode)) = (&config.guest, &mut config.mode) {
        // Guests are many and have no configured id, so each picks a random one. It is negative, unlike those of
        // members.
        mode.id = ServerId(-2 - (clock::seed() >> 2).cast_signed());
    }

    config.memory_limits = memory_limit::MemoryLimits::read().unwrap_or_default();
    if config.refuses_growth && config.memory_limits.hard.is_none() {
        notes.push(UNLIMITED_GROWTH.to_owned());
    }

    // Absolute, since the server may have to create their parent directories.
    config.data_dir = absolute(&config.data_dir);
    config.data_log_dir = absolute(&config.data_log_dir);

    let ensemble_id = read_ensemble_id(&config)?;

    // Read every secret now, so that an unusable file stops the start before anything has changed.
    let super_user = SuperUser::load(&config.access)?.map(Arc::new);
    let token_file = config.admin.as_ref().and_then(|admin| admin.token_file.as_deref());
    let admin_token = Arc::new(match token_file {
        Some(path) => AdminToken::load(path).map_err(in_file(path))?,
        None => AdminToken::in_data_dir(&config.data_dir),
    });
    let mut credentials = Credentials::load(&config, raw)?;
    warnings.extend(credentials.sasl_warning(&config));
    notes.extend(config.security.host_names_note(raw));

    if let Some(container) = &container {
        notes.push(container.summary.clone());
        let ignored = IgnoredProperties::find(container, raw);
        warnings.extend(container.warnings.iter().cloned().chain(ignored.warnings()));
        credentials.members.hint = ignored.handshake_hint().map(Arc::from);
    }

    let raw = raw.clone();
    Ok(LoadedConfig {
        config,
        raw,
        found,
        ensemble_id,
        notes,
        warnings,
        super_user,
        admin_token,
        credentials,
        container,
    })
}

/// Sets the defaults of a server without a configuration file: its ports are open to this machine only, and its data is
/// in the user's data directory.
fn set_defaults(raw: &mut RawConfig) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    if raw.value(keys::DATA_DIR).is_none() {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let base = variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share")));
        let Some(base) = base else {
            let expected = "a directory, since neither XDG_DATA_HOME nor HOME is set";
            return Err(ConfigError::new("default", keys::DATA_DIR.name, None, expected).into());
        };
        let dir = base.join("quorate").display().to_string();
        notes.push(format!("dataDir is not set: using {dir}"));
        raw.set_default(keys::DATA_DIR, &dir);
    }

    // With `server.N` lines, the client port may be in this server's line.
    let names_members = raw.settings().any(|setting| setting.key.starts_with("server."));
    if raw.value(keys::CLIENT_PORT).is_none() && !names_members {
        notes.push("clientPort is not set: listening on 127.0.0.1:2181".to_owned());
        raw.set_default(keys::CLIENT_PORT, "2181");
        raw.set_default(keys::CLIENT_PORT_ADDRESS, "127.0.0.1");
    }

    // The admin port is open by default, so without a file only this machine can reach it.
    raw.set_default(keys::ADMIN_SERVER_ADDRESS, "127.0.0.1");
    Ok(notes)
}

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::File::open(path).and_then(text::read).and_then(properties::decode).map_err(in_file(path))
}

fn read_my_id(raw: &RawConfig) -> Result<Option<(String, String)>, Failure> {
    let Some(dir) = raw.value(keys::DATA_DIR) else { return Ok(None) };
    let path = Path::new(dir).join("myid");
    let Some(bytes) = if_exists(&path, std::fs::read(&path))? else { return Ok(None) };
    let name = path.display().to_string();
    let line = text::decode_first_line(bytes)
        .map_err(|error| ConfigError::new(&name, "", None, error.to_string()))?;
    Ok(Some((name, line)))
}

/// Reads the id that `quorate setup install` or `quorate local` has given to a member.
fn read_ensemble_id(config: &Config) -> Result<Option<String>, Failure> {
    if config.guest.is_some() || matches!(config.mode, ServerMode::Standalone) {
        return Ok(None);
    }
    let path = config.data_dir.join(quorate_storage::ENSEMBLE_ID_FILE);
    let line =
        if_exists(&path, std::fs::File::open(&path).and_then(text::read).and_then(text::decode_first_line))?;
    Ok(line.map(|line| line.trim().to_owned()).filter(|id| !id.is_empty()))
}

/// Returns an absolute path. A relative one begins at the working directory.
pub fn absolute(path: impl AsRef<Path>) -> PathBuf {
    std::path::absolute(&path).unwrap_or_else(|_| path.as_ref().to_owned())
}

/// Returns the name of the pod, or of the machine if there is no pod.
fn host_name() -> Option<String> {
    let pod = std::env::var("POD_NAME").ok().filter(|name| !name.is_empty());
    let machine = || std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    pod.or_else(machine).map(|name| name.trim().to_owned())
}

/// Reads a secret from the first line of a file.
pub fn read_secret(path: &Path) -> Result<String, Failure> {
    let line = std::fs::File::open(path)
        .and_then(text::read)
        .and_then(text::decode_first_line)
        .map_err(in_file(path))?;
    let secret = line.trim().to_owned();
    if secret.is_empty() {
        let source = io::Error::new(io::ErrorKind::InvalidData, "the first line is empty, expected a secret");
        return Err(in_file(path)(source));
    }
    Ok(secret)
}
