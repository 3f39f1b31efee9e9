//! `quorate status`: every member of an ensemble in one table.
//!
//! In: [`StatusArgs`]. Out: a table or JSON, and an exit code for the quorum.
//!
//! Invariants:
//! * it works with every server that supports ZooKeeper's four-letter words;
//! * the exit code is 0 with a quorum and 1 without one.
//!
//! See also: the queries and the table (`admin::status`).

pub mod diagnose;

use std::process::ExitCode;

use anyhow::Context as _;
use quorate_admin::status::members::{self, Admin};
use quorate_admin::status::query::AdminPortChoice;
use quorate_admin::status::table;

use super::connect_string::{ConnectString, ConnectStringError};
use super::output;
use super::transport::TransportArgs;

const NOTES: &str = "\
One server is enough: the others are found from the membership. The exit code is 1 if there is no quorum.
A dash means that a value is unknown. Servers report more if 4lw.commands.whitelist contains conf and mntr. Quorate's
servers also report on their admin port, including the other members if there is no quorum.

Examples:
  quorate status                                     the ensemble of the server at localhost:2181
  quorate status --server zk1:2181,zk2:2181
  quorate status --server zk1:2181 --admin zk1:9090,zk2:9090
  quorate status --json | jq '.members[] | select(.serves | not)'";

/// Arguments of `quorate status`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct StatusArgs {
    /// Servers as `host:port,…`.
    #[arg(long, default_value = "localhost:2181", value_name = "LIST", value_parser = ConnectString::parse)]
    server: ConnectString,
    /// Admin port of all servers, or admin ports as `host:port,…`; 0 for none [default: 8080, or that of `quorate
    /// local`].
    #[arg(long, value_name = "PORT|LIST", value_parser = parse_admin)]
    admin: Option<Admin>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    transport: TransportArgs,
}

fn parse_admin(text: &str) -> Result<Admin, ConnectStringError> {
    match text.trim().parse() {
        Ok(0) => Ok(Admin::OnHosts(AdminPortChoice::Skip)),
        Ok(port) => Ok(Admin::OnHosts(AdminPortChoice::At(port))),
        Err(_) => ConnectString::parse(text).map(|servers| Admin::At(servers.addresses)),
    }
}

/// Runs `quorate status`.
pub fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let admin = args.admin.clone().unwrap_or(Admin::OnHosts(AdminPortChoice::Default));
    let overview = block_on(members::survey(&args.server.addresses, &admin, &args.transport.read()?))?;
    let text = if args.json { format!("{}\n", table::json(&overview)) } else { table::text(&overview) };
    output::print(text.as_bytes())?;
    Ok(if overview.has_quorum() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a task on this thread, without waiting for unfinished name lookups.
pub(super) fn block_on<T>(task: impl Future<Output = T>) -> anyhow::Result<T> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start tasks")?;
    let result = runtime.block_on(task);
    runtime.shutdown_background();
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_ports_are_one_for_all_or_a_list() {
        assert_eq!(parse_admin("8080"), Ok(Admin::OnHosts(AdminPortChoice::At(8080))));
        assert_eq!(parse_admin("0"), Ok(Admin::OnHosts(AdminPortChoice::Skip)));
        let list = ConnectString::parse("a:1,b:2").expect("it is a list").addresses;
        assert_eq!(parse_admin("a:1, b:2"), Ok(Admin::At(list)));
        assert!(parse_admin("a:99999").is_err());
    }
}
