//! Scenarios of memory limits, a shared node, deletion while no operator runs, and the `restricted` Pod Security Standard.
//!
//! Invariants:
//! * the operator runs again at the end, even after a failure.
//!
//! See also: changes of the spec (`sizes`, `rollouts`), killed servers and lost volumes (`losses`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use quorate_operator::admin_client::AdminClient;
use serde_json::Value;
use zookeeper_client::{Acls, CreateMode, Error};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, connect};
use crate::support::cluster::{self, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// Timeout for an ensemble to serve again after its memory limit was raised.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the pod `leader` transfer leadership to the server with the id `to`, through its admin API.
pub async fn transfer(namespace: &str, leader: &str, to: &Value) -> anyhow::Result<()> {
    let pod = json(namespace, &[&format!("pod/{leader}")]).await?;
    let host = pod["status"]["podIP"].as_str().context("the leader has no address")?;
    let secret = json(namespace, &["secret/main-identity"]).await?;
    let token = secret["data"]["adminToken"].as_str().context("the identity Secret has no admin token")?;
    let token = String::from_utf8(base64::prelude::BASE64_STANDARD.decode(token)?)?;
    let body = serde_json::json!({ "to": to });
    let access = AdminClient::plain(&format!("{host}:8080"), &token);
    let reply = quorate_operator::admin_client::command(access, "/v1/transfer", body).await;
    reply.context("cannot transfer leadership")
}

/// Waits until the output of `kubectl quorate status` has all of these parts, and returns it.
pub async fn status_with(namespace: &str, parts: &[&str]) -> anyhow::Result<String> {
    until(&format!("the status has {parts:?}"), CHANGE_TIMEOUT, || async {
        let text = plugin(namespace, "status main").await?;
        Ok(parts.iter().all(|part| text.contains(part)).then_some(text))
    })
    .await
}

/// All voters run on one node, and the status says so until a rollout has spread them. Each restart has its own event.
pub async fn shared_node(namespace: &str) -> anyhow::Result<()> {
    let node = kubectl(namespace, &["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]).await?;
    let storage = "storage: {data: {size: 1Gi, storageClassName: network}}";
    let pod = format!("pod: {{nodeSelector: {{kubernetes.io/hostname: {node}}}}}");
    ensemble(namespace, &format!("{{replicas: 3, {storage}, {pod}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let warning = format!("Degraded=True, MajorityOnOneNode: node {node} runs 3 of 3 voters");
    status_with(namespace, &[&warning]).await?;

    patch(namespace, r#"{"pod": {"nodeSelector": null, "spread": {"host": "Required"}}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=Degraded=False", CHANGE_TIMEOUT).await?;

    let events = plugin(namespace, "events main").await?;
    for pod in ["main-0", "main-1", "main-2"] {
        ensure!(events.contains(&format!("restarting pod {pod}")), "no event for {pod}:\n{events}");
    }
    ensure!(!events.contains("MemberDown"), "a planned restart has caused a warning:\n{events}");
    Ok(())
}

/// The memory limit from a LimitRange is enough for an empty tree only. Without `refuseGrowth` the members are
/// OOM-killed, as status and events say, until `resources` is corrected.
pub async fn out_of_memory(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let range = "apiVersion: v1\nkind: LimitRange\nmetadata: {name: small}\n\
                 spec: {limits: [{type: Container, default: {memory: 48Mi}}]}";
    cluster::apply(namespace, range).await?;
    ensemble(namespace, "{replicas: 3, storage: {data: {size: 1Gi}}, resources: {requests: {memory: 32Mi}}}")
        .await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    check_growth_is_refused(namespace).await?;
    until_reason(namespace, "Ready", "MemoryFull").await?;

    patch(namespace, r#"{"config": {"refuseGrowth": false}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    let acknowledged = fill(namespace).await?;
    wait(namespace, "ens/main", "condition=QuorumLost", CHANGE_TIMEOUT).await?;
    ensure!(
        oom_killed(&pods(namespace).await?) >= 2,
        "the quorum was lost, but not because of the memory limit"
    );

    let cause = "OOMKilled with a memory limit of 48Mi";
    let status = status_with(namespace, &["Degraded=True, OOMKilled", cause]).await?;
    for text in [status, plugin(namespace, "events main").await?] {
        let is_misleading = text.contains("network policies") || text.contains("last log lines");
        ensure!(text.contains(cause) && !is_misleading, "the cause is not clear:\n{text}");
    }

    patch(namespace, r#"{"resources": {"limits": {"memory": "1Gi"}}}"#).await?;
    let time = wait(namespace, "ens/main", "condition=Available", RECOVERY_TIMEOUT).await?;
    report.log(format!("available {:.1} s after the limit was raised", time.as_secs_f64()));
    settled(namespace, CHANGE_TIMEOUT).await?;
    let (_, reason) = cluster::condition(namespace, "Degraded").await?;
    ensure!(reason != "OOMKilled", "the kills are still reported with the new limit");

    let client = connect(&address(namespace).await?).await?;
    client.sync("/").await.context("cannot sync before reading")?;
    for number in acknowledged {
        let stat = client.check_stat(&format!("/large-{number}")).await?;
        ensure!(stat.is_some_and(|stat| stat.data_length == 512 * 1024), "node {number} is missing");
    }
    Ok(())
}

/// A limit of 64Mi allows 9 MiB of data, so it stalls an ensemble with more. The observer starts with a limit for its volume.
pub async fn lower_limit(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, "{replicas: 1, observers: {replicas: 1}, storage: {data: {size: 1Gi}}}").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    let client = connect(&address(namespace).await?).await?;
    let (options, data) = (CreateMode::PersistentSequential.with_acls(Acls::anyone_all()), vec![7; 500_000]);
    for _ in 0..30 {
        client.create("/data-", &data, &options).await?;
    }
    wait(namespace, "ens/main", "jsonpath={.status.treeMebibytes}=15", CHANGE_TIMEOUT).await?;

    let uids = || kubectl(namespace, &["get", "pods", "-o", "jsonpath={.items[*].metadata.uid}"]);
    let before = uids().await?;
    patch(namespace, r#"{"resources": {"limits": {"memory": "64Mi"}}}"#).await?;
    until_reason(namespace, "Stalled", "RolloutStalled").await?;
    status_with(namespace, &["set resources.limits.memory to 128Mi"]).await?;
    let restarted = || async { Ok((uids().await? != before).then_some("a member was restarted")) };
    cluster::never(Duration::from_secs(10), restarted).await?;

    patch(namespace, r#"{"resources": {"limits": {"memory": "128Mi"}}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    let client = connect(&address(namespace).await?).await?;
    client.create("/data-", &data, &options).await.context("cannot create a node with the named limit")?;
    Ok(())
}

async fn until_reason(namespace: &str, kind: &str, reason: &str) -> anyhow::Result<()> {
    let has_reason = || async { Ok((cluster::condition(namespace, kind).await?.1 == reason).then_some(())) };
    until(&format!("{kind} has the reason {reason}"), CHANGE_TIMEOUT, has_reason).await
}

/// Tries to write more than the memory limit, which must kill no member.
async fn check_growth_is_refused(namespace: &str) -> anyhow::Result<()> {
    let client = connect(&address(namespace).await?).await?;
    let (options, data) = (CreateMode::PersistentSequential.with_acls(Acls::anyone_all()), vec![7; 100_000]);
    let mut refused = 0;
    for _ in 0..600 {
        match client.create("/small-", &data, &options).await {
            Err(Error::Throttled) => refused += 1,
            other => drop(other?),
        }
    }
    ensure!((400..600).contains(&refused), "{refused} of 600 writes were refused");
    ensure!(oom_killed(&pods(namespace).await?) == 0, "a member was killed");
    Ok(())
}

/// Writes nodes until the quorum is lost. Members that are OOM-killed at first return, since a server needs less memory after a
/// restart. Returns the numbers of the acknowledged nodes.
async fn fill(namespace: &str) -> anyhow::Result<Vec<u32>> {
    let address = address(namespace).await?;
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let data = vec![7; 512 * 1024];
    let mut client = connect(&address).await?;
    let mut acknowledged = Vec::new();
    for number in 0..400 {
        match client.create(&format!("/large-{number}"), &data, &options).await {
            Ok(_) => acknowledged.push(number),
            // The session is lost and needs a new client.
            Err(Error::SessionExpired | Error::NoHosts | Error::ClientClosed) => {
                if let Ok(another) = connect(&address).await {
                    client = another;
                }
            }
            // The client's member died. The write may have succeeded or not, and the client goes on with another member.
            Err(_) => {}
        }
        let lost = r#"jsonpath={.status.conditions[?(@.type=="QuorumLost")].status}"#;
        if kubectl(namespace, &["get", "ens/main", "-o", lost]).await? == "True" {
            break;
        }
    }
    ensure!(!acknowledged.is_empty(), "nothing was written before the members died");
    Ok(acknowledged)
}

/// Returns the number of members that were OOM-killed.
fn oom_killed(pods: &[Value]) -> usize {
    let is_oom_killed = |pod: &&Value| {
        let status = &pod["status"]["containerStatuses"][0];
        ["state", "lastState"].iter().any(|state| status[*state]["terminated"]["reason"] == "OOMKilled")
    };
    pods.iter().filter(is_oom_killed).count()
}

/// An ensemble and a namespace are deleted while no operator runs. PVCs are kept or deleted as `retention` says.
pub async fn deletion(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, "{replicas: 3, storage: {data: {size: 1Gi}}}").await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    let other = format!("{namespace}-deleted");
    cluster::create_namespace(&other).await?;
    ensemble(&other, "{replicas: 1, storage: {data: {size: 1Gi}, retention: {whenDeleted: Delete}}}").await?;
    wait(&other, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    kubectl("quorate-system", &["scale", "deployment/quorate-operator", "--replicas=0"]).await?;
    let deleted = delete_both(namespace, &other).await;
    kubectl("quorate-system", &["scale", "deployment/quorate-operator", "--replicas=2"]).await?;
    wait("quorate-system", "deployment/quorate-operator", "condition=Available", CHANGE_TIMEOUT).await?;
    deleted?;
    // The identity Secret was kept with the PVCs, so the recreated ensemble has its data.
    ensemble(namespace, "{replicas: 3, storage: {data: {size: 1Gi}}}").await?;
    settled(namespace, READY_TIMEOUT).await?;
    stats.verify(&address(namespace).await?).await
}

async fn delete_both(namespace: &str, other: &str) -> anyhow::Result<()> {
    until("no operator runs", CHANGE_TIMEOUT, || async {
        let pods = kubectl("quorate-system", &["get", "pods", "-o", "name"]).await?;
        Ok(pods.trim().is_empty().then_some(()))
    })
    .await?;
    for (namespace, kept) in [(namespace, 3), (other, 0)] {
        kubectl(namespace, &["delete", "ens/main", "--timeout=60s"]).await?;
        until("the pods are gone", CHANGE_TIMEOUT, || async {
            Ok(pods(namespace).await?.is_empty().then_some(()))
        })
        .await?;
        until("PVCs are kept or deleted as specified", CHANGE_TIMEOUT, || async {
            let claims = kubectl(namespace, &["get", "pvc", "-o", "name"]).await?;
            Ok((claims.lines().count() == kept).then_some(()))
        })
        .await?;
    }
    cluster::delete_namespace(other, Duration::from_secs(60)).await.map(drop)
}

/// The namespace enforces the `restricted` Pod Security Standard, and the image has an arbitrary user id.
pub async fn restricted(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let level = "pod-security.kubernetes.io/enforce=restricted";
    kubectl(namespace, &["label", "namespace", namespace, level]).await?;
    ensemble(namespace, "{replicas: 3, image: {tag: anyone}, storage: {data: {size: 1Gi}}}").await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    for pod in pods(namespace).await? {
        let user = &pod["spec"]["securityContext"]["runAsUser"];
        ensure!(user.is_null(), "the pod sets runAsUser to {user}");
    }
    report.check_clients(Disruption::None, &Checker::start(&address(namespace).await?).await?.end().await?)
}
