//! A zone is lost with two members of the secure example, the operator and the backups, while an application holds a lock.
//!
//! Invariants:
//! * from the power cut to the recovery, every command is one that the status or the plugin has printed;
//! * the nodes run again afterwards, in their own zones, also if the scenario fails.
//!
//! See also: a recovery with the operator in place (`recovery`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use crate::scenarios::losses::GATEWAY;
use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, chaos};
use crate::support::cluster::{
    apply, condition, ensemble, json, kube, kubectl, patch, reports, settled, until, wait,
};
use crate::support::guide::Guide;
use crate::support::report::Report;

const EXAMPLE: &str = "manifests/ensemble-secure.yaml";
const LOST_NODES: [&str; 2] = ["node-2", "node-3"];
const OPERATOR_NAMESPACE: &str = "quorate-system";
const OPERATOR_PODS: &str = "--selector=app.kubernetes.io/name=quorate-operator";
/// The exit code of `quorate lock` after it has lost the lock and stopped its command.
const LOCK_LOST: i64 = 123;

/// Runs the scenario.
pub async fn zone_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let guide = Guide::open(EXAMPLE, namespace).await?;
    set_zone("node-3", "zone-b").await?;
    let played = async {
        prepare(namespace, &guide).await?;
        let recovered = without_zone(namespace, &guide, report).await;
        bring_back_nodes().await?;
        recovered
    };
    let played = played.await;
    set_zone("node-3", "zone-c").await?;
    played?;

    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", 2 * CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", 2 * CHANGE_TIMEOUT).await?;
    drain_beside_pending_members(namespace).await
}

/// Two nodes are lost, and a backup replaces the data of the last disk, which must not serve meanwhile.
pub async fn restore_after_lost_nodes(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, &backup_claim(GATEWAY).to_string()).await?;
    let backup = "{schedule: '0 3 * * *', to: {volume: {claimName: main-backups}}}";
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, backup: {backup}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    for line in ["shell main create /note saved", "backup main", "shell main set /note later"] {
        plugin(namespace, line).await?;
    }

    let restored = async {
        for node in LOST_NODES {
            chaos::cut_power(node).await?;
        }
        let taint = advice(namespace, "kubectl taint node node-2 node-3", ['\n', ';']).await?;
        kubectl("default", &Vec::from_iter(taint.split(' ').skip(1))).await?;
        advice(namespace, "kubectl quorate recover", ['`']).await?;

        let continues = until("the last disk continues", 4 * CHANGE_TIMEOUT, || async {
            Ok(condition(namespace, "DataLossPossible").await.ok().filter(|(status, _)| status == "True"))
        });
        tokio::select! {
            printed = plugin(namespace, "restore main --replace-data") => report.log(printed?),
            _ = continues => bail!("the ensemble has continued with its old data"),
        }
        wait(namespace, "ens/main", "jsonpath={.status.quorum.synced}=3", CHANGE_TIMEOUT).await?;
        plugin(namespace, "shell main get /note").await
    };
    let note = restored.await;
    bring_back_nodes().await?;
    ensure!(note.as_ref().is_ok_and(|note| note.trim() == "saved"), "the note is {note:?}");
    Ok(())
}

async fn bring_back_nodes() -> anyhow::Result<()> {
    for node in LOST_NODES {
        kube(&["start", node]).await?;
        // The scenario may have failed before the taint.
        let _ = kubectl("default", &["taint", "node", node, "node.kubernetes.io/out-of-service-"]).await;
    }
    Ok(())
}

fn backup_claim(node: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "main-backups", "annotations": {"volume.kubernetes.io/selected-node": node}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}},
    })
}

/// Installs the example with its backups in the doomed zone, moves the operator there, and takes the lock.
async fn prepare(namespace: &str, guide: &Guide) -> anyhow::Result<()> {
    let claim = backup_claim("node-3");
    guide.shell(&format!("kubectl create -f - <<'END'\n{claim}\nEND\nkubectl apply -f {EXAMPLE}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    reports(namespace, "Degraded", "True", &["MajorityInOneZone", "zone zone-b runs 2 of 3"], CHANGE_TIMEOUT)
        .await?;

    let nodes = replace_operator_pods().await?;
    ensure!(nodes.iter().filter(|node| *node == GATEWAY).count() == 1, "the operator runs on {nodes:?}");
    kubectl("default", &["cordon", GATEWAY]).await?;
    let moved = replace_operator_pods().await;
    kubectl("default", &["uncordon", GATEWAY]).await?;
    moved?;

    wait(namespace, "cten/shop", "condition=Ready", CHANGE_TIMEOUT).await?;
    start_contender(namespace, "holder").await?;
    until("the first pod holds the lock", CHANGE_TIMEOUT, || is_running_job(namespace, "holder")).await?;
    in_pod(namespace, "holder", "create /note kept").await?;
    start_contender(namespace, "waiter").await?;
    ensure!(is_running_job(namespace, "waiter").await?.is_none(), "the lock has two holders");
    Ok(())
}

/// Cuts the power of the zone, and follows the advice until the application works again.
async fn without_zone(namespace: &str, guide: &Guide, report: &Report) -> anyhow::Result<()> {
    for node in LOST_NODES {
        chaos::cut_power(node).await?;
    }
    let cut = Instant::now();

    // The stored status is still that of a healthy ensemble.
    until("the plugin calls the status stale", Duration::from_secs(30), || async {
        Ok(plugin(namespace, "status main").await?.contains("no operator is active").then_some(()))
    })
    .await?;
    let refusal =
        plugin(namespace, "recover main --yes").await.err().context("recovered by a stale status")?;
    ensure!(refusal.to_string().contains("is stale: no operator is active"), "{refusal}");
    report.log(refusal);

    until("the operator has a pod on the last node", CHANGE_TIMEOUT, || async {
        Ok(operator_nodes().await?.iter().any(|node| node == GATEWAY).then_some(()))
    })
    .await?;
    report.log(format!("the operator has moved after {:.0} s", cut.elapsed().as_secs_f64()));
    ensure!(
        cut.elapsed() < Duration::from_secs(60),
        "the operator stayed on its lost node for over a minute"
    );

    let taint = advice(namespace, "kubectl taint node node-2 node-3", ['\n', ';']).await?;
    guide.shell(&taint).await?;
    reports(namespace, "BackupHealthy", "False", &["VolumeLost", "node-3"], CHANGE_TIMEOUT).await?;
    ensure!(condition(namespace, "QuorumLost").await?.0 == "True", "the quorum is not reported as lost");

    let holder = json(namespace, &["pod/holder"]).await?;
    let end = &holder["status"]["containerStatuses"][0]["state"];
    ensure!(end["terminated"]["exitCode"] == LOCK_LOST, "the holder has not stopped without a quorum: {end}");
    ensure!(is_running_job(namespace, "waiter").await?.is_none(), "the lock was taken without a quorum");

    let recover = advice(namespace, "kubectl quorate recover", ['`']).await?;
    let recover = recover.replace("kubectl quorate", "quorate kubectl");
    report.log(guide.shell(&format!("echo main | {recover} 2>&1")).await?);
    ensure!(condition(namespace, "QuorumLost").await?.0 == "False", "the quorum is still reported as lost");

    // The first waiter may have given up with its session, as an application that is then restarted.
    kubectl(namespace, &["delete", "pod/waiter"]).await?;
    start_contender(namespace, "successor").await?;
    until("another pod holds the lock", CHANGE_TIMEOUT, || is_running_job(namespace, "successor")).await?;
    let note = in_pod(namespace, "successor", "get /note").await?;
    ensure!(note == "kept\n", "the note is {note:?}");
    Ok(())
}

/// Checks that two new members, for which the example's spread leaves no node, do not block the eviction of one voter.
async fn drain_beside_pending_members(namespace: &str) -> anyhow::Result<()> {
    patch(namespace, r#"{"replicas": 5}"#).await?;
    reports(namespace, "Ready", "False", &["no room for server", "add nodes"], CHANGE_TIMEOUT).await?;
    wait(namespace, "pdb/main", "jsonpath={.spec.minAvailable}=2", CHANGE_TIMEOUT).await?;
    wait(namespace, "pdb/main", "jsonpath={.status.expectedPods}=3", CHANGE_TIMEOUT).await?;
    wait(namespace, "pdb/main", "jsonpath={.status.disruptionsAllowed}=1", CHANGE_TIMEOUT).await?;

    patch(namespace, r#"{"replicas": 3}"#).await?;
    wait(namespace, "pdb/main", "jsonpath={.spec.maxUnavailable}=1", CHANGE_TIMEOUT).await.map(drop)
}

/// Waits until the plugin's status advises a command that begins with `start`, and returns it up to one of `ends`.
async fn advice<const N: usize>(namespace: &str, start: &str, ends: [char; N]) -> anyhow::Result<String> {
    until(&format!("the status advises {start}"), CHANGE_TIMEOUT, || async {
        let status = plugin(namespace, "status main").await?;
        let fresh = Some(&status).filter(|status| !status.contains("is stale"));
        Ok(fresh.and_then(|status| Some(status[status.find(start)?..].split(ends).next()?.to_owned())))
    })
    .await
}

/// Starts a pod of the tenant on the node that stays. Once it has the lock, its command registers it in `/running`.
async fn start_contender(namespace: &str, name: &str) -> anyhow::Result<()> {
    let line =
        format!("lock /job -- quorate group join /running --name {name} -- quorate group watch /running");
    let container = json!({
        "name": "job", "image": "quorate:dev", "args": line.split(' ').collect::<Vec<_>>(),
        "env": [{"name": "QUORATE_SERVER", "value": "$(ZOOKEEPER_CONNECT)"}],
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "labels": {"quorate.dev/inject-tenant": "shop"}},
        "spec": {"nodeSelector": {"kubernetes.io/hostname": GATEWAY}, "restartPolicy": "Never", "containers": [container]},
    });

    // The webhook may be away for a moment after the operator has moved.
    until("the pod is admitted", CHANGE_TIMEOUT, || async {
        Ok(apply(namespace, &pod.to_string()).await.ok())
    })
    .await?;
    wait(namespace, &format!("pod/{name}"), "condition=Ready", CHANGE_TIMEOUT).await.map(drop)
}

/// Returns `Some` once the command under the lock has logged its own entry in the group.
async fn is_running_job(namespace: &str, pod: &str) -> anyhow::Result<Option<()>> {
    Ok(kubectl(namespace, &["logs", pod, "-c", "job"]).await?.contains(pod).then_some(()))
}

async fn in_pod(namespace: &str, pod: &str, command: &str) -> anyhow::Result<String> {
    let line = format!("exec {pod} -c job -- quorate {command}");
    kubectl(namespace, &line.split(' ').collect::<Vec<_>>()).await
}

async fn set_zone(node: &str, zone: &str) -> anyhow::Result<()> {
    let label = format!("topology.kubernetes.io/zone={zone}");
    kubectl("default", &["label", "node", node, "--overwrite", &label]).await.map(drop)
}

/// Replaces the operator's pods by a rollout, and returns the nodes of the new ones.
async fn replace_operator_pods() -> anyhow::Result<Vec<String>> {
    for verb in ["restart", "status"] {
        kubectl(OPERATOR_NAMESPACE, &["rollout", verb, "deployment/quorate-operator"]).await?;
    }
    until("the operator's old pods are gone", CHANGE_TIMEOUT, || async {
        Ok(Some(operator_nodes().await?).filter(|nodes| nodes.len() == 2))
    })
    .await
}

async fn operator_nodes() -> anyhow::Result<Vec<String>> {
    let pods = json(OPERATOR_NAMESPACE, &["pods", OPERATOR_PODS]).await?;
    let node = |pod: &Value| Some(pod["spec"]["nodeName"].as_str()?.to_owned());
    Ok(pods["items"].as_array().into_iter().flatten().filter_map(node).collect())
}
