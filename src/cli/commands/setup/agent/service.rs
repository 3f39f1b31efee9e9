//! The server's service: its state in systemd, and the steps that make it apply the installed files.
//!
//! Invariants:
//! * a step is forgotten only after it has succeeded.
//!
//! See also: the record of what is due (`due_steps`).

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};

use super::due_steps::DueSteps;
use super::protocol::ServiceState;
use crate::commands::setup::args::memory_bytes;
use crate::commands::setup::files;
use crate::commands::setup::install::{DROP_INS, PROGRAM};
use crate::commands::setup::installed_files::MEMORY_LIMIT;

/// systemd's `infinity`.
const NO_LIMIT: u64 = u64::MAX;

/// The service, as systemd reports it.
pub struct Service {
    pub state: ServiceState,
    pub pid: u32,
    /// The time of the last start, in microseconds of the monotonic clock.
    pub started: u64,
    /// The limit in bytes that systemd has loaded.
    memory_max: u64,
}

impl Service {
    pub fn query() -> anyhow::Result<Service> {
        let properties =
            "--property=ActiveState,ExecMainStartTimestampMonotonic,MainPID,MemoryMax,UnitFileState";
        let output =
            Command::new("systemctl").args(["show", properties, "quorate"]).stderr(Stdio::inherit()).output();
        let text = String::from_utf8(output.context("cannot run systemctl")?.stdout)?;
        let value = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.with_context(|| format!("systemctl does not report {name} of the service"))
        };

        // A service that has failed keeps that state through `systemctl disable --now`.
        let state = match value("ActiveState")? {
            "activating" => ServiceState::Starting,
            "failed" if value("UnitFileState")? != "disabled" => ServiceState::Failed,
            "failed" | "inactive" | "deactivating" => ServiceState::Stopped,
            _ => ServiceState::Running,
        };
        Ok(Service {
            state,
            pid: value("MainPID")?.parse()?,
            started: value("ExecMainStartTimestampMonotonic")?.parse()?,
            memory_max: value("MemoryMax")?.parse().unwrap_or(NO_LIMIT),
        })
    }

    pub fn is_running(&self) -> bool {
        self.state == ServiceState::Running
    }

    /// Fails if the server that runs is from before the machine became this member.
    pub fn check_is_member(&self, due: &DueSteps) -> anyhow::Result<()> {
        ensure!(!self.is_running() || self.started >= due.stop_since, Service::FOREIGN);
        Ok(())
    }

    pub const FOREIGN: &str = "a server from before the installation still runs; stop it with `sudo systemctl stop quorate`, and pass --start";

    pub fn needs_reload(&self, due: &DueSteps) -> bool {
        self.is_running() && self.started < due.reload_since
    }

    pub fn needs_restart(&self, due: &DueSteps) -> anyhow::Result<bool> {
        // A restart by hand that came before `daemon-reload` has kept the old limit.
        let has_old_limit = due.has_new_memory_limit && installed_limit()? != self.memory_max;
        Ok(self.is_running() && (self.started <= due.restart_since || has_old_limit))
    }

    /// Takes the due steps that stop no server.
    pub fn refresh(&self) -> anyhow::Result<()> {
        let due = DueSteps::read()?;
        self.check_is_member(&due)?;

        // systemd applies a limit to the running server, so one that is too low would end all members at once.
        if !self.needs_restart(&due)? {
            load_unit()?;
        }
        if self.needs_reload(&due) {
            // `systemctl reload` only sends a signal, and succeeds even if the server rejects the settings.
            self.check_files(Path::new(PROGRAM), None)?;
            systemctl(&["reload", "quorate"])?;
            DueSteps { reload_since: 0, ..DueSteps::read()? }.store()?;
        }
        Ok(())
    }

    /// Restarts the server, unless it runs and would reject the installed files.
    pub fn restart(&self) -> anyhow::Result<()> {
        if self.is_running() {
            self.check_files(Path::new(PROGRAM), None)?;
        }
        load_unit()?;
        systemctl(&["restart", "quorate"])
    }

    /// Fails unless `program` can load `config`, by default the installed one, with the running server's user and groups.
    /// `server --check` would also fail for what a start only warns of.
    pub fn check_files(&self, program: &Path, config: Option<&Path>) -> anyhow::Result<()> {
        let [user, group, groups] = self.credentials()?;
        let mut command = Command::new("setpriv");
        command.args(["--reuid", &user, "--regid", &group, "--groups", &groups]);
        command.arg(program).args(["setup", "service", "load"]).args(config).current_dir("/");
        let status = command.status().context("cannot run setpriv")?;
        ensure!(status.success(), "the server would reject these settings, so it keeps running as it is");
        Ok(())
    }

    /// Returns the ids of the running server's user, its group, and all its groups.
    pub fn credentials(&self) -> anyhow::Result<[String; 3]> {
        let process =
            fs::read_to_string(format!("/proc/{}/status", self.pid)).context("the server has just ended")?;
        let ids = |name: &str| {
            let line = process.lines().find_map(|line| line.strip_prefix(name));
            Vec::from_iter(line.unwrap_or_default().split_whitespace())
        };
        let (user, mut groups) = (ids("Uid:")[0], ids("Groups:"));
        groups.insert(0, ids("Gid:")[0]);
        Ok([user.to_owned(), groups[0].to_owned(), groups.join(",")])
    }
}

pub fn start() -> anyhow::Result<()> {
    load_unit()?;
    systemctl(&["enable", "--now", "quorate"])
}

/// Lets systemd read the unit and its memory limit, if one of them is new.
fn load_unit() -> anyhow::Result<()> {
    let due = DueSteps::read()?;
    if due.has_new_unit || due.has_new_memory_limit {
        systemctl(&["daemon-reload"])?;
        DueSteps { has_new_unit: false, has_new_memory_limit: false, ..due }.store()?;
    }
    Ok(())
}

fn installed_limit() -> anyhow::Result<u64> {
    let text = files::read_optional(&Path::new("/").join(DROP_INS).join(MEMORY_LIMIT))?.unwrap_or_default();
    Ok(text.lines().find_map(|line| memory_bytes(line.strip_prefix("MemoryMax=")?)).unwrap_or(NO_LIMIT))
}

pub fn systemctl(args: &[&str]) -> anyhow::Result<()> {
    if Command::new("systemctl").args(args).status().context("cannot run systemctl")?.success() {
        return Ok(());
    }
    bail!("`systemctl {}` has failed; see `journalctl --unit quorate`", args.join(" "))
}
