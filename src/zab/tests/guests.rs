//! Packets of honest and lying guests: none counts as a vote or an acknowledgement.
//!
//! In: packets of guests. Out: the member's replies and disconnections.
//!
//! See also: the server under test (`solo`), synchronization of guests (`observers`), guests under faults
//! (`tests/sim`).

use super::solo::{LINK, Solo, following, zxid};
use super::*;
use crate::codec::packet::{ForwardedRequest, QuorateExtension};
use quorate_base::SessionId;

/// The link of the guest to the server under test.
const GUEST: LinkId = LinkId(2);

fn greeting(as_id: i64) -> Packet {
    let mark =
        Some(Box::new(QuorateExtension { sessions: Some(SessionId::NONE), ..QuorateExtension::default() }));
    let (accepted, config_version) = (Epoch(0), None);
    Packet::LearnerInfo { observer: true, accepted, id: Some(id(as_id)), config_version, mark }
}

impl Solo {
    fn guest_says(&mut self, packet: Packet) {
        self.tell(Input::Packet(GUEST, packet));
    }

    fn guest_greets(&mut self, as_id: i64) {
        self.tell(Input::LinkUp { link: GUEST, dialed: None });
        self.guest_says(greeting(as_id));
    }

    /// A guest connects, claims this txn, and is called in sync.
    fn feeds_guest(&mut self, as_id: i64, last: Zxid) {
        self.guest_greets(as_id);
        self.guest_says(Packet::AckEpoch { current: Some(Epoch(1)), last });
        self.guest_says(Packet::Ack(zxid(0)));
        assert!(self.has_sent(|packet| *packet == Packet::UpToDate), "{:?}", self.sent);
    }

    /// A learner without a vote that is no guest.
    fn feeds_server(&mut self, n: i64) {
        self.tell(Input::LinkUp { link: LINK, dialed: None });
        let (accepted, config_version, mark) = (Epoch(1), Some(Zxid::ZERO), Some(Box::default()));
        let info = Packet::LearnerInfo { observer: false, accepted, id: Some(id(n)), config_version, mark };
        for packet in [info, Packet::AckEpoch { current: None, last: Zxid::ZERO }, Packet::Ack(zxid(0))] {
            self.hear(packet);
        }
    }

    fn proposes(&mut self, kind: i32, body: &[u8]) {
        let zxid = self.zab.next_zxid().expect("it leads");
        let now = Now { mono: Millis(self.now), wall_ms: 0 };
        self.zab.propose(now, Proposal { zxid, txn: txn(zxid, kind, body) });
        self.zab.finish_step(now);
    }

    fn proposes_members(&mut self, voters: &[i64]) {
        let version = self.zab.next_zxid().expect("it leads");
        let mut body = Writer::new();
        let members = EnsembleConfig { version, ..ensemble(voters, &[]) };
        body.string("/zookeeper/config").string(&members.to_string()).i32(-1);
        self.proposes(16, &body.finish());
    }
}

/// The replies of a guest with a member's id could confirm a leader that has no followers left.
#[test]
fn guest_is_disconnected_when_its_id_joins_the_membership() {
    let mut solo = Solo::new(ensemble(&[1], &[]));
    solo.feeds_guest(4, Zxid::ZERO);
    solo.proposes_members(&[1, 5]);
    solo.tell(Input::Tick);
    assert_eq!(solo.dropped, vec![]);
    let mut solo = Solo::new(ensemble(&[1], &[]));
    solo.feeds_guest(4, Zxid::ZERO);
    solo.proposes_members(&[1, 4]);
    solo.tell(Input::Tick);
    assert_eq!(solo.dropped, vec![GUEST]);
    assert_eq!(solo.version(), zxid(0), "server 4 has not acknowledged its membership");
}

#[test]
fn guest_does_not_displace_a_joining_server() {
    let mut solo = Solo::new(ensemble(&[1], &[]));
    solo.feeds_server(4);
    solo.guest_greets(4);
    assert_eq!(solo.dropped, vec![GUEST]);
    let mut solo = Solo::new(ensemble(&[1], &[]));
    solo.feeds_guest(4, Zxid::ZERO);
    solo.feeds_server(4);
    assert_eq!(solo.dropped, vec![GUEST]);
}

/// A learner delivers the txn that its log is truncated to. The leader synchronizes guests if all its followers run
/// Apache ZooKeeper.
#[test]
fn guest_ahead_of_the_leader_is_not_truncated_to_an_uncommitted_txn() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.be_elected(&[2, 3]);
    let (accepted, id, config_version) = (Epoch(0), Some(id(2)), Some(Zxid::ZERO));
    let info = Packet::LearnerInfo { observer: false, accepted, id, config_version, mark: None };
    solo.tell(Input::LinkUp { link: LINK, dialed: None });
    let current = Some(Epoch(0));
    for packet in [info, Packet::AckEpoch { current, last: Zxid::ZERO }, Packet::Ack(zxid(0))] {
        solo.hear(packet);
    }
    solo.proposes(5, b"x");
    solo.hear(Packet::Ack(zxid(1)));
    solo.proposes(5, b"y");
    solo.feeds_guest(9, zxid(100));
    solo.guest_says(Packet::Ack(zxid(2)));
    assert_eq!(solo.zab.committed(), zxid(1), "servers 2 and 3 have not acknowledged the second txn");
    let cut = solo.sent.iter().find_map(|packet| match packet {
        Packet::Trunc(to, _) => Some(*to),
        _ => None,
    });
    assert_eq!(cut, Some(zxid(1)), "{:?}", solo.sent);
}

/// Four guests are synchronized at a time. One that reconnects is queued behind the others.
#[test]
fn queued_guest_is_not_overtaken() {
    let mut solo = following(settings(), Some(Box::default()));
    let greet = |solo: &mut Solo, link: u64| {
        solo.tell(Input::LinkUp { link: LinkId(link), dialed: None });
        solo.tell(Input::Packet(LinkId(link), greeting(link.cast_signed())));
    };
    let invited = |solo: &Solo| {
        let sent = solo.sent.iter().zip(&solo.sent_on);
        let invited = sent.filter(|(packet, _)| matches!(packet, Packet::LeaderInfo { .. }));
        invited.map(|(_, link)| link.0).collect::<Vec<_>>()
    };
    (11..=15).for_each(|link| greet(&mut solo, link));
    assert_eq!(invited(&solo), [11, 12, 13, 14]);
    solo.tell(Input::LinkDown(LinkId(11)));
    greet(&mut solo, 16);
    assert_eq!(invited(&solo), [11, 12, 13, 14]);
    solo.tell(Input::Tick);
    assert_eq!(invited(&solo), [11, 12, 13, 14, 15]);
}

#[test]
fn paused_guest_passes_the_queue_unless_it_needs_a_snapshot() {
    for (last, dropped) in [(Zxid::ZERO, vec![]), (Zxid::NONE, vec![GUEST])] {
        let mut solo = following(settings(), Some(Box::default()));
        solo.zab.on_snapshot_sent(LinkId(99), Zxid::ZERO, 1 << 30);
        let mut paused = greeting(9);
        if let Packet::LearnerInfo { mark: Some(mark), .. } = &mut paused {
            mark.accepts_claims = true;
        }
        solo.tell(Input::LinkUp { link: GUEST, dialed: None });
        solo.guest_says(paused);
        solo.guest_says(Packet::AckEpoch { current: Some(Epoch(1)), last });
        assert_eq!(solo.has_sent(|packet| matches!(packet, Packet::Diff(..))), dropped.is_empty());
        assert_eq!(solo.dropped, dropped);
    }
}

#[test]
fn leader_without_a_quorum_refuses_guests() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.be_elected(&[2, 3]);
    let (accepted, id, config_version) = (Epoch(0), Some(id(2)), None);
    solo.tell(Input::LinkUp { link: LINK, dialed: None });
    solo.hear(Packet::LearnerInfo { observer: false, accepted, id, config_version, mark: None });
    solo.hear(Packet::AckEpoch { current: Some(Epoch(0)), last: Zxid::ZERO });
    solo.hear(Packet::Ack(zxid(0)));
    solo.tell(Input::LinkDown(LINK));
    solo.guest_greets(9);
    assert!(solo.zab.status().is_serving(), "it steps down only at a later tick");
    assert_eq!(solo.dropped, vec![GUEST]);
}

/// A member closes a link that is silent for `initLimit`, and the next attempt begins at the end of the queue.
#[test]
fn queued_guest_replies_to_pings() {
    let settings = Settings { standing: Standing::Guest, observer: true, ..settings() };
    let mut solo = Solo::with(settings, ensemble(&[2, 3], &[]), Disk::default());
    for _ in 0..100 {
        solo.now += 50;
        solo.tell(Input::Tick);
        for source in [2, 3] {
            solo.tell(Input::LinkUp { link: LINK, dialed: Some(id(source)) });
        }
        if solo.has_sent(|packet| packet.is_from_guest()) {
            break;
        }
    }
    solo.hear(Packet::Ping(Zxid::NONE));
    assert_eq!(solo.sent.last(), Some(&Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }));
}

#[test]
fn hundred_guests_that_connect_at_once_keep_their_links() {
    let mut solo = following(settings(), Some(Box::default()));
    (10..110).for_each(|link| solo.tell(Input::LinkUp { link: LinkId(link), dialed: None }));
    solo.tell(Input::Tick);
    (10..110).for_each(|link: u64| solo.tell(Input::Packet(LinkId(link), greeting(link.cast_signed()))));
    solo.now += 200;
    solo.hear(Packet::Ping(zxid(0)));
    solo.tell(Input::Tick);
    assert_eq!(solo.dropped, vec![]);
}

/// Sending trees takes time that members need for other work.
#[test]
fn large_snapshots_to_guests_are_rate_limited() {
    let mut solo = following(settings(), Some(Box::default()));
    solo.tree_bytes = 100 << 20;
    let greet = |solo: &mut Solo, link: u64| {
        solo.tell(Input::LinkUp { link: LinkId(link), dialed: None });
        solo.tell(Input::Packet(LinkId(link), greeting(link.cast_signed())));
    };
    greet(&mut solo, 11);
    solo.tell(Input::Packet(LinkId(11), Packet::AckEpoch { current: None, last: Zxid::ZERO }));
    solo.tell(Input::Packet(LinkId(11), Packet::Ack(zxid(0))));
    greet(&mut solo, 12);
    assert!(solo.has_sent(|packet| *packet == Packet::UpToDate), "{:?}", solo.sent);
    let invited = |solo: &mut Solo, later_ms: u64| {
        solo.now += later_ms;
        solo.hear(Packet::Ping(zxid(0)));
        solo.tell(Input::Tick);
        let invited = solo.sent.iter().filter(|packet| matches!(packet, Packet::LeaderInfo { .. }));
        invited.count()
    };
    assert_eq!([invited(&mut solo, 1_000), invited(&mut solo, 900), invited(&mut solo, 100)], [1, 1, 2]);
    assert_eq!(solo.dropped, vec![]);
}

fn proposal(counter: u32, session: SessionId) -> Proposal {
    let (zxid, mut body) = (zxid(counter), Writer::new());
    body.i64(session.0).i32(1).i64(zxid.0).i64(0).i32(5).raw(b"x");
    Proposal { zxid, txn: body.finish() }
}

/// A packet costs a member more than the txn in it.
#[test]
fn txns_to_guests_are_batched_unless_a_client_waits() {
    let mut solo = following(settings(), Some(Box::default()));
    let guests = 11..=14;
    for link in guests.clone() {
        solo.tell(Input::LinkUp { link: LinkId(link), dialed: None });
        solo.tell(Input::Packet(LinkId(link), greeting(link.cast_signed())));
        solo.tell(Input::Packet(
            LinkId(link),
            Packet::AckEpoch { current: Some(Epoch(0)), last: Zxid::ZERO },
        ));
        solo.tell(Input::Packet(LinkId(link), Packet::Ack(zxid(0))));
    }
    let informed = |solo: &mut Solo, link: u64| {
        let sent = solo.sent.iter().zip(&solo.sent_on).filter(|(_, on)| **on == LinkId(link));
        let informed = sent.filter_map(|(packet, _)| match packet {
            Packet::Inform(proposal) => Some(proposal.zxid.counter()),
            Packet::Sync => Some(0),
            _ => None,
        });
        informed.collect::<Vec<_>>()
    };
    let commit = |solo: &mut Solo, counter: u32, session: SessionId| {
        solo.hear(Packet::Proposal(proposal(counter, session)));
        solo.hear(Packet::Commit(zxid(counter)));
    };
    let (far, near) = (SessionId(1), SessionId(2));
    commit(&mut solo, 1, far);
    guests.clone().for_each(|link| assert_eq!(informed(&mut solo, link), [1], "after a pause nobody waits"));

    let request = |op| ForwardedRequest {
        session: near,
        cxid: 1,
        op,
        body: Bytes::new(),
        identities: Default::default(),
    };
    solo.tell(Input::Packet(LinkId(12), Packet::Request(request(5))));
    solo.tell(Input::Packet(LinkId(13), Packet::Request(request(9))));
    commit(&mut solo, 2, far);
    guests.clone().for_each(|link| assert_eq!(informed(&mut solo, link), [1]));
    commit(&mut solo, 3, near);
    solo.hear(Packet::Sync);
    let now: Vec<_> = guests.clone().map(|link| informed(&mut solo, link)).collect();
    assert_eq!(now, [vec![1], vec![1, 2, 3], vec![1, 2, 3, 0], vec![1]]);

    solo.now += 2;
    solo.tell(Input::Tick);
    guests.clone().for_each(|link| assert!(informed(&mut solo, link).contains(&3)));
    commit(&mut solo, 4, far);
    solo.now += 27;
    commit(&mut solo, 5, far);
    let now: Vec<_> = guests.map(|link| informed(&mut solo, link)).collect();
    assert_eq!(now, [vec![1, 2, 3, 4, 5], vec![1, 2, 3, 4, 5], vec![1, 2, 3, 0, 4, 5], vec![1, 2, 3, 4, 5]]);
    assert_eq!(solo.dropped, vec![]);
}

/// Hundreds of guests connect to every member while there is no leader, and are refused until one serves.
#[test]
fn many_guests_do_not_displace_voter_links_during_an_election() {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    for link in 10..110 {
        solo.tell(Input::LinkUp { link: LinkId(link), dialed: None });
        solo.tell(Input::Packet(LinkId(link), greeting(link.cast_signed())));
    }
    solo.greeted_by(2);
    solo.greeted_by(3);
    solo.tell(Input::Tick);
    let is_voters = |link: &&LinkId| link.0 < 10;
    assert_eq!(solo.dropped.iter().find(is_voters), None);
    solo.be_elected(&[2, 3]);
    assert!(solo.has_sent(|packet| matches!(packet, Packet::LeaderInfo { .. })), "both wait for its epoch");
}
