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
use quorate_admin::backup::save::{BackupSummary, NewBackup, SaveOptions};
use quorate_admin::inspection::{Moment, PastTree, Replies};
use quorate_admin::member_disk::RestoreOptions;
use quorate_admin::peers::KnownPeers;
use quorate_admin::snapshot::{Loaded, nodes};
use quorate_api::report::{EMPTY_FOLDER, RestoreReport, STANDBY_RESTORE};
use quorate_base::Epoch;
use quorate_server::check::check_writable;
use serde_json::json;

use super::protocol_copy::{self, Counters};
use crate::admin_target::{AdminTarget, NamedBy, peer_transport};
use crate::confirm::ConfirmArgs;
use crate::connection::{ConnectionArgs, Endpoint};
use crate::data_dirs::{DataDir, DataDirArgs, Purpose, describe};
use crate::output::{Terminal, say, to_failure};
use crate::runtime::{block_on, call};
use crate::stopped_server::ServerKind;

/// Arguments of `quorate snapshot save`.
#[derive(Debug, clap::Args)]
#[command(group = stopped_server_group())]
pub struct SaveArgs {
    /// Backup file to write, compressed if its name ends in .gz or .snappy. In a directory, `s3://BUCKET/PATH`,
    /// `gs://BUCKET/PATH` or `az://CONTAINER/PATH` the file is named after its time, last txn and history. A path that ends in a slash is created.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    directories: DataDirArgs,
    /// Save the tree as it was at a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f).
    #[arg(long, value_name = "TIME|ZXID", conflicts_with = "keep")]
    at: Option<Moment>,
    /// With --server: find the sequence counters of ClickHouse Keeper by writing a temporary child below each parent.
    #[arg(long, requires = "server", conflicts_with_all = ["admin", "at", "config", "container", "data_dir"])]
    probe_counters: bool,
    /// Replace the file if it exists, without a question.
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
    confirm: ConfirmArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Arguments of `quorate snapshot restore`.
#[derive(Debug, clap::Args)]
#[command(group = stopped_server_group())]
pub struct RestoreArgs {
    /// Backup file, or a snapshot of Quorate or Apache ZooKeeper. For a directory or a path in a bucket the newest backup
    /// there, unless it has those of several ensembles. A directory without backups is searched for the `version-2` of a stopped server.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    directories: DataDirArgs,
    /// First epoch after the restore, the same for every member [default: the next multiple of 1,000].
    #[arg(long, value_name = "N", conflicts_with_all = ["server", "admin", "auth_file"])]
    epoch: Option<u32>,
    /// First epoch after the restore, unless the backup or the server has reached it.
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "epoch", hide = true)]
    min_epoch: u32,
    /// End the sessions of the backup, and delete their ephemeral nodes. Only for a stopped server; the same for every member.
    #[arg(long, conflicts_with_all = ["server", "admin", "auth_file"])]
    end_sessions: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// For a starting server: print only the result, as JSON, also if the restore fails.
    #[arg(long, requires = "data_dir", conflicts_with = "dry_run", hide = true)]
    report: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Returns the flags for a stopped server, which exclude those for a running one.
fn stopped_server_group() -> clap::ArgGroup {
    clap::ArgGroup::new("stopped").args(["config", "container", "data_dir"]).conflicts_with_all([
        "server",
        "admin",
        "auth_file",
    ])
}

/// Where a backup gets its tree.
enum BackupSource {
    Files(Box<DataDir>),
    AdminPorts(AdminTarget, Vec<AdminPort>),
    /// The client protocol, which does not show everything. So only a flag selects it.
    ClientPort(Endpoint, Counters),
}

impl BackupSource {
    fn find(args: &SaveArgs) -> anyhow::Result<BackupSource> {
        if args.directories.are_given() {
            return Ok(BackupSource::Files(Box::new(args.directories.open(Purpose::Read)?)));
        }
        let (target, flags) = (AdminTarget::resolve(&args.connection)?, &args.connection.flags);
        if flags.server.is_some() && flags.admin.is_none() && args.at.is_none() {
            let counters = if args.probe_counters { Counters::Probed } else { Counters::FromStats };
            return Ok(BackupSource::ClientPort(target.endpoint, counters));
        }

        let ports = call(target.ports())?;
        if target.named_by == NamedBy::Environment {
            say!("the source is {}", target.describe(&ports))?;
        }
        Ok(BackupSource::AdminPorts(target, ports))
    }

    fn describe(&self) -> String {
        match self {
            BackupSource::Files(files) => describe(&files.server.layout),
            BackupSource::AdminPorts(target, ports) => target.describe(ports),
            BackupSource::ClientPort(endpoint, _) => endpoint.to_string(),
        }
    }

    /// Fills the backup with the tree of a moment, by default the newest.
    fn read(self, backup: &NewBackup, at: Option<Moment>) -> anyhow::Result<BackupSummary> {
        let read_past = |PastTree { tree, zxid, reach }, moment: Moment| {
            say!("as of zxid {zxid}, for {}; {reach}", moment.describe())?;
            backup.read_tree(tree)
        };
        match (self, at) {
            (BackupSource::Files(files), None) => backup.read_stopped(&files.server.layout, &files.options),
            (BackupSource::Files(files), Some(moment)) => read_past(files.history().tree_at(moment)?, moment),
            (BackupSource::AdminPorts(_, ports), None) => {
                backup.read_downloaded(call(backup.download(ports, &Terminal::Full))?)
            }
            (BackupSource::AdminPorts(_, items), Some(moment)) => {
                read_past(call(Replies { items, silent: Vec::new() }.tree_at(moment))?, moment)
            }
            (BackupSource::ClientPort(endpoint, counters), _) => {
                let tree = call(protocol_copy::read(&endpoint.ensemble(), counters))?;
                let largest = nodes(&tree).map(|node| node.data().map_or(0, <[u8]>::len)).max().unwrap_or(0);
                say!("the largest node has {largest} bytes of data; jute.maxbuffer must be above that")?;
                backup.read_tree(tree)
            }
        }
    }
}

/// Runs `quorate snapshot save`.
pub fn save(args: &SaveArgs) -> anyhow::Result<ExitCode> {
    let (confirm, file) = (args.confirm, args.file.display());
    let exists = args.file.is_file();
    let force = args.force || exists && (confirm.yes || confirm.is_interactive());
    let options = SaveOptions { force, keep: args.keep, ensemble: args.ensemble.clone() };
    let backup = NewBackup::begin(&args.file, options, confirm.mode())?;

    // In a folder of backups, a past tree would pass for the newest, which a restore takes.
    ensure!(
        args.at.is_none() || !backup.is_in_folder(),
        "--at needs the name of a file, not a directory or a bucket"
    );
    let source = BackupSource::find(args)?;

    let loss = args.keep.map(|keep| format!(", and delete all but its newest {keep} backups there"));
    let loss = loss.or(exists.then(|| ", and replace that file".to_owned()));
    let plan = format!("{} to {file}{}", source.describe(), loss.as_deref().unwrap_or_default());
    if confirm.dry_run {
        // A download would count against the server's rate limit, and so block the real run.
        say!("would save {plan}; the source was not read")?;
        return Ok(ExitCode::SUCCESS);
    }
    if loss.is_some() && !args.force {
        confirm.confirm(&format!("Save {plan}?"))?;
    }

    let summary = source.read(&backup, args.at)?;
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
    let layout = args.directories.open(Purpose::Change)?.server.layout;
    backup.restore_stopped(backup.load(terminal)?, &layout, args.options(), terminal)
}

/// Restores the directories of a stopped server.
fn restore_stopped(args: &RestoreArgs) -> anyhow::Result<()> {
    let (terminal, server) = (&Terminal::Full, args.directories.open(Purpose::Replace)?.server);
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
            "no other server is checked: this directory lists no members. For a member of an ensemble, use --config or \
             --container"
        )?;
    }
    let transport = server.with_own_trust(peer_transport(&args.connection)?);
    let check = |loaded: &mut Loaded, terminal: &Terminal| {
        call(Backup::check_stopped(loaded, layout, args.options(), (peers.clone(), &transport), terminal))
    };
    let epoch = check(&mut loaded, terminal)?;

    // Check this before the end of a dry run, so that it fails where the real run would.
    for dir in [&layout.data_dir, &layout.log_dir] {
        check_writable(&dir.join("version-2"))?;
    }

    if args.confirm.dry_run {
        return Ok(say!(
            "ready: {} would hold {}, in epoch {epoch}",
            layout.data_dir.display(),
            loaded.contents()
        )?);
    }
    if args.confirm.is_interactive() {
        args.confirm.confirm(&format!(
            "Replace all data in {} with {}?",
            describe(layout),
            loaded.contents()
        ))?;

        // A member may have started while the question was open.
        check(&mut loaded, &Terminal::WarningsOnly)?;
    }
    backup.restore_stopped(loaded, layout, args.options(), terminal).map(drop)
}

fn restore_running(args: &RestoreArgs) -> anyhow::Result<RestoreOutcome> {
    let backup = call(Backup::fetch(&args.file, &Terminal::Full))?;
    let loaded = backup.load(&Terminal::Full)?;
    ensure!(
        !args.end_sessions,
        "--end-sessions needs the directories of a stopped server: --config or --data-dir, or --container"
    );

    let target = AdminTarget::resolve(&args.connection)?;
    let chroot = &target.endpoint.servers.chroot;
    ensure!(
        chroot.is_empty() || args.connection.flags.admin.is_some(),
        "not restored: a restore replaces the whole tree, not only {chroot}; use `quorate import`, or name the server with \
         --admin"
    );

    let ports = call(target.ports())?;
    let confirm = async |port: &AdminPort, holds: &str| {
        target.check_found(port).await?;
        target.check_intended(&ports, args.confirm)?;
        args.confirm
            .confirm_async(&format!("Replace all data of {} with {holds}?", target.describe(&ports)))
            .await
    };
    call(backup.restore_running(loaded, &ports, args.confirm.mode(), confirm, &Terminal::Full))
}
