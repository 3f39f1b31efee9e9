//! The files and volumes from which a plan decides.

use std::ops::Add;
use std::path::PathBuf;

use super::MARGIN_BYTES;
use crate::archive::Archive;
use crate::disk::parent;
use crate::error::Error;
use crate::free_space::VolumeSpace;
use crate::layout::{NamedFile, list_logs, list_snapshots};
use crate::offline::past::start_time;
use crate::snapshot::Snapshots;
use crate::state::record::StateRecord;
use quorate_base::{Compression, Zxid};

/// The space for snapshots, and that for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volumes {
    pub snapshots: VolumeSpace,
    pub log: VolumeSpace,
    /// Whether both are the same space.
    pub is_shared: bool,
}

/// Bytes in the directory of the snapshots, and in that of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub snapshots: u64,
    pub log: u64,
}

/// What this process knows about the content of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Integrity {
    #[default]
    Unread,
    /// It was valid when an earlier plan had it read.
    Valid,
    /// It was valid when this plan had it read.
    JustRead,
    Damaged,
    /// It is damaged, and the log has all of its txns after the snapshot at this zxid.
    Covered(Zxid),
    /// It is damaged, and has txns that the log lacks.
    Uncovered,
}

/// A snapshot or a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DataFile {
    pub name: NamedFile,
    /// Its size without holes, since a log is preallocated as one.
    pub usage: Usage,
    /// Of a snapshot.
    pub integrity: Integrity,
    /// Of a log: the time of its first txn, if the plan needs that.
    pub start_ms: Option<i64>,
    /// Of a log: its last txn, if it is closed and that is recorded.
    pub last: Option<Zxid>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ArchiveEntry {
    pub file: DataFile,
    pub is_log: bool,
    /// The snapshot that replaced it; `None` for the past of data that the server no longer has.
    pub successor: Option<Zxid>,
}

/// All files that a plan may delete, each list oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Inventory {
    pub volumes: Volumes,
    pub snapshots: Vec<DataFile>,
    pub logs: Vec<DataFile>,
    pub archive: Vec<ArchiveEntry>,
    /// The likely size of the next snapshot, if it is compressed.
    pub compressed_bytes: Option<u64>,
}

/// Whether an inventory has the times of the logs, which costs a read of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogTimes {
    Read,
    Skip,
}

impl Volumes {
    pub(crate) fn new(snapshots: VolumeSpace, log: VolumeSpace) -> Volumes {
        // Quotas and bind mounts make device numbers useless for this.
        let is_shared = snapshots.total_bytes == log.total_bytes
            && snapshots.free_bytes.abs_diff(log.free_bytes) < MARGIN_BYTES;
        Volumes { snapshots, log, is_shared }
    }

    /// Returns each volume with the part of `usage` that is on it.
    pub(super) fn with(self, usage: Usage) -> [(VolumeSpace, u64); 2] {
        match self.is_shared {
            true => [(self.snapshots, usage.total()), (self.log, usage.total())],
            false => [(self.snapshots, usage.snapshots), (self.log, usage.log)],
        }
    }

    /// Returns the volumes after files of this size were removed.
    pub(super) fn without(self, usage: Usage) -> Volumes {
        let [snapshots, log] = self.with(usage).map(|(volume, freed)| VolumeSpace {
            free_bytes: volume.free_bytes.saturating_add(freed),
            ..volume
        });
        Volumes { snapshots, log, ..self }
    }

    /// Returns the volume with the least usable space, of those that are over half full.
    pub fn tightest(self) -> Option<VolumeSpace> {
        let tight = [self.snapshots, self.log].into_iter().filter(|volume| volume.is_over_half_full());
        tight.min_by_key(|volume| volume.usable_bytes())
    }

    /// Returns the bytes that must be freed before refused writes resume.
    pub(super) fn missing_bytes(self) -> u64 {
        self.snapshots.missing_bytes().max(self.log.missing_bytes())
    }
}

impl Usage {
    pub(super) fn of<'a>(files: impl IntoIterator<Item = &'a DataFile>) -> Usage {
        files.into_iter().fold(Usage::default(), |sum, file| sum + file.usage)
    }

    pub(super) fn total(self) -> u64 {
        self.snapshots + self.log
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage { snapshots: self.snapshots + other.snapshots, log: self.log + other.log }
    }
}

impl DataFile {
    pub(super) fn zxid(&self) -> Zxid {
        self.name.zxid
    }

    pub(super) fn is_valid(&self) -> bool {
        matches!(self.integrity, Integrity::Valid | Integrity::JustRead)
    }
}

impl Inventory {
    /// Lists the files. The caller holds the lock of this generation, so that none is removed meanwhile.
    pub(super) fn read(files: &Snapshots, generation: u64, times: LogTimes) -> Result<Inventory, Error> {
        let disk = &*files.disk;
        let measure = |name: NamedFile| files.measure_file(name);
        let measure_log = |name: NamedFile| {
            let start_ms =
                (times == LogTimes::Read).then(|| start_time(disk, &name).ok()).flatten().flatten();
            DataFile { start_ms, ..measure(name) }
        };

        let mut snapshots: Vec<DataFile> =
            list_snapshots(disk, &files.dir)?.into_iter().map(measure).collect();
        files.recall_read_backs(generation, &mut snapshots);

        // The record is read after the list, so that it knows every listed log that has been synced.
        let mut logs: Vec<DataFile> = list_logs(disk, &files.log_dir)?.into_iter().map(measure_log).collect();
        match StateRecord::load(disk, &files.dir) {
            Ok(Some(record)) if record.is_synced => set_ends(&mut logs, &record),
            Err(error) if !error.is_damage() => return Err(error),
            Ok(_) | Err(_) => {}
        }

        let Archive { files: archived, orphans } = Archive::list(disk, &files.dir, &files.log_dir)?;
        let mut archive = Vec::new();
        for orphan in orphans {
            archive.push(ArchiveEntry { file: measure(orphan), is_log: false, successor: None });
        }
        for it in archived {
            let file = if it.is_log { measure_log(it.file) } else { measure(it.file) };
            archive.push(ArchiveEntry { file, is_log: it.is_log, successor: Some(it.label.successor) });
        }

        let newest_bytes = snapshots.last().map_or(0, |file| file.usage.total());
        let compressed_bytes =
            (files.compression != Compression::None).then(|| newest_bytes.max(files.space().unwritten_bytes));
        Ok(Inventory { volumes: files.volumes()?, snapshots, logs, archive, compressed_bytes })
    }

    /// Returns the size of the snapshots and logs, without the archive.
    pub(super) fn usage(&self) -> Usage {
        Usage::of(self.snapshots.iter().chain(&self.logs))
    }

    pub(super) fn archived(&self) -> impl Iterator<Item = &DataFile> {
        self.archive.iter().map(|entry| &entry.file)
    }

    /// Returns by how much the usable space exceeds the server's own files, on volumes that are over half full. Until that
    /// is 0, no purge is early, however much other files take.
    pub(super) fn spare_bytes(&self) -> u64 {
        let tight =
            self.volumes.with(self.usage()).into_iter().filter(|(volume, _)| volume.is_over_half_full());
        tight.map(|(volume, own)| volume.usable_bytes().saturating_sub(own)).min().unwrap_or(u64::MAX)
    }

    pub(super) fn set_integrity(&mut self, snapshot: &NamedFile, integrity: Integrity) {
        self.snapshots.iter_mut().filter(|it| it.name == *snapshot).for_each(|it| it.integrity = integrity);
    }

    /// Drops removed files, and counts their space as free.
    pub(super) fn remove(&mut self, paths: &[PathBuf]) {
        let paths = std::collections::BTreeSet::from_iter(paths);
        let is_removed = |file: &DataFile| paths.contains(&file.name.path);

        let removed =
            self.snapshots.iter().chain(&self.logs).chain(self.archived()).filter(|it| is_removed(it));
        self.volumes = self.volumes.without(Usage::of(removed));
        self.snapshots.retain(|file| !is_removed(file));
        self.logs.retain(|file| !is_removed(file));
        self.archive.retain(|entry| !is_removed(&entry.file));
    }
}

impl Snapshots {
    fn measure_file(&self, name: NamedFile) -> DataFile {
        // A file that cannot be read must not stop every purge.
        let bytes = self.bytes_without_holes(&name).unwrap_or(name.bytes);

        // With one directory, the kind of a file still matters: each kind must fit by itself.
        let is_log = crate::archive::original_name(&name.path).starts_with("log.");
        let usage = match is_log && parent(&name.path) == self.log_dir {
            true => Usage { snapshots: 0, log: bytes },
            false => Usage { snapshots: bytes, log: 0 },
        };
        DataFile { name, usage, integrity: Integrity::Unread, start_ms: None, last: None }
    }

    fn bytes_without_holes(&self, file: &NamedFile) -> std::io::Result<u64> {
        let (mut offset, mut bytes) = (0, 0);
        while let Some(data) = self.disk.next_data(&file.path, offset)? {
            (offset, bytes) = (data.end, bytes + data.end - data.start);
        }
        Ok(bytes)
    }
}

/// Records where the closed logs end, which their names do not say.
fn set_ends(logs: &mut [DataFile], record: &StateRecord) {
    let before = |next: Zxid| {
        record.links.iter().find(|link| link.first == next).map_or(Zxid(next.0 - 1), |link| link.before)
    };

    let mut last = record.end;
    for log in logs.iter_mut().rev() {
        log.last = Some(last).filter(|last| log.zxid() <= *last && record.open_log != Some(log.zxid()));
        last = before(log.zxid());
    }
}
