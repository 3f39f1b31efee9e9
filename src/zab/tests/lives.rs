//! Histories of an earlier life of the ensemble: disks that were restored, initialised again, or missed that.
//!
//! In: one server, and peers with such a history. Out: whose vote counts, and whether the leader steps down.
//!
//! See also: whole ensembles (`tests/sim/scenarios/foreign_disks.rs`).

use super::solo::{LINK, Solo, leading_two, zxid};
use super::*;
use crate::Vote;
use crate::codec::packet::PrevTxn;
use quorate_base::DiskCondition;

#[test]
fn divergent_log_loses_its_vote_before_the_snapshot_arrives() {
    let proposal = Proposal { zxid: zxid(1), txn: txn(zxid(1), 5, b"x") };
    let mut solo = Solo::holding(ensemble(&[1, 2, 3], &[]), proposal);
    solo.follow(Some(Box::default()));
    let anchor = Some(PrevTxn { zxid: zxid(1), checksum: 7 });
    solo.hear(Packet::Diff(zxid(1), anchor));
    assert_eq!(
        solo.state.condition,
        DiskCondition::Foreign { leader: id(3), epoch: Epoch(1) },
        "also after a restart"
    );
    solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
    solo.tell(Input::LinkDown(LINK));
    solo.now += TICK;
    solo.tell(Input::Tick);
    assert_eq!(solo.votes.last().map(|(_, own)| own.vote.leader), Some(ServerId::NOBODY));
}

/// Connects a voter with the leader's epoch and history, which has accepted epoch 7 meanwhile.
fn come_back(solo: &mut Solo, n: i64) {
    solo.now += TICK;
    let last = Zxid::new(Epoch(2), 0);
    let vote = Vote { leader: id(n), zxid: last, round: 9, epoch: 2 };
    let notification = Notification {
        state: PeerState::Looking,
        vote,
        version: 2,
        config: None,
        history: None,
        report: None,
    };
    solo.tell(Input::Vote(id(n), notification));
    let link = LinkId(10);
    solo.tell(Input::LinkUp { link, dialed: None });
    let (accepted, config_version) = (Epoch(7), Some(Zxid::ZERO));
    let mark = Some(Box::default());
    let info = Packet::LearnerInfo { observer: false, accepted, id: Some(id(n)), config_version, mark };
    solo.tell(Input::Packet(link, info));
}

#[test]
fn leader_steps_down_for_a_later_accepted_epoch_only_of_a_member_it_synced() {
    let mut solo = leading_two();
    come_back(&mut solo, 3);
    assert_eq!(solo.zab.status(), ServerState::Leading(Epoch(2)), "server 3 has epoch 2 from another life");
    assert_eq!(solo.zab.inspect().refused.len(), 1);

    let mut solo = leading_two();
    come_back(&mut solo, 2);
    assert_eq!(solo.zab.status(), ServerState::Looking);
    assert_eq!(solo.zab.epochs().accepted, Epoch(7), "one election is enough");
}

/// Peers resend their last votes on every new connection, and rounds begin at 1 with every start.
#[test]
fn votes_from_before_a_restart_do_not_elect_a_leader() {
    let proposal = Proposal { zxid: zxid(1), txn: txn(zxid(1), 5, b"x") };
    let mut solo = Solo::holding(ensemble(&[1, 2, 3], &[]), proposal);
    let mut follow = |zxid: Zxid, epoch: i64| {
        for from in [2, 3] {
            let vote = Vote { leader: id(1), zxid, round: 1, epoch };
            let notification = Notification {
                state: PeerState::Following,
                vote,
                version: 2,
                config: None,
                history: None,
                report: None,
            };
            solo.tell(Input::Vote(id(from), notification));
        }
        solo.zab.status()
    };
    assert_eq!(follow(Zxid::ZERO, 0), ServerState::Looking);
    assert_eq!(follow(zxid(1), 1), ServerState::Discovering, "they follow it as it is now");
}
