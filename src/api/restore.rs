//! The order to replace the data of an ensemble on Kubernetes, and the backup that is copied to its disks for that.
//!
//! Invariants:
//! * each order ends an ensemble id, and applies only to disks that still have such an id. So a disk obeys it once;
//! * only the last order counts, so a disk that has missed several never takes an outdated step.
//!
//! See also: the safety argument (the operator's `plan::restore`), the steps on a disk (the server's `ordered_restore`).

use std::fmt;

use quorate_base::Epoch;
use serde::{Deserialize, Serialize};

use crate::recovery::RecoveryOrder;

/// The directory in `dataDir` with the staged backups. Each is the only file in a directory that is named after its checksum.
pub const STAGE_DIR: &str = "quorate-restore";

/// An order to replace the data, as an annotation and as a line in the file of retired disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOrder {
    /// The id of the ensemble until this order.
    pub ensemble_id: String,
    pub action: RestoreAction,
    /// Incarnations of the disks that take the action. All others set their data aside, and get that of the leader.
    pub disks: Vec<String>,
    /// The next leader's epoch is above this one.
    pub epoch: Epoch,
}

/// The data that an order gives to a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreAction {
    /// The staged backup with this SHA-256. Unless it `replaces_data`, all disks were empty, and there is nothing to undo.
    Restore { checksum: String, replaces_data: bool },
    /// The data from before the restore that began this epoch.
    Undo { since: Epoch },
}

/// What the orders mean for one disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOrder {
    /// It takes the action of this order.
    Apply(RestoreOrder),
    /// It sets its data aside.
    Retire,
}

/// A backup that was loaded without an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VerifiedBackup {
    /// Its path or URL.
    pub source: String,
    /// The path of its content in the pod that has loaded it.
    pub file: String,
    /// SHA-256 of that file.
    pub checksum: String,
    /// The free space that a disk needs for the file and the restored tree.
    pub needed_bytes: u64,
    /// The epoch of its last txn.
    pub epoch: u32,
    /// What it holds, in words.
    pub contents: String,
}

impl RestoreOrder {
    /// Parses a line; `None` if it is no such order.
    pub fn parse(line: &str) -> Option<RestoreOrder> {
        let [ensemble, action, disks, epoch] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let parse_epoch = |text: &str| text.parse().ok().map(Epoch).filter(|epoch| *epoch < Epoch::MAX);
        let action = match action.split_once('=')? {
            (verb @ ("restore" | "replace"), checksum) if is_checksum(checksum) => {
                RestoreAction::Restore { checksum: checksum.to_owned(), replaces_data: verb == "replace" }
            }
            ("undo", since) => RestoreAction::Undo { since: parse_epoch(since)? },
            _ => return None,
        };
        Some(RestoreOrder {
            ensemble_id: ensemble.strip_prefix("ensemble=")?.to_owned(),
            action,
            disks: disks.strip_prefix("disks=")?.split(',').map(str::to_owned).collect(),
            epoch: parse_epoch(epoch.strip_prefix("epoch=")?)?,
        })
    }

    /// Returns whether this is a restore that has set data aside.
    pub fn can_be_undone(&self) -> bool {
        matches!(self.action, RestoreAction::Restore { replaces_data: true, .. })
    }

    /// Returns the last order among the lines of retired disks; `None` if there is none, or a recovery came after it.
    pub fn last<'a>(lines: impl DoubleEndedIterator<Item = &'a str>) -> Option<RestoreOrder> {
        let mut since_recovery = lines.rev().take_while(|line| RecoveryOrder::parse(line).is_none());
        since_recovery.find_map(RestoreOrder::parse)
    }
}

impl DiskOrder {
    /// Returns what the lines of retired disks mean for a disk with this ensemble id and incarnation. `None` if no order has
    /// ended that id, or only recoveries follow.
    pub fn find(lines: &str, ensemble_id: &str, incarnation: &str) -> Option<DiskOrder> {
        let ends_id = |line: &str| {
            RestoreOrder::parse(line).is_some_and(|order| order.ensemble_id == ensemble_id)
                || RecoveryOrder::parse(line).is_some_and(|order| order.ensemble_id == ensemble_id)
        };
        let missed: Vec<&str> = lines.lines().skip_while(|line| !ends_id(line)).collect();
        missed.iter().find_map(|line| RestoreOrder::parse(line))?;

        let last = RestoreOrder::last(missed.into_iter());
        let own = last.filter(|order| order.disks.iter().any(|disk| disk == incarnation));
        Some(own.map_or(DiskOrder::Retire, DiskOrder::Apply))
    }
}

/// Returns whether a text is hexadecimal, and so can be the name of a directory.
pub fn is_checksum(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl fmt::Display for RestoreOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ensemble={} ", self.ensemble_id)?;
        match &self.action {
            RestoreAction::Restore { checksum, replaces_data: false } => write!(f, "restore={checksum}")?,
            RestoreAction::Restore { checksum, replaces_data: true } => write!(f, "replace={checksum}")?,
            RestoreAction::Undo { since } => write!(f, "undo={since}")?,
        }
        write!(f, " disks={} epoch={}", self.disks.join(","), self.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESTORE: &str = "ensemble=x restore=ab disks=one,two epoch=1000";
    const UNDO: &str = "ensemble=y undo=1000 disks=one epoch=2000";

    #[test]
    fn order_round_trips_and_is_no_recovery() {
        for line in [RESTORE, UNDO] {
            assert_eq!(RestoreOrder::parse(line).unwrap().to_string(), line);
            assert_eq!(RecoveryOrder::parse(line), None);
        }
        assert_eq!(RestoreOrder::parse(&RESTORE.replace("ab", "../ab")), None);
    }

    #[test]
    fn disk_obeys_only_the_last_of_the_orders_that_it_has_missed() {
        let apply = |line| Some(DiskOrder::Apply(RestoreOrder::parse(line).unwrap()));
        let (earlier, later) = ("ensemble=w keep=one epoch=500", "ensemble=y keep=two epoch=2000");
        for (lines, id, disk, expected) in [
            (&[RESTORE][..], "x", "one", apply(RESTORE)),
            (&[RESTORE], "x", "three", Some(DiskOrder::Retire)),
            (&[RESTORE], "y", "one", None),
            (&[RESTORE, "id=4", UNDO], "x", "one", apply(UNDO)),
            (&[RESTORE, UNDO], "x", "two", Some(DiskOrder::Retire)),
            (&[RESTORE, later], "x", "one", Some(DiskOrder::Retire)),
            (&[RESTORE, later], "y", "two", None),
            (&[earlier, RESTORE], "w", "three", Some(DiskOrder::Retire)),
        ] {
            assert_eq!(DiskOrder::find(&lines.join("\n"), id, disk), expected, "{lines:?} {id} {disk}");
        }
    }
}
