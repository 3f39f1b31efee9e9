//! `quorate status`: every member of an ensemble in one table.
//!
//! In: [`StatusArgs`]. Out: a table or JSON, and an exit code.
//!
//! Invariants:
//! * it works with every server that supports ZooKeeper's four-letter words;
//! * the exit code is 0 only with a quorum, one leader, one history and no wrong tree;
//! * it opens no session, so it causes no write.
//!
//! See also: the queries and the table (`admin::status`).

pub mod diagnose;

use std::process::ExitCode;

use quorate_admin::status::members::{self, Admin};
use quorate_admin::status::query::AdminPortChoice;
use quorate_admin::status::table;

use super::connect_string::{ConnectString, ConnectStringError};
use super::output;
use super::runtime::block_on;
use super::transport::TransportArgs;

const NOTES: &str = "\
One server is enough: the others are found from the membership. The exit code is 1 without a quorum, and for two leaders, two
histories or a wrong tree. The last line then says what to do. A dash means that a value is unknown. Apache ZooKeeper reports
its membership only on its admin port, or if 4lw.commands.whitelist contains conf.

Examples:
  quorate status                                     the ensemble of the server at localhost:2181
  quorate status zk1:2181,zk2:2181
  quorate status --server zk1:2181 --admin zk1:9090,zk2:9090
  quorate status --json | jq '.members[] | select(.serves | not)'";

/// Arguments of `quorate status`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct StatusArgs {
    /// Servers as `host:port,…`.
    #[arg(long, default_value = "localhost:2181", value_name = "LIST", value_parser = ConnectString::parse)]
    server: ConnectString,
    /// The same as --server.
    #[arg(value_name = "SERVERS", value_parser = ConnectString::parse, conflicts_with = "server")]
    servers: Option<ConnectString>,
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

pub(crate) fn parse_admin(text: &str) -> Result<Admin, ConnectStringError> {
    match text.trim().parse() {
        Ok(0) => Ok(Admin::OnHosts(AdminPortChoice::Skip)),
        Ok(port) => Ok(Admin::OnHosts(AdminPortChoice::At(port))),
        Err(_) => ConnectString::parse(text).map(|servers| Admin::At(servers.addresses)),
    }
}

/// Runs `quorate status`.
pub fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let admin = args.admin.clone().unwrap_or(Admin::OnHosts(AdminPortChoice::Default));
    let (servers, transport) = (args.servers.as_ref().unwrap_or(&args.server), args.transport.read()?);
    let survey = || block_on(members::survey(&servers.addresses, &admin, &transport));

    // The servers do not reply at the same moment, so a change of the leader may look like two of them.
    let overview =
        survey().and_then(|first| if first.problems().is_empty() { Ok(first) } else { survey() })?;
    let text = if args.json { format!("{}\n", table::json(&overview)) } else { table::text(&overview) };
    output::print(text.as_bytes())?;
    Ok(if overview.is_healthy() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
