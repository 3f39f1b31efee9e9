//! The scenario of the kubectl plugin, with an ensemble of three members.
//!
//! Invariants:
//! * the plugin finds the cluster as kubectl does, with $KUBECONFIG.
//!
//! See also: the layout of the plugin's tables (`operator::plugin`).

use anyhow::{Context as _, ensure};

use crate::cluster::{self, ensemble, json, settled, wait};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT};

/// Runs a command of the plugin, and returns its output.
pub async fn plugin(namespace: &str, line: &str) -> anyhow::Result<String> {
    let arguments =
        [&["kubectl", "--namespace", namespace][..], &line.split(' ').collect::<Vec<_>>()].concat();
    cluster::run(env!("CARGO_BIN_EXE_quorate"), &arguments, "").await
}

/// Every command of the plugin prints or changes what it should.
pub async fn every_command(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let text = plugin(namespace, "status main").await?;
    ensure!(text.contains("Healthy") && text.contains("main-2"), "status: {text}");
    ensure!(
        plugin(namespace, "status").await?.lines().count() == 2,
        "`status` does not list exactly one ensemble"
    );

    plugin(namespace, "shell main create /a value").await?;
    ensure!(
        plugin(namespace, "shell main get /a").await? == "value\n",
        "the shell did not read what it wrote"
    );

    let members: serde_json::Value = serde_json::from_str(&plugin(namespace, "members main -o json").await?)?;
    let follower = members.as_array().into_iter().flatten().find(|member| member["role"] == "Follower");
    let follower = follower.and_then(|member| member["pod"].as_str()).context("no member is a follower")?;
    plugin(namespace, &format!("transfer main --to {follower}")).await?;
    let leads = format!("jsonpath={{.status.quorum.leaderPod}}={follower}");
    wait(namespace, "ens/main", &leads, CHANGE_TIMEOUT).await?;

    let token = json(namespace, &["secret/main-identity"]).await?["data"]["adminToken"].to_string();
    let report = plugin(namespace, "report main").await?;
    for part in ["kind: CoordinationEnsemble", "\nkind: StatefulSet", "kind: Member", "kind: Log", "lastZxid"]
    {
        ensure!(report.contains(part), "the report lacks {part}");
    }
    ensure!(!report.contains(token.trim_matches('"')), "the report contains the admin token");
    ensure!(plugin(namespace, "events main").await?.contains("main"), "`events` does not show the ensemble");

    let before = json(namespace, &["pod/main-0"]).await?["metadata"]["uid"].clone();
    plugin(namespace, "rollout restart main").await?;
    settled(namespace, READY_TIMEOUT).await?;
    ensure!(json(namespace, &["pod/main-0"]).await?["metadata"]["uid"] != before, "no member was restarted");
    let rollout = plugin(namespace, "rollout status main").await?;
    ensure!(rollout.starts_with("Done: 3 of 3"), "rollout: {rollout}");
    Ok(())
}
