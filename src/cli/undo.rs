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
use quorate_admin::inspection::{Moment, PastTree};

use crate::members::MemberArgs;
use crate::output::{StdoutError, say};
use crate::runtime::call;
use crate::shell::listing::unreadable_lines;
use crate::shell::progress::Progress;
use crate::shell::screen::Audience;
use crate::shell::transfer::totals;
use crate::subtree::{Ensemble, Omissions, Plan, Risks};

/// Arguments of `quorate undo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Prints the difference (+ created, ! updated, - deleted), asks, and writes it. Ephemeral nodes stay as they are.

Examples:
  quorate undo /app --to 03:00
  quorate undo /app --to 10m --dry-run               as it was ten minutes ago
  quorate undo /app --to 0x10000002a --yes --server zk1:2181 --auth-file /etc/quorate/super")]
pub struct UndoArgs {
    /// The top of the subtree.
    #[arg(value_parser = parse_path)]
    path: String,
    /// The state to return to: a time such as 03:00 or 2026-11-22T03:00:00Z, an age such as 10m, or a zxid such as 0x2a.
    #[arg(long, value_name = "TIME|ZXID")]
    to: Moment,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
    /// Only print the difference.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Accept that sequence counters start again, and data above the default of jute.maxbuffer.
    #[arg(long)]
    force: bool,
    /// Leave out the nodes that may not be read, with their descendants.
    #[arg(long)]
    skip_unreadable: bool,
    /// Leave out ACLs: recreated nodes are open to all, and the others keep their ACL.
    #[arg(long)]
    no_acl: bool,
    #[command(flatten)]
    members: MemberArgs,
}

/// Runs `quorate undo`.
pub fn run(args: &UndoArgs) -> anyhow::Result<ExitCode> {
    let mut plan = call(plan(args))?;
    print_plan(&mut plan).context("cannot print the difference")?;

    let has_risks = !plan.summary.risks().is_empty();
    if plan.summary.total() == 0 {
        say!("no difference to undo")?;
        return Ok(ExitCode::SUCCESS);
    }
    say!("this changes {}", totals(&plan.summary))?;

    // Check this before the end of a dry run, so that it fails where the real run would.
    if has_risks && !args.force {
        bail!("nothing was changed; --force accepts the warnings above");
    }
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if !args.yes && !confirm()? {
        bail!("nothing was changed; answer yes, or pass --yes");
    }

    // Risks were checked above. `apply` still refuses if a node has changed while the prompt was open.
    let (mut progress, total) = (progress("changed"), plan.summary.total());
    call(plan.apply(Risks::Accept, &mut |count| progress.update(count, Some(total))))?;
    drop(progress);
    say!("undone")?;
    Ok(ExitCode::SUCCESS)
}

async fn plan(args: &UndoArgs) -> anyhow::Result<Plan> {
    let members = args.members.read()?;
    let PastTree { tree, zxid, reach } = members.tree_at(args.to).await?;
    say!("{} as of zxid {zxid}, for {}; {reach}", args.path, args.to.describe())?;

    let ensemble = Ensemble::of(&args.members.server, &members);
    let omissions = Omissions { acls: args.no_acl, unreadable: args.skip_unreadable };
    let mut progress = progress("compared");
    Plan::undo(&ensemble, &args.path, tree, omissions, &mut |count| progress.update(count, None)).await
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

/// Asks whether to write the changes. The read runs under `call`: planning has installed a handler for Ctrl-C, so the
/// signal no longer ends the process by itself.
fn confirm() -> anyhow::Result<bool> {
    eprint!("Write these changes? [y/N] ");
    let answer = call(async { Ok(tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?) })?;
    let answer = answer.transpose().context("cannot read standard input")?.unwrap_or_default();
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn progress(done: &'static str) -> Progress {
    Progress::new(if io::stderr().is_terminal() { Audience::Human } else { Audience::Script }, done)
}

fn parse_path(text: &str) -> Result<String, String> {
    quorate_base::path::validate(text).map(|()| text.to_owned()).map_err(|flaw| flaw.to_string())
}
