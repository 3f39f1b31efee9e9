//! `quorate tenant list`, and the lines about isolation with which every tenant command ends.

use quorate_api::date;
use quorate_api::table;
use quorate_api::tenant::{TenantMode, TenantReport};
use quorate_tools::status::table::size;
use quorate_tools::tenants::TenantList;

use super::args::SharedArgs;
use crate::terminal::members::{users_cell, warn_of_silent};
use crate::terminal::output::{printable, printable_json, say, with_commas};

const HEAD: [&str; 9] =
    ["NAME", "PATH", "MODE", "NODES", "BYTES", "REFUSED", "OVER QUOTA", "WRITERS", "READERS"];
const CLIENTS_HEAD: [&str; 6] = ["IDENTITY", "READS", "WRITES", "WATCHES", "LAST SEEN", "FROM"];

pub fn list(args: &SharedArgs) -> anyhow::Result<()> {
    let list = super::fetch(&args.connection.resolve_admin()?)?;
    if args.json {
        return Ok(say!("{}", printable_json(&list.to_json().to_string()))?);
    }

    warn_of_silent(&list.silent);
    for user in &list.uneven_users {
        eprintln!(
            "warning: the members differ in the login of {}, so some of its connections fail",
            printable(user)
        );
    }
    if !list.tenants.is_empty() {
        let lines = [HEAD.map(str::to_owned)].into_iter().chain(list.tenants.values().map(row));
        say!("{}", table(&Vec::from_iter(lines)))?;
    }
    print_isolation(&list)?;
    for user in &list.rotating_users {
        say!("rotation: {} has a next password; see `quorate status`", printable(user))?;
    }
    list.tenants.values().try_for_each(print_refused_clients)
}

fn print_refused_clients(tenant: &TenantReport) -> anyhow::Result<()> {
    let name = printable(&tenant.name);
    if !tenant.refused_clients.is_empty() {
        let rows = tenant.refused_clients.iter().map(|client| {
            let [reads, writes, watches] = [client.reads, client.writes, client.watches].map(with_commas);
            let (time, from) = (date::precise(client.last_seen_ms), printable(&client.last_address));
            [users_cell(&client.identities), reads, writes, watches, time, from]
        });
        let lines = Vec::from_iter([CLIENTS_HEAD.map(str::to_owned)].into_iter().chain(rows));
        say!("\ntenant {name} would refuse:\n{}", table(&lines))?;
    }
    if tenant.refused_clients_truncated {
        say!(
            "warning: tenant {name} had more such clients than a member keeps; admit these, and list again later"
        )?;
    }
    Ok(())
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
