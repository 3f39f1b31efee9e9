//! Scenarios of an operator that cannot reach the members or the API server, finds an old CRD, or is upgraded.
//!
//! Invariants:
//! * clients and members are not affected;
//! * the operator is installed as by the chart at the end, even after a failure.
//!
//! See also: problems of a single ensemble (`edits`).

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;

use crate::scenarios::chaos::{self, Isolation};
use crate::scenarios::versions::{LAST_RELEASE, THIS_RELEASE, roll_to};
use crate::scenarios::volume_restores::message;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{self, ensemble, json, kube, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// The namespace of the operator.
const OPERATOR_NAMESPACE: &str = "quorate-system";
/// Long enough for several reconciles.
const SEVERAL_RECONCILES: Duration = Duration::from_secs(15);
/// How long the API server hangs: longer than the lease lasts.
const API_FREEZE: Duration = Duration::from_secs(20);
/// The CRD. Helm installs it with the chart, and does not change it in an upgrade.
const CRD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/charts/quorate/crds/coordinationensembles.yaml");

async fn uids(namespace: &str) -> anyhow::Result<Vec<Value>> {
    Ok(pods(namespace).await?.iter().map(|pod| pod["metadata"]["uid"].clone()).collect())
}

/// An operator that cannot reach the members reports it, and restarts none of them.
pub async fn cut_off(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let (before, checker) = (uids(namespace).await?, Checker::start(&address(namespace).await?).await?);
    let list = json(OPERATOR_NAMESPACE, &["pods"]).await?;
    let operators = list["items"].as_array().cloned().unwrap_or_default();
    let mut isolated = Ok(());
    for operator in &operators {
        isolated = isolated.and(chaos::isolate_pod(operator, Isolation::On).await);
    }
    // No `?` before the operators are connected again, since later scenarios need them.
    let reported = if isolated.is_ok() { reports_unknown(namespace).await } else { Ok(()) };
    let mut connected = Ok(());
    for operator in &operators {
        connected = connected.and(chaos::isolate_pod(operator, Isolation::Off).await);
    }
    isolated.and(connected)?;
    reported?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    ensure!(uids(namespace).await? == before, "a pod was replaced");
    report.check_clients(Disruption::None, &checker.end().await?)
}

/// Waits until the conditions are unknown, and checks that the message names the port that is not reachable.
async fn reports_unknown(namespace: &str) -> anyhow::Result<()> {
    for condition in ["Available=Unknown", "QuorumLost=Unknown"] {
        wait(namespace, "ens/main", &format!("condition={condition}"), CHANGE_TIMEOUT).await?;
    }

    // The advice comes once the pods have stayed ready for too long to have crashed.
    until("the message names port 8080", Duration::from_secs(60), || async {
        Ok(message(namespace, "main", "QuorumLost").await?.contains("8080").then_some(()))
    })
    .await
}

/// The API server hangs for longer than the lease lasts; afterwards an operator becomes active again.
pub async fn frozen_api(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    kube(&["freeze", "kube-apiserver"]).await?;
    let frozen = Instant::now();
    let has_expired = || async { Ok((frozen.elapsed() > API_FREEZE).then_some(())) };
    let expired = until("the lease has expired", API_FREEZE * 2, has_expired).await;
    kube(&["resume", "kube-apiserver"]).await?;
    expired?;
    until("the API server replies", CHANGE_TIMEOUT, || async {
        Ok(json(namespace, &["ens/main"]).await.ok().map(drop))
    })
    .await?;
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    let time = wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    report.log(format!("three voters {:.1} s after the API server was resumed", time.as_secs_f64()));
    settled(namespace, CHANGE_TIMEOUT).await?;
    report.check_clients(Disruption::Scaling, &checker.end().await?)
}

/// The CRD has a field of a newer operator, as after a rollback. An ensemble that uses it stays unchanged.
pub async fn newer_crd(namespace: &str) -> anyhow::Result<()> {
    let result = with_newer_crd(namespace).await;
    cluster::run("kubectl", &["apply", "--server-side", "--force-conflicts", "-f", CRD], "").await?;
    result
}

async fn with_newer_crd(namespace: &str) -> anyhow::Result<()> {
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/audit";
    let add = serde_json::json!([{"op": "add", "path": path, "value": {"type": "boolean"}}]).to_string();
    kubectl("default", &["patch", "crd/coordinationensembles.quorate.dev", "--type=json", "-p", &add])
        .await?;
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let pod = async || anyhow::Ok(json(namespace, &["pod/main-0"]).await?["metadata"]["uid"].take());
    let before = pod().await?;

    patch(namespace, r#"{"audit": true, "pod": {"labels": {"edited": "yes"}}}"#).await?;
    wait(namespace, "ens/main", "condition=Stalled", CHANGE_TIMEOUT).await?;
    let replacement = || async { Ok(Some(pod().await?).filter(|uid| *uid != before)) };
    cluster::never(SEVERAL_RECONCILES, replacement).await?;

    let annotation = "quorate.dev/ignore-unknown=spec.audit";
    let status = json(namespace, &["ens/main"]).await?["status"].to_string();
    ensure!(status.contains(annotation), "the status lacks the remedy: {status}");
    kubectl(namespace, &["annotate", "ens/main", annotation]).await?;
    wait(namespace, "ens/main", "condition=Ready", CHANGE_TIMEOUT).await?;
    ensure!(pod().await? != before, "the edit was not rolled out");
    Ok(())
}

/// The CRD lacks a field that the operator writes: the operator works, and adds the field to the CRD.
pub async fn old_crd(namespace: &str) -> anyhow::Result<()> {
    let result = with_old_crd(namespace).await;
    cluster::run("kubectl", &["apply", "--server-side", "--force-conflicts", "-f", CRD], "").await?;
    result
}

async fn with_old_crd(namespace: &str) -> anyhow::Result<()> {
    let name = "crd/coordinationensembles.quorate.dev";
    let field = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/endpoints";
    let removal = format!("[{{\"op\": \"remove\", \"path\": {field:?}}}]");
    kubectl("default", &["patch", name, "--type=json", "-p", &removal]).await?;
    kubectl(OPERATOR_NAMESPACE, &["rollout", "restart", "deployment/quorate-operator"]).await?;
    kubectl(OPERATOR_NAMESPACE, &["rollout", "status", "deployment/quorate-operator", "--timeout=120s"])
        .await?;
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let is_back = || async {
        let crd = json("default", &[name]).await?;
        Ok((!crd.pointer(field).unwrap_or(&Value::Null).is_null()).then_some(()))
    };
    until("the CRD has the field again", CHANGE_TIMEOUT, is_back).await
}

/// The operator and then the members are upgraded from the last release, and rolled back in the opposite order, while clients
/// write.
pub async fn operator_upgrade(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let result = upgrade_and_roll_back(namespace, report).await;
    crate::install().await?;
    result
}

/// Replaces the operator by that of the image with `tag`.
pub async fn install_operator(tag: &str) -> anyhow::Result<()> {
    let image = format!("--set=image.tag={tag}");
    cluster::run(
        "helm",
        &["upgrade", "quorate", crate::CHART, "--namespace", OPERATOR_NAMESPACE, &image],
        "",
    )
    .await?;
    let status = ["rollout", "status", "deployment/quorate-operator", "--timeout=120s"];
    kubectl(OPERATOR_NAMESPACE, &status).await?;

    // A terminating pod may still hold the lease.
    until("the previous operator is gone", CHANGE_TIMEOUT, || async {
        let list = json(OPERATOR_NAMESPACE, &["pods"]).await?;
        let mut pods = list["items"].as_array().into_iter().flatten();
        Ok(pods.all(|pod| pod["metadata"]["deletionTimestamp"].is_null()).then_some(()))
    })
    .await
}

async fn upgrade_and_roll_back(namespace: &str, report: &Report) -> anyhow::Result<()> {
    install_operator(LAST_RELEASE).await?;
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let version = format!("jsonpath={{.status.version.current}}={LAST_RELEASE}");
    wait(namespace, "ens/main", &version, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;

    hand_over(namespace, "next", 9).await?;
    for version in [THIS_RELEASE, LAST_RELEASE] {
        roll_to(namespace, version).await?;
        report.log(format!("the members run {version}"));
    }
    hand_over(namespace, LAST_RELEASE, 8).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Replaces the operator by that of the image with `tag`, and checks that it manages the ensemble and restarts no member.
/// `settle_seconds` must be a new value, so that only the new operator can have seen the spec.
async fn hand_over(namespace: &str, tag: &str, settle_seconds: u32) -> anyhow::Result<()> {
    let before = uids(namespace).await?;
    install_operator(tag).await?;
    patch(namespace, &format!(r#"{{"rollout": {{"settleSeconds": {settle_seconds}}}}}"#)).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    cluster::never(SEVERAL_RECONCILES, || async {
        Ok((uids(namespace).await? != before).then_some("a member was restarted with the operator"))
    })
    .await
}
