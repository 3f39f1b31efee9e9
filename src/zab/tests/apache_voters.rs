//! Elections in which a voter runs Apache ZooKeeper, and too few disks are complete for a quorum.
//!
//! In: notifications as Apache ZooKeeper sends them: its own vote once, then replies to older rounds only. Out: the vote of
//! a server whose disk is incomplete.
//!
//! See also: ensembles of Quorate servers alone (`incomplete`), real servers (`tests/system/apache`).

use super::solo::{Solo, zxid};
use super::*;
use crate::Vote;
use crate::election::vote::DiskHistory;
use quorate_base::DiskCondition;

/// An Apache ZooKeeper server that looks for a leader. It does not repeat its vote during the test.
struct ApacheVoter {
    own: Vote,
    proposal: Vote,
}

impl ApacheVoter {
    fn new(own: Vote) -> ApacheVoter {
        ApacheVoter { own, proposal: own }
    }

    /// Processes a notification of another voter, and returns the reply to it.
    fn on_vote(&mut self, received: &Notification) -> Option<Notification> {
        let Notification { state: PeerState::Looking, vote, .. } = received else { return None };
        let rank = |vote: Vote| (vote.epoch, vote.zxid, vote.leader);
        let is_valid = vote.leader != ServerId::NOBODY && vote.zxid != Zxid::NONE;
        if vote.round < self.proposal.round {
            return Some(looking(self.proposal, None));
        }
        if is_valid && vote.round > self.proposal.round {
            let own = Vote { round: vote.round, ..self.own };
            self.proposal = if rank(*vote) > rank(own) { *vote } else { own };
            return Some(looking(self.proposal, None));
        }
        None
    }
}

fn looking(vote: Vote, history: Option<DiskHistory>) -> Notification {
    Notification { state: PeerState::Looking, vote, version: 2, config: None, history, report: None }
}

fn vote_for(leader: i64, last: Zxid) -> Vote {
    Vote { leader: id(leader), zxid: last, round: 3, epoch: 1 }
}

/// The notification of a Quorate server with an incomplete disk.
fn incomplete(last: Zxid) -> Notification {
    let history = DiskHistory { is_complete: false, epoch: Epoch(1), last };
    looking(Vote { leader: ServerId::NOBODY, zxid: Zxid::NONE, round: 0, epoch: i64::MIN }, Some(history))
}

/// Server 1, which has lost the end of its log.
fn damaged(voters: &[i64]) -> Solo {
    let mut disk = Disk::default();
    (disk.epochs.accepted, disk.epochs.current) = (Epoch(1), Epoch(1));
    disk.log.push_back((zxid(1), txn(zxid(1), 5, b"x")));
    disk.state.condition = DiskCondition::Incomplete;
    Solo::on_disk(ensemble(voters, &[]), disk)
}

/// Lets time pass. Returns the last vote for a server with data that the voter `apache` got, if there was one.
fn run(solo: &mut Solo, (apache, voter): (i64, &mut ApacheVoter), ms: u64) -> Option<ServerId> {
    let end = solo.now + ms;
    let mut last = None;
    while solo.now < end {
        solo.now += 50;
        solo.tell(Input::Tick);
        for (_, sent) in std::mem::take(&mut solo.votes).into_iter().filter(|(to, _)| *to == id(apache)) {
            last = Some(sent.vote).filter(|vote| vote.zxid != Zxid::NONE).map(|vote| vote.leader).or(last);
            let reply = voter.on_vote(&sent);
            reply.into_iter().for_each(|reply| solo.tell(Input::Vote(id(apache), reply)));
        }
    }
    last
}

#[test]
fn member_without_a_vote_polls_apache_voters_until_all_have_reported() {
    let mut solo = damaged(&[1, 2, 3]);
    let mut apache = ApacheVoter::new(vote_for(2, zxid(9)));
    solo.tell(Input::Vote(id(2), looking(apache.own, None)));
    run(&mut solo, (2, &mut apache), 30_000);
    assert_eq!(solo.zab.inspect().missing, [id(3)], "2 has replied");
    assert_eq!(solo.zab.status(), ServerState::Looking);
    solo.tell(Input::Vote(id(3), incomplete(zxid(4))));
    run(&mut solo, (2, &mut apache), 1_000);
    assert_eq!(solo.zab.status(), ServerState::Joining(id(2)));
}

/// Servers 4 and 5 run Apache ZooKeeper. 5 votes for 4, whose history was better, and does not report its own.
#[test]
fn voter_of_apache_zookeeper_does_not_get_the_history_of_its_candidate() {
    for (last_of_4, elected) in [(zxid(9), Some(id(4))), (zxid(2), None)] {
        let mut solo = damaged(&[1, 2, 3, 4, 5]);
        let mut apache = ApacheVoter::new(vote_for(4, zxid(9)));
        for n in [2, 3] {
            solo.tell(Input::Vote(id(n), incomplete(zxid(4))));
        }
        solo.tell(Input::Vote(id(4), looking(vote_for(4, last_of_4), None)));
        solo.votes.clear();
        assert_eq!(run(&mut solo, (5, &mut apache), 1_000), elected, "4 has {last_of_4}");
    }
}

/// Two servers that reply to each older round would never stop, and a server without a vote always sends the oldest one.
#[test]
fn replies_between_looking_servers_terminate() {
    let mut solo = damaged(&[1, 2, 3]);
    solo.votes.clear();
    for round in [0, 1, 7] {
        solo.tell(Input::Vote(id(2), looking(Vote { round, ..vote_for(2, zxid(9)) }, None)));
        assert_eq!(solo.votes, [], "a voter in round {round} gets no reply");
    }
    let observer = Vote { leader: ServerId::NOBODY, zxid: Zxid(i64::MIN), round: 7, epoch: i64::MIN };
    solo.tell(Input::Vote(id(9), looking(observer, None)));
    let rounds: Vec<i64> = solo.votes.iter().map(|(_, sent)| sent.vote.round).collect();
    assert_eq!(rounds, [7], "the observer replies to older rounds");
}
