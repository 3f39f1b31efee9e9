//! Folders with backups: a directory, or a path in a bucket.
//!
//! Invariants:
//! * a backup is in the folder only once it is complete;
//! * files with other names are never listed, read or deleted, except for abandoned temporary ones;
//! * backups are deleted only in the line of a backup that a server would load;
//! * the newest backup is never chosen among those of several lines.
//!
//! See also: the names (`name`), lines (`retention`).

use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::future::join_all;

use super::bucket::{Bucket, is_url};
use super::name::BackupName;
use super::retention::{Line, OldestNode, heads};
use crate::environment::Console;
use quorate_datadir::snapshot::load_checked;

/// Maximum number of backups that are deleted at the same time.
const DELETES_MAX: usize = 16;

/// The start of the name of each temporary file.
const TEMP_PREFIX: &str = ".quorate-temp-";
/// The age at which a temporary file cannot belong to a running process any more.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);
/// Maximum number of backups that an error names. The status of a resource shows it.
const NAMED_MAX: usize = 4;

/// A folder with backups.
pub enum BackupFolder {
    Directory(PathBuf),
    Bucket(Bucket),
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

const SET_GROUP_ID: u32 = 0o2000;

/// A temporary file beside the final one. It is removed when this handle is dropped.
pub struct TempFile(pub(super) PathBuf);

impl TempFile {
    /// Chooses the name, and creates nothing.
    pub(super) fn name_for(file: &Path) -> anyhow::Result<TempFile> {
        let name = file.file_name().with_context(|| format!("{} is not a file name", file.display()))?;
        // The id of the process would not do: it is 1 in every container. The suffix determines the compression.
        let random = RandomState::new().hash_one(());
        Ok(TempFile(file.with_file_name(format!("{TEMP_PREFIX}{random:016x}.{}", name.to_string_lossy()))))
    }

    /// Creates the empty file, which no other user can read. Writers keep its mode.
    pub(super) fn of(file: &Path) -> anyhow::Result<TempFile> {
        let temporary = TempFile::name_for(file)?;
        let path = &temporary.0;

        // A directory that passes its group on is shared on purpose, as a volume is by the pods with its `fsGroup`.
        let is_shared =
            fs::metadata(path.with_file_name(".")).is_ok_and(|dir| dir.mode() & SET_GROUP_ID != 0);
        let created = File::options()
            .write(true)
            .create_new(true)
            .mode(if is_shared { 0o640 } else { 0o600 })
            .open(path);
        created.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(temporary)
    }

    /// Removes the temporary files that killed processes have left in a directory. The next backup retries what fails.
    pub(super) fn remove_abandoned(directory: &Path) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if entry.file_name().to_string_lossy().starts_with(TEMP_PREFIX) && age() > Some(ABANDONED_AFTER) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // An error means that it already has its final name, or was never created.
        let _ = fs::remove_file(&self.0);
    }
}

impl BackupFolder {
    /// Opens a path in a bucket, or an existing directory; `None` for any other path.
    pub fn open(path: &Path) -> anyhow::Result<Option<BackupFolder>> {
        if is_url(path) {
            return Ok(Some(BackupFolder::Bucket(Bucket::open(&path.to_string_lossy())?)));
        }
        Ok(path.is_dir().then(|| BackupFolder::Directory(path.to_owned())))
    }

    /// Opens a path in a bucket, or an existing directory.
    pub fn existing(path: &Path) -> anyhow::Result<BackupFolder> {
        let folder = BackupFolder::open(path)?;
        folder.with_context(|| {
            format!("{} is neither a directory on this machine nor a URL with s3, gs or az", path.display())
        })
    }

    /// Opens the folder of a backup that is to be restored, and returns its name: the given one, or that of the newest backup.
    /// `None` for a file, and for a directory without backups.
    pub async fn of_backup(path: &Path) -> anyhow::Result<Option<(BackupFolder, String)>> {
        let Some(folder) = BackupFolder::open(path)? else { return Ok(None) };
        let text = path.to_string_lossy();
        let file =
            text.rsplit_once('/').filter(|(parent, name)| is_url(Path::new(parent)) && name.contains('.'));

        // A folder may have a dot in its name, too, so such a URL is taken for a file only if no backup is listed below it.
        let is_backup = file.is_some_and(|(_, name)| BackupName::parse(name).is_some());
        let backups = if is_backup { Ok(Vec::new()) } else { folder.names().await };
        if let Some((parent, name)) = file.filter(|_| !backups.as_ref().is_ok_and(|all| !all.is_empty())) {
            return Ok(Some((BackupFolder::existing(Path::new(parent))?, name.to_owned())));
        }

        // Only the administrator knows which of several ensembles has the right data, so none is chosen.
        match &heads(&backups?)[..] {
            [] if is_url(path) => bail!("no backup in {text}"),
            [] => Ok(None),
            [newest] => Ok(Some((folder, newest.to_string()))),
            heads => {
                let mut paths: Vec<_> =
                    heads.iter().take(NAMED_MAX).map(|head| folder.path_of(head)).collect();
                paths.extend((heads.len() > NAMED_MAX).then(|| "and older ones".to_owned()));
                bail!(
                    "the folder has backups of {} ensembles or lineages; name the file to restore. The newest of each: {}",
                    heads.len(),
                    paths.join(", ")
                )
            }
        }
    }

    /// Returns whether a successful listing shows nothing at a path: no backup, and no other file.
    pub async fn is_empty(path: &Path) -> bool {
        if is_url(path) {
            let Ok(bucket) = Bucket::open(&path.to_string_lossy()) else { return false };
            return bucket.is_empty().await;
        }
        match fs::read_dir(path) {
            Ok(mut entries) => entries.next().is_none(),
            // The first backup creates its directory on a volume.
            Err(error) => error.kind() == io::ErrorKind::NotFound && path.parent().is_some_and(Path::is_dir),
        }
    }

    /// Returns the directory for temporary files.
    pub fn workplace(&self) -> PathBuf {
        match self {
            BackupFolder::Directory(directory) => directory.clone(),
            BackupFolder::Bucket(_) => std::env::temp_dir(),
        }
    }

    /// Returns the path or URL of a backup.
    pub fn path_of(&self, name: &impl ToString) -> String {
        match self {
            BackupFolder::Directory(directory) => directory.join(name.to_string()).display().to_string(),
            BackupFolder::Bucket(bucket) => format!("{}/{}", bucket.url, name.to_string()),
        }
    }

    /// Returns name and size of all backups, oldest first.
    pub async fn backups(&self) -> anyhow::Result<Vec<(BackupName, u64)>> {
        let mut files = match self {
            BackupFolder::Directory(directory) => {
                let entries = fs::read_dir(directory)
                    .with_context(|| format!("cannot read {}", directory.display()))?;
                let file = |entry: fs::DirEntry| {
                    Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()))
                };
                entries.flatten().filter_map(file).collect()
            }
            BackupFolder::Bucket(bucket) => bucket.list().await?,
        };

        files.sort();
        Ok(files.into_iter().filter_map(|(name, bytes)| Some((BackupName::parse(&name)?, bytes))).collect())
    }

    /// Returns the names of all backups, oldest first.
    pub(super) async fn names(&self) -> anyhow::Result<Vec<BackupName>> {
        Ok(self.backups().await?.into_iter().map(|(name, _)| name).collect())
    }

    /// Moves a complete file into the folder.
    pub(super) async fn add(&self, whole: &Path, name: &str) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => {
                fs::rename(whole, directory.join(name)).with_context(|| format!("cannot create {name}"))?;
                sync_directory(directory)
            }
            BackupFolder::Bucket(bucket) => bucket.write(whole, name).await,
        }
    }

    /// Returns a local file with the content of a backup.
    pub async fn local(&self, name: &str) -> anyhow::Result<LocalFile> {
        match self {
            BackupFolder::Directory(directory) => Ok(LocalFile::Own(directory.join(name))),
            BackupFolder::Bucket(bucket) => {
                let copy = TempFile::of(&self.workplace().join(name))?;
                let in_file = || format!("cannot write {}", copy.0.display());
                let mut out = File::create(&copy.0).with_context(in_file)?;
                bucket.read(name, |chunk| out.write_all(chunk).with_context(in_file)).await?;
                Ok(LocalFile::Copy(copy))
            }
        }
    }

    /// Returns all but the newest backups in the line of the newest valid one.
    pub async fn expired(&self, keep: u32, console: &dyn Console) -> anyhow::Result<Vec<BackupName>> {
        let backups = self.names().await?;
        if backups.len() <= keep as usize {
            return Ok(Vec::new());
        }

        // Retention starts from the newest backup that loads, so that damaged ones never displace the last valid one.
        for head in backups.iter().rev() {
            let oldest = match load_checked(self.local(&head.to_string()).await?.path()) {
                Ok(loaded) => OldestNode::of(&loaded.tree),
                Err(error) => {
                    console.warn(&format!("{head} is damaged: {error}"));
                    continue;
                }
            };
            let line = Line::of(head, &backups);
            self.warn_of_foreign(&line, console);
            return Ok(line.expired(keep, oldest.as_ref()).into_iter().cloned().collect());
        }
        bail!("no backup is valid: nothing was deleted")
    }

    /// Warns if the folder has backups outside of this line.
    pub(super) fn warn_of_foreign(&self, line: &Line<'_>, console: &dyn Console) {
        if let Some(newest) = line.foreign.last() {
            let (count, newest) = (line.foreign.len(), self.path_of(newest));
            console.warn(&format!(
                "the folder has backups of other ensembles or lineages, which are never deleted: {count}, the newest is {newest}"
            ));
        }
    }

    /// Deletes backups, and adds their paths to `deleted`. One that the store keeps locked does not protect the others;
    /// the first such error is returned.
    pub async fn remove(
        &self,
        backups: &[&BackupName],
        deleted: &mut Vec<String>,
        console: &dyn Console,
    ) -> anyhow::Result<()> {
        let mut result = Ok(());
        for together in backups.chunks(DELETES_MAX) {
            let outcomes = join_all(together.iter().map(|backup| self.remove_one(backup))).await;
            for (backup, removed) in together.iter().zip(outcomes) {
                if removed.is_ok() {
                    let path = self.path_of(backup);
                    console.print(&format!("deleted {path}"))?;
                    deleted.push(path);
                }
                result = result.and(removed);
            }
        }
        result
    }

    async fn remove_one(&self, backup: &BackupName) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => match fs::remove_file(directory.join(backup.to_string())) {
                // Another process prunes at the same time.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.with_context(|| format!("cannot delete {}", self.path_of(backup))),
            },
            BackupFolder::Bucket(bucket) => bucket.delete(&backup.to_string()).await,
        }
    }
}

/// Makes the names in a directory durable.
pub(super) fn sync_directory(dir: &Path) -> anyhow::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_files_differ_for_one_process_id_and_are_removed_once_abandoned() {
        let dir = std::env::temp_dir().join(format!("quorate-folder-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let [old, new] = [(); 2].map(|()| TempFile::of(&dir.join("backup.gz")).unwrap());
        assert_ne!(old.0, new.0);

        let other = dir.join(".other");
        File::create(&new.0).unwrap();
        for file in [&old.0, &other] {
            File::create(file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        TempFile::remove_abandoned(&dir);
        assert_eq!([&old.0, &new.0, &other].map(|file| file.exists()), [false, true, true]);
        fs::remove_dir_all(dir).unwrap();
    }
}
