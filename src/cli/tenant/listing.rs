//! `quorate tenant list`, and the lines about isolation with which every tenant command ends.

use quorate_admin::status::table::size;
use quorate_admin::tenants::TenantList;
use quorate_api::table;
use quorate_api::tenant::{TenantMode, TenantReport};

use super::args::SharedArgs;
use crate::members::{users_cell, warn_of_silent};
use crate::output::{printable, printable_json, say, with_commas};

const HEAD: [&str; 9] =
    ["NAME", "PATH", "MODE", "NODES", "BYTES", "REFUSED", "OVER QUOTA", "WRITERS", "READERS"];

pub fn list(args: &SharedArgs) -> anyhow::Result<()> {
    let list = super::fetch(&args.connection.resolve_admin()?)?;
    if args.json {
        return Ok(say!("{}", printable_json(&list.to_json().to_string()))?);
    }

    warn_of_silent(&list.silent);
    if !list.tenants.is_empty() {
        let lines = [HEAD.map(str::to_owned)].into_iter().chain(list.tenants.values().map(row));
        say!("{}", table(&Vec::from_iter(lines)))?;
    }
    print_isolation(&list)
}

pub fn print_isolation(list: &TenantList) -> anyhow::Result<()> {
    let isolation = list.isolation();
    for line in [isolation.summary()].into_iter().chain(isolation.warnings()) {
        say!("{line}")?;
    }
    Ok(())
}

fn row(tenant: &TenantReport) -> [String; 9] {
    let spec = &tenant.spec;
    let mode = match spec.mode {
        TenantMode::Enforce => "enforce",
        TenantMode::Report => "report",
    };
    [
        printable(&tenant.name),
        printable(&spec.path),
        mode.to_owned(),
        usage(tenant.nodes, spec.quota.nodes, with_commas),
        usage(tenant.bytes, spec.quota.bytes, size),
        with_commas(tenant.refusals),
        with_commas(tenant.quota_refusals),
        users_cell(&spec.writers),
        users_cell(&spec.readers),
    ]
}

fn usage(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> String {
    format(used) + &limit.map(|limit| format!(" of {}", format(limit))).unwrap_or_default()
}
