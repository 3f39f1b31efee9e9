//! Scenarios of an application whose pods contain the members of an ensemble.
//!
//! Invariants:
//! * clients write all the time, and every acknowledged write is present at the end.
//!
//! See also: sidecars without a vote, and members without the operator (`sidecars`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::backups::{BUCKET, start_store};
use crate::scenarios::chaos::{Frozen, freeze};
use crate::scenarios::losses::power_off_leader;
use crate::scenarios::sidecars::shell_pod_template;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{apply, ensemble, json, kubectl, never, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// Returns the StatefulSet of the application, whose containers run `quorate shell`.
pub fn shop(replicas: u32, image: &str) -> Value {
    let security = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true,
        "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
    });
    // The shell reads its stdin, which stays open, and so keeps its session.
    let container = json!({
        "name": "shop", "image": image, "args": ["shell", "-server", "$(ZOOKEEPER_CONNECT)"],
        "securityContext": security, "stdin": true,
    });
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "shop"},
        "spec": {
            "replicas": replicas, "serviceName": "shop", "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app": "shop"}},
            "template": {
                "metadata": {"labels": {"app": "shop", "quorate.dev/inject-member": "main"}},
                "spec": {"terminationGracePeriodSeconds": 5, "containers": [container]},
            },
        },
    })
}

/// The part of an ensemble's spec that puts its members into the application's pods.
pub const IN_SHOP: &str = "deployment: {mode: Sidecar, statefulSet: shop}";

/// Waits until the committed configuration has `count` voters.
async fn voters(namespace: &str, count: u32) -> anyhow::Result<()> {
    wait(namespace, "ens/main", &format!("jsonpath={{.status.votingMembers}}={count}"), CHANGE_TIMEOUT)
        .await
        .map(drop)
}

/// The Job of a backup runs beside an application, also under the strictest pod security.
pub async fn backup(namespace: &str) -> anyhow::Result<()> {
    start_store(namespace).await?;
    kubectl(namespace, &["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted"])
        .await?;
    let backup =
        format!("backup: {{schedule: '@every 24h', to: {{s3: {{url: 's3://backups/main', {BUCKET}}}}}}}");
    ensemble(namespace, &format!("{{replicas: 1, {IN_SHOP}, {DEFAULT_STORAGE}, {backup}}}")).await?;
    apply(namespace, &shop(1, "quorate:dev").to_string()).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", ROLLOUT_TIMEOUT).await?;

    let status = json(namespace, &["ens/main"]).await?["status"]["backup"].take();
    let is_stored = status["lastFile"].as_str().is_some_and(|file| file.starts_with("s3://backups/main/"));
    ensure!(is_stored && status["dueTime"].is_string(), "{status}");
    Ok(())
}

/// The application is rolled out again while a member hangs, scaled from 3 to 5 pods and back, loses a pod and a volume, gets a
/// broken image, and is scaled to 0 and back. A scale-down is rejected while it would remove voters.
pub async fn members(namespace: &str, report: &Report) -> anyhow::Result<()> {
    kubectl(namespace, &["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted"])
        .await?;
    ensemble(namespace, &format!("{{replicas: 3, {IN_SHOP}, {DEFAULT_STORAGE}}}")).await?;
    apply(namespace, &shop(3, "quorate:dev").to_string()).await?;
    let took = settled(namespace, READY_TIMEOUT).await?;
    report.log(format!("three pods with members settled in {:.0} s", took.as_secs_f64()));
    wait(namespace, "pdb/main", "jsonpath={.status.currentHealthy}=3", CHANGE_TIMEOUT).await?;
    wait(namespace, "pdb/main", "jsonpath={.status.disruptionsAllowed}=1", CHANGE_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;

    restart_beside_a_hanging_member(namespace).await?;
    kubectl(namespace, &["rollout", "status", "statefulset/shop", "--timeout=300s"]).await?;
    settled(namespace, READY_TIMEOUT).await.context("after the rollout")?;

    kubectl(namespace, &["scale", "statefulset/shop", "--replicas=5"]).await?;
    kubectl(namespace, &["scale", "ens/main", "--replicas=5"]).await?;
    voters(namespace, 5).await?;
    settled(namespace, READY_TIMEOUT).await.context("with 5 members")?;
    let refusal = kubectl(namespace, &["scale", "statefulset/shop", "--replicas=3"]).await;
    let refusal = refusal.expect_err("the last two pods are voters").to_string();
    ensure!(refusal.contains("kubectl scale ens/main --replicas=3"), "the error has no advice: {refusal}");
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    voters(namespace, 3).await?;
    settled(namespace, READY_TIMEOUT).await.context("with two observers")?;
    kubectl(namespace, &["scale", "statefulset/shop", "--replicas=3"]).await?;
    until("two members have left", CHANGE_TIMEOUT, || async {
        let members = json(namespace, &["ens/main"]).await?["status"]["members"].as_array().map(Vec::len);
        Ok((members == Some(3)).then_some(()))
    })
    .await?;

    kubectl(namespace, &["delete", "pod", "shop-2"]).await?;
    settled(namespace, READY_TIMEOUT).await.context("after the deletion of a pod")?;
    let disk = async || {
        let main = json(namespace, &["ens/main"]).await?;
        let member = main["status"]["members"][1].clone();
        Ok::<_, anyhow::Error>((member["incarnation"].clone(), member["state"] == "Active"))
    };
    let (before, _) = disk().await?;
    kubectl(namespace, &["delete", "pvc", "data-main-member-1", "--wait=false"]).await?;
    kubectl(namespace, &["delete", "pod", "shop-1"]).await?;
    until("the member with a new volume is in sync", ROLLOUT_TIMEOUT, || async {
        let (now, is_active) = disk().await?;
        Ok((now != before && is_active).then_some(()))
    })
    .await?;
    settled(namespace, READY_TIMEOUT).await.context("after the loss of a volume")?;
    bad_image(namespace).await?;
    let stats = checker.end().await?;
    kubectl(namespace, &["scale", "statefulset/shop", "--replicas=0"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.phase}=Hibernated", CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["scale", "statefulset/shop", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.phase}=Running", CHANGE_TIMEOUT).await?;
    settled(namespace, READY_TIMEOUT).await.context("after hibernation")?;
    stats.verify(&address(namespace).await?).await.context("after hibernation")?;
    report.check_clients(Disruption::Silence, &stats)
}

/// A node loses power, with the leader in a pod of the application, and with sidecars of another application.
pub async fn node_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {IN_SHOP}, {DEFAULT_STORAGE}}}")).await?;
    let mut shop = shop(3, "quorate:dev");
    // One pod on each node.
    shop["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "shop"}},
    }]);
    apply(namespace, &shop.to_string()).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let reader = shell_pod_template("reader", &[], "Always");
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "reader"},
        "spec": {"replicas": 6, "selector": {"matchLabels": {"app": "reader"}}, "template": reader},
    });
    apply(namespace, &deployment.to_string()).await?;
    wait(namespace, "deployment/reader", "jsonpath={.status.readyReplicas}=6", CHANGE_TIMEOUT).await?;
    report.check_clients(Disruption::Silence, &power_off_leader(namespace).await?)?;
    wait(namespace, "deployment/reader", "jsonpath={.status.readyReplicas}=6", CHANGE_TIMEOUT).await.map(drop)
}

/// Starts a rollout, in which no other pod may be replaced while a member is down.
async fn restart_beside_a_hanging_member(namespace: &str) -> anyhow::Result<()> {
    let leader = json(namespace, &["ens/main"]).await?["status"]["quorum"]["leaderPod"].clone();
    let hanging = if leader == "shop-0" { "shop-1" } else { "shop-0" };
    let uid =
        async || anyhow::Ok(json(namespace, &[&format!("pod/{hanging}")]).await?["metadata"]["uid"].take());
    let frozen = uid().await?;
    freeze(namespace, hanging, Frozen::Yes).await?;
    wait(namespace, &format!("pod/{hanging}"), "condition=Ready=false", CHANGE_TIMEOUT).await?;

    // Before Kubernetes 1.37 the controller begins with this request. Later versions begin with the pod that is not ready.
    let controller = "--as=system:serviceaccount:kube-system:statefulset-controller";
    let deleted = kubectl(namespace, &["delete", "pod/shop-2", controller, "--dry-run=server"]).await;
    let refusal =
        deleted.err().context("the controller may replace a pod that the quorum needs")?.to_string();
    ensure!(refusal.contains("must be healthy before the next pod is replaced"), "{refusal}");

    kubectl(namespace, &["rollout", "restart", "statefulset/shop"]).await?;
    never(Duration::from_secs(20), || async {
        let (hanging, others): (Vec<_>, Vec<_>) =
            pods(namespace).await?.into_iter().partition(|pod| pod["metadata"]["name"] == hanging);
        let mut statuses = hanging.iter().filter_map(|pod| pod["status"]["initContainerStatuses"].as_array());
        let is_back = statuses.any(|containers| containers.iter().all(|it| it["ready"] == true));
        let deleted = others.iter().find(|pod| !pod["metadata"]["deletionTimestamp"].is_null());
        Ok(deleted.filter(|_| !is_back).map(|pod| pod["metadata"]["name"].clone()))
    })
    .await
    .context("a pod was replaced while another member was down")?;

    if uid().await.is_ok_and(|uid| uid == frozen) {
        freeze(namespace, hanging, Frozen::No).await?;
    }
    Ok(())
}

/// The rollout of a broken image of the application stops after its first pod, whose member still serves.
async fn bad_image(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["set", "image", "statefulset/shop", "shop=quorate:none"]).await?;
    until("the status names the failed container", CHANGE_TIMEOUT, || async {
        let main = json(namespace, &["ens/main"]).await?;
        let conditions = main["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let accepted = conditions.into_iter().find(|condition| condition["type"] == "SpecAccepted");
        let message = accepted.map(|condition| condition["message"].to_string()).unwrap_or_default();
        Ok(message.contains("pod shop-2: container shop: ").then_some(()))
    })
    .await?;
    settled(namespace, READY_TIMEOUT).await.context("with a broken image of the application")?;
    kubectl(namespace, &["set", "image", "statefulset/shop", "shop=quorate:dev"]).await?;
    kubectl(namespace, &["rollout", "status", "statefulset/shop", "--timeout=300s"]).await?;
    settled(namespace, READY_TIMEOUT).await.context("with the previous image").map(drop)
}
