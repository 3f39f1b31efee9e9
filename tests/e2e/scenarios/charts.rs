//! The scenario of the ways to install the operator: with Helm for the cluster or for one namespace, and with plain manifests.
//!
//! Invariants:
//! * the operator for the whole cluster runs again at the end, even after a failure.
//!
//! See also: the chart's values (`tests/charts`), upgrades of the operator (`operator_faults`).

use anyhow::{Context as _, ensure};

use crate::CHART;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{self, ensemble, kubectl, patch, pods, settled, wait};
use crate::support::report::{Disruption, Report};

/// `helm uninstall` leaves ensembles running, and an operator from the plain manifests takes over.
pub async fn install(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let plain = concat!(env!("CARGO_MANIFEST_DIR"), "/manifests/quorate-operator.yaml");
    ensemble(namespace, "{replicas: 1, image: {tag: dev}, storage: {data: {size: 1Gi}}}").await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let replaced = replace_operator(namespace, plain).await;
    // Also after a failure, since later scenarios need the operator.
    crate::install().await?;
    replaced?;
    let tested = cluster::run("helm", &["test", "quorate", "--namespace", "quorate-system"], "").await?;
    anyhow::ensure!(tested.contains("quorate-operator-test"), "the release has no test:\n{tested}");
    report.check_clients(Disruption::Scaling, &checker.end().await?)
}

/// Uninstalls the chart, and runs an operator for one namespace, and then one from the plain manifests. Deletes both.
async fn replace_operator(namespace: &str, plain: &str) -> anyhow::Result<()> {
    cluster::run("helm", &["uninstall", "quorate", "--namespace", "quorate-system", "--wait"], "").await?;
    let namespaced = serve_one_namespace(namespace).await;
    let applied = serve_by_plain_manifests(namespace, plain).await;
    delete_plain_operator().await?;
    namespaced.and(applied)
}

/// Deletes an operator that Helm has not installed.
pub async fn delete_plain_operator() -> anyhow::Result<()> {
    // Not with `kubectl delete -f`, which would also delete the namespace, with all ensembles in it.
    let kinds = "deployment,service,mutatingwebhookconfiguration,clusterrole,clusterrolebinding,role,rolebinding,serviceaccount";
    let label = "app.kubernetes.io/name=quorate-operator";
    kubectl("quorate-system", &["delete", kinds, "-l", label, "--timeout=60s"]).await.map(drop)
}

async fn serve_by_plain_manifests(namespace: &str, plain: &str) -> anyhow::Result<()> {
    ensure!(pods(namespace).await?.len() == 1, "the ensemble was deleted with the chart");
    kubectl("quorate-system", &["apply", "-f", plain]).await?;
    wait("quorate-system", "deployment/quorate-operator", "condition=Available", CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

/// Installs an operator for this namespace only, which has a Role and no ClusterRole.
async fn serve_one_namespace(namespace: &str) -> anyhow::Result<()> {
    let served = format!("watchNamespaces={{{namespace}}}");
    let install = [
        "install",
        "quorate",
        CHART,
        "--namespace",
        namespace,
        "--skip-crds",
        "--set",
        "image.tag=dev",
        "--set",
        &served,
    ];
    cluster::run("helm", &install, "").await?;
    let serve = async {
        wait(namespace, "deployment/quorate-operator", "condition=Available", CHANGE_TIMEOUT).await?;
        cluster::run("helm", &["test", "quorate", "--namespace", namespace], "").await?;
        // A change that needs the operator, but restarts no member.
        patch(namespace, r#"{"rollout": {"settleSeconds": 5}}"#).await?;
        settled(namespace, CHANGE_TIMEOUT).await.map(drop)
    };
    let served = serve.await.context("with an operator for one namespace");
    cluster::run("helm", &["uninstall", "quorate", "--namespace", namespace, "--wait"], "").await?;
    served
}
