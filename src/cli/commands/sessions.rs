//! `quorate sessions`: the open sessions of all members.

mod close;

use std::process::ExitCode;

use quorate_api::date;
use quorate_api::inspection::Session;
use quorate_api::table;

use super::data_dirs::OutputFormat;
use crate::connection::ConnectionArgs;
use crate::runtime::call;
use crate::terminal::members::{users_cell, warn_of_silent};
use crate::terminal::output::{self, printable_json, say, with_commas};

/// Arguments of `quorate sessions`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
A session whose member is `none` has lost its connection and has not expired yet, or is connected to a sidecar or to
Apache ZooKeeper. During a rotation, `(old password)` marks the connections that its finish would close. The command needs the
same credential as the four-letter word cons, and with tenants an administrator's.

Examples:
  quorate sessions --server zk1:2181
  quorate sessions --watching /config                only those with a watch on this node
  quorate sessions | grep 'old password'
  quorate sessions --json | jq 'select(.ephemerals > 0)'"
)]
pub struct SessionsArgs {
    #[command(subcommand)]
    command: Option<SessionsCommand>,
    /// Only the sessions with a watch on this node, or a recursive one above it. Needs the credential for wchp.
    #[arg(long, value_name = "PATH")]
    watching: Option<String>,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, clap::Subcommand)]
enum SessionsCommand {
    /// End sessions, which deletes their ephemeral nodes.
    Close(Box<close::CloseArgs>),
}

/// Runs `quorate sessions`.
pub fn run(args: &SessionsArgs) -> anyhow::Result<ExitCode> {
    if let Some(SessionsCommand::Close(args)) = &args.command {
        return close::run(args);
    }

    let endpoint = args.connection.resolve_admin()?;
    let members = endpoint.members();
    let mut sessions = call(members.sessions())?;
    if let Some(path) = &args.watching {
        let watchers = call(members.watchers(&endpoint.server_path(path)?))?;
        let ids: std::collections::HashSet<i64> = watchers.items.iter().map(|watcher| watcher.id).collect();
        sessions.items.retain(|session| ids.contains(&session.id));
    }
    warn_of_silent(&sessions.silent);

    if args.form.json {
        for session in &sessions.items {
            say!("{}", printable_json(&output::with_camel_case(serde_json::to_value(session)?).to_string()))?;
        }
    } else {
        output::print(to_table(&sessions.items, &sessions.silent).as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats sessions that were listed without the members in `silent`.
fn to_table(sessions: &[Session], silent: &[String]) -> String {
    let head =
        ["SESSION", "MEMBER", "ADDRESS", "USER", "TIMEOUT", "EPHEMERALS", "REQUESTS", "WATCHES", "CONNECTED"];
    let rows = sessions.iter().map(|session| row(session, silent));
    let lines: Vec<_> = [head.map(str::to_owned)].into_iter().chain(rows).collect();
    table(&lines)
}

fn row(session: &Session, silent: &[String]) -> [String; 9] {
    // The connection may be on a member that was left out.
    let is_unknown = session.member == Session::NO_MEMBER && !silent.is_empty();
    [
        format!("{:#x}", session.id),
        if is_unknown { "unknown".to_owned() } else { session.member.clone() },
        if session.address.is_empty() { "-".to_owned() } else { session.address.clone() },
        users_cell(&session.users) + if session.old_password { " (old password)" } else { "" },
        format!("{} s", session.timeout_ms as f64 / 1_000.0),
        with_commas(session.ephemerals),
        with_commas(session.requests),
        session.watches.map_or("-".to_owned(), with_commas),
        session.connected_ms.map_or("-".to_owned(), date::precise),
    ]
}
