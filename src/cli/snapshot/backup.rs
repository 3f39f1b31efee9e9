//! `quorate snapshot save` and `quorate snapshot restore`.
//!
//! See also: the procedures (`admin::backup`), the server that restores a backup at its start (`server::initial_restore`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use quorate_admin::backup::restore::{Backup, RestoreOutcome, is_disk_full};
use quorate_admin::backup::save::{NewBackup, SaveOptions};
use quorate_admin::member_disk::RestoreOptions;
use quorate_admin::report::RestoreReport;
use quorate_base::Epoch;
use serde_json::json;

use crate::data_dirs::DataDirArgs;
use crate::output::{Interrupted, Terminal, say, to_failure};
use crate::status::block_on;
use crate::transport::{AdminPorts, TlsArgs, admin_ports, parse_ports, read_credential};

/// Arguments of `quorate snapshot save`.
#[derive(Debug, clap::Args)]
pub struct SaveArgs {
    /// Backup file to write, compressed if its name ends in .gz or .snappy. In a directory or `s3://BUCKET/PATH` the file is named
    /// after its time and last txn. A path that ends in a slash is created.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Admin port of the server, followed by its admin.commandURL if that is not /commands. Of several servers, a follower is
    /// preferred.
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_ports, default_value = "localhost:8080")]
    #[arg(conflicts_with_all = ["config", "data_dir"])]
    admin: AdminPorts,
    /// File with the line `digest USER:PASSWORD` of a user with all permissions on /, or `Bearer TOKEN` with the admin
    /// token.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "data_dir"])]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    directories: DataDirArgs,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Then delete all but the newest N backups in the directory or bucket, as `quorate snapshot prune` does.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "force")]
    keep: Option<u32>,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Arguments of `quorate snapshot restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Backup file, or a snapshot of Quorate or Apache ZooKeeper. For a directory or `s3://BUCKET/PATH` the newest backup there. A
    /// directory without backups is searched for the `version-2` of a stopped server.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Admin port of a running server, or of all members of an ensemble [default: localhost:8080].
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_ports, conflicts_with_all = ["config", "data_dir"])]
    admin: Option<AdminPorts>,
    /// File with the line `digest USER:PASSWORD` of a user with all permissions on /, or `Bearer TOKEN` with the admin
    /// token.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "data_dir"])]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    directories: DataDirArgs,
    /// First epoch after the restore, the same for every member [default: the next multiple of 1,000].
    #[arg(long, value_name = "N", conflicts_with_all = ["admin", "auth_file"])]
    epoch: Option<u32>,
    /// First epoch after the restore, unless the backup or the server has reached it.
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "epoch", hide = true)]
    min_epoch: u32,
    /// End the sessions of the backup, and delete their ephemeral nodes. Only for a stopped server; the same for every member.
    #[arg(long, conflicts_with_all = ["admin", "auth_file"])]
    end_sessions: bool,
    /// For a starting server: print only the result, as JSON, also if the restore fails.
    #[arg(long, requires = "data_dir", hide = true)]
    report: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs `quorate snapshot save`.
pub fn save(args: &SaveArgs) -> anyhow::Result<ExitCode> {
    let backup = NewBackup::begin(&args.file, SaveOptions { force: args.force, keep: args.keep })?;
    let loaded = if args.directories.are_given() {
        let (layout, options) = args.directories.clone().search()?.read()?;
        backup.read_stopped(&layout, &options)?
    } else {
        let credential = read_credential(&args.auth_file)?;
        let ports = admin_ports(&args.admin, &args.tls.read()?, credential);
        backup.read_downloaded(call(backup.download(ports, &Terminal::Full))?)?
    };

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let wall_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    call(backup.publish(&loaded, wall_ms, &Terminal::Full))?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate snapshot restore`.
pub fn restore(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    if args.report {
        let report = match restore_stopped(args, Terminal::WarningsOnly) {
            Ok(summary) => RestoreReport::Restored(summary),
            Err(error) => RestoreReport::Failed {
                is_disk_full: is_disk_full(&error),
                reason: to_failure(error).to_string(),
            },
        };
        say!("{}", json!(report))?;
    } else if args.directories.are_given() {
        restore_stopped(args, Terminal::Full)?;
    } else if restore_running(args)? == RestoreOutcome::StepsPrinted {
        eprintln!("quorate: not restored: the server is a member of an ensemble");
        // Nothing was restored, and scripts must notice.
        return Ok(ExitCode::from(2));
    }
    Ok(ExitCode::SUCCESS)
}

/// Restores the directories of a stopped server. Returns where the backup was found, and what it holds.
fn restore_stopped(args: &RestoreArgs, terminal: Terminal) -> anyhow::Result<String> {
    let backup = call(Backup::fetch(&args.file, &terminal))?;
    let loaded = backup.load(&terminal)?;

    let options = RestoreOptions {
        epoch: args.epoch.map(Epoch),
        epoch_min: Epoch(args.min_epoch),
        end_sessions: args.end_sessions,
    };
    backup.restore_stopped(loaded, &args.directories.layout()?, options, &terminal)
}

fn restore_running(args: &RestoreArgs) -> anyhow::Result<RestoreOutcome> {
    let backup = call(Backup::fetch(&args.file, &Terminal::Full))?;
    let loaded = backup.load(&Terminal::Full)?;
    ensure!(
        !args.end_sessions,
        "--end-sessions needs the directories of a stopped server: --config or --data-dir"
    );

    let default = ["localhost:8080".parse().map_err(anyhow::Error::msg)?];
    let ports = args.admin.as_deref().unwrap_or(&default);
    let ports = admin_ports(ports, &args.tls.read()?, read_credential(&args.auth_file)?);
    call(backup.restore_running(loaded, &ports, &Terminal::Full))
}

/// Runs a call to a server or a store until it is done, or Ctrl-C is pressed. Either way its temporary files are removed.
pub(super) fn call<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    block_on(async {
        tokio::select! {
            done = work => done,
            pressed = tokio::signal::ctrl_c() => {
                pressed.context("cannot listen for Ctrl-C")?;
                Err(Interrupted.into())
            }
        }
    })?
}
