//! The life of a tenant, from its manifest to its deletion.
//!
//! Invariants:
//! * the application's pod has nothing but the tenant's Secret;
//! * a stranger never reads the tenant's data, although its ACL is open.
//!
//! See also: Solr and Kafka as tenants (`tests/system/tenants`).

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use tokio::time::timeout;
use zookeeper_client::{Client, Error, SaslOptions};

use crate::scenarios::losses::kill_leader;
use crate::scenarios::plugin::plugin;
use crate::scenarios::tls::restarts;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::connect;
use crate::support::cluster::{
    apply, create_namespace, delete_namespace, ensemble, json, kubectl, patch, run, settled, until, wait,
};
use crate::support::report::Report;

/// The namespace of the tenant.
const TEAM: &str = "tenants-team";
const TENANT: &str = "coordinationtenant/app";
const SECRET: &str = "app-zookeeper";
/// The application's node `/note`, without its chroot.
const NOTE: &str = "/tenants/tenants-team/app/note";

pub async fn lifecycle(namespace: &str, report: &Report) -> anyhow::Result<()> {
    create_namespace(TEAM).await?;
    if let Err(error) = play(namespace, report).await {
        bail!("{error:#}\n{}", diagnose(namespace).await);
    }
    delete_namespace(TEAM, CHANGE_TIMEOUT).await.map(drop)
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    // The checker of `kill_leader` has no login, so it needs its node before the root is closed.
    plugin(namespace, "shell main create /e2e").await?;
    let tenants =
        json!({"auth": {"closeRoot": true}, "tenants": {"enabled": true, "namespaces": [{"name": TEAM}]}});
    patch(namespace, &tenants.to_string()).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=Isolated", READY_TIMEOUT).await?;
    wait(namespace, "crd/coordinationtenants.quorate.dev", "condition=Established", READY_TIMEOUT).await?;
    report.log("tenants are enabled");

    // The pod has one attempt, since Ready promises that the login works.
    let (address, before) = (address(namespace).await?, restarts(namespace).await?);
    add_tenant(namespace, report).await?;
    run_application("first", "create /note first").await?;
    wait(TEAM, TENANT, "condition=Isolated", READY_TIMEOUT).await?;
    ensure!(restarts(namespace).await? == before, "a member was restarted for the tenant");
    check_trust_store().await?;
    check_stranger(&address, Error::NoAuth).await?;
    report.log("the application has written, and a stranger is refused");

    kill_leader(namespace).await?;
    run_application("second", "set /note after-the-kill").await?;
    check_stranger(&address, Error::NoAuth).await?;
    report.log("the same after a killed leader");

    check_revocation(&address).await?;
    check_stranger(&address, Error::NoAuth).await?;
    report.log("the deletion has revoked the login, and kept the fence");

    add_tenant(namespace, report).await?;
    let output = run_application("third", "get /note").await?;
    ensure!(output.contains("after-the-kill"), "the tenant has not got its data back: {output}");

    kubectl(TEAM, &["patch", TENANT, "--type=merge", "-p", r#"{"spec": {"whenDeleted": "Delete"}}"#]).await?;
    delete_tenant().await?;
    check_stranger(&address, Error::NoNode)
        .await
        .context("`whenDeleted: Delete` has left the data or the fence")
}

async fn add_tenant(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {"name": "app"},
        "spec": {"ensemble": {"name": "main", "namespace": namespace}, "quota": {"nodes": 100_000, "bytes": "256Mi"}},
    });
    apply(TEAM, &manifest.to_string()).await?;
    let time = wait(TEAM, TENANT, "condition=Ready", CHANGE_TIMEOUT).await?;
    report.log(format!("the tenant is Ready after {:.0} s", time.as_secs_f64()));
    Ok(())
}

async fn delete_tenant() -> anyhow::Result<()> {
    kubectl(TEAM, &["delete", TENANT, &format!("--timeout={}s", CHANGE_TIMEOUT.as_secs())]).await?;
    until("the tenant's Secret is deleted", READY_TIMEOUT, || async {
        let found = kubectl(TEAM, &["get", "secret", SECRET, "--ignore-not-found", "-o", "name"]).await?;
        Ok(found.is_empty().then_some(()))
    })
    .await
}

/// Returns the spec of a pod that runs a command of `quorate` with TLS, and with the login in `secret`.
pub fn client_spec(secret: &str, arguments: &[&str]) -> Value {
    let from_secret = |key: &str| json!({"secretKeyRef": {"name": secret, "key": key}});
    let container = json!({
        "name": "app", "image": "quorate:dev", "imagePullPolicy": "Never", "args": arguments,
        "env": [
            {"name": "QUORATE_SERVER", "valueFrom": from_secret("secureConnectString")},
            {"name": "QUORATE_SASL_USER", "valueFrom": from_secret("username")},
            {"name": "QUORATE_SASL_PASSWORD_FILE", "value": "/zookeeper/password"},
            {"name": "QUORATE_TLS_CA", "value": "/zookeeper/ca.crt"},
        ],
        "volumeMounts": [{"name": "zookeeper", "mountPath": "/zookeeper"}],
    });
    let volume = json!({"name": "zookeeper", "secret": {"secretName": secret}});
    json!({"restartPolicy": "Never", "containers": [container], "volumes": [volume]})
}

/// Runs a command of the shell with TLS in a new pod, and returns its output.
async fn run_application(name: &str, command: &str) -> anyhow::Result<String> {
    let spec = client_spec(SECRET, &["shell", "--wait-for-connection", "-e", command]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    apply(TEAM, &pod.to_string()).await?;

    let code = until(&format!("the pod {name} has ended"), READY_TIMEOUT, || async {
        let pod = json(TEAM, &["pod", name]).await?;
        Ok(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64())
    })
    .await?;
    let output = kubectl(TEAM, &["logs", name]).await?;
    ensure!(code == 0, "`{command}` exits with {code}: {output}");
    Ok(output)
}

async fn secret_bytes(key: &str) -> anyhow::Result<Vec<u8>> {
    let secret = json(TEAM, &["secret", SECRET]).await?;
    let value = secret["data"][key].as_str().with_context(|| format!("the Secret has no {key}"))?;
    Ok(base64::prelude::BASE64_STANDARD.decode(value)?)
}

async fn secret_text(key: &str) -> anyhow::Result<String> {
    Ok(String::from_utf8(secret_bytes(key).await?)?)
}

/// Checks that Java trusts the certificate of `ca.crt` through the trust store.
async fn check_trust_store() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, secret_bytes("truststore.p12").await?)?;
    let (path, password) = (file.path().to_string_lossy(), secret_text("truststore.password").await?);
    let list = run("keytool", &["-list", "-rfc", "-keystore", &path, "-storepass", &password], "").await?;

    let compact = |text: &str| text.split_whitespace().collect::<String>();
    let ca = compact(&secret_text("ca.crt").await?);
    ensure!(
        list.contains("trustedCertEntry") && compact(&list).contains(&ca),
        "the trust store lacks the CA: {list}"
    );
    Ok(())
}

async fn check_stranger(address: &str, expected: Error) -> anyhow::Result<()> {
    let found = connect(address).await?.get_data(NOTE).await;
    ensure!(found.as_ref().err() == Some(&expected), "a stranger gets {found:?} instead of {expected:?}");
    Ok(())
}

/// Deletes the tenant, and waits until its connection is closed and its login is refused.
async fn check_revocation(address: &str) -> anyhow::Result<()> {
    let (user, password) = (secret_text("username").await?, secret_text("password").await?);
    let log_in = || async {
        let sasl = SaslOptions::digest_md5(user.clone(), password.clone());
        let client = Client::connector().with_sasl(sasl).connect(address).await?;
        // Everybody may read this node, so only the login can fail.
        client.get_data("/zookeeper").await?;
        anyhow::Ok(client)
    };
    let client = log_in().await.context("cannot log in before the deletion")?;
    client.get_data(NOTE).await.context("cannot read the note below the default path")?;
    let mut states = client.state_watcher();

    delete_tenant().await?;
    timeout(READY_TIMEOUT, states.changed()).await.context("the tenant's connection stays open")?;
    until("the login is refused", READY_TIMEOUT, || async { Ok(log_in().await.err().map(drop)) }).await
}

/// Returns the statuses and the logs that may explain a failure.
async fn diagnose(namespace: &str) -> String {
    let mut text = String::new();
    for (namespace, command) in [
        (TEAM, "get coordinationtenants -o yaml"),
        (TEAM, "get pods,secrets,events"),
        (namespace, "get pods,secrets"),
        (namespace, "get ens/main -o jsonpath={.status.conditions}"),
        (namespace, "logs -l quorate.dev/ensemble=main --prefix --tail=20"),
        ("quorate-system", "logs deployment/quorate-operator --all-pods --tail=40"),
    ] {
        let arguments: Vec<&str> = command.split(' ').collect();
        let output = kubectl(namespace, &arguments).await.unwrap_or_else(|error| format!("{error:#}"));
        text += &format!("--- {namespace}: {command}\n{output}\n");
    }
    text
}
