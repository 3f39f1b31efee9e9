//! `quorate setup service`: the part of `quorate deploy` that runs on a machine, as root.
//!
//! Invariants:
//! * the agent decides nothing: it reports, and takes the steps that it is asked for;
//! * a step that has begun ends without the connection;
//! * a machine has one agent at a time.
//!
//! See also: the administrator's side (`deploy`).

mod connection;
pub mod due_steps;
mod own_word;
mod portion;
mod ports;
mod program;
pub mod protocol;
mod requests;
mod restore;
mod script_steps;
mod service;
mod trial;

use std::path::Path;
use std::process::ExitCode;

use super::args::ServiceCommand;
use super::folders::CONFIG;
use super::settings::CONFIG_DIR;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::output::say;

pub fn run(command: &ServiceCommand, form: OutputFormat) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Protocol => say!("{}", protocol::VERSION)?,
        ServiceCommand::Serve => connection::serve()?,
        ServiceCommand::Load { config } => {
            let installed = Path::new(CONFIG_DIR).join(CONFIG);
            quorate_server::check::load_files(config.as_ref().unwrap_or(&installed))?;
        }
        ServiceCommand::Update { folder, start } => {
            let stopped =
                if *start { script_steps::StoppedServer::Start } else { script_steps::StoppedServer::Leave };
            return script_steps::update(folder, stopped, form);
        }
        ServiceCommand::State => say!("{}", script_steps::state()?)?,
        ServiceCommand::Restart { asked } => return script_steps::restart(*asked),
    }
    Ok(ExitCode::SUCCESS)
}
