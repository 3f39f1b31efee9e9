//! `quorate undo`: returns a subtree to an earlier state, by ordinary requests.
//!
//! Invariants:
//! * only the changes of the plan are written, and none of them if one of their nodes has changed since;
//! * ephemeral nodes are neither deleted nor recreated.
//!
//! See also: the plan (`subtree`), the past (`tools::inspection`).

use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use quorate_base::Zxid;
use quorate_datadir::past::{Moment, PastTree};
use serde_json::json;

use super::shell::screen::Audience;
use super::shell::subtrees::interrupt;
use super::shell::subtrees::listing::unreadable_lines;
use super::shell::subtrees::progress::Progress;
use super::shell::subtrees::transfer::totals;
use crate::connection::{ConnectionArgs, Endpoint};
use crate::runtime::{block_on, call};
use crate::terminal::confirm::{ConfirmArgs, ask};
use crate::terminal::output::{Interrupted, StdoutError, printable_json, say, with_commas};
use quorate_tools::subtree::{Action, Change, Omissions, Plan, Risks};

/// Number of changes that are listed before the question, so that they fit on a screen with it.
const CHANGES_SHOWN: usize = 20;

/// Arguments of `quorate undo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Prints the difference (+ created, ! updated, - deleted), asks, and writes it. Ephemeral nodes stay as they are.

Examples:
  quorate undo /app --to 10m
  quorate undo /app --to 10m --dry-run               as it was ten minutes ago
  quorate undo /app --to 0x10000002a --yes --server zk1:2181 --auth-file /etc/quorate/super")]
pub struct UndoArgs {
    /// The top of the subtree.
    #[arg(value_parser = parse_path)]
    path: String,
    /// The state to return to: a time such as 03:00 or 2026-11-22T03:00:00Z, an age such as 10m, or a zxid such as 0x2a.
    #[arg(long, value_name = "TIME|ZXID")]
    to: Moment,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Accept sequence counters that cannot be advanced within a minute, and data above the default of jute.maxbuffer.
    #[arg(long)]
    force: bool,
    /// Leave out the nodes that may not be read, with their descendants.
    #[arg(long)]
    skip_unreadable: bool,
    /// Leave out ACLs: recreated nodes are open to all, and the others keep their ACL.
    #[arg(long)]
    no_acl: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl UndoArgs {
    /// Returns the stream for text. With `--json`, standard output has only the result.
    fn text_output(&self) -> Box<dyn Write> {
        if self.json { Box::new(io::stderr()) } else { Box::new(io::stdout()) }
    }

    fn print(&self, line: &str) -> Result<(), StdoutError> {
        writeln!(self.text_output(), "{line}").map_err(StdoutError)
    }
}

/// Runs `quorate undo`.
pub fn run(args: &UndoArgs) -> anyhow::Result<ExitCode> {
    let endpoint = args.connection.resolve()?;
    crate::connection::note_chroot(&endpoint.servers);
    let (mut plan, zxid) = call(plan(args, &endpoint))?;
    print_plan(args, &mut plan).context("cannot print the difference")?;

    if plan.summary.total() == 0 {
        args.print(&format!("no difference to undo on {endpoint}"))?;
    } else {
        args.print(&format!("this changes {}; in {} on {endpoint}", totals(&plan.summary), args.path))?;
        confirm_and_apply(args, &endpoint, &mut plan)?;
    }
    if args.json {
        print_json(args, &endpoint, &mut plan, zxid)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn confirm_and_apply(args: &UndoArgs, endpoint: &Endpoint, plan: &mut Plan) -> anyhow::Result<()> {
    // Check this before the end of a dry run, so that it fails where the real run would.
    let warnings = plan.summary.risks().len();
    if warnings > 0 && !args.force {
        bail!("nothing was changed; --force accepts the warnings above");
    }
    if args.confirm.dry_run {
        return Ok(());
    }
    if !args.confirm.yes && !ask(&format!("Write these changes to {endpoint}?"))? {
        bail!("nothing was changed; answer yes, or pass --yes");
    }

    // `apply` still refuses if a node has changed while the prompt was open.
    let (mut progress, total) = (progress("changed"), plan.summary.total());
    let risks = if args.force { Risks::Accept } else { Risks::Refuse };
    let outcome = block_on(interrupt::apply(plan, risks, &mut |count| progress.update(count, Some(total))))?;
    drop(progress);
    if let Err(state) = &outcome
        && state.is::<Interrupted>()
    {
        eprintln!("quorate: interrupted: {state}");
    }
    outcome?;

    plan.summary.risks().iter().skip(warnings).for_each(|line| eprintln!("warning: {line}"));
    Ok(args.print("undone")?)
}

/// Returns the plan, and the txn to which it goes back.
async fn plan(args: &UndoArgs, endpoint: &Endpoint) -> anyhow::Result<(Plan, Zxid)> {
    let (ensemble, members) = (endpoint.ensemble(), endpoint.members());
    if io::stderr().is_terminal() {
        eprintln!("reading the snapshot and the logs of that moment");
    }
    let past = members.subtree_at(args.to, &ensemble.server_path(&args.path)).await?;
    let PastTree { zxid, reach, .. } = past;
    args.print(&format!("{} as of zxid {zxid}, for {}; {reach}", args.path, args.to.describe()))?;

    let omissions = Omissions { acls: args.no_acl, unreadable: args.skip_unreadable };
    let mut progress = progress("compared");
    let mut update = |count| progress.update(count, None);
    Ok((Plan::undo(&ensemble, &members, &args.path, past, omissions, &mut update).await?, zxid))
}

fn print_plan(args: &UndoArgs, plan: &mut Plan) -> anyhow::Result<()> {
    let mut out = BufWriter::new(args.text_output());
    let (will_ask, total) = (!args.confirm.yes && !args.confirm.dry_run, plan.summary.total());
    if will_ask && total > CHANGES_SHOWN {
        // Thousands of recreated nodes must not hide the few that are overwritten or deleted.
        let mut shown = Vec::new();
        for is_destructive in [true, false] {
            let is_shown = |change: &anyhow::Result<Change>| {
                change.as_ref().map_or(true, |change| change.is_destructive() == is_destructive)
            };
            shown.extend(plan.changes()?.filter(is_shown).take(CHANGES_SHOWN - shown.len()));
        }
        let omitted = with_commas((total - shown.len()) as u64);
        for change in shown {
            writeln!(out, "{}", change?).map_err(StdoutError)?;
        }
        writeln!(out, "and {omitted} more; --dry-run lists all").map_err(StdoutError)?;
    } else if will_ask || !args.json {
        for change in plan.changes()? {
            writeln!(out, "{}", change?).map_err(StdoutError)?;
        }
    }
    out.flush().map_err(StdoutError)?;

    for line in unreadable_lines(&plan.summary.unreadable).into_iter().chain(plan.summary.risks()) {
        eprintln!("warning: {line}");
    }
    Ok(())
}

/// Prints the result, with the keys that `import` and `cp` have.
fn print_json(args: &UndoArgs, endpoint: &Endpoint, plan: &mut Plan, zxid: Zxid) -> anyhow::Result<()> {
    let mut differences = Vec::new();
    for change in plan.changes()? {
        let Change { path, action, detail, .. } = change?;
        let name = match action {
            Action::Create(_) => "added",
            Action::Update => "changed",
            Action::Delete => "removed",
        };
        differences.push(json!({"path": path, "change": name, "detail": detail}));
    }

    let summary = &plan.summary;
    let mut result = json!({
        "path": args.path,
        "ensemble": endpoint.to_string(),
        "zxid": zxid.to_string(),
        "dryRun": args.confirm.dry_run,
        "created": summary.creates,
        "updated": summary.updates,
        "deleted": summary.deletes,
        "advancedCounters": summary.advances,
        "kept": summary.kept,
        "risks": summary.risks(),
        "unreadable": summary.unreadable,
    });
    result["differences"] = differences.into();
    Ok(say!("{}", printable_json(&result.to_string()))?)
}

fn progress(done: &'static str) -> Progress {
    Progress::new(if io::stderr().is_terminal() { Audience::Human } else { Audience::Script }, done)
}

fn parse_path(text: &str) -> Result<String, String> {
    quorate_base::path::validate(text).map(|()| text.to_owned()).map_err(|flaw| flaw.to_string())
}
