//! Removes archived files: by the settings of the purge, and whenever space gets short.
//!
//! Invariants:
//! * the archive goes before any other file, oldest first;
//! * no snapshot is read back, since no start depends on the archive.
//!
//! See also: what the archive is (`crate::archive`).

use std::path::PathBuf;

use super::{Retention, purgeable_files};
use crate::archive::{self, Archive};
use crate::disk::parent;
use crate::error::Error;
use crate::free_space::VolumeSpace;
use crate::layout::{list_logs, list_snapshots};
use crate::snapshot::Snapshots;
use quorate_base::Zxid;

/// The usable space that an archive leaves even on a volume without a reserve, for the small files and the first txns.
const HEADROOM_BYTES_MIN: u64 = 1 << 20;

impl Snapshots {
    /// Removes archived files until each volume has as much usable space as they take, and also a second reserve and
    /// room for two snapshots of `tree_bytes`. Returns the removed files. It reads no directory while there is that much.
    pub fn fit_archive(&self, tree_bytes: u64) -> Result<Vec<PathBuf>, Error> {
        let known_bytes = *self.archive_bytes();
        if known_bytes == Some([0; 2]) {
            return Ok(Vec::new());
        }

        let fits = |volumes: [VolumeSpace; 2], kept: [u64; 2], freed: [u64; 2]| {
            let needed = [headroom(volumes[0]) + 2 * tree_bytes, headroom(volumes[1])];
            (0..2).all(|at| kept[at] + needed[at] <= volumes[at].usable_bytes().saturating_add(freed[at]))
        };
        if let Some(bytes) = known_bytes
            && fits(self.volumes()?, bytes, [0; 2])
        {
            return Ok(Vec::new());
        }

        // A file counts for both volumes if there is only one directory.
        let _guard = self.lock_generation();
        let (mut files, mut kept, mut freed) = (Vec::new(), [0; 2], [0; 2]);
        for file in self.archive()?.into_files() {
            let bytes = self.used_bytes(&file)?;
            let sizes =
                [&self.dir, &self.log_dir].map(|dir| if parent(&file.path) == dir { bytes } else { 0 });
            kept = [0, 1].map(|at| kept[at] + sizes[at]);
            files.push((file.path, sizes));
        }

        let (volumes, mut surplus) = (self.volumes()?, Vec::new());
        for (path, sizes) in files {
            if fits(volumes, kept, freed) {
                break;
            }
            kept = [0, 1].map(|at| kept[at] - sizes[at]);
            freed = [0, 1].map(|at| freed[at] + sizes[at]);
            surplus.push(path);
        }

        let removed = archive::remove(&*self.disk, surplus)?;
        *self.archive_bytes() = Some(kept);
        Ok(removed)
    }

    /// Returns whether the volumes have room for an archive until [`fit_archive`](Self::fit_archive) runs next.
    pub(crate) fn has_room_for_archive(&self) -> bool {
        self.volumes().is_ok_and(|volumes| volumes.iter().all(|it| it.usable_bytes() >= headroom(*it)))
    }

    pub(super) fn archive(&self) -> Result<Archive, Error> {
        Archive::list(&*self.disk, &self.dir, &self.log_dir)
    }

    /// Removes the [`expired_archive`](Self::expired_archive).
    pub(super) fn purge_archive(
        &self,
        keep: usize,
        history: Option<Retention>,
    ) -> Result<Vec<PathBuf>, Error> {
        let _guard = self.lock_generation();
        archive::remove(&*self.disk, self.expired_archive(keep, history)?)
    }

    /// Returns the orphans, and the archived files that a purge would remove if they had never been renamed.
    pub(super) fn expired_archive(
        &self,
        keep: usize,
        history: Option<Retention>,
    ) -> Result<Vec<PathBuf>, Error> {
        let archive = self.archive()?;
        let orphans = archive.orphans.iter().map(|file| file.path.clone());
        if archive.files.is_empty() {
            return Ok(orphans.collect());
        }

        let snapshots = archive.snapshots_and(list_snapshots(&*self.disk, &self.dir)?);
        let logs = archive.logs_and(list_logs(&*self.disk, &self.log_dir)?);
        let mut zxids: Vec<Zxid> = snapshots.iter().rev().map(|file| file.zxid).collect();
        zxids.dedup();
        let oldest_kept = match (zxids.get(keep - 1), history) {
            (Some(oldest), Some(history)) => self.oldest_retained_of(&snapshots, &logs, *oldest, history)?,
            (oldest, _) => oldest.copied().unwrap_or(Zxid::NONE),
        };

        // A purge keeps the last log before a snapshot, but that log does not lead to its successor.
        let purgeable = purgeable_files(&snapshots, &logs, oldest_kept);
        let expired = archive
            .files
            .iter()
            .filter(|it| it.label.successor <= oldest_kept || purgeable.contains(&it.file.path));
        Ok(orphans.chain(expired.map(|it| it.file.path.clone())).collect())
    }
}

fn headroom(volume: VolumeSpace) -> u64 {
    volume.reserve_bytes.max(HEADROOM_BYTES_MIN)
}
