//! Paths and file names in a server's data directories.
//!
//! Invariants:
//! * only `log.<hex>` and `snapshot.<hex>[.gz|.snappy]` are used; a file with a similar name is logged as a warning and
//!   left alone.

use std::io;
use std::path::{Path, PathBuf};

use super::disk::{DirEntry, Disk, parent, sync_dir};
use super::error::Error;
use crate::snapshot::compress::{split_suffix, suffix};
use quorate_base::{Compression, ServerId, Zxid};

/// The subdirectory of `dataDir` and `dataLogDir` for this version of the file formats.
pub(super) const VERSION_DIR: &str = "version-2";
/// The name of the lock file in `dataDir` and in `dataLogDir`.
pub const LOCK_FILE: &str = "quorate.lock";
/// The file beside `myid` with the id of the server's ensemble. Apache ZooKeeper does not read it.
pub const ENSEMBLE_ID_FILE: &str = "quorate-ensemble";
/// The name of [`Layout::cut_marker`].
pub(super) const CUT_MARKER: &str = "quorate-cut";
/// The name of [`Layout::fix_marker`].
pub(super) const FIX_MARKER: &str = "quorate-fixed";

/// A server's data directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// `dataDir`: snapshots and epochs.
    pub data_dir: PathBuf,
    /// `dataLogDir`: the txn log. Equal to `data_dir` unless it is set.
    pub log_dir: PathBuf,
    /// Files that hold the membership.
    pub ensemble: EnsembleFiles,
}

/// Files that hold the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnsembleFiles {
    /// The server that owns the directories. Its `server.N` line decides whether client ports stay in the static file.
    pub me: ServerId,
    /// The `zoo.cfg` that the server was started with, as an absolute path; `None` if there is none.
    pub static_file: Option<PathBuf>,
    /// The file named by `dynamicConfigFile`; `None` if it is not set.
    pub dynamic_file: Option<PathBuf>,
}

/// A log or snapshot, which is named after a zxid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamedFile {
    /// The zxid in the name.
    pub zxid: Zxid,
    pub path: PathBuf,
    pub bytes: u64,
    /// Its compression, from the suffix.
    pub compression: Compression,
}

impl Layout {
    /// One directory for everything, without a `zoo.cfg`.
    pub fn in_dir(dir: &Path, me: ServerId) -> Layout {
        let ensemble = EnsembleFiles { me, static_file: None, dynamic_file: None };
        Layout { data_dir: dir.to_owned(), log_dir: dir.to_owned(), ensemble }
    }

    /// The directory of snapshots and epochs.
    pub(super) fn snapshots(&self) -> PathBuf {
        self.data_dir.join(VERSION_DIR)
    }

    pub(super) fn logs(&self) -> PathBuf {
        self.log_dir.join(VERSION_DIR)
    }

    /// The directories of all data files: one, or two if `dataLogDir` is set.
    pub(super) fn dirs(&self) -> Vec<PathBuf> {
        let mut dirs = vec![self.snapshots(), self.logs()];
        dirs.dedup();
        dirs
    }

    /// The lock files. Apache ZooKeeper does not read them.
    pub(super) fn locks(&self) -> impl Iterator<Item = PathBuf> {
        self.dirs().into_iter().map(|dir| dir.with_file_name(LOCK_FILE))
    }

    /// The file `initialize`, with which the administrator confirms that the data directory is meant to be empty.
    pub(super) fn initialize(&self) -> PathBuf {
        self.log_dir.join("initialize")
    }

    /// The marker file of an unfinished truncation or replacement of the history.
    pub(super) fn marker(&self) -> PathBuf {
        self.logs().join("quorate-marker")
    }

    /// The marker file of a log that an administrator has cut.
    pub(super) fn cut_marker(&self) -> PathBuf {
        self.logs().join(CUT_MARKER)
    }

    /// The marker file of a log for which an administrator has made a copy with new checksums.
    pub(super) fn fix_marker(&self) -> PathBuf {
        self.logs().join(FIX_MARKER)
    }
}

/// The path of the snapshot at `zxid`.
pub(super) fn snapshot_path(dir: &Path, zxid: Zxid, compression: Compression) -> PathBuf {
    dir.join(format!("snapshot.{:x}{}", zxid.0, suffix(compression)))
}

/// The path of the log that begins with `zxid`.
pub(super) fn log_path(dir: &Path, zxid: Zxid) -> PathBuf {
    dir.join(format!("log.{:x}", zxid.0))
}

/// The snapshots of a directory, oldest first.
pub(super) fn list_snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<NamedFile>, Error> {
    list_named(disk, dir, "snapshot.")
}

/// The logs of a directory, oldest first.
pub(super) fn list_logs(disk: &dyn Disk, dir: &Path) -> Result<Vec<NamedFile>, Error> {
    let mut logs = list_named(disk, dir, "log.")?;
    logs.retain(|log| log.compression == Compression::None);
    Ok(logs)
}

/// Creates a data directory or its `version-2`, durably. Both are private, unlike their missing parents.
pub(super) fn create_dirs(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    // The last ancestor of a relative path is empty, and means the working directory.
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !disk.dir_exists(dir);
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
    let data_dir = dir.parent().filter(|_| dir.ends_with(VERSION_DIR)).unwrap_or(dir);

    // Parents first, and each name is synced in its parent: a crash would otherwise lose the directory with all its
    // files.
    for dir in missing.into_iter().rev() {
        let created =
            if dir.starts_with(data_dir) { disk.create_private_dir(dir) } else { disk.create_dir(dir) };
        match created {
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
            done => done.map_err(Error::io("create", dir))?,
        }
        sync_dir(disk, parent(dir))?;
    }
    Ok(())
}

/// Refuses an administrator's command if one of its directories is missing.
pub(super) fn refuse_missing(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<(), Error> {
    match dirs.iter().find(|dir| !disk.dir_exists(dir)) {
        Some(dir) => Err(Error::refused(dir, "no such directory")),
        None => Ok(()),
    }
}

/// The files of a directory; none if it is missing.
pub(super) fn list_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<DirEntry>, Error> {
    match disk.list(dir) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(Error::io("list", dir)),
    }
}

fn list_named(disk: &dyn Disk, dir: &Path, prefix: &str) -> Result<Vec<NamedFile>, Error> {
    let mut files = Vec::new();
    for entry in list_files(disk, dir)? {
        let Some(rest) = entry.name.strip_prefix(prefix) else { continue };
        let path = dir.join(&entry.name);
        let (hex, compression) = split_suffix(rest);
        match parse_hex(hex) {
            Some(zxid) => files.push(NamedFile { zxid, path, bytes: entry.bytes, compression }),
            None => {
                tracing::warn!(file = %path.display(), "file ignored: its name is not a valid snapshot or log name")
            }
        }
    }
    files.sort();
    Ok(files)
}

/// The zxid in a file's name without its suffix; `None` if the name is not one of ZooKeeper's.
pub(super) fn zxid_in_name(name: &str, prefix: &str) -> Option<Zxid> {
    name.strip_prefix(prefix).and_then(parse_hex)
}

/// Parses a zxid from a file name: lower-case hex without prefix or padding.
fn parse_hex(hex: &str) -> Option<Zxid> {
    let zxid = Zxid(i64::from_str_radix(hex, 16).ok()?);
    (zxid.0 >= 0 && format!("{:x}", zxid.0) == hex).then_some(zxid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;

    #[test]
    fn only_canonical_log_and_snapshot_names_are_listed() {
        let disk = SimDisk::new(1);
        for name in ["log.a", "log.0a", "log.A", "log.1.bak", "log.", "log.-1", "log.2.gz", "snapshot.9"] {
            disk.put(&Path::new("/d").join(name), b"");
        }
        let logs = list_logs(&disk, Path::new("/d")).unwrap();
        let names: Vec<_> = logs.iter().map(|log| log.path.to_str().unwrap()).collect();
        assert_eq!(names, ["/d/log.a"]);

        disk.put(Path::new("/d/snapshot.100000000.gz"), b"");
        disk.put(Path::new("/d/snapshot.5.tmp"), b"");
        let found = list_snapshots(&disk, Path::new("/d")).unwrap();
        let found: Vec<_> = found.iter().map(|file| (file.zxid.0, file.compression)).collect();
        assert_eq!(found, [(9, Compression::None), (0x1_0000_0000, Compression::Gzip)]);
    }

    #[test]
    fn parent_directories_are_created_first() {
        let disk = SimDisk::new(1);
        create_dirs(&disk, Path::new("/a/b/c")).unwrap();
        create_dirs(&disk, Path::new("/a/b/c")).unwrap();
        disk.crash();
        assert!(disk.dir_exists(Path::new("/a/b/c")));
    }
}
