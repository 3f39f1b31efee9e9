//! Scenarios of wiped volumes, killed servers, and nodes that lose power.
//!
//! Invariants:
//! * every stopped node and program runs again at the end, even after a failure.
//!
//! See also: how faults are injected (`chaos`), changes of the spec (`sizes`, `rollouts`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::scenarios::chaos;
use crate::scenarios::rollouts::{leader, transfer_leadership};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::{Checker, ClientStats};
use crate::support::cluster::{self, condition, ensemble, json, kube, kubectl, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};
use crate::support::sessions::{CLIENTS, READ_TIMEOUT, SessionStats, Sessions};

/// How long DNS is down.
const DNS_OUTAGE: Duration = Duration::from_secs(120);
/// The node that routes this machine's traffic to the cluster's Services. It must not lose power.
pub const GATEWAY: &str = "node-1";

/// A member whose volume was wiped synchronizes with the others. After two volumes were wiped at once, the remaining
/// member leads with its data.
pub async fn wiped_disks(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    wipe(namespace, &["main-0"]).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    let stats = checker.end().await?;
    report.check_clients(Disruption::Restarts, &stats)?;
    ensure!(condition(namespace, "DataLossPossible").await.is_err(), "one disk of three was lost");
    wipe(namespace, &["main-0", "main-1"]).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=DataLossPossible", CHANGE_TIMEOUT).await?;
    stats.verify(&address(namespace).await?).await?;
    let claims = kubectl(namespace, &["get", "pvc", "-o", "name"]).await?;
    ensure!(claims.lines().count() == 3, "not three PVCs: {claims}");
    Ok(())
}

/// Deletes pods with their PVCs, and waits for the new pods.
async fn wipe(namespace: &str, names: &[&str]) -> anyhow::Result<()> {
    let before = pods(namespace).await?;
    let uid = |name: &str| {
        before.iter().find(|pod| pod["metadata"]["name"] == name).map(|pod| pod["metadata"]["uid"].clone())
    };
    let claims: Vec<String> = names.iter().map(|name| format!("pvc/data-{name}")).collect();
    let objects: Vec<String> = names.iter().map(|name| format!("pod/{name}")).collect();
    // PVCs first: they are deleted with the last pod that uses them, so the new pods cannot use them.
    for objects in [claims, objects] {
        let words = [vec!["delete".to_owned()], objects, vec!["--wait=false".to_owned()]].concat();
        kubectl(namespace, &words.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    for name in names {
        let old = uid(name);
        until("the pod was recreated", CHANGE_TIMEOUT, || async {
            let pod = pods(namespace).await?.into_iter().find(|pod| pod["metadata"]["name"] == **name);
            Ok(pod.filter(|pod| Some(pod["metadata"]["uid"].clone()) != old).map(drop))
        })
        .await?;
    }
    Ok(())
}

/// All servers are killed at once while DNS is down.
pub async fn all_at_once(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    kube(&["stop", "coredns"]).await?;
    let result = without_dns(namespace).await;
    kube(&["resume", "coredns"]).await?;
    result?;
    let time = settled(namespace, CHANGE_TIMEOUT).await?;
    report.log(format!("all members healthy {:.1} s after DNS was back", time.as_secs_f64()));
    stats.verify(&address(namespace).await?).await
}

/// Kills all servers. The status must list the members all the time.
async fn without_dns(namespace: &str) -> anyhow::Result<()> {
    chaos::kill_servers(&pods(namespace).await?).await?;
    cluster::never(DNS_OUTAGE, || async {
        Ok(json(namespace, &["ens/main"]).await?["status"]["members"]
            .is_null()
            .then_some("the status has no members"))
    })
    .await
}

/// The leader's process gets SIGKILL.
pub async fn leader_killed(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    report.check_clients(Disruption::Crash, &kill_leader(namespace).await?)
}

/// Kills the leader's process, and waits until the ensemble has settled and every client writes again.
pub async fn kill_leader(namespace: &str) -> anyhow::Result<ClientStats> {
    let leader = leader(namespace).await?;
    let restarts = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_i64();
    let object = format!("pod/{leader}");
    let before = restarts(&json(namespace, &[&object]).await?);
    let checker = Checker::start(&address(namespace).await?).await?;
    let killed = Instant::now();
    chaos::kill_server(namespace, &leader).await?;
    until("the server has restarted", CHANGE_TIMEOUT, || async {
        Ok((restarts(&json(namespace, &[&object]).await?) > before).then_some(()))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    wait_for_writes(&checker, killed).await?;
    checker.end().await
}

/// The leader's node loses power.
pub async fn leader_off(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    report.check_clients(Disruption::Silence, &power_off_leader(namespace).await?)
}

/// Cuts the power of the leader's node until every client writes again, and starts the node again.
pub async fn power_off_leader(namespace: &str) -> anyhow::Result<ClientStats> {
    let node = move_leader(namespace, |node| node != GATEWAY).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let cut = Instant::now();
    chaos::cut_power(&node).await?;
    // Clients of the lost member write again only after their own timeout, since no packet closes their connections.
    let wrote = wait_for_writes(&checker, Instant::now()).await;
    println!("  every client wrote again {:.1} s after the cut", cut.elapsed().as_secs_f64());
    let reported =
        wait(namespace, "ens/main", "jsonpath={.status.quorum.state}=AtRisk", CHANGE_TIMEOUT).await;
    let stats = checker.end().await;
    kube(&["start", &node]).await?;
    wrote?;
    reported?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    stats
}

/// Transfers leadership to a member on a node for which `is_chosen` is true, and returns the node.
async fn move_leader(namespace: &str, is_chosen: impl Fn(&str) -> bool) -> anyhow::Result<String> {
    let node = |pod: &Value| pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned();
    let pod = pods(namespace).await?.into_iter().find(|pod| is_chosen(&node(pod)));
    let pod = pod.context("no member runs on a suitable node")?;
    transfer_leadership(namespace, pod["metadata"]["name"].as_str().context("the pod has no name")?).await?;
    Ok(node(&pod))
}

/// The node of the active operator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OperatorNode {
    /// The leader's node, which loses power.
    SameAsLeader,
    Other,
}

/// The leader's node loses power. The clients would lose their sessions if the Service still routed them to the lost member.
pub async fn sessions_kept(namespace: &str, operator: OperatorNode, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let active = active_operator_node(operator).await?;
    let node = move_leader(namespace, |node| match operator {
        OperatorNode::SameAsLeader => node == active,
        OperatorNode::Other => node != GATEWAY && node != active,
    })
    .await?;
    let stats = power_off_under_load(&address(namespace).await?, &node).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    report.log(&stats);
    ensure!(stats.lost.is_empty(), "{} of {CLIENTS} sessions were lost", stats.lost.len());
    report.check_gaps(Disruption::Silence, stats.gap, stats.client_gap)
}

/// Starts clients of `address`, and cuts the power of a node until each client writes again or has lost its session.
pub async fn power_off_under_load(address: &str, node: &str) -> anyhow::Result<SessionStats> {
    let sessions = Sessions::start(address).await?;
    let cut = Instant::now();
    chaos::cut_power(node).await?;
    // Before the read timeout, clients of the lost member have not noticed the power cut.
    let wrote = until("every client writes, or has lost its session", CHANGE_TIMEOUT, || async {
        Ok(sessions.all_wrote_since(cut + READ_TIMEOUT).then_some(()))
    })
    .await;
    let stats = sessions.end().await;
    kube(&["start", node]).await?;
    wrote.map(|()| stats)
}

/// Returns the node of the active operator. If that node is to lose power, the operator is first moved away from [`GATEWAY`], by
/// deleting its pod.
async fn active_operator_node(operator: OperatorNode) -> anyhow::Result<String> {
    until("the active operator runs on a suitable node", CHANGE_TIMEOUT, || async {
        let lease = json("quorate-system", &["lease/quorate-operator"]).await?;
        let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let name = format!("pod/{holder}");
        let Ok(pod) = json("quorate-system", &[&name]).await else { return Ok(None) };
        let node = pod["spec"]["nodeName"].as_str().context("the pod runs on no node")?.to_owned();
        if operator == OperatorNode::Other || node != GATEWAY {
            return Ok(Some(node));
        }
        kubectl("quorate-system", &["delete", &name]).await?;
        Ok(None)
    })
    .await
}

/// Waits until every writer had a write acknowledged after `moment`.
async fn wait_for_writes(checker: &Checker, moment: Instant) -> anyhow::Result<()> {
    until("every client writes", CHANGE_TIMEOUT, || async {
        Ok(checker.all_wrote_since(moment).then_some(()))
    })
    .await
}
