//! Scenarios of problems that an administrator causes and solves: foreign objects, an unschedulable spec, a quota, a drain.
//!
//! Invariants:
//! * following the advice in the status is enough for the ensemble to become ready.
//!
//! See also: problems of the operator itself (`operator_faults`).

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT};
use crate::support::cluster::{self, ensemble, json, kubectl, patch, pods, settled, until, wait};

/// Foreign objects under names that the ensemble `main` needs.
const FOREIGN: &str = r#"{
    apiVersion: v1, kind: List, items: [
        {apiVersion: v1, kind: Service, metadata: {name: main-client},
         spec: {selector: {app: another}, ports: [{port: 80}]}},
        {apiVersion: v1, kind: ConfigMap, metadata: {name: main-config}, data: {key: value}},
        {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: main},
         spec: {maxUnavailable: 1, selector: {matchLabels: {app: another}}}}]}"#;
const FOREIGN_NAMES: [&str; 3] = ["service/main-client", "configmap/main-config", "poddisruptionbudget/main"];

/// Additions to the pods: an environment variable, a volume, and a second container, which runs a standalone server.
const POD_PARTS: &str = "pod: {
    priorityClassName: system-cluster-critical, terminationGracePeriodSeconds: 20,
    env: [{name: TZ, value: UTC}], volumes: [{name: scratch, emptyDir: {}}],
    volumeMounts: [{name: scratch, mountPath: /scratch}],
    containers: [{name: beside, image: 'quorate:dev', volumeMounts: [{name: scratch, mountPath: /scratch}],
                  args: [server, clientPort=12181, dataDir=/scratch, admin.enableServer=false]}],
    overrides: {spec: {containers: [{name: server, livenessProbe: {periodSeconds: 30}}]}}}";

/// The pods have the additions from the spec. A name that is reserved by the operator is rejected.
pub async fn pod_parts(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}, {POD_PARTS}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let pod = json(namespace, &["pod/main-0"]).await?;
    let statuses =
        pod["status"]["containerStatuses"].as_array().context("the pod has no container statuses")?;
    ensure!(statuses.len() == 2 && statuses.iter().all(|one| one["ready"] == true), "{statuses:?}");
    ensure!(pod["spec"]["priorityClassName"] == "system-cluster-critical", "the pod has no priority class");
    let probe = &pod["spec"]["containers"][0]["livenessProbe"];
    ensure!(probe["periodSeconds"] == 30 && probe["httpGet"]["path"] == "/livez", "the probe is {probe}");
    let addresses = json(namespace, &["configmap/main-discovery"]).await?;
    let members = addresses["data"]["connectString"].as_str().unwrap_or_default();
    ensure!(members.starts_with("main-0.main-peers."), "the discovery ConfigMap is {addresses}");
    patch(namespace, r#"{"pod": {"volumes": [{"name": "data", "emptyDir": {}}]}}"#).await?;
    let message = wait_for_rejection(namespace, "Invalid").await?;
    ensure!(message.contains("spec.pod.volumes: the name data is reserved by the operator"), "{message}");
    ensure!(
        json(namespace, &["pod/main-0"]).await?["metadata"]["uid"] == pod["metadata"]["uid"],
        "the pod was replaced"
    );
    Ok(())
}

/// Foreign objects that have the ensemble's names are neither changed nor deleted, and the status names them.
pub async fn foreign_objects(namespace: &str) -> anyhow::Result<()> {
    cluster::apply(namespace, FOREIGN).await?;
    let before = contents(namespace).await?;
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    let message = wait_for_rejection(namespace, "ForeignObjects").await?;
    for name in ["Service main-client", "ConfigMap main-config", "PodDisruptionBudget main"] {
        ensure!(message.contains(name), "the message does not name {name}: {message}");
    }
    ensure!(contents(namespace).await? == before, "a foreign object was changed");
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=60s"]).await?;
    ensure!(contents(namespace).await? == before, "a foreign object was deleted with the ensemble");
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    wait_for_rejection(namespace, "ForeignObjects").await?;
    kubectl(namespace, &[&["delete"][..], &FOREIGN_NAMES].concat()).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await.map(drop)
}

/// Returns the contents of the foreign objects, without the status, which Kubernetes writes.
async fn contents(namespace: &str) -> anyhow::Result<Vec<Value>> {
    let mut contents = Vec::new();
    for name in FOREIGN_NAMES {
        let object = json(namespace, &[name]).await?;
        let meta = &object["metadata"];
        contents.push(serde_json::json!([
            meta["uid"],
            meta["labels"],
            meta["ownerReferences"],
            object["spec"],
            object["data"]
        ]));
    }
    Ok(contents)
}

/// Waits until the condition `SpecAccepted` is false for `reason`, and returns its message.
async fn wait_for_rejection(namespace: &str, reason: &str) -> anyhow::Result<String> {
    until("the condition has the expected reason", CHANGE_TIMEOUT, || async {
        let main = json(namespace, &["ens/main"]).await?;
        let conditions = main["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let found = conditions.into_iter().find(|condition| {
            condition["type"] == "SpecAccepted"
                && condition["status"] == "False"
                && condition["reason"] == reason
        });
        Ok(found.and_then(|condition| condition["message"].as_str().map(str::to_owned)))
    })
    .await
    .with_context(|| format!("SpecAccepted=False with the reason {reason}"))
}

/// Unschedulable pods are recreated once the spec is corrected.
pub async fn corrected_spread(namespace: &str) -> anyhow::Result<()> {
    let pod = "pod: {nodeSelector: {kubernetes.io/hostname: node-2}, spread: {host: Required}}";
    ensemble(namespace, &format!("{{replicas: 3, {pod}, {DEFAULT_STORAGE}}}")).await?;
    until("two pods wait for a node", CHANGE_TIMEOUT, || async {
        let pods = pods(namespace).await?;
        let waits = |pod: &&Value| pod["status"]["conditions"][0]["reason"] == "Unschedulable";
        Ok((pods.iter().filter(waits).count() == 2).then_some(()))
    })
    .await?;
    patch(namespace, r#"{"pod": {"spread": {"host": "Preferred"}}}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

/// A change of `whenDeleted` has an effect even if no pod runs.
pub async fn corrected_retention(namespace: &str) -> anyhow::Result<()> {
    let storage = "storage: {data: {size: 1Gi}, retention: {whenDeleted: Delete}}";
    ensemble(namespace, &format!("{{replicas: 1, {storage}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    kubectl(namespace, &["scale", "ens/main", "--replicas=0"]).await?;
    until("the pod is gone", CHANGE_TIMEOUT, || async {
        Ok(pods(namespace).await?.is_empty().then_some(()))
    })
    .await?;
    patch(namespace, r#"{"storage": {"retention": {"whenDeleted": "Retain"}}}"#).await?;
    let generation = json(namespace, &["ens/main"]).await?["metadata"]["generation"].to_string();
    let observed = format!("jsonpath={{.status.observedGeneration}}={generation}");
    wait(namespace, "ens/main", &observed, CHANGE_TIMEOUT).await?;
    // The operator writes the status before the StatefulSet.
    let retained = "jsonpath={.spec.persistentVolumeClaimRetentionPolicy.whenDeleted}=Retain";
    wait(namespace, "statefulset/main", retained, CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=60s"]).await?;
    // The garbage collector would delete the PVC within a second after its last owner.
    let claims = || async {
        let claims =
            kubectl(namespace, &["get", "pvc", "-o", "jsonpath={.items[*].metadata.deletionTimestamp}"]);
        let kept = kubectl(namespace, &["get", "pvc", "-o", "name"]).await?.lines().count();
        Ok((kept != 1 || !claims.await?.is_empty()).then_some("the PVC was deleted with the ensemble"))
    };
    cluster::never(std::time::Duration::from_secs(5), claims).await
}

/// A PodDisruptionBudget for two voters still allows the drain of a node.
pub async fn drained_pair(namespace: &str) -> anyhow::Result<()> {
    ensemble(
        namespace,
        &format!("{{replicas: 2, membership: {{evenReplicas: Promote}}, {DEFAULT_STORAGE}}}"),
    )
    .await?;
    settled(namespace, READY_TIMEOUT).await?;
    ensure!(
        json(namespace, &["ens/main"]).await?["status"]["votingMembers"] == 2,
        "the ensemble does not have two voters"
    );
    wait(namespace, "poddisruptionbudget/main", "jsonpath={.status.disruptionsAllowed}=1", CHANGE_TIMEOUT)
        .await?;
    let pod = json(namespace, &["pod/main-1"]).await?;
    let eviction = format!(
        "{{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {{\"name\": \"main-1\", \"namespace\": {namespace:?}}}}}"
    );
    let path = format!("/api/v1/namespaces/{namespace}/pods/main-1/eviction");
    cluster::run("kubectl", &["create", "--raw", &path, "-f", "-"], &eviction)
        .await
        .context("cannot evict the pod")?;
    until("the pod was recreated", CHANGE_TIMEOUT, || async {
        let pods = pods(namespace).await?;
        let another = pods.iter().any(|now| {
            now["metadata"]["name"] == "main-1" && now["metadata"]["uid"] != pod["metadata"]["uid"]
        });
        Ok(another.then_some(()))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

/// The status has the API server's message about an exceeded quota. A larger quota is enough to continue.
pub async fn quota(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["create", "quota", "small", "--hard=pods=1"]).await?;
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    let message = wait_for_rejection(namespace, "RefusedByApiServer").await?;
    ensure!(message.contains("exceeded quota: small"), "the message does not name the quota: {message}");
    kubectl(namespace, &["patch", "quota/small", "-p", r#"{"spec": {"hard": {"pods": "3"}}}"#]).await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}
