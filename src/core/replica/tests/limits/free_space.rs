//! Limits while a disk is nearly full: refused writes, sessions, and leadership transfers.

use crate::replica::tests::guests::{GUEST, with_guest};
use crate::replica::tests::test_ensemble::TestEnsemble;
use crate::replica::tests::*;
use quorate_base::DiskSpace;
use quorate_zab::Packet;

pub(crate) const THROTTLED: i32 = -127;
/// The end of a connection whose write of a lock is refused.
pub(crate) const REFUSED: CloseMode = CloseMode::Delayed(Millis(500));

#[test]
fn full_disk_rejects_writes_and_serves_reads() {
    let mut server = TestServer::new();
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/a", 0)), 0);
    let before = server.zxid();
    server.step(Event::DiskSpace(DiskSpace::Low));
    let ops = [(Op::Create, body(&create(1, "/m", 0)))];
    let writes = [create(2, "/b", 0), set_data(3, "/a", b"x", -1), delete(4, "/a", -1), multi(5, &ops)];
    for request in writes {
        let reply = server.request_one(id, request);
        assert_eq!((reply.err, reply.zxid), (THROTTLED, before.0), "not executed, and no zxid taken");
    }
    server.frames(id, [create(6, "/b", 0), read(7, Op::Exists, "/a", Watch::No), empty_request(8, Op::Ping)]);
    let replies: Vec<_> = server.replies(id).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(replies, [(6, THROTTLED), (7, 0), (-2, 0)], "in the order of the requests");

    let other = server.client();
    assert_eq!(server.zxid(), before.next(), "a session can be opened");
    assert_eq!(server.err(other, empty_request(1, Op::CloseSession)), 0, "and closed");
    server.step(Event::DiskSpace(DiskSpace::Enough));
    assert_eq!(server.err(id, create(9, "/b", 0)), 0);
}

#[test]
fn scarce_disk_space_blocks_session_create_and_close() {
    let mut server = TestServer::new();
    let (silent, id) = (server.client(), server.client());
    let before = server.zxid();
    server.step(Event::DiskSpace(DiskSpace::Scarce));
    let new = server.accept();
    server.frames(new, [connect(10_000, SessionId::NONE, &[])]);
    assert_eq!((server.take(new).len(), server.closed(new)), (0, Some(CloseMode::Immediate)));
    server.assert_closed(new, CloseReason::DisksFull);
    for _ in 0..30 {
        server.wait(1_000);
        assert_eq!(server.err(id, read(1, Op::Exists, "/", Watch::No)), 0);
    }
    assert_eq!((server.closed(silent), server.zxid()), (None, before), "an expired session is closed later");
    let session = server.session(id);
    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    assert_eq!(server.session(again), session, "resuming a session needs no disk space");

    server.step(Event::DiskSpace(DiskSpace::Low));
    server.wait(2_000);
    assert_eq!((server.closed(silent), server.zxid()), (Some(CloseMode::Immediate), before.next()));
    assert_eq!(server.err(again, empty_request(2, Op::CloseSession)), 0);
}

#[test]
fn session_that_cannot_close_on_a_full_disk_is_disconnected_and_kept() {
    let mut server = TestServer::new();
    let id = server.client();
    let (session, before) = (server.session(id), server.zxid());
    server.step(Event::DiskSpace(DiskSpace::Scarce));
    server.frames(id, [empty_request(1, Op::CloseSession), create(2, "/late", 0)]);
    let replies: Vec<_> = server.replies(id).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(replies, [(1, THROTTLED)], "later requests are not read");
    assert_eq!((server.closed(id), server.zxid()), (Some(CloseMode::Graceful), before));
    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    assert_eq!(server.session(again), session);
}

#[test]
fn leader_with_a_full_disk_transfers_leadership_whenever_it_leads() {
    let mut ensemble = TestEnsemble::new();
    let first = ensemble.leader();
    set_space(&mut ensemble, first, DiskSpace::Low);
    ensemble.wait(2_000);
    ensemble.wait_for_service();
    let second = ensemble.leader();
    assert_ne!(first, second);
    let (at_first, at_second) = (ensemble.client(first), ensemble.client(second));
    assert_eq!(ensemble.err(at_first, create(1, "/first", 0)), 0, "the other two are a quorum");
    assert_eq!(ensemble.err(at_second, create(1, "/a", 0)), 0);
    ensemble.assert_in_sync();

    ensemble.queue.push_back((second, Event::TransferLeadership(Some(ServerId(first)))));
    ensemble.run();
    assert_eq!(ensemble.transferred, Some(Ok(ServerId(first))));
    ensemble.wait(2_000);
    ensemble.wait_for_service();
    assert_ne!(ensemble.leader(), first, "its free space has not changed since the last transfer");
    let conn = ensemble.client(second);
    assert_eq!(ensemble.err(conn, create(1, "/b", 0)), 0);
    ensemble.assert_in_sync();
}

/// Reports the free space of a server's disk, and waits for the leader's next tick.
pub(crate) fn set_space(ensemble: &mut TestEnsemble, server: i64, space: DiskSpace) {
    ensemble.queue.push_back((server, Event::DiskSpace(space)));
    ensemble.run();
    ensemble.wait(50);
}

#[test]
fn leader_refuses_writes_while_no_quorum_has_disk_space() {
    let mut ensemble = TestEnsemble::new();
    let (first, followers) = (ensemble.leader(), ensemble.learners());
    let (full, second) = (followers[0], followers[1]);
    let conn = ensemble.client(first);
    set_space(&mut ensemble, full, DiskSpace::Scarce);
    assert_eq!(ensemble.err(conn, create(1, "/a", 0)), 0, "the other two are a quorum");
    ensemble.queue.push_back((first, Event::TransferLeadership(Some(ServerId(second)))));
    ensemble.run();
    ensemble.wait_for_service();
    assert_eq!(ensemble.leader(), second);

    // The next leader also gets the report of the previous one.
    set_space(&mut ensemble, first, DiskSpace::Low);
    let (conn, other) = (ensemble.client(second), ensemble.client(second));
    let before = ensemble.replicas[&second].inspect().zxid;
    assert_eq!(ensemble.err(conn, create(2, "/b", 0)), THROTTLED);
    assert_eq!(ensemble.err(conn, read(3, Op::Exists, "/a", Watch::No)), 0);
    assert_eq!(ensemble.replicas[&second].inspect().zxid, before, "nothing is written");
    assert_eq!(ensemble.err(other, empty_request(1, Op::CloseSession)), 0, "a quorum has space for sessions");
    assert_eq!(ensemble.replicas[&second].inspect().disk_space, DiskSpace::Enough, "its own disk");
    set_space(&mut ensemble, first, DiskSpace::Enough);
    assert_eq!(ensemble.err(conn, create(4, "/b", 0)), 0, "writes are accepted at once");
    ensemble.assert_in_sync();
}

#[test]
fn only_full_follower_forwards_writes_and_then_sends_its_clients_away() {
    let mut ensemble = TestEnsemble::new();
    let (full, other) = (ensemble.learners()[0], ensemble.learners()[1]);
    let conn = ensemble.client(full);
    let session = ensemble.session(conn);
    set_space(&mut ensemble, full, DiskSpace::Low);
    ensemble.wait(4_000);
    assert_eq!(ensemble.err(conn, create(1, "/a", 0)), 0);

    set_space(&mut ensemble, full, DiskSpace::Scarce);
    ensemble.wait(2_000);
    assert_eq!(ensemble.err(conn, create(2, "/b", 0)), 0, "the other disks may be full in a moment, too");
    ensemble.wait(1_500);
    let returning = ensemble.connect(full, reconnect(session));
    ensemble.assert_closed(conn, CloseReason::OwnDiskFull);
    ensemble.assert_closed(returning, CloseReason::NotServing);
    assert!(ensemble.replicas[&full].inspect().is_sending_clients_away);
    assert!(ensemble.resume_session(other, session).1);

    // Now no other member can do more for the client.
    set_space(&mut ensemble, other, DiskSpace::Scarce);
    ensemble.wait(50);
    let (reader, _) = ensemble.resume_session(full, session);
    ensemble.wait(5_000);
    assert_eq!(ensemble.err(reader, read(3, Op::Exists, "/b", Watch::No)), 0);
}

#[test]
fn full_leader_that_cannot_transfer_its_leadership_accepts_writes() {
    let mut ensemble = TestEnsemble::new();
    let (leader, successor) = (ensemble.leader(), ensemble.learners()[0]);
    let conn = ensemble.client(leader);

    // No follower catches up, so the transfer fails.
    ensemble.learners().into_iter().for_each(|follower| ensemble.stall_disk(follower));
    ensemble.frames(conn, [create(1, "/a", 0)]);
    set_space(&mut ensemble, leader, DiskSpace::Low);
    ensemble.wait(3_200);
    ensemble.resume_disks();
    assert_eq!(ensemble.err(conn, create(2, "/b", 0)), 0);
    assert_eq!(ensemble.leader(), leader);

    set_space(&mut ensemble, successor, DiskSpace::Low);
    assert_eq!(ensemble.err(conn, create(3, "/c", 0)), THROTTLED);
}

#[test]
fn followers_and_guests_refuse_without_a_txn_while_no_quorum_has_disk_space() {
    let mut ensemble = with_guest(|_| {});
    let leader = ensemble.leader();
    let conns = [1, 2, 3, GUEST].map(|server| ensemble.client(server));
    let followers = Vec::from_iter((1..=3).filter(|server| *server != leader));
    followers.iter().for_each(|follower| set_space(&mut ensemble, *follower, DiskSpace::Low));
    ensemble.wait(50);

    let before = ensemble.replicas[&leader].inspect().zxid;
    assert_eq!(conns.map(|conn| ensemble.err(conn, set_data(1, "/", b"x", -1))), [THROTTLED; 4]);
    assert_eq!(ensemble.replicas[&leader].inspect().zxid, before);

    set_space(&mut ensemble, followers[1], DiskSpace::Enough);
    ensemble.wait(50);
    for conn in conns {
        ensemble.frames(conn, [set_data(2, "/", b"x", -1)]);
        ensemble.wait(50);
        assert_eq!(ensemble.replies(conn)[0].err, 0);
    }
}

#[test]
fn full_follower_of_a_leader_that_announces_nothing_probes_once_a_second() {
    let mut ensemble = TestEnsemble::new();
    ensemble.loses = |packet| matches!(packet, Packet::Room(_));
    let (leader, followers) = (ensemble.leader(), ensemble.learners());
    let conn = ensemble.client(followers[0]);
    set_space(&mut ensemble, followers[0], DiskSpace::Scarce);
    ensemble.wait(4_000);
    assert_eq!(ensemble.err(conn, create(1, "/lock", 1)), 0, "it does not know whether clients should leave");

    set_space(&mut ensemble, followers[1], DiskSpace::Scarce);
    let before = ensemble.replicas[&leader].inspect().zxid;
    (2..10).for_each(|xid| assert_eq!(ensemble.err(conn, create(xid, "/a", 0)), THROTTLED));
    assert_eq!(ensemble.replicas[&leader].inspect().zxid, before.next());

    ensemble.wait(1_000);
    assert!(ensemble.request(conn, delete(10, "/lock", -1)).is_empty());
    assert_eq!(ensemble.closed.get(&conn), Some(&REFUSED));
    assert_eq!(ensemble.replicas[&leader].inspect().zxid, before.next().next());
}

#[test]
fn leadership_is_transferred_only_to_a_voter_with_disk_space() {
    let mut ensemble = TestEnsemble::new();
    let (leader, followers) = (ensemble.leader(), ensemble.learners());
    for server in [followers[0], followers[1], leader] {
        set_space(&mut ensemble, server, DiskSpace::Low);
    }
    ensemble.wait(5_000);
    assert_eq!(ensemble.leader(), leader, "no voter has more space");
    for follower in &followers {
        set_space(&mut ensemble, *follower, DiskSpace::Enough);
    }
    ensemble.wait_for_service();
    assert_eq!(ensemble.leader(), followers[0], "the first voter with enough space");
    let conn = ensemble.client(followers[0]);
    assert_eq!(ensemble.err(conn, create(1, "/a", 0)), 0);
    ensemble.assert_in_sync();
}

#[test]
fn clients_stay_if_all_disks_fill_up_within_a_second() {
    let mut ensemble = TestEnsemble::new();
    let (leader, followers) = (ensemble.leader(), ensemble.learners());
    let conns = [1, 2, 3].map(|server| ensemble.client(server));
    set_space(&mut ensemble, leader, DiskSpace::Scarce);
    ensemble.wait(1_000);
    followers.iter().for_each(|follower| set_space(&mut ensemble, *follower, DiskSpace::Scarce));
    ensemble.wait(4_000);
    assert_eq!(conns.map(|conn| ensemble.err(conn, read(1, Op::Exists, "/", Watch::No))), [0; 3]);
}

#[test]
fn leadership_moves_once_if_all_disks_are_short_of_space() {
    let mut ensemble = TestEnsemble::new();
    let (first, followers) = (ensemble.leader(), ensemble.learners());
    followers.iter().for_each(|follower| set_space(&mut ensemble, *follower, DiskSpace::Low));
    set_space(&mut ensemble, first, DiskSpace::Scarce);
    ensemble.wait(2_000);
    ensemble.wait_for_service();
    let (second, status) = (ensemble.leader(), ensemble.status(ensemble.leader()));
    assert_ne!(second, first);
    ensemble.wait(30_000);
    assert_eq!(ensemble.status(second), status, "the same epoch");
}

#[test]
fn throttled_multi_has_results_except_for_clickhouse() {
    let mut server = TestServer::new();
    let (other, clickhouse) = (server.client(), server.client());
    server.err(clickhouse, read(1, Op::GetData, crate::replica::keeper::FLAGS_PATH, Watch::No));
    server.step(Event::DiskSpace(DiskSpace::Low));
    let ops = ["/a", "/b"].map(|path| (Op::Create, body(&create(1, path, 0))));
    let requests = [create(2, "/a", 0), multi(3, &ops), create(4, "/a", 0)];

    server.frames(other, requests.clone());
    let replies = server.replies(other);
    assert_eq!(Vec::from_iter(replies.iter().map(|reply| reply.err)), [THROTTLED; 3]);
    assert_eq!(failures(&replies[1]), [THROTTLED; 2]);

    server.frames(clickhouse, requests);
    let replies = server.replies(clickhouse);
    assert_eq!(Vec::from_iter(replies.iter().map(|reply| (reply.err, reply.body.len()))), [(-1, 0); 3]);
}
