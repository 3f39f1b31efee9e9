//! Scenarios of an ensemble's identity: a deleted identity Secret, and volumes that are restored in another namespace.
//!
//! Invariants:
//! * no volume is deleted, and no acknowledged write is lost.
//!
//! See also: recreated resources (`volumes`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json as object};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, ClientStats};
use crate::support::cluster::{self, condition, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// How long the operator must not start the members of an unconfirmed copy.
const OBSERVATION_TIME: Duration = Duration::from_secs(20);

/// The identity Secret is deleted while clients write. The operator recreates it with the ensemble id from the volumes and with
/// new passwords, which work.
pub async fn identity_deleted(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let id = || async { Ok::<_, anyhow::Error>(secret(namespace).await?["data"]["ensembleId"].clone()) };
    let before = id().await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    kubectl(namespace, &["delete", "secret/main-identity"]).await?;
    until("the Secret is recreated", CHANGE_TIMEOUT, || async { Ok(id().await.ok()) }).await?;
    ensure!(id().await? == before, "the new Secret has another ensemble id");
    // Scaling needs the new password, which the running members must read.
    patch(namespace, r#"{"replicas": 5}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    let stats = checker.end().await?;
    report.check_clients(Disruption::Restarts, &stats)?;
    stats.verify(&address(namespace).await?).await
}

/// The volumes and the identity of a hibernated ensemble are moved to another namespace. No member starts there before the
/// ensemble is annotated as a copy, as its status recommends. Then it has the data and a new identity.
pub async fn copy(namespace: &str) -> anyhow::Result<()> {
    let (copy, stats) = copy_volumes(namespace).await?;
    let mut identity = secret(namespace).await?;
    identity["metadata"] = object!({"name": "main-identity", "labels": {"quorate.dev/ensemble": "main"}});
    cluster::apply(&copy, &identity.to_string()).await?;
    ensemble(&copy, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    until("the operator recognizes the copy", CHANGE_TIMEOUT, || async {
        let spec = condition(&copy, "SpecAccepted").await.unwrap_or_default();
        Ok((spec == ("False".to_owned(), "CopiedIdentity".to_owned())).then_some(()))
    })
    .await?;
    cluster::never(OBSERVATION_TIME, || async { Ok(pods(&copy).await?.into_iter().next()) }).await?;
    let original = format!("quorate.dev/copy-of={namespace}/main");
    kubectl(&copy, &["annotate", "ens/main", &original]).await?;
    wait(&copy, "ens/main", "condition=Ready", CHANGE_TIMEOUT).await?;
    stats.verify(&address(&copy).await?).await?;
    let id = |secret: &Value| secret["data"]["ensembleId"].clone();
    ensure!(
        id(&secret(&copy).await?) != id(&secret(namespace).await?),
        "the copy has the ensemble id of the original"
    );
    cluster::delete_namespace(&copy, CHANGE_TIMEOUT).await.map(drop)
}

/// The same without the Secret. The command in the status makes the members accept the volumes.
pub async fn without_secret(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let (copy, stats) = copy_volumes(namespace).await?;
    ensemble(&copy, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    let command = until("the status has a command", CHANGE_TIMEOUT, || async {
        let message = r#"jsonpath={.status.conditions[?(@.type=="Ready")].message}"#;
        let message = kubectl(&copy, &["get", "ens/main", "-o", message]).await?;
        Ok(message.split_once("kubectl annotate ").map(|(_, rest)| format!("annotate {rest}")))
    })
    .await;
    let state =
        kubectl(&copy, &["get", "pods,pvc", "-o", "wide"]).await? + &plugin(&copy, "status main").await?;
    let command = command.context(state)?;
    cluster::run("kubectl", &command.split(' ').collect::<Vec<_>>(), "").await?;
    let ready = wait(&copy, "ens/main", "condition=Ready", ROLLOUT_TIMEOUT).await?;
    report.log(format!("ready {:.0} s after the command", ready.as_secs_f64()));
    stats.verify(&address(&copy).await?).await?;
    let epoch = json(&copy, &["ens/main"]).await?["status"]["highestEpochSeen"].take();
    ensure!(
        epoch.as_i64() > Some(1_000_000),
        "clients of the original may have seen later epochs than {epoch}"
    );
    patch(&copy, r#"{"replicas": 1}"#).await?;
    settled(&copy, CHANGE_TIMEOUT).await?;
    cluster::delete_namespace(&copy, CHANGE_TIMEOUT).await.map(drop)
}

/// Fills an ensemble, hibernates it, and moves its volumes to a new namespace. Returns that, and the acknowledged writes.
async fn copy_volumes(namespace: &str) -> anyhow::Result<(String, ClientStats)> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    // After a change of the membership, the volumes also contain the members' addresses, which are wrong in the other namespace.
    patch(namespace, r#"{"replicas": 1}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    patch(namespace, r#"{"replicas": 3}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    patch(namespace, r#"{"replicas": 0}"#).await?;
    until("no pod is left", CHANGE_TIMEOUT, || async { Ok(pods(namespace).await?.is_empty().then_some(())) })
        .await?;
    let copy = format!("{namespace}-copy");
    cluster::create_namespace(&copy).await?;
    for ordinal in 0..3 {
        move_volume(namespace, &copy, &format!("data-main-{ordinal}")).await?;
    }
    Ok((copy, stats))
}

async fn secret(namespace: &str) -> anyhow::Result<Value> {
    json(namespace, &["secret/main-identity"]).await
}

/// Binds the volume of a PVC to a new PVC of the same name in another namespace.
async fn move_volume(from: &str, to: &str, claim: &str) -> anyhow::Result<()> {
    let name = format!("pvc/{claim}");
    let mut moved = json(from, &[&name]).await?;
    let volume = moved["spec"]["volumeName"].as_str().context("the PVC is not bound")?.to_owned();
    let volume = format!("pv/{volume}");
    // Otherwise the volume would be deleted with its PVC. Without `claimRef` another PVC can bind it.
    let keep = r#"{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}"#;
    kubectl(from, &["patch", &volume, "--type=merge", "-p", keep]).await?;
    kubectl(from, &["delete", &name]).await?;
    kubectl(from, &["patch", &volume, "--type=merge", "-p", r#"{"spec": {"claimRef": null}}"#]).await?;
    moved["metadata"] = object!({"name": claim, "labels": moved["metadata"]["labels"]});
    moved["status"] = Value::Null;
    cluster::apply(to, &moved.to_string()).await
}
