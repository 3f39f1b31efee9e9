//! The files `acceptedEpoch` and `currentEpoch`: read, repaired and replaced.
//!
//! Invariants:
//! * each file holds its old number or its new one after a crash, and `acceptedEpoch` is written first;
//! * a file that does not contain a number is damage, except for a standalone server: ZooKeeper reads the epochs of
//!   members only.
//!
//! See also: when an epoch is promised or adopted (`zab`).

use std::path::{Path, PathBuf};

use super::disk::{Disk, read_file, replace_file};
use super::error::Error;
use quorate_base::{Epoch, Epochs, Zxid};

const ACCEPTED: &str = "acceptedEpoch";
const CURRENT: &str = "currentEpoch";

/// Reads both files, and repairs them after an interrupted start or a partial restore. `last` is the end of a history
/// without gaps, which therefore contains the complete initial history of its epoch. An invalid file counts as missing:
/// a member has set it aside before, and a standalone server promises nothing to others.
pub(super) fn load(disk: &dyn Disk, dir: &Path, last: Zxid) -> Result<Epochs, Error> {
    let valid = |name| match read(disk, dir, name) {
        Err(error @ Error::InvalidContent { .. }) => {
            tracing::warn!(%error, "invalid epoch file; using the epoch of the last txn");
            Ok(None)
        }
        read => read,
    };

    let (stored_current, stored_accepted) = (valid(CURRENT)?, valid(ACCEPTED)?);

    // Restore the order that the protocol relies on: epoch of the last txn <= current <= accepted.
    let of_history = last.epoch();
    let mut current = stored_current.unwrap_or(of_history);
    if current < of_history {
        tracing::warn!(%current, last = %last, "currentEpoch is below the last txn's epoch: raising it to that");
        current = of_history;
    }

    let mut accepted = stored_accepted.unwrap_or(current);
    if accepted < current {
        tracing::warn!(%accepted, %current, "acceptedEpoch is below currentEpoch: raising it to that");
        accepted = current;
    }

    // Accepted first, so that a crash in between leaves no current epoch above it.
    write(disk, dir, ACCEPTED, stored_accepted, accepted)?;
    write(disk, dir, CURRENT, stored_current, current)?;
    Ok(Epochs { accepted, current })
}

/// The current and the accepted epoch on disk; `None` for a missing file.
pub(super) fn stored(disk: &dyn Disk, dir: &Path) -> Result<(Option<Epoch>, Option<Epoch>), Error> {
    Ok((read(disk, dir, CURRENT)?, read(disk, dir, ACCEPTED)?))
}

/// Replaces the files whose epoch differs between `previous` and `new`.
pub(super) fn store(disk: &dyn Disk, dir: &Path, previous: Epochs, new: Epochs) -> Result<(), Error> {
    if new.accepted < previous.accepted || new.current < previous.current || new.current > new.accepted {
        let write = format!("epochs {}/{}", new.accepted, new.current);
        let history = format!(
            "has the accepted epoch {} and the current epoch {}",
            previous.accepted, previous.current
        );
        return Err(Error::Conflict { write, history });
    }
    // Accepted first, so that a crash in between leaves no current epoch above it.
    write(disk, dir, ACCEPTED, Some(previous.accepted), new.accepted)?;
    write(disk, dir, CURRENT, Some(previous.current), new.current)
}

/// Temporary files that an interrupted replacement may leave.
pub(super) fn leftovers(dir: &Path) -> [PathBuf; 2] {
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

fn write(disk: &dyn Disk, dir: &Path, name: &str, previous: Option<Epoch>, new: Epoch) -> Result<(), Error> {
    if previous == Some(new) {
        return Ok(());
    }
    let path = dir.join(name);
    replace_file(disk, &path, new.to_string().as_bytes()).map_err(Error::io("replace", &path))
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
        let found = load(&disk, Path::new("/"), Zxid::new(Epoch(last_epoch), 1))?;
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
    fn invalid_epoch_file_is_corruption_and_replaced_when_standalone() {
        for text in ["", "\n", "x", "-1", "1 2", "2147483647", "99999999999999999999"] {
            let error = stored(&disk(Some(text), None), Path::new("/")).unwrap_err().to_string();
            assert!(error.starts_with("/acceptedEpoch holds"), "{error}");
            assert_eq!(loaded(Some(text), Some("4"), 3).unwrap(), epochs(4, 4));
            assert_eq!(loaded(None, Some(text), 3).unwrap(), epochs(3, 3));
        }
    }

    #[test]
    fn epochs_never_decrease() {
        let disk = disk(None, None);
        store(&disk, Path::new("/"), epochs(3, 2), epochs(4, 4)).unwrap();
        for new in [epochs(2, 2), epochs(3, 1), epochs(3, 4)] {
            assert!(store(&disk, Path::new("/"), epochs(3, 2), new).is_err());
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..30)) {
            let disk = SimDisk::new(1);
            disk.put(Path::new("/currentEpoch"), &bytes);
            let _ = load(&disk, Path::new("/"), Zxid::ZERO);
        }
    }
}
