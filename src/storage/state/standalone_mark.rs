//! The file `quorate-standalone`: a member's disk has txns from a time in which it ran as a standalone server.
//!
//! Those txns have the ensemble's lineage and zxids, so nothing else tells them from the ensemble's own. The mark keeps a
//! leader's snapshot from deleting them, or from archiving them as the ensemble's past.
//!
//! Invariants:
//! * the mark is durable before the first such txn is written;
//! * it goes when a member continues the log, or has set it aside. It never changes a vote.

use std::path::PathBuf;

use tracing::error;

use crate::disk::{Disk, exists, remove_file, replace_file};
use crate::error::Error;
use crate::layout::Layout;
use quorate_base::OldFiles;

const FILE: &str = "quorate-standalone";

/// What the next write of txns does with the mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StandaloneMark {
    #[default]
    Keep,
    /// The server is standalone, on a member's disk.
    Create,
    /// The server is a member again, and has found the mark.
    Remove,
}

impl StandaloneMark {
    pub(crate) fn of_member(disk: &dyn Disk, layout: &Layout) -> Result<StandaloneMark, Error> {
        Ok(if exists(disk, &path(layout))? { StandaloneMark::Remove } else { StandaloneMark::Keep })
    }

    /// Creates or removes the file, if that is due.
    #[inline]
    pub(crate) fn update(&mut self, disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
        match std::mem::take(self) {
            StandaloneMark::Keep => Ok(()),
            StandaloneMark::Create => {
                let path = path(layout);
                replace_file(disk, &path, b"").map_err(Error::io("write", &path))
            }
            StandaloneMark::Remove => remove_file(disk, &path(layout)),
        }
    }

    /// Returns what happens to the files that a leader's snapshot replaces; `old` is what their lineage suggests.
    pub(crate) fn old_files(self, old: OldFiles) -> OldFiles {
        match old {
            OldFiles::Deleted | OldFiles::Archived { .. } | OldFiles::Superseded
                if self == StandaloneMark::Remove =>
            {
                error!(
                    "the leader's data may lack txns that this server has applied while it ran standalone: its files \
                     are set aside as replaced-N.*; check them for lost writes with `quorate log dump`"
                );
                OldFiles::Replaced
            }
            OldFiles::Deleted
            | OldFiles::Archived { .. }
            | OldFiles::Superseded
            | OldFiles::Replaced
            | OldFiles::Damaged => old,
        }
    }
}

fn path(layout: &Layout) -> PathBuf {
    layout.snapshots().join(FILE)
}
