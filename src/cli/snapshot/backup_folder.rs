//! Folders with backups: a directory, or a path in a bucket. `quorate snapshot list` and `prune`.
//!
//! In: `s3://BUCKET/PATH`, or a directory. Out: backups whose names have their time and last txn.
//!
//! Invariants:
//! * a backup is in the folder only once it is complete;
//! * files with other names are never listed, read or deleted;
//! * `prune` keeps a backup that a server would load, if there is one.
//!
//! See also: taking and restoring backups (`backup`).

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::Context as _;
use serde_json::json;

use super::backup::{TempFile, call};
use super::load_checked;
use super::object_store::{Object, ObjectStore, split_url};
use crate::INTERRUPTED;
use crate::data_dirs::OutputFormat;
use crate::output::say;
use quorate_base::Zxid;
use quorate_server::net::client::four_letter::date::compact;

/// The start of the name of each backup.
const PREFIX: &str = "quorate-";
const SUFFIX: &str = ".gz";

/// Arguments of `quorate snapshot list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Directory, or `s3://BUCKET/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    #[command(flatten)]
    form: OutputFormat,
}

/// Arguments of `quorate snapshot prune`.
#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Directory, or `s3://BUCKET/PATH`.
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Number of backups to keep.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,
}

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
    bytes: u64,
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

/// Returns the name of a backup that is taken now.
pub fn new_name(last: Zxid) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    format!("{PREFIX}{}-{last}{SUFFIX}", compact(now))
}

/// Returns time and zxid in the name of a backup; `None` for other names.
fn time_and_zxid(name: &str) -> Option<(&str, &str)> {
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

    fn existing(path: &Path) -> anyhow::Result<BackupFolder> {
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
                let entries =
                    fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))?;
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
        backups.retain(|backup| time_and_zxid(&backup.name).is_some());
        backups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(backups)
    }

    /// Moves a complete file into the folder.
    pub async fn add(&self, whole: &Path, name: &str) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => {
                fs::rename(whole, directory.join(name)).with_context(|| format!("create {name}"))?;
                File::open(directory)
                    .and_then(|directory| directory.sync_all())
                    .with_context(|| format!("sync {}", directory.display()))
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
                let in_file = || format!("write {}", copy.0.display());
                let mut out = File::create(&copy.0).with_context(in_file)?;
                store.read(&key(folder, name), |piece| out.write_all(piece).with_context(in_file)).await?;
                Ok(LocalFile::Copy(copy))
            }
        }
    }

    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        match self {
            BackupFolder::Directory(directory) => {
                fs::remove_file(directory.join(name)).with_context(|| format!("delete {name}"))
            }
            BackupFolder::Bucket(store, _, folder) => store.delete(&key(folder, name)).await,
        }
    }

    /// Deletes all but the newest backups, and never the newest valid one.
    pub async fn prune(&self, keep: u32) -> anyhow::Result<()> {
        let backups = self.backups().await?;
        let old = &backups[..backups.len().saturating_sub(keep as usize)];
        if old.is_empty() {
            return Ok(());
        }
        let valid = self.newest_valid(&backups).await?.context("no backup is valid: nothing was deleted")?;
        for backup in old.iter().filter(|backup| backup.name != valid) {
            self.remove(&backup.name).await?;
            say!("deleted {}", self.path_of(&backup.name).display())?;
        }
        Ok(())
    }

    /// Returns the name of the newest backup that a server would load; `None` without one.
    async fn newest_valid(&self, backups: &[StoredBackup]) -> anyhow::Result<Option<String>> {
        for backup in backups.iter().rev() {
            match load_checked(self.local(&backup.name).await?.path()) {
                Ok(_) => return Ok(Some(backup.name.clone())),
                Err(error) => eprintln!("quorate: {} is damaged: {error}", backup.name),
            }
        }
        Ok(None)
    }
}

/// Returns the key of a file below a path in a bucket.
fn key(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// Runs `quorate snapshot list`.
pub fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    let Some(backups) = call(folder.backups())? else { return Ok(ExitCode::from(INTERRUPTED)) };
    if !args.form.json {
        say!("{:<18}{:<20}{:>12}  FILE", "TIME", "LAST ZXID", "BYTES")?;
    }
    for StoredBackup { name, bytes } in &backups {
        let (time, zxid) = time_and_zxid(name).expect("the name of a backup");
        let path = folder.path_of(name);
        match args.form.json {
            true => say!("{}", json!({"time": time, "zxid": zxid, "bytes": bytes, "file": path}))?,
            false => say!("{time:<18}{zxid:<20}{bytes:>12}  {}", path.display())?,
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate snapshot prune`.
pub fn prune(args: &PruneArgs) -> anyhow::Result<ExitCode> {
    let folder = BackupFolder::existing(&args.folder)?;
    Ok(if call(folder.prune(args.keep))?.is_some() { ExitCode::SUCCESS } else { ExitCode::from(INTERRUPTED) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_time_and_zxid() {
        let name = new_name(Zxid(0x1_0000_0005));
        let (time, zxid) = time_and_zxid(&name).expect("a backup");
        assert_eq!((time.len(), zxid), (16, "0x100000005"));
        for other in ["quorate-1.gz", "snapshot.5", "quorate-20261224T181200Z-0x5"] {
            assert_eq!(time_and_zxid(other), None, "{other}");
        }
    }
}
