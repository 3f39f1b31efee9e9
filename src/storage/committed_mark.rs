//! The file `quorate-committed`: a txn that is known to be committed.
//!
//! Invariants:
//! * it is never synced: an earlier mark is still true, and a missing or invalid one only costs a start memory and time;
//! * a history that replaces this one continues in a later epoch, so the mark says nothing false about it.
//!
//! See also: what a start does with it (`log_window`).

use std::path::Path;

use super::disk::Disk;
use super::snapshot::Snapshots;
use super::synced_mark::{encode, read_mark};
use quorate_base::Zxid;

const FILE: &str = "quorate-committed";

impl Snapshots {
    /// Records that the log is committed up to `zxid`, if the disk takes the write.
    pub fn mark_committed(&self, zxid: Zxid) {
        let path = self.dir.join(FILE);
        let file = self.disk.open(&path).or_else(|_| self.disk.create(&path));
        drop(file.and_then(|mut file| file.write_at(0, &encode(zxid))));
    }
}

/// Returns the marked txn; -1 without a valid mark.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Zxid {
    read_mark(disk, &dir.join(FILE)).unwrap_or(Zxid::NONE)
}
