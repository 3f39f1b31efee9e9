//! Servers with empty disks and a valid bootstrap token: they elect the first leader, but none after a loss of disks.

use std::collections::BTreeSet;

use super::test_ensemble::TestEnsemble;
use super::*;
use quorate_base::{Epoch, Epochs};
use quorate_zab::ServerState;

/// Starts a server with an empty disk, and a token that lists all three servers.
fn start_with_empty_disk(ensemble: &mut TestEnsemble, id: i64) {
    ensemble.logs.remove(&id);
    ensemble.start(id, Recovered::default());
    let named: BTreeSet<ServerId> = (1..=3).map(ServerId).collect();
    ensemble.replicas.get_mut(&id).expect("it was started").defer_bootstrap_vote(Some(&named));
}

/// Runs an ensemble that commits a txn, and stops it. Returns its logs.
fn stopped_ensemble() -> (TestEnsemble, BTreeMap<i64, Vec<(Zxid, Bytes)>>) {
    let mut ensemble = TestEnsemble::new();
    let conn = ensemble.client(1);
    assert_eq!(ensemble.err(conn, create(1, "/a", 0)), 0);
    let logs = ensemble.logs.clone();
    (1..=3).for_each(|id| ensemble.stop(id));
    (ensemble, logs)
}

fn leads_or_follows(ensemble: &TestEnsemble, id: i64) -> bool {
    ensemble.status(id) != ServerState::Looking
}

#[test]
fn three_empty_disks_elect_the_first_leader_at_once() {
    let (mut ensemble, _) = stopped_ensemble();
    start_with_empty_disk(&mut ensemble, 1);
    ensemble.wait(5_000);
    start_with_empty_disk(&mut ensemble, 3);
    ensemble.wait(5_000);
    assert!(!leads_or_follows(&ensemble, 1) && !leads_or_follows(&ensemble, 3), "server 2 may have data");
    start_with_empty_disk(&mut ensemble, 2);
    ensemble.wait(3_000);
    assert!((1..=3).all(|id| leads_or_follows(&ensemble, id)));
}

#[test]
fn two_empty_disks_bootstrap_without_the_third_after_the_timeout() {
    let (mut ensemble, _) = stopped_ensemble();
    start_with_empty_disk(&mut ensemble, 1);
    start_with_empty_disk(&mut ensemble, 2);
    ensemble.wait(119_000);
    assert!(!leads_or_follows(&ensemble, 1) && !leads_or_follows(&ensemble, 2));
    ensemble.wait(5_000);
    assert!(leads_or_follows(&ensemble, 1) && leads_or_follows(&ensemble, 2));
    // The third server starts late, and gets the committed txns.
    let conn = ensemble.client(1);
    assert_eq!(ensemble.err(conn, create(1, "/b", 0)), 0);
    start_with_empty_disk(&mut ensemble, 3);
    ensemble.wait_for_service();
    ensemble.assert_in_sync();
}

#[test]
fn two_lost_disks_elect_no_leader_and_sync_once_the_third_returns() {
    let (mut ensemble, logs) = stopped_ensemble();
    start_with_empty_disk(&mut ensemble, 1);
    start_with_empty_disk(&mut ensemble, 2);
    ensemble.wait(60_000);
    assert!(!leads_or_follows(&ensemble, 1) && !leads_or_follows(&ensemble, 2));
    let txns = logs[&3].clone();
    assert!(!txns.is_empty());
    ensemble.logs.insert(3, txns.clone());
    let epochs = Epochs { accepted: Epoch(1), current: Epoch(1) };
    ensemble.start(3, Recovered { txns, epochs, ..Recovered::default() });
    ensemble.wait_for_service();
    ensemble.assert_in_sync();
    assert!(matches!(ensemble.status(3), ServerState::Leading(_)), "it has the most recent data");
    assert!(
        (1..=3).all(|id| !ensemble.replicas[&id].is_bootstrap_vote_revoked()),
        "the leader has synchronized them"
    );
}
