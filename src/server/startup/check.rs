//! `quorate server --check`: checks whether a start would succeed.
//!
//! Invariants:
//! * no file is created, changed or locked, and no port is opened, so that a server may run meanwhile.
//!
//! See also: the meaning of settings (`config`), what a start refuses (`decision`).

use std::io::{self, Write as _};
use std::path::Path;

use nix::unistd::{AccessFlags, access};

use crate::config::{Config, ConfigError, ServerMode};
use crate::exit::Failure;
use crate::monitors::reachability;
use crate::net::tls::ServerTls;
use crate::report::conditions::certificates;
use crate::report::readiness::waiting;
use crate::startup::decision::StartDecision;
use crate::startup::load::{LoadedConfig, load, load_for_start};
use crate::startup::membership::{disk_of, has_left_ensemble, layout_of};
use crate::startup::settings;
use crate::{ServerArgs, clock};
use quorate_api::condition::Condition;
use quorate_api::report::STANDALONE_MEMBER;
use quorate_base::settings::keys;
use quorate_base::{EnsembleConfig, SourceRecord};
use quorate_storage::inspect::{check_both_dirs, check_dirs};
use quorate_storage::stopped::stored_membership;
use quorate_storage::{Error, FileSystem, LOCK_FILE, Layout, OnDamage, Options, source_record};

/// Checks the configuration, and prints notes and warnings if it can be used.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    let loaded = load_for_start(args)?;
    let layout = layout_of(&loaded);
    loaded.authenticator()?;
    let checked = check_directories(&loaded, &layout).and_then(|()| StartDecision::reach(&loaded));
    checked.map_err(|failure| failure.with_setting(&loaded.raw, loaded.config.id()))?;

    crate::logs::audit_file::check(&loaded.config, &loaded.raw)?;

    // Without reconfig the configured membership takes precedence over the stored one.
    let stored =
        stored_membership(&FileSystem, &layout)?.current.filter(|_| loaded.config.changes.reconfig_enabled);
    let stored = stored.and_then(|(text, _)| EnsembleConfig::parse(&text).ok()).unwrap_or_default();
    check_client_port(&loaded, &stored)?;

    // A standby whose settings no longer name its source can start, so this is only a warning.
    let is_following =
        matches!(source_record(&FileSystem, &layout), Ok(Some(SourceRecord::Following { .. })));
    let no_source =
        (is_following && loaded.config.source.is_none()).then(|| waiting::no_source().to_string());
    let left_ensemble = has_left_ensemble(&loaded).then(|| STANDALONE_MEMBER.to_owned());

    let lost_files = check_lost_files(&loaded, &layout)?;

    let mut text = String::new();
    for line in
        loaded.notes.iter().chain(&loaded.warnings).chain(&no_source).chain(&left_ensemble).chain(&lost_files)
    {
        text += &format!("{line}\n");
    }
    text.extend(root_users_note(&loaded).map(|line| format!("{line}\n")));
    text.extend(crate::systemd::sandbox_notes(&loaded.config).into_iter().map(|line| line + "\n"));
    text.extend(listen_warning(&loaded.config, &stored).map(|line| line + "\n"));
    text.extend(certificate_warnings(&loaded).iter().map(|condition| format!("{condition}\n")));
    let text = match args.json {
        true => format!("{}\n", serde_json::json!({"valid": true, "notes": Vec::from_iter(text.lines())})),
        false => text + "configuration is valid\n",
    };
    let written = io::stdout().write_all(text.as_bytes());
    written.map_err(|error| Failure::Unexpected(format!("cannot write to standard output: {error}")))
}

/// Checks the configuration at `path` and the files that it names. Unlike [`run`], it accepts all that a start accepts.
pub fn load_files(path: &Path) -> Result<(), Failure> {
    let loaded = load(&ServerArgs { config: Some(path.to_owned()), ..ServerArgs::default() })?;
    loaded.authenticator()?;
    crate::logs::audit_file::check(&loaded.config, &loaded.raw)?;
    Ok(())
}

/// Fails if a server without peers lacks its snapshots or its log. Any other starts without its vote, so it gets a warning.
fn check_lost_files(loaded: &LoadedConfig, layout: &Layout) -> Result<Option<String>, Failure> {
    let config = &loaded.config;
    let on_damage = disk_of(layout).membership(&settings::of_replica(loaded, None, None)).on_damage;
    let options = Options { trust_empty: config.storage.trust_empty, ..Options::default() };
    match check_both_dirs(&FileSystem, layout, &options) {
        // With identity files, the start decides about a volume that is new.
        Err(error) if !error.is_damage() || config.identity.is_some() => Ok(None),
        Err(error) if on_damage == OnDamage::Refuse => Err(error.into()),
        checked => Ok(checked.err().map(|error| error.to_string())),
    }
}

/// Returns how to keep ZooKeeper's recipe for backups, if the data is that of a server that has accepted it unasked.
fn root_users_note(loaded: &LoadedConfig) -> Option<&'static str> {
    let config = &loaded.config;
    let is_decided = loaded.raw.value(keys::ADMIN_SNAPSHOT_ENABLED).is_some() || config.access.tenants;
    if is_decided || config.admin.is_none() || config.guest.is_some() {
        return None;
    }

    // ZooKeeper leaves no lock file, and Quorate 0.6.0 no token.
    let lacks_token = loaded.admin_token.generated_file().is_some_and(|file| !file.exists());
    let is_taken_over = lacks_token || !config.data_dir.join(LOCK_FILE).exists();
    (is_taken_over && config.data_dir.join("version-2").exists()).then_some(
        "if your backups log in to the admin port as a user in the ACL of /, add admin.snapshot.enabled=true, and for \
         restores admin.restore.enabled=true; otherwise only the admin token and super count",
    )
}

fn certificate_warnings(loaded: &LoadedConfig) -> Vec<Condition> {
    let tls = ServerTls::plain();
    loaded.credentials.apply(&tls);
    certificates::conditions(&tls, clock::now().wall_ms / 1000)
}

/// Returns why the others could not reach this member. Only a warning: a proxy may forward their connections.
fn listen_warning(config: &Config, stored: &EnsembleConfig) -> Option<String> {
    let ServerMode::Ensemble(mode) = &config.mode else { return None };
    if mode.listen_on_all {
        return None;
    }
    let ensemble = if stored.members.contains_key(&mode.id) { stored } else { &mode.members };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let warning = runtime.block_on(reachability::predict_warning(mode.id, ensemble));
    runtime.shutdown_background(); // a lookup may still hang
    warning
}

/// Checks the data directories as a start does, but does not create them.
fn check_directories(loaded: &LoadedConfig, layout: &Layout) -> Result<(), Failure> {
    let dir_autocreate = loaded.config.storage.create_directories;
    check_dirs(&FileSystem, layout, &Options { dir_autocreate, ..Options::default() })?;

    let [snapshots, logs] = [&layout.data_dir, &layout.log_dir].map(|dir| dir.join("version-2"));
    check_writable(&snapshots)?;
    check_writable(&logs)?;

    if snapshots != logs {
        // With identity files, the start moves the log to its directory.
        if loaded.config.identity.is_none() {
            refuse_misplaced(&snapshots, "log.", &logs)?;
        }
        refuse_misplaced(&logs, "snapshot.", &snapshots)?;
    }
    Ok(())
}

/// Returns an error if `dir` has a file that belongs in the directory `expected`, which may not exist yet.
fn refuse_misplaced(dir: &Path, prefix: &str, expected: &Path) -> Result<(), Failure> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    match entries.map(|entry| entry.path()).find(|path| has_prefix(path, prefix)) {
        Some(path) => Err(Error::Misplaced { path, expected: expected.to_owned() }.into()),
        None => Ok(()),
    }
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
}

/// Returns an error if a start could not create files in `dir`, or not create `dir` itself.
pub fn check_writable(dir: &Path) -> Result<(), Failure> {
    let failure = |source| Failure::Write { path: dir.to_owned(), source };
    // The ancestors of a relative path do not include the working directory.
    let nearest = dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("."));
    if !nearest.is_dir() {
        return Err(failure(io::ErrorKind::NotADirectory.into()));
    }
    access(nearest, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|error| failure(error.into()))
}

/// Returns an error if no client could reach the server: neither the settings nor its line of the membership have a
/// port.
fn check_client_port(loaded: &LoadedConfig, stored: &EnsembleConfig) -> Result<(), Failure> {
    let own_member = stored.members.get(&loaded.config.id());
    let is_in_membership =
        own_member.is_some_and(|member| member.client.is_some() || member.secure_client.is_some());
    if is_in_membership || loaded.config.client.is_some() || loaded.config.security.secure_client.is_some() {
        return Ok(());
    }
    let file = Some(loaded.raw.file()).filter(|file| !file.is_empty()).unwrap_or("command line");
    Err(ConfigError::new(file, keys::CLIENT_PORT.name, None, "a port for clients, such as 2181").into())
}
