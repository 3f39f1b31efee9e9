//! The file `quorate-committed`: the last txn that is known to be applied, and therefore committed.
//!
//! Invariants:
//! * the mark never exceeds the durable log;
//! * it is never synced: an earlier mark is still true, and a missing or invalid one is no evidence;
//! * it is removed durably before the history gets shorter than it.
//!
//! See also: what a start does with it (`log_window`), what it protects (`docs/internals/disks.md`).

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use crate::disk::{Disk, DiskFile, remove_file};
use crate::error::Error;
use crate::snapshot::Snapshots;
use crate::state::synced_mark::{encode, read_mark};
use quorate_base::Zxid;

pub(crate) const FILE: &str = "quorate-committed";

/// The mark of a running server.
#[derive(Debug)]
pub(crate) struct CommittedMark {
    snapshots: Snapshots,
    /// `None` until the first mark is written.
    file: Option<Box<dyn DiskFile>>,
    written: Zxid,
}

impl Snapshots {
    /// Notes that the txns up to `zxid` are applied, without waiting for the disk. The store writes the mark later.
    pub fn mark_committed(&self, zxid: Zxid) {
        self.last_applied.store(zxid.0, Ordering::Relaxed);
    }
}

impl CommittedMark {
    pub(crate) fn new(snapshots: Snapshots) -> CommittedMark {
        CommittedMark { snapshots, file: None, written: Zxid::ZERO }
    }

    /// Marks the last applied txn, as far as the log is `durable`. A failed write leaves the earlier mark, or an invalid one.
    pub(crate) fn raise(&mut self, durable: Zxid) {
        let zxid = Zxid(self.snapshots.last_applied.load(Ordering::Relaxed)).min(durable);
        if zxid <= self.written {
            return;
        }

        if self.file.is_none() {
            let (disk, path) = (&self.snapshots.disk, self.path());
            self.file = disk.open(&path).or_else(|_| disk.create(&path)).ok();
        }
        if self.file.as_mut().is_some_and(|file| file.write_at(0, &encode(zxid)).is_ok()) {
            self.written = zxid;
        }
    }

    /// Prepares for a history that ends with `zxid`, whose next txns the old mark must not cover.
    pub(crate) fn begin_rewrite(&mut self, zxid: Zxid) -> Result<(), Error> {
        let Snapshots { disk, dir, last_applied, .. } = &self.snapshots;
        last_applied.fetch_min(zxid.0, Ordering::Relaxed);
        if load(&**disk, dir) <= zxid {
            return Ok(());
        }
        (self.file, self.written) = (None, Zxid::ZERO);
        remove_file(&**disk, &self.path())
    }

    fn path(&self) -> PathBuf {
        self.snapshots.dir.join(FILE)
    }
}

/// Returns the marked txn; -1 without a valid mark.
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Zxid {
    read_mark(disk, &dir.join(FILE)).unwrap_or(Zxid::NONE)
}
