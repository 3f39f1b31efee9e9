//! `quorate snapshot save` and `quorate snapshot restore`: backup and restore.
//!
//! In: a file, and the admin port of a running server or the directories of a stopped one. Out: a validated backup; or
//! a restored server; or the steps for restoring an ensemble.
//!
//! Invariants:
//! * a backup gets its name only once it is complete, durable and validated, and replaces a file only with `--force`;
//! * the tree of a running member of an ensemble is never replaced, neither of Quorate nor of Apache ZooKeeper.
//!
//! See also: folders and buckets (`backup_folder`), the admin port (`admin_client`), the steps (`restore_steps`), the files of a server (`storage::restore`).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use hyper::body::Bytes;

use super::backup_folder::{BackupFolder, LocalFile, new_name};
use super::object_store::split_url;
use super::restore_steps::RestoreSteps;
use super::{Loaded, load_checked, paths, stopped_server, sums};
use crate::INTERRUPTED;
use crate::admin_client::{AdminPort, AdminPorts, Credential, parse_ports};
use crate::data_dirs::DataDirArgs;
use crate::output::say;
use crate::status::block_on;
use crate::transport::TlsArgs;
use quorate_base::{Epoch, Zxid};
use quorate_storage::copy::{UNCOMPRESSED_BYTES_MAX, copy_snapshot, uncompressed};
use quorate_storage::restore::{BackupInfo, restore as restore_files};
use quorate_storage::{Error, FileSystem};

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
#[derive(Clone, Debug, clap::Args)]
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
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs a call to a server until it is done; `None` if Ctrl-C is pressed first.
pub(super) fn call<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<Option<T>> {
    block_on(async {
        tokio::select! {
            done = work => done.map(Some),
            pressed = tokio::signal::ctrl_c() => pressed.map(|()| None).context("listen for Ctrl-C"),
        }
    })?
}

/// A temporary file beside the final one. It is removed when this handle is dropped.
pub(super) struct TempFile(pub(super) PathBuf);

impl TempFile {
    pub(super) fn of(file: &Path, kind: &str) -> anyhow::Result<TempFile> {
        let name = file.file_name().with_context(|| format!("{} is not a file name", file.display()))?;
        // Keeps the suffix, which determines the compression.
        let name = format!(".{kind}-{}.{}", std::process::id(), name.to_string_lossy());
        Ok(TempFile(file.with_file_name(name)))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // An error means that it already has its final name, or was never created.
        let _ = fs::remove_file(&self.0);
    }
}

/// Runs `quorate snapshot save`.
pub fn save(args: &SaveArgs) -> anyhow::Result<ExitCode> {
    let path = args.file.to_string_lossy();
    if path.ends_with('/') && split_url(&path).is_none() {
        fs::create_dir_all(&args.file).with_context(|| format!("create {path}"))?;
    }
    let folder = BackupFolder::open(&args.file)?;
    let file = &match &folder {
        Some(folder) => folder.workplace().join("backup.gz"),
        None => args.file.clone(),
    };
    if folder.is_none() {
        ensure!(args.keep.is_none(), "--keep needs a directory or s3://BUCKET/PATH");
        refuse_existing(args)?;
    }
    let whole = TempFile::of(file, "whole")?;
    if args.directories.are_given() {
        stopped_server::save(&args.directories, &whole.0)?;
    } else {
        let sent = TempFile::of(file, "sent")?;
        if call(fetch(args, &sent.0))?.is_none() {
            return Ok(ExitCode::from(INTERRUPTED));
        }
        copy_snapshot(&FileSystem, &sent.0, &whole.0)?;
    }
    let loaded = load_checked(&whole.0)?;
    let Some(folder) = folder else {
        publish(&whole.0, args)?;
        say!("{} holds {}", file.display(), contents(&loaded))?;
        return Ok(ExitCode::SUCCESS);
    };
    let name = new_name(last(&loaded));
    if call(folder.add(&whole.0, &name))?.is_none() {
        return Ok(ExitCode::from(INTERRUPTED));
    }
    say!("{} holds {}", folder.path_of(&name).display(), contents(&loaded))?;
    let Some(keep) = args.keep else { return Ok(ExitCode::SUCCESS) };
    let pruned = call(folder.prune(keep))?;
    Ok(pruned.map_or(ExitCode::from(INTERRUPTED), |()| ExitCode::SUCCESS))
}

/// Writes a new snapshot of a server to a file: of a follower if there is one, since the leader has more to do.
async fn fetch(args: &SaveArgs, file: &Path) -> anyhow::Result<()> {
    let credential = args.auth_file.as_deref().map(Credential::in_file).transpose()?;
    let transport = args.tls.read()?;
    let mut ports: Vec<AdminPort> =
        args.admin.iter().map(|port| port.clone().with(transport.clone())).collect();
    for index in 0..ports.len() {
        let stats = ports[index].ask("server_stats").await.unwrap_or_default();
        if ["follower", "observer"].iter().any(|role| stats["server_stats"]["server_state"] == *role) {
            ports.swap(0, index);
            break;
        }
    }
    let (last, others) = ports.split_last().context("no admin port")?;
    for port in others {
        match receive(port, credential.clone(), file).await {
            Ok(()) => return Ok(()),
            Err(error) => eprintln!("quorate: {error:#}; trying another server"),
        }
    }
    receive(last, credential, file).await
}

/// Writes a new snapshot of this server to a file.
async fn receive(port: &AdminPort, credential: Option<Credential>, file: &Path) -> anyhow::Result<()> {
    let in_file = || format!("write {}", file.display());
    let mut out = File::create(file).with_context(in_file)?;
    port.snapshot(credential, |piece| out.write_all(piece).with_context(in_file)).await
}

fn refuse_existing(args: &SaveArgs) -> anyhow::Result<()> {
    let file = &args.file;
    ensure!(
        args.force || fs::symlink_metadata(file).is_err(),
        "{} already exists; use --force to replace it",
        file.display()
    );
    Ok(())
}

/// Renames the backup to its final name, durably.
fn publish(whole: &Path, args: &SaveArgs) -> anyhow::Result<()> {
    let file = &args.file;
    let linked = if args.force { Err(io::ErrorKind::Unsupported.into()) } else { fs::hard_link(whole, file) };
    if linked.is_err() {
        // Unlike a rename, a hard link cannot replace a file created meanwhile, but not every file system supports hard
        // links.
        refuse_existing(args)?;
        fs::rename(whole, file).with_context(|| format!("create {}", file.display()))?;
    }
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("sync {}", dir.display()))
}

/// Returns the last txn whose effects the nodes may contain.
fn last(loaded: &Loaded) -> Zxid {
    let summary = &loaded.summary;
    let told = summary.last_processed.max(summary.digest.map(|(zxid, _)| zxid));
    told.max(summary.zxid).unwrap_or(Zxid::ZERO)
}

fn contents(loaded: &Loaded) -> String {
    let tree = &loaded.tree;
    let paths = paths(tree, "/");
    let (nodes, bytes, sessions) = (paths.len(), sums(tree, &paths)[0].bytes, tree.sessions().len());
    format!("{nodes} nodes with {bytes} bytes of data, and {sessions} sessions, up to {}", last(loaded))
}

/// Runs `quorate snapshot restore`.
pub fn restore(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let fetched = call(async {
        if let Some((folder, name)) = BackupFolder::of_backup(&args.file).await? {
            say!("found {}", folder.path_of(&name).display())?;
            return Ok((folder.path_of(&name), folder.local(&name).await?));
        }
        if !args.file.is_dir() {
            return Ok((args.file.clone(), LocalFile::Own(args.file.clone())));
        }
        let copy = TempFile::of(&std::env::temp_dir().join("backup.gz"), "copy")?;
        stopped_server::save_volume(&args.file, &copy.0)?;
        Ok((args.file.clone(), LocalFile::Copy(copy)))
    })?;
    match fetched {
        None => Ok(ExitCode::from(INTERRUPTED)),
        Some((file, local)) => restore_file(&RestoreArgs { file, ..args.clone() }, local.path()),
    }
}

/// Restores a backup whose content is in this local file.
fn restore_file(args: &RestoreArgs, file: &Path) -> anyhow::Result<ExitCode> {
    let loaded = match load_checked(file) {
        Err(Error::Damaged { offset, what, .. }) => {
            return Err(Error::Damaged { path: args.file.clone(), offset, what }.into());
        }
        loaded => loaded?,
    };
    let pending = loaded.tree.acl_pending_count();
    if pending > 0 {
        let what = format!("{pending} ACLs of its nodes are missing, and only the log after it has them");
        return Err(Error::Damaged { path: args.file.clone(), offset: 0, what }.into());
    }
    if loaded.tree.fuzzy_until().is_some() || loaded.tree.is_digest_unverified() {
        eprintln!(
            "quorate: {} is a fuzzy snapshot, which contains its last txns only in part; a backup by `quorate \
             snapshot save` from a Quorate server is exact",
            args.file.display()
        );
    }
    if args.directories.are_given() {
        return restore_stopped(args, loaded);
    }
    ensure!(
        !args.end_sessions,
        "--end-sessions needs the directories of a stopped server: --config or --data-dir"
    );
    restore_running(args, file, loaded)
}

fn restore_stopped(args: &RestoreArgs, mut loaded: Loaded) -> anyhow::Result<ExitCode> {
    let last = last(&loaded);
    if args.end_sessions {
        loaded.tree.end_sessions(last);
    }
    let image = loaded.tree.image();
    let (epoch, epoch_min) = (args.epoch.map(Epoch), Epoch(args.min_epoch));
    let copy = BackupInfo { digest: image.digest(), last, epoch, epoch_min };
    let layout = args.directories.layout()?;
    let restored = restore_files(Arc::new(FileSystem), &layout, copy, |out| image.write_body(out))?;
    say!("{} holds {}", restored.snapshot.display(), contents(&loaded))?;
    for path in &restored.renamed {
        say!("kept: {}", path.display())?;
    }
    if args.epoch.is_none() {
        let epoch = restored.zxid.epoch();
        say!(
            "if this server is a member of an ensemble, restore every other member with --epoch {epoch} before starting any"
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn restore_running(args: &RestoreArgs, file: &Path, loaded: Loaded) -> anyhow::Result<ExitCode> {
    let default = ["localhost:8080".parse().map_err(anyhow::Error::msg)?];
    let (ports, transport) = (args.admin.as_deref().unwrap_or(&default), args.tls.read()?);
    let ports: Vec<AdminPort> = ports.iter().map(|port| port.clone().with(transport.clone())).collect();
    let credential = args.auth_file.as_deref().map(Credential::in_file).transpose()?;
    let (holds, epoch) = (contents(&loaded), last(&loaded).epoch());
    // Frees the tree, since the whole file may be read into memory below.
    drop(loaded);
    let work = async {
        let ensemble = RestoreSteps::ask(&ports).await?;
        if ensemble.is_some() {
            return Ok(ensemble);
        }
        let [port] = &ports[..] else {
            bail!("standalone servers are restored one at a time; give one with --admin")
        };
        let content = fs::read(file).and_then(|content| uncompressed(&Bytes::from(content)));
        let content = content.with_context(|| format!("read {}", file.display()))?;
        ensure!(
            content.len() as u64 <= UNCOMPRESSED_BYTES_MAX,
            "{} is too large for a running server; stop the server, and restore with --config",
            file.display()
        );
        port.restore(credential, content).await.map(|()| None)
    };
    match call(work)? {
        None => Ok(ExitCode::from(INTERRUPTED)),
        Some(None) => {
            say!("{} holds {holds}; its clients reconnect", ports[0].host)?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Some(ensemble)) => {
            let file = match split_url(&args.file.to_string_lossy()) {
                Some(_) => args.file.clone(),
                None => std::path::absolute(&args.file).unwrap_or_else(|_| args.file.clone()),
            };
            say!("{}", ensemble.steps(&file, epoch))?;
            eprintln!("quorate: not restored: the server is a member of an ensemble");
            // Nothing was restored, and scripts must notice.
            Ok(ExitCode::from(2))
        }
    }
}
