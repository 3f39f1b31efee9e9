//! Takes a backup of a running or a stopped server.
//!
//! Invariants:
//! * a backup gets its name only once it is complete, durable and validated, and replaces a file only with `force`;
//! * the tree is in memory once, and only until the backup is validated;
//! * a backup has every ACL and session that its nodes refer to, so that ZooKeeper restores it, too;
//! * a backup that is stored and verified has succeeded, even if old ones cannot be deleted.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use quorate_base::{Fingerprint, Lineage, Zxid};
use quorate_client::connect_string::ConnectString;
use quorate_core::tree::{LostAclWarning, Tree};
use quorate_storage::copy::copy_snapshot;
use quorate_storage::{FileSystem, Layout, Options};

use super::bucket::is_url;
use super::folder::{BackupFolder, TempFile, sync_directory};
use super::missing_acls::MissingAcls;
use super::name::{BackupName, EnsembleId};
use super::retention::{Line, OldestNode, link};
use super::stopped_server;
use crate::admin_port::{AdminPort, Login, RateLimited};
use crate::environment::Console;
use quorate_api::date;
use quorate_api::recovery::Mode;
use quorate_api::report::SaveReport;
use quorate_api::server_info::Role;
use quorate_datadir::snapshot::{Loaded, load_checked, write_tree};

/// How far the time in a name may be ahead of the clock, so that it follows the other names.
const AHEAD_SECONDS_MAX: i64 = 60;
/// Number of further snapshots that are taken if one lacks ACLs.
const RETRIES_MAX: usize = 3;
/// The pause between requests for a snapshot while the rate limit refuses them.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The choices of the administrator.
#[derive(Clone, Debug)]
pub struct SaveOptions {
    /// Replace the file if it exists.
    pub force: bool,
    /// Afterwards, delete all but this many backups in the folder.
    pub keep: Option<u32>,
    pub ensemble: Option<EnsembleId>,
}

/// A snapshot as a server has sent it.
pub struct Download {
    file: TempFile,
    lineage: Option<Lineage>,
    /// The `host` of its admin port.
    host: String,
}

/// Where to look for the ACLs that a download lacks.
pub struct AclSources {
    pub ports: Vec<AdminPort>,
    /// `None` for the client port that the server reports.
    pub servers: Option<ConnectString>,
    /// How long to wait until the rate limit allows another snapshot.
    pub wait: Duration,
}

/// What is needed of a validated backup once its tree is dropped.
pub struct BackupSummary {
    /// What it holds, in words.
    contents: String,
    pub last: Zxid,
    pub node_count: usize,
    /// The paths of the nodes whose ACL is lost.
    pub lost_acls: Vec<String>,
    fingerprint: Fingerprint,
    oldest: Option<OldestNode>,
    /// `None` if the server has no history with an id.
    lineage: Option<Lineage>,
}

/// A backup that is being taken. Its content is in a temporary file until it is published.
pub struct NewBackup {
    /// Its folder; `None` if the administrator has named the file.
    folder: Option<BackupFolder>,
    /// Without a folder, its final name. Temporary files are beside this path, and have its suffix.
    file: PathBuf,
    whole: TempFile,
    options: SaveOptions,
}

impl NewBackup {
    /// Checks that a backup may be written to this file, directory or bucket. Creates a directory whose path ends in a slash.
    pub fn begin(target: &Path, options: SaveOptions, mode: Mode) -> anyhow::Result<NewBackup> {
        let path = target.to_string_lossy();
        let is_directory = path.ends_with('/') && !is_url(target);
        if is_directory && mode != Mode::DryRun {
            fs::create_dir_all(target).with_context(|| format!("cannot create {path}"))?;
        }

        let folder =
            BackupFolder::open(target)?.or(is_directory.then(|| BackupFolder::Directory(target.to_owned())));
        let file = match &folder {
            Some(folder) => {
                if mode != Mode::DryRun {
                    TempFile::remove_abandoned(&folder.workplace());
                }
                folder.workplace().join("backup.gz")
            }
            None => {
                ensure!(options.keep.is_none(), "--keep needs a directory or a bucket");
                ensure!(options.ensemble.is_none(), "--ensemble needs a directory or a bucket");
                refuse_existing(target, &options)?;
                target.to_owned()
            }
        };
        let whole = if mode == Mode::DryRun { TempFile::name_for(&file)? } else { TempFile::of(&file)? };
        Ok(NewBackup { folder, whole, file, options })
    }

    /// Returns whether the backup goes into a directory or a bucket, among others.
    pub fn is_in_folder(&self) -> bool {
        self.folder.is_some()
    }

    /// Fills the backup with the data of a stopped server, and validates it.
    pub fn read_stopped(&self, layout: &Layout, options: &Options) -> anyhow::Result<BackupSummary> {
        self.validate(stopped_server::save(layout, options, &self.whole.0)?)
    }

    /// Fills the backup with a tree, and validates it. The tree is dropped first, so that only one is in memory.
    pub fn read_tree(&self, tree: Tree) -> anyhow::Result<BackupSummary> {
        write_tree(tree, &self.whole.0)?;
        self.validate(None)
    }

    /// Downloads a new snapshot from one of these servers: from a follower if there is one, since the leader has more to do.
    pub async fn download(
        &self,
        mut ports: Vec<AdminPort>,
        console: &dyn Console,
    ) -> anyhow::Result<Download> {
        for index in 0..ports.len() {
            if matches!(ports[index].server_state().await, Some(Role::Follower | Role::Observer)) {
                ports.swap(0, index);
                break;
            }
        }

        // Without a given credential, only the servers whose tokens this process can read are sure to accept it.
        let mut has_token = Vec::new();
        for port in ports.iter().filter(|port| !matches!(port.login, Login::Given(_))) {
            if ports.len() > 1 && port.local_token().await.is_some() {
                has_token.push(port.host.clone());
            }
        }
        ports.sort_by_key(|port| !has_token.contains(&port.host));

        let file = TempFile::of(&self.file)?;
        let (last, others) = ports.split_last().context("no admin port")?;
        for port in others {
            match receive(port, &file.0).await {
                Ok(lineage) => return Ok(Download { file, lineage, host: port.host.clone() }),
                Err(error) => console.warn(&format!("{error:#}; trying another server")),
            }
        }
        receive(last, &file.0).await.map(|lineage| Download { file, lineage, host: last.host.clone() })
    }

    /// Fills the backup with a downloaded snapshot, compressed as the backup's name says, adds the ACLs that it lacks,
    /// and validates it.
    pub async fn read_downloaded(
        &self,
        Download { file, lineage, host }: Download,
        sources: &AclSources,
        console: &dyn Console,
    ) -> anyhow::Result<BackupSummary> {
        copy_snapshot(&FileSystem, &file.0, &self.whole.0)?;
        drop(file);
        let loaded = load_checked(&self.whole.0)?;
        let mut missing = MissingAcls::of(&loaded.tree);

        let port = sources.ports.iter().find(|port| port.host == host).context("no admin port")?;

        // Only ZooKeeper's snapshots are fuzzy.
        if loaded.tree.is_digest_unverified() && port.member().await.is_some() {
            bail!(
                "the snapshot of {host} contradicts its digest; restart that server, and test its machine's memory"
            );
        }

        // A snapshot of Quorate is exact, so the server does not have these ACLs either.
        if missing.is_complete() || port.member().await.is_some() {
            return self.finish(loaded, lineage);
        }
        drop(loaded);

        if let Err(error) = missing.fetch(port, sources.servers.as_ref()).await {
            console.warn(&format!("cannot read the ACLs that the snapshot lacks: {error:#}"));
        }
        match self.retry(&mut missing, sources, console).await {
            Ok(Some(whole)) => {
                fs::rename(&whole.file.0, &self.whole.0).context("cannot replace the first snapshot")?;
                return self.validate(whole.lineage);
            }
            Ok(None) => {}
            Err(error) => console.warn(&format!("{error:#}; keeping the first snapshot")),
        }

        let mut loaded = load_checked(&self.whole.0)?;
        missing.apply(&mut loaded.tree);
        loaded.write_repaired(&self.whole.0)?;
        self.validate(lineage)
    }

    /// Takes the missing ACLs from further snapshots. Returns one that lacks none itself.
    async fn retry(
        &self,
        missing: &mut MissingAcls,
        sources: &AclSources,
        console: &dyn Console,
    ) -> anyhow::Result<Option<Download>> {
        // It is not worth waiting for nodes that are deleted, nor waiting twice.
        let mut wait = if missing.wanted_count() > 0 { sources.wait } else { Duration::ZERO };
        for _ in 0..RETRIES_MAX {
            if missing.is_complete() {
                break;
            }
            let download = self.download_again(&sources.ports, std::mem::take(&mut wait), console).await?;

            // A file is read with the compression of its name, which need not be that of the server.
            let file = TempFile::of(&self.file)?;
            copy_snapshot(&FileSystem, &download.file.0, &file.0)?;
            drop(download.file);
            let later = load_checked(&file.0)?.tree;
            if !later.has_lost_acls() {
                return Ok(Some(Download { file, ..download }));
            }
            missing.copy_from(&later);
        }
        Ok(None)
    }

    /// Downloads a snapshot from the first server whose rate limit allows one within `wait`.
    async fn download_again(
        &self,
        ports: &[AdminPort],
        wait: Duration,
        console: &dyn Console,
    ) -> anyhow::Result<Download> {
        let (file, deadline) = (TempFile::of(&self.file)?, Instant::now() + wait);
        let mut notice = Some(format!(
            "the snapshot lacks ACLs that were set while ZooKeeper wrote it; waiting up to {} s (--acl-wait) until its \
             rate limit allows another one. The credential of super in --auth-file avoids this",
            wait.as_secs()
        ));
        loop {
            let mut errors = Vec::new();
            for port in ports {
                match receive(port, &file.0).await {
                    Ok(lineage) => return Ok(Download { file, lineage, host: port.host.clone() }),
                    Err(error) => errors.push(error),
                }
            }
            if !errors.iter().any(anyhow::Error::is::<RateLimited>) || Instant::now() >= deadline {
                return Err(errors.pop().context("no admin port")?);
            }
            notice.take().iter().for_each(|notice| console.warn(notice));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn validate(&self, lineage: Option<Lineage>) -> anyhow::Result<BackupSummary> {
        self.finish(load_checked(&self.whole.0)?, lineage)
    }

    /// Returns the summary of the backup's tree. Writes the file again if its nodes refer to something that it lacks.
    fn finish(&self, mut loaded: Loaded, lineage: Option<Lineage>) -> anyhow::Result<BackupSummary> {
        if loaded.tree.has_dangling_references() {
            loaded.write_repaired(&self.whole.0)?;
            loaded = load_checked(&self.whole.0)?;
        }
        Ok(BackupSummary {
            contents: loaded.contents(),
            last: loaded.last_zxid(),
            node_count: loaded.tree.node_count(),
            lost_acls: loaded.tree.image().lost_acl_paths(),
            fingerprint: Fingerprint::of(loaded.digest),
            oldest: OldestNode::of(&loaded.tree),
            lineage,
        })
    }

    /// Gives the validated backup its name, which in a folder has the time `wall_ms`. Then deletes old backups, and
    /// returns their paths with the report.
    pub async fn publish(
        self,
        summary: &BackupSummary,
        wall_ms: i64,
        console: &dyn Console,
    ) -> anyhow::Result<(SaveReport, Vec<String>)> {
        LostAclWarning::of(&summary.lost_acls).iter().for_each(|warning| console.warn(&warning.for_file()));
        let Some(folder) = &self.folder else {
            self.rename()?;
            let file = self.file.display().to_string();
            console.print(&format!("{file} holds {}", summary.contents))?;
            return Ok((SaveReport { file, foreign: 0, newest_foreign: None }, Vec::new()));
        };

        // A backup is worth more than its place among the others, so it is stored even if those cannot be listed.
        let listed = folder.names().await;
        let name = self.name(summary, wall_ms, listed.as_deref().unwrap_or_default());
        let file = folder.path_of(&name);
        folder.add(&self.whole.0, &name.to_string()).await?;
        console.print(&format!("{file} holds {}", summary.contents))?;

        let warn =
            |error: &anyhow::Error| console.warn(&format!("{error:#}; old backups stay until a later one"));
        let backups = listed.inspect_err(warn).unwrap_or_default();
        let line = Line::of(&name, backups.iter().chain([&name]));
        folder.warn_of_foreign(&line, console);
        let mut deleted = Vec::new();
        if let Some(keep) = self.options.keep
            && let Err(error) =
                folder.remove(&line.expired(keep, summary.oldest.as_ref()), &mut deleted, console).await
        {
            warn(&error);
        }

        let newest_foreign = line.foreign.last().map(|newest| folder.path_of(newest));
        Ok((SaveReport { file, foreign: line.foreign.len(), newest_foreign }, deleted))
    }

    /// Returns the name of the backup in a folder that has these others.
    fn name(&self, summary: &BackupSummary, wall_ms: i64, others: &[BackupName]) -> BackupName {
        // The times order the backups, so they differ even for two in one second.
        let time = |seconds: i64| date::compact(wall_ms.saturating_add(seconds * 1_000));
        let is_taken = |time: String| others.iter().any(|other| other.time == time);
        let taken = (0..AHEAD_SECONDS_MAX).rfind(|seconds| is_taken(time(*seconds)));

        let mut name = BackupName {
            time: time(taken.map_or(0, |seconds| seconds + 1)),
            zxid: summary.last,
            fingerprint: Some(summary.fingerprint),
            history: summary.lineage.map(|lineage| lineage.id),
            ensemble: self.options.ensemble.clone(),
            since: None,
            predecessor: None,
        };
        link(&mut name, summary.lineage, summary.oldest.as_ref(), others);
        name
    }

    /// Renames the backup to the file that the administrator has named, durably.
    fn rename(&self) -> anyhow::Result<()> {
        let (whole, file) = (&self.whole.0, &self.file);

        // Unlike a rename, a hard link cannot replace a file created meanwhile, but not every file system supports hard links.
        let linked = if self.options.force {
            Err(io::ErrorKind::Unsupported.into())
        } else {
            fs::hard_link(whole, file)
        };
        if linked.is_err() {
            refuse_existing(file, &self.options)?;
            fs::rename(whole, file).with_context(|| format!("cannot create {}", file.display()))?;
        }

        sync_directory(file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))
    }
}

/// Writes a new snapshot of this server to a file, and returns its history.
async fn receive(port: &AdminPort, file: &Path) -> anyhow::Result<Option<Lineage>> {
    let in_file = || format!("cannot write {}", file.display());
    let mut out = File::create(file).with_context(in_file)?;
    port.snapshot(|chunk| out.write_all(chunk).with_context(in_file)).await
}

fn refuse_existing(file: &Path, options: &SaveOptions) -> anyhow::Result<()> {
    ensure!(
        options.force || fs::symlink_metadata(file).is_err(),
        "{} already exists; use --force to replace it",
        file.display()
    );
    Ok(())
}
