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
use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tools::discovery::Members;
use quorate_tools::status::conditions::of_ensemble;
use quorate_tools::status::overview::EnsembleOverview;
use quorate_tools::status::{restart_gate, table};
use tokio::time::sleep;

use crate::arguments::time::parse_duration;
use crate::connection::{ConnectionArgs, PortUse};
use crate::runtime::block_on;
use crate::terminal::output;
use quorate_client::connect_string::ConnectString;

/// Interval of the surveys of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const NO_REPORT: &str =
    "--strict needs the admin port of each serving member; open it to this machine, or name it with --admin";

const NOTES: &str = "\
One server is enough: the others are found from the membership. The exit code is 1 without a quorum, and for two leaders, two
lineages, a wrong id or a digest mismatch. Each condition has a line below the table, and the last line says what to do. A dash
means that a value is unknown. Apache ZooKeeper reports its membership only on its admin port, or if 4lw.commands.whitelist
contains conf.

Examples:
  quorate status                                     the current context, or else localhost:2181
  quorate status zk1:2181,zk2:2181
  quorate status --wait                              before you restart the next member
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
    /// Also fail for every warning.
    #[arg(long)]
    strict: bool,
    /// Wait until all voters serve under one leader, and fail after this time [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = parse_wait, num_args = 0..=1, default_missing_value = "5m")]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Parses the value of `--wait`. That is optional, so servers that follow the flag are taken for it.
fn parse_wait(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| format!("{error}; name servers before --wait, or with --server"))
}

/// Runs `quorate status`.
pub fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let mut connection = args.connection.clone();
    connection.flags.server = args.servers.clone().or(connection.flags.server);
    let mut endpoint = connection.resolve_named(PortUse::AdminOnly)?;
    if connection.flags.server.is_none() && endpoint.is_default() {
        endpoint = crate::commands::setup::installed_ensemble().unwrap_or(endpoint);
    }
    let members = endpoint.members();
    let (overview, obstacles) = block_on(async {
        match args.wait {
            Some(limit) => wait(args, &members, limit).await,
            None => (members.status().await, Vec::new()),
        }
    })?;

    let text = if args.json { format!("{}\n", table::json(&overview)) } else { table::text(&overview) };
    output::print(text.as_bytes())?;
    ensure!(obstacles.is_empty(), "gave up waiting:\n{}", obstacles.join("\n"));
    ensure!(!args.lacks_reports(&overview), NO_REPORT);
    let behind = crate::commands::setup::hosts_behind(endpoint.context.as_deref());
    behind.iter().for_each(|host| eprintln!("warning: {host} has missed a deployment; run `quorate deploy`"));
    let has_warning = args.strict && !behind.is_empty() || !args.refused_codes(&overview).is_empty();
    let has_passed = overview.is_healthy() && !has_warning;
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Repeats the survey until the next member may restart, or `limit` has passed. Returns the last one, and what it lacks.
async fn wait(args: &StatusArgs, members: &Members, limit: Duration) -> (EnsembleOverview, Vec<String>) {
    let start = Instant::now();
    loop {
        let overview = members.status().await;
        let mut obstacles = restart_gate::obstacles(&overview);
        obstacles.extend(args.refused_codes(&overview));
        obstacles.extend(args.lacks_reports(&overview).then(|| NO_REPORT.to_owned()));
        if obstacles.is_empty() || start.elapsed() >= limit {
            return (overview, obstacles);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl StatusArgs {
    /// Returns whether `--strict` fails because it cannot see the warnings of a member.
    fn lacks_reports(&self, overview: &EnsembleOverview) -> bool {
        self.strict && overview.lacks_reports()
    }

    /// Returns the codes of the conditions for which `--strict` fails.
    fn refused_codes(&self, overview: &EnsembleOverview) -> Vec<String> {
        let refused = of_ensemble(overview).into_iter().filter(|it| self.strict && !it.is_note());
        refused.map(|it| it.condition.code.to_string()).collect()
    }
}
