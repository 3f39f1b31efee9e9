//! The steps that the deploy script of 0.6.0 asks a machine for, while an upgrade or a rollback has left that script in the
//! administrator's folder. It matches these exit statuses and words.

use std::path::Path;
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

use anyhow::ensure;
use quorate_base::Address;

use super::due_steps::DueSteps;
use super::service::{self, Service};
use crate::commands::data_dirs::OutputFormat;
use crate::commands::setup::backups::timer;
use crate::commands::setup::files;
use crate::commands::setup::install::{OlderFolder, PROGRAM, install_member};
use crate::commands::setup::roster::{LABEL, MemberLabel};
use crate::commands::setup::settings::CONFIG_DIR;

const STARTED: u8 = 10;
const UNCHANGED: u8 = 11;
/// Makes the script ask the ensemble again.
const TOO_LATE: u8 = 12;
/// How long the prompt of sudo may have delayed a restart. A voter may fail meanwhile.
const DELAY_MAX_SECONDS: u64 = 20;

/// What happens to a server that is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StoppedServer {
    Leave,
    Start,
}

pub fn update(folder: &Path, stopped: StoppedServer, form: OutputFormat) -> anyhow::Result<ExitCode> {
    let is_changed = install_member(folder, None, OlderFolder::Refuse, form)?.is_changed;
    timer::activate()?;
    let (service, due) = (Service::query()?, DueSteps::read()?);
    service.refresh()?;
    if service.needs_restart(&due)? {
        service.check_files(Path::new(PROGRAM), None)?;
    }

    if !service.is_running() && stopped == StoppedServer::Start {
        return service::start().map(|()| STARTED.into());
    }
    Ok(if is_changed || service.needs_reload(&due) { ExitCode::SUCCESS } else { UNCHANGED.into() })
}

pub fn state() -> anyhow::Result<String> {
    let (service, due) = (Service::query()?, DueSteps::read()?);
    if !service.needs_restart(&due)? {
        return Ok(if service.is_running() { "running" } else { "stopped" }.to_owned());
    }

    // During the restarts, each voter may be on either port.
    let label: MemberLabel = files::read_json(&Path::new(CONFIG_DIR).join(LABEL))?;
    let voters = label.ensemble.members.iter().filter(|member| member.joined);
    let ports = voters.flat_map(|voter| {
        due.admin_ports.iter().map(|&port| Address { host: voter.host.clone(), port }.to_string())
    });
    Ok(match due.admin_ports.len() {
        0 | 1 => "restart is due".to_owned(),
        _ => format!("restart is due; admin ports: {}", Vec::from_iter(ports).join(",")),
    })
}

/// Restarts the server. The script has checked the voters at the time `asked`.
pub fn restart(asked: u64) -> anyhow::Result<ExitCode> {
    if UNIX_EPOCH.elapsed()?.as_secs() > asked + DELAY_MAX_SECONDS {
        return Ok(TOO_LATE.into());
    }
    let service = Service::query()?;
    ensure!(service.is_running(), "the server has stopped in the meantime");

    // Whoever has restarted this member in the meantime may already be restarting the next one.
    if service.needs_restart(&DueSteps::read()?)? {
        service.restart()?;
    }
    Ok(ExitCode::SUCCESS)
}
