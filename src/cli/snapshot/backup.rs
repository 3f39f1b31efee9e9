//! `quorate snapshot save` and `quorate snapshot restore`.
//!
//! See also: the procedures (`admin::backup`), the server that restores a backup at its start
//! (`server::initial_restore`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use quorate_admin::admin_port::AdminPort;
use quorate_admin::backup::folder::BackupFolder;
use quorate_admin::backup::name::EnsembleId;
use quorate_admin::backup::restore::{Backup, RestoreOutcome, is_disk_full};
use quorate_admin::backup::save::{NewBackup, SaveOptions};
use quorate_admin::inspection::{Moment, PastTree, Replies};
use quorate_admin::member_disk::RestoreOptions;
use quorate_admin::peers::KnownPeers;
use quorate_admin::snapshot::nodes;
use quorate_admin::status::query::{AdminPortChoice, ask};
use quorate_api::recovery::Mode;
use quorate_api::report::{EMPTY_FOLDER, RestoreReport, STANDBY_RESTORE};
use quorate_base::{Address, Epoch};
use quorate_client::transport::Transport;
use quorate_server::check::check_writable;
use serde_json::json;

use super::protocol_copy;
use crate::connect_string::ConnectString;
use crate::data_dirs::DataDirArgs;
use crate::members::AdminArgs;
use crate::output::{Terminal, say, to_failure};
use crate::runtime::{block_on, call};
use crate::stopped_server::ServerKind;
use crate::subtree::Ensemble;
use crate::transport::{AdminPorts, TlsArgs, TransportArgs, admin_ports, parse_ports, read_credential};

/// Arguments of `quorate snapshot save`.
#[derive(Debug, clap::Args)]
pub struct SaveArgs {
    /// Backup file to write, compressed if its name ends in .gz or .snappy. In a directory, `s3://BUCKET/PATH`,
    /// `gs://BUCKET/PATH` or `az://CONTAINER/PATH` the file is named after its time, last txn and history. A path that ends in a slash is created.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Admin port of the server, followed by its admin.commandURL if that is not /commands. Of several servers, a follower is
    /// preferred [default: localhost:8080, or else that of the server at localhost:2181].
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_ports, conflicts_with_all = ["config", "data_dir"])]
    admin: Option<AdminPorts>,
    /// File with the line `digest USER:PASSWORD` of a user with all permissions on /, or `Bearer TOKEN` with the admin
    /// token.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "data_dir"])]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    directories: DataDirArgs,
    /// Save the tree as it was at a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f).
    #[arg(long, value_name = "TIME|ZXID", conflicts_with = "keep")]
    at: Option<Moment>,
    /// Read the tree from the client port of any server, such as ClickHouse Keeper or a hosted ZooKeeper. Stop the
    /// application first.
    #[arg(long, value_name = "HOST:PORT,…", value_parser = ConnectString::parse)]
    #[arg(conflicts_with_all = ["admin", "at", "config", "data_dir"])]
    server: Option<ConnectString>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Then delete all but the newest N backups of this ensemble in the directory or bucket, as `quorate snapshot prune` does.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "force")]
    keep: Option<u32>,
    /// Id of the ensemble, which is recorded in the name of the backup: letters, digits and dashes.
    #[arg(long, value_name = "ID", env = "QUORATE_BACKUP_ENSEMBLE")]
    ensemble: Option<EnsembleId>,
    /// After a success, write a line of JSON to this file: the backup, and how many in its folder are of other ensembles.
    #[arg(long, value_name = "FILE", env = "QUORATE_BACKUP_REPORT")]
    report: Option<PathBuf>,
    #[command(flatten)]
    transport: TransportArgs,
}

/// Arguments of `quorate snapshot restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Backup file, or a snapshot of Quorate or Apache ZooKeeper. For a directory or a path in a bucket the newest backup
    /// there, unless it has those of several ensembles. A directory without backups is searched for the `version-2` of a stopped server.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Admin port of a running server, or of members of an ensemble [default: as for `save`].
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
    /// Run every check, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// For a starting server: print only the result, as JSON, also if the restore fails.
    #[arg(long, requires = "data_dir", conflicts_with = "dry_run", hide = true)]
    report: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs `quorate snapshot save`.
pub fn save(args: &SaveArgs) -> anyhow::Result<ExitCode> {
    let options = SaveOptions { force: args.force, keep: args.keep, ensemble: args.ensemble.clone() };
    let backup = NewBackup::begin(&args.file, options)?;
    let summary = if let Some(moment) = args.at {
        // In a folder of backups it would pass for the newest, which a restore takes.
        ensure!(!backup.is_in_folder(), "--at needs the name of a file, not a directory or a bucket");
        let past = past_tree(args, moment)?;
        say!("{}", past.reach)?;
        backup.read_tree(past.tree)?
    } else if let Some(servers) = &args.server {
        let admin = AdminArgs { admin: None, auth_file: args.auth_file.clone() };
        let members = admin.members(&servers.addresses, &args.transport.read()?)?;
        let tree = call(protocol_copy::read(&Ensemble::of(servers, &members)))?;
        let largest = nodes(&tree).map(|node| node.data().map_or(0, <[u8]>::len)).max().unwrap_or(0);
        say!("the largest node has {largest} bytes of data; jute.maxbuffer must be above that")?;
        backup.read_tree(tree)?
    } else if args.directories.are_given() {
        let (layout, options) = args.directories.clone().search()?.read()?;
        backup.read_stopped(&layout, &options)?
    } else {
        let ports = ports_or_default(&args.admin, &args.transport.tls, &args.auth_file)?;
        backup.read_downloaded(call(backup.download(ports, &Terminal::Full))?)?
    };

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let wall_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    let report = call(backup.publish(summary, wall_ms, &Terminal::Full))?;

    // The file is written in place, since it may be mounted, as the termination log of a pod is.
    if let Some(file) = &args.report {
        std::fs::write(file, serde_json::to_string(&report)? + "\n")
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn past_tree(args: &SaveArgs, moment: Moment) -> anyhow::Result<PastTree> {
    if args.directories.are_given() {
        return args.directories.clone().search()?.history()?.tree_at(moment);
    }
    call(
        Replies {
            items: ports_or_default(&args.admin, &args.transport.tls, &args.auth_file)?,
            silent: Vec::new(),
        }
        .tree_at(moment),
    )
}

/// Runs `quorate snapshot restore`.
pub fn restore(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    if args.report {
        let report = match restore_new(args) {
            Ok(summary) => RestoreReport::Restored(summary),
            Err(error) => RestoreReport::Failed {
                is_disk_full: is_disk_full(&error),
                reason: to_failure(error).to_string(),
            },
        };
        say!("{}", json!(report))?;
    } else if args.directories.are_given() {
        restore_stopped(args)?;
    } else if restore_running(args)? == RestoreOutcome::StepsPrinted {
        eprintln!("quorate: not restored: the server is a member of an ensemble");
        // Nothing was restored, and scripts must notice.
        return Ok(ExitCode::from(2));
    }
    Ok(ExitCode::SUCCESS)
}

impl RestoreArgs {
    fn options(&self) -> RestoreOptions {
        RestoreOptions {
            epoch: self.epoch.map(Epoch),
            epoch_min: Epoch(self.min_epoch),
            end_sessions: self.end_sessions,
        }
    }
}

/// Restores the new disk of a starting server, which has checked it. Returns where the backup was found, and what it
/// holds.
fn restore_new(args: &RestoreArgs) -> anyhow::Result<String> {
    let terminal = &Terminal::WarningsOnly;
    let is_empty = block_on(BackupFolder::is_empty(&args.file))?;
    ensure!(!is_empty, "no backup in {}: {EMPTY_FOLDER}", args.file.display());

    let backup = call(Backup::fetch(&args.file, terminal))?;
    backup.restore_stopped(backup.load(terminal)?, &args.directories.layout()?, args.options(), terminal)
}

/// Restores the directories of a stopped server.
fn restore_stopped(args: &RestoreArgs) -> anyhow::Result<()> {
    let (terminal, directories) = (&Terminal::Full, args.directories.with_config()?);
    let server = directories.server(directories.layout()?);
    ensure!(
        server.kind() != ServerKind::Standby,
        "not restored: {STANDBY_RESTORE}. If this server is no longer a standby, remove quorate.follow from its zoo.cfg"
    );

    let backup = call(Backup::fetch(&args.file, terminal))?;
    let mut loaded = backup.load(terminal)?;

    // Members that still serve would continue with the old data, so query them before anything is written.
    let (layout, mut peers) = (&server.layout, KnownPeers::default());
    server.add_peers(&mut peers);
    if !server.has_config() && peers.memberships.is_empty() {
        say!(
            "no other server is checked: this directory lists no members. For a member of an ensemble, use --config"
        )?;
    }
    let epoch = call(Backup::check_stopped(
        &mut loaded,
        layout,
        args.options(),
        (peers, &args.tls.read()?),
        terminal,
    ))?;

    // Check this before the end of a dry run, so that it fails where the real run would.
    for dir in [&layout.data_dir, &layout.log_dir] {
        check_writable(&dir.join("version-2"))?;
    }

    if args.dry_run {
        return Ok(say!(
            "ready: {} would hold {}, in epoch {epoch}",
            layout.data_dir.display(),
            loaded.contents()
        )?);
    }
    backup.restore_stopped(loaded, layout, args.options(), terminal).map(drop)
}

fn restore_running(args: &RestoreArgs) -> anyhow::Result<RestoreOutcome> {
    let backup = call(Backup::fetch(&args.file, &Terminal::Full))?;
    let loaded = backup.load(&Terminal::Full)?;
    ensure!(
        !args.end_sessions,
        "--end-sessions needs the directories of a stopped server: --config or --data-dir"
    );

    let ports = ports_or_default(&args.admin, &args.tls, &args.auth_file)?;
    let mode = if args.dry_run { Mode::DryRun } else { Mode::Apply };
    call(backup.restore_running(loaded, &ports, mode, &Terminal::Full))
}

/// Returns the named admin ports, or else the one on this machine.
fn ports_or_default(
    named: &Option<AdminPorts>,
    tls: &TlsArgs,
    auth_file: &Option<PathBuf>,
) -> anyhow::Result<Vec<AdminPort>> {
    let (transport, credential) = (tls.read()?, read_credential(auth_file)?);
    let ports = match named {
        Some(ports) => ports.clone(),
        None => parse_ports(&format!("localhost:{}", block_on(local_admin_port())?))
            .map_err(anyhow::Error::msg)?,
    };
    Ok(admin_ports(&ports, &transport, credential))
}

/// Returns the usual admin port if it is open, and otherwise the one that the server at the usual client port reports.
async fn local_admin_port() -> u16 {
    const USUAL: u16 = 8080;
    if tokio::net::TcpStream::connect(("localhost", USUAL)).await.is_ok() {
        return USUAL;
    }
    let client = Address { host: "localhost".to_owned(), port: 2181 };
    let reply = ask(client, AdminPortChoice::Skip, Transport::default()).await;
    reply.info.report.and_then(|report| report.admin_port).unwrap_or(USUAL)
}
