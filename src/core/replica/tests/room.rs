//! Limits while a disk is nearly full: refused writes, sessions, and leadership transfers.

use super::together::Together;
use super::*;
use quorate_base::DiskSpace;

const THROTTLED: i32 = -127;

#[test]
fn full_disk_rejects_writes_and_serves_reads() {
    let mut alone = Alone::new();
    let id = alone.client();
    assert_eq!(alone.err(id, create(1, "/a", 0)), 0);
    let before = alone.zxid();
    alone.step(Event::DiskSpace(DiskSpace::Low));
    let ops = [(Op::Create, body(&create(1, "/m", 0)))];
    let writes = [create(2, "/b", 0), set_data(3, "/a", b"x", -1), delete(4, "/a", -1), multi(5, &ops)];
    for request in writes {
        let reply = alone.one(id, request);
        assert_eq!((reply.err, reply.zxid), (THROTTLED, before.0), "not executed, and no zxid taken");
    }
    alone.frames(id, [create(6, "/b", 0), read(7, Op::Exists, "/a", Watch::No), bare(8, Op::Ping)]);
    let replies: Vec<_> = alone.replies(id).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(replies, [(6, THROTTLED), (7, 0), (-2, 0)], "in the order of the requests");

    let other = alone.client();
    assert_eq!(alone.zxid(), before.next(), "a session can be opened");
    assert_eq!(alone.err(other, bare(1, Op::CloseSession)), 0, "and closed");
    alone.step(Event::DiskSpace(DiskSpace::Enough));
    assert_eq!(alone.err(id, create(9, "/b", 0)), 0);
}

#[test]
fn scarce_disk_space_blocks_session_create_and_close() {
    let mut alone = Alone::new();
    let (silent, id) = (alone.client(), alone.client());
    let before = alone.zxid();
    alone.step(Event::DiskSpace(DiskSpace::Scarce));
    let new = alone.accept();
    alone.frames(new, [connect(10_000, SessionId::NONE, &[])]);
    assert_eq!((alone.take(new).len(), alone.closed(new)), (0, Some(CloseMode::Immediate)));
    for _ in 0..30 {
        alone.wait(1_000);
        assert_eq!(alone.err(id, read(1, Op::Exists, "/", Watch::No)), 0);
    }
    assert_eq!((alone.closed(silent), alone.zxid()), (None, before), "an expired session is closed later");
    let session = alone.session(id);
    let again = alone.accept();
    alone.frames(again, [reconnect(session)]);
    assert_eq!(alone.session(again), session, "resuming a session needs no disk space");

    alone.step(Event::DiskSpace(DiskSpace::Low));
    alone.wait(2_000);
    assert_eq!((alone.closed(silent), alone.zxid()), (Some(CloseMode::Immediate), before.next()));
    assert_eq!(alone.err(again, bare(2, Op::CloseSession)), 0);
}

#[test]
fn session_that_cannot_close_on_a_full_disk_is_disconnected_and_kept() {
    let mut alone = Alone::new();
    let id = alone.client();
    let (session, before) = (alone.session(id), alone.zxid());
    alone.step(Event::DiskSpace(DiskSpace::Scarce));
    alone.frames(id, [bare(1, Op::CloseSession), create(2, "/late", 0)]);
    let replies: Vec<_> = alone.replies(id).iter().map(|frame| (frame.xid, frame.err)).collect();
    assert_eq!(replies, [(1, THROTTLED)], "later requests are not read");
    assert_eq!((alone.closed(id), alone.zxid()), (Some(CloseMode::Graceful), before));
    let again = alone.accept();
    alone.frames(again, [reconnect(session)]);
    assert_eq!(alone.session(again), session);
}

#[test]
fn leader_with_a_full_disk_transfers_leadership_once() {
    let mut together = Together::new();
    let first = together.leader();
    together.queue.push_back((first, Event::DiskSpace(DiskSpace::Low)));
    together.run();
    together.wait_for_service();
    let second = together.leader();
    assert_ne!(first, second);
    let (at_first, at_second) = (together.client(first), together.client(second));
    assert_eq!(
        together.err(at_first, create(1, "/a", 0)),
        THROTTLED,
        "clients of the full server cannot write"
    );
    assert_eq!(together.err(at_second, create(1, "/a", 0)), 0, "other clients can");
    together.assert_level();

    // A server that gets leadership back keeps it, since the others may have no more space.
    together.queue.push_back((second, Event::TransferLeadership(Some(ServerId(first)))));
    together.run();
    together.wait_for_service();
    assert_eq!(together.leader(), first);
    together.wait(5_000);
    assert_eq!(together.leader(), first);
    let at = together.client(second);
    assert_eq!(together.err(at, create(1, "/b", 0)), THROTTLED, "the leader refuses writes of all clients");
    together.queue.push_back((first, Event::DiskSpace(DiskSpace::Enough)));
    together.run();
    assert_eq!(together.err(at, create(2, "/b", 0)), 0);
    together.assert_level();
}

/// Reports the free space of a server's disk.
fn set_space(together: &mut Together, server: i64, space: DiskSpace) {
    together.queue.push_back((server, Event::DiskSpace(space)));
    together.run();
}

#[test]
fn leader_refuses_writes_while_no_quorum_has_disk_space() {
    let mut together = Together::new();
    let (first, followers) = (together.leader(), together.learners());
    let (full, second) = (followers[0], followers[1]);
    let at = together.client(first);
    set_space(&mut together, full, DiskSpace::Scarce);
    assert_eq!(together.err(at, create(1, "/a", 0)), 0, "the other two are a quorum");
    together.queue.push_back((first, Event::TransferLeadership(Some(ServerId(second)))));
    together.run();
    together.wait_for_service();
    assert_eq!(together.leader(), second);

    // The next leader also gets the report of the previous one.
    set_space(&mut together, first, DiskSpace::Low);
    let (at, other) = (together.client(second), together.client(second));
    let before = together.replicas[&second].inspect().zxid;
    assert_eq!(together.err(at, create(2, "/b", 0)), THROTTLED);
    assert_eq!(together.err(at, read(3, Op::Exists, "/a", Watch::No)), 0);
    assert_eq!(together.replicas[&second].inspect().zxid, before, "nothing is written");
    assert_eq!(together.err(other, bare(1, Op::CloseSession)), 0, "a quorum has space for sessions");
    assert_eq!(together.replicas[&second].inspect().disk_space, DiskSpace::Enough, "its own disk");
    set_space(&mut together, first, DiskSpace::Enough);
    assert_eq!(together.err(at, create(4, "/b", 0)), 0, "writes are accepted at once");
    together.assert_level();
}

#[test]
fn leadership_is_transferred_only_to_a_voter_with_disk_space() {
    let mut together = Together::new();
    let (leader, followers) = (together.leader(), together.learners());
    for server in [followers[0], followers[1], leader] {
        set_space(&mut together, server, DiskSpace::Low);
    }
    together.wait(5_000);
    assert_eq!(together.leader(), leader, "no voter has more space");
    for follower in &followers {
        set_space(&mut together, *follower, DiskSpace::Enough);
    }
    together.wait_for_service();
    assert_eq!(together.leader(), followers[0], "the first voter with enough space");
    let at = together.client(followers[0]);
    assert_eq!(together.err(at, create(1, "/a", 0)), 0);
    together.assert_level();
}
