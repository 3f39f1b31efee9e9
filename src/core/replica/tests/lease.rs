//! The lease in an ensemble with a `syncLimit` of 10 s: when connections close, and when clients are admitted.

use super::test_ensemble::{ClientConn, TestEnsemble};
use super::*;

pub(super) fn client_with_timeout(ensemble: &mut TestEnsemble, server: i64, timeout_ms: i32) -> ClientConn {
    let conn = ensemble.connect(server, connect(timeout_ms, SessionId::NONE, &[]));
    assert_eq!(ensemble.take(conn).len(), 41, "the session is granted");
    conn
}

pub(super) fn is_answered(ensemble: &mut TestEnsemble, conn: ClientConn) -> bool {
    !ensemble.closed.contains_key(&conn) && ensemble.request(conn, empty_request(-2, Op::Ping)).len() == 1
}

/// Pings every 250 ms, and returns when the first ping got no reply.
fn time_until_closed(ensemble: &mut TestEnsemble, conn: ClientConn) -> u64 {
    let closed_after = (1..100).map(|count| 250 * count).find(|_| {
        ensemble.wait(250);
        !is_answered(ensemble, conn)
    });
    assert_eq!(ensemble.closed.get(&conn), Some(&CloseMode::Immediate));
    closed_after.expect("the connection closes")
}

/// Creates an ensemble whose followers stay with a silent leader for `syncLimit`.
fn patient_ensemble() -> TestEnsemble {
    TestEnsemble::with(|settings| settings.zab.leader_silence_max = Millis(10_000))
}

#[test]
fn cut_off_server_closes_a_connection_before_its_session_can_expire() {
    for is_leader in [true, false] {
        let mut ensemble = patient_ensemble();
        let server = if is_leader { ensemble.leader() } else { ensemble.learners()[0] };
        let (short, long) = (client_with_timeout(&mut ensemble, server, 4_000), ensemble.client(server));
        ensemble.wait(300); // a renewal covers the connect requests
        ensemble.delay_packets_to(server);
        assert_eq!(300 + time_until_closed(&mut ensemble, short), 3_800, "the first ping after 3,750 ms");
        assert!(is_answered(&mut ensemble, long));
        assert_eq!(ensemble.replicas[&server].service().meters.closed_by_lease.count(), 1);
    }
}

#[test]
fn connection_closes_after_sync_limit_without_the_event_loop() {
    let mut ensemble = TestEnsemble::new();
    let server = ensemble.learners()[0];
    let (busy, idle) = (client_with_timeout(&mut ensemble, server, 40_000), ensemble.client(server));
    let _hung = ensemble.replicas.remove(&server);
    let closed_after = time_until_closed(&mut ensemble, busy);
    assert!((7_500..=10_000).contains(&closed_after), "{closed_after}");
    ensemble.send_to_client(idle, ConnectionMessage::CheckLease);
    assert_eq!(ensemble.closed.get(&idle), Some(&CloseMode::Immediate));
}

#[test]
fn uncovered_traffic_closes_the_connection_by_its_timer() {
    let mut ensemble = patient_ensemble();
    let server = ensemble.learners()[0];
    let conn = client_with_timeout(&mut ensemble, server, 4_000);
    ensemble.wait(1_000);
    assert!(is_answered(&mut ensemble, conn));
    ensemble.wait(300);
    assert_eq!(ensemble.conn(conn).deadline(), None, "all traffic is covered");

    ensemble.delay_packets_to(server);
    assert!(is_answered(&mut ensemble, conn));
    ensemble.wait(3_400);
    assert_eq!(ensemble.closed.get(&conn), None);
    ensemble.wait(50);
    assert_eq!(ensemble.closed.get(&conn), Some(&CloseMode::Immediate));
}

#[test]
fn stall_of_less_than_half_the_timeout_closes_nothing() {
    for offset in (0..1_400).step_by(100) {
        let mut ensemble = patient_ensemble();
        let server = ensemble.learners()[0];
        let conn = client_with_timeout(&mut ensemble, server, 4_000);
        for elapsed in (50..8_000).step_by(50) {
            ensemble.wait(50);
            if elapsed == 2_000 + offset {
                ensemble.delay_packets_to(server);
            } else if elapsed == 3_950 + offset {
                ensemble.deliver_delayed();
            }
            assert!(elapsed % 1_350 != 0 || is_answered(&mut ensemble, conn), "{offset}, {elapsed}");
        }
    }
}

#[test]
fn client_is_admitted_only_under_a_recent_lease() {
    let mut ensemble = patient_ensemble();
    let server = ensemble.learners()[0];
    ensemble.delay_packets_to(server);
    ensemble.wait(4_000);
    let refused = ensemble.connect(server, connect(4_000, SessionId::NONE, &[]));
    ensemble.wait(950);
    assert_eq!(ensemble.closed.get(&refused), None);
    let admitted = ensemble.connect(server, connect(4_000, SessionId::NONE, &[]));
    ensemble.wait(50);
    assert_eq!(
        (ensemble.take(refused).len(), ensemble.closed.get(&refused)),
        (0, Some(&CloseMode::Immediate))
    );
    ensemble.assert_closed(refused, CloseReason::LeaseLapsed);

    ensemble.deliver_delayed();
    assert_eq!(ensemble.take(admitted).len(), 41, "without a further tick");
    assert_eq!(ensemble.replicas[&server].inspect().session_count, 1);
}

#[test]
fn idle_renewals_coincide_with_the_regular_pings() {
    let mut ensemble = TestEnsemble::new();
    let leader = ensemble.leader();

    // Each client causes a renewal between two pings.
    for server in ensemble.learners().into_iter().chain([leader]) {
        ensemble.wait(150);
        client_with_timeout(&mut ensemble, server, 40_000);
    }
    ensemble.wait(10_000);

    let (mut ping_count, mut expiries) = (0, std::collections::BTreeSet::new());
    for _ in 0..400 {
        ensemble.wait(50);
        ping_count += u32::from(ensemble.replicas[&leader].zab.has_pinged_at(ensemble.now.mono));
        expiries.extend(ensemble.replicas.iter().map(|(id, it)| (*id, it.service().lease.expires())));
    }
    assert_eq!(ping_count, 40, "one in 500 ms");
    assert!((3 * 8..=3 * 9).contains(&expiries.len()), "one renewal in 2.5 s: {expiries:?}");
}

#[test]
fn status_shows_a_lapsed_lease_until_the_next_renewal() {
    let mut ensemble = patient_ensemble();
    let server = ensemble.learners()[0];
    ensemble.wait(1_500);
    ensemble.delay_packets_to(server);
    assert!(!ensemble.replicas[&server].has_lease_lapsed(ensemble.now.mono));
    let after_a_freeze = ensemble.now.mono + Millis(20_000);
    assert!(ensemble.replicas[&server].has_lease_lapsed(after_a_freeze), "even before the next step");
    ensemble.wait(9_000);
    assert!(ensemble.replicas[&server].has_lease_lapsed(ensemble.now.mono));
    ensemble.deliver_delayed();
    assert!(!ensemble.replicas[&server].has_lease_lapsed(ensemble.now.mono));
}

#[test]
fn revoked_lease_is_not_renewed_in_the_same_role() {
    let mut ensemble = TestEnsemble::new();
    let server = ensemble.learners()[0];
    let conn = ensemble.client(server);
    ensemble.replicas.get_mut(&server).expect("it runs").revoke_lease();
    ensemble.wait(3_000);
    assert!(!is_answered(&mut ensemble, conn));

    ensemble.queue.push_back((ensemble.leader(), Event::TransferLeadership(None)));
    ensemble.wait_for_service();
    let conn = ensemble.client(server);
    assert!(is_answered(&mut ensemble, conn));
}

#[test]
fn lease_is_unlimited_only_while_a_server_is_a_quorum_by_itself() {
    let mut ensemble = TestEnsemble::with(|settings| settings.zab.standalone_enabled = false);
    let (leader, others) = (ensemble.leader(), ensemble.learners());
    let (conn, service) = (ensemble.client(leader), ensemble.replicas[&leader].service());
    assert_eq!(ensemble.err(conn, auth("super:test")), 0);
    let set_role = |role: &str| {
        let line = |id: &i64| format!("server.{id}=h{id}:2888:3888:{role};2181");
        let joining = others.iter().map(line).collect::<Vec<_>>().join(",");
        request(1, Op::Reconfig, |writer| {
            writer.string(&joining).buffer(None).buffer(None).i64(-1);
        })
    };
    let much_later = ensemble.now.mono + Millis(60_000);

    assert_eq!(ensemble.err(conn, set_role("observer")), 0);
    ensemble.wait(3_000);
    assert!(!service.lease.has_lapsed(much_later));
    assert_eq!(ensemble.err(conn, set_role("participant")), 0);
    assert!(service.lease.has_lapsed(much_later), "before the next renewal");
    assert!(is_answered(&mut ensemble, conn));
}

#[test]
fn resume_is_granted_at_most_the_stored_timeout() {
    let mut ensemble = TestEnsemble::new();
    let first = client_with_timeout(&mut ensemble, 1, 6_000);
    let session = ensemble.session(first);
    for (server, requested, granted) in [(1, 30_000, 6_000), (2, 4_000, 4_000), (3, 30_000, 6_000)] {
        let conn = ensemble.connect(server, connect(requested, session, &crate::session::password(session)));
        assert_eq!(ensemble.take(conn)[8..12], i32::to_be_bytes(granted));
    }
}

#[test]
fn lagging_member_grants_no_resume_with_a_longer_timeout() {
    for (requested, reply_bytes) in [(6_000, 41), (30_000, 0)] {
        let mut ensemble = TestEnsemble::new();
        let (leader, lagging) = (ensemble.leader(), ensemble.learners()[0]);
        ensemble.delay_packets_to(lagging);
        let first = client_with_timeout(&mut ensemble, leader, 6_000);
        let session = ensemble.session(first);

        let conn = ensemble.connect(lagging, connect(requested, session, &crate::session::password(session)));
        ensemble.deliver_delayed();
        assert_eq!(ensemble.take(conn).len(), reply_bytes);
        if reply_bytes == 0 {
            ensemble.assert_closed(conn, CloseReason::TimeoutTooLong);
        }
    }
}
