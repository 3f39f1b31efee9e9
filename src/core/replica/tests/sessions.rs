//! Sessions: the handshake, resuming, expiry and closing.

use super::*;
use crate::replica::{RestoreError, RuntimeSettings};
use quorate_zab::{Input, Standing};

fn session_of(response: &Bytes) -> SessionId {
    SessionId(i64::from_be_bytes(response[12..20].try_into().expect("8 bytes")))
}

fn timeout_of(response: &Bytes) -> i32 {
    i32::from_be_bytes(response[8..12].try_into().expect("4 bytes"))
}

/// Behaviour 8: the connect response has the negotiated timeout, clamped to between 2 and 20 ticks.
///
/// Behaviour 9: a requested timeout of zero or less becomes the minimum; it is not an error.
#[test]
fn timeout_is_negotiated_on_every_connect() {
    let mut server = TestServer::new();
    for (requested, negotiated) in [(0, 4_000), (-5, 4_000), (10_000, 10_000), (i32::MAX, 40_000)] {
        let id = server.accept();
        server.frames(id, [connect(requested, SessionId::NONE, &[])]);
        assert_eq!(timeout_of(&server.take(id)), negotiated);
    }
}

/// Behaviour 2: the connect response has the read-only byte only if the request had it.
#[test]
fn old_client_gets_the_response_without_the_read_only_byte() {
    let mut server = TestServer::new();
    let id = server.accept();
    let request = connect(10_000, SessionId::NONE, &[0; 16]);
    server.frames(id, [request.slice(..44)]);
    assert_eq!(server.take(id).len(), 40);
}

/// Behaviour 10: requests pipelined after the connect request run in order, once the session exists.
#[test]
fn requests_pipelined_after_connect_wait_for_the_session() {
    let mut server = TestServer::new();
    server.disk = Disk::Manual;
    let id = server.accept();
    server
        .frames(id, [connect(10_000, SessionId::NONE, &[]), create(1, "/n", 1), empty_request(2, Op::Ping)]);
    assert_eq!(server.take(id).len(), 0);
    server.sync();
    assert_eq!(server.take(id).len(), 41);
    server.sync();
    let xids: Vec<i32> = server.replies(id).iter().map(|frame| frame.xid).collect();
    assert_eq!(xids, [1, -2]);
}

/// Behaviour 12: creating and closing a session take one zxid each; resuming it takes none.
///
/// Behaviour 13: resuming a session on the same server closes its previous connection at once.
#[test]
fn session_create_and_close_take_a_zxid_and_resume_takes_none() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    assert_eq!(server.zxid(), Zxid(1));
    let second = server.accept();
    server.frames(second, [reconnect(session)]);
    assert_eq!((session_of(&server.take(second)), server.zxid()), (session, Zxid(1)));
    assert_eq!(server.closed(id), Some(CloseMode::Immediate), "a session has one connection");
    server.assert_closed(id, CloseReason::Replaced);
    assert_eq!(server.request_one(second, empty_request(1, Op::CloseSession)).zxid, 2);
}

/// Behaviour 3: the password in a connect response has 16 bytes even in a refusal, where they are zero.
///
/// Behaviour 4: a refused session gets timeout 0 and session id 0, and then the connection is closed.
///
/// Behaviour 5: a wrong password and an unknown session get the same refusal, without an error code.
#[test]
fn invalid_session_is_refused_with_a_zeroed_response() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    let unknown = SessionId(0x77_0000);
    for request in [connect(10_000, session, &[1; 16]), connect(10_000, session, &[]), reconnect(unknown)] {
        let other = server.accept();
        server.frames(other, [request]);
        let response = server.take(other);
        assert_eq!((response.len(), timeout_of(&response), session_of(&response)), (41, 0, SessionId::NONE));
        assert_eq!(response[24..40], [0; 16]);
        assert_eq!(server.closed(other), Some(CloseMode::Graceful));
    }
    assert_eq!(server.closed(id), None, "a wrong password does not disconnect the session's client");
}

/// Behaviour 7: a client that has seen a later zxid than the server is disconnected without a response, so
/// that it does not take its session for expired.
#[test]
fn client_with_a_later_zxid_is_closed_without_a_response() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    for (seen, session) in [(Zxid(2), SessionId::NONE), (Zxid(1 << 34), session)] {
        let other = server.accept();
        server.frames(other, [connect_after(seen, 10_000, session, &session::password(session))]);
        assert_eq!((server.take(other).len(), server.closed(other)), (0, Some(CloseMode::Immediate)));
        server.assert_closed(other, CloseReason::ClientAhead);
    }
    assert_eq!(server.closed(id), None);
}

/// The client comes from the ensemble, which is slightly ahead of the guest, and has no other server.
#[test]
fn client_ahead_of_its_guest_waits_briefly() {
    let mut settings = settings();
    settings.zab.standing = Standing::Guest;
    let mut server = TestServer::with(settings, Recovered::default());
    let writer = server.client();
    let session = server.session(writer);
    let [soon, never, gone] = [2, 1 << 34, 2].map(|seen| {
        let id = server.accept();
        server.frames(id, [connect_after(Zxid(seen), 10_000, SessionId::NONE, &[])]);
        id
    });
    server.disconnect(gone);
    server.wait(500);
    assert_eq!((server.take(soon).len(), server.closed(soon), server.closed(never)), (0, None, None));
    assert_eq!(server.err(writer, create(1, "/a", 0)), 0);
    server.wait(50);
    assert!(!server.take(soon).is_empty(), "the tree has the txns that the client has seen");
    server.wait(500);
    assert_eq!((server.closed(soon), server.closed(never)), (None, Some(CloseMode::Immediate)));
    let sessions = server.replica.service().tree.read(|tree| tree.sessions().len());
    assert_eq!((sessions, server.session(writer)), (2, session), "the disconnected client gets no session");
}

/// Behaviour 19: expiry closes the connection without a message; the client learns of it when it tries to
/// resume the session.
///
/// Behaviour 20: expiry deletes all ephemeral nodes of the session in one txn, so their events have the same
/// zxid.
///
/// Behaviour 148: the deletion of an expired session's ephemeral nodes fires watches like any delete.
#[test]
fn idle_session_expires_within_a_tick_and_deletes_its_ephemerals() {
    let mut server = TestServer::new();
    let (id, other) = (server.accept(), server.client());
    server.frames(id, [connect(4_000, SessionId::NONE, &[])]);
    server.take(id);
    for path in ["/a", "/b"] {
        assert_eq!(server.err(id, create(1, path, 1)), 0);
        assert_eq!(server.err(other, read(1, Op::Exists, path, Watch::Yes)), 0);
    }
    let session = server.session(id);
    let start = server.now.mono;
    while server.closed(id).is_none() {
        assert_eq!(server.err(other, empty_request(1, Op::Ping)), 0);
        server.wait(50);
    }
    let silent = server.now.mono.since(start);
    assert!((4_000..=6_050).contains(&silent.0), "{silent}");
    assert_eq!((server.closed(id), server.take(id).len()), (Some(CloseMode::Immediate), 0));
    server.assert_closed(id, CloseReason::SessionEnded);
    let frames = server.replies(other);
    assert_eq!(events(&frames), [(2, "/a".to_owned()), (2, "/b".to_owned())]);
    assert_eq!(frames[0].zxid, frames[1].zxid, "one txn deletes all nodes");
    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    assert_eq!(session_of(&server.take(again)), SessionId::NONE);
}

#[test]
fn frozen_server_keeps_the_sessions_whose_pings_it_could_not_read() {
    let mut server = TestServer::new();
    let id = server.client();
    server.wait(8_000);
    server.now.mono = server.now.mono + Millis(60_000);
    server.step(Event::Tick);
    server.wait(1_000);
    assert_eq!(server.err(id, empty_request(1, Op::Ping)), 0);
    let last = server.now.mono;
    while server.closed(id).is_none() {
        server.wait(50);
    }
    let silent = server.now.mono.since(last);
    assert!((10_000..=12_050).contains(&silent.0), "{silent}: the pause counts once");
}

/// Behaviour 16: any request keeps a session alive, not only a ping.
#[test]
fn any_request_renews_the_full_session_timeout() {
    let mut server = TestServer::new();
    let id = server.accept();
    server.frames(id, [connect(4_000, SessionId::NONE, &[])]);
    for _ in 0..20 {
        server.wait(900);
        // Two requests in one interval: the later one determines the expiry.
        server.frames(id, [read(1, Op::Exists, "/", Watch::No)]);
        server.wait(600);
        server.frames(id, [empty_request(1, Op::Ping)]);
    }
    let last = server.now.mono;
    while server.closed(id).is_none() {
        server.wait(50);
    }
    assert!(server.now.mono.since(last).0 >= 4_000);
}

/// Behaviour 23: a lost connection does not end the session or delete its ephemeral nodes.
///
/// Behaviour 68: the ephemeralOwner of an ephemeral node is the id of its session.
#[test]
fn disconnect_keeps_the_session() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    assert_eq!(server.err(id, create(1, "/e", 1)), 0);
    server.disconnect(id);
    assert_eq!(server.replica.inspect().ephemeral_count, 1);
    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    assert_eq!(session_of(&server.take(again)), session);
    assert_eq!(
        server.request_one(again, read(1, Op::Exists, "/e", Watch::No)).stat().ephemeral_owner,
        session.0
    );
}

/// Behaviour 17: a request of a closing session gets no reply, and the connection is closed.
///
#[test]
fn close_session_directly_behind_a_read_gets_a_reply() {
    for before in [empty_request(1, Op::Ping), read(1, Op::Exists, "/", Watch::No)] {
        let mut server = TestServer::new();
        let id = server.client();
        server.frames(id, [before, empty_request(2, Op::CloseSession)]);
        let last = server.replies(id).pop().map(|frame| (frame.xid, frame.err));
        assert_eq!((last, server.closed(id)), (Some((2, 0)), Some(CloseMode::Graceful)));
    }
}

/// Behaviour 21: closeSession gets its reply before the connection is closed.
///
/// Behaviour 22: requests pipelined after closeSession have no effect and leave no ephemeral node.
#[test]
fn close_session_gets_a_reply_and_later_requests_are_dropped() {
    let mut server = TestServer::new();
    let (id, other) = (server.client(), server.client());
    assert_eq!(server.err(id, read(1, Op::Exists, "/e", Watch::Yes)), -101);
    assert_eq!(server.replica.inspect().session_count, 2);
    server.disk = Disk::Manual;
    server.frames(id, [create(1, "/e", 1), empty_request(2, Op::CloseSession), create(3, "/late", 1)]);
    server.sync();
    server.sync();
    let frames = server.replies(id);
    let headers: Vec<_> = frames.iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(headers, [(-1, 0), (1, 0), (2, 0)]);
    assert_eq!(server.closed(id), Some(CloseMode::Graceful));
    server.disk = Disk::Instant;
    for path in ["/e", "/late"] {
        assert_eq!(server.err(other, read(1, Op::Exists, path, Watch::No)), -101, "{path}");
    }
    let inspect = server.replica.inspect();
    assert_eq!((inspect.session_count, inspect.ephemeral_count, inspect.watch_count), (1, 0, 0));
}

#[test]
fn close_session_txn_lists_outstanding_ephemerals_too() {
    let mut server = TestServer::new();
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/a", 1)), 0);
    assert_eq!(server.err(id, create(1, "/b", 1)), 0);
    server.disk = Disk::Manual;
    server.frames(id, [delete(1, "/a", -1), create(2, "/c", 1), empty_request(3, Op::CloseSession)]);
    let paths = vec!["/b".to_owned(), "/c".to_owned()];
    assert_eq!(last_txn(&server).body, crate::tree::TxnBody::CloseSession { paths });
    (0..3).for_each(|_| server.sync());
}

#[test]
fn connection_without_a_session_times_out() {
    let mut server = TestServer::new();
    let id = server.accept();
    server.wait(9_900);
    assert_eq!(server.closed(id), None);
    server.wait(200);
    assert_eq!(server.closed(id), Some(CloseMode::Immediate));
}

#[test]
fn restart_keeps_sessions_nodes_and_zxids() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    assert_eq!(server.err(id, create(1, "/e", 1)), 0);
    assert_eq!(server.err(id, create(1, "/e", 1)), -110);
    let before = server.replica.inspect();
    let recovered = Recovered { txns: server.txns.clone(), ..Recovered::default() };
    let mut server = TestServer::with(settings(), recovered);
    let after = server.replica.inspect();
    assert_eq!((after.zxid, after.digest, after.session_count), (before.zxid, before.digest, 1));
    let id = server.accept();
    server.frames(id, [reconnect(session)]);
    assert_eq!(session_of(&server.take(id)), session);
    let new = server.client();
    assert!(server.session(new) > session, "no id is assigned twice");
}

#[test]
fn orphaned_ephemerals_are_deleted_by_a_close_session_txn() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    assert_eq!(server.err(id, create(1, "/e", 1)), 0);
    // A log that lacks the txn of the session's creation, as faults of other servers may have left it.
    let txns = server.txns[1..].to_vec();
    let mut server = TestServer::with(settings(), Recovered { txns, ..Recovered::default() });
    let txn = last_txn(&server);
    assert_eq!(txn.header.session, session);
    assert_eq!(txn.body, crate::tree::TxnBody::CloseSession { paths: vec!["/e".to_owned()] });
    assert_eq!(server.replica.inspect().ephemeral_count, 0);
    server.client();
}

#[test]
fn id_of_a_recovered_session_is_not_assigned_again() {
    let mut server = TestServer::new();
    let conn = server.client();

    // With the same secret, the second process draws the same id first.
    let recovered = Recovered { txns: server.txns.clone(), ..Recovered::default() };
    let mut again = TestServer::with(settings(), recovered);
    let other = again.client();
    assert_ne!(again.session(other), server.session(conn));
}

#[test]
fn changed_timeout_limits_apply_to_new_sessions() {
    let mut server = TestServer::new();
    let granted = |server: &mut TestServer, requested: i32| {
        let id = server.accept();
        server.frames(id, [connect(requested, SessionId::NONE, &[])]);
        timeout_of(&server.take(id))
    };
    assert_eq!((granted(&mut server, 99_000), granted(&mut server, 1)), (40_000, 4_000));
    let timeouts = TimeoutLimits { min: Millis(60_000), max: Millis(90_000) };
    server.replica.set(RuntimeSettings { timeouts, snapshots: settings().snapshots });
    assert_eq!((granted(&mut server, 99_000), granted(&mut server, 1)), (90_000, 60_000));
}

#[test]
fn restored_snapshot_is_served_once_durable_without_sessions_and_zxids_continue() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    server.frames(id, [create(1, "/a", 1)]);
    let (last, body) = server.replica.service().tree.read(|tree| (tree.zxid(), tree.image().to_body()));
    server.frames(id, [delete(2, "/a", -1), create(3, "/b", 0)]);
    let (now, seen) = (server.now, server.zxid());
    assert!(server.replica.restore(now, last, body.slice(..20)).is_err());
    assert_eq!(server.zxid(), seen, "an invalid snapshot changes nothing");
    let effects = server.replica.restore(now, last, body.clone()).expect("it is a snapshot");
    assert!(matches!(server.replica.restore(now, last, body), Err(RestoreError::Busy)));
    assert!(effects.contains(&Effect::SendToClient(id, ConnectionMessage::Disconnect(CloseReason::Restore))));
    let replaces = |effect: &&Effect| matches!(effect, Effect::Write(_, Write::Replace { .. }));
    let Some(Effect::Write(written, Write::Replace { zxid, .. })) = effects.iter().find(replaces) else {
        panic!("no write of the snapshot: {effects:?}")
    };
    assert_eq!(*zxid, seen.next());
    let early = server.accept();
    server.frames(early, [reconnect(session)]);
    assert_eq!(server.closed.get(&early), Some(&CloseMode::Immediate));
    server.assert_closed(early, CloseReason::NotServing);
    assert!(server.replica.snapshot_now().is_none(), "the disk still has the old history");
    server.step(Event::Zab(Input::Synced(*written)));
    assert_eq!(server.replica.snapshot_now().map(|image| image.zxid()), Some(*zxid));
    assert!(server.replica.service().tree.read(|tree| tree.sessions().is_empty()));
    let back = server.client();
    server.frames(back, [read(1, Op::Exists, "/a", Watch::No), create(2, "/b", 0), create(3, "/b", 0)]);
    let frames = server.replies(back);
    assert_eq!(frames.iter().map(|frame| frame.err).collect::<Vec<_>>(), [-101, 0, -110]);
    assert!(frames[1].zxid > zxid.0);
}
