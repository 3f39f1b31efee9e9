//! The state of a disk: whether it has everything that its server has acknowledged, and which history.
//!
//! See also: the transitions (`docs/internals/disks.md`), the proof (`quorate-storage`), the vote (`quorate-zab`).

use std::fmt;

use crate::{Ancestors, DroppedZxids, Epoch, Lineage, LineageId, ServerId, Zxid};

/// Whether a disk has every txn that its server has acknowledged, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DiskCondition {
    /// It has. Only such a disk has a vote.
    #[default]
    Complete,
    /// It has no data, and may replace a disk that had. Never stored.
    Empty,
    /// Its log was declared temporary, and is gone.
    LogLost,
    /// It has the backup that an ensemble begins with, but another disk may have later writes.
    Restored,
    /// Its files are intact, but may lack txns: a leader is filling it, or its log was cut.
    Incomplete,
    /// Files are missing or unreadable.
    Damaged,
    /// Its tree contradicts the digest in a txn.
    WrongTree,
    /// The ensemble of this leader does not continue its history. While `epoch` is below the current epoch of the disk,
    /// the server cannot join.
    Foreign { leader: ServerId, epoch: Epoch },
}

/// The stored state of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DiskState {
    pub condition: DiskCondition,
    /// `None` if no Quorate leader has named the history.
    pub lineage: Option<Lineage>,
    pub ancestors: Ancestors,
    pub dropped: DroppedZxids,
    /// The zxid after which every leader of this history, up to the current epoch, is known to have run Quorate.
    pub quorate_after: Option<Zxid>,
    /// The txn after which a member's disk has continued this history as a standalone server. In the rest of that epoch,
    /// other disks may have other txns under the same zxids.
    pub standalone_after: Option<Zxid>,
}

/// A disk, as other servers compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSummary {
    pub condition: DiskCondition,
    /// Its current epoch.
    pub epoch: Epoch,
    /// The last txn that it has, or is known to have had; 0 for none.
    pub last: Zxid,
    /// `None` if its history has no id, or that is not reported.
    pub history: Option<LineageId>,
}

/// What happens to the files of a history that a snapshot replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldFiles {
    /// They are deleted: the new history continues them.
    Deleted,
    /// They stay for the tools of the past until a purge: the new history continues them.
    Archived {
        /// The id of the new history.
        history: LineageId,
        /// Their last txn that is known to be committed.
        committed: Zxid,
    },
    /// They become `superseded-N.*`, of which only a few copies stay: the new history may continue them.
    Superseded,
    /// They become `replaced-N.*`: the new history does not continue them.
    Replaced,
    /// They move to `damaged-N`.
    Damaged,
}

impl DiskCondition {
    pub fn is_complete(self) -> bool {
        self == DiskCondition::Complete
    }

    /// Returns the name in reports and files.
    pub fn name(self) -> &'static str {
        match self {
            DiskCondition::Complete => "Whole",
            DiskCondition::Empty => "Empty",
            DiskCondition::LogLost => "LogLost",
            DiskCondition::Restored => "Restored",
            DiskCondition::Incomplete => "Incomplete",
            DiskCondition::Damaged => "Damaged",
            DiskCondition::WrongTree => "WrongTree",
            DiskCondition::Foreign { .. } => "Foreign",
        }
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<DiskCondition> {
        use DiskCondition::{Complete, Damaged, Empty, Foreign, Incomplete, LogLost, Restored, WrongTree};
        if let ["Foreign", leader, epoch] = text.split(' ').collect::<Vec<_>>()[..] {
            return Some(Foreign {
                leader: ServerId(leader.parse().ok()?),
                epoch: Epoch(epoch.parse().ok()?),
            });
        }
        let plain = [Complete, Empty, LogLost, Restored, Incomplete, Damaged, WrongTree];
        plain.into_iter().find(|condition| condition.name() == text)
    }
}

impl fmt::Display for DiskCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        if let DiskCondition::Foreign { leader, epoch } = self {
            write!(f, " {leader} {epoch}")?;
        }
        Ok(())
    }
}

impl DiskState {
    /// Creates the state of a disk whose history has no recorded ancestors.
    pub fn new(condition: DiskCondition, lineage: Option<Lineage>) -> DiskState {
        DiskState { condition, lineage, ..DiskState::default() }
    }
}

impl DiskSummary {
    /// Returns whether both histories have an id, and the ids differ.
    pub fn has_other_lineage(&self, other: &DiskSummary) -> bool {
        self.history.zip(other.history).is_some_and(|(own, other)| own != other)
    }

    /// Returns the order of histories, as in an election. A disk that is not complete may lack the initial history of its
    /// current epoch, so only its txns count.
    pub fn rank(&self) -> (Epoch, Zxid) {
        (if self.condition.is_complete() { self.epoch } else { self.last.epoch() }, self.last)
    }
}

impl fmt::Display for DiskSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let condition = if self.condition.is_complete() { "Complete" } else { self.condition.name() };
        write!(f, "{condition} up to {} in epoch {}", self.last, self.epoch)
    }
}
