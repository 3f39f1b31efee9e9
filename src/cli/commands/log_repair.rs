//! `quorate log cut` and `quorate log fix`: recover data from a log that a start would refuse.
//!
//! In: a log file. Out: a truncated copy, or one with corrected checksums.
//!
//! Invariants:
//! * the log itself is changed by `cut --in-place` only;
//! * txns that are lost are reported, or the command refuses;
//! * a server that can get its data from others is advised to do that instead.
//!
//! See also: inspecting logs (`log`), changing files (`storage::offline`).

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use super::data_dirs::OutputFormat;
use super::log::zxid;
use super::stopped_server::{ServerKind, StoppedServer};
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::output::say;
use crate::terminal::result_output::explain;
use quorate_base::Zxid;
use quorate_core::tree::Txn;
use quorate_server::check::check_writable;
use quorate_storage::FileSystem;
use quorate_storage::offline::{
    TruncateAt, check_truncation, copy_repaired, copy_truncated, plan_truncation, refuse_existing, repair,
    truncate_in_place,
};

/// Arguments of `quorate log cut`.
#[derive(Debug, clap::Args)]
pub struct CutArgs {
    /// The log file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The last txn to keep.
    #[arg(long, value_name = "ZXID", value_parser = zxid, conflicts_with = "at_damage", required_unless_present = "at_damage")]
    after: Option<Zxid>,
    /// Truncate before the first damaged entry.
    #[arg(long)]
    at_damage: bool,
    /// File for the copy.
    #[arg(long, short, value_name = "FILE", conflicts_with = "in_place")]
    output: Option<PathBuf>,
    /// Truncate the log itself.
    #[arg(long)]
    in_place: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
}

/// Arguments of `quorate log fix`.
#[derive(Debug, clap::Args)]
pub struct FixArgs {
    /// The log file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// File for the copy.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
}

/// Runs `quorate log cut`.
pub fn cut(args: &CutArgs) -> anyhow::Result<ExitCode> {
    let at = args.after.map_or(TruncateAt::Damage, TruncateAt::After);

    // The server's directories are derived from this path, which may be relative or a link.
    let path = args.file.canonicalize().unwrap_or_else(|_| args.file.clone());
    let cut = during("reading the log", || plan_truncation(&FileSystem, &path, at))?;
    let (server, suffix) =
        (StoppedServer::of_file(&path), format!(".chopped{:x}", cut.last.unwrap_or(Zxid::ZERO).0));
    let copy = (!args.in_place).then(|| args.output.clone().unwrap_or_else(|| with_suffix(&path, &suffix)));
    let data_dir = server.has_config().then_some(&*server.layout.data_dir);

    // All checks precede the end of a dry run, so that it fails where the real run would.
    match &copy {
        Some(copy) => check_target(copy)?,
        None => {
            check_truncation(&FileSystem, &cut, data_dir)?;
            check_writable(path.parent().unwrap_or(&path))?;
            let opened = std::fs::File::options().write(true).open(&path);
            opened.map_err(|error| anyhow::anyhow!("cannot write {}: {error}", path.display()))?;
        }
    }
    if args.at_damage {
        advise(&server);
    }

    let (to, last) = (
        copy.as_ref().unwrap_or(&path).display(),
        cut.last.map_or("no txn".to_owned(), |zxid| zxid.to_string()),
    );
    let result = json!({
        "file": to.to_string(), "last": cut.last.map(|zxid| zxid.to_string()), "end": cut.end,
        "removedTxns": cut.removed_txns, "dryRun": args.confirm.dry_run,
    });
    let report = |text: String| if args.form.json { say!("{result}") } else { say!("{text}") };
    if args.confirm.dry_run {
        report(format!(
            "ready: {to} would end with {last} at offset {}, without {} txns",
            cut.end, cut.removed_txns
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.in_place && args.confirm.is_interactive() {
        args.confirm.confirm(&format!("Cut {to} after {last}, and lose {} txns?", cut.removed_txns))?;

        // A server may have run while the question was open.
        let now = plan_truncation(&FileSystem, &path, at)?;
        anyhow::ensure!(
            (now.end, now.removed_txns) == (cut.end, cut.removed_txns),
            "not cut: {to} has changed"
        );
        check_truncation(&FileSystem, &cut, data_dir)?;
    }
    match &copy {
        Some(copy) => copy_truncated(&FileSystem, &cut, copy)?,
        None => truncate_in_place(&FileSystem, &cut)?,
    }
    report(format!("{to} ends with {last} at offset {}; {} txns removed", cut.end, cut.removed_txns))?;

    // After a cut the disk may lack txns that it has acknowledged, so it no longer counts as complete.
    let note = match (args.in_place, server.kind()) {
        (true, ServerKind::Member) => {
            "this member has no vote until a leader has sent it the txns that the others have"
        }
        (true, ServerKind::Standby) => {
            "this standby counts for no promotion until it has followed its source again"
        }
        (_, _) => return Ok(ExitCode::SUCCESS),
    };
    explain!(args.form, "{note}")?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate log fix`.
pub fn fix(args: &FixArgs) -> anyhow::Result<ExitCode> {
    let to = args.output.clone().unwrap_or_else(|| fixed_copy(&args.file));
    check_target(&to)?;
    let server = StoppedServer::of_file(&args.file);
    advise(&server);

    let fixed = during("reading the log", || match args.confirm.dry_run {
        true => repair(&FileSystem, &args.file, Txn::check).map(|(fixed, _)| fixed),
        false => copy_repaired(&FileSystem, &args.file, &to, Txn::check),
    });
    let fixed = fixed.map_err(|error| server.with_remedy(error))?;

    if args.form.json {
        let txns = fixed.txns.iter();
        let txns =
            txns.map(|txn| json!({"zxid": txn.zxid.to_string(), "offset": txn.offset, "fault": txn.flaw}));
        let result = json!({
            "file": to.to_string_lossy(), "txns": fixed.txn_count, "fixed": Vec::from_iter(txns),
            "torn": fixed.torn.as_ref().map(|(_, torn)| torn), "dryRun": args.confirm.dry_run,
        });
        say!("{result}")?;
        return Ok(ExitCode::SUCCESS);
    }

    let (fixes, has) = if args.confirm.dry_run { ("would fix", "would have") } else { ("fixed", "has") };
    for txn in &fixed.txns {
        say!("{fixes} {} at offset {}: {}", txn.zxid, txn.offset, txn.flaw)?;
    }
    let (count, all) = (fixed.txns.len(), fixed.txn_count);
    say!("{} {has} {all} txns, {count} of them with a corrected checksum", to.display())?;
    if let Some((end, torn)) = &fixed.torn {
        say!("{}: incomplete write at offset {end}, removed on the next start: {torn}", to.display())?;
    }
    if count > 0 && !args.confirm.dry_run {
        let log = args.file.display();
        say!("next, move the copy to {log}; until then `quorate recover` drops the txns from the damage on")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the default name of the copy that `log fix` writes.
pub(super) fn fixed_copy(log: &Path) -> PathBuf {
    with_suffix(log, ".fixed")
}

/// Checks that a copy can be created under this name.
fn check_target(copy: &Path) -> anyhow::Result<()> {
    refuse_existing(&FileSystem, copy)?;
    let dir = copy.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    anyhow::ensure!(dir.is_dir(), "{}: no such directory", dir.display());
    Ok(check_writable(dir)?)
}

fn advise(server: &StoppedServer) {
    server
        .repair_advice()
        .iter()
        .for_each(|advice| eprintln!("quorate: damage needs no repair here: {advice}"));
}

/// Returns the file's path with a suffix appended.
fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
