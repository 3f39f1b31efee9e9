//! `quorate history`: the changes of a node, from a running ensemble or from a data directory.

use std::process::ExitCode;

use quorate_api::date;
use quorate_api::table;
use quorate_datadir::past::{Change, HistoryQuery, Moment};
use quorate_tools::names::escaped;

use super::data_dirs::{DataDirArgs, Purpose};
use crate::connection::{ConnectionArgs, Endpoint};
use crate::runtime::call;
use crate::terminal::members::users_cell;
use crate::terminal::output::{self, printable, printable_json, say, with_camel_case, with_commas};

/// Arguments of `quorate history`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A running ensemble requires the credential of an administrator. A data directory may be ZooKeeper's, and is only read; it
has the address and user only of the clients of that member, and only if Quorate has written it.

Examples:
  quorate history /app/config
  quorate history /app --recursive --since 2h
  quorate history /app --recursive --data-dir /var/lib/zookeeper --json")]
pub struct HistoryArgs {
    /// The node, which may be deleted.
    #[arg(value_name = "PATH")]
    path: String,
    /// Include the changes of all nodes below it.
    #[arg(short, long, short_alias = 'R')]
    recursive: bool,
    /// Only changes after a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f).
    #[arg(long, value_name = "TIME|ZXID")]
    since: Option<Moment>,
    /// Show only the newest N changes.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=HistoryQuery::LIMIT_MAX as i64))]
    limit: u32,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    directories: DataDirArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate history`.
pub fn run(args: &HistoryArgs) -> anyhow::Result<ExitCode> {
    // For a directory only the chroot of the flag counts, and no variable or context.
    let endpoint = match (args.directories.are_given(), &args.connection.flags.server) {
        (true, Some(servers)) => Endpoint { servers: servers.clone(), ..Endpoint::default() },
        (true, None) => Endpoint::default(),
        (false, _) => args.connection.resolve_admin()?,
    };
    let path = endpoint.server_path(&args.path)?;
    let query = HistoryQuery {
        deletions_only: false,
        path,
        recursive: args.recursive,
        since: args.since,
        limit: args.limit as usize,
    };
    let history = match args.directories.are_given() {
        true => args.directories.open(Purpose::Read)?.history().history(&query)?,
        false => call(endpoint.members().history(&query))?,
    };

    if history.changes.iter().any(|change| change.session != 0 && change.address.is_none()) {
        crate::terminal::members::warn_of_silent(&history.silent);
    }
    if let Some(since @ Moment::Time(_)) = args.since {
        eprintln!("quorate: changes since {}", since.describe());
    }
    if args.json {
        say!("{}", printable_json(&with_camel_case(serde_json::to_value(&history)?).to_string()))?;
        return Ok(ExitCode::SUCCESS);
    }

    if history.changes.is_empty() && args.since.is_some_and(|since| history.is_complete_since(since)) {
        say!("no change of {}", printable(&query.path))?;
    } else if history.changes.is_empty() {
        say!("no known change of {}; changes outside the history are unknown", printable(&query.path))?;
    } else {
        let head =
            ["TIME", "ZXID", "OPERATION", "BYTES", "SESSION", "USER", "ADDRESS", "PATH"].map(str::to_owned);
        let lines: Vec<_> = [head].into_iter().chain(history.changes.iter().map(row)).collect();
        output::print(table(&lines).as_bytes())?;
    }
    match (history.has_unread_logs, history.omitted) {
        (true, _) => say!("older logs were not read, and may have gaps; raise --limit to see their changes")?,
        (false, 0) => {}
        (false, count) => say!("older changes left out: {}; raise --limit to see them", with_commas(count))?,
    }

    // Always print how far back the history reaches: changes before that are unknown, not absent.
    say!("{}", history.start)?;
    for gap in &history.gaps {
        say!("{gap}")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn row(change: &Change) -> [String; 8] {
    let dash = || "-".to_owned();
    [
        date::precise(change.time_ms),
        format!("{:#x}", change.zxid),
        change.operation.clone(),
        change.bytes.map_or_else(dash, |bytes| with_commas(bytes as u64)),
        if change.session == 0 { dash() } else { format!("{:#x}", change.session) },
        users_cell(&change.users),
        change.address.as_deref().map_or_else(dash, printable),
        escaped(&change.path),
    ]
}
