//! Empty containers and expired TTL nodes are deleted, one after the other.

use super::*;

const CONTAINER: i32 = 4;
const TTL: i32 = 5;

fn server_with_reaping(reaping: Reaping) -> (TestServer, ConnId) {
    let settings = Settings { reaping, ..settings() };
    let mut server = TestServer::with(settings, Recovered::default());
    let id = server.client();
    (server, id)
}

fn create_ttl(path: &str, ttl_ms: i64) -> Bytes {
    request(1, Op::CreateTtl, |writer| {
        write_create(writer, path, TTL, &open_acl());
        writer.i64(ttl_ms);
    })
}

/// Lets time pass, with pings that keep the session alive.
fn wait(server: &mut TestServer, id: ConnId, ms: u64) {
    for _ in 0..ms / 1_000 {
        server.wait(1_000);
        assert_eq!(server.err(id, empty_request(1, Op::Ping)), 0);
    }
}

/// Returns the number of nodes, without those of a fresh tree.
fn count(server: &TestServer) -> usize {
    server.replica.inspect().node_count - 4
}

#[test]
fn reaping_is_rate_limited() {
    let limits = Reaping { every: Millis(10_000), per_minute_max: 30, unused_after: None };
    let (mut server, id) = server_with_reaping(limits);
    for path in ["/a", "/b", "/c"] {
        assert_eq!(server.err(id, create_with(1, Op::CreateContainer, path, CONTAINER, &open_acl())), 0);
        assert_eq!(server.err(id, create(1, &format!("{path}/x"), 0)), 0);
        assert_eq!(server.err(id, delete(1, &format!("{path}/x"), -1)), 0);
    }
    wait(&mut server, id, 9_000);
    assert_eq!(count(&server), 3);
    let counts: Vec<usize> = (0..6)
        .map(|_| {
            wait(&mut server, id, 1_000);
            count(&server)
        })
        .collect();
    assert_eq!(counts, [2, 2, 1, 1, 0, 0]);
}

#[test]
fn one_round_deletes_all_due_nodes_in_portions() {
    let limits = Reaping { every: Millis(60_000), per_minute_max: 1_000_000, unused_after: None };
    let (mut server, id) = server_with_reaping(limits);
    for first in (0..30_000).step_by(500) {
        server.frames(id, (first..first + 500).map(|number| create_ttl(&format!("/n{number}"), 1)));
        assert_eq!(server.replies(id).len(), 500);
    }
    wait(&mut server, id, 59_000);

    let mut counts = vec![count(&server)];
    for _ in 0..400 {
        server.wait(10);
        counts.push(count(&server));
    }
    assert_eq!((counts[0], counts[400]), (30_000, 0));
    assert!(counts.windows(2).all(|pair| pair[0] - pair[1] <= 256), "{counts:?}");
}

#[test]
fn node_used_during_a_reaper_round_is_kept() {
    let limits = Reaping { every: Millis(10_000), per_minute_max: 30, unused_after: None };
    let (mut server, id) = server_with_reaping(limits);
    for path in ["/a", "/b", "/c"] {
        assert_eq!(server.err(id, create_ttl(path, 5_000)), 0);
    }
    wait(&mut server, id, 10_000);
    assert_eq!(count(&server), 2, "the first one is deleted");
    for path in ["/b", "/c"] {
        assert_eq!(server.err(id, set_data(1, path, b"again", -1)), 0);
    }
    wait(&mut server, id, 4_000);
    assert_eq!(count(&server), 2);
}

#[test]
fn never_used_container_is_reaped_if_configured() {
    for (unused_after, left) in [(None, 1), (Some(Millis(15_000)), 0)] {
        let (mut server, id) =
            server_with_reaping(Reaping { every: Millis(10_000), per_minute_max: 10_000, unused_after });
        assert_eq!(server.err(id, create_with(1, Op::CreateContainer, "/a", CONTAINER, &open_acl())), 0);
        wait(&mut server, id, 12_000);
        assert_eq!(count(&server), 1, "the container is not old enough");
        wait(&mut server, id, 12_000);
        assert_eq!(count(&server), left);
    }
}

#[test]
fn ttl_nodes_and_operations_are_counted() {
    let (mut server, id) =
        server_with_reaping(Reaping { every: Millis(1_000), per_minute_max: 600, unused_after: None });
    server
        .frames(id, [create_ttl("/expired", 1), create_ttl("/deleted", 60_000), create_ttl("/kept", 60_000)]);
    server.frames(id, [create(1, "/plain", 0), delete(1, "/plain", -1), delete(1, "/deleted", -1)]);
    assert_eq!(server.replies(id).len(), 6);
    wait(&mut server, id, 3_000);

    let meters = &server.replica.service().meters;
    assert_eq!((meters.ttl_nodes_created.count(), meters.ttl_nodes_deleted.count()), (3, 2));
    let counted = || Vec::from_iter(meters.ops.values().filter(|(_, count)| *count > 0));
    assert_eq!(
        counted(),
        [
            ("op_count_create", 4),
            ("op_count_create_session", 1),
            ("op_count_delete", 2),
            ("op_count_ping", 3),
            ("op_count_total", 10)
        ]
    );
    meters.reset();
    assert_eq!(counted(), []);
}
