//! Local sessions, on a leader and on a learner.

use super::test_ensemble::{ClientConn, TestEnsemble, sync};
use super::*;

const EPHEMERAL_ON_LOCAL: i32 = -120;
const SESSION_EXPIRED: i32 = -112;
const EPHEMERAL: i32 = 1;

fn ensemble_with_local_sessions() -> TestEnsemble {
    with_first_txn(TestEnsemble::with(|settings| settings.local_sessions = SessionMode::Local))
}

fn upgraded() -> TestEnsemble {
    with_first_txn(TestEnsemble::with(|settings| settings.local_sessions = SessionMode::LocalUpgrading))
}

/// Writes a txn in the current epoch, so that later zxids have the same epoch.
fn with_first_txn(mut ensemble: TestEnsemble) -> TestEnsemble {
    let conn = ensemble.client(ensemble.leader());
    assert_eq!(ensemble.err(conn, set_data(1, "/", b"", -1)), 0);
    assert_eq!(ensemble.err(conn, empty_request(2, Op::CloseSession)), 0);
    ensemble
}

/// Returns the leader and one of its learners.
fn leader_and_learner(ensemble: &TestEnsemble) -> [i64; 2] {
    [ensemble.leader(), ensemble.learners()[0]]
}

fn zxid(ensemble: &TestEnsemble) -> Zxid {
    ensemble.replicas[&ensemble.leader()].inspect().zxid
}

/// Returns the number of local and of global sessions that a server knows.
fn sessions(ensemble: &TestEnsemble, server: i64) -> (usize, usize) {
    let inspect = ensemble.replicas[&server].inspect();
    (inspect.local_session_count, inspect.session_count)
}

fn owner(ensemble: &mut TestEnsemble, conn: ClientConn, path: &str) -> SessionId {
    SessionId(ensemble.request(conn, read(9, Op::Exists, path, Watch::No))[0].stat().ephemeral_owner)
}

#[test]
fn local_session_writes_without_being_replicated() {
    let mut ensemble = ensemble_with_local_sessions();
    let before = zxid(&ensemble);
    for (nth, server) in leader_and_learner(&ensemble).into_iter().enumerate() {
        let conn = ensemble.client(server);
        assert_eq!((zxid(&ensemble).0 - before.0, sessions(&ensemble, server)), (nth as i64 * 3, (1, 0)));
        let path = format!("/by-{server}");
        assert_eq!(ensemble.err(conn, create(1, &path, 0)), 0);
        assert_eq!(ensemble.err(conn, set_data(2, &path, b"x", -1)), 0);
        let ops = [(Op::Create, body(&create(1, &format!("{path}/m"), 2)))];
        assert_eq!(ensemble.request(conn, multi(3, &ops))[0].err, 0);
    }
    ensemble.assert_in_sync();
}

#[test]
fn closing_a_local_session_keeps_its_order_and_takes_no_zxid() {
    let mut ensemble = ensemble_with_local_sessions();
    for server in leader_and_learner(&ensemble) {
        let conn = ensemble.client(server);
        let path = format!("/by-{server}");
        ensemble.frames(
            conn,
            [sync(1), create(2, &path, 0), empty_request(3, Op::CloseSession), create(4, "/late", 0)],
        );
        let last = zxid(&ensemble);
        let headers: Vec<_> =
            ensemble.replies(conn).iter().map(|frame| (frame.xid, frame.err, frame.zxid)).collect();
        assert_eq!(headers[1..], [(2, 0, last.0), (3, 0, last.0)]);
        assert_eq!((ensemble.closed[&conn], sessions(&ensemble, server)), (CloseMode::Graceful, (0, 0)));
    }
}

/// Behaviour 26: a local session can be resumed only on the server that created it.
#[test]
fn local_session_resumes_only_on_its_own_server() {
    let mut ensemble = ensemble_with_local_sessions();
    let (leader, learner) = (ensemble.leader(), ensemble.learners()[0]);
    for (home, away) in [(leader, learner), (learner, leader), (learner, ensemble.learners()[1])] {
        let session = {
            let conn = ensemble.client(home);
            ensemble.session(conn)
        };
        assert!(!ensemble.resume_session(away, session).1, "{home} to {away}");
        let (conn, is_granted) = ensemble.resume_session(home, session);
        assert!(is_granted, "{home}");
        assert_eq!(ensemble.err(conn, set_data(1, "/", b"", -1)), 0);
    }
}

#[test]
fn idle_local_session_expires_on_its_server() {
    let mut ensemble = ensemble_with_local_sessions();
    for server in leader_and_learner(&ensemble) {
        let idle = ensemble.client(server);
        let session = ensemble.session(idle);
        let active = ensemble.client(server);
        let before = zxid(&ensemble);
        for _ in 0..14 {
            ensemble.wait(1_000);
            assert_eq!(ensemble.err(active, empty_request(1, Op::Ping)), 0);
        }
        assert_eq!(ensemble.closed.get(&idle), Some(&CloseMode::Immediate));
        assert_eq!((sessions(&ensemble, server), zxid(&ensemble)), ((1, 0), before));
        assert!(!ensemble.resume_session(server, session).1);
    }
}

#[test]
fn frozen_server_keeps_its_local_sessions() {
    let mut ensemble = ensemble_with_local_sessions();
    for server in leader_and_learner(&ensemble) {
        let conn = ensemble.client(server);
        ensemble.now.mono = ensemble.now.mono + Millis(60_000);
        ensemble.wait(1_000);
        assert_eq!(ensemble.closed.get(&conn), None);

        // The pause counts against the connection's lease, but not against the session.
        let session = ensemble.session(conn);
        assert!(ensemble.request(conn, empty_request(1, Op::Ping)).is_empty());
        assert!(ensemble.resume_session(server, session).1);
    }
}

/// Behaviour 26: with upgrades enabled, the first ephemeral node makes a local session global, with the same
/// id.
#[test]
fn first_ephemeral_node_upgrades_a_local_session_and_keeps_its_id() {
    let mut ensemble = upgraded();
    let (leader, learner) = (ensemble.leader(), ensemble.learners()[0]);
    for (server, away) in [(leader, learner), (learner, leader)] {
        let conn = ensemble.client(server);
        let session = ensemble.session(conn);
        let path = format!("/by-{server}");
        let before = zxid(&ensemble);
        let created = ensemble.request(conn, create(1, &path, EPHEMERAL));
        assert_eq!((created[0].err, created[0].zxid), (0, before.0 + 2), "the session takes a zxid");
        assert_eq!(owner(&mut ensemble, conn, &path), session);
        assert_eq!(sessions(&ensemble, server).0, 0);
        assert_eq!(ensemble.err(conn, create(2, &format!("{path}-2"), EPHEMERAL)), 0);
        assert_eq!(zxid(&ensemble), Zxid(before.0 + 3), "the session is upgraded once");
        // The leader tracks the expiry now, not the server's own clock.
        for _ in 0..14 {
            ensemble.wait(1_000);
            assert_eq!(ensemble.err(conn, empty_request(1, Op::Ping)), 0);
        }
        let (moved, is_granted) = ensemble.resume_session(away, session);
        assert!(is_granted, "the session can move");
        assert_eq!(ensemble.request(moved, empty_request(3, Op::CloseSession))[0].err, 0);
        let other = ensemble.client(server);
        assert_eq!(ensemble.err(other, read(1, Op::Exists, &path, Watch::No)), -101);
    }
    ensemble.assert_in_sync();
}

#[test]
fn requests_pipelined_after_an_upgrade_keep_their_order() {
    let mut ensemble = upgraded();
    for server in leader_and_learner(&ensemble) {
        let conn = ensemble.client(server);
        let session = ensemble.session(conn);
        let path = format!("/by-{server}");
        let ops = [
            (Op::Create, body(&create(1, &path, 0))),
            (Op::Create2, body(&create(1, &format!("{path}/e"), EPHEMERAL))),
        ];
        ensemble.frames(
            conn,
            [
                sync(1),
                multi(2, &ops),
                create(3, &format!("{path}/f"), EPHEMERAL),
                empty_request(4, Op::CloseSession),
            ],
        );
        let headers: Vec<_> = ensemble.replies(conn).iter().map(|frame| (frame.xid, frame.err)).collect();
        assert_eq!(headers, [(1, 0), (2, 0), (3, 0), (4, 0)]);
        assert_eq!(sessions(&ensemble, server), (0, 0), "{session} is closed everywhere");
        assert_eq!(ensemble.replicas[&server].inspect().ephemeral_count, 0);
    }
    ensemble.assert_in_sync();
}

#[test]
fn without_an_upgrade_ephemeral_nodes_are_refused_and_take_a_zxid() {
    let mut ensemble = ensemble_with_local_sessions();
    for (server, in_multi) in
        leader_and_learner(&ensemble).into_iter().zip([EPHEMERAL_ON_LOCAL, SESSION_EXPIRED])
    {
        let conn = ensemble.client(server);
        let before = zxid(&ensemble);
        let refused = ensemble.request(conn, create(1, "/e", EPHEMERAL));
        assert_eq!((refused[0].err, refused[0].zxid), (EPHEMERAL_ON_LOCAL, before.0 + 1));
        let ops = [(Op::Create, body(&create(1, "/p", 0))), (Op::Create, body(&create(1, "/e", EPHEMERAL)))];
        let refused = ensemble.request(conn, multi(2, &ops));
        assert_eq!(failures(&refused[0]), [0, in_multi]);
        let odd = create_with(3, Op::CreateContainer, "/c", EPHEMERAL, &open_acl());
        assert_eq!(ensemble.err(conn, odd), SESSION_EXPIRED);
        assert_eq!(
            ensemble.err(conn, create_with(3, Op::CreateContainer, &format!("/c{server}"), 4, &open_acl())),
            0
        );
    }
    ensemble.assert_in_sync();
}

#[test]
fn standalone_server_has_no_local_sessions() {
    let settings = Settings { local_sessions: SessionMode::Local, ..settings() };
    let mut server = TestServer::with(settings, Recovered::default());
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/e", EPHEMERAL)), 0);
    assert_eq!(server.replica.inspect().session_count, 1);
}
