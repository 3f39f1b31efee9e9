//! Scenarios that upgrade and roll back the real charts of the last release, with Helm 4 (`helm`) and Helm 3 (`helm3`).
//!
//! Invariants:
//! * the operator of this checkout runs again at the end, even after a failure.
//!
//! See also: other ways to install the operator (`charts`), new images in the same chart (`operator_faults`).

use anyhow::{Context as _, ensure};
use quorate_local::temp_dir::TempDir;
use serde_json::Value;

use crate::scenarios::injection::{pod, without_operator};
use crate::scenarios::versions::{LAST_RELEASE, THIS_RELEASE};
use crate::scenarios::webhooks::CONFIGURATION;
use crate::scenarios::zookeeper_chart::{CHART, wait_for_members};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, STATUS_TIMEOUT};
use crate::support::cluster::{ensemble, json, kubectl, patch, run, settled, until};
use crate::support::guide::Guide;
use crate::support::report::Report;

const LAST_RELEASE_COMMIT: &str = "b4879e59";
const OPERATOR_NAMESPACE: &str = "quorate-system";

/// The program `helm` installs the operator of the last release, upgrades it to this version, and rolls it back as the manual says.
pub async fn operator_releases(namespace: &str, helm: &str, report: &Report) -> anyhow::Result<()> {
    let delete_webhooks = async || kubectl(namespace, &["delete", CONFIGURATION, "--ignore-not-found"]).await;
    without_operator(async {
        // The webhooks outlast a release, with the record of who owns their fields.
        delete_webhooks().await?;
        let outcome = upgrade_and_roll_back(namespace, helm, report).await;
        let uninstall = ["uninstall", "quorate", "-n", OPERATOR_NAMESPACE, "--wait", "--ignore-not-found"];
        run(helm, &uninstall, "").await?;
        delete_webhooks().await?;
        outcome
    })
    .await
}

async fn upgrade_and_roll_back(namespace: &str, helm: &str, report: &Report) -> anyhow::Result<()> {
    let charts = charts_of(LAST_RELEASE_COMMIT).await?;
    let last = charts.path().join("quorate");
    let upgrading = Guide::open("docs/operate/upgrading.md", namespace).await?;
    let shell = async |commands: &str| {
        upgrading.shell(&format!("helm() {{ command {helm} \"$@\"; }};\n{commands}")).await
    };

    shell(&format!("helm install quorate {last:?} -n {OPERATOR_NAMESPACE} --skip-crds --wait")).await?;
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let member = pod_uids(namespace).await?;

    for (section, version) in
        [("Upgrade the operator", THIS_RELEASE), ("Roll back the operator", LAST_RELEASE)]
    {
        let commands = upgrading.first_block(section)?;
        shell(commands).await?;
        expect_operator(namespace, version).await.with_context(|| format!("after {commands}"))?;
        report.log(format!("the operator of {version} injects sidecars"));
    }

    ensure!(pod_uids(namespace).await? == member, "the member was restarted with the operator");
    patch(namespace, r#"{"rollout": {"settleSeconds": 5}}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

/// Waits until only the operator of `version` runs, and the webhooks of that version work.
async fn expect_operator(namespace: &str, version: &str) -> anyhow::Result<()> {
    kubectl(OPERATOR_NAMESPACE, &["rollout", "status", "deployment/quorate-operator", "--timeout=120s"])
        .await?;
    until("all pods of the operator have the image", CHANGE_TIMEOUT, || async {
        let images =
            ["get", "pods", "-l=app.kubernetes.io/name=quorate-operator", "-o=jsonpath={..spec..image}"];
        let images = kubectl(OPERATOR_NAMESPACE, &images).await?;
        Ok((images == format!("quorate:{version} quorate:{version}")).then_some(()))
    })
    .await?;

    until("every webhook has a CA", STATUS_TIMEOUT, || async {
        let webhooks: Vec<Value> =
            serde_json::from_value(json(namespace, &[CONFIGURATION]).await?["webhooks"].take())?;
        Ok(webhooks.iter().all(|one| one["clientConfig"]["caBundle"].is_string()).then_some(()))
    })
    .await?;

    let create =
        ["-n", namespace, "create", "--dry-run=server", "-o=jsonpath={.spec.initContainers}", "-f=-"];
    until("a new pod gets a sidecar", STATUS_TIMEOUT, || async {
        Ok((!run("kubectl", &create, &pod("new").to_string()).await?.is_empty()).then_some(()))
    })
    .await
}

/// Releases of the last ZooKeeper chart are upgraded with the same image, and rolled back. Their pods keep running.
pub async fn zookeeper_releases(namespace: &str) -> anyhow::Result<()> {
    let charts = charts_of(LAST_RELEASE_COMMIT).await?;
    let last = charts.path().join("zookeeper").display().to_string();
    let values = format!("--set=image.tag={LAST_RELEASE},dataLogDir=/log");

    for (release, installer, helm) in
        [("three", "helm3", "helm3"), ("mixed", "helm3", "helm"), ("four", "helm", "helm")]
    {
        let name = format!("{release}-zookeeper");
        run(installer, &["install", release, &last, "-n", namespace, &values], "").await?;
        wait_for_members(namespace, &name, 1).await?;
        // Any change of the spec raises the generation, before a pod is replaced for it.
        let state = async || {
            let generation = json(namespace, &["statefulset", &name]).await?["metadata"]["generation"].take();
            anyhow::Ok((generation, pod_uids(namespace).await?))
        };
        let before = state().await?;

        run(helm, &["upgrade", release, CHART, "-n", namespace, "--reset-then-reuse-values", "--wait"], "")
            .await?;
        ensure!(state().await? == before, "the upgrade has changed {name}");
        run(helm, &["rollback", release, "-n", namespace, "--wait"], "").await?;
        ensure!(state().await? == before, "the rollback has changed {name}");

        // Helm copies the claims from the cluster. Argo CD applies those of the chart, which must count as the same.
        let template =
            ["template", release, CHART, "-n", namespace, &values, "-s=templates/statefulset.yaml"];
        let apply =
            ["-n", namespace, "apply", "--server-side", "--force-conflicts", "--dry-run=server", "-f=-"];
        run("kubectl", &apply, &run(helm, &template, "").await?).await?;
        run(helm, &["uninstall", release, "-n", namespace, "--wait", "--cascade=foreground"], "").await?;
    }
    Ok(())
}

/// Returns a directory with the charts of a commit.
async fn charts_of(commit: &str) -> anyhow::Result<TempDir> {
    let folder = TempDir::create()?;
    let (root, to) = (env!("CARGO_MANIFEST_DIR"), folder.path());
    let extract = format!("set -o pipefail; git -C {root:?} archive {commit}:charts | tar -x -C {to:?}");
    run("bash", &["-c", &extract], "").await?;
    Ok(folder)
}

async fn pod_uids(namespace: &str) -> anyhow::Result<String> {
    kubectl(namespace, &["get", "pods", "-o=jsonpath={.items[*].metadata.uid}"]).await
}
