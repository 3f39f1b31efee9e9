//! The file that records that a disk's history is incomplete.
//!
//! Invariants:
//! * the file is removed together with the history when `version-2` is emptied.
//!
//! See also: the consequences for votes (`quorate-zab`).

use std::path::{Path, PathBuf};

use super::disk::{Disk, read_file, remove_file, replace_file};
use super::error::Error;
use super::layout::{Layout, create_dirs};
use quorate_base::{Epoch, IncompleteHistory, ServerId};

const FILE: &str = "quorate-refusal";

/// Durably records that the history of a stopped server may lack acknowledged txns, such as when the volume of its log
/// was replaced. A later start then opens the remaining data, without a vote. An existing record stays.
pub fn mark_incomplete(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    let dir = layout.snapshots();
    create_dirs(disk, &dir)?;
    match load(disk, &dir) {
        Ok(Some(_)) => Ok(()),
        // An unreadable record is replaced, since it may have stood for an incomplete history.
        Ok(None) | Err(Error::InvalidContent { .. }) => store(disk, &dir, Some(IncompleteHistory::LOST)),
        Err(err) => Err(err),
    }
}

/// Reads the record; `None` if the history is complete.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<IncompleteHistory>, Error> {
    let path = path(dir);
    let Some(bytes) = read_file(disk, &path)? else { return Ok(None) };
    let invalid = || Error::invalid_content(&path, &bytes, "\"leader ID epoch N\"");
    parse(&bytes).map(Some).ok_or_else(invalid)
}

/// Writes or removes the record.
pub(super) fn store(disk: &dyn Disk, dir: &Path, record: Option<IncompleteHistory>) -> Result<(), Error> {
    let path = path(dir);
    match record {
        Some(record) => {
            let IncompleteHistory { leader, epoch } = record;
            // An empty file takes no block, so that a member with a full disk can start with damage, too.
            let is_lost = record == IncompleteHistory::LOST;
            let text = if is_lost { String::new() } else { format!("leader {leader} epoch {epoch}\n") };
            replace_file(disk, &path, text.as_bytes()).map_err(Error::io("replace", &path))
        }
        None => remove_file(disk, &path),
    }
}

/// Whether this is the file of the record.
pub(super) fn is_record(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name == FILE)
}

fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

fn parse(bytes: &[u8]) -> Option<IncompleteHistory> {
    if bytes.is_empty() {
        return Some(IncompleteHistory::LOST);
    }
    let words: Vec<&str> = std::str::from_utf8(bytes).ok()?.split_whitespace().collect();
    let ["leader", leader, "epoch", epoch] = words.as_slice() else { return None };
    Some(IncompleteHistory { leader: ServerId(leader.parse().ok()?), epoch: Epoch(epoch.parse().ok()?) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;

    #[test]
    fn incomplete_marker_survives_a_crash_until_removed() {
        let (disk, dir) = (SimDisk::new(1), Path::new("/"));
        let record = IncompleteHistory { leader: ServerId(3), epoch: Epoch(7) };
        assert_eq!(load(&disk, dir).unwrap(), None);
        store(&disk, dir, Some(record)).unwrap();
        disk.crash();
        assert_eq!(load(&disk, dir).unwrap(), Some(record));
        store(&disk, dir, None).unwrap();
        disk.crash();
        assert_eq!(load(&disk, dir).unwrap(), None);
    }

    #[test]
    fn marking_is_durable_and_keeps_an_earlier_record() {
        let (disk, layout) = (SimDisk::new(1), Layout::in_dir(Path::new("/data"), ServerId(1)));
        let dir = layout.snapshots();
        mark_incomplete(&disk, &layout).unwrap();
        disk.crash();
        assert_eq!(load(&disk, &dir).unwrap(), Some(IncompleteHistory::LOST));
        let record = IncompleteHistory { leader: ServerId(3), epoch: Epoch(7) };
        store(&disk, &dir, Some(record)).unwrap();
        mark_incomplete(&disk, &layout).unwrap();
        assert_eq!(load(&disk, &dir).unwrap(), Some(record));
        disk.put(&path(&dir), b"leader");
        mark_incomplete(&disk, &layout).unwrap();
        assert_eq!(load(&disk, &dir).unwrap(), Some(IncompleteHistory::LOST));
    }

    #[test]
    fn invalid_marker_file_is_reported() {
        let disk = SimDisk::new(1);
        for text in ["\n", "leader 1", "leader x epoch 1", "leader 1 epoch -1"] {
            disk.put(Path::new("/quorate-refusal"), text.as_bytes());
            let error = load(&disk, Path::new("/")).unwrap_err().to_string();
            assert!(error.starts_with("/quorate-refusal holds"), "{error}");
        }
    }
}
