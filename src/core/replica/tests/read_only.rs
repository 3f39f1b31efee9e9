//! A member without a leader serves only read-only clients.

use super::test_ensemble::{ClientConn, TestEnsemble, sync};
use super::*;
use quorate_base::{DiskCondition, DiskState, Epochs};
use quorate_zab::ServerState;

const NOT_READ_ONLY: i32 = -119;

fn read_only_ensemble() -> TestEnsemble {
    TestEnsemble::with(|settings| {
        settings.local_sessions = SessionMode::LocalUpgrading;
        settings.read_only = Switch::On;
    })
}

/// Stops two of three members. Returns the remaining one, the former leader, and a global session. The tree has `/n`.
fn lose_quorum(ensemble: &mut TestEnsemble) -> (i64, i64, SessionId) {
    let conn = ensemble.client(ensemble.learners()[0]);
    assert_eq!(ensemble.err(conn, create(1, "/n", 0)), 0);
    assert_eq!(ensemble.err(conn, create(2, "/e", 1)), 0);
    let session = ensemble.session(conn);
    let [other, left] = ensemble.learners()[..] else { panic!("three members") };
    let leader = ensemble.leader();
    ensemble.stop(other);
    ensemble.stop(leader);
    (left, leader, session)
}

/// Returns the connect request of a client that accepts a read-only server.
fn connect_to_read(session: SessionId) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(0).i64(0).i32(10_000).i64(session.0).buffer(Some(&session::password(session))).bool(true);
    writer.finish()
}

fn reader(ensemble: &mut TestEnsemble, server: i64) -> ClientConn {
    let conn = ensemble.connect(server, connect_to_read(SessionId::NONE));
    let response = ensemble.take(conn);
    assert_eq!(
        (response.len(), response.last()),
        (41, Some(&1)),
        "the response says that the server is read-only"
    );
    conn
}

/// Behaviour 164: a read-only server serves reads and pings; writes, sync and even an empty multi get
/// NotReadOnly (-119).
#[test]
fn partitioned_member_serves_reads_and_rejects_writes() {
    let mut ensemble = read_only_ensemble();
    let (left, _, _) = lose_quorum(&mut ensemble);
    ensemble.wait(2_200);
    let conn = reader(&mut ensemble, left);
    assert_eq!(ensemble.err(conn, read(1, Op::GetData, "/n", Watch::Yes)), 0);
    assert_eq!(ensemble.err(conn, empty_request(2, Op::WhoAmI)), 0);
    assert_eq!(ensemble.err(conn, auth("bob:pw")), 0);
    let zxid = ensemble.replicas[&left].inspect().zxid;
    for request in [
        create(3, "/m", 0),
        create_with(3, Op::CreateContainer, "/m", 4, &open_acl()),
        delete(3, "/n", -1),
        set_data(3, "/n", b"", -1),
        set_acl(3, "/n", &open_acl(), -1),
        multi(3, &[]),
        sync(3),
    ] {
        let frame = ensemble.request(conn, request).remove(0);
        assert_eq!((frame.xid, frame.err, frame.zxid), (3, NOT_READ_ONLY, zxid.0));
    }
    // The replies keep their order, and the session is closed.
    ensemble
        .frames(conn, [create(4, "/m", 0), empty_request(5, Op::Ping), empty_request(6, Op::CloseSession)]);
    let headers: Vec<_> = ensemble.replies(conn).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(headers, [(4, NOT_READ_ONLY), (-2, 0), (6, 0)]);
    let inspect = ensemble.replicas[&left].inspect();
    assert_eq!((inspect.is_read_only, inspect.local_session_count, inspect.zxid), (true, 0, zxid));
}

/// Behaviour 164: a read-only server closes the connection of a client that has not asked for one.
#[test]
fn read_only_server_accepts_only_read_only_clients_and_no_global_session() {
    let mut ensemble = read_only_ensemble();
    let (left, _, session) = lose_quorum(&mut ensemble);
    ensemble.wait(1_800);
    let early = ensemble.connect(left, connect_to_read(SessionId::NONE));
    assert_eq!(
        (ensemble.take(early).len(), ensemble.closed[&early]),
        (0, CloseMode::Immediate),
        "an election may be in progress"
    );
    ensemble.wait(400);
    for request in [
        connect(10_000, SessionId::NONE, &[]),
        connect(10_000, SessionId::NONE, &[0; 16]).slice(..44),
        connect_to_read(session),
    ] {
        let conn = ensemble.connect(left, request);
        assert_eq!((ensemble.take(conn).len(), ensemble.closed[&conn]), (0, CloseMode::Immediate));
    }
    let conn = ensemble.connect(left, connect_to_read(SessionId(7)));
    assert_eq!(ensemble.take(conn)[8..12], [0; 4], "an unknown session is refused");
    let conn = reader(&mut ensemble, left);
    let own = ensemble.session(conn);
    let again = ensemble.connect(left, connect_to_read(own));
    assert_eq!(ensemble.take(again)[4 + 4..][..4], 10_000_i32.to_be_bytes());
    assert_eq!(ensemble.closed[&conn], CloseMode::Immediate);
}

#[test]
fn read_only_mode_ends_when_a_leader_is_elected() {
    let mut ensemble = read_only_ensemble();
    let (left, leader, session) = lose_quorum(&mut ensemble);
    ensemble.wait(2_200);
    let conn = reader(&mut ensemble, left);
    let local = ensemble.session(conn);
    let txns = ensemble.logs[&leader].clone();
    ensemble.start(leader, Recovered { txns, ..Recovered::default() });
    ensemble.wait_for_service();
    assert_eq!(ensemble.closed[&conn], CloseMode::Immediate);
    ensemble.assert_closed(conn, CloseReason::RoleEnded);
    assert!(!ensemble.replicas[&left].inspect().is_read_only);
    assert!(!ensemble.resume_session(left, local).1, "the session ended with the read-only role");
    let (back, is_granted) = ensemble.resume_session(left, session);
    assert!(is_granted);
    assert_eq!(ensemble.err(back, set_data(1, "/e", b"x", -1)), 0);
    ensemble.assert_in_sync();
}

#[test]
fn read_only_mode_needs_local_sessions() {
    let mut ensemble = TestEnsemble::with(|settings| settings.read_only = Switch::On);
    let (left, _, _) = lose_quorum(&mut ensemble);
    ensemble.wait(2_200);
    let conn = ensemble.connect(left, connect_to_read(SessionId::NONE));
    assert_eq!((ensemble.take(conn).len(), ensemble.closed[&conn]), (0, CloseMode::Immediate));
}

#[test]
fn leader_without_followers_keeps_serving_read_only_clients() {
    let mut ensemble = read_only_ensemble();
    let leader = ensemble.leader();
    let [other, left] = ensemble.learners()[..] else { panic!("three members") };
    let conn = ensemble.client(left);
    assert_eq!(ensemble.err(conn, create(1, "/n", 0)), 0);
    ensemble.stop(other);
    ensemble.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(left)))));
    while ensemble.status(left) != ServerState::Discovering {
        assert!(ensemble.run_one(), "leadership transferred");
    }
    ensemble.stop(leader);
    assert_eq!(ensemble.status(left), ServerState::Discovering);
    ensemble.wait(2_200);
    let conn = reader(&mut ensemble, left);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..30 {
        ensemble.wait(1_000);
        seen.insert(format!("{:?}", ensemble.status(left)));
        assert_eq!(ensemble.err(conn, read(1, Op::GetData, "/n", Watch::No)), 0);
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ["Discovering", "Looking"]);
    assert_eq!(ensemble.closed.get(&conn), None);
}

/// Starts a server with its log.
fn restarted(ensemble: &mut TestEnsemble, server: i64) {
    let txns = ensemble.logs[&server].clone();
    let epoch = txns.last().expect("the log has txns").0.epoch();
    let epochs = Epochs { accepted: epoch, current: epoch };
    ensemble.start(server, Recovered { epochs, txns, ..Recovered::default() });
}

#[test]
fn restarted_read_only_server_shows_its_log_and_can_still_truncate_it() {
    let mut ensemble = read_only_ensemble();
    let (first, others) = (ensemble.leader(), ensemble.learners());
    let conn = ensemble.client(first);
    assert_eq!(ensemble.err(conn, create(1, "/n", 0)), 0);
    others.iter().for_each(|other| ensemble.stop(*other));
    ensemble.frames(conn, [create(2, "/tail", 0)]); // no quorum acknowledges it
    let tail = ensemble.logs[&first].last().expect("the txn is logged").0;
    ensemble.stop(first);
    others.iter().for_each(|other| restarted(&mut ensemble, *other));
    ensemble.wait_for_service();
    let conn = ensemble.client(others[0]);
    assert_eq!(ensemble.err(conn, create(1, "/later", 0)), 0);
    others.iter().for_each(|other| ensemble.stop(*other));

    restarted(&mut ensemble, first);
    ensemble.wait(2_200);
    let reader = reader(&mut ensemble, first);
    for path in ["/n", "/tail"] {
        let frame = ensemble.request(reader, read(1, Op::GetData, path, Watch::Yes)).remove(0);
        assert_eq!((frame.err, frame.zxid), (0, tail.0), "{path}");
    }
    let inspect = ensemble.replicas[&first].inspect();
    assert_eq!(
        (inspect.zxid, inspect.last_processed),
        (Zxid::ZERO, tail),
        "it is unknown which txns are committed"
    );
    assert_eq!(
        ensemble.replicas.get_mut(&first).and_then(Replica::snapshot_now).map(|it| it.zxid()),
        Some(Zxid::ZERO)
    );

    others.iter().for_each(|other| restarted(&mut ensemble, *other));
    ensemble.wait_for_service();
    assert_eq!(ensemble.closed[&reader], CloseMode::Immediate);
    let conn = ensemble.client(first);
    assert_eq!(
        ["/n", "/later", "/tail"].map(|path| ensemble.err(conn, read(1, Op::GetData, path, Watch::No))),
        [0, 0, -101]
    );
    ensemble.assert_in_sync();
}

#[test]
fn read_only_server_that_becomes_leader_keeps_what_readers_saw() {
    let mut ensemble = read_only_ensemble();
    let (left, _, _) = lose_quorum(&mut ensemble);
    ensemble.stop(left);
    restarted(&mut ensemble, left);
    ensemble.wait(2_200);
    let reader = reader(&mut ensemble, left);
    assert_eq!(ensemble.err(reader, read(1, Op::GetData, "/n", Watch::No)), 0);
    // The other server lacks the last txn.
    let other = (1..=3).find(|id| *id != left).expect("three members");
    ensemble.logs.get_mut(&other).expect("it has a log").pop();
    restarted(&mut ensemble, other);
    ensemble.wait_for_service();
    assert_eq!((ensemble.leader(), ensemble.closed[&reader]), (left, CloseMode::Immediate));
    let conn = ensemble.client(left);
    assert_eq!(ensemble.err(conn, read(1, Op::GetData, "/n", Watch::No)), 0);
    ensemble.assert_in_sync();
}

#[test]
fn connection_is_closed_before_it_reads_an_older_state() {
    let mut ensemble = read_only_ensemble();
    let (left, _, _) = lose_quorum(&mut ensemble);
    ensemble.wait(2_200);
    let conn = reader(&mut ensemble, left);
    assert_eq!(ensemble.err(conn, read(1, Op::GetData, "/n", Watch::No)), 0);
    // The event loop has restored the committed tree, and the connection has not processed its close message yet.
    ensemble.replicas[&left].service().tree.write(|tree| *tree = Tree::new());
    ensemble.frames(conn, [read(2, Op::GetData, "/n", Watch::No)]);
    assert_eq!((ensemble.take(conn).len(), ensemble.closed[&conn]), (0, CloseMode::Immediate));
}

#[test]
fn damaged_disk_serves_no_read_only_clients() {
    for (condition, is_served) in [(DiskCondition::Complete, true), (DiskCondition::Damaged, false)] {
        let mut ensemble = read_only_ensemble();
        let (left, ..) = lose_quorum(&mut ensemble);
        let (txns, state) = (ensemble.logs[&left].clone(), DiskState::new(condition, None));
        ensemble.start(left, Recovered { txns, state, ..Recovered::default() });
        ensemble.wait(2_400);
        assert_eq!(ensemble.replicas[&left].inspect().is_read_only, is_served, "{condition}");
    }
}
