//! The default NetworkPolicy, on a cluster that enforces it.
//!
//! Invariants:
//! * policies are enforced only during this scenario, since the others connect from this machine.
//!
//! See also: the table of callers in the operator's unit tests (`status::tests::reach`).

use anyhow::{Context as _, bail, ensure};
use serde_json::json;

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, STATUS_TIMEOUT};
use crate::support::cluster::{
    apply, create_namespace, delete_namespace, ensemble, json, kube, kubectl, patch, pods, reports, run,
    settled, until, wait,
};
use crate::support::report::Report;

const TEAM: &str = "policy-team";
const STRANGERS: &str = "policy-strangers";
const OPERATOR_NAMESPACE: &str = "quorate-system";
const BACKUPS: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backups},
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";

pub async fn enforced(namespace: &str, report: &Report) -> anyhow::Result<()> {
    kube(&["enforce", "on"]).await?;
    let played = play(namespace, report).await;
    kube(&["enforce", "off"]).await?;
    set_host_network(false).await?;

    if let Err(error) = played {
        let objects = kubectl(namespace, &["get", "pods,jobs", "-o", "wide"]).await?;
        bail!("{error:#}\n{objects}{}", json(namespace, &["networkpolicies"]).await?["items"][0]["spec"]);
    }
    delete_namespace(TEAM, CHANGE_TIMEOUT).await?;
    delete_namespace(STRANGERS, CHANGE_TIMEOUT).await.map(drop)
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    create_namespace(TEAM).await?;
    create_namespace(STRANGERS).await?;
    apply(namespace, BACKUPS).await?;
    let spec = json!({
        "replicas": 3,
        "storage": {"data": {"size": "1Gi"}},
        "tenants": {"enabled": true, "namespaces": [{"name": TEAM}]},
        "backup": {"schedule": "@daily", "to": {"volume": {"claimName": "backups"}}},
    });
    ensemble(namespace, &spec.to_string()).await?;
    for home in [namespace, TEAM, STRANGERS] {
        start_pod(home, "probe", "--image=quorate-kube/tools:1 --command -- sleep 3600").await?;
    }
    settled(namespace, READY_TIMEOUT).await?;

    reaches(namespace, namespace, &[2181, 2281, 7000]).await?;
    reaches(namespace, TEAM, &[2181, 2281, 7000]).await?;
    reaches(namespace, STRANGERS, &[7000]).await?;
    reports(namespace, "AnonymousAccess", "True", &[TEAM, "network plugin"], STATUS_TIMEOUT).await?;
    report.log("only the ensemble's namespace and that of its tenants reach the client ports");

    check_backups_and_plugin(namespace).await?;
    let sidecar = "--labels=quorate.dev/inject=main --image=quorate-kube/tools:1 --command -- sleep 3600";
    start_pod(namespace, "application", sidecar).await?;
    until("the sidecar serves", STATUS_TIMEOUT, || async {
        let read =
            kubectl(namespace, &words("exec application -c quorate-sidecar -- quorate get /note")).await;
        Ok(read.ok().filter(|note| note == "kept\n"))
    })
    .await?;
    report.log("backups, the plugin and a sidecar work");

    patch(namespace, r#"{"network": {"external": {"mode": "NodePort"}}}"#).await?;
    reaches(namespace, STRANGERS, &[2281, 7000]).await?;
    patch(namespace, r#"{"network": {"external": null}}"#).await?;

    // A reconfig needs the client port of the leader, and the reports need the admin ports.
    set_host_network(true).await?;
    patch(namespace, r#"{"replicas": 5}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    reaches(namespace, STRANGERS, &[7000, 8080]).await?;
    report.log("an operator with hostNetwork has scaled the ensemble");

    patch(namespace, r#"{"network": {"policy": {"enabled": false}}}"#).await?;
    reaches(namespace, STRANGERS, &[2181, 2281, 2888, 3888, 7000, 8080]).await
}

async fn check_backups_and_plugin(namespace: &str) -> anyhow::Result<()> {
    plugin(namespace, "shell main create /note kept").await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    plugin(namespace, "backup main").await?;
    let failed = kubectl(namespace, &words("get pods --field-selector=status.phase=Failed -o name")).await?;
    ensure!(failed.is_empty(), "a backup needed another attempt: {failed}");

    let proxied = format!("/api/v1/namespaces/{namespace}/pods/main-0:8080/proxy/v1/member");
    let proxied = kubectl(namespace, &["get", "--raw", &proxied, "--request-timeout=5s"]).await;
    ensure!(proxied.is_err(), "the API server reaches the admin port");
    let bundle = plugin(namespace, "report main").await?;
    ensure!(bundle.matches("kind: Member\n").count() == 3, "the report lacks members: {bundle}");
    plugin(namespace, "transfer main").await.map(drop)
}

/// Waits until the pod `probe` in the namespace `home` reaches exactly these ports of the leader, which listens on all.
async fn reaches(namespace: &str, home: &str, expected: &[u16]) -> anyhow::Result<()> {
    let open_ports = async || {
        let leader = json(namespace, &["ens/main"]).await?["status"]["quorum"]["leaderPod"].take();
        let leader = pods(namespace).await?.into_iter().find(|pod| pod["metadata"]["name"] == leader);
        let Some(address) = leader.as_ref().and_then(|pod| pod["status"]["podIP"].as_str()) else {
            return anyhow::Ok(Vec::new());
        };
        let script = format!(
            "for port in 2181 2281 2888 3888 7000 8080; do nc -w 2 {address} $port -e true && echo $port; done; true"
        );
        let open = kubectl(home, &["exec", "probe", "--", "sh", "-c", &script]).await?;
        Ok(open.lines().map(str::parse).collect::<Result<Vec<u16>, _>>()?)
    };

    let what = format!("a pod in {home} reaches only {expected:?}");
    let waited =
        until(&what, STATUS_TIMEOUT, || async { Ok((open_ports().await? == expected).then_some(())) }).await;
    if let Err(error) = waited {
        bail!("{error:#}; it reaches {:?}", open_ports().await?);
    }
    Ok(())
}

async fn start_pod(namespace: &str, name: &str, arguments: &str) -> anyhow::Result<()> {
    wait(namespace, "serviceaccount/default", "create", READY_TIMEOUT).await?;
    let quick = r#"--overrides={"spec":{"terminationGracePeriodSeconds":1}}"#;
    kubectl(namespace, &words(&format!("run {name} {quick} {arguments}"))).await?;
    wait(namespace, &format!("pod/{name}"), "condition=Ready", READY_TIMEOUT).await.map(drop)
}

/// Upgrades the chart, and waits until only the operator's new pods are left.
async fn set_host_network(has_host_network: bool) -> anyhow::Result<()> {
    let upgrade =
        format!("-n {OPERATOR_NAMESPACE} --reuse-values --set hostNetwork={has_host_network} --wait");
    run("helm", &[&["upgrade", "quorate", crate::CHART], &words(&upgrade)[..]].concat(), "").await?;
    until("the operator's old pods are gone", CHANGE_TIMEOUT, || async {
        let list =
            json(OPERATOR_NAMESPACE, &["pods", "-l", "app.kubernetes.io/name=quorate-operator"]).await?;
        let mut pods = list["items"].as_array().context("no list of pods")?.iter();
        Ok(pods.all(|pod| (pod["spec"]["hostNetwork"] == true) == has_host_network).then_some(()))
    })
    .await
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
