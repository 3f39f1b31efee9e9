//! Cumulative ACKs and commits, which only a peer that has announced them may get.

use super::solo::{LINK, Solo, following, zxid};
use super::*;
use crate::ForwardedRequest;
use crate::codec::packet::{QuorateExtension, SYNC_OP};
use quorate_base::SessionId;

#[test]
fn only_a_leader_that_accepts_ranges_gets_cumulative_acks() {
    for (mark, expected) in [(None, &[1, 2, 3][..]), (without_ranges(), &[1, 2, 3]), (with_ranges(), &[3])] {
        let solo = following_with_three_txns(mark);
        assert_eq!(solo.sent, Vec::from_iter(expected.iter().map(|counter| Packet::Ack(zxid(*counter)))));
    }
}

#[test]
fn only_a_follower_that_accepts_ranges_gets_cumulative_commits() {
    let mut solo =
        leading([(false, None), (false, without_ranges()), (false, with_ranges()), (true, with_ranges())]);
    propose(&mut solo, [1, 2, 3]);
    solo.tell(Input::Tick);

    let single = [1, 2, 3].map(|counter| Packet::Commit(zxid(counter)));
    assert_eq!(commits_on(&solo, 2), single, "Apache ZooKeeper");
    assert_eq!(commits_on(&solo, 3), single, "an extension without ranges");
    assert_eq!(commits_on(&solo, 4), [range(1, 3)]);
    assert_eq!(
        commits_on(&solo, 5),
        [1, 2, 3].map(|counter| Packet::Inform(proposal(counter))),
        "an observer"
    );
}

#[test]
fn commit_range_does_not_pass_the_reply_to_a_sync() {
    let mut solo = leading([(false, with_ranges())]);
    solo.is_disk_hanging = true;
    propose(&mut solo, [1]);
    let (session, body, identities) = (SessionId(1), Bytes::new(), Default::default());
    let sync = ForwardedRequest { session, cxid: 1, op: SYNC_OP, body, identities };
    solo.tell(Input::Packet(LinkId(2), Packet::Request(sync)));

    solo.is_disk_hanging = false;
    propose(&mut solo, [2, 3]);
    solo.tell(Input::Tick);
    assert_eq!(commits_on(&solo, 2), [Packet::Commit(zxid(1)), Packet::Sync, range(2, 3)]);
}

#[test]
fn commit_range_delivers_exactly_its_txns() {
    let mut solo = following_with_three_txns(with_ranges());
    solo.hear(range(1, 2));
    assert_eq!((solo.delivered, solo.dropped), (vec![zxid(1), zxid(2)], vec![]));
}

#[test]
fn commit_range_after_a_gap_or_beyond_the_log_closes_the_link() {
    for packet in [range(2, 3), range(1, 4)] {
        let mut solo = following_with_three_txns(with_ranges());
        solo.hear(packet);
        assert_eq!((solo.delivered, solo.dropped), (vec![], vec![LINK]));
    }
}

fn without_ranges() -> Option<Box<QuorateExtension>> {
    Some(Box::default())
}

fn with_ranges() -> Option<Box<QuorateExtension>> {
    Some(Box::new(QuorateExtension { accepts_ranges: true, ..QuorateExtension::default() }))
}

/// A follower that has logged three txns with one sync.
fn following_with_three_txns(mark: Option<Box<QuorateExtension>>) -> Solo {
    let mut solo = following(settings(), mark);
    solo.sent.clear();
    for counter in 1..=3 {
        assert_eq!(solo.sent, [], "no ACK precedes the sync");
        solo.is_disk_hanging = counter < 3;
        solo.hear(Packet::Proposal(proposal(counter)));
    }
    solo
}

/// The only voter, with learners in sync on the links from 2 on. Each is an observer or not, and has an extension.
fn leading(learners: impl IntoIterator<Item = (bool, Option<Box<QuorateExtension>>)>) -> Solo {
    let mut solo = Solo::new(ensemble(&[1], &[]));
    for (number, (observer, mark)) in (2..).zip(learners) {
        let (link, accepted, config_version) = (LinkId(number as u64), Epoch(0), Some(Zxid::ZERO));
        solo.tell(Input::LinkUp { link, dialed: None });
        for packet in [
            Packet::LearnerInfo { observer, accepted, id: Some(id(number)), config_version, mark },
            Packet::AckEpoch { current: Some(Epoch(0)), last: Zxid::ZERO },
            Packet::Ack(zxid(0)),
        ] {
            solo.tell(Input::Packet(link, packet));
        }
    }
    solo
}

fn propose(solo: &mut Solo, counters: impl IntoIterator<Item = u32>) {
    counters.into_iter().for_each(|counter| solo.zab.propose(at(solo.now), proposal(counter)));
}

/// Returns the commits and the replies to syncs that a link has got.
fn commits_on(solo: &Solo, link: u64) -> Vec<Packet> {
    let sent =
        solo.sent.iter().zip(&solo.sent_on).filter(|(_, on)| on.0 == link).map(|(packet, _)| packet.clone());
    sent.filter(|it| {
        matches!(it, Packet::Commit(_) | Packet::CommitRange { .. } | Packet::Inform(_) | Packet::Sync)
    })
    .collect()
}

fn proposal(counter: u32) -> Proposal {
    Proposal { zxid: zxid(counter), txn: txn(zxid(counter), 5, b"x") }
}

fn range(first: u32, last: u32) -> Packet {
    Packet::CommitRange { first: zxid(first), last: zxid(last) }
}
