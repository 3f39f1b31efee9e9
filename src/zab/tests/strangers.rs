//! Peers of another ensemble, or with an unrelated history.
//!
//! In: one server, and their notifications. Out: its vote, its membership and its stored state.
//!
//! See also: two whole ensembles (`tests/sim/scenarios/strangers.rs`).

use super::lineages::{disk_of_lineage_1, lineage, report};
use super::solo::{LINK, Solo, leading_two, zxid};
use super::*;
use crate::Vote;
use crate::codec::packet::QuorateExtension;
use crate::election::vote::PeerReport;
use crate::waiting::{ElectionObstacle, Waiting};
use PeerState::{Following, Leading, Looking};
use quorate_base::{Ancestors, DiskCondition};

const EPOCH: Epoch = Epoch(1_001);

fn member_of(voters: &[i64], observers: &[i64]) -> Solo {
    let settings = Settings { ensemble_id: Some("ours".to_owned()), ..settings() };
    Solo::with(settings, ensemble(voters, observers), disk_of_lineage_1(DiskCondition::Complete))
}

/// The report of a complete disk with history 9, which is better than that of the member by epoch and zxid.
fn later(origin: Origin) -> PeerReport {
    let lineage = Lineage { epoch: Epoch(1_000), ..lineage(9, origin) };
    let mut report = report(DiskCondition::Complete, EPOCH, Some(lineage));
    report.disk.last = Zxid::new(EPOCH, 1);
    report
}

fn recovered_from(predecessor: Option<u64>) -> PeerReport {
    later(Origin::Recovery(Branch { predecessor: predecessor.map(LineageId), zxid: zxid(2) }))
}

/// A vote for server 3. With a report, it has a newer version of the membership.
fn notification(state: PeerState, report: Option<PeerReport>) -> Notification {
    let vote = Vote { leader: id(3), zxid: Zxid::new(EPOCH, 1), round: 1, epoch: EPOCH.0.into() };
    let members = EnsembleConfig { version: vote.zxid, ..ensemble(&[1, 2, 3], &[]) };
    let config = report.as_ref().map(|_| members.to_string());
    Notification { state, vote, version: 2, config, history: None, report: report.map(Box::new) }
}

impl Solo {
    pub(super) fn hear_report(&mut self, from: i64, state: PeerState, report: &PeerReport) {
        self.tell(Input::Vote(id(from), notification(state, Some(report.clone()))));
    }

    pub(super) fn hear_leader_info(&mut self, report: &PeerReport) {
        let (lineage, ancestors) = (report.lineage, report.ancestors.clone());
        let mark = Some(Box::new(QuorateExtension { lineage, ancestors, ..QuorateExtension::default() }));
        self.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
        self.hear(Packet::LeaderInfo { epoch: EPOCH, mark });
    }

    fn assert_unchanged(&self) {
        assert_eq!((self.zab.status(), self.zab.epochs().accepted), (ServerState::Looking, Epoch(1)));
        assert_eq!(self.state, disk_of_lineage_1(DiskCondition::Complete).state);
        assert!(self.version().epoch() < EPOCH);
        assert!(self.votes.iter().all(|(_, sent)| sent.vote.leader == id(1)), "{:?}", self.votes);
    }

    fn obstacle(&self) -> Option<ElectionObstacle> {
        let Waiting::NoElection { obstacle, .. } = self.zab.inspect().waiting? else { return None };
        Some(obstacle)
    }

    fn has_rivals(&self) -> bool {
        matches!(self.obstacle(), Some(ElectionObstacle::RivalLineages { .. }))
    }
}

#[test]
fn stranger_changes_neither_vote_nor_membership_and_a_command_is_named() {
    let with_other_id = PeerReport { ensemble_id: Some("theirs".to_owned()), ..recovered_from(Some(1)) };
    let grown = later(Origin::Recovery(Branch { predecessor: None, zxid: Zxid(4) }));
    for report in
        [later(Origin::Empty), later(Origin::Restore), recovered_from(Some(8)), grown, with_other_id]
    {
        for state in [Looking, Following, Leading] {
            let mut solo = member_of(&[1, 2, 3], &[]);
            solo.hear_report(3, state, &report);
            solo.assert_unchanged();
            assert!(solo.has_rivals(), "{state:?} {report:?}");
        }
    }
}

#[test]
fn vote_for_a_stranger_is_not_adopted_from_a_peer_without_a_history_id() {
    let mut solo = member_of(&[1, 2, 3], &[]);
    solo.hear_report(3, Looking, &later(Origin::Restore));
    solo.tell(Input::Vote(id(2), notification(Looking, None)));
    solo.assert_unchanged();
}

#[test]
fn stranger_at_the_address_of_the_elected_leader_gets_no_promise() {
    let mut solo = member_of(&[1, 2, 3], &[]);
    solo.elect();
    solo.hear_leader_info(&later(Origin::Restore));
    solo.assert_unchanged();
}

#[test]
fn foreign_history_is_joined_once_a_quorum_of_own_voters_follows_it() {
    let (mut solo, restored) = (member_of(&[1, 2, 3], &[4]), later(Origin::Restore));
    solo.hear_report(4, Following, &restored);
    solo.hear_report(3, Leading, &restored);
    solo.assert_unchanged();

    // The first of these ends the round, since it brings another membership.
    for (from, state) in [(2, Following), (2, Following), (3, Leading)] {
        solo.hear_report(from, state, &restored);
    }
    solo.hear_leader_info(&restored);
    assert_eq!(solo.zab.epochs().accepted, EPOCH);
}

#[test]
fn learner_that_has_dialed_a_stranger_does_not_displace_its_follower() {
    let (mut disk, own) = (disk_of_lineage_1(DiskCondition::Complete), later(Origin::Restore));
    disk.state.lineage = own.lineage;
    let mut learner = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
    learner.hear_report(2, Following, &own);
    learner.hear_report(3, Leading, &own);
    learner.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
    let Some(Packet::LearnerInfo { mark, .. }) = learner.sent.pop() else { panic!("{:?}", learner.sent) };

    let (mut leader, link) = (leading_two(), LinkId(10));
    let info =
        Packet::LearnerInfo { observer: false, accepted: EPOCH, id: Some(id(2)), config_version: None, mark };
    leader.tell(Input::LinkUp { link, dialed: None });
    leader.tell(Input::Packet(link, info));
    assert_eq!((leader.zab.inspect().synced_followers(), leader.dropped), (1, vec![]));
}

#[test]
fn quorum_of_server_ids_at_other_addresses_is_no_quorum_of_own_voters() {
    for (own_host, peer_host, is_joined) in
        [("far", Some("far"), false), ("0.0.0.0", Some("far"), false), ("0.0.0.0", None, true)]
    {
        let mut solo = member_of(&[1, 2, 3], &[]);
        for (from, peer, state) in [(2, 3, Following), (3, 2, Leading)] {
            let mut members = ensemble(&[1, 2, 3], &[]);
            for (server, host) in [(from, own_host)].into_iter().chain(peer_host.map(|host| (peer, host))) {
                members.members.get_mut(&id(server)).unwrap().addresses[0].host = host.to_owned();
            }
            let sent = notification(state, Some(later(Origin::Restore)));
            solo.tell(Input::Vote(id(from), Notification { config: Some(members.to_string()), ..sent }));
        }
        assert_eq!(solo.zab.status() == ServerState::Joining(id(3)), is_joined, "{own_host} {peer_host:?}");
        assert_eq!(matches!(solo.obstacle(), Some(ElectionObstacle::StrangeLeader { .. })), !is_joined);
    }
}

#[test]
fn serving_member_without_txns_yields_to_a_later_recovery() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[4]));
    solo.follow(Some(Box::new(QuorateExtension {
        lineage: Some(lineage(1, Origin::Empty)),
        ..Default::default()
    })));
    let new_leader = Packet::NewLeader { zxid: zxid(0), config: None };
    for packet in [Packet::Diff(Zxid::ZERO, None), new_leader, Packet::UpToDate, Packet::Ping(Zxid::ZERO)] {
        solo.hear(packet);
    }
    assert!(solo.zab.status().is_serving());

    solo.hear_report(4, Leading, &recovered_from(Some(8)));
    assert!(!solo.state.condition.is_complete());
}

#[test]
fn sole_voter_yields_to_a_later_restore() {
    let mut solo = member_of(&[1], &[3]);
    let restored = notification(Leading, Some(later(Origin::Restore)));
    solo.tell(Input::Vote(id(3), Notification { config: None, ..restored }));
    assert!(!solo.state.condition.is_complete());
}

#[test]
fn recovery_is_no_stranger_to_its_ancestors_or_without_a_predecessor_id() {
    let second = PeerReport { ancestors: Ancestors::parse("8 1").unwrap(), ..recovered_from(Some(8)) };
    for report in [second, recovered_from(None)] {
        let mut solo = member_of(&[1, 2, 3], &[]);
        solo.hear_report(3, Leading, &report);
        assert!(!solo.state.condition.is_complete());

        solo.elect();
        solo.hear_leader_info(&report);
        solo.hear(Packet::Snap { zxid: report.disk.last, body: Bytes::new() });
        assert_eq!((solo.state.lineage, solo.state.ancestors), (report.lineage, report.ancestors));
    }
}

#[test]
fn automatic_recovery_does_not_choose_between_unrelated_complete_disks() {
    let mut solo = Solo::on_disk(ensemble(&[1, 2, 3, 4], &[]), disk_of_lineage_1(DiskCondition::Incomplete));
    let rival = PeerReport { lineage: Some(lineage(1, Origin::Empty)), ..later(Origin::Empty) };
    let empty = report(DiskCondition::Empty, Epoch(0), None);
    for (from, report) in [(2, rival), (3, later(Origin::Restore)), (4, empty)] {
        let looking = Notification { config: None, ..notification(Looking, Some(report)) };
        solo.tell(Input::Vote(id(from), looking));
    }
    assert!(!solo.zab.inspect().has_vote && solo.has_rivals());
}

#[test]
fn empty_learner_takes_the_link_of_a_voter_only_after_its_silence() {
    let mut solo = leading_two();
    for (link, expected) in [(LinkId(8), LinkId(2)), (LinkId(9), LinkId(9))] {
        let (accepted, config_version, mark) = (Epoch(0), None, None);
        let info = Packet::LearnerInfo { observer: false, accepted, id: Some(id(2)), config_version, mark };
        solo.tell(Input::LinkUp { link, dialed: None });
        solo.tell(Input::Packet(link, info));
        assert_eq!(solo.zab.inspect().peers[0].link, expected);

        for _ in 0..2 * TICK / STEP {
            solo.now += STEP;
            solo.tell(Input::Tick);
        }
    }
}

#[test]
fn leader_steps_down_when_its_silent_follower_reports_that_it_has_left() {
    // Apache ZooKeeper reports no epoch.
    for (state, epoch, silence_ms, steps_down) in [
        (Following, Some(3), TICK, true),
        (Following, Some(3), STEP, false),
        (Following, Some(2), TICK, false),
        (Looking, Some(2), TICK, true),
        (Looking, Some(2), STEP, false),
        (Looking, Some(1), TICK, false),
        (Looking, None, TICK, false),
    ] {
        let mut solo = leading_two();
        solo.now += silence_ms;
        let report = epoch.map(|epoch| report(DiskCondition::Complete, Epoch(epoch), None));
        solo.tell(Input::Vote(id(2), Notification { config: None, ..notification(state, report) }));
        let case = format!("{state:?}, {epoch:?}, {silence_ms} ms");
        assert_eq!(solo.zab.status() == ServerState::Looking, steps_down, "{case}");
    }
}

/// Server 1 as the leader of history 1 in epoch 2, with both other voters in sync.
fn leading_three() -> Solo {
    let mut solo = member_of(&[1, 2, 3], &[]);
    solo.be_elected(&[2, 3]);
    for voter in [2, 3] {
        solo.greeted_by(voter);
        solo.accepted_by(voter, zxid(2));
        solo.tell(Input::Packet(LinkId(voter as u64), Packet::Ack(Zxid::new(Epoch(2), 0))));
    }
    assert_eq!(solo.zab.status(), ServerState::Leading(Epoch(2)));
    solo
}

#[test]
fn leader_drops_each_silent_follower_that_has_left_and_leads_while_a_quorum_remains() {
    let mut solo = leading_three();
    solo.now += TICK;
    let report = report(DiskCondition::Complete, Epoch(2), Some(lineage(1, Origin::Empty)));
    let looking = Notification { config: None, ..notification(Looking, Some(report)) };

    solo.tell(Input::Vote(id(2), looking.clone()));
    assert_eq!(solo.dropped, [LinkId(2)]);
    assert_eq!(solo.zab.status(), ServerState::Leading(Epoch(2)));

    solo.tell(Input::Vote(id(3), looking));
    assert_eq!(solo.zab.status(), ServerState::Looking);
}

#[test]
fn stranger_with_the_id_of_a_silent_follower_does_not_end_its_link() {
    for state in [Looking, Following] {
        let mut solo = leading_three();
        solo.now += TICK;
        solo.hear_report(2, state, &later(Origin::Empty));
        assert_eq!(solo.dropped, [], "{state:?}");
    }
}

#[test]
fn leader_steps_down_at_once_only_if_the_closed_link_of_its_follower_was_silent() {
    for (silence_ms, steps_down) in [(TICK, true), (STEP, false)] {
        let mut solo = leading_two();
        solo.now += silence_ms;
        solo.tell(Input::LinkDown(LinkId(2)));
        assert_eq!(solo.zab.status() == ServerState::Looking, steps_down, "{silence_ms} ms");
    }
}

/// Lets server 3 lead, and close each link before LEADERINFO. Returns the number of links within `span_ms`.
fn refuse_links(solo: &mut Solo, span_ms: u64) -> usize {
    let mut count = 0;
    for _ in 0..span_ms / STEP {
        solo.now += STEP;
        solo.tell(Input::Tick);
        solo.elect();
        if solo.zab.status() == ServerState::Joining(id(3)) {
            solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
            solo.tell(Input::LinkDown(LINK));
            count += 1;
        }
    }
    count
}

#[test]
fn member_whose_id_is_taken_dials_once_a_second_and_says_why() {
    let mut solo = member_of(&[1, 2, 3], &[]);
    assert_eq!((refuse_links(&mut solo, 2 * STEP), solo.zab.inspect().waiting), (2, None));

    assert_eq!(refuse_links(&mut solo, 10_000), 10);
    assert_eq!(solo.zab.inspect().waiting, Some(Waiting::LinksClosed(id(3))));

    solo.now += STEP;
    solo.follow(None);
    assert_eq!(solo.zab.inspect().waiting, None);
}

#[test]
fn pause_after_refused_links_delays_no_failover() {
    let refused = || {
        let mut solo = member_of(&[1, 2, 3], &[]);
        assert_eq!(refuse_links(&mut solo, 5 * STEP), 3);
        solo
    };

    // The leader is lost, and server 2 needs this vote.
    let mut solo = refused();
    let mut looking = notification(Looking, None);
    looking.vote = Vote { leader: id(2), round: solo.zab.inspect().round, ..looking.vote };
    solo.tell(Input::Vote(id(2), looking));
    assert_eq!(solo.zab.status(), ServerState::Joining(id(2)));

    // The leader steps down, and is elected again.
    let mut solo = refused();
    solo.hear_vote(3, 3, Zxid::ZERO);
    solo.elect();
    assert_eq!(solo.zab.status(), ServerState::Joining(id(3)));
}

#[test]
fn old_snapshot_of_a_leader_that_has_the_applied_txns_only_supersedes_the_files() {
    let mut disk = disk_of_lineage_1(DiskCondition::Complete);
    disk.last_applied = zxid(2);
    let mut leader = report(DiskCondition::Complete, Epoch(1), disk.state.lineage);
    leader.disk.last = zxid(2);
    let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
    solo.elect();
    solo.tell(Input::Vote(
        id(3),
        Notification { config: None, ..notification(Leading, Some(leader.clone())) },
    ));

    solo.hear_leader_info(&leader);
    solo.hear(Packet::Snap { zxid: zxid(1), body: Bytes::new() });
    assert_eq!(solo.old_files, [quorate_base::OldFiles::Superseded]);
}
