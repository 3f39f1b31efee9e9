//! Starts with a log that takes many steps to apply.

use super::test_ensemble::TestEnsemble;
use super::*;
use quorate_base::{Epochs, RecoveredSnapshot};
use quorate_zab::{Packet, ServerState};

const PORTION_TXNS: usize = 3;

fn creates(count: i32) -> impl Iterator<Item = Bytes> {
    (1..=count).map(|xid| create(xid, &format!("/n{xid}"), 0))
}

#[test]
fn standalone_server_serves_only_after_its_last_portion() {
    let mut server = TestServer::new();
    let conn = server.client();
    server.frames(conn, creates(19));

    let mut settings = settings();
    settings.zab.portion_txns = PORTION_TXNS;
    let recovered = Recovered { txns: server.txns.clone(), ..Recovered::default() };
    let mut replica =
        Replica::new(server.now, settings, recovered, SEED, &secret(server.now)).expect("it recovers");
    for applied in [3, 6, 9, 12, 15, 18, 20] {
        let serves =
            replica.step(server.now, Event::Tick).any(|it| it == Effect::Status(ServerState::Standalone));
        assert_eq!((replica.summary().zxid, serves), (Zxid(applied), applied == 20));
        assert_eq!(replica.has_backlog(), !serves);
    }
}

#[test]
fn snapshot_follows_a_start_that_has_replayed_txns() {
    let mut server = TestServer::new();
    let conn = server.client();
    server.frames(conn, creates(3));

    for (txns, expected) in [(Vec::new(), 0), (server.txns.clone(), 1)] {
        let recovered = Recovered { txns, ..Recovered::default() };
        let mut replica =
            Replica::new(server.now, settings(), recovered, SEED, &secret(server.now)).expect("it recovers");
        let snapshots =
            replica.step(server.now, Event::Tick).filter(|it| matches!(it, Effect::TakeSnapshot(_)));
        assert_eq!(snapshots.count(), expected);
    }
}

#[test]
fn leader_with_a_backlog_pings_and_defers_the_requests_of_its_follower() {
    let mut ensemble = TestEnsemble::with(|settings| settings.zab.portion_txns = PORTION_TXNS);
    let at = ensemble.client(ensemble.leader());
    ensemble.frames(at, creates(300));
    let (txns, body) = (ensemble.logs[&3].clone(), ensemble.replicas[&1].service().tree.read(Tree::clone));
    (1..=3).for_each(|id| ensemble.stop(id));

    // Server 3 has to apply its whole log, and server 1 nothing.
    let zxid = body.zxid();
    let epochs = Epochs { accepted: zxid.epoch(), current: zxid.epoch() };
    let snapshot = Some(RecoveredSnapshot { zxid, body, digest: None });
    ensemble.start(1, Recovered { epochs, snapshot, ..Recovered::default() });
    ensemble.start(3, Recovered { epochs, txns, ..Recovered::default() });
    ensemble.sent.clear();
    while !ensemble.status(1).is_serving() {
        if !ensemble.run_one() {
            ensemble.now.mono = ensemble.now.mono + Millis(50);
            ensemble.queue.extend([(1, Event::Tick), (3, Event::Tick)]);
        }
    }
    assert!(ensemble.replicas[&3].has_backlog() && ensemble.status(3) == ServerState::Discovering);
    assert!(ensemble.sent.iter().any(|((from, _), packet)| *from == 3 && matches!(packet, Packet::Ping(_))));

    // An empty member gets the complete tree, not the backlog.
    ensemble.start(2, Recovered::default());
    ensemble.queue.push_back((2, Event::Tick));

    // The write is checked against the whole history.
    let at = ensemble.client(1);
    assert_eq!(ensemble.err(at, create(1, "/n300", 0)), -110);
    ensemble.wait_for_service();
    ensemble.assert_in_sync();
    let trees = ensemble.sent.iter().filter_map(|(_, packet)| match packet {
        Packet::Snap { zxid, .. } => Some(*zxid),
        _ => None,
    });
    assert!(trees.min() >= Some(zxid));
}
