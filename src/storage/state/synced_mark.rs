//! The file `quorate-synced`: the last txn that was synced.
//!
//! Invariants:
//! * the mark is raised only after the log was synced, and without a sync of its own: whatever a crash leaves is true;
//! * it is lowered durably before the history gets shorter;
//! * a missing or invalid mark is no evidence.
//!
//! See also: what it proves (`proof`).

use std::path::{Path, PathBuf};

use crate::disk::{Disk, DiskFile, remove_file, replace_file};
use crate::error::Error;
use quorate_base::Zxid;

pub(crate) const FILE: &str = "quorate-synced";
/// Length of the file: a zxid and its CRC-32.
const MARK_BYTES: usize = 12;

/// The mark of a running server.
#[derive(Debug, Default)]
pub(crate) struct SyncedMark {
    /// `None` if no mark is kept.
    file: Option<Box<dyn DiskFile>>,
}

impl SyncedMark {
    /// Sets the mark durably. Without space for it, there is none.
    pub(crate) fn create(disk: &dyn Disk, dir: &Path, zxid: Zxid) -> Result<SyncedMark, Error> {
        let path = mark_path(dir);
        let created = replace_file(disk, &path, &encode(zxid)).and_then(|()| disk.open(&path));
        match created.map_err(Error::io("replace", &path)) {
            Err(error) if error.is_full() => SyncedMark::remove(disk, dir),
            created => Ok(SyncedMark { file: Some(created?) }),
        }
    }

    /// Removes the mark durably.
    pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<SyncedMark, Error> {
        remove_file(disk, &mark_path(dir)).map(|()| SyncedMark::default())
    }

    /// Reads the mark; `None` if there is no valid one.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Option<Zxid> {
        read_mark(disk, &mark_path(dir))
    }

    /// Records that the log is durable up to `zxid`.
    pub(crate) fn raise(&mut self, zxid: Zxid) {
        if let Some(file) = &mut self.file {
            // A failed write leaves the earlier mark, or an invalid one.
            let _ = file.write_at(0, &encode(zxid));
        }
    }
}

pub(crate) fn mark_path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

pub(crate) fn read_mark(disk: &dyn Disk, path: &Path) -> Option<Zxid> {
    let bytes = disk.read(path).ok()?;
    let zxid = Zxid(i64::from_be_bytes(*bytes.first_chunk()?));
    (bytes == encode(zxid)).then_some(zxid)
}

pub(crate) fn encode(zxid: Zxid) -> [u8; MARK_BYTES] {
    let (mut bytes, zxid) = ([0; MARK_BYTES], zxid.0.to_be_bytes());
    bytes[..8].copy_from_slice(&zxid);
    bytes[8..].copy_from_slice(&crc32fast::hash(&zxid).to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::{CrashLoss, SimDisk};

    #[test]
    fn crash_leaves_an_earlier_mark_or_none() {
        for (seed, loss) in (0..50)
            .flat_map(|seed| [CrashLoss::All, CrashLoss::Any, CrashLoss::LastTorn].map(|loss| (seed, loss)))
        {
            let (disk, dir) = (SimDisk::new(seed), Path::new("/"));
            let mut mark = SyncedMark::create(&disk, dir, Zxid(0xff)).unwrap();
            let ops = disk.ops();
            mark.raise(Zxid(0x100));
            assert_eq!(
                (SyncedMark::load(&disk, dir), disk.ops()),
                (Some(Zxid(0x100)), ops + 1),
                "one write, no sync"
            );
            disk.crash_with(loss);
            let found = SyncedMark::load(&disk, dir);
            assert!(matches!(found, None | Some(Zxid(0xff | 0x100))), "{found:?}");
            assert!(loss != CrashLoss::All || found == Some(Zxid(0xff)));
        }
    }
}
