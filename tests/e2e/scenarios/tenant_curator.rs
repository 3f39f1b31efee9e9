//! The scenario of a Java application with Curator's defaults as a tenant, on the TLS port.
//!
//! Invariants:
//! * the application's pod has nothing but the tenant's Secret and the JVM options of the manual;
//! * Curator's ensemble tracker is on, so it replaces its connect string by any addresses that the membership shows.
//!
//! See also: the application (`curator/LatchHolder.java`), the same behind a sidecar (`curator`).

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use serde_json::{Value, json};

use crate::scenarios::curator::read_samples;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{
    apply, create_namespace, delete_namespace, ensemble, json, kubectl, patch, pods, settled, until, wait,
};
use crate::support::report::Report;

const MANUAL: &str = include_str!("../../../docs/develop/connecting.md");
const SECRET: &str = "app-zookeeper";
/// The application works once this many samples in a row, of a second each, have writes, no error, and the latch.
const WORKING_SAMPLES: usize = 3;

/// The application keeps its session through two rollouts, with `tls.client: Required` and with `Both`.
pub async fn two_rollouts(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let other = format!("{namespace}-both");
    create_namespace(&other).await?;

    let outcomes = tokio::join!(play(namespace, "Required", report), play(&other, "Both", report));
    let mut failures = Vec::new();
    for (namespace, outcome) in [(namespace, outcomes.0), (&other, outcomes.1)] {
        let Err(error) = outcome else { continue };
        let log = kubectl(namespace, &["logs", "holder", "--tail=40"]).await;
        report.log(format!("log in {namespace}:\n{}", log.unwrap_or_else(|error| error.to_string())));
        failures.push(format!("{namespace}: {error:#}"));
    }
    if !failures.is_empty() {
        bail!(failures.join("\n"));
    }
    delete_namespace(&other, CHANGE_TIMEOUT).await.map(drop)
}

async fn play(namespace: &str, tls: &str, report: &Report) -> anyhow::Result<()> {
    let secured =
        format!("tls: {{client: {tls}}}, auth: {{clientSasl: Required}}, tenants: {{enabled: true}}");
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {secured}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let connect_string = add_tenant(namespace, namespace).await?;
    start_application(namespace).await?;
    let mut last = wait_until_working(namespace).await.context("before the rollouts")?;
    let session = last["session"].clone();

    // A client that has taken wrong addresses may still use its old ones for one more connection.
    for change in [r#"{"image": {"tag": "next"}}"#, r#"{"rollout": {"restartAt": "now"}}"#] {
        roll_out(namespace, change).await?;
        last =
            wait_until_working(namespace).await.with_context(|| format!("after the rollout of {change}"))?;
        ensure!(
            last["session"] == session,
            "the rollout of {change} has ended the session {session}: {last}"
        );
        report.log(format!("{tls}: the application works after the rollout of {change}: {last}"));
    }
    ensure!(last["connectString"] == connect_string, "the application has left {connect_string}: {last}");
    Ok(())
}

/// Adds the tenant `app` of the ensemble in `ensemble_namespace`, and returns its connect string for TLS.
pub async fn add_tenant(namespace: &str, ensemble_namespace: &str) -> anyhow::Result<String> {
    wait(namespace, "crd/coordinationtenants.quorate.dev", "condition=Established", READY_TIMEOUT).await?;
    let tenant = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {"name": "app"},
        "spec": {"ensemble": {"name": "main", "namespace": ensemble_namespace}, "quota": {"nodes": 100_000, "bytes": "256Mi"}},
    });
    apply(namespace, &tenant.to_string()).await?;
    wait(namespace, "coordinationtenant/app", "condition=Ready", CHANGE_TIMEOUT).await?;

    let secret = json(namespace, &["secret", SECRET]).await?;
    let encoded =
        secret["data"]["secureConnectString"].as_str().context("the Secret has no address for TLS")?;
    Ok(String::from_utf8(base64::prelude::BASE64_STANDARD.decode(encoded)?)?)
}

async fn start_application(namespace: &str) -> anyhow::Result<()> {
    let address = json!({"secretKeyRef": {"name": SECRET, "key": "secureConnectString"}});
    let container = json!({
        "name": "holder", "image": "curator:e2e", "imagePullPolicy": "Never",
        "env": [
            {"name": "ZOOKEEPER_CONNECT", "valueFrom": address},
            {"name": "JAVA_TOOL_OPTIONS", "value": printed_jvm_options()?},
        ],
        "volumeMounts": [{"name": "zookeeper", "mountPath": "/zookeeper"}],
    });
    let volume = json!({"name": "zookeeper", "secret": {"secretName": SECRET}});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "holder"},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 5, "containers": [container], "volumes": [volume]},
    });
    apply(namespace, &pod.to_string()).await?;
    wait(namespace, "pod/holder", "condition=Ready", CHANGE_TIMEOUT).await.map(drop)
}

/// Returns the options for the login and for TLS that the manual prints, with the Secret in place of the bundle.
fn printed_jvm_options() -> anyhow::Result<String> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with("Java\n"));
    let words = section.context("the manual lacks the section with the JVM options")?.split_whitespace();
    Ok(Vec::from_iter(words.filter(|word| word.starts_with("-D")))
        .join(" ")
        .replace("=bundle/", "=/zookeeper/"))
}

/// Changes the spec, and checks that this replaces every member's pod.
async fn roll_out(namespace: &str, change: &str) -> anyhow::Result<()> {
    let before = pods(namespace).await?;
    patch(namespace, change).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;

    let is_old = |pod: &Value| before.iter().any(|old| old["metadata"]["uid"] == pod["metadata"]["uid"]);
    ensure!(!pods(namespace).await?.iter().any(is_old), "the rollout of {change} has left out a member");
    Ok(())
}

/// Waits until the application works, judged only by samples from now on. Returns the last one.
async fn wait_until_working(namespace: &str) -> anyhow::Result<Value> {
    let earlier = read_samples(namespace).await?.len();
    let works = |sample: &Value| sample["writes"] != 0 && sample["errors"] == 0 && sample["hasLatch"] == true;
    until("the application writes and holds its latch", READY_TIMEOUT, || async {
        let samples = read_samples(namespace).await?;
        let working = samples.iter().skip(earlier).rev().take_while(|sample| works(sample)).count();
        Ok(samples.last().filter(|_| working >= WORKING_SAMPLES).cloned())
    })
    .await
}
