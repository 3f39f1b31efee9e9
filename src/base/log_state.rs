//! What a server knows about its log and its tree, and its files do not show.
//!
//! See also: what follows from it for the files (`quorate_storage::space`).

use crate::Zxid;

/// The files that a purge may remove. Each scope includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PurgeScope {
    /// Only the archive: purging is off, or the other files are about to be set aside.
    #[default]
    Archive,
    /// The files that the settings do not keep. The others may be all that a recovery has.
    Expired,
    /// Every file that a verified snapshot and the log after it make unnecessary.
    Redundant,
}

/// Whether a server deletes old snapshots and logs by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoPurge {
    On,
    Off,
}

/// Returns what to do about a full disk. Without the automatic purge, a larger volume would only fill up again.
pub fn full_disk_remedy(purge: AutoPurge) -> &'static str {
    match purge {
        AutoPurge::On => "enlarge the volume, or move other files off it",
        AutoPurge::Off => {
            "no old snapshot or log is ever deleted, so set autopurge.purgeInterval=1 and reload, or run `quorate purge`; \
             or else enlarge the volume, or move other files off it"
        }
    }
}

/// What a server must know to keep its files within their volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last txn in the tree.
    pub applied: Zxid,
    /// Whether that is the last one in the log, too.
    pub is_log_applied: bool,
    /// The size of the txns since the last snapshot began.
    pub log_bytes: u64,
    /// The size that an uncompressed snapshot would have.
    pub tree_bytes: u64,
    pub is_snapshot_running: bool,
    /// The number of snapshots that have ended since the start.
    pub snapshot_count: u64,
    /// The txn after which a learner may need the log. A download of the past needs all of it, which is -1.
    pub needed_after: Option<Zxid>,
    /// What the state of the disk allows, if purging is on.
    pub scope: PurgeScope,
}
