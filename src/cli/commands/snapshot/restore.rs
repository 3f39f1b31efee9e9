//! `quorate snapshot restore`.
//!
//! See also: the procedures (`tools::backup`), the server that restores a backup at its start
//! (`server::initial_restore`).

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::ensure;
use quorate_api::exit_message;
use quorate_api::recovery::Sessions;
use quorate_api::report::{RestoreReport, STANDBY_RESTORE};
use quorate_base::Epoch;
use quorate_datadir::member_disk::RestoreOptions;
use quorate_datadir::snapshot::Loaded;
use quorate_server::check::check_writable;
use quorate_tools::admin_port::AdminPort;
use quorate_tools::backup::folder::BackupFolder;
use quorate_tools::backup::restore::{Backup, RestoreOutcome, is_disk_full};
use quorate_tools::environment::Console;
use quorate_tools::peers::KnownPeers;
use serde_json::{Value, json};

use super::backup::stopped_server_group;
use super::undo_restore;
use crate::commands::data_dirs::{DataDirArgs, OutputFormat, Purpose, describe};
use crate::commands::recover::SessionArgs;
use crate::commands::stopped_server::ServerKind;
use crate::connection::ConnectionArgs;
use crate::connection::admin_target::{AdminTarget, peer_transport};
use crate::runtime::{block_on, call};
use crate::terminal::activity::{Activity, during};
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::output::{Terminal, say, to_failure};
use crate::terminal::transcript::Transcript;

/// Arguments of `quorate snapshot restore`.
#[derive(Debug, clap::Args)]
#[command(group = stopped_server_group())]
pub struct RestoreArgs {
    /// Backup file, or a snapshot of Quorate or Apache ZooKeeper. For a directory or a path in a bucket the newest backup
    /// there, unless it has those of several ensembles. A directory without backups is searched for the `version-2` of a stopped server.
    #[arg(value_name = "FILE", required_unless_present = "undo")]
    file: Option<PathBuf>,
    /// Bring back the data from before the last restore of a stopped server, or that of its files `replaced-N.*`. The
    /// present data is kept. Sessions whose clients have seen the restored data expire.
    #[arg(long, value_name = "N", require_equals = true, requires = "stopped")]
    #[arg(conflicts_with_all = ["file", "epoch", "min_epoch", "report", "server", "admin"])]
    #[arg(conflicts_with_all = ["end_sessions", "keep_sessions"])]
    undo: Option<Option<u32>>,
    #[command(flatten)]
    directories: DataDirArgs,
    /// First epoch after the restore, the same for every member [default: the next multiple of 1,000].
    #[arg(long, value_name = "N", conflicts_with_all = ["server", "admin", "auth_file"])]
    epoch: Option<u32>,
    /// First epoch after the restore, unless the backup or the server has reached it.
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "epoch", hide = true)]
    min_epoch: u32,
    #[command(flatten)]
    sessions: SessionArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// For a starting server: print only the result, as JSON, also if the restore fails.
    #[arg(long, requires = "data_dir", conflicts_with = "dry_run", hide = true)]
    report: bool,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate snapshot restore`.
pub fn restore(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let out = &Transcript::new(args.form);
    let Some(file) = &args.file else {
        let server = args.directories.open(Purpose::Replace)?.server;
        undo_restore::run(&server, args.undo.flatten(), args.confirm, &args.connection, out)?;
        return Ok(ExitCode::SUCCESS);
    };

    if args.report {
        let report = match restore_new(args, file) {
            Ok(summary) => RestoreReport::Restored(summary),
            Err(error) => RestoreReport::Failed {
                is_disk_full: is_disk_full(&error),
                reason: to_failure(error).to_string(),
            },
        };
        say!("{}", json!(report))?;
    } else if args.directories.are_given() {
        restore_stopped(args, file, out)?;
    } else if restore_running(args, file, out)? == RestoreOutcome::StepsPrinted {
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
            end_sessions: self.sessions.choice() == Sessions::End,
        }
    }
}

/// Restores the new disk of a starting server, which has checked it. Returns where the backup was found, and what it
/// holds.
fn restore_new(args: &RestoreArgs, file: &Path) -> anyhow::Result<String> {
    let terminal = &Terminal::WarningsOnly;
    let is_empty = block_on(BackupFolder::is_empty(file))?;
    ensure!(!is_empty, exit_message::empty_folder(file.display()));

    let backup = call(Backup::fetch(file, terminal))?;
    let layout = args.directories.open(Purpose::Change)?.server.layout;
    backup.restore_stopped(backup.load(terminal)?, &layout, args.options(), terminal)
}

/// Restores the directories of a stopped server.
fn restore_stopped(args: &RestoreArgs, file: &Path, out: &Transcript) -> anyhow::Result<()> {
    let server = args.directories.open(Purpose::Replace)?.server;
    ensure!(
        server.kind() != ServerKind::Standby,
        "not restored: {STANDBY_RESTORE}. If this server is no longer a standby, remove quorate.follow from its zoo.cfg"
    );

    let (backup, mut loaded) = read(file, out)?;

    // Members that still serve would continue with the old data, so query them before anything is written.
    let (layout, mut peers) = (&server.layout, KnownPeers::default());
    server.add_peers(&mut peers);
    if !server.has_config() && peers.memberships.is_empty() {
        out.print(
            "no other server is checked: this directory lists no members. For a member of an ensemble, use --config or \
             --container"
        )?;
    }
    let transport = server.with_own_trust(peer_transport(&args.connection)?);
    let check = |loaded: &mut Loaded, terminal: &dyn Console| {
        call(Backup::check_stopped(loaded, layout, args.options(), (peers.clone(), &transport), terminal))
    };
    let epoch = check(&mut loaded, out)?;

    // Check this before the end of a dry run, so that it fails where the real run would.
    for dir in [&layout.data_dir, &layout.log_dir] {
        check_writable(&dir.join("version-2"))?;
    }

    warn_of_root_owner([&layout.data_dir, &layout.log_dir], out);

    let mut result = announce(&loaded, args.confirm, out);
    result["epoch"] = json!(epoch.0);
    if args.confirm.dry_run {
        let (dir, holds) = (layout.data_dir.display(), loaded.contents());
        out.print(&format!("ready: {dir} would hold {holds}, in epoch {epoch}"))?;
        return out.finish(result);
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

    let restored = during("writing the data", || Backup::write(&mut loaded, layout, args.options()))?;
    backup.report(&loaded, &restored, args.options(), out)?;
    result["history"] = json!(restored.history.to_string());
    result["kept"] = restored.renamed.iter().map(|path| path.to_string_lossy()).collect();
    out.finish(result)
}

fn restore_running(args: &RestoreArgs, file: &Path, out: &Transcript) -> anyhow::Result<RestoreOutcome> {
    let (backup, loaded) = read(file, out)?;
    ensure!(
        args.sessions.choice() == Sessions::End,
        "--keep-sessions needs the directories of a stopped server: --config or --data-dir, or --container"
    );

    let target = AdminTarget::resolve(&args.connection)?;
    let chroot = &target.endpoint.servers.chroot;
    ensure!(
        chroot.is_empty() || args.connection.flags.admin.is_some(),
        "not restored: a restore replaces the whole tree, not only {chroot}; use `quorate import`, or name the server with \
         --admin"
    );

    let ports = call(target.ports())?;
    let mut result = announce(&loaded, args.confirm, out);
    let mut upload = None;
    let confirm = async |port: &AdminPort, holds: &str| {
        target.check_found(port).await?;
        target.check_intended(&ports, args.confirm)?;
        args.confirm
            .confirm_async(&format!("Replace all data of {} with {holds}?", target.describe(&ports)))
            .await?;
        upload = Some(Activity::start("sending the backup"));
        Ok(())
    };
    let outcome = call(backup.restore_running(loaded, &ports, args.confirm.mode(), confirm, out))?;
    drop(upload);
    if outcome == RestoreOutcome::StepsPrinted {
        result["restored"] = json!(false);
    }
    out.finish(result).map(|()| outcome)
}

fn read(file: &Path, out: &Transcript) -> anyhow::Result<(Backup, Loaded)> {
    let _activity = Activity::start("reading the backup");
    let backup = call(Backup::fetch(file, out))?;
    let loaded = backup.load(out)?;
    Ok((backup, loaded))
}

/// Says what the restore does to tenants, and returns its result as far as the backup decides that.
fn announce(loaded: &Loaded, confirm: ConfirmArgs, out: &Transcript) -> Value {
    let tenants: Vec<&str> = loaded.tree.tenants().specs().map(|(name, _)| name).collect();
    out.warn(&format!(
        "a restore also brings back the tenants ({} in this backup) and all permissions as they were: later tenants \
         are removed, and revoked access works again",
        tenants.len()
    ));
    json!({
        "restored": !confirm.dry_run, "dryRun": confirm.dry_run, "nodes": loaded.tree.node_count(),
        "zxid": loaded.last_zxid().to_string(), "tenants": tenants,
    })
}

/// Warns root of a directory that does not show the server's user, such as a disk that was just mounted.
fn warn_of_root_owner(dirs: [&Path; 2], out: &Transcript) {
    // Without `sudo`, only write access for the group or for all suggests that the server has another user.
    let is_sudo = std::env::var_os("SUDO_USER").is_some();
    let is_root = is_sudo || Path::new("/proc/self").metadata().is_ok_and(|process| process.uid() == 0);
    let of_root = dirs
        .into_iter()
        .find(|dir| dir.metadata().is_ok_and(|dir| dir.uid() == 0 && (is_sudo || dir.mode() & 0o022 != 0)));
    if let Some(dir) = of_root.filter(|_| is_root).map(Path::display) {
        out.warn(&format!(
            "{dir} belongs to root, and so will the restored files; if the server runs as another user, run \
             `chown -R USER: {dir}` before it starts"
        ));
    }
}
