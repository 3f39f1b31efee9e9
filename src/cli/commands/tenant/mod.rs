//! `quorate tenant`: adds, lists, changes and removes tenants.
//!
//! Invariants:
//! * every command that succeeds names the holes, also in a dry run;
//! * a fence is lifted, and data is deleted, only after a question or with `--yes`.
//!
//! See also: the requests (`tools::tenants`).

mod args;
mod changes;
mod listing;

use std::process::ExitCode;

use quorate_tools::admin_address::Admin;
use quorate_tools::tenants::TenantList;

use crate::connection::Endpoint;
use crate::runtime::call;
pub use args::TenantArgs;
use args::TenantCommand;

/// Runs `quorate tenant`.
pub fn run(args: &TenantArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        TenantCommand::Add(args) => changes::add(args)?,
        TenantCommand::List(args) => listing::list(args)?,
        TenantCommand::Set(args) => changes::set(args)?,
        TenantCommand::Remove(args) => changes::remove(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn fetch(endpoint: &Endpoint) -> anyhow::Result<TenantList> {
    let mut members = endpoint.members();

    // Admin ports alone name an ensemble, and the default server may belong to another one.
    if matches!(members.admin, Admin::At(_)) && endpoint.servers == Endpoint::default().servers {
        members.servers.clear();
    }
    call(TenantList::fetch(&members))
}
