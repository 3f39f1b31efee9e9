//! `quorate snapshot restore`.
//!
//! See also: the procedures (`admin::backup`), the server that restores a backup at its start
//! (`server::initial_restore`).

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use quorate_admin::admin_port::AdminPort;
use quorate_admin::backup::folder::BackupFolder;
use quorate_admin::backup::restore::{Backup, RestoreOutcome, is_disk_full};
use quorate_admin::member_disk::RestoreOptions;
use quorate_admin::peers::KnownPeers;
use quorate_admin::snapshot::Loaded;
use quorate_api::report::{EMPTY_FOLDER, RestoreReport, STANDBY_RESTORE};
use quorate_base::Epoch;
use quorate_server::check::check_writable;
use serde_json::json;

use super::backup::stopped_server_group;
use crate::admin_target::{AdminTarget, peer_transport};
use crate::confirm::ConfirmArgs;
use crate::connection::ConnectionArgs;
use crate::data_dirs::{DataDirArgs, Purpose, describe};
use crate::output::{Terminal, say, to_failure};
use crate::runtime::{block_on, call};
use crate::stopped_server::ServerKind;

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
