//! Reads snapshots back before a purge relies on them, and remembers the results.
//!
//! Invariants:
//! * a snapshot counts only if this process has read it: neither writing it nor an earlier run proves it valid;
//! * a result is not used for a file that this server has written again, or whose size or history has changed.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use crate::error::Error;
use crate::layout::{NamedFile, list_snapshots};
use crate::snapshot::{self, Snapshots};
use quorate_base::Zxid;

/// Whether each snapshot was valid, by generation of the history and file; `None` if its read has not completed.
pub(crate) type ReadBacks = BTreeMap<(u64, NamedFile), Option<bool>>;

impl Snapshots {
    /// Returns the newest `count` valid snapshots, the newest first. Reads only those without a result.
    pub(super) fn newest_valid(&self, count: usize) -> Result<Vec<Zxid>, Error> {
        let generation = *self.lock_generation();
        let files = list_snapshots(&*self.disk, &self.dir)?;
        self.read_backs().retain(|(read_in, file), _| *read_in == generation && files.contains(file));

        let mut valid = Vec::new();
        for file in files.iter().rev() {
            // One snapshot may exist with several compressions, after the setting changed.
            if valid.len() == count || valid.last() == Some(&file.zxid) {
                continue;
            }
            let known = self.read_backs().get(&(generation, file.clone())).copied().flatten();
            if known.map_or_else(|| self.read_back(generation, file), Ok)? {
                valid.push(file.zxid);
            }
        }
        Ok(valid)
    }

    /// Reads a snapshot, even if it was read before, and returns whether it is valid.
    pub(super) fn read_back(&self, generation: u64, file: &NamedFile) -> Result<bool, Error> {
        let key = (generation, file.clone());
        self.read_backs().insert(key.clone(), None);

        let fault = match snapshot::check_file(&*self.disk, file) {
            Ok(checked) => {
                // The entry is gone if the file was replaced during the read.
                self.read_backs().entry(key).and_modify(|result| *result = Some(checked.is_ok()));
                let Err(fault) = checked else { return Ok(true) };
                fault.to_string()
            }
            // A bad sector in an old snapshot must not stop every purge, or the disk would fill up. The error may be
            // temporary, so the next purge tries again.
            Err(error) if error.is_damage() => error.to_string(),
            Err(error) => return Err(error),
        };
        tracing::warn!(file = %file.path.display(), %fault, "damaged snapshot does not count toward the snapshots to retain");
        Ok(false)
    }

    /// Discards the result for a snapshot whose name a new file has taken.
    pub(crate) fn forget_read_back(&self, zxid: Zxid) {
        self.read_backs().retain(|(_, file), _| file.zxid != zxid);
    }

    fn read_backs(&self) -> MutexGuard<'_, ReadBacks> {
        self.shared.read_backs.lock().expect("no thread panics while it holds the results")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::sim_disk::SimDisk;
    use quorate_base::Compression;

    fn open(disk: &SimDisk) -> Snapshots {
        Snapshots::new(Arc::new(disk.clone()), "/".into(), "/".into(), Compression::None)
    }

    fn write(snapshots: &Snapshots, zxid: i64) {
        snapshots.write(Zxid(zxid), 1, |out| out.write_all(b"\0\0\0\0\0\0\0\0\0\0\0\x01/")).unwrap();
    }

    /// Returns the snapshots 1 to 3, after a purge has read them.
    fn purged(disk: &SimDisk) -> Snapshots {
        let snapshots = open(disk);
        (0..=3).for_each(|zxid| write(&snapshots, zxid));
        assert_eq!(snapshots.clone().purge(3).unwrap().len(), 1);
        snapshots
    }

    #[test]
    fn purge_reads_each_snapshot_once() {
        let disk = SimDisk::new(1);
        let snapshots = purged(&disk);
        for zxid in 4..20 {
            disk.set_unreadable(&snapshots.path(Zxid(zxid - 1)));
            write(&snapshots, zxid);
            assert_eq!(
                snapshots.purge_to_fit(3, None, None).unwrap().files,
                [snapshots.path(Zxid(zxid - 3))]
            );
        }
        assert_eq!(snapshots.read_backs().len(), 4, "results do not accumulate");
    }

    #[test]
    fn snapshot_is_read_again_after_a_restart_or_a_change() {
        let changes: [fn(&SimDisk, &mut Snapshots); 4] = [
            |disk, snapshots| *snapshots = open(disk),
            |_, snapshots| write(snapshots, 3),
            |_, snapshots| *snapshots.lock_generation() += 1,
            |disk, snapshots| disk.put(&snapshots.path(Zxid(3)), &[0; 30]),
        ];
        for (index, change) in changes.into_iter().enumerate() {
            let disk = SimDisk::new(1);
            let mut snapshots = purged(&disk);
            change(&disk, &mut snapshots);
            disk.flip_bit(&snapshots.path(Zxid(3)), 20, 1);
            assert_eq!(snapshots.newest_valid(3).unwrap(), [Zxid(2), Zxid(1)], "change {index}");
        }
    }

    #[test]
    fn last_resort_reads_the_only_remaining_snapshot_again() {
        let disk = SimDisk::new(1);
        let snapshots = purged(&disk);
        disk.flip_bit(&snapshots.path(Zxid(3)), 20, 1);
        assert!(snapshots.purge_all_but_newest().unwrap().is_empty());
        assert_eq!(snapshots.newest_valid(3).unwrap(), [Zxid(2), Zxid(1)]);
    }
}
