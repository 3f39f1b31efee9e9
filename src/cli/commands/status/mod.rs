//! `quorate status`: every member of an ensemble in one table.
//!
//! In: [`StatusArgs`]. Out: a table or JSON, and an exit code.
//!
//! Invariants:
//! * it works with every server that supports ZooKeeper's four-letter words;
//! * the exit code is 0 only with a quorum, one leader, one history and no wrong tree;
//! * it opens no session, so it causes no write.
//!
//! See also: the queries and the table (`tools::status`).

pub mod diagnose;

use std::process::ExitCode;

use quorate_tools::status::table;

use crate::connect_string::ConnectString;
use crate::connection::ConnectionArgs;
use crate::runtime::block_on;
use crate::terminal::output;

const NOTES: &str = "\
One server is enough: the others are found from the membership. The exit code is 1 without a quorum, and for two leaders, two
lineages, a wrong id or a digest mismatch. The last line then says what to do. A dash means that a value is unknown. Apache ZooKeeper
reports its membership only on its admin port, or if 4lw.commands.whitelist contains conf.

Examples:
  quorate status                                     the current context, or else localhost:2181
  quorate status zk1:2181,zk2:2181
  quorate status --server zk1:2181 --admin zk1:9090,zk2:9090
  quorate status --json | jq '.members[] | select(.serves | not)'";

/// Arguments of `quorate status`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct StatusArgs {
    /// The same as --server.
    #[arg(value_name = "SERVERS", value_parser = ConnectString::parse, conflicts_with = "server")]
    servers: Option<ConnectString>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate status`.
pub fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let mut connection = args.connection.clone();
    connection.flags.server = args.servers.clone().or(connection.flags.server);
    let mut endpoint = connection.resolve_admin()?;
    if connection.flags.server.is_none() && endpoint.is_default() {
        endpoint = crate::commands::setup::installed_ensemble().unwrap_or(endpoint);
    }
    let members = endpoint.members();
    let survey = || block_on(members.overview());

    // The servers do not reply at the same moment, so a change of the leader may look like two of them.
    let overview =
        survey().and_then(|first| if first.problems().is_empty() { Ok(first) } else { survey() })?;
    let text = if args.json { format!("{}\n", table::json(&overview)) } else { table::text(&overview) };
    output::print(text.as_bytes())?;
    Ok(if overview.is_healthy() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
