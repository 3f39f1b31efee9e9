//! `quorate snapshot list` and `quorate snapshot prune`.
//!
//! See also: folders with backups (`tools::backup::folder`).

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_api::table;
use quorate_tools::backup::folder::BackupFolder;
use serde_json::json;

use crate::commands::data_dirs::OutputFormat;
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::output::{Terminal, say};

/// Number of backups that are listed before the question.
const LISTED_MAX: usize = 20;

/// Arguments of `quorate snapshot list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Directory, `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    #[command(flatten)]
    form: OutputFormat,
}

/// Arguments of `quorate snapshot prune`.
#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Directory, `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Number of backups to keep.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
}

/// Runs `quorate snapshot list`.
pub fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    let backups = during("listing the backups", || call(folder.backups()))?;

    let mut rows = vec![["TIME", "LAST ZXID", "BYTES", "ENSEMBLE", "LINEAGE", "FILE"].map(str::to_owned)];
    for (name, bytes) in backups {
        let (file, time, zxid) = (folder.path_of(&name), name.time, name.zxid.to_string());
        let (ensemble, history) =
            (name.ensemble.map(|id| id.to_string()), name.history.map(|id| id.to_string()));
        if args.form.json {
            let row = json!({"time": time, "zxid": zxid, "bytes": bytes, "ensemble": ensemble, "history": history, "file": file});
            say!("{row}")?;
        }
        let [ensemble, history] = [ensemble, history].map(|id| id.unwrap_or_else(|| "-".to_owned()));
        rows.push([time, zxid, bytes.to_string(), ensemble, history, file]);
    }

    if !args.form.json {
        say!("{}", table(&rows).trim_end())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate snapshot prune`.
pub fn prune(args: &PruneArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    let terminal = &if args.form.json { Terminal::WarningsOnly } else { Terminal::Full };
    let expired = during("checking the newest backup", || call(folder.expired(args.keep, terminal)))?;
    let paths = Vec::from_iter(expired.iter().map(|name| folder.path_of(name)));

    if args.confirm.dry_run {
        match args.form.json {
            true => say!("{}", json!({"deleted": paths, "dryRun": true}))?,
            false => paths.iter().try_for_each(|path| say!("would delete {path}"))?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    if args.confirm.is_interactive() && !paths.is_empty() {
        paths.iter().take(LISTED_MAX).for_each(|path| eprintln!("would delete {path}"));
        if paths.len() > LISTED_MAX {
            eprintln!("and {} more; --dry-run lists all", paths.len() - LISTED_MAX);
        }
        args.confirm.confirm(&format!("Delete these backups in {}?", args.folder.display()))?;
    }

    // The deleted backups are reported even if others are locked.
    let (expired, mut deleted) = (Vec::from_iter(&expired), Vec::new());
    let removed = during("deleting backups", || call(folder.remove(&expired, &mut deleted, terminal)));
    if args.form.json {
        say!("{}", json!({"deleted": deleted, "dryRun": false}))?;
    }
    removed?;
    Ok(ExitCode::SUCCESS)
}
