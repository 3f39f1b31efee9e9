//! Renewals of the lease, and a leader's fitness, on one server.
//!
//! See also: the server under test (`solo`).

use super::solo::{Solo, following, leading_two, zxid};
use super::*;
use crate::LeaseKind;
use crate::codec::packet::SYNC_OP;
use quorate_base::{DiskSpace, SessionId};

const SESSION: SessionId = SessionId(7);

fn now(solo: &Solo) -> Now {
    Now { mono: Millis(solo.now), wall_ms: 0 }
}

/// Begins a renewal a millisecond later, and returns that time.
fn renew(solo: &mut Solo) -> Millis {
    solo.now += 1;
    solo.zab.renew_lease(now(solo));
    solo.tell(Input::Tick);
    Millis(solo.now)
}

fn proposal(zxid: Zxid) -> Proposal {
    Proposal { zxid, txn: txn(zxid, 5, &[]) }
}

/// Lets these followers reply to every ping that was sent to them.
fn reply_to_pings(solo: &mut Solo, followers: &[u64]) {
    let sent = std::mem::take(&mut solo.sent).into_iter().zip(std::mem::take(&mut solo.sent_on));
    for (packet, link) in sent.filter(|(_, link)| followers.contains(&link.0)) {
        if let Packet::Ping(zxid) = packet {
            solo.tell(Input::Packet(link, Packet::Pong { zxid, touched: Vec::new() }));
        }
    }
}

#[test]
fn leader_renews_its_lease_only_when_a_quorum_confirms_it() {
    let mut solo = leading_two();
    reply_to_pings(&mut solo, &[2]);
    let (first, second) = (renew(&mut solo), renew(&mut solo));
    assert_eq!((solo.zab.lease_kind(), solo.zab.inspect().pending_syncs), (Some(LeaseKind::Full), 0));
    assert_eq!(solo.renewed, []);
    reply_to_pings(&mut solo, &[2]);
    assert_eq!(solo.renewed, [first], "the second one began after that ping");
    reply_to_pings(&mut solo, &[2]);
    assert_eq!((&solo.renewed, solo.synced), (&vec![first, second], 0));
}

#[test]
fn follower_sends_its_touches_before_the_sync_of_a_renewal() {
    let mut solo = following(settings(), Some(Box::default()));
    solo.sent.clear();
    solo.zab.touch(SESSION, 10_000);
    solo.zab.sync(SESSION, 1, "/");
    let started = renew(&mut solo);
    let [_, Packet::Pong { zxid: Zxid::NONE, touched }, Packet::Request(sync)] = &solo.sent[..] else {
        panic!("{:?}", solo.sent);
    };
    assert_eq!((&touched[..], sync.op, sync.session), (&[(SESSION, 10_000)][..], SYNC_OP, SessionId::NONE));
    assert_eq!(solo.zab.inspect().pending_syncs, 1, "only the client's");

    solo.hear(Packet::Sync);
    assert_eq!((solo.synced, solo.renewed.len()), (1, 0));
    solo.hear(Packet::Sync);
    assert_eq!((solo.synced, solo.renewed), (1, vec![started]));
}

#[test]
fn renewal_behind_apache_waits_for_the_delivery_of_earlier_commits() {
    let mut solo = following(Settings { pinned_bytes_max: 0, ..settings() }, None);
    assert_eq!(solo.zab.lease_kind(), Some(LeaseKind::SyncLimit));
    let started = renew(&mut solo);
    assert_eq!(solo.sent.last(), Some(&Packet::Revalidate { session: SessionId::NONE, timeout_ms: 0 }));

    solo.is_disk_hanging = true;
    for counter in [1, 2] {
        solo.hear(Packet::Proposal(proposal(zxid(counter))));
        solo.hear(Packet::Commit(zxid(counter)));
    }
    solo.hear(Packet::Revalidated { session: SessionId::NONE, valid: false, info: None });
    assert_eq!(solo.renewed, [], "the second txn is beyond the bound");
    solo.tell(Input::Synced(solo.zab.ctx.effects.written()));
    assert_eq!((solo.renewed, solo.revalidated), (vec![started], vec![]));
}

#[test]
fn sole_voter_renews_without_a_sync() {
    let mut solo = Solo::new(ensemble(&[1], &[2]));
    solo.is_disk_hanging = true;
    solo.zab.propose(now(&solo), proposal(zxid(1)));
    let started = renew(&mut solo);
    assert_eq!((solo.zab.lease_kind(), solo.renewed), (Some(LeaseKind::Unlimited), vec![started]));
}

#[test]
fn follower_reports_a_full_disk_before_each_pong() {
    let mut solo = following(settings(), Some(Box::default()));
    let pong = Packet::Pong { zxid: zxid(0), touched: Vec::new() };
    for (space, repeated) in [(DiskSpace::Low, true), (DiskSpace::Enough, false)] {
        solo.sent.clear();
        solo.zab.set_disk_space(space);
        solo.hear(Packet::Ping(zxid(0)));
        let mut expected = vec![Packet::SpaceReport(space); 1 + usize::from(repeated)];
        expected.push(pong.clone());
        assert_eq!(solo.sent, expected);
    }
}

#[test]
fn full_leader_waits_for_a_pong_before_it_assumes_free_space() {
    let mut solo = leading_two();
    // Its disk was full before it led.
    solo.zab.ctx.resources.set_space(DiskSpace::Low);
    solo.now += TICK;
    solo.tell(Input::Tick);
    assert_eq!((solo.zab.status(), solo.zab.transferring()), (ServerState::Leading(Epoch(2)), None));
    reply_to_pings(&mut solo, &[2]);
    solo.tell(Input::Tick);
    assert_eq!(solo.zab.transferring(), Some(id(2)));
    reply_to_pings(&mut solo, &[2]);
    assert_eq!(solo.zab.status(), ServerState::Joining(id(2)));
}

/// Lets a leader of three wait for its disk for `ms`, while these followers log its txn. Returns its status then.
fn status_after_hang(ms: u64, logging: &[u64]) -> ServerState {
    let mut solo = leading_two();
    solo.greeted_by(3);
    solo.accepted_by(3, Zxid::ZERO);
    solo.tell(Input::Packet(LinkId(3), Packet::Ack(Zxid::new(Epoch(2), 0))));

    solo.is_disk_hanging = true;
    let zxid = Zxid::new(Epoch(2), 1);
    solo.zab.propose(now(&solo), proposal(zxid));
    solo.tell(Input::Tick);
    logging.iter().for_each(|link| solo.tell(Input::Packet(LinkId(*link), Packet::Ack(zxid))));
    for _ in 0..ms / STEP {
        solo.now += STEP;
        solo.tell(Input::Tick);
        reply_to_pings(&mut solo, &[2, 3]);
        assert_eq!(solo.zab.transferring(), None, "no transfer is left waiting");
    }
    solo.zab.status()
}

#[test]
fn leader_with_a_hanging_disk_hands_over_only_if_the_others_commit() {
    let leading = ServerState::Leading(Epoch(2));
    assert_eq!(status_after_hang(950, &[2, 3]), leading, "less than syncLimit");
    assert_eq!(status_after_hang(1_050, &[2, 3]), ServerState::Joining(id(3)));
    assert_eq!(status_after_hang(900, &[2]), leading);
    assert_eq!(status_after_hang(900, &[]), leading);
}
