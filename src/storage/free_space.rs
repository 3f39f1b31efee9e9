//! Free disk space, in levels at which a server stops some of its work.
//!
//! Invariants:
//! * writes accepted before the space ran low fit into the reserve, so that no write fails that could have been refused
//!   in time;
//! * the thresholds have hysteresis, so the level does not flap.
//!
//! See also: the consequences of each level (`replica`), a write that fails nevertheless (`writer`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::disk::{Disk, Space, parent};
use super::error::Error;
use super::snapshot::Snapshots;
use super::space::inventory::Volumes;
use quorate_base::DiskSpace;

/// The reserve is at most 1/8 of a file system.
const RESERVED_PART_MAX: u64 = 8;
/// No snapshot uses the last 1/8 of the reserve.
const UNLENT_PART: u64 = 8;
/// A snapshot checks the free space each time it has written this many bytes.
const LOOK_EVERY_BYTES: u64 = 1 << 20;

/// The free space of the file system that is fullest relative to its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeSpaceReport {
    /// The resulting level.
    pub room: DiskSpace,
    pub free_bytes: u64,
    /// Bytes reserved for accepted writes; 0 for none.
    pub reserve_bytes: u64,
}

/// The space of one file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpace {
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub reserve_bytes: u64,
}

impl VolumeSpace {
    pub fn is_over_half_full(self) -> bool {
        self.free_bytes < self.total_bytes / 2
    }

    /// The bytes that can be written before writes are refused.
    pub fn usable_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// The bytes that must be freed before refused writes resume.
    pub fn missing_bytes(self) -> u64 {
        (self.reserve_bytes + self.reserve_bytes / 4).saturating_sub(self.free_bytes)
    }

    /// The size of the largest snapshot that fits after [`Snapshots::lend_reserve`].
    pub fn lendable_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.unlent_bytes())
    }

    /// The part of the reserve that such a snapshot leaves.
    pub(super) fn unlent_bytes(self) -> u64 {
        self.reserve_bytes / UNLENT_PART
    }
}

impl Snapshots {
    pub fn volumes(&self) -> Result<Volumes, Error> {
        let volume = |dir: &Path| -> Result<VolumeSpace, Error> {
            let space = self.disk.space(dir).map_err(Error::io("read the free space of", dir))?;
            let reserve_bytes = reserve_of(space, self.reserve_bytes);
            Ok(VolumeSpace { free_bytes: space.free_bytes, total_bytes: space.total_bytes, reserve_bytes })
        };
        let snapshots = volume(&self.dir)?;
        if self.log_dir == self.dir {
            return Ok(Volumes::new(snapshots, snapshots));
        }
        Ok(Volumes::new(snapshots, volume(on_volume_of(&*self.disk, &self.log_dir))?))
    }

    /// Lets the next snapshot use most of the reserve, since a purge will then free more than that.
    pub fn lend_reserve(&self) {
        self.shared.is_reserve_lent.store(true, Relaxed);
    }

    /// Returns whether the snapshot that begins now may use the reserve.
    pub(super) fn take_lent_reserve(&self) -> bool {
        self.shared.is_reserve_lent.swap(false, Relaxed)
    }
}

/// Checks the file systems of a server's directories.
#[derive(Debug)]
pub(super) struct FreeSpaceMonitor {
    disk: Arc<dyn Disk>,
    dirs: Vec<PathBuf>,
    /// The configured reserve in bytes. On a small file system it is less.
    reserve_bytes: u64,
    room: DiskSpace,
}

impl FreeSpaceMonitor {
    pub(super) fn new(disk: Arc<dyn Disk>, dirs: Vec<PathBuf>, reserve_bytes: u64) -> FreeSpaceMonitor {
        FreeSpaceMonitor { disk, dirs, reserve_bytes, room: DiskSpace::Enough }
    }

    pub(super) fn check(&mut self) -> Result<FreeSpaceReport, Error> {
        let mut lowest: Option<FreeSpaceReport> = None;
        for dir in &self.dirs {
            let space = self.disk.space(dir).map_err(Error::io("read the free space of", dir))?;
            let reserve_bytes = reserve_of(space, self.reserve_bytes);
            let room = space_level(self.room, space.free_bytes, reserve_bytes);
            let report = FreeSpaceReport { room, free_bytes: space.free_bytes, reserve_bytes };

            // The worst level wins, and within a level the file system with the fewest free bytes.
            if lowest.is_none_or(|lowest| (report.room, lowest.free_bytes) > (lowest.room, report.free_bytes))
            {
                lowest = Some(report);
            }
        }

        let lowest = lowest.expect("a server has directories");
        self.room = lowest.room;
        Ok(lowest)
    }
}

/// Returns `dir`, or its parent if it is missing: a member that has lost its log has no directory for it at first.
pub(super) fn on_volume_of<'a>(disk: &dyn Disk, dir: &'a Path) -> &'a Path {
    if disk.dir_exists(dir) { dir } else { parent(dir) }
}

/// The reserve on this file system, in bytes.
fn reserve_of(space: Space, configured_bytes: u64) -> u64 {
    configured_bytes.min(space.total_bytes / RESERVED_PART_MAX)
}

/// The level for this much free space. Below a quarter of the reserve the disk counts as full. Hysteresis: a level
/// clears at its threshold plus 25% of the reserve.
fn space_level(previous: DiskSpace, free_bytes: u64, reserve_bytes: u64) -> DiskSpace {
    let hysteresis = reserve_bytes / 4;
    let margin = |is_already: bool| if is_already { hysteresis } else { 0 };
    if free_bytes < hysteresis + margin(previous == DiskSpace::Scarce) {
        DiskSpace::Scarce
    } else if free_bytes < reserve_bytes + margin(previous != DiskSpace::Enough) {
        DiskSpace::Low
    } else {
        DiskSpace::Enough
    }
}

/// A writer for snapshots that fails before it uses the reserve.
pub(super) struct ReserveWriter<'a> {
    out: &'a mut dyn io::Write,
    disk: &'a dyn Disk,
    dir: &'a std::path::Path,
    reserve_bytes: u64,
    /// Bytes written since the last check.
    unchecked_bytes: u64,
}

impl<'a> ReserveWriter<'a> {
    pub(super) fn new(
        out: &'a mut dyn io::Write,
        disk: &'a dyn Disk,
        dir: &'a std::path::Path,
        reserve_bytes: u64,
    ) -> ReserveWriter<'a> {
        ReserveWriter { out, disk, dir, reserve_bytes, unchecked_bytes: LOOK_EVERY_BYTES }
    }
}

impl io::Write for ReserveWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= LOOK_EVERY_BYTES {
            // The log and other processes use the same disk, so the space is checked again while the snapshot is
            // written.
            self.unchecked_bytes = 0;
            let space = self.disk.space(self.dir)?;
            let reserve_bytes = reserve_of(space, self.reserve_bytes);
            if space.free_bytes < reserve_bytes {
                let free = space.free_bytes;
                let reason =
                    format!("only {free} bytes are free, and {reserve_bytes} are reserved for the log");
                return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
            }
        }

        let size = self.out.write(bytes)?;
        self.unchecked_bytes += size as u64;
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::sim_disk::{DiskFaults, SimDisk};

    #[test]
    fn space_levels_have_hysteresis() {
        let mut room = DiskSpace::Enough;
        let mut seen = Vec::new();
        for free in [200, 100, 99, 110, 124, 99, 25, 24, 49, 50, 124, 125, 99, 0] {
            room = space_level(room, free, 100);
            seen.push(room);
        }
        use DiskSpace::{Enough, Low, Scarce};
        let expected =
            [Enough, Enough, Low, Low, Low, Low, Low, Scarce, Scarce, Low, Low, Enough, Low, Scarce];
        assert_eq!(seen, expected);
        assert_eq!(space_level(Enough, 0, 0), Enough, "no reserve, no levels");
    }

    #[test]
    fn reserve_never_takes_most_of_a_small_disk() {
        assert_eq!(reserve_of(Space { free_bytes: 9, total_bytes: 8_000 }, 100), 100);
        assert_eq!(reserve_of(Space { free_bytes: 9, total_bytes: 400 }, 100), 50);
    }

    #[test]
    fn free_space_changes_are_detected() {
        let disk = SimDisk::new(1);
        let set = |capacity| {
            disk.set_faults(DiskFaults { capacity_bytes: Some(capacity), ..DiskFaults::default() });
        };
        let mut watch = FreeSpaceMonitor::new(Arc::new(disk.clone()), vec![PathBuf::from("/")], 100);
        assert_eq!(watch.check().unwrap().room, DiskSpace::Enough);
        set(1_000);
        disk.put(Path::new("/f"), &[7; 880]);
        let report = FreeSpaceReport { room: DiskSpace::Enough, free_bytes: 120, reserve_bytes: 100 };
        assert_eq!(watch.check().unwrap(), report);
        disk.put(Path::new("/g"), &[7; 30]);
        assert_eq!(watch.check().unwrap().room, DiskSpace::Low);
        disk.put(Path::new("/g"), &[7; 100]);
        assert_eq!(watch.check().unwrap().room, DiskSpace::Scarce);
        disk.remove(Path::new("/f")).unwrap();
        assert_eq!(watch.check().unwrap().room, DiskSpace::Enough);
    }
}
