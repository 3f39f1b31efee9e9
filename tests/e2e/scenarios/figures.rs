//! Measures the figures of a cluster for docs/benchmarks.md.
//!
//! In: a namespace. Out: printed rows of a table, and the number of figures that exceed their limit.
//!
//! Invariants:
//! * every figure is measured on an ensemble of three members with defaults for everything else.
//!
//! See also: figures of one machine (`tests/processes`).

use std::time::Duration;

use crate::scenarios::losses::{kill_leader, power_off_leader};
use crate::scenarios::{CHANGE_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, ClientStats};
use crate::support::cluster::{ensemble, kubectl, patch, settled, wait};

/// Limit for the time from `kubectl apply` to Ready.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// Limit for the longest time without an acknowledged write.
const GAP_LIMIT: Duration = Duration::from_secs(1);
/// The same when the leader's node loses power.
const POWER_CUT_GAP_LIMIT: Duration = Duration::from_secs(6);

/// Prints the figures, and returns how many exceed their limit.
pub async fn measure(namespace: &str) -> anyhow::Result<usize> {
    let mut missed = 0;
    ensemble(namespace, "{replicas: 3}").await?;
    let time = wait(namespace, "ens/main", "condition=Ready", CHANGE_TIMEOUT).await?;
    println!("| Apply to Ready, three members, cluster of three nodes | {:.1} s |", time.as_secs_f64());
    missed += usize::from(time > READY_LIMIT);
    settled(namespace, CHANGE_TIMEOUT).await?;

    let checker = Checker::start(&address(namespace).await?).await?;
    kubectl(namespace, &["scale", "ens/main", "--replicas=5"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=5", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    missed += row("growth from 3 to 5", GAP_LIMIT, &checker.end().await?);
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;

    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    missed += row("rolling upgrade", GAP_LIMIT, &checker.end().await?);

    missed += row("SIGKILL of the leader's process", GAP_LIMIT, &kill_leader(namespace).await?);
    missed += row("power cut of the leader's node", POWER_CUT_GAP_LIMIT, &power_off_leader(namespace).await?);
    Ok(missed)
}

/// Prints a row. Returns 1 if the write gap exceeds `limit` or a session was lost, and 0 otherwise.
fn row(what: &str, limit: Duration, stats: &ClientStats) -> usize {
    println!(
        "| Longest write gap, sessions lost: {what} | {} ms, {} (one client at most {} ms) |",
        stats.gap.as_millis(),
        stats.lost,
        stats.client_gap.as_millis()
    );
    usize::from(stats.gap > limit || stats.lost > 0)
}
