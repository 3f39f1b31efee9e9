//! `quorate sessions close`: ends chosen sessions, or all of one user.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use quorate_api::inspection::{Session, parse_id};
use quorate_tools::discovery::Replies;
use serde_json::json;

use super::to_table;
use crate::commands::data_dirs::OutputFormat;
use crate::connection::ConnectionArgs;
use crate::runtime::call;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::members::warn_of_silent;
use crate::terminal::output::printable;
use crate::terminal::result_output::{explain, print_result};

const INCOMPLETE: &str = "the user may have further sessions on the members that are left out";

/// Arguments of `quorate sessions close`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The locks of a session are free at once, possibly before their holder notices. Its client can open a new session, unless
you remove its login first. The command needs an administrator's credential.

Examples:
  quorate sessions close 0x1000a3c5e2f0001
  quorate sessions close --user sasl:billing --dry-run")]
pub struct CloseArgs {
    /// The sessions, as `quorate sessions` lists them.
    #[arg(value_name = "SESSION", value_parser = session_id, required_unless_present = "user")]
    ids: Vec<i64>,
    /// All sessions of this user: SCHEME:NAME, or NAME in any scheme.
    #[arg(long, conflicts_with = "ids")]
    user: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub fn run(args: &CloseArgs) -> anyhow::Result<ExitCode> {
    let endpoint = args.connection.resolve_admin()?;
    let members = endpoint.members();
    let Replies { items: mut sessions, silent } = call(members.sessions())?;
    warn_of_silent(&silent);

    // Only the server of a connection knows its users.
    let unknown = sessions.iter().filter(|session| session.address.is_empty()).count();
    if args.user.is_some() && unknown > 0 {
        eprintln!(
            "quorate: sessions whose user is unknown stay open: {unknown}; `quorate sessions` lists them"
        );
    }

    sessions.retain(|session| args.selects(session));
    let ids = BTreeSet::from_iter(sessions.iter().map(|session| session.id));
    if let Some(id) = args.ids.iter().find(|id| !ids.contains(id)) {
        bail!("there is no session {id:#x}; nothing was closed");
    }

    let report = |closed: usize| {
        let ids = Vec::from_iter(ids.iter().map(|id| format!("{id:#x}")));
        print_result(args.form, &json!({"sessions": ids, "closed": closed, "dryRun": args.confirm.dry_run}))
    };
    let is_complete = args.user.is_none() || silent.is_empty() || unknown == 0;
    if let Some(user) = args.user.as_ref().filter(|_| ids.is_empty()) {
        ensure!(is_complete, INCOMPLETE);
        report(0)?;
        explain!(args.form, "found no session of {}; `quorate sessions` lists the users", printable(user))?;
        return Ok(ExitCode::SUCCESS);
    }
    explain!(args.form, "{}", to_table(&sessions, &silent).trim_end())?;
    if args.confirm.dry_run {
        report(0)?;
        return Ok(ExitCode::SUCCESS);
    }
    args.confirm.confirm("Close these sessions, and delete their ephemeral nodes?")?;

    // A session that no member knows any more has ended by itself.
    let closed = call(members.close_sessions(&ids))?;
    report(closed.items.len())?;
    explain!(args.form, "closed {} of {}", closed.items.len(), ids.len())?;
    ensure!(closed.items.len() == ids.len() || closed.silent.is_empty(), "{}", closed.silent.join("\n"));
    ensure!(is_complete, INCOMPLETE);
    Ok(ExitCode::SUCCESS)
}

impl CloseArgs {
    fn selects(&self, session: &Session) -> bool {
        let Some(wanted) = &self.user else { return self.ids.contains(&session.id) };
        session
            .users
            .iter()
            .any(|user| user == wanted || user.split_once(':').is_some_and(|(_, name)| name == wanted))
    }
}

fn session_id(text: &str) -> Result<i64, &'static str> {
    parse_id(text).ok_or("expected 0x and hex digits")
}
