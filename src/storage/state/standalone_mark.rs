//! The file `quorate-standalone`: a member's disk has txns from a time in which it ran as a standalone server.
//!
//! Those txns have the ensemble's lineage and zxids, so nothing else tells them from the ensemble's own. The mark keeps a
//! leader's snapshot from deleting them, or from archiving them as the ensemble's past. It has the txn before them in
//! hex, so that this server can warn the others if it wins.
//!
//! Invariants:
//! * no server creates the mark: releases up to 0.6.0 have left it;
//! * it goes when a member continues the log, or has set it aside. It never changes a vote.

use std::path::PathBuf;

use tracing::error;

use crate::disk::{Disk, exists, read_file, remove_file, replace_file};
use crate::error::Error;
use crate::layout::{Layout, zxid_in_name};
use quorate_base::{OldFiles, Zxid};

const FILE: &str = "quorate-standalone";

/// What the next write of txns does with the mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StandaloneMark {
    #[default]
    Keep,
    /// The server is a member again, and has found the mark.
    Remove,
}

impl StandaloneMark {
    pub(crate) fn of_member(disk: &dyn Disk, layout: &Layout) -> Result<StandaloneMark, Error> {
        Ok(if is_marked(disk, layout)? { StandaloneMark::Remove } else { StandaloneMark::Keep })
    }

    /// Removes the file, if that is due.
    #[inline]
    pub(crate) fn update(&mut self, disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
        match std::mem::take(self) {
            StandaloneMark::Keep => Ok(()),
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

/// Returns whether a member's disk has run standalone, and no member has continued its log since.
pub(crate) fn is_marked(disk: &dyn Disk, layout: &Layout) -> Result<bool, Error> {
    exists(disk, &path(layout))
}

/// Returns the txn before the standalone ones of a log that ends with `last`; `None` without the mark.
pub(crate) fn load(disk: &dyn Disk, layout: &Layout, last: Zxid) -> Result<Option<Zxid>, Error> {
    let bytes = match read_file(disk, &path(layout)) {
        Err(error) if error.is_damage() => Some(Vec::new()),
        read => read?,
    };

    // Release 0.4 leaves the file empty. Then any txn of the last epoch may be a standalone one.
    let epoch_start = Zxid::new(last.max(Zxid::ZERO).epoch(), 0);
    Ok(bytes.map(|bytes| zxid_in_name(String::from_utf8_lossy(&bytes).trim(), "").unwrap_or(epoch_start)))
}

/// Ties a mark of release 0.4 to the log that ends with `last`, before a restore begins another history.
pub(crate) fn pin(disk: &dyn Disk, layout: &Layout, last: Zxid) -> Result<(), Error> {
    load(disk, layout, last)?.map_or(Ok(()), |after| store(disk, layout, after))
}

fn store(disk: &dyn Disk, layout: &Layout, after: Zxid) -> Result<(), Error> {
    let (path, text) = (path(layout), format!("{:x}\n", after.0));
    replace_file(disk, &path, text.as_bytes()).map_err(Error::io("write", &path))
}

fn path(layout: &Layout) -> PathBuf {
    layout.snapshots().join(FILE)
}
