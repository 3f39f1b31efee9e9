//! `quorate setup run-backup`: the job that the timer starts on each member.
//!
//! Periods begin at multiples of their length since 1970. So all members agree on them, and backups do not drift.
//!
//! Invariants:
//! * a backup counts only after this machine has saved it, or has loaded it;
//! * only a server that is in a quorum is saved, since another one may have an old tree;
//! * the work is done by `quorate snapshot` in child processes, so the job records even a lack of memory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, bail, ensure};
use quorate_api::backup_schedule::{BackupSchedule, JobResult, RESULT_FILE, StoredBackup};
use quorate_api::date;
use quorate_api::server_info::Role;
use quorate_base::Address;
use quorate_base::settings::{ZooCfg, keys};
use quorate_security::certificate::{Host, matches_any_host, parse_pem};
use serde::Deserialize;
use serde_json::json;

use super::installation::{check_directory, directory};
use super::variables::{self, Variables};
use crate::commands::data_dirs::OutputFormat;
use crate::commands::setup::files;
use crate::commands::setup::folders::CONFIG;
use crate::commands::setup::member_dirs::{MemberDirs, below};
use crate::commands::setup::roster::{LABEL, MemberLabel};
use crate::commands::setup::settings::{CONFIG_DIR, admin_ports};
use crate::connection::admin_target::{AdminTarget, NamedBy};
use crate::connection::{ConnectionOptions, Endpoint};
use crate::runtime::call;
use crate::terminal::result_output::{explain, print_result};

/// Limit of an error's length in the server's reports.
const ERROR_CHARS_MAX: usize = 400;

struct Job<'a> {
    root: &'a Path,
    config_dir: PathBuf,
    config: ZooCfg,
    label: &'a MemberLabel,
    schedule: &'a BackupSchedule,
    variables: Variables,
}

/// A line of `quorate snapshot list --json`.
#[derive(Deserialize)]
struct ListedBackup {
    file: String,
    bytes: u64,
    time: String,
    ensemble: Option<String>,
}

/// Makes sure that the current period has a backup, and records the result for the server of the machine at `root`.
pub fn run(root: &Path, form: OutputFormat) -> anyhow::Result<()> {
    let config_dir = below(root, CONFIG_DIR);
    let label: MemberLabel = files::read_json(&config_dir.join(LABEL))?;
    let Some(schedule) = &label.ensemble.backup else {
        return Ok(explain!(form, "this member has no backup schedule")?);
    };
    label.ensemble.check_texts()?;
    let config = files::read_config(&config_dir.join(CONFIG))?.unwrap_or_default();
    let dirs = MemberDirs::of(&config, root);
    ensure!(!dirs.lacks_my_id(), "{} has no myid; mount its disk", dirs.data.display());

    let record = dirs.data.join(RESULT_FILE);
    let known = files::read_json::<JobResult>(&record).ok();
    let known = known.filter(|old| old.destination == schedule.destination).and_then(|old| old.last_good);
    let mut job = Job { root, config_dir, config, label: &label, schedule, variables: Variables::default() };
    let outcome = job.read_variables().and_then(|()| job.back_up(known.as_ref()));
    let outcome = outcome.map_err(|error| job.variables.redact(&format!("{error:#}")));

    let result = JobResult {
        destination: schedule.destination.clone(),
        last_good: outcome.clone().ok().or(known),
        error: outcome.as_ref().err().map(|error| error.chars().take(ERROR_CHARS_MAX).collect()),
    };
    let recorded = files::write_as(&record, files::to_json(&result)?.as_bytes(), 0o644, None);
    let backup = outcome.map_err(anyhow::Error::msg)?;
    recorded?;
    print_result(form, &json!({"file": backup.file}))?;
    Ok(explain!(form, "the backup of this period is {}", backup.file)?)
}

impl Job<'_> {
    fn read_variables(&mut self) -> anyhow::Result<()> {
        let text = variables::read(&self.label.ensemble, &self.config_dir)?.unwrap_or_default();
        self.variables =
            Variables::parse(&text).with_context(|| format!("cannot use {}", variables::FILE))?;
        Ok(())
    }

    /// Returns a good backup of the current period, and saves one if there is none. `known` needs no further check.
    fn back_up(&self, known: Option<&StoredBackup>) -> anyhow::Result<StoredBackup> {
        let dir = directory(self.schedule, self.root);
        dir.iter().try_for_each(|dir| check_directory(dir, self.root))?;
        let folder = dir.map_or_else(|| self.schedule.destination.clone(), |dir| dir.display().to_string());

        // A backup is worth more than the limit of one for each period, so it is saved even without a listing.
        let current = self.current_backups(&folder).unwrap_or_else(|error| {
            eprintln!("warning: {}", self.variables.redact(&format!("{error:#}")));
            Vec::new()
        });
        for backup in current.into_iter().rev() {
            if known == Some(&backup) || self.snapshot(&["check", &backup.file]).is_ok() {
                return Ok(backup);
            }
            eprintln!("warning: cannot load {}; it does not count as a backup", backup.file);
        }
        self.save(&folder)
    }

    /// Returns the ensemble's backups of the current period, oldest first.
    fn current_backups(&self, folder: &str) -> anyhow::Result<Vec<StoredBackup>> {
        let now = UNIX_EPOCH.elapsed()?.as_secs();
        // Another member's clock may be a little ahead. A time far ahead must not stop the backups until then.
        let times = now - now % self.schedule.period_seconds()..=now + self.schedule.run_interval_seconds();
        let mut backups = self.own_backups(folder)?;
        backups.retain(|backup| times.contains(&backup.saved_seconds));
        Ok(backups)
    }

    fn own_backups(&self, folder: &str) -> anyhow::Result<Vec<StoredBackup>> {
        let mut backups = Vec::new();
        for line in self.snapshot(&["list", "--json", folder])?.lines() {
            let ListedBackup { file, bytes, time, ensemble } = serde_json::from_str(line)?;
            if ensemble.as_ref() == Some(&self.label.ensemble.id)
                && let Some(saved_seconds) = date::parse_compact(&time)
            {
                backups.push(StoredBackup { file, bytes, saved_seconds });
            }
        }
        Ok(backups)
    }

    fn save(&self, folder: &str) -> anyhow::Result<StoredBackup> {
        let (admin, token) = (self.admin_address(), self.config_dir.join("token").display().to_string());
        let trusted =
            self.label.ensemble.secure.then(|| self.config_dir.join("ca.crt").display().to_string());
        check_serving(&admin, trusted.as_deref())?;

        let (keep, id) = (self.schedule.keep.to_string(), &self.label.ensemble.id);
        let mut args = vec!["save", folder, "--json", "--keep", &keep, "--ensemble", id];
        args.extend(["--context", "none", "--admin", &admin, "--auth-file", &token]);
        args.extend(trusted.iter().flat_map(|file| ["--tls-ca", file]));
        let saved: serde_json::Value = serde_json::from_str(&self.snapshot(&args)?)?;

        // Without a listing, no old backup is deleted and every run saves, so somebody must learn of that.
        let listed = self.own_backups(folder)?.into_iter().find(|backup| saved["file"] == backup.file);
        listed.with_context(|| format!("{folder} does not list the new backup"))
    }

    /// Returns the address of this member's admin port. The machine may not know the name that the others use for it, so
    /// that is used only if the port or its certificate rules out loopback.
    fn admin_address(&self) -> String {
        let names_loopback = || {
            let certificates = parse_pem(&files::read(&self.config_dir.join("server.pem")).ok()?).ok()?;
            Some(matches_any_host(certificates.first()?, &[Host::parse("127.0.0.1")]))
        };
        let host = match self.config.value(keys::ADMIN_SERVER_ADDRESS) {
            None | Some("" | "0.0.0.0" | "::") if names_loopback() != Some(false) => "127.0.0.1",
            Some(loopback @ ("127.0.0.1" | "::1" | "localhost")) => loopback,
            Some(address) if !self.label.ensemble.secure => address,
            _ => &self.label.member.host,
        };

        let ports = admin_ports(&self.config);
        let (scheme, port) = ports.strip_prefix("https://:").map_or(("", &*ports), |port| ("https://", port));
        format!("{scheme}{}", Address { host: host.to_owned(), port: port.parse().unwrap_or_default() })
    }

    /// Runs `quorate snapshot` with the job's variables, and returns its output. Its warnings go to the journal.
    fn snapshot(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("snapshot").args(args).envs(&self.variables.0).stdin(Stdio::null());
        let output = command.output().context("cannot run quorate snapshot")?;
        let messages = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            eprint!("{}", self.variables.redact(&messages));
            return Ok(String::from_utf8(output.stdout)?);
        }
        match messages.rsplit_once("quorate: ") {
            Some((_, error)) if output.status.code().is_some() => bail!("{}", error.trim()),
            _ => bail!("`quorate snapshot {}` has ended with {}", args[0], output.status),
        }
    }
}

/// Fails unless the server at this admin port is in sync with its ensemble.
fn check_serving(admin: &str, trusted: Option<&str>) -> anyhow::Result<()> {
    let options: ConnectionOptions = serde_json::from_value(json!({"admin": admin, "tlsCa": trusted}))?;
    let target = AdminTarget { endpoint: options.apply(Endpoint::default())?, named_by: NamedBy::Flag };
    let role = call(async { Ok(target.ports().await?[0].server_state().await) })?;
    match role {
        Some(Role::Leader | Role::Follower | Role::Observer | Role::Standby | Role::Standalone) => Ok(()),
        Some(Role::ReadOnly | Role::Looking) | None => {
            bail!("the server at {admin} does not reply, or has no quorum")
        }
    }
}
