//! Scenarios of outages around the members: a frozen operator, an API server that is down, new addresses, network partitions,
//! nodes that are drained or lost.
//!
//! Invariants:
//! * every fault is undone at the end, even after a failure.
//!
//! See also: an API server that hangs (`operator_faults`), a leader that dies (`losses`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::scenarios::chaos::{self, Frozen, Isolation};
use crate::scenarios::losses::GATEWAY;
use crate::scenarios::plugin::plugin;
use crate::scenarios::rollouts::leader;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    self, condition, ensemble, json, kube, kubectl, patch, pods, settled, until, wait,
};
use crate::support::report::{Disruption, Report};

const OPERATOR_NAMESPACE: &str = "quorate-system";
/// Timeout for the standby operator to get the lease.
const LEASE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the API server is down during a rollout.
const API_OUTAGE: Duration = Duration::from_secs(60);
/// How long a former leader stays isolated after another member has become leader.
const ISOLATION_TIME: Duration = Duration::from_secs(45);
/// Timeout for the peers of a ready pod with a new address to reach it.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the status to report a lost node. Kubernetes needs up to 50 s to notice it.
const NODE_LOST_TIMEOUT: Duration = Duration::from_secs(90);
/// Storage whose volumes can be attached to any node.
pub const NETWORK_STORAGE: &str = "storage: {data: {size: 1Gi, storageClassName: network}}";

/// The active operator is frozen and the standby takes over. Once the first one continues, it notices that and exits.
pub async fn frozen_operator(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let first = lease_holder().await?;
    chaos::freeze(OPERATOR_NAMESPACE, &first, Frozen::Yes).await?;
    let frozen = Instant::now();
    let scaled = async {
        until("the standby operator has the lease", LEASE_TRANSFER_TIMEOUT, || async {
            Ok(lease_holder().await.is_ok_and(|now| now != first).then_some(()))
        })
        .await?;
        report.log(format!("the standby had the lease after {:.0} s", frozen.elapsed().as_secs_f64()));
        kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
        wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await
    };
    let scaled = scaled.await;
    chaos::freeze(OPERATOR_NAMESPACE, &first, Frozen::No).await?;
    scaled?;
    until("the first operator has restarted", CHANGE_TIMEOUT, || async {
        let pod = json(OPERATOR_NAMESPACE, &[&format!("pod/{first}")]).await?;
        Ok((pod["status"]["containerStatuses"][0]["restartCount"] != 0).then_some(()))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    wait(OPERATOR_NAMESPACE, "deployment/quorate-operator", "condition=Available", CHANGE_TIMEOUT)
        .await
        .map(drop)
}

/// Returns the pod of the active operator.
async fn lease_holder() -> anyhow::Result<String> {
    let lease = json(OPERATOR_NAMESPACE, &["lease/quorate-operator"]).await?;
    Ok(lease["spec"]["holderIdentity"].as_str().context("the lease has no holder")?.to_owned())
}

/// Every pod gets a new IP address. Its peers reach it within seconds, and clients keep their sessions.
pub async fn new_addresses(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    for name in ["main-0", "main-1", "main-2"] {
        let old = json(namespace, &[&format!("pod/{name}")]).await?["status"]["podIP"].clone();
        kubectl(namespace, &["delete", &format!("pod/{name}")]).await?;
        until("the pod has a new address", CHANGE_TIMEOUT, || async {
            let pod = json(namespace, &[&format!("pod/{name}")]).await.unwrap_or_default();
            let address = &pod["status"]["podIP"];
            Ok((!address.is_null() && *address != old).then_some(()))
        })
        .await?;
        wait(namespace, &format!("pod/{name}"), "condition=Ready", CHANGE_TIMEOUT).await?;
        until("every member reaches its peers", PEER_CONNECT_TIMEOUT, || async {
            let mut unreachable = 0;
            for pod in pods(namespace).await? {
                let peers =
                    member_report(namespace, &pod).await?["peers"].as_array().cloned().unwrap_or_default();
                unreachable += peers.iter().filter(|peer| peer["reachable"] == false).count();
            }
            Ok((unreachable == 0).then_some(()))
        })
        .await?;
        settled(namespace, CHANGE_TIMEOUT).await?;
    }
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Returns a member's report from its admin API.
async fn member_report(namespace: &str, pod: &Value) -> anyhow::Result<Value> {
    let name = pod["metadata"]["name"].as_str().context("the pod has no name")?;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:8080/proxy/v1/member");
    Ok(serde_json::from_str(&kubectl(namespace, &["get", "--raw", &path]).await?)?)
}

/// A leader that is isolated from both followers steps down, and there are never two leaders.
pub async fn isolated_leader(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let old = leader(namespace).await?;
    let pod = json(namespace, &[&format!("pod/{old}")]).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    chaos::isolate_pod(&pod, Isolation::On).await?;
    let isolated = Instant::now();
    let result = async {
        until("another member leads", CHANGE_TIMEOUT, || async {
            Ok(leader(namespace).await.is_ok_and(|now| now != old).then_some(()))
        })
        .await?;
        report.log(format!("another member became leader after {:.1} s", isolated.elapsed().as_secs_f64()));
        let split_brain = || async {
            let (suspected, _) = condition(namespace, "SplitBrainSuspected").await?;
            Ok((suspected == "True").then_some("two leaders in one epoch"))
        };
        cluster::never(ISOLATION_TIME, split_brain).await
    };
    let result = result.await;
    chaos::isolate_pod(&pod, Isolation::Off).await?;
    result?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    report.check_clients(Disruption::Silence, &checker.end().await?)
}

/// Every node is drained, one after the other, including the leader's.
pub async fn drained(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {NETWORK_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    for node in ["node-1", "node-2", "node-3"] {
        drain(node).await?;
        settled(namespace, CHANGE_TIMEOUT).await?;
    }
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Evicts the members from a node, and makes it schedulable again.
pub async fn drain(node: &str) -> anyhow::Result<()> {
    let selector = "--pod-selector=quorate.dev/ensemble=main";
    let drained =
        kubectl("default", &["drain", node, "--delete-emptydir-data", "--timeout=120s", selector]).await;
    kubectl("default", &["uncordon", node]).await?;
    drained.map(drop)
}

/// A node is lost for good. The status has the command that moves its member to another node.
pub async fn node_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {NETWORK_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let (_, node) = member_to_lose(namespace).await?;
    without_node(&node, async {
        taint_as_advised(namespace, &node).await?;
        let time = settled(namespace, CHANGE_TIMEOUT).await?;
        report.log(format!("all members healthy {:.0} s after the command", time.as_secs_f64()));
        Ok(())
    })
    .await
}

/// A node is lost with a local volume. The status has the command that replaces it, which refuses until the node is tainted.
pub async fn local_volume_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let address = address(namespace).await?;
    let stats = Checker::start(&address).await?.end().await?;
    let (pod, node) = member_to_lose(namespace).await?;
    let claim = format!("pvc/data-{pod}");
    let volume = kubectl(namespace, &["get", &claim, "-o", "jsonpath=pv/{.spec.volumeName}"]).await?;
    let command = format!("replace-volume main {pod}");

    without_node(&node, async {
        let refusal = plugin(namespace, &command).await.err().context("replaced without the taint")?;
        ensure!(refusal.to_string().contains("neither deleted nor tainted"), "{refusal}");
        taint_as_advised(namespace, &node).await?;
        let advice = format!("kubectl quorate replace-volume -n {namespace} main {pod}");
        // The new pod has no node.
        until("the status has the command for the new pod", CHANGE_TIMEOUT, || async {
            let text = plugin(namespace, "status main").await?;
            let is_pending =
                text.lines().any(|line| line.contains(" Failed ") && line.matches(&node).count() == 1);
            let is_advised =
                text.contains("Stalled=True, MemberVolumeLost") && text.matches(&advice).count() == 1;
            Ok((is_pending && is_advised).then_some(()))
        })
        .await?;

        let objects = [claim.as_str(), volume.as_str()];
        let before = json(namespace, &objects).await?;
        plugin(namespace, &format!("{command} --dry-run")).await?;
        ensure!(json(namespace, &objects).await? == before, "a dry run has changed the volume");

        report.log(plugin(namespace, &command).await?);
        settled(namespace, CHANGE_TIMEOUT).await.map(drop)
    })
    .await?;
    stats.verify(&address).await?;

    let old = json(namespace, &[&volume]).await?;
    ensure!(old["status"]["phase"] == "Released", "the old volume is not kept: {old}");
    let discard = r#"{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}"#;
    kubectl(namespace, &["patch", &volume, "-p", discard]).await.map(drop)
}

/// Returns a pod and its node, which the clients do not need.
async fn member_to_lose(namespace: &str) -> anyhow::Result<(String, String)> {
    let pods = pods(namespace).await?;
    let pod = pods
        .iter()
        .find(|pod| pod["spec"]["nodeName"] != GATEWAY)
        .with_context(|| format!("every member runs on {GATEWAY}"))?;
    let node = pod["spec"]["nodeName"].as_str().context("the pod runs on no node")?.to_owned();
    Ok((pod["metadata"]["name"].as_str().context("the pod has no name")?.to_owned(), node))
}

/// Runs steps that taint a node while it has no power.
async fn without_node(node: &str, steps: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    chaos::cut_power(node).await?;
    let outcome = steps.await;
    kube(&["start", node]).await?;
    let taint = "node.kubernetes.io/out-of-service:NoExecute-";
    let untainted = kubectl("default", &["taint", "node", node, taint]).await;
    wait("default", &format!("node/{node}"), "condition=Ready", CHANGE_TIMEOUT).await?;
    outcome.and(untainted).map(drop)
}

/// Waits until the status reports the lost node, and runs the `kubectl` command from its message.
async fn taint_as_advised(namespace: &str, node: &str) -> anyhow::Result<()> {
    let message = until("the status names the lost node", NODE_LOST_TIMEOUT, || async {
        let main = json(namespace, &["ens/main"]).await?;
        let all = main["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let lost = all.into_iter().find(|condition| condition["reason"] == "MemberNodeLost");
        Ok(lost.and_then(|condition| condition["message"].as_str().map(str::to_owned)))
    })
    .await?;
    let command = message.split("kubectl ").nth(1).context("the message has no kubectl command")?;
    ensure!(command.contains(node), "the command does not name {node}: {command}");
    kubectl("default", &command.split_whitespace().collect::<Vec<_>>()).await.map(drop)
}

/// The API server is down for a minute during a rollout, which then continues.
pub async fn api_outage(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    wait(namespace, "ens/main", "jsonpath={.status.rollout.updated}=1", CHANGE_TIMEOUT).await?;
    kube(&["stop", "kube-apiserver"]).await?;
    let stopped = Instant::now();
    let is_over = || async { Ok((stopped.elapsed() > API_OUTAGE).then_some(())) };
    let over = until("the API server was down for long enough", API_OUTAGE * 2, is_over).await;
    kube(&["resume", "kube-apiserver"]).await?;
    over?;
    until("the API server replies", CHANGE_TIMEOUT, || async {
        Ok(json(namespace, &["ens/main"]).await.ok().map(drop))
    })
    .await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("rolled out {:.0} s after the API server was back", time.as_secs_f64()));
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}
