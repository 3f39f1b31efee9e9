//! Scenarios of changes to the spec: dynamic settings, tools that compare manifests, random edits.
//!
//! Invariants:
//! * after any edits, a valid spec is still reached, and no edit crashes the operator.
//!
//! See also: an invalid value for each rule (`rules`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{self, ensemble, json, kubectl, patch, pods, settled, until, versions, wait};
use crate::support::report::{Disruption, Report};

/// Long enough for several reconciles.
const SEVERAL_RECONCILES: Duration = Duration::from_secs(25);
const EDITS: usize = 60;
/// The seed of the random edits. It is fixed, so that a failure can be repeated.
const SEED: u64 = 20_261_222;
/// Fields that random edits do not change, because a random image or StorageClass, for example, exists in no cluster.
const EXCLUDED_FIELDS: [&str; 12] = [
    "image",
    "version",
    "storage",
    "network",
    "resources",
    "pod",
    "tls",
    "rollout",
    "myidOffset",
    "replicas",
    "additional",
    "tickTime",
];

/// Settings that servers can change at runtime reach them without a restart.
pub async fn live_settings(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let (before, checker) = (restarts(namespace).await?, Checker::start(&address(namespace).await?).await?);
    patch(namespace, r#"{"config": {"maxClientConnections": 977}, "logging": {"level": "debug"}}"#).await?;
    let patched = std::time::Instant::now();
    until("every member has the new settings", CHANGE_TIMEOUT, || async {
        for pod in pods(namespace).await? {
            let name = pod["metadata"]["name"].as_str().context("the pod has no name")?;
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:8080/proxy/v1/config");
            let config: Value = serde_json::from_str(&kubectl(namespace, &["get", "--raw", &path]).await?)?;
            if config["maxClientCnxns"] != 977 || config["quorate.log.level"] != "debug" {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })
    .await?;
    report.log(format!("all members had the settings after {:.0} s", patched.elapsed().as_secs_f64()));
    settled(namespace, CHANGE_TIMEOUT).await?;
    ensure!(restarts(namespace).await? == before, "a pod was replaced or restarted");
    report.check_clients(Disruption::None, &checker.end().await?)
}

/// Returns the uid and the number of restarts of each pod.
async fn restarts(namespace: &str) -> anyhow::Result<Vec<Value>> {
    let restarts =
        |pod: &Value| json!([pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]]);
    Ok(pods(namespace).await?.iter().map(restarts).collect())
}

/// `kubectl diff` with the applied manifest shows no difference, and the operator does not change another manager's
/// fields.
pub async fn no_drift(namespace: &str) -> anyhow::Result<()> {
    let root = env!("CARGO_MANIFEST_DIR");
    let manifest = std::fs::read_to_string(format!("{root}/manifests/ensemble.yaml"))?;
    cluster::apply(namespace, &manifest).await?;
    settled(namespace, READY_TIMEOUT).await?;
    cluster::run("kubectl", &["--namespace", namespace, "diff", "-f", "-"], &manifest)
        .await
        .context("kubectl diff")?;
    let other = "apiVersion: quorate.dev/v1alpha1\nkind: CoordinationEnsemble\n\
                 metadata: {name: main, labels: {team: blue}}\nspec: {logging: {level: warn}}\n";
    let apply = ["--namespace", namespace, "apply", "--server-side", "--field-manager=gitops", "-f", "-"];
    cluster::run("kubectl", &apply, other).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    let before = versions(namespace).await?;
    cluster::never(SEVERAL_RECONCILES, || async {
        let now = versions(namespace).await?;
        Ok((now != before).then_some(now))
    })
    .await
    .context("an object was written, although the spec did not change")?;
    cluster::run("kubectl", &apply, other).await?;
    cluster::run("kubectl", &["--namespace", namespace, "diff", "-f", "-"], &manifest)
        .await
        .context("kubectl diff after another manager's apply")
        .map(drop)
}

/// Random fields get random values. Whatever the API server accepts, the valid spec that follows is reached.
pub async fn random_edits(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let base = format!("{{replicas: 3, {DEFAULT_STORAGE}}}");
    ensemble(namespace, &base).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let definition = json("default", &["crd/coordinationensembles.quorate.dev"]).await?;
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let mut fields = Vec::new();
    collect_leaf_fields(schema, &mut Vec::new(), &mut fields);
    ensure!(fields.len() > 15, "random edits have only {} fields", fields.len());
    let (mut state, mut accepted) = (SEED, 0);
    for _ in 0..EDITS {
        let (path, schema) = &fields[random(&mut state) as usize % fields.len()];
        let value =
            path.iter().rev().fold(value(schema, random(&mut state)), |inner, name| json!({name: inner}));
        accepted += usize::from(patch(namespace, &value.to_string()).await.is_ok());
        let replicas = [1, 3, 3, 4, 5][random(&mut state) as usize % 5];
        if random(&mut state).is_multiple_of(8) {
            kubectl(namespace, &["scale", "ens/main", &format!("--replicas={replicas}")]).await?;
        }
    }
    report.log(format!("{accepted} of {EDITS} edits were accepted (seed {SEED})"));
    ensure!(accepted > EDITS / 4, "hardly any edit was accepted");
    // A merge patch would keep the fields of random edits.
    let spec: Value = serde_yaml::from_str(&base)?;
    let replace = json!([{"op": "replace", "path": "/spec", "value": spec}]).to_string();
    kubectl(namespace, &["patch", "ens/main", "--type=json", "-p", &replace]).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    let operators = json("quorate-system", &["pods"]).await?;
    for pod in operators["items"].as_array().into_iter().flatten() {
        let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
        ensure!(restarts == 0, "operator {} was restarted", pod["metadata"]["name"]);
    }
    let bugs = kubectl(namespace, &["get", "events", "--field-selector=reason=Bug", "-o", "name"]).await?;
    ensure!(bugs.trim().is_empty(), "the operator reported a bug: {bugs}");
    Ok(())
}

/// Collects the path and the schema of every field that is a number, a boolean or a string.
fn collect_leaf_fields(schema: &Value, path: &mut Vec<String>, found: &mut Vec<(Vec<String>, Value)>) {
    match schema["properties"].as_object() {
        Some(fields) => {
            for (name, schema) in fields.iter().filter(|(name, _)| !EXCLUDED_FIELDS.contains(&name.as_str()))
            {
                path.push(name.clone());
                collect_leaf_fields(schema, path, found);
                path.pop();
            }
        }
        None if ["integer", "boolean", "string"].iter().any(|kind| schema["type"] == *kind) => {
            found.push((path.clone(), schema.clone()));
        }
        None => {}
    }
}

/// Returns a value for a field, chosen by `number`. The schema allows most of these values.
fn value(schema: &Value, number: u64) -> Value {
    let all = schema["enum"].as_array().cloned().unwrap_or_default();
    if !all.is_empty() {
        return all[number as usize % all.len()].clone();
    }
    match schema["type"].as_str() {
        Some("boolean") => number.is_multiple_of(2).into(),
        Some("integer") => {
            let least = schema["minimum"].as_f64().unwrap_or(0.0) as u64;
            (least + number % 20).into()
        }
        _ => ["1h", "10s", "x", "30m"][number as usize % 4].into(),
    }
}

/// Returns the next pseudorandom number below one million (SplitMix64).
fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut bits = *state;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (bits ^ (bits >> 31)) % 1_000_000
}
