//! A member without a leader serves only read-only clients.

use super::together::{At, Together, sync};
use super::*;
use quorate_base::Epochs;
use quorate_zab::ServerState;

const NOT_READ_ONLY: i32 = -119;

fn together() -> Together {
    Together::with(|settings| {
        settings.local_sessions = SessionMode::LocalUpgrading;
        settings.read_only = Switch::On;
    })
}

/// Stops two of three members. Returns the remaining one, the former leader, and a global session. The tree has `/n`.
fn cut_off(together: &mut Together) -> (i64, i64, SessionId) {
    let at = together.client(together.learners()[0]);
    assert_eq!(together.err(at, create(1, "/n", 0)), 0);
    assert_eq!(together.err(at, create(2, "/e", 1)), 0);
    let session = together.session(at);
    let [other, left] = together.learners()[..] else { panic!("three members") };
    let leader = together.leader();
    together.stop(other);
    together.stop(leader);
    (left, leader, session)
}

/// Returns the connect request of a client that accepts a read-only server.
fn connect_to_read(session: SessionId) -> Bytes {
    let mut writer = Writer::new();
    writer.i32(0).i64(0).i32(10_000).i64(session.0).buffer(Some(&session::password(session))).bool(true);
    writer.finish()
}

fn reader(together: &mut Together, server: i64) -> At {
    let at = together.connect(server, connect_to_read(SessionId::NONE));
    let response = together.take(at);
    assert_eq!(
        (response.len(), response.last()),
        (41, Some(&1)),
        "the response says that the server is read-only"
    );
    at
}

/// Behaviour 164: a read-only server serves reads and pings; writes, sync and even an empty multi get
/// NotReadOnly (-119).
#[test]
fn partitioned_member_serves_reads_and_rejects_writes() {
    let mut together = together();
    let (left, _, _) = cut_off(&mut together);
    together.wait(2_200);
    let at = reader(&mut together, left);
    assert_eq!(together.err(at, read(1, Op::GetData, "/n", Watch::Yes)), 0);
    assert_eq!(together.err(at, bare(2, Op::WhoAmI)), 0);
    assert_eq!(together.err(at, auth("bob:pw")), 0);
    let zxid = together.replicas[&left].inspect().zxid;
    for request in [
        create(3, "/m", 0),
        create_with(3, Op::CreateContainer, "/m", 4, &open_acl()),
        delete(3, "/n", -1),
        set_data(3, "/n", b"", -1),
        set_acl(3, "/n", &open_acl(), -1),
        multi(3, &[]),
        sync(3),
    ] {
        let frame = together.ask(at, request).remove(0);
        assert_eq!((frame.xid, frame.err, frame.zxid), (3, NOT_READ_ONLY, zxid.0));
    }
    // The replies keep their order, and the session is closed.
    together.frames(at, [create(4, "/m", 0), bare(5, Op::Ping), bare(6, Op::CloseSession)]);
    let heads: Vec<_> = together.replies(at).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(heads, [(4, NOT_READ_ONLY), (-2, 0), (6, 0)]);
    let inspect = together.replicas[&left].inspect();
    assert_eq!((inspect.is_read_only, inspect.local_session_count, inspect.zxid), (true, 0, zxid));
}

/// Behaviour 164: a read-only server closes the connection of a client that has not asked for one.
#[test]
fn read_only_server_accepts_only_read_only_clients_and_no_global_session() {
    let mut together = together();
    let (left, _, session) = cut_off(&mut together);
    together.wait(1_800);
    let early = together.connect(left, connect_to_read(SessionId::NONE));
    assert_eq!(
        (together.take(early).len(), together.closed[&early]),
        (0, CloseMode::Immediate),
        "an election may be in progress"
    );
    together.wait(400);
    for request in [
        connect(10_000, SessionId::NONE, &[]),
        connect(10_000, SessionId::NONE, &[0; 16]).slice(..44),
        connect_to_read(session),
    ] {
        let at = together.connect(left, request);
        assert_eq!((together.take(at).len(), together.closed[&at]), (0, CloseMode::Immediate));
    }
    let at = together.connect(left, connect_to_read(SessionId(7)));
    assert_eq!(together.take(at)[8..12], [0; 4], "an unknown session is refused");
    let at = reader(&mut together, left);
    let own = together.session(at);
    let again = together.connect(left, connect_to_read(own));
    assert_eq!(together.take(again)[4 + 4..][..4], 10_000_i32.to_be_bytes());
    assert_eq!(together.closed[&at], CloseMode::Immediate);
}

#[test]
fn read_only_mode_ends_when_a_leader_is_elected() {
    let mut together = together();
    let (left, leader, session) = cut_off(&mut together);
    together.wait(2_200);
    let at = reader(&mut together, left);
    let local = together.session(at);
    let txns = together.logs[&leader].clone();
    together.start(leader, Recovered { txns, may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    assert_eq!(together.closed[&at], CloseMode::Immediate);
    assert!(!together.replicas[&left].inspect().is_read_only);
    assert!(!together.attach(left, local).1, "the session ended with the read-only role");
    let (back, is_granted) = together.attach(left, session);
    assert!(is_granted);
    assert_eq!(together.err(back, set_data(1, "/e", b"x", -1)), 0);
    together.assert_level();
}

#[test]
fn read_only_mode_needs_local_sessions() {
    let mut together = Together::with(|settings| settings.read_only = Switch::On);
    let (left, _, _) = cut_off(&mut together);
    together.wait(2_200);
    let at = together.connect(left, connect_to_read(SessionId::NONE));
    assert_eq!((together.take(at).len(), together.closed[&at]), (0, CloseMode::Immediate));
}

#[test]
fn leader_without_followers_keeps_serving_read_only_clients() {
    let mut together = together();
    let leader = together.leader();
    let [other, left] = together.learners()[..] else { panic!("three members") };
    let at = together.client(left);
    assert_eq!(together.err(at, create(1, "/n", 0)), 0);
    together.stop(other);
    together.queue.push_back((leader, Event::TransferLeadership(Some(ServerId(left)))));
    while together.status(left) != ServerState::Discovering {
        assert!(together.run_one(), "leadership transferred");
    }
    together.stop(leader);
    assert_eq!(together.status(left), ServerState::Discovering);
    together.wait(2_200);
    let at = reader(&mut together, left);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..30 {
        together.wait(1_000);
        seen.insert(format!("{:?}", together.status(left)));
        assert_eq!(together.err(at, read(1, Op::GetData, "/n", Watch::No)), 0);
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ["Discovering", "Looking"]);
    assert_eq!(together.closed.get(&at), None);
}

/// Starts a server with its log.
fn restarted(together: &mut Together, server: i64) {
    let txns = together.logs[&server].clone();
    let epoch = txns.last().expect("the log has txns").0.epoch();
    let epochs = Epochs { accepted: epoch, current: epoch };
    together.start(server, Recovered { epochs, txns, may_vote: true, ..Recovered::default() });
}

#[test]
fn restarted_read_only_server_shows_its_log_and_can_still_truncate_it() {
    let mut together = together();
    let (first, others) = (together.leader(), together.learners());
    let at = together.client(first);
    assert_eq!(together.err(at, create(1, "/n", 0)), 0);
    others.iter().for_each(|other| together.stop(*other));
    together.frames(at, [create(2, "/tail", 0)]); // no quorum acknowledges it
    let tail = together.logs[&first].last().expect("the txn is logged").0;
    together.stop(first);
    others.iter().for_each(|other| restarted(&mut together, *other));
    together.wait_for_service();
    let at = together.client(others[0]);
    assert_eq!(together.err(at, create(1, "/later", 0)), 0);
    others.iter().for_each(|other| together.stop(*other));

    restarted(&mut together, first);
    together.wait(2_200);
    let reader = reader(&mut together, first);
    for path in ["/n", "/tail"] {
        let frame = together.ask(reader, read(1, Op::GetData, path, Watch::Yes)).remove(0);
        assert_eq!((frame.err, frame.zxid), (0, tail.0), "{path}");
    }
    let inspect = together.replicas[&first].inspect();
    assert_eq!(
        (inspect.zxid, inspect.last_processed),
        (Zxid::ZERO, tail),
        "it is unknown which txns are committed"
    );
    assert_eq!(
        together.replicas.get_mut(&first).and_then(Replica::snapshot_now).map(|it| it.zxid()),
        Some(Zxid::ZERO)
    );

    others.iter().for_each(|other| restarted(&mut together, *other));
    together.wait_for_service();
    assert_eq!(together.closed[&reader], CloseMode::Immediate);
    let at = together.client(first);
    assert_eq!(
        ["/n", "/later", "/tail"].map(|path| together.err(at, read(1, Op::GetData, path, Watch::No))),
        [0, 0, -101]
    );
    together.assert_level();
}

#[test]
fn read_only_server_that_becomes_leader_keeps_what_readers_saw() {
    let mut together = together();
    let (left, _, _) = cut_off(&mut together);
    together.stop(left);
    restarted(&mut together, left);
    together.wait(2_200);
    let reader = reader(&mut together, left);
    assert_eq!(together.err(reader, read(1, Op::GetData, "/n", Watch::No)), 0);
    // The other server lacks the last txn.
    let other = (1..=3).find(|id| *id != left).expect("three members");
    together.logs.get_mut(&other).expect("it has a log").pop();
    restarted(&mut together, other);
    together.wait_for_service();
    assert_eq!((together.leader(), together.closed[&reader]), (left, CloseMode::Immediate));
    let at = together.client(left);
    assert_eq!(together.err(at, read(1, Op::GetData, "/n", Watch::No)), 0);
    together.assert_level();
}

#[test]
fn connection_is_closed_before_it_reads_an_older_state() {
    let mut together = together();
    let (left, _, _) = cut_off(&mut together);
    together.wait(2_200);
    let at = reader(&mut together, left);
    assert_eq!(together.err(at, read(1, Op::GetData, "/n", Watch::No)), 0);
    // The event loop has restored the committed tree, and the connection has not processed its close message yet.
    together.replicas[&left].service().tree.write(|tree| *tree = Tree::new());
    together.frames(at, [read(2, Op::GetData, "/n", Watch::No)]);
    assert_eq!((together.take(at).len(), together.closed[&at]), (0, CloseMode::Immediate));
}
