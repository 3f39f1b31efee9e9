//! `quorate snapshot list` and `quorate snapshot prune`.
//!
//! See also: folders with backups (`admin::backup::folder`).

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_admin::backup::folder::{BackupFolder, StoredBackup, time_and_zxid};
use serde_json::json;

use crate::data_dirs::OutputFormat;
use crate::output::{Terminal, say};
use crate::runtime::call;

/// Arguments of `quorate snapshot list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Directory, or `s3://BUCKET/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    #[command(flatten)]
    form: OutputFormat,
}

/// Arguments of `quorate snapshot prune`.
#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Directory, or `s3://BUCKET/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Number of backups to keep.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,
}

/// Runs `quorate snapshot list`.
pub fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    let backups = call(folder.backups())?;

    if !args.form.json {
        say!("{:<18}{:<20}{:>12}  FILE", "TIME", "LAST ZXID", "BYTES")?;
    }
    for StoredBackup { name, bytes } in &backups {
        let (time, zxid) = time_and_zxid(name).expect("the name of a backup");
        let path = folder.path_of(name);
        match args.form.json {
            true => say!("{}", json!({"time": time, "zxid": zxid, "bytes": bytes, "file": path}))?,
            false => say!("{time:<18}{zxid:<20}{bytes:>12}  {}", path.display())?,
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate snapshot prune`.
pub fn prune(args: &PruneArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    call(folder.prune(args.keep, &Terminal::Full))?;
    Ok(ExitCode::SUCCESS)
}
