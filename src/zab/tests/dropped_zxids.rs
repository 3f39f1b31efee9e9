//! The dropped zxids of a learner: whose ranges it keeps, when they count, and what they mean for its files.
//!
//! See also: the clients (`tests/it/dropped_zxids.rs`), ordinary faults (`tests/sim`).

use super::lineages::{disk_of_lineage_1, lineage};
use super::solo::{Solo, new_leader, zxid};
use super::*;
use crate::codec::packet::QuorateExtension;
use quorate_base::{DiskCondition, DroppedZxids, OldFiles};

fn ranges(text: &str) -> DroppedZxids {
    DroppedZxids::parse(text).expect("the ranges are valid")
}

fn leader_with(dropped: &str) -> Option<Box<QuorateExtension>> {
    let (lineage, dropped) = (Some(lineage(1, Origin::Empty)), ranges(dropped));
    Some(Box::new(QuorateExtension { lineage, dropped, ..QuorateExtension::default() }))
}

#[test]
fn range_of_a_failed_candidate_never_counts_and_is_replaced_before_any_txn() {
    // The second leader runs Apache ZooKeeper.
    for (mark, expected) in [(leader_with("5-9"), "5-9"), (None, "")] {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.state.dropped = ranges("100000002-200000000");
        let members = ensemble(&[1, 2, 3], &[]);
        let mut solo = Solo::on_disk(members.clone(), disk);
        assert!(!solo.zab.has_dropped(zxid(3)), "a read-only server would end a healthy session");

        solo.follow(mark);
        solo.hear(Packet::Diff(zxid(2), None));
        assert_eq!(solo.state.dropped, ranges(expected));

        for packet in [new_leader(&members), Packet::UpToDate, Packet::Ping(zxid(2))] {
            solo.hear(packet);
        }
        assert!(solo.zab.status().is_serving() && !solo.zab.has_dropped(zxid(3)));
        assert_eq!(solo.zab.has_dropped(Zxid(7)), !expected.is_empty());
    }
}

#[test]
fn later_snapshot_sets_the_files_aside_only_if_a_dropped_txn_was_applied() {
    for (applied, dropped_txn) in [(zxid(1), None), (zxid(2), Some(zxid(2)))] {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.last_applied = applied;
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
        solo.follow(leader_with("100000001-200000000"));
        solo.hear(Packet::Snap { zxid: Zxid::new(Epoch(2), 9), body: Bytes::new() });

        assert_eq!(solo.old_files == [OldFiles::Replaced], dropped_txn.is_some(), "{:?}", solo.old_files);
        assert_eq!(solo.zab.inspect().dropped_txn, dropped_txn);
        assert_eq!(solo.state.dropped, ranges("100000001-200000000"));
    }
}
