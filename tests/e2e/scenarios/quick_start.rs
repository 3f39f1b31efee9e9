//! The scenario of the manual's quick start.
//!
//! The page runs `quorate` in a pod. The test image names the program after the file `QUORATE_BIN`, which must have that name.
//!
//! See also: the same installation with Prometheus (`monitoring`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;
use tokio::time::sleep;

use crate::scenarios::CHANGE_TIMEOUT;
use crate::scenarios::injection::without_operator;
use crate::support::cluster::{apply, json, kubectl, run, settled, until, wait};
use crate::support::guide::Guide;
use crate::support::report::Report;

const PAGE: &str = "docs/kubernetes/quick-start.md";

/// The only section that is not run: `tests/e2e/run` has loaded an image with the same name.
const LOAD_IMAGE: &str = "Load the image";
const CREATE: &str = "Create an ensemble";
const START_WRITER: &str = "Start an application";
const SEE_WRITES: &str = "See its writes";
const DELETE_LEADER: &str = "Delete the leader's pod";
const CONNECT: &str = "Connect from your machine";
const CLEAN_UP: &str = "Clean up";

/// The time that a reader takes to enter the next command. The writer's pod is Ready just before its node exists.
const READER_PAUSE: Duration = Duration::from_secs(3);

/// The nodes that take no pods, so that the cluster has only `node-1`.
const OTHER_NODES: [&str; 2] = ["node-2", "node-3"];

/// The quick start works as printed on one small node without an operator, and the operator can be upgraded there.
pub async fn as_printed(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let guide = Guide::open(PAGE, namespace).await?;
    let known = [LOAD_IMAGE, CREATE, START_WRITER, SEE_WRITES, DELETE_LEADER, CONNECT, CLEAN_UP];
    let headings = guide.headings();
    ensure!(
        headings.starts_with(&known),
        "{PAGE} begins with other sections than the scenario: {headings:?}"
    );

    without_operator(on_small_node(async {
        guide.follow(CREATE).await?;
        guide.follow(START_WRITER).await?;
        sleep(READER_PAUSE).await;
        let before = wait_for_writes(&guide, 0).await?;

        delete_leader(&guide, namespace).await?;
        let after = wait_for_writes(&guide, before).await?;
        report.log(format!("{before} writes before the leader's pod was deleted, {after} after it rejoined"));

        connect(&guide).await?;
        upgrade_operator().await?;
        clean_up(&guide, namespace).await
    }))
    .await
}

/// Runs `steps` while pods can request one CPU in all: what a control plane leaves of a node with two.
async fn on_small_node(steps: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let cpus =
        kubectl("default", &["get", "node/node-1", "-o", "jsonpath={.status.allocatable.cpu}"]).await?;
    let requests = json!({"cpu": cpus.parse::<u32>()? - 1});
    let container = json!({
        "name": "sleep", "image": "quorate-kube/tools:1", "command": ["sleep", "3600"], "resources": {"requests": requests},
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "control-plane"},
        "spec": {"nodeName": "node-1", "terminationGracePeriodSeconds": 0, "containers": [container]},
    });
    apply("default", &pod.to_string()).await?;
    wait("default", "pod/control-plane", "condition=Ready", CHANGE_TIMEOUT).await?;
    kubectl("default", &[&["cordon"][..], &OTHER_NODES].concat()).await?;

    let outcome = steps.await;
    kubectl("default", &[&["uncordon"][..], &OTHER_NODES].concat()).await?;
    kubectl("default", &["delete", "pod/control-plane"]).await?;
    outcome
}

async fn upgrade_operator() -> anyhow::Result<()> {
    let upgrade = ["upgrade", "quorate", crate::CHART, "--namespace=quorate-system", "--set=image.tag=next"];
    run("helm", &upgrade, "").await?;
    kubectl("quorate-system", &["rollout", "status", "deployment/quorate-operator", "--timeout=2m"])
        .await
        .map(drop)
}

/// Installs the operator, creates the ensemble `main` and connects to it, with the commands of the page.
pub async fn install_and_connect(namespace: &str) -> anyhow::Result<()> {
    let guide = Guide::open(PAGE, namespace).await?;
    guide.follow(CREATE).await?;
    connect(&guide).await
}

async fn connect(guide: &Guide) -> anyhow::Result<()> {
    let output = guide.follow(CONNECT).await?;
    ensure!(output.contains("zookeeper"), "ls printed {output:?}");
    Ok(())
}

/// Waits until the version of the writer's node exceeds both its current value and `earlier`, and returns it.
async fn wait_for_writes(guide: &Guide, earlier: u64) -> anyhow::Result<u64> {
    let start = data_version(guide).await?.max(earlier);
    until("the application writes", CHANGE_TIMEOUT, || async {
        Ok(Some(data_version(guide).await?).filter(|version| *version > start))
    })
    .await
}

async fn data_version(guide: &Guide) -> anyhow::Result<u64> {
    let output = guide.follow(SEE_WRITES).await?;
    let version = output.lines().find_map(|line| line.strip_prefix("dataVersion = ")?.parse().ok());
    version.with_context(|| format!("stat printed {output:?}"))
}

async fn delete_leader(guide: &Guide, namespace: &str) -> anyhow::Result<()> {
    let old = leader_pod(namespace).await?.context("a Ready ensemble has no leader")?;
    guide.follow(DELETE_LEADER).await?;
    until("another member leads", CHANGE_TIMEOUT, || async {
        Ok(leader_pod(namespace).await?.filter(|new| *new != old))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

async fn leader_pod(namespace: &str) -> anyhow::Result<Option<String>> {
    let main = json(namespace, &["ens/main"]).await?;
    Ok(main["status"]["quorum"]["leaderPod"].as_str().filter(|pod| !pod.is_empty()).map(str::to_owned))
}

async fn clean_up(guide: &Guide, namespace: &str) -> anyhow::Result<()> {
    guide.follow(CLEAN_UP).await?;
    let kinds = "ens,statefulsets,pods,services,persistentvolumeclaims,secrets";
    until(&format!("no {kinds} are left"), CHANGE_TIMEOUT, || async {
        Ok(kubectl(namespace, &["get", kinds, "-o", "name"]).await?.is_empty().then_some(()))
    })
    .await
}
