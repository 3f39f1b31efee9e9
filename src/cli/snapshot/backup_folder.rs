//! `quorate snapshot list` and `quorate snapshot prune`.
//!
//! See also: folders with backups (`admin::backup::folder`).

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_admin::backup::folder::BackupFolder;
use quorate_api::table;
use serde_json::json;

use crate::confirm::ConfirmArgs;
use crate::data_dirs::OutputFormat;
use crate::output::{Terminal, say};
use crate::runtime::call;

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
}

/// Runs `quorate snapshot list`.
pub fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    let backups = call(folder.backups())?;

    let mut rows = vec![["TIME", "LAST ZXID", "BYTES", "ENSEMBLE", "HISTORY", "FILE"].map(str::to_owned)];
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
    let expired = call(folder.expired(args.keep, &Terminal::Full))?;
    if args.confirm.dry_run || args.confirm.is_interactive() {
        expired.iter().try_for_each(|name| say!("would delete {}", folder.path_of(name)))?;
    }
    if !args.confirm.dry_run && !expired.is_empty() {
        args.confirm.confirm(&format!("Delete these backups in {}?", args.folder.display()))?;
        call(folder.remove(&expired.iter().collect::<Vec<_>>(), &Terminal::Full))?;
    }
    Ok(ExitCode::SUCCESS)
}
