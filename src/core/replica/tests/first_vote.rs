//! Servers with empty disks and a valid bootstrap token: they elect the first leader, but none after a loss of disks.

use std::collections::BTreeSet;

use super::together::Together;
use super::*;
use quorate_base::{Epoch, Epochs};
use quorate_zab::ServerState;

/// Starts a server with an empty disk, and a token that lists all three servers.
fn start_blank(together: &mut Together, id: i64) {
    together.logs.remove(&id);
    together.start(id, Recovered { may_vote: true, ..Recovered::default() });
    let named: BTreeSet<ServerId> = (1..=3).map(ServerId).collect();
    together.replicas.get_mut(&id).expect("it was started").defer_bootstrap_vote(Some(&named));
}

/// Runs an ensemble that commits a txn, and stops it. Returns its logs.
fn stopped() -> (Together, BTreeMap<i64, Vec<(Zxid, Bytes)>>) {
    let mut together = Together::new();
    let at = together.client(1);
    assert_eq!(together.err(at, create(1, "/a", 0)), 0);
    let logs = together.logs.clone();
    (1..=3).for_each(|id| together.stop(id));
    (together, logs)
}

fn leads_or_follows(together: &Together, id: i64) -> bool {
    together.status(id) != ServerState::Looking
}

#[test]
fn three_empty_disks_elect_the_first_leader_at_once() {
    let (mut together, _) = stopped();
    start_blank(&mut together, 1);
    together.wait(5_000);
    start_blank(&mut together, 3);
    together.wait(5_000);
    assert!(!leads_or_follows(&together, 1) && !leads_or_follows(&together, 3), "server 2 may have data");
    start_blank(&mut together, 2);
    together.wait(3_000);
    assert!((1..=3).all(|id| leads_or_follows(&together, id)));
}

#[test]
fn two_empty_disks_bootstrap_without_the_third_after_the_timeout() {
    let (mut together, _) = stopped();
    start_blank(&mut together, 1);
    start_blank(&mut together, 2);
    together.wait(119_000);
    assert!(!leads_or_follows(&together, 1) && !leads_or_follows(&together, 2));
    together.wait(5_000);
    assert!(leads_or_follows(&together, 1) && leads_or_follows(&together, 2));
    // The third server starts late, and gets the committed txns.
    let at = together.client(1);
    assert_eq!(together.err(at, create(1, "/b", 0)), 0);
    start_blank(&mut together, 3);
    together.wait_for_service();
    together.assert_level();
}

#[test]
fn two_lost_disks_elect_no_leader_and_sync_once_the_third_returns() {
    let (mut together, logs) = stopped();
    start_blank(&mut together, 1);
    start_blank(&mut together, 2);
    together.wait(60_000);
    assert!(!leads_or_follows(&together, 1) && !leads_or_follows(&together, 2));
    let txns = logs[&3].clone();
    assert!(!txns.is_empty());
    together.logs.insert(3, txns.clone());
    let epochs = Epochs { accepted: Epoch(1), current: Epoch(1) };
    together.start(3, Recovered { txns, epochs, may_vote: true, ..Recovered::default() });
    together.wait_for_service();
    together.assert_level();
    assert!(matches!(together.status(3), ServerState::Leading(_)), "it has the most recent data");
    assert!(
        (1..=3).all(|id| !together.replicas[&id].is_bootstrap_vote_revoked()),
        "the leader has synchronized them"
    );
}
