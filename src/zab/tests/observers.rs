//! Observers that sync from followers, and faults of both.
//!
//! In: a cluster whose members have an observer master port, or one server and the packets of its peer. Out: the
//! sources of observers, and their deliveries.
//!
//! Invariants:
//! * an observer delivers committed txns only, in order: the cluster checks every delivery.
//!
//! See also: observers of a leader (`scenarios`).

use super::solo::{LINK, Solo, new_leader, zxid};
use super::*;
use crate::ForwardedRequest;
use crate::codec::packet::QuorateExtension;
use quorate_base::{MemberRole, SessionId};

/// Limit of an observer's queue, in bytes, that only one test reaches.
const BYTES_MAX: usize = 1 << 20;

fn with_masters() -> Settings {
    Settings { observer_bytes_max: Some(BYTES_MAX), ..settings() }
}

/// Starts an ensemble whose observers sync from followers, and waits until all servers are in sync.
fn started(seed: u64, voters: &[i64], observers: &[i64]) -> World {
    let mut world = World::new(seed, &ensemble(voters, observers));
    world.observer_bytes_max = Some(BYTES_MAX);
    let all: Vec<i64> = voters.iter().chain(observers).copied().collect();
    for n in &all {
        world.add(id(*n), Disk::default());
        world.start(id(*n));
    }
    world.settle(&all, 3_000);
    world
}

/// The server that server `n` syncs from.
fn source(world: &World, n: i64) -> Option<i64> {
    let zab = world.nodes[&id(n)].zab.as_ref()?;
    zab.inspect().source.map(|source| source.0)
}

fn forward(world: &mut World, n: i64, body: &'static [u8]) {
    let body = Bytes::from_static(body);
    world.zab(id(n)).forward(ForwardedRequest {
        session: SessionId(1),
        cxid: 1,
        op: 5,
        body,
        identities: Default::default(),
    });
    world.perform(id(n));
}

#[test]
fn observers_learn_from_followers_and_spare_the_leader() {
    let mut world = started(1, &[1, 2, 3], &[4, 5, 6, 7, 8, 9]);
    let sources: BTreeSet<Option<i64>> = (4..=9).map(|n| source(&world, n)).collect();
    assert_eq!(sources, BTreeSet::from([Some(1), Some(2)]), "both followers serve");
    assert_eq!(world.zab(id(3)).inspect().peers.len(), 2, "the leader has its followers");
    for _ in 0..50 {
        world.propose();
        world.run(5);
    }
    world.run_until(500, |world| world.are_level(&[4, 5, 6, 7, 8, 9]));
    assert_eq!(world.nodes[&id(4)].status, ServerState::Observing(id(3), Epoch(1)));
}

#[test]
fn returning_observer_gets_a_diff_or_snapshot_from_a_follower() {
    for (missed, wants_tree) in [(5, false), (100, true)] {
        let mut world = started(2, &[1, 2, 3], &[4]);
        world.crash(id(4), Crash::Kill);
        for _ in 0..missed {
            world.propose();
            world.run(5);
        }
        world.trace.clear();
        world.start(id(4));
        // Further txns are committed during the synchronization.
        for _ in 0..40 {
            world.propose();
            world.run(5);
        }
        world.settle(&[1, 2, 3, 4], 2_000);
        assert_ne!(source(&world, 4), Some(3));
        let has_tree = world.trace.iter().any(|line| line.starts_with("s4 installs"));
        assert_eq!(has_tree, wants_tree, "{missed} txns missed");
    }
}

#[test]
fn observer_fails_over_to_another_master() {
    let mut world = started(3, &[1, 2, 3, 4, 5], &[6]);
    let first = source(&world, 6).expect("it learns");
    world.crash(id(first), Crash::Kill);
    let rest: Vec<i64> = (1..=6).filter(|n| *n != first).collect();
    let took = world.settle(&rest, 3_000);
    let second = source(&world, 6).expect("it learns again");
    assert!(second != first && second != 5 && took < 700, "s{second} after {took} ms");
    // Followers stop serving observers when they lose their leader.
    world.crash(id(5), Crash::Kill);
    let rest: Vec<i64> = rest.into_iter().filter(|n| *n != 5).collect();
    world.settle(&rest, 3_000);
    assert_ne!(source(&world, 6).map(id), world.leader());
    assert_eq!(
        world.nodes[&id(6)].status,
        ServerState::Observing(world.leader().expect("one leads"), Epoch(2))
    );
}

#[test]
fn observer_uses_the_leader_as_last_resort() {
    let mut world = started(4, &[1], &[2, 3]);
    assert_eq!((source(&world, 2), source(&world, 3)), (Some(1), Some(1)));
    world.run(1_000);
    let mut world = World::new(5, &ensemble(&[1, 2, 3], &[4]));
    for n in 1..=4 {
        world.observer_bytes_max = (n == 4).then_some(BYTES_MAX); // the voters have no such port
        world.add(id(n), Disk::default());
        world.start(id(n));
    }
    world.settle(&[1, 2, 3, 4], 3_000);
    assert_eq!(source(&world, 4), Some(3));
}

#[test]
fn observer_writes_and_syncs_through_its_master() {
    let mut world = started(6, &[1, 2, 3], &[4]);
    let master = source(&world, 4).expect("it learns");
    let before = world.canon.len();
    forward(&mut world, 4, b"from an observer");
    world.run_until(500, |world| world.canon.len() > before && world.are_level(&[1, 2, 3, 4]));
    // Each reply reaches the server that sent the request, in either order.
    for (first, second) in [(4, master), (master, 4)] {
        let before = [4, master].map(|n| world.nodes[&id(n)].synced);
        for n in [first, second] {
            world.zab(id(n)).sync(SessionId(1), 2, "/");
            world.perform(id(n));
        }
        world.run_until(500, |world| {
            [4, master].map(|n| world.nodes[&id(n)].synced) == before.map(|synced| synced + 1)
        });
    }
    world.split(&[id(3)]);
    let before = world.nodes[&id(4)].synced;
    world.zab(id(4)).sync(SessionId(1), 3, "/");
    world.perform(id(4));
    world.run(500);
    assert_eq!(world.nodes[&id(4)].synced, before, "nobody knows what a quorum has committed");
}

#[test]
fn promoted_observer_follows_the_leader_and_serves_observers() {
    let mut world = started(7, &[1, 2, 3], &[4]);
    let line = "server.4=h4:2888:3888:participant;h4:2181".to_owned();
    world
        .reconfigure(&ReconfigChange { joining: Some(line), ..ReconfigChange::default() })
        .expect("a quorum is in sync");
    world.settle(&[1, 2, 3, 4], 2_000);
    assert_eq!(world.nodes[&id(4)].status, ServerState::Following(id(3), Epoch(1)));
    assert_eq!(source(&world, 4), Some(3));
    let line = "server.5=h5:2888:3888:observer;h5:2181".to_owned();
    world
        .reconfigure(&ReconfigChange { joining: Some(line), ..ReconfigChange::default() })
        .expect("a quorum is in sync");
    world.settle(&[1, 2, 3, 4], 2_000);
    world.initial = world.zab(id(4)).ensemble().clone();
    world.add(id(5), Disk::blank());
    world.start(id(5));
    world.settle(&[1, 2, 3, 4, 5], 3_000);
    world
        .reconfigure(&ReconfigChange { leaving: Some("1".to_owned()), ..ReconfigChange::default() })
        .expect("a quorum stays");
    world.settle(&[2, 3, 4, 5], 3_000);
    assert!(matches!(source(&world, 5), Some(2 | 4)), "{:?}", source(&world, 5));
}

#[test]
fn observer_that_syncs_too_slowly_is_dropped() {
    let mut world = World::new(11, &ensemble(&[1, 2, 3], &[4]));
    world.observer_bytes_max = Some(10_000);
    for n in 1..=4 {
        world.add(id(n), Disk::default());
        world.start(id(n));
    }
    world.settle(&[1, 2, 3], 2_000);
    world.crash(id(4), Crash::Kill);
    let observer = world.nodes.get_mut(&id(4)).expect("a node");
    (observer.disk, observer.install_ms) = (Disk::blank(), 2_000);
    for _ in 0..30 {
        world.propose();
    }
    world.start(id(4));
    let held = |world: &World| {
        let zabs = [1, 2].map(|n| world.nodes[&id(n)].zab.as_ref().expect("it is up"));
        zabs.map(|zab| zab.inspect().peers.len()).iter().sum::<usize>()
    };
    world.run_until(3_000, |world| held(world) == 1);
    let mut was_dropped = false;
    for _ in 0..200 {
        let leader = world.leader().expect("it leads");
        world.propose_at(leader, 5, &[0; 1_000]);
        world.perform(leader);
        world.run(STEP);
        was_dropped |= held(&world) == 0;
    }
    assert!(was_dropped);
    world.nodes.get_mut(&id(4)).expect("a node").install_ms = 0;
    world.settle(&[1, 2, 3, 4], 8_000);
}

/// The link of an observer to the server under test.
const OBSERVER: LinkId = LinkId(2);

fn proposal(counter: u32) -> Proposal {
    Proposal { zxid: zxid(counter), txn: txn(zxid(counter), 5, b"x") }
}

/// A follower of server 3 with `count` txns, to which an observer connects whose last txn is `last`.
fn master(count: u32, last: Zxid, greeting: Packet) -> Solo {
    let members = ensemble(&[1, 2, 3], &[4]);
    let mut solo = Solo::with(with_masters(), members.clone(), Disk::default());
    solo.follow(None);
    for packet in [Packet::Diff(Zxid::ZERO, None), new_leader(&members), Packet::UpToDate] {
        solo.hear(packet);
    }
    for counter in 1..=count {
        solo.hear(Packet::Proposal(proposal(counter)));
        solo.hear(Packet::Commit(zxid(counter)));
    }
    solo.tell(Input::ObserverUp(OBSERVER));
    solo.tell(Input::Packet(OBSERVER, greeting));
    solo.tell(Input::Packet(OBSERVER, Packet::AckEpoch { current: Some(Epoch(0)), last }));
    solo
}

/// The first packet of an Apache ZooKeeper server.
fn greeting(role: MemberRole) -> Packet {
    Packet::LearnerInfo {
        observer: role == MemberRole::Observer,
        accepted: Epoch(0),
        id: Some(id(4)),
        config_version: Some(Zxid::ZERO),
        mark: None,
    }
}

impl Solo {
    /// The packets to the observer since the last call.
    fn informed(&mut self) -> Vec<Packet> {
        let sent = std::mem::take(&mut self.sent).into_iter().zip(std::mem::take(&mut self.sent_on));
        sent.filter(|(_, link)| *link == OBSERVER).map(|(packet, _)| packet).collect()
    }

    fn observer_says(&mut self, packet: Packet) {
        self.tell(Input::Packet(OBSERVER, packet));
    }
}

#[test]
fn apache_observer_gets_only_known_packets_and_committed_txns() {
    let mut solo = master(2, zxid(1), greeting(MemberRole::Observer));
    let config = Some(ensemble(&[1, 2, 3], &[4]).to_string());
    let synchronization = vec![
        Packet::LeaderInfo { epoch: Epoch(1), mark: None },
        Packet::Diff(zxid(2), None),
        Packet::Proposal(proposal(2)),
        Packet::Commit(zxid(2)),
        Packet::NewLeader { zxid: zxid(0), config },
    ];
    assert_eq!(solo.informed(), synchronization);
    solo.hear(Packet::Proposal(proposal(3)));
    solo.hear(Packet::Commit(zxid(3)));
    assert_eq!(solo.informed(), vec![], "it has not acknowledged its synchronization");
    solo.observer_says(Packet::Ack(zxid(0)));
    assert_eq!(solo.informed(), vec![Packet::UpToDate, Packet::Inform(proposal(3))]);
    solo.observer_says(Packet::Ack(zxid(0))); // as Apache does after UPTODATE
    solo.hear(Packet::Proposal(proposal(4)));
    assert_eq!(solo.informed(), vec![]);
    solo.hear(Packet::Commit(zxid(4)));
    assert_eq!(solo.informed(), vec![Packet::Inform(proposal(4))]);
    assert_eq!(solo.dropped, vec![]);
}

#[test]
fn observer_requests_are_forwarded_and_replies_keep_their_order() {
    let mut solo = master(1, zxid(1), greeting(MemberRole::Observer));
    solo.observer_says(Packet::Ack(zxid(0)));
    solo.informed();
    let (ours, theirs) = (SessionId(7), SessionId(8));
    solo.zab.revalidate(ours, 4_000);
    solo.zab.sync(ours, 1, "/");
    solo.observer_says(Packet::Revalidate { session: theirs, timeout_ms: 4_000 });
    let (body, identities) = (Bytes::new(), Default::default());
    solo.observer_says(Packet::Request(ForwardedRequest {
        session: theirs,
        cxid: 1,
        op: 9,
        body,
        identities,
    }));
    solo.observer_says(Packet::Pong { zxid: zxid(1), touched: vec![(theirs, 4_000)] });
    let asked = solo.sent.iter().zip(&solo.sent_on).filter(|(_, link)| **link == LINK).count();
    assert_eq!(asked, 4, "{:?}", solo.sent);
    for session in [ours, theirs] {
        solo.hear(Packet::Revalidated { session, valid: true, info: None });
    }
    assert_eq!(solo.revalidated, vec![ours]);
    solo.hear(Packet::Sync);
    assert_eq!(
        (solo.synced, solo.informed()),
        (1, vec![Packet::Revalidated { session: theirs, valid: true, info: None }])
    );
    solo.hear(Packet::Sync);
    assert_eq!((solo.synced, solo.informed()), (1, vec![Packet::Sync]));
    // The traffic of the session is reported with the next reply to a ping.
    solo.hear(Packet::Ping(zxid(1)));
    assert_eq!(solo.sent, vec![Packet::Pong { zxid: zxid(1), touched: vec![(theirs, 4_000)] }]);
}

/// The sync may renew the observer's lease.
#[test]
fn master_reports_the_touches_of_an_observer_before_its_sync() {
    let mut solo = master(1, zxid(1), greeting(MemberRole::Observer));
    solo.observer_says(Packet::Ack(zxid(0)));
    solo.informed();
    let (session, body, identities) = (SessionId::NONE, Bytes::new(), Default::default());
    let packets = [
        Packet::Pong { zxid: Zxid::NONE, touched: vec![(SessionId(8), 4_000)] },
        Packet::Request(ForwardedRequest { session, cxid: 0, op: 9, body, identities }),
    ];
    packets.iter().for_each(|packet| solo.observer_says(packet.clone()));
    assert_eq!(solo.sent, packets);
}

/// The observer synced from a faster member before.
#[test]
fn observer_that_is_ahead_waits_and_loses_nothing() {
    let mut solo = master(1, zxid(2), greeting(MemberRole::Observer));
    assert_eq!(solo.informed(), vec![Packet::LeaderInfo { epoch: Epoch(1), mark: None }]);
    solo.hear(Packet::Proposal(proposal(2)));
    solo.tell(Input::Tick);
    assert_eq!(solo.informed(), vec![]);
    solo.hear(Packet::Commit(zxid(2)));
    solo.tell(Input::Tick);
    assert_eq!(solo.informed().first(), Some(&Packet::Diff(zxid(2), None)));
}

#[test]
fn observer_master_port_serves_only_observers_and_only_on_followers() {
    assert_eq!(master(1, zxid(1), greeting(MemberRole::Participant)).dropped, vec![OBSERVER]);
    let mut alone = Solo::with(with_masters(), ensemble(&[1], &[4]), Disk::default());
    assert_eq!(alone.zab.status(), ServerState::Leading(Epoch(1)));
    alone.tell(Input::ObserverUp(OBSERVER));
    assert_eq!(alone.dropped, vec![OBSERVER]);
}

/// An observer with two txns in its log, the first of which was delivered. It dials an observer master.
fn observer() -> Solo {
    let mut disk = Disk::default();
    (disk.epochs.accepted, disk.epochs.current) = (Epoch(1), Epoch(1));
    disk.log.extend([proposal(1), proposal(2)].map(|proposal| (proposal.zxid, proposal.txn)));
    let mut solo = Solo::with(with_masters(), ensemble(&[2, 3, 4], &[1]), disk);
    solo.now += 300;
    solo.tell(Input::Tick);
    solo.elect();
    solo.connect();
    solo
}

impl Solo {
    /// Connects to the observer master that was dialed last, which proposes its epoch.
    fn connect(&mut self) {
        let master = *self.masters.last().expect("it dials a master");
        self.tell(Input::LinkUp { link: LINK, dialed: Some(master) });
        assert!(
            matches!(self.sent.last(), Some(Packet::LearnerInfo { observer: true, .. })),
            "{:?}",
            self.sent
        );
        self.hear(Packet::LeaderInfo { epoch: Epoch(1), mark: None });
    }

    fn join(&mut self) {
        for packet in [Packet::Diff(zxid(2), None), new_leader(&ensemble(&[2, 3, 4], &[1])), Packet::UpToDate]
        {
            self.hear(packet);
        }
        assert_eq!(self.zab.status(), ServerState::Observing(id(3), Epoch(1)));
    }
}

/// An Apache ZooKeeper master may send txns committed meanwhile before NEWLEADER, and repeat a txn.
#[test]
fn observer_applies_repeated_informs_once() {
    let mut solo = observer();
    solo.hear(Packet::Diff(zxid(2), None));
    for counter in [2, 3] {
        solo.hear(Packet::Inform(proposal(counter)));
    }
    solo.hear(new_leader(&ensemble(&[2, 3, 4], &[1])));
    for counter in [3, 4] {
        solo.hear(Packet::Inform(proposal(counter)));
    }
    solo.hear(Packet::UpToDate);
    for counter in [4, 5] {
        solo.hear(Packet::Inform(proposal(counter)));
    }
    assert_eq!(solo.delivered, [1, 2, 3, 4, 5].map(zxid));
    // An Apache ZooKeeper master closes the link after any other acknowledgement.
    let acks = solo.sent.iter().filter(|packet| matches!(packet, Packet::Ack(_)));
    assert!(acks.clone().count() == 2 && acks.clone().all(|ack| *ack == Packet::Ack(zxid(0))));
}

#[test]
fn observer_leaves_a_master_that_skips_a_txn() {
    let mut solo = observer();
    solo.join();
    solo.hear(Packet::Inform(proposal(4)));
    assert_eq!((solo.dropped.as_slice(), solo.zab.status()), ([LINK].as_slice(), ServerState::Looking));
    assert_eq!(solo.delivered, [1, 2].map(zxid));
}

#[test]
fn lagging_master_does_not_roll_back_an_observer() {
    let mut solo = observer();
    solo.join();
    solo.tell(Input::LinkDown(LINK));
    solo.now += 300;
    solo.tell(Input::Tick);
    solo.elect();
    let first = *solo.masters.last().expect("it dials another");
    solo.connect();
    solo.hear(Packet::Trunc(zxid(1), None));
    assert_eq!(solo.zab.inspect().last_logged, zxid(2));
    solo.now += 300;
    solo.tell(Input::Tick);
    solo.elect();
    assert_ne!(solo.masters.last(), Some(&first), "{:?}", solo.masters);
    solo.connect();
    let claim = Packet::AckEpoch { current: None, last: zxid(2) };
    assert_eq!(solo.sent.last(), Some(&claim), "it does not ask for a snapshot");
}

/// The ensemble id is checked on the observer master port, too.
#[test]
fn observer_of_another_ensemble_is_refused() {
    let mark = |name: &str| {
        Some(Box::new(QuorateExtension { ensemble_id: Some(name.to_owned()), ..QuorateExtension::default() }))
    };
    for (ours, theirs, is_refused) in [("a", "b", true), ("a", "a", false)] {
        let mut world = World::new(9, &ensemble(&[1, 2, 3], &[4]));
        (world.observer_bytes_max, world.ensemble_id) = (Some(BYTES_MAX), Some(ours.to_owned()));
        for n in 1..=3 {
            world.add(id(n), Disk::default());
            world.start(id(n));
        }
        world.settle(&[1, 2, 3], 2_000);
        let now = world.clock();
        let zab = world.zab(id(1));
        zab.step(now, Input::ObserverUp(LinkId(1_000)));
        let Packet::LearnerInfo { observer, accepted, id, config_version, .. } =
            greeting(MemberRole::Observer)
        else {
            panic!("an observer's first packet is LEARNERINFO");
        };
        let info = Packet::LearnerInfo { observer, accepted, id, config_version, mark: mark(theirs) };
        zab.step(now, Input::Packet(LinkId(1_000), info));
        let dropped = zab.take_effects().contains(&Effect::CloseLink(LinkId(1_000)));
        assert_eq!(dropped, is_refused);
    }
}
