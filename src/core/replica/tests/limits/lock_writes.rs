//! The writes of locks while disks or the memory are full.

use super::free_space::{REFUSED, THROTTLED, set_space};
use super::memory::{SMALL, filled};
use crate::replica::keeper::FLAGS_PATH;
use crate::replica::tests::test_ensemble::TestEnsemble;
use crate::replica::tests::*;
use quorate_base::DiskSpace;

const EPHEMERAL: i32 = 1;
const CONTAINER: i32 = 4;
const NO_NODE: i32 = -101;

fn node(op: Op, path: &str, data: &[u8], flags: i32) -> Bytes {
    request(1, op, |writer| {
        writer.string(path).buffer(Some(data));
        Acl::encode_list(&open_acl(), writer);
        writer.i32(flags);
    })
}

fn parent(path: &str) -> Bytes {
    node(Op::Create, path, b"", 0)
}

/// Sends requests on a new connection until one closes it without a reply. Returns how many have succeeded.
fn count_until_closed(server: &mut TestServer, request: impl Fn(usize) -> Bytes) -> usize {
    let id = server.client();
    let is_accepted =
        |number: &usize| matches!(&server.request(id, request(*number))[..], [it] if it.err == 0);
    let count = (0..1_000).take_while(is_accepted).count();
    assert_eq!(server.closed(id), Some(REFUSED), "after {count} writes");
    count
}

fn with_low_disk() -> TestServer {
    let mut server = TestServer::new();
    server.replica.set_disk_reserve(40_000);
    server.step(Event::DiskSpace(DiskSpace::Low));
    server
}

#[test]
fn recipes_take_and_release_locks_on_a_low_disk_and_at_the_memory_limit() {
    for mut server in [with_low_disk(), filled(SMALL).0] {
        let id = server.client();
        let container = |path| node(Op::CreateContainer, path, b"", CONTAINER);
        let marked =
            [(Op::CreateContainer, body(&container("/q"))), (Op::SetData, body(&set_data(1, "/q", b"", -1)))];
        let writes = [
            // Curator, kazoo and Quorate differ in the parents of their locks.
            container("/c"),
            parent("/k"),
            multi(1, &marked),
            create(1, "/c/lock", EPHEMERAL),
            delete(1, "/c/lock", -1),
            delete(1, "/c", -1),
        ];
        for (index, write) in writes.into_iter().enumerate() {
            assert_eq!(server.err(id, write), 0, "{index}");
        }
        assert_eq!(server.err(id, delete(1, "/c/lock", -1)), NO_NODE, "a repeated release");

        let smuggled = [create(1, "/e", EPHEMERAL), create(1, "/p", 0)].map(|it| (Op::Create, body(&it)));
        for write in [create(1, "/p", 0), node(Op::Create, "/e", &[0; 5_000], EPHEMERAL), multi(1, &smuggled)]
        {
            assert_eq!(server.err(id, write), THROTTLED);
        }
        assert_eq!(server.closed(id), None);
    }
}

#[test]
fn reserve_of_locks_is_bounded_and_parents_get_half_of_it() {
    for mut server in [with_low_disk(), filled(SMALL).0] {
        let holder = server.client();
        assert_eq!(server.err(holder, create(1, "/held", EPHEMERAL)), 0);
        let parents = count_until_closed(&mut server, |number| parent(&format!("/p{number}")));
        let locks = count_until_closed(&mut server, |number| create(1, &format!("/e{number}"), EPHEMERAL));
        assert!((1..70).contains(&parents) && (1..70).contains(&locks), "{parents} parents, {locks} locks");

        assert_eq!(server.err(holder, delete(2, "/held", -1)), 0);
        assert_eq!(server.err(holder, empty_request(3, Op::CloseSession)), 0);
    }
}

#[test]
fn disk_reserve_of_locks_is_renewed_by_free_space() {
    let mut server = with_low_disk();
    let first = count_until_closed(&mut server, |number| create(1, &format!("/a{number}"), EPHEMERAL));
    server.step(Event::DiskSpace(DiskSpace::Enough));
    server.step(Event::DiskSpace(DiskSpace::Low));
    assert_eq!(count_until_closed(&mut server, |number| create(1, &format!("/b{number}"), EPHEMERAL)), first);
}

#[test]
fn refused_release_closes_the_connection_after_earlier_replies_and_keeps_the_session() {
    let mut server = TestServer::new();
    let id = server.client();
    let session = server.session(id);
    server.disk = Disk::Manual;
    server.frames(id, [create(1, "/lock", EPHEMERAL)]);
    server.step(Event::DiskSpace(DiskSpace::Scarce));
    server.frames(id, [delete(2, "/lock", -1), read(3, Op::Exists, "/lock", Watch::No)]);
    server.disk = Disk::Instant;
    server.sync_all();
    assert_eq!(Vec::from_iter(server.replies(id).iter().map(|reply| (reply.xid, reply.err))), [(1, 0)]);
    assert_eq!(server.closed(id), Some(REFUSED));

    let again = server.accept();
    server.frames(again, [reconnect(session)]);
    server.take(again);
    server.step(Event::DiskSpace(DiskSpace::Low));
    assert_eq!(server.err(again, delete(4, "/lock", -1)), 0);
}

#[test]
fn clickhouse_gets_its_code_for_a_refused_ephemeral_node() {
    for (mut server, space) in [(TestServer::new(), DiskSpace::Scarce), (filled(SMALL).0, DiskSpace::Enough)]
    {
        let id = server.client();
        server.err(id, read(1, Op::GetData, FLAGS_PATH, Watch::No));
        server.step(Event::DiskSpace(space));
        let errs = Vec::from_iter(
            (0..10).map(|number| server.err(id, create(1, &format!("/e{number}"), EPHEMERAL))),
        );
        assert_eq!((errs[9], server.closed(id)), (-1, None));
    }
}

#[test]
fn learners_refuse_beyond_the_reserve_of_locks_without_a_txn() {
    let mut ensemble = TestEnsemble::new();
    let (leader, followers) = (ensemble.leader(), ensemble.learners());
    ensemble.replicas.values_mut().for_each(|replica| replica.set_disk_reserve(4_000));
    let conn = ensemble.client(followers[0]);
    let session = ensemble.session(conn);
    followers.iter().for_each(|follower| set_space(&mut ensemble, *follower, DiskSpace::Low));

    let lock = |number: usize| create(1, &format!("/e{number}"), EPHEMERAL);
    let count = (0..100).take_while(|number| !ensemble.request(conn, lock(*number)).is_empty()).count();
    assert!((5..20).contains(&count), "{count}");
    assert_eq!(ensemble.closed.get(&conn), Some(&REFUSED));

    ensemble.wait(50);
    let before = ensemble.replicas[&leader].inspect().zxid;
    let (retry, _) = ensemble.resume_session(followers[1], session);
    assert!(ensemble.request(retry, lock(count)).is_empty());
    assert_eq!(ensemble.replicas[&leader].inspect().zxid, before);

    let (again, _) = ensemble.resume_session(followers[0], session);
    assert_eq!(ensemble.err(again, delete(2, "/e0", -1)), 0);
    ensemble.assert_in_sync();
}
