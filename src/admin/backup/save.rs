//! Takes a backup of a running or a stopped server.
//!
//! Invariants:
//! * a backup gets its name only once it is complete, durable and validated, and replaces a file only with `force`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use quorate_storage::copy::copy_snapshot;
use quorate_storage::{FileSystem, Layout, Options};

use super::folder::{BackupFolder, TempFile, new_name, sync_directory};
use super::object_store::split_url;
use super::stopped_server;
use crate::admin_port::AdminPort;
use crate::environment::Console;
use crate::snapshot::{Loaded, load_checked};
use crate::status::server_info::Role;

/// The choices of the administrator.
#[derive(Clone, Copy, Debug)]
pub struct SaveOptions {
    /// Replace the file if it exists.
    pub force: bool,
    /// Afterwards, delete all but this many backups in the folder.
    pub keep: Option<u32>,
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
    pub fn begin(target: &Path, options: SaveOptions) -> anyhow::Result<NewBackup> {
        let path = target.to_string_lossy();
        if path.ends_with('/') && split_url(&path).is_none() {
            fs::create_dir_all(target).with_context(|| format!("cannot create {path}"))?;
        }

        let folder = BackupFolder::open(target)?;
        let file = match &folder {
            Some(folder) => folder.workplace().join("backup.gz"),
            None => {
                ensure!(options.keep.is_none(), "--keep needs a directory or s3://BUCKET/PATH");
                refuse_existing(target, options)?;
                target.to_owned()
            }
        };
        Ok(NewBackup { folder, whole: TempFile::of(&file, "whole")?, file, options })
    }

    /// Fills the backup with the data of a stopped server, and validates it.
    pub fn read_stopped(&self, layout: &Layout, options: &Options) -> anyhow::Result<Loaded> {
        stopped_server::save(layout, options, &self.whole.0)?;
        Ok(load_checked(&self.whole.0)?)
    }

    /// Downloads a new snapshot from one of these servers: from a follower if there is one, since the leader has more to do.
    pub async fn download(
        &self,
        mut ports: Vec<AdminPort>,
        console: &dyn Console,
    ) -> anyhow::Result<TempFile> {
        for index in 0..ports.len() {
            if matches!(ports[index].server_state().await, Some(Role::Follower | Role::Observer)) {
                ports.swap(0, index);
                break;
            }
        }

        let sent = TempFile::of(&self.file, "sent")?;
        let (last, others) = ports.split_last().context("no admin port")?;
        for port in others {
            match receive(port, &sent.0).await {
                Ok(()) => return Ok(sent),
                Err(error) => console.warn(&format!("{error:#}; trying another server")),
            }
        }
        receive(last, &sent.0).await.map(|()| sent)
    }

    /// Fills the backup with a downloaded snapshot, compressed as the backup's name says, and validates it.
    pub fn read_downloaded(&self, sent: TempFile) -> anyhow::Result<Loaded> {
        copy_snapshot(&FileSystem, &sent.0, &self.whole.0)?;
        drop(sent);
        Ok(load_checked(&self.whole.0)?)
    }

    /// Gives the validated backup its name, which in a folder has the time `wall_ms`. Then deletes old backups.
    pub async fn publish(self, loaded: &Loaded, wall_ms: i64, console: &dyn Console) -> anyhow::Result<()> {
        let Some(folder) = &self.folder else {
            self.rename()?;
            return console.print(&format!("{} holds {}", self.file.display(), loaded.contents()));
        };

        let name = new_name(wall_ms, loaded.last_zxid());
        folder.add(&self.whole.0, &name).await?;
        console.print(&format!("{} holds {}", folder.path_of(&name).display(), loaded.contents()))?;

        match self.options.keep {
            Some(keep) => folder.prune(keep, console).await,
            None => Ok(()),
        }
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
            refuse_existing(file, self.options)?;
            fs::rename(whole, file).with_context(|| format!("cannot create {}", file.display()))?;
        }

        sync_directory(file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))
    }
}

/// Writes a new snapshot of this server to a file.
async fn receive(port: &AdminPort, file: &Path) -> anyhow::Result<()> {
    let in_file = || format!("cannot write {}", file.display());
    let mut out = File::create(file).with_context(in_file)?;
    port.snapshot(|chunk| out.write_all(chunk).with_context(in_file)).await
}

fn refuse_existing(file: &Path, options: SaveOptions) -> anyhow::Result<()> {
    ensure!(
        options.force || fs::symlink_metadata(file).is_err(),
        "{} already exists; use --force to replace it",
        file.display()
    );
    Ok(())
}
