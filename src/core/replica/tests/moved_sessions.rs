//! Sessions that move to another server, and what their old connections may still do.

use super::test_ensemble::{TestEnsemble, sync};
use super::*;

/// Behaviour 14: after a session has moved to another server, its old connection still serves reads and
/// pings, but a write closes it without a reply.
#[test]
fn session_moves_to_the_server_where_it_is_resumed() {
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        let mut ensemble = TestEnsemble::new();
        let old = ensemble.client(from);
        let session = ensemble.session(old);
        assert_eq!(ensemble.err(old, create(1, "/e", 1)), 0);
        let (new, is_granted) = ensemble.resume_session(to, session);
        assert!(is_granted);
        assert_eq!(ensemble.err(new, set_data(1, "/e", b"", -1)), 0);
        // The old connection still serves reads and pings. A write gets no reply.
        assert_eq!(ensemble.err(old, read(2, Op::Exists, "/e", Watch::No)), 0);
        assert_eq!(ensemble.err(old, empty_request(3, Op::Ping)), 0);
        assert_eq!(ensemble.err(old, sync(4)), 0);
        assert_eq!(ensemble.request(old, set_data(5, "/e", b"", -1)), []);
        assert_eq!(ensemble.closed.get(&old), Some(&CloseMode::Graceful));
        ensemble.assert_closed(old, CloseReason::SessionMoved);
        assert_eq!(ensemble.closed.get(&new), None);
        assert_eq!(ensemble.err(new, set_data(2, "/e", b"", -1)), 0);
        ensemble.assert_in_sync();
    }
}

#[test]
fn moved_session_gets_no_reply_to_a_multi_but_one_to_close() {
    let mut ensemble = TestEnsemble::new();
    let (one, other) = (ensemble.learners()[0], ensemble.learners()[1]);
    for request in [multi(5, &[(Op::Create, body(&create(1, "/m", 0)))]), create(5, "/m", 0)] {
        let old = ensemble.client(one);
        let session = ensemble.session(old);
        assert!(ensemble.resume_session(other, session).1);
        assert_eq!(ensemble.request(old, request), []);
        assert_eq!(ensemble.closed.get(&old), Some(&CloseMode::Graceful));
    }
    let old = ensemble.client(one);
    let session = ensemble.session(old);
    let (new, _) = ensemble.resume_session(other, session);
    assert_eq!(ensemble.err(old, empty_request(5, Op::CloseSession)), 0);
    assert_eq!(ensemble.closed.get(&new), Some(&CloseMode::Immediate));
    assert!(!ensemble.resume_session(one, session).1, "no server knows the session");
    ensemble.assert_in_sync();
}

/// Two voters, and two observers that sync from the follower.
fn with_observers() -> TestEnsemble {
    let mut ensemble = TestEnsemble::with(|settings| {
        let line = |id: i64| {
            let role = if id <= 2 { "participant" } else { "observer" };
            format!("server.{id}=h{id}:2888:3888:{role};2181\n")
        };
        let members: String = (1..=4).map(line).collect();
        settings.ensemble = EnsembleConfig::parse(&(members + "version=0")).expect("a membership");
        settings.zab.observer_bytes_max = Some(1 << 20);
    });
    ensemble.start(4, Recovered::default());
    ensemble.wait_for_service();
    let follower = ensemble.learners()[0];
    let sources = [3, 4].map(|id| ensemble.replicas[&id].inspect().zab.source);
    assert_eq!(sources, [Some(ServerId(follower)); 2], "the leader cannot distinguish their requests");
    ensemble
}

#[test]
fn session_moved_behind_a_follower_rejects_writes_of_its_old_connection() {
    let mut ensemble = with_observers();
    let follower = ensemble.learners()[0];
    for (nth, (from, to)) in [(follower, 3), (3, follower), (3, 4), (4, 3)].into_iter().enumerate() {
        let old = ensemble.client(from);
        let session = ensemble.session(old);
        assert_eq!(ensemble.err(old, create(1, &format!("/before-{nth}"), 0)), 0);
        let (new, is_granted) = ensemble.resume_session(to, session);
        assert!(is_granted, "{from} to {to}");
        ensemble
            .frames(old, [create(2, &format!("/stale-{nth}"), 0), create(3, &format!("/stale-{nth}"), 0)]);
        assert!(ensemble.replies(old).is_empty() && ensemble.closed.contains_key(&old), "{from} to {to}");
        assert_eq!(ensemble.err(new, read(1, Op::Exists, &format!("/stale-{nth}"), Watch::No)), -101);
        assert_eq!(ensemble.err(new, create(2, &format!("/after-{nth}"), 0)), 0);
        let other = ensemble.client(from);
        assert_eq!(
            ensemble.err(other, create(1, &format!("/other-{nth}"), 0)),
            0,
            "the server keeps serving others"
        );
        let (back, is_granted) = ensemble.resume_session(from, session);
        assert!(is_granted, "{to} to {from}");
        assert_eq!(ensemble.err(back, set_data(1, &format!("/after-{nth}"), b"x", -1)), 0);
    }
    ensemble.assert_in_sync();
}
