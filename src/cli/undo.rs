//! `quorate undo`: returns a subtree to an earlier state, by ordinary requests.
//!
//! Invariants:
//! * only the changes that were shown are written, and none of them if one of their nodes has changed since;
//! * ephemeral nodes are neither deleted nor recreated.
//!
//! See also: the plan (`subtree`), the past (`admin::inspection`).

use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use quorate_admin::inspection::Moment;

use crate::confirm::{ConfirmArgs, ask};
use crate::connection::{ConnectionArgs, Endpoint};
use crate::output::{Interrupted, StdoutError, say};
use crate::runtime::{block_on, call};
use crate::shell::interrupt;
use crate::shell::listing::unreadable_lines;
use crate::shell::progress::Progress;
use crate::shell::screen::Audience;
use crate::shell::transfer::totals;
use crate::subtree::{Omissions, Plan, Risks};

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
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate undo`.
pub fn run(args: &UndoArgs) -> anyhow::Result<ExitCode> {
    let endpoint = args.connection.resolve()?;
    let mut plan = call(plan(args, &endpoint))?;
    print_plan(&mut plan).context("cannot print the difference")?;

    let warnings = plan.summary.risks().len();
    if plan.summary.total() == 0 {
        say!("no difference to undo on {endpoint}")?;
        return Ok(ExitCode::SUCCESS);
    }
    say!("this changes {}; in {} on {endpoint}", totals(&plan.summary), args.path)?;

    // Check this before the end of a dry run, so that it fails where the real run would.
    if warnings > 0 && !args.force {
        bail!("nothing was changed; --force accepts the warnings above");
    }
    if args.confirm.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if !args.confirm.yes && !ask(&format!("Write these changes to {endpoint}?"))? {
        bail!("nothing was changed; answer yes, or pass --yes");
    }

    // `apply` still refuses if a node has changed while the prompt was open.
    let (mut progress, total) = (progress("changed"), plan.summary.total());
    let risks = if args.force { Risks::Accept } else { Risks::Refuse };
    let outcome =
        block_on(interrupt::apply(&mut plan, risks, &mut |count| progress.update(count, Some(total))))?;
    drop(progress);
    if let Err(state) = &outcome
        && state.is::<Interrupted>()
    {
        eprintln!("quorate: interrupted: {state}");
    }
    outcome?;

    plan.summary.risks().iter().skip(warnings).for_each(|line| eprintln!("warning: {line}"));
    say!("undone")?;
    Ok(ExitCode::SUCCESS)
}

async fn plan(args: &UndoArgs, endpoint: &Endpoint) -> anyhow::Result<Plan> {
    let (ensemble, members) = (endpoint.ensemble(), endpoint.members());
    let past = members.tree_at(args.to).await?;
    say!("{} as of zxid {}, for {}; {}", args.path, past.zxid, args.to.describe(), past.reach)?;

    let omissions = Omissions { acls: args.no_acl, unreadable: args.skip_unreadable };
    let mut progress = progress("compared");
    Plan::undo(&ensemble, &members, &args.path, past, omissions, &mut |count| progress.update(count, None))
        .await
}

fn print_plan(plan: &mut Plan) -> anyhow::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for change in plan.changes()? {
        writeln!(out, "{}", change?).map_err(StdoutError)?;
    }
    out.flush().map_err(StdoutError)?;

    for line in unreadable_lines(&plan.summary.unreadable).into_iter().chain(plan.summary.risks()) {
        eprintln!("warning: {line}");
    }
    Ok(())
}

fn progress(done: &'static str) -> Progress {
    Progress::new(if io::stderr().is_terminal() { Audience::Human } else { Audience::Script }, done)
}

fn parse_path(text: &str) -> Result<String, String> {
    quorate_base::path::validate(text).map(|()| text.to_owned()).map_err(|flaw| flaw.to_string())
}
