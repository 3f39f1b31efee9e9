//! The refusal of growth near the memory limit.

use crate::replica::tests::test_ensemble::TestEnsemble;
use crate::replica::tests::*;
use crate::replica::{MemoryPolicy, MemorySettings};

const THROTTLED: i32 = -127;
/// Allows a tree of 10,000 bytes.
pub(crate) const SMALL: MemoryPolicy =
    MemoryPolicy { limit_bytes: Some(80_000), high_bytes: None, refuses_growth: true };

/// Returns a server that got 200 pipelined creates from `/n0` on, its client, and how many of them have succeeded.
pub(crate) fn filled(memory: MemoryPolicy) -> (TestServer, ConnId, usize) {
    let mut server = TestServer::with(Settings { memory, ..settings() }, Recovered::default());
    let id = server.client();
    server.disk = Disk::Manual;
    server.frames(id, (0..200).map(|number| create(number, &format!("/n{number}"), 0)));
    server.disk = Disk::Instant;
    server.sync_all();
    let created = server.replies(id).iter().filter(|reply| reply.err == 0).count();
    (server, id, created)
}

#[test]
fn memory_high_lowers_the_reported_limit_and_refuses_nothing() {
    for limit_bytes in [None, Some(1 << 30)] {
        let (server, _, created) =
            filled(MemoryPolicy { limit_bytes, high_bytes: SMALL.limit_bytes, ..SMALL });
        let memory = server.replica.inspect().memory;
        assert_eq!((created, memory.tree_limit_bytes, memory.is_growth_refused), (200, Some(10_000), false));
    }
}

#[test]
fn outstanding_growth_counts_against_the_memory_limit() {
    let memory = filled(SMALL).0.replica.inspect().memory;
    assert!(memory.is_growth_refused && (10_000..10_110).contains(&memory.tree_bytes), "{memory:?}");
}

#[test]
fn growth_is_refused_only_with_the_setting_and_a_limit() {
    assert_eq!(filled(MemoryPolicy { refuses_growth: false, ..SMALL }).2, 200);
    assert_eq!(filled(MemoryPolicy { limit_bytes: None, ..SMALL }).2, 200);
}

#[test]
fn only_net_growth_is_refused_until_nodes_are_deleted() {
    let (mut server, _, _) = filled(SMALL);
    let id = server.client();
    assert_eq!(server.err(id, create(1, "/a", 0)), THROTTLED);
    assert_eq!(server.err(id, set_data(1, "/n0", &[0; 50], -1)), THROTTLED);
    assert_eq!(server.err(id, create(1, "/n0", 0)), -110, "NodeExists comes first");
    assert_eq!(server.err(id, set_acl(1, "/n0", &open_acl(), -1)), 0);

    let rename =
        |to| multi(1, &[(Op::Create, body(&create(1, to, 0))), (Op::Delete, body(&delete(1, "/n0", -1)))]);
    assert_eq!(server.err(id, rename("/longer")), THROTTLED);
    assert_eq!(server.err(id, rename("/m0")), 0);
    assert_eq!(server.err(id, set_data(1, "/m0", b"", -1)), 0);

    assert_eq!(server.err(id, delete(1, "/n10", -1)), 0);
    assert_eq!(server.err(id, create(1, "/a", 0)), 0);
    assert_eq!(server.replica.inspect().digest_mismatch_count, 0);
}

#[test]
fn ephemeral_nodes_may_take_a_sixteenth_more() {
    let (mut server, id, _) = filled(SMALL);
    for number in 0..10 {
        server.request(id, create(1, &format!("/e{number}"), 1));
    }
    let memory = server.replica.inspect().memory;
    assert!((10_625..10_735).contains(&memory.tree_bytes), "{memory:?}");
}

#[test]
fn memory_limit_of_one_voter_counts_only_while_the_quorum_needs_it() {
    let mut ensemble = TestEnsemble::with(|settings| {
        let limit_bytes = SMALL.limit_bytes.filter(|_| settings.zab.id == ServerId(1));
        settings.memory = MemoryPolicy { limit_bytes, ..SMALL };
    });
    assert_eq!(ensemble.leader(), 3);
    ensemble.wait(50);
    let conn = ensemble.client(1);
    for number in 0..120 {
        assert_eq!(ensemble.err(conn, create(1, &format!("/n{number}"), 0)), 0);
    }

    ensemble.stop(2);
    ensemble.wait(100);
    assert_eq!(ensemble.err(conn, create(1, "/a", 0)), THROTTLED);
    assert_eq!(ensemble.err(conn, delete(1, "/n0", -1)), 0);
}

#[test]
fn leader_follows_changed_memory_limits_of_its_followers() {
    let mut ensemble =
        TestEnsemble::with(|settings| settings.memory = MemoryPolicy { limit_bytes: None, ..SMALL });
    assert_eq!(ensemble.leader(), 3);
    let conn = ensemble.client(1);
    for number in 0..120 {
        assert_eq!(ensemble.err(conn, create(1, &format!("/n{number}"), 0)), 0);
    }

    let small = (SMALL.limit_bytes, THROTTLED);
    for (number, (limit_bytes, err)) in [small, (Some(1 << 30), 0), small, (None, 0)].into_iter().enumerate()
    {
        let policy = MemoryPolicy { limit_bytes, ..SMALL };
        for follower in [1, 2] {
            let memory = MemorySettings { policy, pinned_bytes_max: 1 << 20, tail_bytes_max: usize::MAX };
            ensemble.replicas.get_mut(&follower).unwrap().set_memory(memory);
        }
        ensemble.wait(2_000); // for the next ping
        assert_eq!(ensemble.err(conn, create(1, &format!("/a{number}"), 0)), err, "{limit_bytes:?}");
    }
}
