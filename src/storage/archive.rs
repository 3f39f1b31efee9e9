//! The archive: snapshots and logs that a leader's snapshot has replaced, and that stay for the tools of the past.
//!
//! Invariants:
//! * no server of either product replays or sends these files: their names begin with `quorate-archive.`;
//! * a name says up to which txn the file is committed, so nothing else has to be written;
//! * a file is part of the past only while the disk has its lineage, and the snapshot that replaced it. Whoever purges,
//!   restores or replaces the data ends that, even a release that knows nothing of the archive;
//! * every txn in the archive is also in a later snapshot, so its files may be removed at any time.
//!
//! See also: moving the files (`rewrite`), removing them (`space`), reading them (`offline::past`).

use std::collections::BTreeSet;
use std::path::Path;

use crate::disk::Disk;
use crate::error::Error;
use crate::layout::{NamedFile, list_files, list_snapshots, zxid_in_name};
use crate::snapshot::compress::split_suffix;
use crate::state::record::StateRecord;
use quorate_base::{LineageId, OldFiles, Zxid};

pub(crate) const PREFIX: &str = "quorate-archive.";

/// What the names of the files of one replacement have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ArchiveLabel {
    pub history: LineageId,
    /// The last txn that is known to be committed. A log may have later ones, which must not be read.
    pub committed: Zxid,
    /// The snapshot that replaced the files. The txns after `committed` and up to this one are unknown.
    pub successor: Zxid,
}

#[derive(Clone, Debug)]
pub(crate) struct ArchivedFile {
    pub label: ArchiveLabel,
    pub is_log: bool,
    pub file: NamedFile,
}

/// The archived files of a server.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    /// The past of the server's data, oldest first.
    pub files: Vec<ArchivedFile>,
    /// The past of data that the server no longer has.
    pub orphans: Vec<NamedFile>,
}

impl ArchiveLabel {
    /// Returns the label for the files that the snapshot at `successor` replaces; `None` if they are not archived.
    pub(crate) fn of(old: OldFiles, successor: Zxid) -> Option<ArchiveLabel> {
        let OldFiles::Archived { history, committed } = old else { return None };
        Some(ArchiveLabel { history, committed: committed.min(successor), successor })
    }

    /// Returns whether a snapshot or log is worth archiving.
    pub(crate) fn covers(self, file: &NamedFile) -> bool {
        file.zxid <= self.committed
    }

    /// Renames a snapshot or log within its directory, which the caller syncs.
    pub(crate) fn archive(self, disk: &dyn Disk, path: &Path) -> Result<(), Error> {
        let ArchiveLabel { history, committed, successor } = self;
        let name = format!("{PREFIX}{history}-{:x}-{:x}.{}", committed.0, successor.0, original_name(path));
        disk.rename(path, &path.with_file_name(name)).map_err(Error::io("rename", path))
    }

    fn parse(text: &str) -> Option<ArchiveLabel> {
        let [history, committed, successor] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        let (committed, successor) = (zxid_in_name(committed, "")?, zxid_in_name(successor, "")?);
        Some(ArchiveLabel { history: LineageId::parse(history)?, committed, successor })
    }
}

impl Archive {
    /// Lists the archive in the directories of the snapshots and of the logs.
    pub(crate) fn list(disk: &dyn Disk, dir: &Path, log_dir: &Path) -> Result<Archive, Error> {
        // Archived logs stay in `dataDir` when the log moves to a volume of its own.
        let mut found = Vec::new();
        for dir in BTreeSet::from([dir, log_dir]) {
            let entries = list_files(disk, dir)?.into_iter();
            found.extend(entries.filter_map(|entry| parse(dir, &entry.name, entry.bytes)));
        }
        if found.is_empty() {
            return Ok(Archive::default());
        }

        let history = match StateRecord::load(disk, dir) {
            Err(error) if error.is_damage() => None,
            record => record?.and_then(|record| record.state.lineage).map(|lineage| lineage.id),
        };
        let mut snapshots: BTreeSet<Zxid> = list_snapshots(disk, dir)?.iter().map(|file| file.zxid).collect();

        // The newest go first, since the successor of older files may be archived itself.
        let mut archive = Archive::default();
        found.sort_by_key(|archived| (archived.label.successor, archived.file.zxid));
        for archived in found.into_iter().rev() {
            if Some(archived.label.history) == history && snapshots.contains(&archived.label.successor) {
                snapshots.extend((!archived.is_log).then_some(archived.file.zxid));
                archive.files.push(archived);
            } else {
                archive.orphans.push(archived.file);
            }
        }
        archive.files.reverse();
        Ok(archive)
    }

    /// Returns the archived snapshots, followed by `current`.
    pub(crate) fn snapshots_and(&self, current: Vec<NamedFile>) -> Vec<NamedFile> {
        self.files.iter().filter(|it| !it.is_log).map(|it| it.file.clone()).chain(current).collect()
    }

    /// Returns the archived logs, followed by `current`.
    pub(crate) fn logs_and(&self, current: Vec<NamedFile>) -> Vec<NamedFile> {
        self.files.iter().filter(|it| it.is_log).map(|it| it.file.clone()).chain(current).collect()
    }
}

/// Removes the whole archive. That is durable with the next sync of its directories.
pub(crate) fn remove_all(disk: &dyn Disk, dir: &Path, log_dir: &Path) -> Result<(), Error> {
    let Archive { files, orphans } = Archive::list(disk, dir, log_dir)?;
    let mut files = orphans.into_iter().chain(files.into_iter().map(|it| it.file));
    files.try_for_each(|file| disk.remove(&file.path).map_err(Error::io("remove", &file.path)))
}

/// Returns the name of a snapshot or log, as it was before the file was archived.
pub(crate) fn original_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    split_name(name).map_or(name, |(_, original)| original)
}

fn split_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PREFIX)?.split_once('.')
}

fn parse(dir: &Path, name: &str, bytes: u64) -> Option<ArchivedFile> {
    let (label, original) = split_name(name)?;
    let (stem, compression) = split_suffix(original);
    let log = zxid_in_name(original, "log.");
    let zxid = log.or_else(|| zxid_in_name(stem, "snapshot."))?;
    let file = NamedFile { zxid, path: dir.join(name), bytes, compression };
    Some(ArchivedFile { label: ArchiveLabel::parse(label)?, is_log: log.is_some(), file })
}
