//! One server and the packets of a peer: dialogues that are rare or impossible among Quorate servers.
//!
//! In: packets of a leader or a learner. Out: the server's replies and state.
//!
//! See also: the server under test (`solo`), clusters (`scenarios`, `random`).

use super::solo::{LINK, Solo, following, leading_two, new_leader, reconfig, zxid};
use super::*;
use crate::codec::packet::QuorateExtension;
use crate::{ForwardedRequest, Vote};
use quorate_base::{LogPosition, SessionId};

/// An Apache ZooKeeper leader sends the newest proposed membership in NEWLEADER, committed or not.
#[test]
fn proposed_membership_is_not_effective_after_uptodate() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    let (proposed, proposal) = reconfig(zxid(1));
    solo.follow(None);
    for packet in [Packet::Diff(Zxid::ZERO, None), Packet::Proposal(proposal), new_leader(&proposed)] {
        solo.hear(packet);
    }
    solo.hear(Packet::UpToDate);
    assert!(matches!(solo.zab.status(), ServerState::Following(..)));
    assert_eq!(solo.version(), Zxid::ZERO, "nobody committed it");
    assert_eq!(solo.zab.ensemble_proposed(), Some(&proposed));
    solo.hear(Packet::CommitAndActivate { zxid: zxid(1), leader: id(3) });
    assert_eq!(solo.version(), zxid(1));
}

#[test]
fn membership_committed_before_uptodate_is_effective_after_it() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    let (proposed, proposal) = reconfig(zxid(1));
    solo.follow(None);
    for packet in [Packet::Diff(zxid(1), None), Packet::Proposal(proposal), Packet::Commit(zxid(1))] {
        solo.hear(packet);
    }
    solo.hear(new_leader(&proposed));
    solo.hear(Packet::UpToDate);
    assert_eq!(solo.version(), zxid(1));
}

/// A learner whose link breaks between a reconfig's proposal and its commit already has the proposal in its log.
#[test]
fn reconfig_that_was_proposed_on_an_earlier_link_takes_effect() {
    for commit in [Packet::CommitAndActivate { zxid: zxid(1), leader: id(3) }, Packet::Commit(zxid(1))] {
        let initial = EnsembleConfig { version: zxid(0), ..ensemble(&[1, 2, 3], &[]) };
        let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
        let (proposed, proposal) = reconfig(zxid(1));
        let mark = Some(Box::default());
        solo.follow(mark.clone());
        for packet in [Packet::Diff(Zxid::ZERO, None), new_leader(&initial), Packet::UpToDate] {
            solo.hear(packet);
        }
        solo.hear(Packet::Proposal(proposal));
        solo.tell(Input::LinkDown(LINK));
        solo.follow(mark);
        for packet in [Packet::Diff(Zxid::ZERO, None), new_leader(&initial), Packet::UpToDate] {
            solo.hear(packet);
        }
        assert_eq!(solo.zab.ensemble_proposed(), Some(&proposed), "its log holds it");
        solo.hear(commit);
        assert_eq!(solo.version(), zxid(1));
    }
}

/// A leader without other voters, with one Quorate learner in sync.
fn leading() -> Solo {
    let mut solo = Solo::new(ensemble(&[1], &[]));
    assert_eq!(solo.zab.status(), ServerState::Leading(Epoch(1)));
    join(&mut solo, Zxid::ZERO);
    solo
}

fn join(solo: &mut Solo, last: Zxid) {
    let mark = Some(Box::default());
    solo.tell(Input::LinkUp { link: LINK, dialed: None });
    let (accepted, id, config_version) = (Epoch(1), Some(id(4)), Some(Zxid::ZERO));
    solo.hear(Packet::LearnerInfo { observer: false, accepted, id, config_version, mark });
    solo.hear(Packet::AckEpoch { current: Some(Epoch(0)), last });
    solo.hear(Packet::Ack(zxid(0)));
    assert!(solo.sent.contains(&Packet::UpToDate), "{:?}", solo.sent);
}

#[test]
fn guest_with_a_member_id_is_rejected() {
    for (claimed, is_refused) in [(4, true), (1, true), (9, false)] {
        let mut solo = Solo::new(ensemble(&[1], &[4]));
        solo.tell(Input::LinkUp { link: LINK, dialed: None });
        let (accepted, id, config_version) = (Epoch(0), Some(id(claimed)), Some(Zxid::ZERO));
        let mark = Some(Box::new(QuorateExtension {
            sessions: Some(SessionId::NONE),
            ..QuorateExtension::default()
        }));
        solo.hear(Packet::LearnerInfo { observer: true, accepted, id, config_version, mark });
        assert_eq!(solo.dropped == [LINK], is_refused, "{claimed}");
        assert_eq!(solo.has_sent(|packet| matches!(packet, Packet::LeaderInfo { .. })), !is_refused);
    }
}

#[test]
fn ack_of_an_unsent_proposal_closes_the_link() {
    for bad in [zxid(9), Zxid(i64::MAX), Zxid(i64::MIN + 1), Zxid(-5)] {
        let mut solo = leading();
        solo.hear(Packet::Ack(bad));
        assert_eq!(solo.dropped, vec![LINK], "{bad}");
    }
}

#[test]
fn unknown_peer_that_trickles_bytes_is_dropped() {
    let mut solo = leading();
    let guest = LinkId(2);
    solo.tell(Input::LinkUp { link: guest, dialed: None });
    for _ in 0..200 {
        solo.now += TICK / 2;
        solo.tell(Input::Progress(guest));
        solo.tell(Input::Packet(guest, Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }));
        solo.tell(Input::Packet(LINK, Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }));
        solo.tell(Input::Tick);
    }
    assert_eq!(solo.dropped, vec![guest]);
}

#[test]
fn out_of_range_election_round_is_not_adopted() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    for round in [i64::MAX, i64::MAX - 1] {
        let vote = Vote { leader: id(3), zxid: Zxid::ZERO, round, epoch: 1 };
        let state = PeerState::Looking;
        solo.tell(Input::Vote(
            id(3),
            Notification { state, vote, version: 2, config: None, history: None, report: None },
        ));
    }
    assert_eq!(solo.zab.inspect().round, 1);
    solo.follow(None);
}

/// A reconfig at the end of the leader's history is committed with the epoch, so the epoch needs a quorum of the
/// proposed membership, too.
#[test]
fn epoch_needs_a_quorum_of_the_proposed_membership_too() {
    let (_, proposal) = reconfig(zxid(1)); // of 1, 2 and 3 into 1, 2, 3 and 4
    let mut solo = Solo::holding(ensemble(&[1, 2, 3], &[]), proposal);
    solo.be_elected(&[2, 3, 4]);
    let is_invited = |solo: &Solo| solo.has_sent(|packet| matches!(packet, Packet::LeaderInfo { .. }));
    let is_synced = |solo: &Solo| solo.has_sent(|packet| matches!(packet, Packet::Diff(..)));
    solo.greeted_by(2);
    assert!(!is_invited(&solo), "1 and 2 are no quorum of the proposed membership");
    solo.greeted_by(4);
    assert!(is_invited(&solo));
    solo.accepted_by(2, zxid(1));
    assert!(!is_synced(&solo), "1 and 2 are no quorum of the proposed membership");
    solo.accepted_by(4, zxid(1));
    assert!(is_synced(&solo));
}

#[test]
fn requested_tree_is_sent_only_if_it_has_all_txns_of_the_learner() {
    for is_committed in [false, true] {
        let (mut solo, last) = (leading_two(), Zxid::new(Epoch(2), 1));
        let now = Now { mono: Millis(solo.now), wall_ms: 0 };
        solo.zab.propose(now, Proposal { zxid: last, txn: txn(last, 1, b"x") });
        solo.tell(Input::Tick);
        if is_committed {
            solo.tell(Input::Packet(LinkId(2), Packet::Ack(last)));
        }

        solo.greeted_by(3);
        solo.sent.clear();
        solo.tell(Input::Packet(LinkId(3), Packet::AckEpochForSnapshot { current: Epoch(2), last }));
        assert!(solo.has_sent(|packet| matches!(packet, Packet::NewLeader { .. })), "{:?}", solo.sent);
        let keeps_log = solo.has_sent(|packet| matches!(packet, Packet::Diff(..)));
        assert_eq!(keeps_log, !is_committed, "the learner keeps a txn that the tree lacks");
    }
}

#[test]
fn leader_steps_down_when_learners_ahead_of_it_leave_no_quorum() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.be_elected(&[2, 3]);
    for n in [2, 3] {
        solo.greeted_by(n);
    }
    solo.accepted_by(2, zxid(1));
    assert_eq!(solo.dropped, vec![LinkId(2)]);
    assert_eq!(solo.zab.status(), ServerState::Discovering, "3 may follow");
    solo.accepted_by(3, zxid(1));
    assert_eq!(solo.zab.status(), ServerState::Looking);
}

#[test]
fn leader_steps_down_when_one_learner_is_ahead_and_the_other_unreachable() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.be_elected(&[2, 3]);
    solo.greeted_by(2);
    solo.now += 700;
    solo.accepted_by(2, zxid(1));
    assert_eq!(solo.zab.status(), ServerState::Looking);
}

/// It may still have followed a leader when the better vote was sent, and the next resend may be far away.
#[test]
fn voter_with_a_worse_vote_gets_the_better_one_immediately() {
    let proposal = Proposal { zxid: zxid(1), txn: txn(zxid(1), 5, b"x") };
    let mut solo = Solo::holding(ensemble(&[1, 2, 3], &[]), proposal);
    solo.votes.clear();
    solo.hear_vote(2, 2, Zxid::ZERO);
    let told: Vec<(ServerId, PeerState, ServerId)> =
        solo.votes.iter().map(|(to, told)| (*to, told.state, told.vote.leader)).collect();
    assert_eq!(told, vec![(id(2), PeerState::Looking, id(1))]);
    solo.votes.clear();
    solo.hear_vote(2, 1, zxid(1));
    assert_eq!(solo.votes, vec![], "an agreement needs no answer");
}

/// Servers whose vote is only proposed have no candidate. Their round is later than this one if the server that they
/// wait for has restarted.
#[test]
fn round_of_a_voter_without_a_candidate_is_adopted() {
    let (_, proposal) = reconfig(zxid(1)); // of 1 alone into 1, 2, 3 and 4
    let mut solo = Solo::holding(ensemble(&[1], &[]), proposal);
    solo.votes.clear();
    let hear = |solo: &mut Solo, from: i64, leader: ServerId| {
        let vote = Vote { leader, zxid: zxid(1), round: 5, epoch: 1 };
        let notification = Notification {
            state: PeerState::Looking,
            vote,
            version: 2,
            config: None,
            history: None,
            report: None,
        };
        solo.tell(Input::Vote(id(from), notification));
    };
    hear(&mut solo, 2, ServerId::NOBODY);
    let told: Vec<(i64, ServerId)> =
        solo.votes.iter().map(|(_, told)| (told.vote.round, told.vote.leader)).collect();
    assert_eq!(told, vec![(5, id(1)); 3]);
    for n in [2, 3, 4] {
        hear(&mut solo, n, id(1));
    }
    assert_eq!(solo.zab.status(), ServerState::Discovering);
}

/// Advances the time without packets until the server looks for a leader. The server runs for `runs` ms, then is paused
/// for `pause` ms, and so on. Returns how long that took, in ms.
fn cut_off(mut solo: Solo, runs: u64, pause: u64) -> u64 {
    let begun = solo.now;
    while solo.zab.status() != ServerState::Looking {
        assert!(solo.now < begun + 20_000, "cut off, and in office for ever");
        for _ in 0..runs / STEP {
            solo.now += STEP;
            solo.tell(Input::Tick);
        }
        solo.now += pause;
        solo.tell(Input::Tick);
    }
    solo.now - begun
}

#[test]
fn repeated_pauses_extend_the_timeout_by_one_pause_only() {
    let quorate = || Some(Box::default());
    for pause in [0, 600, 900] {
        for solo in [leading_two(), following(settings(), None), following(settings(), quorate())] {
            let took = cut_off(solo, 100, pause);
            // The limit may pass during the next pause.
            assert!((1_000..=1_000 + 2 * pause + 100).contains(&took), "{took} ms with pauses of {pause} ms");
        }
    }
}

#[test]
fn single_pause_of_any_length_causes_no_timeout() {
    for mut solo in [leading_two(), following(settings(), None)] {
        let before = solo.zab.status();
        solo.now += 60_000;
        solo.tell(Input::Tick);
        solo.now += 900;
        solo.tell(Input::Tick);
        assert_eq!(solo.zab.status(), before);
    }
}

#[test]
fn silent_quorate_leader_has_its_own_timeout() {
    let settings = || Settings { leader_silence_max: Millis(300), ..settings() };
    assert_eq!(cut_off(following(settings(), Some(Box::default())), STEP, 0), 320);
    assert_eq!(cut_off(following(settings(), None), STEP, 0), 1_020);
}

#[test]
fn short_session_triggers_a_report_before_the_next_ping() {
    let mut solo = following(settings(), None);
    solo.sent.clear();
    let touch = |solo: &mut Solo, session: i64, timeout_ms: i32| {
        solo.zab.touch(SessionId(session), timeout_ms);
        solo.tell(Input::Tick);
        std::mem::take(&mut solo.sent)
    };
    assert_eq!(touch(&mut solo, 1, 400), []);
    let at_once = Packet::Pong { zxid: Zxid::NONE, touched: vec![(SessionId(1), 400), (SessionId(2), 399)] };
    assert_eq!(touch(&mut solo, 2, 399), [at_once]);
    solo.hear(Packet::Ping(zxid(0)));
    let touched = vec![(SessionId(1), 400), (SessionId(2), 399)];
    assert_eq!(solo.sent, [Packet::Pong { zxid: zxid(0), touched }]);
}

/// The tree of an Apache ZooKeeper leader changes while it is sent, and proposals are queued before that.
#[test]
fn proposals_covered_by_an_apache_snapshot_are_skipped() {
    let initial = EnsembleConfig { version: zxid(0), ..ensemble(&[1, 2, 3], &[]) };
    let propose = |counter| {
        let zxid = zxid(counter);
        Packet::Proposal(Proposal { zxid, txn: txn(zxid, 5, b"x") })
    };
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.follow(None);
    solo.sent.clear();
    solo.hear(Packet::Snap { zxid: zxid(5), body: Bytes::from_static(b"tree") });
    for counter in 4..=7 {
        solo.hear(propose(counter));
        solo.hear(Packet::Commit(zxid(counter)));
    }
    solo.hear(propose(8));
    assert_eq!((&solo.completed[..], &solo.installed[..]), (&[zxid(6), zxid(7)][..], &[][..]));
    solo.hear(new_leader(&initial));
    assert_eq!(solo.installed, [zxid(7)]);
    solo.hear(Packet::UpToDate);
    assert_eq!(solo.zab.status(), ServerState::Following(id(3), Epoch(1)));
    assert_eq!(solo.sent, [zxid(0), zxid(0), zxid(8)].map(Packet::Ack));
    solo.hear(Packet::Commit(zxid(8)));
    assert_eq!(solo.zab.committed(), zxid(8));
    assert!(solo.dropped.is_empty());
}

#[test]
fn proposal_that_does_not_follow_an_apache_snapshot_closes_the_link() {
    for (first, second) in [(7, 8), (4, 6), (4, 4)] {
        let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
        solo.follow(None);
        solo.hear(Packet::Snap { zxid: zxid(5), body: Bytes::from_static(b"tree") });
        for counter in [first, second] {
            solo.hear(Packet::Proposal(Proposal { zxid: zxid(counter), txn: txn(zxid(counter), 5, b"x") }));
        }
        assert_eq!((solo.dropped, solo.installed), (vec![LINK], vec![]), "{first}, {second}");
        assert_eq!(solo.zab.inspect().last_logged, Zxid::ZERO);
    }
}

/// A leader without other voters and with little memory. Txns 6 to 9 were proposed while server 4 installed the tree at
/// txn 5.
fn leading_one_far_behind(mark: Option<Box<QuorateExtension>>) -> Solo {
    let settings = Settings { commit_log_count: 1, pinned_bytes_max: 0, ..settings() };
    let mut solo = Solo::with(settings, ensemble(&[1], &[]), Disk::default());
    propose(&mut solo, 5);
    solo.tell(Input::LinkUp { link: LINK, dialed: None });
    let (observer, accepted, config_version) = (false, Epoch(0), Some(Zxid::ZERO));
    solo.hear(Packet::LearnerInfo { observer, accepted, id: Some(id(4)), config_version, mark });
    solo.hear(Packet::AckEpoch { current: Some(Epoch(0)), last: Zxid::ZERO });
    propose(&mut solo, 4);
    solo.sent.clear();
    solo.hear(Packet::Ack(zxid(0)));
    assert_eq!((&solo.sent[..], &solo.log_reads[..]), (&[Packet::UpToDate][..], &[zxid(5)][..]));
    solo
}

fn propose(solo: &mut Solo, count: usize) {
    for _ in 0..count {
        let zxid = solo.zab.next_zxid().expect("it leads");
        let now = Now { mono: Millis(solo.now), wall_ms: 0 };
        solo.zab.propose(now, Proposal { zxid, txn: txn(zxid, 5, b"x") });
        solo.tell(Input::Tick);
    }
}

/// An Apache ZooKeeper learner serves clients after UPTODATE, even if it is not in sync, so that their syncs must wait.
#[test]
fn learner_syncs_from_the_disk_log_beyond_the_memory_tail() {
    for mark in [None, Some(Box::default())] {
        let is_quorate = mark.is_some();
        let mut solo = leading_one_far_behind(mark);
        let sync = ForwardedRequest {
            session: SessionId(1),
            cxid: 1,
            op: 9,
            body: Bytes::new(),
            identities: Default::default(),
        };
        solo.hear(Packet::Request(sync));
        propose(&mut solo, 2);
        let part = |solo: &Solo, from: usize, to: usize| {
            let next = LogPosition { after: solo.log[to - 1].0, at: None };
            Input::LogRead(LINK, Ok(TxnBatch { txns: solo.log[from..to].to_vec(), next }))
        };
        solo.tell(part(&solo, 5, 6));
        assert_eq!(solo.log_reads, [zxid(5)], "the next part is read when this one was taken");
        solo.hear(Packet::Ack(zxid(6)));
        assert_eq!(solo.log_reads, [zxid(5), zxid(6)]);
        let is_level = |packet: &Packet| matches!(packet, Packet::Ping(last) if *last != Zxid::NONE);
        assert_eq!(solo.has_sent(is_level), !is_quorate);
        solo.tell(part(&solo, 6, 10));
        let told = solo.sent.iter().filter(|packet| !matches!(packet, Packet::Ping(_) | Packet::Proposal(_)));
        let mut expected = vec![Packet::UpToDate];
        expected.extend((6..=9).map(|counter| Packet::Commit(zxid(counter))));
        expected.extend([Packet::Sync, Packet::Commit(zxid(10)), Packet::Commit(zxid(11))]);
        assert_eq!(told.cloned().collect::<Vec<_>>(), expected);
        assert!(solo.has_sent(is_level) && solo.dropped.is_empty());
    }
}

#[test]
fn learner_must_reconnect_if_its_txns_cannot_be_read() {
    for part in [
        Err("gone".to_owned()),
        Ok(TxnBatch { txns: vec![], next: LogPosition { after: zxid(5), at: None } }),
    ] {
        let mut solo = leading_one_far_behind(None);
        solo.tell(Input::LogRead(LINK, part));
        assert_eq!(solo.dropped, [LINK]);
    }
}

#[test]
fn server_without_a_vote_ends_its_backoff_when_it_hears_a_new_leader() {
    let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), Disk::blank());
    for _ in 0..10 {
        solo.now += 2_000;
        solo.tell(Input::Tick);
    }

    let (state, vote) = (PeerState::Leading, Vote { leader: id(3), zxid: Zxid(7), round: 5, epoch: 1 });
    let leading = Notification { state, vote, version: 2, config: None, history: None, report: None };
    solo.tell(Input::Vote(id(3), leading));
    solo.votes.clear();
    solo.now += 200;
    solo.tell(Input::Tick);
    assert!(solo.votes.iter().any(|(to, _)| *to == id(2)));
}
