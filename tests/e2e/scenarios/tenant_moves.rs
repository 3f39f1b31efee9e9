//! A tenant whose ensemble is recreated, and then restored under another name.
//!
//! Invariants:
//! * the tenant's first password works throughout, at the first attempt.
//!
//! See also: the rest of a tenant's life (`tenants`).

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use zookeeper_client::{Acls, Client, CreateMode, SaslOptions};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT};
use crate::support::cluster::{apply, client_address, ensemble, json, kubectl, settled, until, wait};
use crate::support::report::Report;

const TENANT: &str = "coordinationtenant/app";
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
    result.context(kubectl(namespace, &["get", TENANT, "-o", "jsonpath={.status}"]).await.unwrap_or_default())
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let spec = |namespaces: &str| {
        let backup = "backup: {schedule: '@yearly', to: {volume: {claimName: backups}}}";
        format!(
            "{{replicas: 1, {DEFAULT_STORAGE}, {backup}, tenants: {{enabled: true, namespaces: [{namespaces}]}}}}"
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
    Ok(())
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
