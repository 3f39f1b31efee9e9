//! Access to the cluster through `kubectl` and `helm`.
//!
//! In: objects to apply, and conditions to wait for. Out: objects as JSON, or an error with the program's stderr.
//!
//! Invariants:
//! * every wait has a timeout, and uses a watch where one exists.
//!
//! See also: what the scenarios expect (`scenarios`), faults that Kubernetes cannot cause (`chaos`).

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::{Instant, interval, sleep};

/// Interval of polling for conditions that no watch reports.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The path of the program that the cluster's images contain.
pub fn tested_program() -> String {
    std::env::var("QUORATE_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_quorate").to_owned())
}

/// Runs a program with `input` as its stdin, and returns its stdout.
pub async fn run(program: &str, arguments: &[&str], input: &str) -> anyhow::Result<String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {program}"))?;
    let mut stdin = child.stdin.take().context("stdin is not a pipe")?;
    stdin.write_all(input.as_bytes()).await?;
    drop(stdin);
    let output = child.wait_with_output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `kubectl` in a namespace.
pub async fn kubectl(namespace: &str, arguments: &[&str]) -> anyhow::Result<String> {
    run("kubectl", &[&["--namespace", namespace], arguments].concat(), "").await
}

/// Runs `tests/e2e/cluster/kube`, which stops, freezes and resumes nodes and parts of the control plane.
pub async fn kube(arguments: &[&str]) -> anyhow::Result<String> {
    run(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/cluster/kube"), arguments, "").await
}

/// Returns once the cluster's network interface is gone.
pub async fn removed() {
    while std::path::Path::new("/sys/class/net/qkube").exists() {
        sleep(POLL_INTERVAL).await;
    }
}

pub async fn apply(namespace: &str, yaml: &str) -> anyhow::Result<()> {
    run("kubectl", &["--namespace", namespace, "apply", "-f", "-"], yaml).await.map(drop)
}

/// Creates or replaces the ensemble `main`. `spec` is YAML in flow style.
pub async fn ensemble(namespace: &str, spec: &str) -> anyhow::Result<()> {
    let head = "apiVersion: quorate.dev/v1alpha1\nkind: CoordinationEnsemble\nmetadata: {name: main}\n";
    apply(namespace, &format!("{head}spec: {spec}\n")).await
}

/// Merges fields into the spec of the ensemble `main`.
pub async fn patch(namespace: &str, spec: &str) -> anyhow::Result<()> {
    let patch = format!("{{\"spec\": {spec}}}");
    kubectl(namespace, &["patch", "ens/main", "--type=merge", "-p", &patch]).await.map(drop)
}

/// Returns the output of `kubectl get` as JSON.
pub async fn json(namespace: &str, object: &[&str]) -> anyhow::Result<Value> {
    let text = kubectl(namespace, &[&["get"], object, &["-o", "json"]].concat()).await?;
    Ok(serde_json::from_str(&text)?)
}

/// Returns the cluster IP of a Service.
pub async fn service_ip(namespace: &str, name: &str) -> anyhow::Result<String> {
    let service = json(namespace, &["service", name]).await?;
    let ip =
        service["spec"]["clusterIP"].as_str().with_context(|| format!("the Service {name} has no IP"))?;
    Ok(ip.to_owned())
}

/// Returns the address of the client port of a Service.
pub async fn client_address(namespace: &str, service: &str) -> anyhow::Result<String> {
    Ok(format!("{}:2181", service_ip(namespace, service).await?))
}

/// Waits until `object` meets `condition` in the syntax of `kubectl wait` (`condition=Ready`, `jsonpath=…`, `delete`).
/// Returns how long that took. The error lists the pods and the ensemble's conditions.
pub async fn wait(
    namespace: &str,
    object: &str,
    condition: &str,
    limit: Duration,
) -> anyhow::Result<Duration> {
    let started = Instant::now();
    let (condition, limit) = (format!("--for={condition}"), format!("--timeout={}s", limit.as_secs()));
    let waited = kubectl(namespace, &["wait", object, &condition, &limit]).await;
    if let Err(error) = waited {
        let status = kubectl(namespace, &["get", "ens,pods", "-o", "wide"]).await.unwrap_or_default();
        let conditions =
            json(namespace, &["ens/main"]).await.map(|main| conditions(&main)).unwrap_or_default();
        bail!("{error:#}\n{status}{conditions}");
    }
    Ok(started.elapsed())
}

/// Waits until the operator has processed the newest spec, and every member is in sync and ready.
pub async fn settled(namespace: &str, limit: Duration) -> anyhow::Result<Duration> {
    reaches(namespace, &["MembershipInSync", "RolloutComplete", "Ready"], limit).await
}

/// Waits until the operator has processed the newest spec, and then for each of `conditions`, such as `Ready` or `Stalled=False`.
pub async fn reaches(namespace: &str, conditions: &[&str], limit: Duration) -> anyhow::Result<Duration> {
    let started = Instant::now();
    // The conditions below may still be those of the previous spec until the operator has observed the newest.
    let generation = json(namespace, &["ens/main"]).await?["metadata"]["generation"].to_string();
    wait(namespace, "ens/main", &format!("jsonpath={{.status.observedGeneration}}={generation}"), limit)
        .await?;
    for condition in conditions {
        wait(namespace, "ens/main", &format!("condition={condition}"), limit).await?;
    }
    Ok(started.elapsed())
}

/// Polls `probe` until it returns a value, for conditions that `kubectl wait` cannot express. `what` names the condition in the
/// error after a timeout.
pub async fn until<T, F>(what: &str, limit: Duration, mut probe: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<Option<T>>>,
{
    let end = Instant::now() + limit;
    loop {
        if let Some(value) = probe().await? {
            return Ok(value);
        }
        ensure!(Instant::now() < end, "timed out after {limit:?} waiting until {what}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls `probe` for the whole `span`, and fails with its value as soon as it returns one.
pub async fn never<T, F>(span: Duration, mut probe: impl FnMut() -> F) -> anyhow::Result<()>
where
    T: std::fmt::Debug,
    F: Future<Output = anyhow::Result<Option<T>>>,
{
    let end = Instant::now() + span;
    let mut ticks = interval((span / 60).max(POLL_INTERVAL * 10));
    while Instant::now() < end {
        ticks.tick().await;
        if let Some(value) = probe().await? {
            bail!("{value:?}");
        }
    }
    Ok(())
}

/// Returns the pods of the ensemble `main`, sorted by name.
pub async fn pods(namespace: &str) -> anyhow::Result<Vec<Value>> {
    let list = json(namespace, &["pods", "-l", "quorate.dev/ensemble=main"]).await?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// Returns every object of the namespace with its resourceVersion, which changes at every write, and also the operator's events.
/// For the ensemble itself it is the generation, which a write to the status does not change.
pub async fn versions(namespace: &str) -> anyhow::Result<Vec<String>> {
    let kinds = "ens,statefulsets,services,configmaps,secrets,serviceaccounts,poddisruptionbudgets,\
                 persistentvolumeclaims,pods,events";
    let list = json(namespace, &[kinds]).await?;
    let is_relevant = |object: &&Value| {
        object["kind"] != "Event" || object["reportingComponent"] == quorate_operator::apply::MANAGER
    };
    let text = |object: &Value| {
        let meta = &object["metadata"];
        let field = if object["kind"] == "CoordinationEnsemble" { "generation" } else { "resourceVersion" };
        format!("{} {} {}", object["kind"], meta["name"], meta[field])
    };
    Ok(list["items"].as_array().into_iter().flatten().filter(is_relevant).map(text).collect())
}

/// Returns the status and the reason of a condition of the ensemble `main`.
pub async fn condition(namespace: &str, kind: &str) -> anyhow::Result<(String, String)> {
    let main = json(namespace, &["ens/main"]).await?;
    let all = main["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let found = all
        .iter()
        .find(|condition| condition["type"] == kind)
        .with_context(|| format!("the status has no condition {kind}"))?;
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    Ok((text("status"), text("reason")))
}

/// Waits until a condition of the ensemble `main` has `status`, and its reason and message contain all of `parts`.
pub async fn reports(
    namespace: &str,
    kind: &str,
    status: &str,
    parts: &[&str],
    limit: Duration,
) -> anyhow::Result<()> {
    let start = format!("{kind:?} {status:?} ");
    let is_match = |line: &str| line.starts_with(&start) && parts.iter().all(|part| line.contains(part));
    let read = async || anyhow::Ok(conditions(&json(namespace, &["ens/main"]).await?));

    let what = format!("{kind} is {status} with {parts:?}");
    let waited =
        until(&what, limit, || async { Ok(read().await?.lines().any(is_match).then_some(())) }).await;
    if let Err(error) = waited {
        bail!("{error:#}\n{}", read().await?);
    }
    Ok(())
}

/// Deletes a pod of a StatefulSet, and waits until its replacement is ready.
pub async fn restart_pod(namespace: &str, name: &str, limit: Duration) -> anyhow::Result<()> {
    let pod = format!("pod/{name}");
    kubectl(namespace, &["delete", &pod]).await?;
    wait(namespace, &pod, "create", limit).await?;
    let ready = wait(namespace, &pod, "condition=Ready", limit).await;
    ready.map(drop).with_context(|| format!("{name} cannot restart"))
}

fn conditions(main: &Value) -> String {
    let all = main["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let line = |condition: &Value| {
        format!(
            "{} {} {} {}\n",
            condition["type"], condition["status"], condition["reason"], condition["message"]
        )
    };
    all.iter().map(line).collect()
}

pub async fn create_namespace(name: &str) -> anyhow::Result<()> {
    run("kubectl", &["create", "namespace", name], "").await.map(drop)
}

/// Deletes a namespace, and waits until it and its objects are gone.
pub async fn delete_namespace(name: &str, limit: Duration) -> anyhow::Result<Duration> {
    let started = Instant::now();
    let limit = format!("--timeout={}s", limit.as_secs());
    run("kubectl", &["delete", "namespace", name, &limit], "").await?;
    Ok(started.elapsed())
}
