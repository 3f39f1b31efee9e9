//! The recovery of an ensemble without a quorum of complete disks: whether it may start by itself, and its epoch.
//!
//! Invariants:
//! * a recovery starts by itself only if every acknowledged txn that any disk is known to have had is on the winner's.
//!
//! See also: collecting the reports (`quorate-zab`), an administrator's recovery (`tools::recovery`).

use std::collections::{BTreeMap, BTreeSet};

use crate::{DiskCondition, DiskSummary, Epoch, ServerId, Zxid};

/// Distance from the highest known epoch to that of a recovered disk. Lost members may have had further elections.
const EPOCHS_APART: u32 = 1_000;

/// What the disks of all voters, and those of some observers, allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The disk of this voter continues.
    Continue(ServerId),
    /// Only an administrator may decide, since no voter's disk may win, or another disk has reached later txns.
    NeedsCommand,
    NoData,
}

/// Returns the epoch in which a disk continues, if `highest` is the highest one that any member is known to have had.
pub fn next_epoch(highest: Epoch) -> Epoch {
    Epoch(highest.0.saturating_add(EPOCHS_APART))
}

/// Returns the voter with the best of the disks that may win a recovery; `None` if there is no such disk.
pub fn best_voter(disks: &BTreeMap<ServerId, DiskSummary>, voters: &BTreeSet<ServerId>) -> Option<ServerId> {
    let may_win = |disk: &DiskSummary| match disk.condition {
        // A disk that has never been in an epoch may be that of a new ensemble, and then proves nothing about this one.
        DiskCondition::Complete => disk.last > Zxid::ZERO || disk.epoch > Epoch(0),
        DiskCondition::LogLost | DiskCondition::Restored => true,
        // No other voter could have the txns that an administrator has cut.
        DiskCondition::Incomplete => voters.len() == 1,
        DiskCondition::Empty
        | DiskCondition::Damaged
        | DiskCondition::WrongTree
        | DiskCondition::Foreign { .. } => false,
    };
    let candidates = disks.iter().filter(|(id, disk)| voters.contains(id) && may_win(disk));
    candidates.max_by_key(|(id, disk)| (disk.rank(), **id)).map(|(id, _)| *id)
}

/// Decides about a recovery, once every voter has reported its disk.
pub fn assess(disks: &BTreeMap<ServerId, DiskSummary>, voters: &BTreeSet<ServerId>) -> Verdict {
    let winner = best_voter(disks, voters);
    let is_later = |disk: &DiskSummary| match winner.map(|winner| disks[&winner]) {
        // The txns of another lineage are no reason to wait: its files are set aside.
        Some(best)
            if matches!(disk.condition, DiskCondition::Foreign { .. }) && disk.has_other_lineage(&best) =>
        {
            false
        }
        // The start of an epoch is not a txn, and a later epoch has voided the uncommitted txns of earlier ones.
        Some(best) => disk.last > best.last && disk.last.counter() > 0 && disk.rank() > best.rank(),
        None => disk.last > Zxid::ZERO,
    };

    if disks.values().any(is_later) {
        return Verdict::NeedsCommand;
    }
    winner.map_or(Verdict::NoData, Verdict::Continue)
}

/// Returns the disk that an administrator should keep. Each summary ends with the last txn that is usable, which on a
/// damaged disk may be far from the last one that it had.
pub fn best_remains(disks: &BTreeMap<ServerId, DiskSummary>) -> Option<ServerId> {
    let complete = || disks.values().filter(|disk| disk.condition.is_complete() && disk.last > Zxid::ZERO);

    // A wrong tree or another lineage is the last resort: any complete disk with data is better.
    let is_candidate = |disk: &DiskSummary| match disk.condition {
        DiskCondition::WrongTree => complete().next().is_none(),
        // A complete disk of the same history is no better if it has never followed the leader that has left this one out.
        DiskCondition::Foreign { epoch, .. } => {
            let is_peer = |other: &DiskSummary| {
                other.history.is_some() && other.history == disk.history && other.epoch < epoch
            };
            disk.last > Zxid::ZERO && complete().all(is_peer)
        }
        DiskCondition::Damaged => true,
        DiskCondition::Complete
        | DiskCondition::Empty
        | DiskCondition::LogLost
        | DiskCondition::Restored
        | DiskCondition::Incomplete => disk.last > Zxid::ZERO,
    };

    let candidates = disks.iter().filter(|(_, disk)| is_candidate(disk));
    candidates.max_by_key(|(id, disk)| (disk.rank(), disk.condition.is_complete(), **id)).map(|(id, _)| *id)
}

/// Lists the disks for a message.
pub fn describe(disks: &BTreeMap<ServerId, DiskSummary>) -> String {
    disks.iter().map(|(id, disk)| format!("server {id}: {disk}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LineageId;
    use DiskCondition::{Complete, Damaged, Empty, Foreign, Incomplete, LogLost, WrongTree};

    /// Assesses the disks of servers 1, 2, …, with their last txns in epoch 1. The first three are voters.
    fn verdict(disks: &[(DiskCondition, u32)]) -> Verdict {
        let summary = |(condition, counter): &(DiskCondition, u32)| {
            let last = if *counter == 0 { Zxid::ZERO } else { Zxid::new(Epoch(1), *counter) };
            DiskSummary { condition: *condition, epoch: last.epoch(), last, history: None }
        };
        let disks: BTreeMap<ServerId, DiskSummary> =
            (1..).map(ServerId).zip(disks.iter().map(summary)).collect();
        assess(&disks, &disks.keys().copied().take(3).collect())
    }

    #[test]
    fn recovery_starts_by_itself_only_with_a_complete_or_temporary_winner() {
        assert_eq!(verdict(&[(Complete, 9), (Empty, 0), (Damaged, 9)]), Verdict::Continue(ServerId(1)));
        assert_eq!(verdict(&[(LogLost, 4), (LogLost, 7), (Empty, 0)]), Verdict::Continue(ServerId(2)));
        assert_eq!(verdict(&[(Incomplete, 4)]), Verdict::Continue(ServerId(1)));
        assert_eq!(verdict(&[(Damaged, 9), (WrongTree, 8), (Incomplete, 3)]), Verdict::NeedsCommand);
        assert_eq!(verdict(&[(Complete, 0), (Empty, 0), (Empty, 0)]), Verdict::NoData);
    }

    #[test]
    fn later_txns_on_any_disk_of_the_same_history_need_manual_recovery() {
        assert_eq!(verdict(&[(Complete, 5), (Empty, 0), (Damaged, 6)]), Verdict::NeedsCommand);
        assert_eq!(verdict(&[(Complete, 5), (Empty, 0), (Empty, 0), (Complete, 6)]), Verdict::NeedsCommand);
    }

    #[test]
    fn foreign_disk_is_passed_over_only_with_another_history_id() {
        let disk = |condition, counter, id: Option<u64>| DiskSummary {
            condition,
            epoch: Epoch(1),
            last: Zxid::new(Epoch(1), counter),
            history: id.map(LineageId),
        };
        let (one, two) = (ServerId(1), ServerId(2));
        for (id, left_out_in, expected, kept) in [
            (Some(8), 1_001, Verdict::Continue(one), one),
            (Some(7), 1_001, Verdict::NeedsCommand, two),
            (Some(7), 1, Verdict::NeedsCommand, one),
            (None, 1_001, Verdict::NeedsCommand, one),
        ] {
            let foreign = Foreign { leader: one, epoch: Epoch(left_out_in) };
            let disks = BTreeMap::from([(one, disk(Complete, 5, Some(7))), (two, disk(foreign, 6, id))]);
            assert_eq!((assess(&disks, &[one, two].into()), best_remains(&disks)), (expected, Some(kept)));
        }
    }
}
