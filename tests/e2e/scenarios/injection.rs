//! Scenarios in which pods are admitted while their ensemble is new, has a bad spec, or has no operator.
//!
//! See also: sidecars and members beside a settled ensemble (`sidecars`, `application`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::application::{IN_SHOP, shop};
use crate::scenarios::sidecars::shell_pod_template;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    apply, condition, ensemble, json, kubectl, never, patch, pods, run, settled, until, wait,
};
use crate::support::report::{Disruption, Report};

/// One manifest has a Deployment, an ensemble that requires TLS, another Deployment and a pod. Every sidecar gets the data and
/// serves metrics. The namespace's default limit is below the members' default request.
pub async fn applied_together(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let limits = "{apiVersion: v1, kind: LimitRange, metadata: {name: small}, \
                  spec: {limits: [{type: Container, default: {memory: 200Mi}}]}}";
    apply(namespace, limits).await?;
    until("pods have a service account", CHANGE_TIMEOUT, || async {
        Ok(json(namespace, &["serviceaccount/default"]).await.ok())
    })
    .await?;

    let main = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "metadata": {"name": "main"},
        "spec": {"replicas": 1, "tls": {"client": "Required"}, "storage": {"data": {"size": "1Gi"}}},
    });
    let items = [deployment("before"), main, pod("bare"), deployment("after")];
    let started = Instant::now();
    apply(namespace, &json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).await?;

    for application in ["before", "bare", "after"] {
        check_sidecar(namespace, application).await.with_context(|| format!("application {application}"))?;
    }
    report.log(format!("all sidecars served after {:.0} s", started.elapsed().as_secs_f64()));
    Ok(())
}

/// Sidecars and backups keep the members' image, that of `release`, while the spec is refused, invalid or stalled.
pub async fn refused_version(namespace: &str, release: &str) -> anyhow::Result<()> {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backups}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    apply(namespace, claim).await?;
    let backup = "backup: {schedule: '@every 24h', to: {volume: {claimName: backups}}}";
    ensemble(namespace, &format!("{{replicas: 3, version: {release}, {DEFAULT_STORAGE}, {backup}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;

    for (name, spec) in [
        ("refused", json!({"version": "0.20.0"})),
        ("invalid", json!({"pod": {"env": [{"name": "POD_NAME", "value": "reserved"}]}})),
        (
            "stalled",
            json!({"version": release, "pod": null, "image": {"tag": "typo", "pullPolicy": "Never"}}),
        ),
    ] {
        patch(namespace, &spec.to_string()).await?;
        let generation = json(namespace, &["ens/main"]).await?["metadata"]["generation"].take();
        let observed = format!("jsonpath={{.status.observedGeneration}}={generation}");
        wait(namespace, "ens/main", &observed, CHANGE_TIMEOUT).await?;
        wait(namespace, "ens/main", "condition=Stalled", CHANGE_TIMEOUT).await?;

        let sidecar = start_pod(namespace, name).await.with_context(|| format!("the spec is {name}"))?;
        ensure!(
            sidecar["image"] == format!("quorate:{release}"),
            "the spec is {name}, and the sidecar is {sidecar}"
        );

        kubectl(namespace, &["create", "job", name, "--from=cronjob/main-backup"]).await?;
        wait(namespace, &format!("job/{name}"), "condition=Complete", CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

/// After `helm uninstall`, a rollout of an application waits for the next operator. If the webhooks are deleted, too, the pods
/// lose their members, and the next operator prints the command that brings them back.
pub async fn uninstalled(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {IN_SHOP}, {DEFAULT_STORAGE}}}")).await?;
    // This application is ready without its member, so that nothing else stops its rollout.
    let mut shop = shop(3, "quorate-kube/pause:1");
    shop["spec"]["template"]["spec"]["containers"] =
        json!([{"name": "shop", "image": "quorate-kube/pause:1"}]);
    apply(namespace, &shop.to_string()).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let restart = || kubectl(namespace, &["rollout", "restart", "statefulset/shop"]);
    let finish = || kubectl(namespace, &["rollout", "status", "statefulset/shop", "--timeout=300s"]);

    without_operator(async {
        restart().await?;
        let missing = || async { Ok(Some(pods(namespace).await?.len()).filter(|members| *members < 3)) };
        never(Duration::from_secs(15), missing).await.context("members that are left")?;
        let events = kubectl(namespace, &["get", "events", "--field-selector=reason=FailedDelete"]).await?;
        ensure!(events.contains("replacement.quorate.dev"), "no event says why the rollout waits: {events}");
        Ok(())
    })
    .await?;
    finish().await?;
    settled(namespace, READY_TIMEOUT).await?;
    let stats = checker.end().await?;

    without_operator(async {
        kubectl(namespace, &["delete", "mutatingwebhookconfiguration", "quorate-sidecars"]).await?;
        restart().await?;
        finish().await.map(drop)
    })
    .await?;
    until("the status names the pods without members", CHANGE_TIMEOUT, || async {
        Ok((condition(namespace, "SpecAccepted").await?.1 == "ApplicationNotFit").then_some(()))
    })
    .await?;
    let command = ["delete", "pod", "-n", namespace, "shop-0", "shop-1", "shop-2"];
    let conditions = json(namespace, &["ens/main"]).await?["status"]["conditions"].to_string();
    ensure!(conditions.contains(&command.join(" ")), "the command is missing: {conditions}");
    run("kubectl", &command, "").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;

    stats.verify(&address(namespace).await?).await?;
    report.check_clients(Disruption::Silence, &stats)
}

/// Starts a pod with a sidecar, and returns the sidecar's container once it serves.
pub async fn start_pod(namespace: &str, name: &str) -> anyhow::Result<Value> {
    apply(namespace, &pod(name).to_string()).await?;
    check_sidecar(namespace, name).await
}

/// Uninstalls the chart for the time of `steps`. Installs it again even after a failure, since later scenarios need it.
pub async fn without_operator(steps: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let uninstall = ["uninstall", "quorate", "--namespace=quorate-system", "--wait", "--cascade=foreground"];
    run("helm", &uninstall, "").await?;
    let outcome = steps.await;
    crate::install().await?;
    outcome
}

/// Writes through the sidecar of an application, and checks by its metrics that it has a copy of the data. Returns its container.
pub async fn check_sidecar(namespace: &str, application: &str) -> anyhow::Result<Value> {
    let selector = format!("app={application}");
    let pod = until("the application runs", CHANGE_TIMEOUT, || async {
        let pod = json(namespace, &["pods", "-l", &selector]).await?["items"][0].clone();
        Ok((pod["status"]["containerStatuses"][0]["ready"] == true).then_some(pod))
    })
    .await?;
    let text = |path: &str| pod.pointer(path).and_then(Value::as_str).with_context(|| format!("no {path}"));

    let exec = ["exec", text("/metadata/name")?, "-c", application, "--", "/proc/1/exe"];
    let create = ["shell", "-server", "127.0.0.1:2181", "create", "-s", "/written"];
    kubectl(namespace, &[&exec[..], &create].concat()).await?;

    let sidecar = &pod["spec"]["initContainers"][0];
    let url = format!("http://{}:{}/metrics", text("/status/podIP")?, sidecar["ports"][0]["containerPort"]);
    until("the sidecar's metrics count its znodes", CHANGE_TIMEOUT, || async {
        let metrics = run("curl", &["-sS", "--noproxy", "*", "--max-time", "20", &url], "").await?;
        let count = metrics.lines().find_map(|line| line.strip_prefix("znode_count ")?.parse::<f64>().ok());
        // An empty tree counts five.
        Ok(count.filter(|count| *count > 5.0))
    })
    .await?;
    Ok(sidecar.clone())
}

fn deployment(name: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": shell_pod_template(name, &[], "Always")},
    })
}

pub fn pod(name: &str) -> Value {
    let mut pod = shell_pod_template(name, &[], "Always");
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    pod["metadata"]["name"] = json!(name);
    pod
}
