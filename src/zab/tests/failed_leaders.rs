//! Leaders that fail before they serve or soon afterwards, and those that are only slow. All limits are the default ones.
//!
//! See also: whole ensembles (`tests/sim/scenarios`).

use super::solo::{LINK, Solo, new_leader, zxid};
use super::*;
use crate::Vote;
use quorate_base::DiskCondition;

/// The packets that take a follower from one phase to the next, until it serves.
fn phases() -> Vec<Packet> {
    vec![
        Packet::LeaderInfo { epoch: Epoch(1), mark: Some(Box::default()) },
        Packet::Diff(Zxid::ZERO, None),
        new_leader(&EnsembleConfig { version: zxid(0), ..ensemble(&[1, 2, 3], &[]) }),
        Packet::UpToDate,
        Packet::Ping(zxid(0)),
    ]
}

fn server(voters: &[i64]) -> Solo {
    let limits = Settings { tick: Millis(2_000), leader_silence_max: Millis(2_000), ..settings() };
    Solo::with(limits, ensemble(voters, &[]), Disk::default())
}

/// Server 1 of three, which all have voted for server 3. It has got through this many phases.
fn joining(phase_count: usize) -> Solo {
    let mut solo = server(&[1, 2, 3]);
    solo.hear_votes(&[(2, 3), (3, 3)]);
    solo.pass_phases(phase_count);
    solo
}

impl Solo {
    /// A notification of Quorate with a complete, empty disk, in the round of this server.
    fn notification(&self, state: PeerState, leader: i64) -> Notification {
        let vote = Vote { leader: id(leader), zxid: Zxid::ZERO, round: self.zab.inspect().round, epoch: 0 };
        Notification { state, vote, config: None, ..self.votes[0].1.clone() }
    }

    /// Receives the votes of these voters for these candidates.
    fn hear_votes(&mut self, votes: &[(i64, i64)]) {
        for (from, leader) in votes {
            let mut notification = self.notification(PeerState::Looking, *leader);
            notification.vote.epoch = self.zab.epochs().current.0.into();
            self.tell(Input::Vote(id(*from), notification));
        }
    }

    fn pass_phases(&mut self, phase_count: usize) {
        assert_eq!(self.zab.status(), ServerState::Joining(id(3)));
        self.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
        phases().into_iter().take(phase_count).for_each(|packet| self.hear(packet));
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now += 100;
            self.tell(Input::Tick);
        }
    }

    /// Returns the time until this server looks for a leader, in ms.
    fn time_to_leave(&mut self) -> u64 {
        let start = self.now;
        while self.zab.status() != ServerState::Looking {
            assert!(self.now < start + 60_000, "it never leaves");
            self.pass(100);
        }
        self.now - start
    }

    /// Returns the time until this server votes for itself, in ms.
    fn time_to_vote(&mut self) -> u64 {
        let (start, count) = (self.now, self.votes.len());
        self.pass(100);
        while self.votes[count..].iter().all(|(_, sent)| sent.vote.leader != id(1)) {
            assert!(self.now < start + 60_000, "it never votes");
            self.pass(100);
        }
        self.now - start
    }

    fn candidate(&self) -> i64 {
        let mut votes = self.votes.iter().rev().filter(|(_, sent)| sent.state == PeerState::Looking);
        votes.next().expect("it has voted").1.vote.leader.0
    }

    /// Receives a vote of a later round from a voter that has given up the winner.
    fn hear_dissent(&mut self, from: i64) {
        let mut notification = self.notification(PeerState::Looking, from);
        notification.vote.round += 1;
        self.tell(Input::Vote(id(from), notification));
    }
}

#[test]
fn winner_that_falls_silent_in_any_phase_is_excluded() {
    for phase_count in 0..=phases().len() {
        let mut solo = joining(phase_count);
        assert!((2_000..=2_100).contains(&solo.time_to_leave()), "phase {phase_count}");
        solo.hear_votes(&[(3, 3), (2, 2)]);
        assert_ne!(solo.candidate(), 3, "phase {phase_count}");
    }
}

#[test]
fn lost_leader_is_excluded_only_in_its_first_minute() {
    for (seconds, is_excluded) in [(55, true), (65, false)] {
        let mut solo = joining(phases().len());
        for _ in 0..seconds {
            solo.pass(1_000);
            solo.hear(Packet::Ping(zxid(0)));
        }
        solo.tell(Input::LinkDown(LINK));
        solo.hear_votes(&[(3, 3), (2, 2)]);
        assert_eq!(solo.candidate() != 3, is_excluded);
    }
}

#[test]
fn blank_disks_wait_for_a_winner_with_txns_and_never_exclude_it() {
    let hear_votes_for_txns = |solo: &mut Solo| {
        for from in [2, 3] {
            let mut notification = solo.notification(PeerState::Looking, 3);
            notification.vote.zxid = zxid(5);
            if from == 3 {
                notification.history.as_mut().expect("it is Quorate's").last = zxid(5);
                notification.report.as_mut().expect("it is Quorate's").disk.last = zxid(5);
            }
            solo.tell(Input::Vote(id(from), notification));
        }
    };

    for is_connected in [true, false] {
        let mut solo = server(&[1, 2, 3]);
        hear_votes_for_txns(&mut solo);
        if is_connected {
            solo.pass_phases(0);
        } else {
            solo.tell(Input::Dialing(id(3), crate::DialPhase::AwaitingTcp));
        }
        assert!(solo.time_to_leave() >= 20_000, "{is_connected}");
        solo.pass(1_000);
        hear_votes_for_txns(&mut solo);
        assert_eq!(solo.candidate(), 3, "{is_connected}");
    }
}

#[test]
fn exclusion_needs_a_quorum_of_other_voters_with_complete_disks() {
    let mut solo = joining(0);
    solo.pass(500);
    solo.hear(Packet::NewEpoch { has_quorum: false });
    solo.time_to_leave();
    solo.hear_votes(&[(3, 3)]);
    assert_eq!(solo.candidate(), 3, "server 2 may be gone");

    let mut incomplete = solo.notification(PeerState::Looking, 2);
    incomplete.report.as_mut().expect("it is Quorate's").disk.condition = DiskCondition::Incomplete;
    solo.tell(Input::Vote(id(2), incomplete));
    assert_eq!(solo.candidate(), 3);

    solo.hear_votes(&[(2, 2), (3, 3), (2, 2)]);
    assert_eq!(solo.candidate(), 2, "the vote is withdrawn");
}

#[test]
fn exclusion_yields_to_voters_that_support_the_failed_leader() {
    let mut solo = server(&[1, 2, 3, 4, 5]);
    solo.hear_votes(&[(2, 5), (3, 5), (5, 5)]);
    solo.pass(200);
    solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(5)) });
    solo.tell(Input::LinkDown(LINK));
    solo.hear_votes(&[(2, 2), (5, 5)]);
    assert_eq!(solo.candidate(), 2);
    solo.hear_votes(&[(3, 5)]);
    assert_eq!(solo.candidate(), 5, "neither candidate would get three votes");
}

#[test]
fn exclusion_never_keeps_a_member_from_an_established_leader() {
    for (epoch, status) in [(0, ServerState::Looking), (1, ServerState::Joining(id(3)))] {
        let mut solo = joining(0);
        solo.time_to_leave();
        for (from, state) in [(2, PeerState::Following), (3, PeerState::Leading)] {
            let mut notification = solo.notification(state, 3);
            notification.vote = Vote { round: 1, epoch, ..notification.vote };
            solo.tell(Input::Vote(id(from), notification));
        }
        assert_eq!(solo.zab.status(), status, "only an established leader names a later epoch");
    }
}

#[test]
fn exclusion_ends_with_a_new_round() {
    let mut solo = joining(0);
    solo.time_to_leave();
    let round = solo.zab.inspect().round;
    solo.pass(3_900);
    assert_eq!(solo.zab.inspect().round, round);
    solo.pass(100);
    assert_eq!(solo.zab.inspect().round, round + 1);
    solo.hear_votes(&[(2, 2), (3, 3)]);
    assert_eq!(solo.candidate(), 3);
}

#[test]
fn silence_limit_doubles_up_to_init_limit() {
    let mut solo = server(&[1, 2, 3]);
    let waits = [(); 6].map(|()| {
        solo.hear_votes(&[(2, 3), (3, 3)]);
        solo.pass(200);
        solo.pass_phases(0);
        solo.time_to_leave() / 1_000
    });
    assert_eq!(waits, [2, 4, 8, 16, 20, 20]);
}

#[test]
fn slow_snapshot_is_no_failure() {
    let mut solo = joining(1);
    for _ in 0..100 {
        solo.pass(1_000);
        solo.tell(Input::Progress(LINK));
    }
    assert_eq!(solo.zab.status(), ServerState::Joining(id(3)));
}

#[test]
fn init_limit_applies_to_apache_zookeeper_and_to_a_leader_that_cannot_be_replaced() {
    let mut of_apache = server(&[1, 2, 3]);
    [2, 3].into_iter().for_each(|from| of_apache.hear_vote(from, 3, Zxid::ZERO));

    let mut needed = server(&[1, 2, 3]);
    needed.hear_votes(&[(3, 3)]);
    needed.pass(200);

    let mut established = server(&[1, 2, 3]);
    for (from, state) in [(2, PeerState::Following), (3, PeerState::Leading)] {
        established.tell(Input::Vote(id(from), established.notification(state, 3)));
    }

    for mut solo in [of_apache, needed, established] {
        solo.pass_phases(0);
        assert_eq!(solo.time_to_leave(), 20_100);
    }
}

#[test]
fn winner_sends_signs_of_life_before_it_has_a_quorum() {
    let mut solo = server(&[1, 2, 3, 4, 5]);
    solo.be_elected(&[2, 3, 4, 5]);
    solo.greeted_by(2);
    solo.pass(1_000);
    assert_eq!(solo.sent, vec![Packet::NewEpoch { has_quorum: false }; 2]);
}

#[test]
fn failed_winner_steps_aside_in_any_phase() {
    for phase_count in 0..3 {
        let mut solo = server(&[1, 2, 3]);
        solo.be_elected(&[2, 3]);
        if phase_count > 0 {
            solo.greeted_by(2);
        }
        if phase_count > 1 {
            solo.accepted_by(2, Zxid::ZERO);
        }
        solo.pass(2_000);
        solo.hear_dissent(2);
        assert_eq!(solo.time_to_vote(), 4_000, "phase {phase_count}");
    }
}

#[test]
fn late_voter_does_not_interrupt_electors_that_are_connecting() {
    let mut solo = server(&[1, 2, 3]);
    solo.hear_votes(&[(2, 1)]);
    solo.pass(1_500);
    solo.hear_votes(&[(3, 3)]);
    assert_eq!(solo.zab.status(), ServerState::Discovering);
    solo.hear_votes(&[(2, 3)]);
    assert_eq!(solo.zab.status(), ServerState::Looking, "its elector has changed its mind");
}

#[test]
fn winner_that_hears_no_reply_steps_aside_unless_it_is_needed() {
    for (electors, ms) in [(&[(2, 1), (3, 1)][..], 4_100), (&[(2, 1)], 20_100)] {
        let mut solo = server(&[1, 2, 3]);
        solo.hear_votes(electors);
        solo.pass(200);
        solo.greeted_by(2);
        assert_eq!(solo.time_to_leave(), ms);
    }
}

#[test]
fn winner_steps_aside_if_its_voters_have_left_before_it_began() {
    let mut solo = server(&[1, 2, 3]);
    solo.be_elected(&[2, 3]);
    [2, 3].into_iter().for_each(|from| solo.hear_dissent(from));
    assert_eq!(solo.time_to_leave(), 600);
}

#[test]
fn needed_winner_does_not_step_aside() {
    let mut solo = server(&[1, 2, 3]);
    solo.hear_votes(&[(2, 1)]);
    solo.pass(2_000);
    solo.hear_dissent(2);
    assert_eq!((solo.zab.status(), solo.candidate()), (ServerState::Looking, 1));
    assert!(solo.zab.inspect().was_unreached);
}

#[test]
fn failures_lengthen_the_wait_and_decay() {
    let mut solo = server(&[1, 2, 3]);
    let waits = [0, 0, 0, 0, 0, 180, 600].map(|idle_s| {
        solo.pass(idle_s * 1_000);
        solo.hear_votes(&[(2, 1), (3, 1)]);
        solo.pass(2_000);
        solo.hear_dissent(2);
        solo.time_to_vote() / 1_000
    });
    assert_eq!(waits, [4, 8, 16, 20, 20, 8, 4]);
}
