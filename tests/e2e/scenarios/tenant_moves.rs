//! A tenant whose ensemble is recreated, and then restored under another name.
//!
//! Invariants:
//! * the tenant's first password works throughout, at the first attempt;
//! * the holder of a lock has stopped before its tenant's Secret leads to another ensemble.
//!
//! See also: the rest of a tenant's life (`tenants`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use zookeeper_client::{Acls, Client, CreateMode, SaslOptions};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT};
use crate::support::cluster::{
    apply, client_address, ensemble, json, kubectl, patch, run, settled, until, wait,
};
use crate::support::report::Report;

const TENANT: &str = "coordinationtenant/app";
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);
const OBJECTS: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: quorate.dev/v1alpha1
kind: CoordinationTenant
metadata: {name: app}
spec: {ensemble: {name: main}, quota: {nodes: 2}, whenDeleted: Delete}
";

pub async fn to_restored(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let result = play(namespace, report).await;
    result.context(
        kubectl(namespace, &["get", "cten", "-o", "jsonpath={.items[*].status}"]).await.unwrap_or_default(),
    )
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let spec = |namespaces: &str| {
        let backup = "backup: {schedule: '@yearly', to: {volume: {claimName: backups}}}";
        let config = format!("config: {{maxSessionTimeout: {}}}", SESSION_TIMEOUT.as_millis());
        format!(
            "{{replicas: 1, {DEFAULT_STORAGE}, {backup}, {config}, tenants: {{enabled: true, namespaces: [{namespaces}]}}}}"
        )
    };
    ensemble(namespace, &spec("")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    apply(namespace, OBJECTS).await?;
    let password = until("the tenant has its Secret", READY_TIMEOUT, || async {
        Ok(secret_text(namespace, "password").await.ok())
    })
    .await?;
    let (note, options) =
        (format!("/tenants/{namespace}/app/note"), CreateMode::Persistent.with_acls(Acls::anyone_all()));
    log_in(namespace, "main", &password).await?.create(&note, b"saved", &options).await?;
    let saved: Value = serde_json::from_str(&plugin(namespace, "backup main --json").await?)?;
    // The recreated ensemble takes a newer backup by itself.
    let file = saved["backup"]["file"].as_str().with_context(|| format!("the backup reports {saved}"))?;

    // The new spec also admits another team.
    let logins = json(namespace, &["secret/main-tenant-users"]).await?;
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=90s"]).await?;
    ensemble(namespace, &spec("{name: search}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    wait(namespace, TENANT, "condition=Ready", READY_TIMEOUT).await?;
    ensure!(json(namespace, &["secret/main-tenant-users"]).await? == logins, "the logins were rewritten");
    report.log("the login has survived the ensemble");

    kubectl(
        namespace,
        &["patch", TENANT, "--type=merge", "-p", r#"{"spec": {"ensemble": {"name": "other"}}}"#],
    )
    .await?;
    let is_missing = r#"jsonpath={.status.conditions[?(@.type=="Ready")].reason}=EnsembleNotFound"#;
    wait(namespace, TENANT, is_missing, READY_TIMEOUT).await?;
    log_in(namespace, "main", &password).await?.set_data(&note, b"newer", None).await?;
    apply(namespace, &plugin(namespace, &format!("restore main --to other --file {file}")).await?).await?;
    for condition in ["condition=Ready", "condition=RolloutComplete", "condition=Ready"] {
        wait(namespace, "ens/other", condition, CHANGE_TIMEOUT).await?;
    }
    wait(namespace, TENANT, "condition=Ready", READY_TIMEOUT).await?;
    let address = secret_text(namespace, "connectString").await?;
    ensure!(address.starts_with("other-client."), "the Secret leads to {address}");
    let (data, _) = log_in(namespace, "other", &password).await?.get_data(&note).await?;
    ensure!(data == b"saved", "the restored note is {data:?}");
    wait(namespace, TENANT, "condition=AtQuota", READY_TIMEOUT).await?;
    let usage = json(namespace, &[TENANT]).await?["status"]["usage"].take();
    ensure!(usage["nodes"] == 2 && usage["bytes"] == 5, "the usage is {usage}");
    report.log("the tenant has moved, and is at its quota");

    until("the old ensemble has shut the tenant out", READY_TIMEOUT, || async {
        let list: Value = serde_json::from_str(&plugin(namespace, "tenant list main --json").await?)?;
        Ok((list["tenants"][0]["writers"] == json!([])).then_some(()))
    })
    .await?;
    kubectl(namespace, &["delete", TENANT, "--timeout=90s"]).await?;
    let kept = plugin(namespace, &format!("shell main --super get {note}")).await?;
    ensure!(kept.contains("newer"), "the old ensemble has lost the note: {kept}");

    move_lock_holder(namespace).await?;
    report.log("the lock has had one holder at a time");
    leave_silent_ensemble(namespace).await
}

/// Moves the tenant `job` from `main` to `other` while a pod holds its lock, which the next pod takes there.
async fn move_lock_holder(namespace: &str) -> anyhow::Result<()> {
    let tenant = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {"name": "job"},
        "spec": {"ensemble": {"name": "main"}},
    });
    apply(namespace, &tenant.to_string()).await?;
    wait(namespace, "cten/job", "condition=Ready", READY_TIMEOUT).await?;
    start_holder(namespace, "first").await?;

    let started = Instant::now();
    move_job(namespace, "other").await?;
    wait(namespace, "cten/job", "condition=Ready", CHANGE_TIMEOUT).await?;
    ensure!(started.elapsed() > SESSION_TIMEOUT, "the move has taken only {:?}", started.elapsed());
    let before = heartbeats(namespace, "first").await;

    start_holder(namespace, "second").await?;
    let (first, second) = (heartbeats(namespace, "first").await, heartbeats(namespace, "second").await);
    ensure!(
        first == before && first.last() < second.first(),
        "the lock was held at {first:?} and {second:?}"
    );
    kubectl(namespace, &["delete", "pod/first", "pod/second"]).await.map(drop)
}

/// Moves `job` back from `other`, whose members the operator may not ask, with the command in the tenant's status.
async fn leave_silent_ensemble(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["annotate", "ens/other", "quorate.dev/paused=true"]).await?;
    move_job(namespace, "main").await?;
    let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")]"#;
    wait(namespace, "cten/job", &format!("{ready}.reason}}=MoveBlocked"), READY_TIMEOUT).await?;

    let message = kubectl(namespace, &["get", "cten/job", "-o", &format!("{ready}.message}}")]).await?;
    let command = message.split('`').find_map(|part| part.strip_prefix("kubectl "));
    let command = command.with_context(|| format!("the status has no command: {message}"))?;
    run("kubectl", &command.split(' ').collect::<Vec<_>>(), "").await?;
    wait(namespace, "cten/job", "condition=Ready", READY_TIMEOUT).await?;

    // A hibernated ensemble needs no confirmation.
    kubectl(namespace, &["annotate", "ens/other", "quorate.dev/paused-"]).await?;
    patch(namespace, r#"{"replicas": 0}"#).await?;
    move_job(namespace, "other").await?;
    wait(namespace, "cten/job", "condition=Ready", CHANGE_TIMEOUT).await.map(drop)
}

async fn move_job(namespace: &str, ensemble: &str) -> anyhow::Result<()> {
    let moved = json!({"spec": {"ensemble": {"name": ensemble}}}).to_string();
    kubectl(namespace, &["patch", "cten/job", "--type=merge", "-p", &moved]).await.map(drop)
}

/// Starts a pod with a sidecar that prints the time each second while it holds the lock, and waits until it does.
async fn start_holder(namespace: &str, name: &str) -> anyhow::Result<()> {
    let script = "while :; do /tools/busybox date +%s; /tools/busybox sleep 1; done";
    let mounts = json!([{"name": "tools", "mountPath": "/tools"}]);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"quorate.dev/inject-tenant": "job"}},
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 2, "securityContext": {"runAsUser": 1000},
            "volumes": [{"name": "tools", "emptyDir": {}}],
            "initContainers": [{
                "name": "tools", "image": "quorate-kube/tools:1", "command": ["cp", "/bin/busybox", "/tools/"],
                "volumeMounts": mounts,
            }],
            "containers": [{
                "name": "app", "image": "quorate:dev", "args": ["lock", "/job", "--", "/tools/busybox", "sh", "-c", script],
                "env": [{"name": "QUORATE_SERVER", "value": "$(ZOOKEEPER_CONNECT)"}], "volumeMounts": mounts,
            }],
        },
    });
    apply(namespace, &pod.to_string()).await?;
    until(&format!("{name} holds the lock"), READY_TIMEOUT, || async {
        Ok(heartbeats(namespace, name).await.pop())
    })
    .await
    .map(drop)
}

/// Returns the seconds in which a pod has held the lock.
async fn heartbeats(namespace: &str, name: &str) -> Vec<u64> {
    let log = kubectl(namespace, &["logs", name, "-c", "app"]).await.unwrap_or_default();
    log.lines().filter_map(|line| line.parse().ok()).collect()
}

async fn log_in(namespace: &str, ensemble: &str, password: &str) -> anyhow::Result<Client> {
    let address = client_address(namespace, &format!("{ensemble}-client")).await?;
    let sasl = SaslOptions::digest_md5(format!("{namespace}_app"), password.to_owned());
    let client = Client::connector().with_sasl(sasl).connect(&address).await;
    client.with_context(|| format!("cannot log in to {ensemble}"))
}

async fn secret_text(namespace: &str, key: &str) -> anyhow::Result<String> {
    let secret = json(namespace, &["secret/app-zookeeper"]).await?;
    let value = secret["data"][key].as_str().with_context(|| format!("the Secret has no {key}"))?;
    Ok(String::from_utf8(base64::prelude::BASE64_STANDARD.decode(value)?)?)
}
