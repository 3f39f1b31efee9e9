//! Scenarios with the real program of the last release, and of rollouts that a mistake stalls.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::plugin::plugin;
use crate::scenarios::volume_restores::message;
use crate::scenarios::{CHANGE_TIMEOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    self, condition, ensemble, json, kubectl, never, patch, pods, settled, until, wait,
};
use crate::support::report::{Disruption, Report};

pub const LAST_RELEASE: &str = "0.6.0";
pub const THIS_RELEASE: &str = env!("CARGO_PKG_VERSION");
/// How long a stalled rollout is watched: longer than the operator waits for an election or for the scheduler.
const STALL: Duration = Duration::from_secs(80);

/// The README's ensemble is scaled, gets a typo and its correction, and goes to the last release and back, while clients write.
pub async fn readme_path(namespace: &str, report: &Report) -> anyhow::Result<()> {
    cluster::apply(namespace, include_str!("../../../manifests/ensemble.yaml")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    for replicas in ["--replicas=5", "--replicas=3"] {
        kubectl(namespace, &["scale", "ens/main", replicas]).await?;
        settled(namespace, CHANGE_TIMEOUT).await?;
    }

    patch(namespace, r#"{"resources": {"requests": {"memory": "512Gi"}}}"#).await?;
    stall(namespace, "Insufficient memory", STALL).await?;
    patch(namespace, r#"{"resources": {"requests": {"memory": "512Mi"}}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;

    for version in [LAST_RELEASE, THIS_RELEASE] {
        roll_to(namespace, version).await?;
    }
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// An ensemble of the last release that requires TLS and SASL keeps its data through an upgrade and a rollback.
pub async fn secured_rollback(namespace: &str) -> anyhow::Result<()> {
    let secured = "tls: {client: Required}, auth: {clientSasl: Required}";
    ensemble(namespace, &format!("{{version: {LAST_RELEASE}, {secured}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;

    for (step, version) in [THIS_RELEASE, LAST_RELEASE].into_iter().enumerate() {
        plugin(namespace, &format!("shell main create /before-{step} kept")).await?;
        roll_to(namespace, version).await?;
        let data = plugin(namespace, &format!("shell main get /before-{step}")).await?;
        ensure!(data.contains("kept"), "after the rollout of {version} the node has: {data}");
    }
    Ok(())
}

/// A quota refuses the pods of a new ensemble, and later one of a rollout. Correcting the spec is enough each time.
pub async fn refused_pods(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let limit = |memory: &str| json!({"resources": {"limits": {"memory": memory}}}).to_string();
    kubectl(namespace, &["create", "quota", "small", "--hard=limits.memory=2Gi"]).await?;
    wait(namespace, "quota/small", "jsonpath={.status.hard}", CHANGE_TIMEOUT).await?;
    ensemble(namespace, "{replicas: 3}").await?;
    wait(namespace, "ens/main", "condition=SpecAccepted=False", CHANGE_TIMEOUT).await?;
    patch(namespace, &limit("300Mi")).await?;
    settled(namespace, READY_TIMEOUT).await?;

    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, &limit("512Gi")).await?;
    stall(namespace, "exceeded quota: small", Duration::from_secs(15)).await?;
    patch(namespace, &limit("512Mi")).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Two voters keep the third from the only two nodes. The rollout that ends this waits for the command in the status.
pub async fn accepted_outage(namespace: &str) -> anyhow::Result<()> {
    let nodes = "{key: kubernetes.io/hostname, operator: In, values: [node-1, node-2]}";
    let nodes = format!("{{nodeSelectorTerms: [{{matchExpressions: [{nodes}]}}]}}");
    let affinity = format!("{{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {nodes}}}}}");
    ensemble(namespace, &format!("{{pod: {{spread: {{host: Required}}, affinity: {affinity}}}}}")).await?;
    wait(namespace, "ens/main", "condition=Available", ROLLOUT_TIMEOUT).await?;

    patch(namespace, r#"{"pod": {"spread": {"host": "Preferred"}}}"#).await?;
    let advice = stall(namespace, "accept an outage", STALL).await?;
    let (_, command) = advice.rsplit_once(": kubectl ").with_context(|| format!("no command: {advice}"))?;
    cluster::run("kubectl", &Vec::from_iter(command.split(' ')), "").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await.map(drop)
}

/// Rolls out a version, and checks that the servers report it.
pub async fn roll_to(namespace: &str, version: &str) -> anyhow::Result<()> {
    patch(namespace, &json!({"version": version}).to_string()).await?;
    wait(namespace, "ens/main", "condition=VersionMatches=False", CHANGE_TIMEOUT).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;

    let members = json(namespace, &["ens/main"]).await?["status"]["members"].take();
    let updated = members.as_array().into_iter().flatten().filter(|member| member["version"] == version);
    ensure!(updated.count() == 3, "not all members run {version}: {members}");
    ensure!(condition(namespace, "VersionMatches").await?.0 == "True", "the versions do not match");
    Ok(())
}

/// Waits until the rollout stalls for `cause`, and checks for `span` that two pods keep running. Returns the message.
async fn stall(namespace: &str, cause: &str, span: Duration) -> anyhow::Result<String> {
    let stalled =
        || async { Ok(Some(message(namespace, "main", "Stalled").await?).filter(|it| it.contains(cause))) };
    let message = until(&format!("Stalled says {cause:?}"), CHANGE_TIMEOUT, stalled).await?;

    let running = || async {
        let pods = pods(namespace).await?.into_iter().filter(|pod| pod["status"]["phase"] == "Running");
        anyhow::Ok(pods.map(|pod| pod["metadata"]["uid"].clone()).collect::<Vec<Value>>())
    };
    let before = running().await?;
    ensure!(before.len() == 2, "{} pods run", before.len());
    never(span, || async { Ok((running().await? != before).then_some("a second member was restarted")) })
        .await?;
    Ok(message)
}
