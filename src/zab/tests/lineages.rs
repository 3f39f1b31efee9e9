//! Histories with ids: which files a snapshot archives, and what a server does when a peer reports a later history.
//!
//! In: one server, and the lineages of its peers. Out: its stored state, its role, and the fate of its files.
//!
//! See also: histories without ids (`lives`), whole ensembles (`tests/sim`).

use super::solo::{LINK, Solo, leading_two, zxid};
use super::*;
use crate::Vote;
use crate::codec::packet::QuorateExtension;
use crate::election::vote::{PeerReport, PeerRole};
use quorate_base::{Ancestors, DiskCondition, DiskState, DiskSummary, OldFiles};

pub(super) fn lineage(id: u64, origin: Origin) -> Lineage {
    Lineage { id: LineageId(id), epoch: Epoch(0), origin }
}

/// The origin of a history that was recovered from history 1 at this txn.
pub(super) fn recovered_at(zxid: Zxid) -> Origin {
    Origin::Recovery(Branch { predecessor: Some(LineageId(1)), zxid })
}

/// A disk with two txns of history 1.
pub(super) fn disk_of_lineage_1(condition: DiskCondition) -> Disk {
    let mut disk = Disk::default();
    (disk.epochs.accepted, disk.epochs.current) = (Epoch(1), Epoch(1));
    disk.log.extend([1, 2].map(|counter| (zxid(counter), txn(zxid(counter), 5, b"x"))));
    disk.state = DiskState::new(condition, Some(lineage(1, Origin::Empty)));
    disk
}

/// The report of a member without txns.
pub(super) fn report(condition: DiskCondition, epoch: Epoch, lineage: Option<Lineage>) -> PeerReport {
    let disk = DiskSummary { condition, epoch, last: Zxid::ZERO, history: lineage.map(|it| it.id) };
    let ancestors = Ancestors::default();
    PeerReport {
        role: PeerRole::Member,
        disk,
        lineage,
        ancestors,
        ensemble_id: None,
        proposed: None,
        disputed: None,
    }
}

#[test]
fn trunc_or_snap_below_a_txn_that_was_applied_before_a_restart_sets_the_files_aside() {
    let lineage = Some(lineage(1, Origin::Empty));
    let mark = || Some(Box::new(QuorateExtension { lineage, ..QuorateExtension::default() }));
    let snap = |counter| Packet::Snap { zxid: zxid(counter), body: Bytes::new() };
    let restarted = |applied| {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.last_applied = zxid(applied);
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
        solo.follow(mark());
        solo
    };

    for (applied, expected) in [(1, archived(1, zxid(1))), (2, OldFiles::Replaced)] {
        let mut solo = restarted(applied);
        solo.hear(snap(1));
        assert_eq!(solo.old_files, [expected]);

        let mut solo = restarted(applied);
        solo.hear(Packet::Trunc(zxid(1), None));
        assert_eq!(solo.zab.inspect().last_logged, zxid(applied));
    }

    // The snapshot that follows the TRUNC may have a later zxid.
    let mut solo = restarted(2);
    solo.hear(Packet::Trunc(zxid(1), None));
    solo.follow(mark());
    solo.hear(snap(9));
    assert_eq!(solo.old_files, [OldFiles::Replaced]);
}

fn archived(history: u64, committed: Zxid) -> OldFiles {
    OldFiles::Archived { history: LineageId(history), committed }
}

#[test]
fn snapshot_of_a_later_epoch_archives_only_txns_that_were_applied() {
    let lineage = Some(lineage(1, Origin::Empty));
    for (applied, expected) in [(Zxid::ZERO, OldFiles::Deleted), (zxid(1), archived(1, zxid(1)))] {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.last_applied = applied;
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
        solo.follow(Some(Box::new(QuorateExtension { lineage, ..QuorateExtension::default() })));
        solo.hear(Packet::Snap { zxid: Zxid::new(Epoch(2), 9), body: Bytes::new() });
        assert_eq!(solo.old_files, [expected]);
    }
}

#[test]
fn snapshot_archives_only_files_that_its_history_continues() {
    let (same, other) = (Some(lineage(1, Origin::Empty)), Some(lineage(2, Origin::Empty)));
    for (condition, of_leader, expected) in [
        (DiskCondition::Complete, same, archived(1, zxid(2))),
        (DiskCondition::Complete, Some(lineage(2, recovered_at(zxid(2)))), archived(2, zxid(2))),
        (DiskCondition::Complete, Some(lineage(2, recovered_at(zxid(1)))), OldFiles::Replaced),
        (DiskCondition::Complete, other, OldFiles::Replaced),
        (DiskCondition::Complete, None, OldFiles::Superseded),
        (DiskCondition::WrongTree, same, OldFiles::Superseded),
        (DiskCondition::Damaged, same, OldFiles::Damaged),
    ] {
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk_of_lineage_1(condition));
        let of_peers = report(DiskCondition::Complete, Epoch(0), of_leader);
        solo.hear_report(2, PeerState::Following, &of_peers);
        solo.hear_report(3, PeerState::Leading, &of_peers);
        solo.hear_leader_info(&of_peers);
        solo.hear(Packet::Snap { zxid: zxid(9), body: Bytes::new() });
        assert_eq!(solo.old_files, [expected], "{condition} under {of_leader:?}");
        assert_eq!(solo.state.lineage, of_leader);
    }
}

#[test]
fn disk_that_is_not_complete_is_not_counted_and_gets_no_txns() {
    for condition in [DiskCondition::Incomplete, DiskCondition::Damaged, DiskCondition::WrongTree] {
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk_of_lineage_1(condition));
        solo.follow(None);
        assert_eq!(solo.sent.last(), Some(&Packet::AckEpoch { current: None, last: Zxid::NONE }));
        solo.hear(Packet::Diff(zxid(2), None));
        assert_eq!((solo.dropped, solo.state.condition), (vec![LINK], condition));
    }
}

/// Server 2 is empty. It has had the report of server 3, which the leader lacks, if it has promised a far epoch.
#[test]
fn leader_learns_of_a_recovery_from_the_promise_of_an_empty_voter() {
    for (accepted, is_recovery) in [(Epoch(0), false), (Epoch(1_001), true)] {
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk_of_lineage_1(DiskCondition::Complete));
        let report = Some(Box::new(report(DiskCondition::Incomplete, Epoch(0), None)));
        let vote = Vote { leader: id(1), zxid: zxid(2), round: 1, epoch: 1 };
        let state = PeerState::Looking;
        solo.tell(Input::Vote(
            id(2),
            Notification { state, vote, version: 2, config: None, history: None, report },
        ));
        if solo.zab.status() != ServerState::Discovering {
            solo.be_elected(&[3]);
        }

        let (link, mark) = (LinkId(2), Some(Box::default()));
        solo.tell(Input::LinkUp { link, dialed: None });
        let info =
            Packet::LearnerInfo { observer: false, accepted, id: Some(id(2)), config_version: None, mark };
        solo.tell(Input::Packet(link, info));

        let Some(Packet::LeaderInfo { mark: Some(mark), .. }) = solo.sent.last() else {
            panic!("{:?}", solo.sent)
        };
        let origin = mark.lineage.expect("a lineage").origin;
        assert_eq!(origin, if is_recovery { recovered_at(zxid(2)) } else { Origin::Empty });
    }
}

#[test]
fn leader_that_hears_of_a_recovery_from_its_history_gives_up_its_vote() {
    for (is_successor, expected) in [(true, ServerState::Looking), (false, ServerState::Leading(Epoch(2)))] {
        let mut solo = leading_two();
        let own = solo.state.lineage.expect("a leader names its history");
        let predecessor = Some(if is_successor { own.id } else { LineageId(!own.id.0) });
        let origin = Origin::Recovery(Branch { predecessor, zxid: Zxid::ZERO });
        let recovered = Lineage { epoch: Epoch(1_001), ..lineage(2, origin) };
        let report = report(DiskCondition::Complete, Epoch(1_002), Some(recovered));
        let vote = Vote { leader: id(3), zxid: Zxid::ZERO, round: 1, epoch: 1_002 };
        let (state, report) = (PeerState::Looking, Some(Box::new(report)));
        solo.tell(Input::Vote(
            id(3),
            Notification { state, vote, version: 2, config: None, history: None, report },
        ));
        assert_eq!((solo.zab.status(), solo.state.condition.is_complete()), (expected, !is_successor));
    }
}

#[test]
fn new_connection_gets_the_current_role() {
    let mut solo = leading_two();
    solo.votes.clear();
    solo.tell(Input::PeerConnected(id(3)));
    let [(to, sent)] = &solo.votes[..] else { panic!("{:?}", solo.votes) };
    assert_eq!((*to, sent.state), (id(3), PeerState::Leading));
    assert_eq!(sent.report.as_ref().and_then(|report| report.lineage), solo.state.lineage);
}

#[test]
fn txns_that_a_standalone_run_has_overwritten_are_set_aside() {
    let lineage = Some(lineage(1, Origin::Empty));
    let snap = || Packet::Snap { zxid: zxid(9), body: Bytes::new() };
    for (after, is_known, expected) in
        [(1, false, OldFiles::Replaced), (2, false, archived(1, zxid(2))), (1, true, archived(1, zxid(2)))]
    {
        let standalone_after = Some(zxid(after));
        let mark =
            || Some(Box::new(QuorateExtension { lineage, standalone_after, ..QuorateExtension::default() }));
        for packet in [snap(), Packet::Diff(zxid(2), None)] {
            let mut disk = disk_of_lineage_1(DiskCondition::Complete);
            disk.state.standalone_after = standalone_after.filter(|_| is_known);
            let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
            solo.follow(mark());

            let is_diff = matches!(packet, Packet::Diff(..));
            solo.hear(packet);
            if is_diff && expected == OldFiles::Replaced {
                solo.follow(mark());
                solo.hear(snap());
            } else if is_diff {
                assert_eq!((solo.old_files.len(), solo.state.standalone_after), (0, standalone_after));
                continue;
            }
            assert_eq!(solo.old_files, [expected]);
            assert_eq!(solo.state.standalone_after, standalone_after, "a later leader must know it, too");
        }
    }
}

#[test]
fn digests_are_strict_only_in_epochs_whose_quorate_leader_is_known() {
    let (earlier, start) = (Some(zxid(0)), |epoch| Some(Zxid::new(Epoch(epoch), 0)));
    for (epoch, is_quorate, missed, expected) in [
        (2, true, false, earlier),
        (3, true, false, earlier),
        (3, true, true, start(3)),
        (2, false, false, None),
    ] {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.state.quorate_after = earlier;
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
        solo.elect();
        solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
        solo.hear(Packet::LeaderInfo { epoch: Epoch(epoch), mark: is_quorate.then(Box::default) });
        solo.hear(Packet::Diff(zxid(2), None));
        if missed {
            let zxid = Zxid::new(Epoch(2), 1);
            solo.hear(Packet::Proposal(Proposal { zxid, txn: txn(zxid, 5, b"x") }));
        }
        solo.hear(Packet::NewLeader { zxid: Zxid::new(Epoch(epoch), 0), config: None });
        assert_eq!(
            solo.state.quorate_after, expected,
            "epoch {epoch}, Quorate: {is_quorate}, missed: {missed}"
        );
    }
}

#[test]
fn standalone_server_manages_an_incomplete_disk_without_completing_it() {
    use quorate_base::PurgeScope::{Archive, Expired, Redundant};
    for (condition, of_member) in [
        (DiskCondition::Incomplete, Expired),
        (DiskCondition::LogLost, Expired),
        (DiskCondition::Foreign { leader: id(2), epoch: Epoch(1) }, Archive),
    ] {
        let member = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk_of_lineage_1(condition));
        let alone = Solo::on_disk(ensemble(&[], &[]), disk_of_lineage_1(condition));
        assert_eq!([member.zab.purge_scope(), alone.zab.purge_scope()], [of_member, Redundant]);
        assert_eq!(alone.zab.disk_condition(), condition);
    }
}
