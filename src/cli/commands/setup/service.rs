//! `quorate setup service`: the steps of the deploy script on a member's machine.
//!
//! Invariants:
//! * a step is forgotten only after it has succeeded;
//! * only `restart` stops a server, and the script has asked the ensemble before it.
//!
//! See also: the record of what is due (`due_steps`).

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, bail, ensure};
use quorate_base::Address;
use quorate_base::settings::keys;

use super::args::{ServiceCommand, memory_bytes};
use super::backups::timer;
use super::due_steps::{DueSteps, FailedRestart, Step};
use super::files;
use super::folders::CONFIG;
use super::install::{OlderFolder, PROGRAM, install_member};
use super::roster::{LABEL, MemberLabel};
use super::settings::{CONFIG_DIR, DATA_DIR};
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

/// systemd's `infinity`.
const NO_LIMIT: u64 = u64::MAX;
/// How long the prompt of sudo may have delayed a restart. A voter may fail meanwhile.
const DELAY_MAX_SECONDS: u64 = 20;
/// The exit status with which `restart` makes the script ask the ensemble again.
const TOO_LATE: u8 = 12;

/// What `update` has done, and the exit status from which the script learns it. A terminal mixes the output with sudo's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Update {
    Changed = 0,
    Started = 10,
    Unchanged = 11,
}

/// The service, as systemd reports it.
struct Service {
    state: ServiceState,
    pid: u32,
    /// The time of the last start, in microseconds of the monotonic clock.
    started: u64,
    /// The limit in bytes that systemd has loaded.
    memory_max: u64,
    /// A service that has failed keeps that state through `systemctl disable --now`.
    is_disabled: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ServiceState {
    Running,
    /// systemd is starting the server, or is about to start it again after an exit. `systemctl start` waits for the result.
    Starting,
    Failed,
    Stopped,
}

/// What happens to a server that is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoppedServer {
    Leave,
    Start,
}

pub fn run(command: &ServiceCommand, form: OutputFormat) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Update { folder, start } => {
            let is_changed = install_member(folder, None, OlderFolder::Refuse, form)?.is_changed;
            let is_changed = is_changed || timer::is_due()?;
            timer::activate()?;
            let update = update(if *start { StoppedServer::Start } else { StoppedServer::Leave }, form)?;
            let update = if is_changed && update == Update::Unchanged { Update::Changed } else { update };
            return Ok(ExitCode::from(update as u8));
        }
        ServiceCommand::State => explain!(form, "{}", describe()?)?,
        ServiceCommand::Restart { asked } if UNIX_EPOCH.elapsed()?.as_secs() > asked + DELAY_MAX_SECONDS => {
            explain!(form, "the check of the voters is outdated, and will be repeated")?;
            return Ok(ExitCode::from(TOO_LATE));
        }
        ServiceCommand::Restart { .. } => restart()?,
        ServiceCommand::Load => quorate_server::check::load_files(&Path::new(CONFIG_DIR).join(CONFIG))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Takes the steps that need no other member to serve.
fn update(stopped: StoppedServer, form: OutputFormat) -> anyhow::Result<Update> {
    let service = Service::query()?;
    let new_limit =
        if DueSteps::read()?.has_new_memory_limit { installed_limit()? } else { service.memory_max };
    // A restart by hand that came before `daemon-reload` has kept the old limit.
    if new_limit != service.memory_max {
        DueSteps::record(&[Step::Restart])?;
    }
    let (mut due, mut update) = (DueSteps::read()?, Update::Unchanged);

    // systemd applies a limit to the running server, so one that is too low would end all members at once.
    let waits_for_restart = new_limit < service.memory_max && service.state == ServiceState::Running;
    if !waits_for_restart && load_unit(&mut due)? {
        update = Update::Changed;
    }

    match service.state {
        ServiceState::Running if service.started < due.stop_since => bail!(
            "a server from before the installation still runs; stop it with `sudo systemctl stop quorate`, and pass --start"
        ),
        ServiceState::Running if service.started < due.reload_since => {
            // `systemctl reload` only sends a signal, and succeeds even if the server rejects the settings.
            service.check_files()?;
            systemctl(&["reload", "quorate"])?;
            DueSteps { reload_since: 0, ..due }.store()?;
            explain!(form, "reloaded the server")?;
            return Ok(Update::Changed);
        }
        // Such settings must not reach the other members, which might restart by themselves.
        ServiceState::Running if service.needs_restart(&due) => {
            return service.check_files().map(|()| update);
        }
        ServiceState::Running => return Ok(update),
        _ if stopped == StoppedServer::Start => systemctl(&["enable", "--now", "quorate"])?,
        ServiceState::Starting => start("start")?,
        ServiceState::Failed
            if !service.is_disabled
                && due.failed_restart.is_some()
                && due.failed_restart == service.failure()? =>
        {
            start("start")?;
        }
        ServiceState::Failed | ServiceState::Stopped => return Ok(update),
    }
    explain!(form, "started the server")?;
    Ok(Update::Started)
}

/// Returns the line from which the script learns whether to restart the server.
fn describe() -> anyhow::Result<String> {
    let (service, due) = (Service::query()?, DueSteps::read()?);
    if service.state != ServiceState::Running {
        return Ok("stopped".to_owned());
    }
    if !service.needs_restart(&due) {
        return Ok("running".to_owned());
    }
    if due.admin_ports.len() < 2 {
        return Ok("restart is due".to_owned());
    }

    // During the restarts, each voter may be on either port.
    let label = installed_label()?;
    let voters = label.ensemble.members.iter().filter(|member| member.joined);
    let ports = voters.flat_map(|voter| {
        due.admin_ports.iter().map(|&port| Address { host: voter.host.clone(), port }.to_string())
    });
    Ok(format!("restart is due; admin ports: {}", Vec::from_iter(ports).join(",")))
}

fn installed_label() -> anyhow::Result<MemberLabel> {
    files::read_json(&Path::new(CONFIG_DIR).join(LABEL))
}

fn installed_limit() -> anyhow::Result<u64> {
    Ok(installed_label()?.ensemble.memory.as_deref().and_then(memory_bytes).unwrap_or(NO_LIMIT))
}

fn restart() -> anyhow::Result<()> {
    let (service, mut due) = (Service::query()?, DueSteps::read()?);
    // `systemctl restart` would start it.
    ensure!(service.state == ServiceState::Running, "the server has stopped in the meantime");

    // Whoever has restarted this member in the meantime may already be restarting the next one.
    if !service.needs_restart(&due) && !due.has_new_memory_limit {
        return Ok(());
    }
    service.check_files()?;
    load_unit(&mut due)?;
    start("restart")
}

/// Lets systemd read the unit and its memory limit, if one of them is new. Returns whether it was.
fn load_unit(due: &mut DueSteps) -> anyhow::Result<bool> {
    let is_new = due.has_new_unit || due.has_new_memory_limit;
    if is_new {
        systemctl(&["daemon-reload"])?;
        (due.has_new_unit, due.has_new_memory_limit) = (false, false);
        due.store()?;
    }
    Ok(is_new)
}

/// Starts the server with this command of systemctl. A failure is recorded, so that the next run may try again.
fn start(command: &str) -> anyhow::Result<()> {
    let result = systemctl(&[command, "quorate"]);
    let failed_restart = if result.is_ok() { None } else { Service::query()?.failure()? };
    DueSteps { failed_restart, ..DueSteps::read()? }.store()?;
    result
}

impl Service {
    fn query() -> anyhow::Result<Service> {
        let properties =
            "--property=ActiveState,ExecMainStartTimestampMonotonic,MainPID,MemoryMax,UnitFileState";
        let output =
            Command::new("systemctl").args(["show", properties, "quorate"]).stderr(Stdio::inherit()).output();
        let text = String::from_utf8(output.context("cannot run systemctl")?.stdout)?;
        let value = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.with_context(|| format!("systemctl does not report {name} of the service"))
        };

        let state = match value("ActiveState")? {
            "activating" => ServiceState::Starting,
            "failed" => ServiceState::Failed,
            "inactive" | "deactivating" => ServiceState::Stopped,
            _ => ServiceState::Running,
        };
        let started = value("ExecMainStartTimestampMonotonic")?.parse()?;
        let memory_max = value("MemoryMax")?.parse().unwrap_or(NO_LIMIT);
        Ok(Service {
            state,
            pid: value("MainPID")?.parse()?,
            started,
            memory_max,
            is_disabled: value("UnitFileState")? == "disabled",
        })
    }

    fn needs_restart(&self, due: &DueSteps) -> bool {
        self.state == ServiceState::Running && self.started <= due.restart_since
    }

    /// Fails unless the running server's user and groups can load the settings. `server --check` would also fail for what
    /// a start only warns of.
    fn check_files(&self) -> anyhow::Result<()> {
        let process =
            fs::read_to_string(format!("/proc/{}/status", self.pid)).context("the server has just ended")?;
        let ids = |name: &str| {
            let line = process.lines().find_map(|line| line.strip_prefix(name));
            Vec::from_iter(line.unwrap_or_default().split_whitespace())
        };
        let (user, mut groups) = (ids("Uid:")[0], ids("Groups:"));
        groups.insert(0, ids("Gid:")[0]);

        let mut command = Command::new("setpriv");
        command.args(["--reuid", user, "--regid", groups[0], "--groups", &groups.join(",")]);
        command.args([PROGRAM, "setup", "service", "load"]).current_dir("/");
        let status = command.status().context("cannot run setpriv")?;
        ensure!(
            status.success(),
            "the server would reject the new settings, so it keeps running with the old ones"
        );
        Ok(())
    }

    /// Describes the last start as a failed one; `None` for a disk without data.
    fn failure(&self) -> anyhow::Result<Option<FailedRestart>> {
        let config = files::read_config(&Path::new(CONFIG_DIR).join(CONFIG))?.unwrap_or_default();
        let dir = Path::new(config.value(keys::DATA_DIR).unwrap_or(DATA_DIR)).join("version-2");
        let identify = |name: String| Ok((fs::symlink_metadata(dir.join(&name))?.ino(), name));
        let data_files = files::list(&dir)?.into_iter().map(identify).collect::<anyhow::Result<Vec<_>>>()?;
        Ok((!data_files.is_empty()).then_some(FailedRestart { started: self.started, data_files }))
    }
}

fn systemctl(args: &[&str]) -> anyhow::Result<()> {
    if Command::new("systemctl").args(args).status().context("cannot run systemctl")?.success() {
        return Ok(());
    }
    bail!("`systemctl {}` has failed; see `journalctl --unit quorate`", args.join(" "))
}
