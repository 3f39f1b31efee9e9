//! `export`, `import`, `cp` and `diff`. They open sessions of their own, and need no server for files.
//!
//! Invariants:
//! * the file of an export appears only once it is complete and durable;
//! * on a terminal nothing is overwritten or deleted without a question or `--yes`.
//!
//! See also: the operands (`location`), the comparison (`quorate_tools::subtree`).

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use quorate_base::text::counted;
use quorate_tools::backup::is_url;
use quorate_tools::names::escaped;
use serde_json::json;
use tokio::runtime::Runtime;

use super::interrupt::{self, cancellable};
use super::listing::{Listing, unreadable_lines};
use super::location::{Location, Locations, OtherPath};
use super::progress::Progress;
use crate::commands::shell::command::ParsedCommand;
use crate::commands::shell::command_table::Verb;
use crate::commands::shell::connection::Connection;
use crate::commands::shell::output::CommandOutput;
use crate::terminal::confirm::has_terminal;
use crate::terminal::output::{StdoutError, printable, with_commas};
use quorate_tools::subtree::{
    Action, Change, Comparison, Difference, ExportSummary, ExportWriteError, InputFile, Omissions, Plan,
    PlanSummary, Risks, Source, Surplus, export,
};

/// Size of the buffer for the file of an export.
const WRITE_BYTES: usize = 256 << 10;
/// Number of updates and deletions that are listed before the question.
const CHANGES_SHOWN: usize = 20;

/// One of the commands.
pub struct Transfer<'a> {
    command: &'a ParsedCommand,
    connection: &'a Connection,
    locations: Locations<'a>,
    omissions: Omissions,
}

impl<'a> Transfer<'a> {
    pub fn new(command: &'a ParsedCommand, connection: &'a Connection) -> Transfer<'a> {
        let omissions =
            Omissions { acls: command.has("-no-acl"), unreadable: command.has("-skip-unreadable") };
        Transfer { command, connection, locations: Locations { command, connection }, omissions }
    }

    pub fn run(&self, runtime: &Runtime) -> anyhow::Result<CommandOutput> {
        let (verb, first) = (self.command.form.verb, self.command.word(0));
        let first = if verb == Verb::Import { Location::parse_file(first)? } else { Location::parse(first)? };
        let second = match self.command.words.get(1).map(String::as_str) {
            file if verb == Verb::Export => Some(Location::parse_file(file.unwrap_or("-"))?),
            operand => operand.map(Location::parse).transpose()?,
        };
        match second {
            Some(second) if verb == Verb::Diff => {
                runtime.block_on(cancellable(self.connection.stdin_use, self.diff(&first, &second)))
            }
            target => runtime.block_on(self.transfer(&first, target)),
        }
    }

    async fn diff(&self, left: &Location, right: &Location) -> anyhow::Result<CommandOutput> {
        let mut old = self.locations.open_first(left, Some(right)).await?;
        let mut new =
            self.locations.open(right, Some(OtherPath { chroot: &old.chroot, path: &old.top })).await?;
        // One missing side is a difference, but two are a mistake.
        if new.peek().await?.is_none() {
            old.require_top().await?;
        }

        let mut comparison = Comparison::new(old, new, self.omissions);
        let (mut listing, mut progress, mut count) =
            (Listing::new(&self.connection.screen), self.progress("compared"), 0);
        while let Some(difference) =
            comparison.next_difference(&mut |count| progress.update(count, None)).await?
        {
            let (sign, change, path, detail) = match difference {
                Difference::Removed(path) => ('-', "removed", path, String::new()),
                Difference::Added(path) => ('+', "added", path, String::new()),
                Difference::Changed(path, detail) => ('!', "changed", path, detail),
            };
            let line =
                format!("{sign} {}{}{detail}", escaped(&path), if detail.is_empty() { "" } else { ": " });
            listing.push(&line, || json!({"path": path, "change": change, "detail": detail}))?;
            count += 1;
        }

        let output = with_unreadable(listing.finish("differences")?, &comparison.unreadable);
        Ok(CommandOutput {
            ended: (count > 0).then(|| format!("differences: {}", with_commas(count)).into()),
            ..output
        })
    }

    /// Copies a subtree to `target`, by default to the same path in the shell's ensemble.
    async fn transfer(&self, from: &Location, target: Option<Location>) -> anyhow::Result<CommandOutput> {
        if let Some(target) = &target {
            self.locations.require_disjoint(from, target)?;
        }

        let source =
            cancellable(self.connection.stdin_use, self.locations.open_first(from, target.as_ref())).await?;

        // Without a target the path comes from the file. Under another chroot it would mean other nodes.
        ensure!(
            target.is_some() || source.chroot == self.connection.endpoint.servers.chroot,
            "the file has another chroot than this shell; name the target"
        );
        let target = target.unwrap_or_else(|| Location::Own(source.top.clone()));
        if source.omits_tenants {
            eprintln!(
                "warning: the tenants are left out, so the copy has no fences; `quorate snapshot save` keeps them"
            );
        }

        let output = match &target {
            Location::File { name, path: None } if !is_url(Path::new(name)) => {
                self.write_export(source, name).await?
            }
            Location::File { .. } => bail!("an export is a whole local file, without #/path"),
            Location::Own(path) | Location::Context(_, path) | Location::Remote(_, path) => {
                self.write_nodes(source, &target, path).await?
            }
        };

        if !matches!(from, Location::File { .. }) && !self.command.has("-at") {
            self.connection.screen.print_hint(
                "a client sees containers and TTL nodes as persistent ones; a backup as the source, or --at 0s, keeps their kind",
            );
        }
        Ok(output)
    }

    async fn write_export(&self, source: Source, name: &str) -> anyhow::Result<CommandOutput> {
        self.confirm_replacement(name).await?;

        let mut progress = self.progress("exported");
        let write = async |out: &mut (dyn Write + Send)| {
            let mut out = BufWriter::with_capacity(WRITE_BYTES, out);
            let mut update = |count| progress.update(count, None);
            cancellable(self.connection.stdin_use, export(source, self.omissions, &mut out, &mut update))
                .await
        };

        let is_dry = self.command.has("-dry-run");

        // A dry run reads everything, too, so that it reports the totals and the errors of a real run.
        let summary = if is_dry {
            write(&mut io::sink()).await?
        } else if name == "-" {
            // The JSON result would be mixed into the export, since both go to standard output.
            ensure!(!self.connection.screen.is_json(), "with --json an export needs a file");
            let written = write(&mut io::stdout()).await;

            // As a `StdoutError`, a closed pipe ends the command without a message.
            written.map_err(|error| {
                error
                    .downcast()
                    .map_or_else(|other| other, |ExportWriteError(cause)| StdoutError(cause).into())
            })?
        } else {
            replace_file(name, write).await?
        };

        let ExportSummary { nodes, bytes, ephemerals, unreadable } = summary;
        let mut text = format!(
            "{} {} with {} bytes of data",
            if is_dry { "Would export" } else { "Exported" },
            counted(nodes, "node"),
            with_commas(bytes)
        );
        if ephemerals > 0 {
            text += &format!("; ephemeral nodes left out: {}", with_commas(ephemerals as u64));
        }
        let output = with_unreadable(CommandOutput::none(), &unreadable).and_err(text);
        Ok(output.field("nodes", nodes).field("bytes", bytes).field("ephemerals", ephemerals))
    }

    async fn write_nodes(
        &self,
        source: Source,
        target: &Location,
        path: &str,
    ) -> anyhow::Result<CommandOutput> {
        let ensemble = self.locations.ensemble(target)?.context("expected an ensemble")?;
        self.connection.note_chroot(&ensemble.servers);
        let surplus = if self.command.has("-delete") { Surplus::Delete } else { Surplus::Keep };
        let mut plan = {
            let mut progress = self.progress("compared");
            let mut update = |count| progress.update(count, None);
            let plan = Plan::copy(source, &ensemble, path, surplus, self.omissions, &mut update);
            cancellable(self.connection.stdin_use, plan).await?
        };

        if let Some(acl) = &plan.summary.skipped_root_acl {
            self.connection.screen.note(&format!(
                "note: / stays closed and keeps its ACL; `setAcl / {}` would set that of the source",
                printable(acl)
            ));
        }

        let name = self.locations.name(target);
        let place = format!("{} on {name}", printable(path));
        let risks = if self.command.has("-force") { Risks::Accept } else { Risks::Refuse };
        let mut output = match self.command.has("-dry-run") {
            true => self.list_changes(&mut plan)?,
            false => {
                // A plan that `apply` will refuse needs no question.
                if risks == Risks::Accept || plan.summary.risks().is_empty() {
                    self.confirm_plan(&mut plan, &place).await?;
                }
                let (mut progress, total) = (self.progress("changed"), plan.summary.total());
                interrupt::apply(&mut plan, risks, &mut |count| progress.update(count, Some(total))).await?;

                // The shell's own session may be on another server, which has not applied the writes yet.
                if let Some(client) = self.connection.client() {
                    let _ = client.sync("/").await;
                }
                CommandOutput::none()
            }
        };

        let PlanSummary { creates, updates, deletes, advances, kept, ref unreadable, .. } = plan.summary;
        let lines = plan.summary.risks();

        // `apply` refuses risks itself, so only a dry run can meet this condition.
        if risks == Risks::Refuse && !lines.is_empty() {
            output.ended = Some("without --dry-run this is refused; --force accepts it".into());
        }

        let output = lines.iter().fold(with_unreadable(output, unreadable), CommandOutput::and_err);
        let prefix = if self.command.has("-dry-run") { "Would change" } else { "Changed" };
        let output =
            output.and_err(format!("{prefix} {}; in {place}", totals(&plan.summary))).field("risks", lines);
        Ok(output
            .field("created", creates)
            .field("updated", updates)
            .field("deleted", deletes)
            .field("advancedCounters", advances)
            .field("ensemble", name)
            .field("keptRootAcl", plan.summary.skipped_root_acl.is_some())
            .field("kept", kept))
    }

    fn is_interactive(&self) -> bool {
        has_terminal() && !self.command.has("-yes") && !self.command.has("-dry-run")
    }

    async fn confirm(&self, question: &str) -> anyhow::Result<()> {
        interrupt::confirm(self.connection.stdin_use, question).await
    }

    /// Asks before an export replaces a file. A script may replace any file but a backup, which may be the only one.
    async fn confirm_replacement(&self, name: &str) -> anyhow::Result<()> {
        let has_content =
            name != "-" && fs::metadata(name).is_ok_and(|file| file.is_file() && file.len() > 0);
        if !has_content || self.command.has("-yes") {
            return Ok(());
        }

        let is_backup = File::open(name).and_then(InputFile::new).is_ok_and(|file| file.is_backup());
        if self.is_interactive() {
            let kind = if is_backup { "backup" } else { "file" };
            return self.confirm(&format!("Replace the {kind} {name} by an export?")).await;
        }
        ensure!(
            !is_backup,
            "{name} is a backup, which the export would replace; choose another name, or pass --yes"
        );
        Ok(())
    }

    /// Shows the first nodes that a plan overwrites or deletes, and asks.
    async fn confirm_plan(&self, plan: &mut Plan, place: &str) -> anyhow::Result<()> {
        let count = plan.summary.updates + plan.summary.deletes;
        if count == 0 || !self.is_interactive() {
            return Ok(());
        }

        let is_shown = |change: &anyhow::Result<Change>| change.as_ref().map_or(true, Change::is_destructive);
        for change in plan.changes()?.filter(is_shown).take(CHANGES_SHOWN) {
            eprintln!("{}", change?);
        }
        if count > CHANGES_SHOWN {
            eprintln!("and {} more; --dry-run lists all", with_commas((count - CHANGES_SHOWN) as u64));
        }
        plan.summary.risks().iter().for_each(|line| eprintln!("warning: {line}"));
        eprintln!("this changes {}", totals(&plan.summary));
        self.confirm(&format!("Write these changes to {place}?")).await
    }

    fn list_changes(&self, plan: &mut Plan) -> anyhow::Result<CommandOutput> {
        let mut listing = Listing::new(&self.connection.screen);
        for change in plan.changes()? {
            let change = change?;
            let name = match change.action {
                Action::Create(_) => "added",
                Action::Update => "changed",
                Action::Delete => "removed",
            };
            listing.push(
                &change.to_string(),
                || json!({"path": change.path, "change": name, "detail": change.detail}),
            )?;
        }
        Ok(listing.finish("differences")?)
    }

    fn progress(&self, done: &'static str) -> Progress {
        Progress::new(self.connection.screen.reader(), done)
    }
}

/// Returns the totals of a plan, such as `3 nodes: 2 created, 1 updated, 0 deleted`.
pub fn totals(summary: &PlanSummary) -> String {
    let [creates, updates, deletes, kept, ephemerals] =
        [summary.creates, summary.updates, summary.deletes, summary.kept, summary.omitted_ephemerals]
            .map(|count| with_commas(count as u64));
    let total = counted(summary.total() - summary.advances, "node");
    let mut text = format!("{total}: {creates} created, {updates} updated, {deletes} deleted");
    if summary.advances > 0 {
        text += &format!("; sequence counters advanced: {}", with_commas(summary.advances as u64));
    }
    if summary.kept > 0 {
        text += &format!("; other nodes kept: {kept}");
    }
    if summary.omitted_ephemerals > 0 {
        text += &format!("; ephemeral nodes left out: {ephemerals}");
    }
    text
}

/// Names the nodes that the user has allowed to be skipped.
fn with_unreadable(output: CommandOutput, paths: &[String]) -> CommandOutput {
    unreadable_lines(paths).into_iter().fold(output, CommandOutput::and_err).field("unreadable", paths)
}

/// Writes a file under another name, and renames it. Only the user can read it, since nodes often hold secrets.
async fn replace_file<T>(
    name: &str,
    write: impl AsyncFnOnce(&mut (dyn Write + Send)) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let cannot_write = || format!("cannot write {name}");

    // A rename would replace a pipe or a device, and a link instead of its file.
    if fs::metadata(name).is_ok_and(|metadata| !metadata.is_file()) {
        return write(&mut File::create(name).with_context(cannot_write)?).await;
    }
    let name = &fs::canonicalize(name).unwrap_or_else(|_| name.into());

    // The name is fixed, so that a repetition replaces the file of a run that was killed.
    let partial = format!("{}.partial", name.display());
    let _ = fs::remove_file(&partial);
    let mut file =
        File::options().write(true).create_new(true).mode(0o600).open(&partial).with_context(cannot_write)?;
    let outcome = write(&mut file).await.and_then(|value| {
        file.sync_all().and_then(|()| fs::rename(&partial, name)).with_context(cannot_write)?;
        Ok(value)
    });
    if outcome.is_err() {
        let _ = fs::remove_file(&partial);
    }
    outcome
}
