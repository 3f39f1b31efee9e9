//! Folders with backups: a directory, or a path in a bucket. The name of a backup has its time and its last txn.
//!
//! Invariants:
//! * a backup is in the folder only once it is complete;
//! * files with other names are never listed, read or deleted;
//! * `prune` keeps a backup that a server would load, if there is one.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_base::Zxid;

use super::object_store::{Object, ObjectStore, split_url};
use crate::date;
use crate::environment::Console;
use crate::snapshot::load_checked;

/// The start of the name of each backup.
const PREFIX: &str = "quorate-";
const SUFFIX: &str = ".gz";

/// A folder with backups.
#[derive(Debug)]
pub enum BackupFolder {
    Directory(PathBuf),
    /// A bucket, its name, and the path in it.
    Bucket(Box<ObjectStore>, String, String),
}

/// A backup in a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    pub name: String,
    pub bytes: u64,
}

/// A file with the content of a backup.
pub enum LocalFile {
    /// The backup itself.
    Own(PathBuf),
    /// A temporary copy.
    Copy(TempFile),
}

impl LocalFile {
    pub fn path(&self) -> &Path {
        match self {
            LocalFile::Own(path) | LocalFile::Copy(TempFile(path)) => path,
        }
    }
}

/// A temporary file beside the final one. It is removed when this handle is dropped.
pub struct TempFile(pub(super) PathBuf);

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

/// Returns the name of a backup that is taken at this time, in milliseconds since 1970.
pub fn new_name(wall_ms: i64, last: Zxid) -> String {
    format!("{PREFIX}{}-{last}{SUFFIX}", date::compact(wall_ms))
}

/// Returns time and zxid in the name of a backup; `None` for other names.
pub fn time_and_zxid(name: &str) -> Option<(&str, &str)> {
    let (time, zxid) = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split_once('-')?;
    (time.ends_with('Z') && zxid.starts_with("0x")).then_some((time, zxid))
}

impl BackupFolder {
    /// Opens a path in a bucket, or an existing directory; `None` for any other path.
    pub fn open(path: &Path) -> anyhow::Result<Option<BackupFolder>> {
        match path.to_str().and_then(split_url) {
            Some((bucket, folder)) => {
                let store = Box::new(ObjectStore::open(bucket)?);
                Ok(Some(BackupFolder::Bucket(store, bucket.to_owned(), folder.to_owned())))
            }
            None if path.is_dir() => Ok(Some(BackupFolder::Directory(path.to_owned()))),
            None => Ok(None),
        }
    }

    /// Opens the folder of a backup that is to be restored, and returns its name: the given one, or that of the newest backup.
    /// `None` for a file, and for a directory without backups.
    pub async fn of_backup(path: &Path) -> anyhow::Result<Option<(BackupFolder, String)>> {
        let url = path.to_str().filter(|url| split_url(url).is_some());
        // A folder may have a dot in its name, too, if a slash follows.
        if let Some((folder, name)) =
            url.and_then(|url| url.rsplit_once('/')).filter(|(_, name)| name.contains('.'))
            && let Some(folder) = BackupFolder::open(Path::new(folder))?
        {
            return Ok(Some((folder, name.to_owned())));
        }
        let Some(folder) = BackupFolder::open(path)? else { return Ok(None) };
        let newest = folder.backups().await?.pop();
        if newest.is_none() && url.is_none() {
            return Ok(None);
        }
        let newest = newest.with_context(|| format!("no backup in {}", path.display()))?;
        Ok(Some((folder, newest.name)))
    }

    /// Opens a path in a bucket, or an existing directory.
    pub fn existing(path: &Path) -> anyhow::Result<BackupFolder> {
        let folder = BackupFolder::open(path)?;
        folder.with_context(|| format!("{} is neither a directory nor s3://BUCKET/PATH", path.display()))
    }

    /// Returns the directory for temporary files.
    pub fn workplace(&self) -> PathBuf {
        match self {
            BackupFolder::Directory(directory) => directory.clone(),
            BackupFolder::Bucket(..) => std::env::temp_dir(),
        }
    }

    /// Returns the path or URL of a backup.
    pub fn path_of(&self, name: &str) -> PathBuf {
        match self {
            BackupFolder::Directory(directory) => directory.join(name),
            BackupFolder::Bucket(_, bucket, folder) => format!("s3://{bucket}/{}", key(folder, name)).into(),
        }
    }

    /// Returns all backups, oldest first.
    pub async fn backups(&self) -> anyhow::Result<Vec<StoredBackup>> {
        let mut backups = match self {
            BackupFolder::Directory(directory) => {
                let entries = fs::read_dir(directory)
                    .with_context(|| format!("cannot read {}", directory.display()))?;
                let entries = entries.filter_map(Result::ok);
                let backup = |entry: fs::DirEntry| {
                    let bytes = entry.metadata().ok()?.len();
                    Some(StoredBackup { name: entry.file_name().into_string().ok()?, bytes })
                };
                entries.filter_map(backup).collect::<Vec<_>>()
            }
            BackupFolder::Bucket(store, _, folder) => {
                let objects = store.list(&key(folder, PREFIX)).await?.into_iter();
                let start = key(folder, "");
                let backup = |object: Object| {
                    let name = object.key.strip_prefix(&start)?.to_owned();
                    Some(StoredBackup { name, bytes: object.bytes })
                };
                objects.filter_map(backup).collect()
            }
        };

        // A name begins with its time, so this order is that of the backups. Other files are not ours.
        backups.retain(|backup| time_and_zxid(&backup.name).is_some());
        backups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(backups)
    }

    /// Moves a complete file into the folder.
    pub async fn add(&self, whole: &Path, name: &str) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => {
                fs::rename(whole, directory.join(name)).with_context(|| format!("cannot create {name}"))?;
                sync_directory(directory)
            }
            BackupFolder::Bucket(store, _, folder) => store.write(whole, &key(folder, name)).await,
        }
    }

    /// Returns a local file with the content of a backup.
    pub async fn local(&self, name: &str) -> anyhow::Result<LocalFile> {
        match self {
            BackupFolder::Directory(directory) => Ok(LocalFile::Own(directory.join(name))),
            BackupFolder::Bucket(store, _, folder) => {
                let copy = TempFile::of(&self.workplace().join(name), "copy")?;
                let in_file = || format!("cannot write {}", copy.0.display());
                let mut out = File::create(&copy.0).with_context(in_file)?;
                store.read(&key(folder, name), |piece| out.write_all(piece).with_context(in_file)).await?;
                Ok(LocalFile::Copy(copy))
            }
        }
    }

    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => {
                fs::remove_file(directory.join(name)).with_context(|| format!("cannot delete {name}"))
            }
            BackupFolder::Bucket(store, _, folder) => store.delete(&key(folder, name)).await,
        }
    }

    /// Deletes all but the newest backups, and never the newest valid one.
    pub async fn prune(&self, keep: u32, console: &dyn Console) -> anyhow::Result<()> {
        let backups = self.backups().await?;
        let old = &backups[..backups.len().saturating_sub(keep as usize)];
        if old.is_empty() {
            return Ok(());
        }

        let valid =
            self.newest_valid(&backups, console).await?.context("no backup is valid: nothing was deleted")?;
        for backup in old.iter().filter(|backup| backup.name != valid) {
            self.remove(&backup.name).await?;
            console.print(&format!("deleted {}", self.path_of(&backup.name).display()))?;
        }
        Ok(())
    }

    /// Returns the name of the newest backup that a server would load; `None` without one.
    async fn newest_valid(
        &self,
        backups: &[StoredBackup],
        console: &dyn Console,
    ) -> anyhow::Result<Option<String>> {
        for backup in backups.iter().rev() {
            match load_checked(self.local(&backup.name).await?.path()) {
                Ok(_) => return Ok(Some(backup.name.clone())),
                Err(error) => console.warn(&format!("{} is damaged: {error}", backup.name)),
            }
        }
        Ok(None)
    }
}

/// Returns the key of a file below a path in a bucket.
fn key(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// Makes the names in a directory durable.
pub(super) fn sync_directory(dir: &Path) -> anyhow::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_time_and_zxid() {
        let name = new_name(1_795_376_382_000, Zxid(0x1_0000_0005));
        assert_eq!(time_and_zxid(&name), Some(("20261122T193942Z", "0x100000005")));
        for other in ["quorate-1.gz", "snapshot.5", "quorate-20261224T181200Z-0x5"] {
            assert_eq!(time_and_zxid(other), None, "{other}");
        }
    }
}
