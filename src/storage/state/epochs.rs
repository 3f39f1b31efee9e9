//! The files `acceptedEpoch` and `currentEpoch`: read, repaired and replaced.
//!
//! Invariants:
//! * each file holds its old number or its new one after a crash, and `acceptedEpoch` is written first;
//! * the files are for Apache ZooKeeper, and for a start without a current `quorate-state`.
//!
//! See also: when an epoch is promised or adopted (`zab`).

use std::path::{Path, PathBuf};

use crate::disk::{Disk, create_synced, read_file};
use crate::error::Error;
use quorate_base::{Epoch, Epochs, Zxid};

const ACCEPTED: &str = "acceptedEpoch";
const CURRENT: &str = "currentEpoch";

/// The content of both files; `None` for one that is missing or damaged.
#[derive(Clone, Debug)]
pub(crate) struct EpochFiles {
    pub accepted: Option<Epoch>,
    pub current: Option<Epoch>,
    pub damage: Option<Error>,
}

impl EpochFiles {
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<EpochFiles, Error> {
        let mut damage = None;
        let mut valid = |name| match read(disk, dir, name) {
            Err(error) if error.is_damage() => {
                damage = Some(error);
                Ok(None)
            }
            read => read,
        };
        Ok(EpochFiles { accepted: valid(ACCEPTED)?, current: valid(CURRENT)?, damage })
    }

    /// Returns the epochs, repaired after an interrupted start or a partial restore. `last` is the end of a history
    /// without gaps, which therefore contains the complete initial history of its epoch.
    pub(crate) fn repaired(&self, last: Zxid) -> Epochs {
        // The order that the protocol relies on: epoch of the last txn <= current <= accepted.
        let current = self.current.unwrap_or_default().max(last.epoch());
        Epochs { accepted: self.accepted.unwrap_or_default().max(current), current }
    }
}

/// Refuses epochs that decrease, or are out of order.
pub(crate) fn check_change(previous: Epochs, new: Epochs) -> Result<(), Error> {
    if new.accepted < previous.accepted || new.current < previous.current || new.current > new.accepted {
        let write = format!("epochs {}/{}", new.accepted, new.current);
        let history = format!(
            "has the accepted epoch {} and the current epoch {}",
            previous.accepted, previous.current
        );
        return Err(Error::Conflict { write, history });
    }
    Ok(())
}

/// Replaces the files that do not hold these epochs.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, epochs: Epochs) -> Result<(), Error> {
    write_after(disk, dir, epochs, || Ok(()))
}

/// Like [`write()`], once `earlier` has succeeded. The new contents are synced beside it, under their temporary names.
pub(crate) fn write_after(
    disk: &dyn Disk,
    dir: &Path,
    epochs: Epochs,
    mut earlier: impl FnMut() -> Result<(), Error>,
) -> Result<(), Error> {
    // Accepted first, so that a crash in between leaves no current epoch above it.
    let files = [(ACCEPTED, epochs.accepted), (CURRENT, epochs.current)].into_iter().zip(leftovers(dir));
    let outdated: Vec<_> =
        files.filter(|((name, epoch), _)| read(disk, dir, name).ok().flatten() != Some(*epoch)).collect();

    let (mut finished, mut prepared) = (Ok(()), Ok(()));
    disk.join(&mut || finished = earlier(), &mut || {
        prepared = outdated.iter().try_for_each(|((name, epoch), tmp)| {
            create_synced(disk, tmp, epoch.to_string().as_bytes())
                .map_err(Error::io("replace", &dir.join(name)))
        });
    });
    finished.and(prepared)?;

    outdated.iter().try_for_each(|((name, _), tmp)| {
        let path = dir.join(name);
        disk.rename(tmp, &path).and_then(|()| disk.sync_dir(dir)).map_err(Error::io("replace", &path))
    })
}

/// Returns whether a directory has an epoch file.
pub(crate) fn are_in(disk: &dyn Disk, dir: &Path) -> bool {
    [ACCEPTED, CURRENT].iter().any(|name| !matches!(read(disk, dir, name), Ok(None)))
}

/// Temporary files that an interrupted replacement may leave.
pub(crate) fn leftovers(dir: &Path) -> [PathBuf; 2] {
    [ACCEPTED, CURRENT].map(|name| dir.join(format!("{name}.tmp")))
}

fn read(disk: &dyn Disk, dir: &Path, name: &str) -> Result<Option<Epoch>, Error> {
    let path = dir.join(name);
    let Some(bytes) = read_file(disk, &path)? else { return Ok(None) };
    let line = std::str::from_utf8(&bytes).ok().and_then(|text| text.lines().next());
    let epoch =
        line.and_then(|line| line.trim().parse().ok()).map(Epoch).filter(|epoch| *epoch <= Epoch::MAX);
    let invalid = || Error::invalid_content(&path, &bytes, "a decimal epoch of 0 to 2147483646");
    epoch.map(Some).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sim_disk::SimDisk;

    fn epochs(accepted: u32, current: u32) -> Epochs {
        Epochs { accepted: Epoch(accepted), current: Epoch(current) }
    }

    fn disk(accepted: Option<&str>, current: Option<&str>) -> SimDisk {
        let disk = SimDisk::new(1);
        accepted.iter().for_each(|text| disk.put(Path::new("/acceptedEpoch"), text.as_bytes()));
        current.iter().for_each(|text| disk.put(Path::new("/currentEpoch"), text.as_bytes()));
        disk
    }

    fn loaded(accepted: Option<&str>, current: Option<&str>, last_epoch: u32) -> Result<Epochs, Error> {
        let disk = disk(accepted, current);
        let found = EpochFiles::read(&disk, Path::new("/"))?.repaired(Zxid::new(Epoch(last_epoch), 1));
        write(&disk, Path::new("/"), found)?;
        disk.crash();
        let text = |path: &str| String::from_utf8(disk.read(Path::new(path)).unwrap()).unwrap();
        assert_eq!(text("/acceptedEpoch").trim(), found.accepted.to_string());
        assert_eq!(text("/currentEpoch").trim(), found.current.to_string());
        Ok(found)
    }

    #[test]
    fn epoch_files_are_read_or_created() {
        assert_eq!(loaded(Some("5"), Some("4\n"), 4).unwrap(), epochs(5, 4));
        assert_eq!(loaded(None, None, 0).unwrap(), epochs(0, 0));
        assert_eq!(loaded(None, None, 3).unwrap(), epochs(3, 3));
        assert_eq!(loaded(None, Some("4"), 3).unwrap(), epochs(4, 4));
    }

    #[test]
    fn epochs_that_lag_behind_are_raised() {
        assert_eq!(loaded(Some("5"), Some("3"), 4).unwrap(), epochs(5, 4));
        assert_eq!(loaded(Some("2"), Some("4"), 4).unwrap(), epochs(4, 4));
        assert_eq!(loaded(Some("2"), Some("1"), 6).unwrap(), epochs(6, 6));
    }

    #[test]
    fn invalid_epoch_file_is_damage_and_can_be_replaced() {
        for text in ["", "\n", "x", "-1", "1 2", "2147483647", "99999999999999999999"] {
            let files = EpochFiles::read(&disk(Some(text), None), Path::new("/")).unwrap();
            let error = files.damage.unwrap().to_string();
            assert!(error.starts_with("/acceptedEpoch holds"), "{error}");
            assert_eq!(loaded(Some(text), Some("4"), 3).unwrap(), epochs(4, 4));
            assert_eq!(loaded(None, Some(text), 3).unwrap(), epochs(3, 3));
        }
    }

    #[test]
    fn epochs_never_decrease() {
        check_change(epochs(3, 2), epochs(4, 4)).unwrap();
        for new in [epochs(2, 2), epochs(3, 1), epochs(3, 4)] {
            assert!(check_change(epochs(3, 2), new).is_err());
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..30)) {
            let disk = SimDisk::new(1);
            disk.put(Path::new("/currentEpoch"), &bytes);
            let _ = EpochFiles::read(&disk, Path::new("/"));
        }
    }
}
