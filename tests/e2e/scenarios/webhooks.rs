//! Scenarios of the webhook configuration: its repair by the operator, and which requests depend on the webhook's port.
//!
//! See also: what the webhooks do to pods (`injection`, `application`), their upgrades and rollbacks (`helm`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::STATUS_TIMEOUT;
use crate::support::cluster::{apply, json, kubectl, run, until};
use crate::support::report::Report;

pub const CONFIGURATION: &str = "mutatingwebhookconfiguration/quorate-sidecars";
/// Limit for the time in which the webhooks lack their CA.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// The configuration is replaced by the chart's, as by `helm upgrade --force-replace`, and then deleted and created again.
pub async fn repaired(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let is_complete = || async {
        let is_set = |one: &Value| {
            one["clientConfig"]["caBundle"].is_string() && one["clientConfig"]["service"]["path"].is_string()
        };
        let known = json(namespace, &[CONFIGURATION]).await?;
        Ok(known["webhooks"].as_array().is_some_and(|all| all.iter().all(is_set)).then_some(known))
    };
    let known = until("the webhooks have their CA", STATUS_TIMEOUT, is_complete).await?;

    let metadata = &known["metadata"];
    let mut bare = known.clone();
    bare["metadata"] = json!({"name": metadata["name"], "labels": metadata["labels"], "annotations": metadata["annotations"]});
    for webhook in bare["webhooks"].as_array_mut().into_iter().flatten() {
        let service = &webhook["clientConfig"]["service"];
        webhook["clientConfig"] =
            json!({"service": {"name": service["name"], "namespace": service["namespace"]}});
    }

    for force in ["--force=false", "--force=true"] {
        run("kubectl", &["replace", force, "-f=-"], &bare.to_string()).await?;
        let started = Instant::now();
        until("the CA is back", REPAIR_TIMEOUT, is_complete).await?;
        report.log(format!("replace {force}: the CA is back after {:.1} s", started.elapsed().as_secs_f64()));
    }
    Ok(())
}

/// Only a StatefulSet that loses some of its pods, but not all, makes the API server call the webhook.
pub async fn scale_conditions(namespace: &str) -> anyhow::Result<()> {
    for (name, replicas) in [("three", 3), ("none", 0)] {
        let template = json!({
            "metadata": {"labels": {"app": name}},
            "spec": {"containers": [{"name": "a", "image": "quorate-kube/pause:1"}]},
        });
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
        });
        apply(namespace, &set.to_string()).await?;
    }

    // With this copy of the webhook, each call fails the request, where a blocked port would only delay it.
    let known = json(namespace, &[CONFIGURATION]).await?;
    let mut webhooks = known["webhooks"].as_array().into_iter().flatten();
    let mut copy =
        webhooks.find(|one| one["name"] == "scale.quorate.dev").context("no webhook for scaling")?.clone();
    copy["failurePolicy"] = json!("Fail");
    copy["clientConfig"] = json!({"service": {"name": "missing", "namespace": namespace}});
    copy["namespaceSelector"] = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
    let copy = json!({
        "apiVersion": known["apiVersion"], "kind": known["kind"], "metadata": {"name": namespace}, "webhooks": [copy],
    });
    apply(namespace, &copy.to_string()).await?;

    let outcome = expect_calls(namespace).await;
    kubectl(namespace, &["delete", "mutatingwebhookconfiguration", namespace]).await?;
    outcome
}

async fn expect_calls(namespace: &str) -> anyhow::Result<()> {
    let is_called = async |set: &str, replicas: u32, subresource: &str| {
        let patch = json!({"spec": {"replicas": replicas}}).to_string();
        let subresource = format!("--subresource={subresource}");
        let arguments =
            ["patch", "statefulset", set, &subresource, "--type=merge", "--dry-run=server", "-p", &patch];
        match kubectl(namespace, &arguments).await {
            Ok(_) => Ok(false),
            Err(error) if error.to_string().contains("failed calling webhook") => Ok(true),
            Err(error) => Err(error),
        }
    };
    until("the copy is in effect", STATUS_TIMEOUT, || async {
        Ok(is_called("three", 2, "").await?.then_some(()))
    })
    .await?;

    for subresource in ["", "scale"] {
        for (set, replicas, expected) in [
            ("three", 2, true),
            ("three", 1, true),
            ("three", 0, false),
            ("three", 3, false),
            ("three", 4, false),
            ("none", 0, false),
            ("none", 2, false),
        ] {
            let called = is_called(set, replicas, subresource).await?;
            ensure!(called == expected, "{set}/{subresource} to {replicas} pods calls the webhook: {called}");
        }
    }
    kubectl(namespace, &["rollout", "restart", "statefulset/three"]).await.map(drop)
}
