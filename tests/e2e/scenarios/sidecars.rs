//! Scenarios of sidecars in the pods of applications.
//!
//! Invariants:
//! * sidecars never change the membership.
//!
//! See also: sidecars without Kubernetes (`it`), members in the pods of an application (`application`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use zookeeper_client::{Acls, CreateMode};

use crate::scenarios::apache::srvr;
use crate::scenarios::chaos::kill_command;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, connect};
use crate::support::cluster::{apply, condition, ensemble, json, kubectl, never, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// Returns a pod template with sidecar injection, whose only container runs `quorate shell` with `command`.
pub fn shell_pod_template(name: &str, command: &[&str], restarts: &str) -> Value {
    let args: Vec<&str> =
        ["shell", "-server", "$(ZOOKEEPER_CONNECT)"].iter().chain(command).copied().collect();
    let security = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true,
        "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
    });
    // Without a command, the shell reads its stdin, which stays open, and so keeps its session.
    let container = json!({
        "name": name, "image": "quorate:dev", "args": args, "securityContext": security, "stdin": true,
    });
    json!({
        "metadata": {"labels": {"quorate.dev/inject": "main", "app": name}},
        "spec": {"restartPolicy": restarts, "terminationGracePeriodSeconds": 5, "containers": [container]},
    })
}

/// Sidecars serve a Job and a Deployment, and end with them. A pod that uses the sidecar's port is rejected.
pub async fn injected(namespace: &str, report: &Report) -> anyhow::Result<()> {
    kubectl(namespace, &["label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted"])
        .await?;
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = json(namespace, &["ens/main"]).await?["status"]["members"].as_array().map(Vec::len);

    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "writer"},
        "spec": {"backoffLimit": 0, "template": shell_pod_template("writer", &["create", "/from-a-job", "hello"], "Never")},
    });
    let started = Instant::now();
    apply(namespace, &job.to_string()).await?;
    wait(namespace, "job/writer", "condition=Complete", CHANGE_TIMEOUT)
        .await
        .context("the Job did not complete")?;
    report.log(format!("a Job with a sidecar took {:.0} s", started.elapsed().as_secs_f64()));
    let (data, _) = connect(&address(namespace).await?).await?.get_data("/from-a-job").await?;
    ensure!(data == b"hello", "the Job wrote {data:?}");

    let reader = shell_pod_template("reader", &[], "Always");
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "reader"},
        "spec": {"replicas": 10, "selector": {"matchLabels": {"app": "reader"}}, "template": reader},
    });
    apply(namespace, &deployment.to_string()).await?;
    let started = Instant::now();
    wait(namespace, "deployment/reader", "jsonpath={.status.readyReplicas}=10", CHANGE_TIMEOUT).await?;
    report.log(format!("10 pods with sidecars were ready in {:.0} s", started.elapsed().as_secs_f64()));
    wait(namespace, "ens/main", "jsonpath={.status.sidecars.count}=10", CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["scale", "deployment/reader", "--replicas=0"]).await?;
    until("the pods are gone", CHANGE_TIMEOUT, || async {
        let pods = kubectl(namespace, &["get", "pods", "-l", "app=reader", "-o", "name"]).await?;
        Ok(pods.trim().is_empty().then_some(()))
    })
    .await?;
    let after = json(namespace, &["ens/main"]).await?["status"]["members"].as_array().map(Vec::len);
    ensure!(after == before, "the number of members changed from {before:?} to {after:?}");

    let mut taken = shell_pod_template("taken", &["ls", "/"], "Never");
    taken["spec"]["containers"][0]["ports"] = json!([{"containerPort": 2181}]);
    taken["metadata"]["name"] = json!("taken");
    (taken["apiVersion"], taken["kind"]) = (json!("v1"), json!("Pod"));
    let error =
        apply(namespace, &taken.to_string()).await.expect_err("the pod uses the sidecar's port").to_string();
    ensure!(error.contains("quorate.dev/inject-port"), "the error does not name the annotation: {error}");
    ensure!(condition(namespace, "Ready").await?.0 == "True", "the ensemble is not ready");
    report.check_clients(Disruption::None, &checker.end().await?)
}

/// A killed sidecar restarts without its application. A hibernated ensemble delays the start of pods with sidecars by a minute
/// only.
pub async fn faults(namespace: &str, report: &Report) -> anyhow::Result<()> {
    // The default memory limit for containers without one, including sidecars.
    let limits =
        json!([{"type": "Container", "default": {"memory": "96Mi"}, "defaultRequest": {"memory": "32Mi"}}]);
    let limits = json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"}, "spec": {"limits": limits},
    });
    apply(namespace, &limits.to_string()).await?;
    ensemble(
        namespace,
        &format!("{{replicas: 3, resources: {{limits: {{memory: 1Gi}}}}, {DEFAULT_STORAGE}}}"),
    )
    .await?;
    settled(namespace, READY_TIMEOUT).await?;
    let reader = shell_pod_template("reader", &[], "Always");
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "reader"},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "reader"}}, "template": reader},
    });
    apply(namespace, &deployment.to_string()).await?;
    wait(namespace, "deployment/reader", "jsonpath={.status.readyReplicas}=1", CHANGE_TIMEOUT).await?;
    let pod = || async {
        let pods = json(namespace, &["pods", "-l", "app=reader"]).await?;
        Ok::<_, anyhow::Error>(pods["items"][0].clone())
    };
    let name = pod().await?["metadata"]["name"].as_str().context("the Deployment has no pod")?.to_owned();
    // The shell exits if it cannot open its first session.
    until("the application has a session", CHANGE_TIMEOUT, || async {
        let log = kubectl(namespace, &["logs", &name, "-c", "reader"]).await?;
        Ok(log.contains("SyncConnected").then_some(()))
    })
    .await?;
    kill_command(namespace, &name, "sidecar").await?;
    until("the sidecar has restarted", CHANGE_TIMEOUT, || async {
        let status = pod().await?["status"]["initContainerStatuses"][0].clone();
        Ok((status["restartCount"] == 1 && status["started"] == true).then_some(()))
    })
    .await?;
    exceed_memory(namespace, &name).await.context("more data than a sidecar's memory limit")?;
    let application = &pod().await?["status"]["containerStatuses"][0];
    ensure!(application["restartCount"] == 0, "the application was restarted");

    kubectl(namespace, &["scale", "ens/main", "--replicas=0"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.phase}=Hibernated", CHANGE_TIMEOUT).await?;
    // The application is a second sidecar that gets its data from the first: it starts, although the ensemble is unreachable.
    let mut waiting = shell_pod_template("waiting", &[], "Always");
    waiting["spec"]["containers"][0]["args"] = json!([
        "sidecar",
        "--ensemble=$(ZOOKEEPER_CONNECT)",
        "--listen=127.0.0.1:3181",
        "--probe-port=3180",
        "--data=/dev/shm/copy",
    ]);
    (waiting["apiVersion"], waiting["kind"]) = (json!("v1"), json!("Pod"));
    waiting["metadata"]["name"] = json!("waiting");
    let started = Instant::now();
    apply(namespace, &waiting.to_string()).await?;
    wait(namespace, "pod/waiting", "condition=Ready", CHANGE_TIMEOUT)
        .await
        .context("cannot start a pod while the ensemble is hibernated")?;
    report.log(format!(
        "a pod was ready after {:.0} s while the ensemble was hibernated",
        started.elapsed().as_secs_f64()
    ));
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "writer"},
        "spec": {"backoffLimit": 0, "template": shell_pod_template("writer", &["create", "/later", "x"], "Never")},
    });
    apply(namespace, &job.to_string()).await?;
    wait(namespace, "job/writer", "condition=Complete", CHANGE_TIMEOUT).await?;
    Ok(())
}

/// Writes more data than fits into a sidecar's memory limit. The sidecar forwards its clients to the ensemble instead, and is
/// not OOM-killed.
async fn exceed_memory(namespace: &str, pod: &str) -> anyhow::Result<()> {
    let client = connect(&address(namespace).await?).await?;
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let data = vec![b'x'; 900_000];
    for number in 0..150 {
        client.create(&format!("/large-{number}"), &data, &persistent).await?;
    }
    until("the sidecar forwards its clients", CHANGE_TIMEOUT, || async {
        let log = kubectl(namespace, &["logs", pod, "-c", "quorate-sidecar"]).await?;
        Ok(log.contains("only proxying clients for an hour").then_some(()))
    })
    .await?;
    let reads = measure_reads(namespace, pod, "127.0.0.1:2181").await?;
    ensure!(reads.at_members > 100, "the members received only {} packets", reads.at_members);
    for number in 0..150 {
        client.delete(&format!("/large-{number}"), None).await?;
    }
    let status =
        json(namespace, &[&format!("pod/{pod}")]).await?["status"]["initContainerStatuses"][0].clone();
    ensure!(status["restartCount"] == 1, "the sidecar was restarted: {status}");
    Ok(())
}

/// The number of pods with sidecars that start at once.
const SIDECAR_PODS: u32 = 50;

/// Many pods with sidecars start at once. Writes continue, the membership does not change, and reads on loopback reach no
/// member.
pub async fn mass_start(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let service = address(namespace).await?;
    let is_unready = || async {
        let (status, reason) = condition(namespace, "Ready").await?;
        Ok((status != "True").then_some(reason))
    };
    let before = write_rate(&service, never(Duration::from_secs(10), is_unready)).await?;
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "reader"},
        "spec": {
            "replicas": SIDECAR_PODS, "selector": {"matchLabels": {"app": "reader"}}, "template": shell_pod_template("reader", &[], "Always"),
        },
    });
    apply(namespace, &deployment.to_string()).await?;
    let ready = format!("jsonpath={{.status.readyReplicas}}={SIDECAR_PODS}");
    let started = Instant::now();
    let during = write_rate(&service, wait(namespace, "deployment/reader", &ready, ROLLOUT_TIMEOUT)).await?;
    report.log(format!(
        "{SIDECAR_PODS} pods were ready after {:.0} s; {during:.0} writes/s meanwhile, {before:.0} before",
        started.elapsed().as_secs_f64()
    ));
    let pods = json(namespace, &["pods", "-l", "app=reader"]).await?;
    let pod = pods["items"][0]["metadata"]["name"].as_str().context("the Deployment has no pod")?.to_owned();
    let local = measure_reads(namespace, &pod, "127.0.0.1:2181").await?;
    let remote = measure_reads(namespace, &pod, "main-client:2181").await?;
    for (path, reads) in [("on loopback", &local), ("through the Service", &remote)] {
        let Reads { rate, p50_ms, at_members } = reads;
        report
            .log(format!("{rate:.0} reads/s {path}, p50 {p50_ms} ms; members received {at_members} packets"));
    }
    ensure!(local.at_members * 10 < remote.at_members, "reads on loopback reach the members");
    ensure!(local.p50_ms < remote.p50_ms, "reads on loopback are slower than through the Service");
    kubectl(namespace, &["scale", "deployment/reader", "--replicas=0"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.sidecars.count}=0", CHANGE_TIMEOUT).await?;
    let members = json(namespace, &["ens/main"]).await?["status"]["members"].as_array().map(Vec::len);
    ensure!(members == Some(3), "the ensemble has {members:?} members instead of 3");
    Ok(())
}

/// Returns the acknowledged writes per second until the future `meanwhile` ends.
async fn write_rate<T>(service: &str, meanwhile: impl Future<Output = T>) -> anyhow::Result<f64> {
    let checker = Checker::start(service).await?;
    let started = Instant::now();
    meanwhile.await;
    let span = started.elapsed();
    let stats = checker.end().await?;
    ensure!(stats.lost == 0, "{} sessions were lost", stats.lost);
    Ok(stats.writes as f64 / span.as_secs_f64())
}

/// The result of one client that reads without pause.
struct Reads {
    /// Reads per second.
    rate: f64,
    p50_ms: f64,
    /// Packets that the members received during the reads.
    at_members: u64,
}

/// Runs `quorate bench` in a pod of an application, against `server`.
async fn measure_reads(namespace: &str, pod: &str, server: &str) -> anyhow::Result<Reads> {
    let received = async || {
        let mut sum = 0;
        for member in crate::support::cluster::pods(namespace).await? {
            let host = member["status"]["podIP"].as_str().context("a member has no address")?;
            let reply = srvr(host).await?;
            let line = reply.lines().find_map(|line| line.strip_prefix("Received: "));
            sum += line.context("the reply to srvr has no line Received")?.parse::<u64>()?;
        }
        Ok::<u64, anyhow::Error>(sum)
    };
    let before = received().await?;
    // The image has no shell, and the path of the program differs between images.
    let bench =
        ["bench", "--connections", "1", "--pipeline", "1", "--keys", "10", "--json", "--server", server];
    let command = [&["exec", pod, "-c", "reader", "--", "/proc/1/exe"], &bench[..]].concat();
    let output: Value = serde_json::from_str(&kubectl(namespace, &command).await?)?;
    let number = |path: &str| {
        output.pointer(path).and_then(Value::as_f64).with_context(|| format!("no {path} in {output}"))
    };
    Ok(Reads {
        rate: number("/operationsPerSecond")?,
        p50_ms: number("/latencyMs/p50")?,
        at_members: received().await? - before,
    })
}

/// The manual's StatefulSet with a member in each pod, without the operator. A rollout replaces every pod, and loses no write.
pub async fn members_inside(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/manifests/application-with-members.yaml");
    kubectl(namespace, &["apply", "-f", manifest]).await?;
    wait(namespace, "statefulset/shop", "jsonpath={.status.readyReplicas}=3", READY_TIMEOUT).await?;
    let addresses = || async {
        let pods = json(namespace, &["pods"]).await?;
        let pods = pods["items"].as_array().cloned().unwrap_or_default();
        let address = |pod: &Value| Some(format!("{}:2181", pod["status"]["podIP"].as_str()?));
        Ok::<_, anyhow::Error>(pods.iter().filter_map(address).collect::<Vec<_>>().join(","))
    };
    let client = connect(&addresses().await?).await?;
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    for number in 0..100 {
        client.create(&format!("/kept-{number}"), b"data", &persistent).await?;
    }
    let started = Instant::now();
    kubectl(namespace, &["rollout", "restart", "statefulset/shop"]).await?;
    kubectl(namespace, &["rollout", "status", "statefulset/shop", "--timeout=300s"]).await?;
    report.log(format!("the rollout of three pods took {:.0} s", started.elapsed().as_secs_f64()));
    let client = connect(&addresses().await?).await?;
    for number in 0..100 {
        client.get_data(&format!("/kept-{number}")).await.context("cannot read an acknowledged node")?;
    }
    Ok(())
}
