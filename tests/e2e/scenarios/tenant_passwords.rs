//! The rotation of a tenant's password, while mounted Secrets lag as in a real cluster.
//!
//! Invariants:
//! * the kubelets have their default sync period during the scenario, and the test cluster's afterwards;
//! * the annotations are those of the manual.
//!
//! See also: the application behind the sidecar (`curator/LatchHolder.java`), a tenant's life (`tenants`).

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::curator::read_samples;
use crate::scenarios::tenant_curator::add_tenant;
use crate::scenarios::tenants::client_spec;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, STATUS_TIMEOUT};
use crate::support::cluster::{apply, ensemble, json, kube, kubectl, never, settled, until, wait};
use crate::support::report::Report;

const MANUAL: &str = include_str!("../../../docs/reference/tenant-rules.md");
const TENANT: &str = "cten/app";
const SECRET: &str = "app-zookeeper";
/// A copy of the tenant's Secret from before the rotation.
const OLD_SECRET: &str = "old";
const START: &str = "quorate.dev/rotate-password";
const FINISH: &str = "quorate.dev/finish-rotation";

pub async fn rotation(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensure!(MANUAL.contains(START) && MANUAL.contains(FINISH), "the manual has other annotations");
    // The kubelet takes its default for a period of 0.
    set_sync_period("0s", "1m0s").await?;
    let outcome = play(namespace, report).await;
    if outcome.is_err() {
        for command in ["get cten -o yaml", "logs holder -c quorate-sidecar", "logs direct"] {
            let output = kubectl(namespace, &Vec::from_iter(command.split(' '))).await;
            report.log(format!("{command}:\n{}", output.unwrap_or_else(|error| error.to_string())));
        }
    }
    outcome.and(set_sync_period("10s", "10s").await)
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let secured = "tls: {client: Required}, auth: {clientSasl: Required}, tenants: {enabled: true}";
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {secured}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    add_tenant(namespace, namespace).await?;
    let old = json(namespace, &["secret", SECRET]).await?["data"].take();
    let copy = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": OLD_SECRET}, "data": old});
    apply(namespace, &copy.to_string()).await?;
    start_holder(namespace).await?;
    start_direct_client(namespace).await?;

    annotate(namespace, START, "2027-01").await?;
    let time = wait_for_status(namespace, "rotation.request", "2027-01").await?;
    report.log(format!("the Secret has the next password after {time:.0} s"));
    ensure!(can_log_in(namespace, "old-meanwhile", OLD_SECRET).await?, "the old password fails too early");

    // The finish is requested while the sidecar's mount may still have the old password.
    let id = json(namespace, &[TENANT]).await?["status"]["rotation"]["id"].take();
    annotate(namespace, FINISH, id.as_str().context("the status has no id")?).await?;
    let time = wait_for_status(namespace, "rotation.oldPasswordConnections", "1").await?;
    report.log(format!("only the direct client has the old password after another {time:.0} s"));
    keeps_reason(namespace, "FinishHeldBack").await?;

    kubectl(namespace, &["delete", "pod/direct"]).await?;
    start_direct_client(namespace).await?;
    let time = wait(namespace, TENANT, "condition=Rotating=False", CHANGE_TIMEOUT).await?;
    report.log(format!("the rotation is finished {:.0} s after that client's restart", time.as_secs_f64()));
    ensure!(!can_log_in(namespace, "old-afterwards", OLD_SECRET).await?, "the old password still works");
    ensure!(can_log_in(namespace, "new-afterwards", SECRET).await?, "the new password fails");

    // Both annotations are still there, as in a manifest from Git.
    keeps_reason(namespace, "Finished").await?;
    check_holder(namespace, report).await
}

/// Restarts the kubelets with a sync period, and waits until they report `effective`.
async fn set_sync_period(period: &str, effective: &str) -> anyhow::Result<()> {
    kube(&["sync-period", period]).await?;
    let nodes = kubectl("default", &["get", "nodes", "-o", "name"]).await?;
    for node in nodes.lines().map(|line| line.trim_start_matches("node/")) {
        let path = format!("/api/v1/nodes/{node}/proxy/configz");
        until(&format!("{node} syncs every {effective}"), READY_TIMEOUT, || async {
            let text = kubectl("default", &["get", "--raw", &path]).await.unwrap_or_default();
            let config: Value = serde_json::from_str(&text).unwrap_or_default();
            Ok((config["kubeletconfig"]["syncFrequency"] == effective).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn annotate(namespace: &str, name: &str, value: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["annotate", "--overwrite", TENANT, &format!("{name}={value}")]).await.map(drop)
}

/// Waits until a field of the tenant's status has a value, and returns the seconds that it took.
async fn wait_for_status(namespace: &str, field: &str, value: &str) -> anyhow::Result<f64> {
    let condition = format!("jsonpath={{.status.{field}}}={value}");
    Ok(wait(namespace, TENANT, &condition, CHANGE_TIMEOUT).await?.as_secs_f64())
}

/// Checks that the condition `Rotating` keeps a reason through at least one regular reconcile.
async fn keeps_reason(namespace: &str, reason: &str) -> anyhow::Result<()> {
    let query = r#"jsonpath={.status.conditions[?(@.type=="Rotating")].reason}"#;
    let other = || async {
        Ok(Some(kubectl(namespace, &["get", TENANT, "-o", query]).await?).filter(|found| found != reason))
    };
    never(STATUS_TIMEOUT, other).await.with_context(|| format!("the reason does not stay {reason}"))
}

/// Starts the application behind a sidecar, and waits until it writes.
async fn start_holder(namespace: &str) -> anyhow::Result<()> {
    let container = json!({"name": "holder", "image": "curator:e2e", "imagePullPolicy": "Never"});
    let metadata = json!({"name": "holder", "labels": {"quorate.dev/inject-tenant": "app"}});
    start_pod(namespace, metadata, json!({"containers": [container]})).await?;
    wait(namespace, "pod/holder", "condition=Ready", CHANGE_TIMEOUT).await?;
    until("the application writes", CHANGE_TIMEOUT, || async { Ok(read_samples(namespace).await?.pop()) })
        .await
        .map(drop)
}

/// Checks that the application behind the sidecar has noticed nothing since its start.
async fn check_holder(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let earlier = read_samples(namespace).await?.len();
    let samples = until("the application still reports", READY_TIMEOUT, || async {
        Ok(Some(read_samples(namespace).await?).filter(|samples| samples.len() > earlier))
    })
    .await?;

    let is_disturbed = |it: &&Value| {
        it["errors"] != 0
            || it["suspensions"] != 0
            || it["hasLatch"] != true
            || it["session"] != samples[0]["session"]
    };
    let disturbed = Vec::from_iter(samples.iter().filter(is_disturbed));
    ensure!(disturbed.is_empty(), "the application was disturbed: {disturbed:?}");

    let numbers = |field: &'static str| samples.iter().filter_map(move |it| it[field].as_u64());
    let (writes, longest_ms) = (numbers("writes").sum::<u64>(), numbers("longestMs").max().unwrap_or(0));
    report.log(format!("behind the sidecar: {writes} writes, the longest in {longest_ms} ms, no error"));
    Ok(())
}

/// Starts a client that reads its password only once, and waits until it is connected.
async fn start_direct_client(namespace: &str) -> anyhow::Result<()> {
    start_client(namespace, "direct", SECRET, &["watch", "--json", "/latch"]).await?;
    wait(namespace, "pod/direct", "condition=Ready", READY_TIMEOUT).await?;
    until("the direct client has read", READY_TIMEOUT, || async {
        Ok(kubectl(namespace, &["logs", "direct"]).await?.contains('{').then_some(()))
    })
    .await
}

/// Returns whether a new pod can read with the password in `secret`.
async fn can_log_in(namespace: &str, pod: &str, secret: &str) -> anyhow::Result<bool> {
    start_client(namespace, pod, secret, &["ls", "/"]).await?;
    let code = until(&format!("the pod {pod} has ended"), READY_TIMEOUT, || async {
        let pod = json(namespace, &["pod", pod]).await?;
        Ok(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64())
    })
    .await?;
    Ok(code == 0)
}

/// Starts a pod that runs a command of `quorate` with the login in `secret`.
async fn start_client(namespace: &str, pod: &str, secret: &str, arguments: &[&str]) -> anyhow::Result<()> {
    start_pod(namespace, json!({"name": pod}), client_spec(secret, arguments)).await
}

async fn start_pod(namespace: &str, metadata: Value, mut spec: Value) -> anyhow::Result<()> {
    (spec["restartPolicy"], spec["terminationGracePeriodSeconds"]) = (json!("Never"), json!(5));
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    apply(namespace, &pod.to_string()).await
}
