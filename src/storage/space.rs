//! Space on the volumes: decides which snapshots and logs to give up, and deletes them.
//!
//! In: an inventory of files and volumes, and a goal. Out: deleted files, and what the server should do next.
//!
//! Invariants:
//! * one pure function decides (`plan`), and one executor deletes (`executor`);
//! * a snapshot that this process has verified, and all of the log after it, stay;
//! * only snapshots, logs and the archive are in the inventory, so neither others' files nor data that was set aside go.
//!
//! See also: the rules (`docs/internals/space.md`), when a round runs (`server`), truncation and replacement (`rewrite`).

pub(crate) mod executor;
pub(crate) mod inventory;
mod plan;
pub(crate) mod read_back;
mod retention;
pub(crate) mod room;

use std::path::PathBuf;

use self::inventory::Volumes;
use crate::free_space::VolumeSpace;
use quorate_base::{LogState, PurgeScope};

/// The least amount of txns that is worth a snapshot, and the least space that is worth keeping free.
const MARGIN_BYTES: u64 = 1 << 20;

/// The history that a purge keeps beyond the newest snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The tree of this time, in ms since 1970, can still be built afterwards, unless that takes too much space.
    pub since_ms: i64,
    /// Maximum size of the files that are kept only for that.
    pub bytes_max: u64,
    /// Whether an administrator has chosen another time. The default history is kept only while the volumes have room to spare.
    pub is_custom: bool,
}

/// The settings and the state of a running server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Housekeeping {
    pub is_purging: bool,
    /// The number of valid snapshots to keep; at least 3 count.
    pub snapshots_kept: usize,
    pub history: Option<Retention>,
    /// Whether the interval of the purge is over.
    pub is_purge_due: bool,
    /// Whether writes are refused for want of space.
    pub is_refusing: bool,
    pub state: LogState,
}

/// The kinds of files that a server gives up when space is short, in that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sacrifice {
    /// A damaged snapshot whose txns are in a verified one, or in the log after that.
    Damaged,
    Archive,
    /// The files that the settings do not keep.
    Expired,
    /// The oldest of those that they keep: the history, then the older snapshots, then what a reader needs.
    Retained,
    /// All but the newest valid snapshot and the log after it.
    AllButNewest,
}

/// Files that go together, in the order of their removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub sacrifice: Sacrifice,
    pub files: Vec<PathBuf>,
    /// The verified snapshot that makes them unnecessary; `None` for the archive.
    base: Option<PathBuf>,
}

/// What lets refused writes resume, once nothing more can be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// A snapshot at the end of the log, for which there is room only in the reserve.
    SnapshotIntoReserve,
    /// This many bytes from the administrator.
    MoreSpace(u64),
}

/// The result of a plan.
#[derive(Debug)]
pub struct Purged {
    pub removals: Vec<Removal>,
    pub remedy: Option<Remedy>,
    /// The volumes after the removals, by the sizes of the files: a file system may free their space later.
    pub volumes: Volumes,
    /// The size of the snapshots and logs that stay.
    pub used_bytes: u64,
    /// How much can be written before a purge is early; 0 if space is short already.
    pub spare_bytes: u64,
}

impl Housekeeping {
    fn scope(&self) -> PurgeScope {
        if self.is_purging { self.state.scope } else { PurgeScope::Archive }
    }

    /// Returns whether the log has outgrown a sixteenth of its usable space, and also the tree, unless there is no room
    /// for that. Only a snapshot lets the log go.
    pub fn is_snapshot_due(&self, volumes: Volumes) -> bool {
        let usable_bytes = volumes.log.usable_bytes();
        let limit = self.state.tree_bytes.clamp(usable_bytes / 16, usable_bytes / 3);
        self.scope() == PurgeScope::Redundant
            && !self.is_refusing
            && self.state.log_bytes >= limit.max(MARGIN_BYTES)
    }
}

impl Purged {
    fn into_files(self) -> Vec<PathBuf> {
        self.removals.into_iter().flat_map(|removal| removal.files).collect()
    }
}

/// The usable space that an archive leaves, for the small files and the first txns.
fn headroom(volume: VolumeSpace) -> u64 {
    volume.reserve_bytes.max(MARGIN_BYTES)
}

#[cfg(test)]
mod tests;
