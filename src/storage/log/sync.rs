//! Makes log files durable, also after a sync has failed.
//!
//! Invariants:
//! * after a failed sync the content is written again into a new file: the system may consider the lost pages clean,
//!   and then a later sync of the same file succeeds without writing them;
//! * an interrupted replacement of a log file is completed or undone by the next start.
//!
//! See also: when the running server syncs (`log`), the start (`recover`).

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, DiskFile, create_synced, exists, parent, sync_dir};
use crate::error::Error;
use crate::layout::{NamedFile, list_files, log_path, zxid_in_name};
use crate::log::format::HEADER;

/// Prefix of the marker beside a log file whose last sync failed; the log's zxid follows.
const UNSYNCED_PREFIX: &str = "quorate-unsynced.";
/// Prefix of a file that will replace a log file; the log's zxid follows.
const REPLACEMENT_PREFIX: &str = "quorate-log.";

/// Syncs a log file. A failure leaves a marker, so that the next start writes the file again.
pub(crate) fn sync_file(disk: &dyn Disk, path: &Path, file: &mut dyn DiskFile) -> io::Result<()> {
    file.sync().inspect_err(|_| mark_unsynced(disk, path))
}

/// Creates the marker of a log file whose sync failed. The marker is not synced: it has to survive the process only,
/// since after a crash of the machine the next start reads what the disk has, not the page cache.
pub(crate) fn mark_unsynced(disk: &dyn Disk, log: &Path) {
    let marker = beside(log, UNSYNCED_PREFIX);
    if let Err(err) = disk.create(&marker) {
        tracing::warn!(file = %marker.display(), %err, "cannot mark the log file whose sync failed");
    }
}

/// Makes the log durable as a start has read it, since a process that was killed between a write and its sync leaves
/// txns that only the page cache has. `replayed` are the files with txns after the snapshot.
pub(crate) fn make_durable(disk: &dyn Disk, dir: &Path, replayed: &[NamedFile]) -> Result<(), Error> {
    // The names of the files may not be durable, either.
    sync_dir(disk, dir)?;

    // Syncing a marked file again would prove nothing: the system may have marked its unwritten pages as clean.
    for (marker, log) in named(disk, dir, UNSYNCED_PREFIX)? {
        if exists(disk, &log)? {
            tracing::warn!(file = %log.display(), "the last sync of this log file failed; rewriting it");
            write_again(disk, &log)?;
        }
        disk.remove(&marker).map_err(Error::io("remove", &marker))?;
    }

    for NamedFile { path, .. } in replayed {
        let mut file = disk.open(path).map_err(Error::io("open", path))?;
        if let Err(err) = sync_file(disk, path, &mut *file) {
            tracing::warn!(file = %path.display(), %err, "cannot sync this log file; rewriting it");
            write_again(disk, path)?;
            let marker = beside(path, UNSYNCED_PREFIX);
            disk.remove(&marker).map_err(Error::io("remove", &marker))?;
        }
    }
    Ok(())
}

/// Writes a durable file that will replace a log file, under a temporary name.
fn write_replacement(disk: &dyn Disk, log: &Path, bytes: &[u8]) -> Result<(), Error> {
    let path = beside(log, REPLACEMENT_PREFIX);
    create_synced(disk, &path, bytes).map_err(Error::io("write", &path))?;
    sync_dir(disk, parent(&path))
}

/// Gives the replacement of a log file the log's name, durably.
fn publish_replacement(disk: &dyn Disk, log: &Path) -> Result<(), Error> {
    disk.rename(&beside(log, REPLACEMENT_PREFIX), log).map_err(Error::io("create", log))?;
    sync_dir(disk, parent(log))
}

/// Completes the replacements of log files that a crash interrupted. As long as the log itself is there, its
/// replacement may be incomplete, and is removed.
pub(crate) fn complete_replacements(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    for (replacement, log) in named(disk, dir, REPLACEMENT_PREFIX)? {
        if exists(disk, &log)? {
            disk.remove(&replacement).map_err(Error::io("remove", &replacement))?;
        } else {
            publish_replacement(disk, &log)?;
        }
    }
    Ok(())
}

/// Refuses a log file whose replacement a crash has interrupted, so that only the new file is there.
pub(crate) fn refuse_interrupted(disk: &dyn Disk, log: &Path) -> Result<(), Error> {
    let replacement = beside(log, REPLACEMENT_PREFIX);
    if exists(disk, log)? || !exists(disk, &replacement)? {
        return Ok(());
    }
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    let reason = format!(
        "a crash interrupted the replacement of {name} by this file; the next start of the server completes it"
    );
    Err(Error::refused(&replacement, reason))
}

/// The replacements that a start removes, since the log files themselves are there; an error if one is not.
pub(crate) fn unneeded_replacements(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let all = named(disk, dir, REPLACEMENT_PREFIX)?;
    all.iter().try_for_each(|(_, log)| refuse_interrupted(disk, log))?;
    Ok(all.into_iter().map(|(replacement, _)| replacement).collect())
}

/// Replaces a log file by a new one with the same content, without its padding.
fn write_again(disk: &dyn Disk, log: &Path) -> Result<(), Error> {
    // Reads from the page cache, which still has what the failed sync did not write.
    let mut bytes = disk.read(log).map_err(Error::io("read", log))?;
    let used_bytes = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    bytes.truncate(used_bytes.max(HEADER.len()));
    write_replacement(disk, log, &bytes)?;
    publish_replacement(disk, log)
}

/// The file with this prefix that belongs to a log file.
fn beside(log: &Path, prefix: &str) -> PathBuf {
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    log.with_file_name(name.replacen("log.", prefix, 1))
}

/// The files with this prefix, each with the log file that it belongs to.
fn named(disk: &dyn Disk, dir: &Path, prefix: &str) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
    let entries = list_files(disk, dir)?;
    let of_log = |name: &str| zxid_in_name(name, prefix).map(|zxid| (dir.join(name), log_path(dir, zxid)));
    Ok(entries.iter().filter_map(|entry| of_log(&entry.name)).collect())
}
