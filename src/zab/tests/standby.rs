//! Standbys: one server and the packets of the ensemble that it follows.
//!
//! In: packets of the source's leader. Out: what the standby sends, and what it adopts.
//!
//! See also: whole standbys with real sockets and clients (`tests/it`), under faults (`tests/sim`).

use super::lineages::{disk_of_lineage_1, lineage, recovered_at};
use super::solo::{LINK, Solo, reconfig, zxid};
use super::*;
use crate::codec::packet::QuorateExtension;
use crate::waiting::{Divergence, Waiting};
use crate::{PROMOTION_PATH, PromotionStep};
use quorate_base::{DiskCondition, OldFiles};

/// Server 100, which follows an ensemble whose members it knows only by their addresses.
fn standby() -> Solo {
    standby_on(Disk::default())
}

fn standby_on(disk: Disk) -> Solo {
    let settings = Settings { id: id(100), source: Some(ensemble(&[-2, -3, -4], &[])), ..settings() };
    Solo::with(settings, ensemble(&[100], &[]), disk)
}

/// Connects to the source's members, of which only `leader` accepts, and returns the id in the first packet.
fn connect(solo: &mut Solo, leader: i64) -> ServerId {
    for _ in 0..1_000 {
        solo.now += 50;
        solo.tell(Input::Tick);
        solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(leader)) });
        if let Some(Packet::LearnerInfo { observer, id, config_version, .. }) = solo.sent.last() {
            assert!(observer, "a follower's acknowledgements would count in the source's quorum");
            assert_eq!(*config_version, Some(Zxid::ZERO));
            return id.expect("an id");
        }
        for refusing in [-2, -3, -4].into_iter().filter(|id| *id != leader) {
            solo.tell(Input::DialFailed(id(refusing)));
        }
    }
    panic!("the leader was not found");
}

/// Lets the standby synchronize, with this membership of the source.
fn synchronize(solo: &mut Solo, source: &EnsembleConfig) {
    solo.hear(Packet::LeaderInfo { epoch: Epoch(1), mark: None });
    solo.hear(Packet::Diff(Zxid::ZERO, None));
    solo.hear(Packet::NewLeader { zxid: zxid(0), config: Some(source.to_string()) });
}

#[test]
fn source_cannot_mistake_a_standby_for_a_member() {
    for leader in [-2, -3, -4] {
        let mut solo = standby();
        assert!(connect(&mut solo, leader).0 > 1 << 32, "no member has such an id");
        synchronize(&mut solo, &ensemble(&[1, 2, 3], &[]));
        solo.hear(Packet::UpToDate);
        let acks = |solo: &Solo| solo.sent.iter().filter(|packet| matches!(packet, Packet::Ack(_))).count();
        let before = acks(&solo);
        let proposal = Proposal { zxid: zxid(1), txn: txn(zxid(1), 1, b"x") };
        solo.hear(Packet::Inform(proposal));
        assert_eq!((solo.delivered.clone(), acks(&solo)), (vec![zxid(1)], before));
        assert_eq!(solo.votes, vec![]);
    }
}

#[test]
fn standby_does_not_adopt_the_source_membership() {
    let mut solo = standby();
    connect(&mut solo, -3);
    synchronize(&mut solo, &ensemble(&[1, 2, 3], &[]));
    solo.hear(Packet::UpToDate);
    solo.hear(Packet::Inform(reconfig(zxid(1)).1));
    assert_eq!(solo.delivered, vec![zxid(1)]);
    assert_eq!(solo.zab.ensemble(), &ensemble(&[-2, -3, -4], &[]));
}

#[test]
fn txns_that_arrive_together_with_a_promotion_are_delivered_only_up_to_it() {
    let mut solo = standby();
    connect(&mut solo, -3);
    synchronize(&mut solo, &ensemble(&[1, 2, 3], &[]));
    solo.hear(Packet::UpToDate);
    let now = Now { mono: Millis(solo.now), wall_ms: 0 };
    solo.zab.promote(now, PromotionStep::Announce("id".to_owned())).unwrap();

    // Only these txns become durable, so no election follows, whose winner would commit its whole log.
    solo.is_disk_hanging = true;
    for (counter, path) in [(1, "/before"), (2, PROMOTION_PATH), (3, "/after")] {
        let mut body = Writer::new();
        body.string(path).string("id");
        let proposal = Proposal { zxid: zxid(counter), txn: txn(zxid(counter), 1, &body.finish()) };
        solo.hear(Packet::Inform(proposal));
    }
    solo.tell(Input::Synced(solo.last_write));
    assert!(!solo.zab.is_following());
    assert_eq!(solo.delivered, [zxid(1), zxid(2)], "the promotion is the last txn of the source");
}

/// Two servers with one id might create the same session id.
#[test]
fn standby_with_the_id_of_a_member_does_not_serve() {
    let mut solo = standby();
    connect(&mut solo, -3);
    solo.dropped.clear();
    synchronize(&mut solo, &ensemble(&[1, 2, 100], &[]));
    assert!(!solo.has_sent(|packet| matches!(packet, Packet::Ack(_))), "{:?}", solo.sent);
    assert_eq!(solo.dropped, [LINK]);
}

#[test]
fn standby_keeps_its_data_if_the_source_does_not_continue_it() {
    let snapshot = |counter| Packet::Snap { zxid: zxid(counter), body: Bytes::new() };
    for (of_source, first, divergence) in [
        (Some(lineage(2, Origin::Empty)), snapshot(9), Divergence::OtherLineage),
        (Some(lineage(2, recovered_at(zxid(1)))), snapshot(9), Divergence::Branched),
        (None, snapshot(1), Divergence::LacksTxns),
        (None, Packet::Trunc(zxid(1), None), Divergence::LacksTxns),
    ] {
        let mut solo = standby_on(disk_of_lineage_1(DiskCondition::Complete));
        let before = solo.state.clone();
        connect(&mut solo, -3);
        let mark = of_source
            .map(|_| Box::new(QuorateExtension { lineage: of_source, ..QuorateExtension::default() }));
        solo.hear(Packet::LeaderInfo { epoch: Epoch(2), mark });
        solo.hear(first);

        assert_eq!(solo.zab.inspect().waiting, Some(Waiting::Diverged { divergence, last: zxid(2) }));
        assert_eq!((solo.installed, solo.state), (vec![], before));
        assert_eq!(solo.zab.inspect().last_logged, zxid(2));
    }
}

#[test]
fn standby_without_a_majority_says_so() {
    let settings = Settings { id: id(100), source: Some(ensemble(&[-2, -3, -4], &[])), ..settings() };
    let mut solo = Solo::with(settings, ensemble(&[100, 101, 102], &[]), Disk::default());
    connect(&mut solo, -3);
    synchronize(&mut solo, &ensemble(&[1, 2, 3], &[]));
    solo.hear(Packet::UpToDate);
    solo.tell(Input::Tick);
    assert_eq!(solo.zab.inspect().waiting, Some(Waiting::TooFewStandbys));
}

#[test]
fn standby_keeps_replaced_files_also_under_the_same_lineage_id() {
    let mut solo = standby_on(disk_of_lineage_1(DiskCondition::Complete));
    connect(&mut solo, -3);
    let mark =
        Some(Box::new(QuorateExtension { lineage: solo.state.lineage, ..QuorateExtension::default() }));
    solo.hear(Packet::LeaderInfo { epoch: Epoch(2), mark });
    solo.hear(Packet::Snap { zxid: Zxid::new(Epoch(2), 9), body: Bytes::new() });
    assert_eq!(solo.old_files, [OldFiles::Superseded]);
}
