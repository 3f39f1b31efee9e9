//! Scenarios of manifests with backups that are applied a second time, or with a mistake.
//!
//! See also: the store (`backups`), random stories without a cluster (the operator's `plan::tests::manifests`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::scenarios::backups::{BUCKET, STORE, start_store};
use crate::scenarios::plugin::plugin;
use crate::scenarios::sizes::delete_with_data;
use crate::scenarios::volume_restores::message;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    apply, client_address, condition, ensemble, json, kubectl, patch, settled, until, wait,
};
use crate::support::report::Report;

/// Returns a spec with these fields that keeps one backup in the store.
fn spec(fields: &str) -> String {
    let to = format!("{{s3: {{url: 's3://backups/main', {BUCKET}}}}}");
    format!("{{{fields}, {DEFAULT_STORAGE}, backup: {{schedule: '@yearly', retain: 1, to: {to}}}}}")
}

/// Waits until a condition has this reason.
async fn wait_for_reason(namespace: &str, kind: &str, reason: &str) -> anyhow::Result<()> {
    let has_reason =
        || async { Ok(condition(namespace, kind).await.is_ok_and(|it| it.1 == reason).then_some(())) };
    until(&format!("{kind} has the reason {reason}"), CHANGE_TIMEOUT, has_reason).await
}

/// Runs the command of the plugin that the message of a condition ends with.
async fn follow_advice(namespace: &str, kind: &str) -> anyhow::Result<String> {
    let advice = message(namespace, "main", kind).await?;
    let (_, command) =
        advice.rsplit_once("kubectl quorate ").with_context(|| format!("no command: {advice}"))?;
    let command = command.trim_end_matches('`').replace(&format!("-n {namespace} "), "");
    plugin(namespace, &command.replace("NEW", "other")).await
}

/// A manifest that restores from its own backups is applied on the first day, and again after everything but the store is lost.
pub async fn first_day_and_disaster(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start_store(namespace).await?;
    let from = format!("{{s3: {{url: 's3://backups/main', {BUCKET}}}}}");
    let manifest = spec(&format!("bootstrap: {{restore: {{allowEmpty: true, from: {from}}}}}"));

    // A listing that fails is no empty folder.
    ensemble(namespace, &manifest.replace("s3://backups", "s3://missing")).await?;
    wait_for_reason(namespace, "Stalled", "RestoreFailed").await?;
    ensemble(namespace, &manifest).await?;
    let time = settled(namespace, CHANGE_TIMEOUT).await?;
    report.log(format!("began empty after {:.0} s", time.as_secs_f64()));
    wait_for_reason(namespace, "Initialized", "StartedEmpty").await?;

    // The membership that was prepared for a restore must not outrank later ones.
    patch(namespace, r#"{"replicas": 1}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;

    for _ in 0..2 {
        wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
        let stats = Checker::start(&address(namespace).await?).await?.end().await?;
        plugin(namespace, "backup main").await?;
        delete_with_data(namespace).await?;

        apply(namespace, STORE).await?;
        ensemble(namespace, &manifest).await?;
        wait_for_reason(namespace, "Initialized", "Restored").await?;
        settled(namespace, ROLLOUT_TIMEOUT).await?;
        stats.verify(&address(namespace).await?).await?;
    }
    Ok(())
}

/// Everything but the store is lost, and the same manifest is applied again.
pub async fn foreign_backups(namespace: &str) -> anyhow::Result<()> {
    start_store(namespace).await?;
    ensemble(namespace, &spec("replicas: 1")).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", READY_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    plugin(namespace, "backup main").await?;
    delete_with_data(namespace).await?;

    apply(namespace, STORE).await?;
    ensemble(namespace, &spec("replicas: 1")).await?;
    wait(namespace, "ens/main", "condition=ForeignBackups", READY_TIMEOUT).await?;
    let taken = plugin(namespace, "backup main").await?;
    ensure!(taken.contains("deleted s3://"), "its own backups are not pruned: {taken}");

    apply(namespace, &follow_advice(namespace, "ForeignBackups").await?).await?;
    wait(namespace, "ens/other", "condition=Ready", ROLLOUT_TIMEOUT).await?;
    stats.verify(&client_address(namespace, "other-client").await?).await
}

/// The name of the Secret has a typo.
pub async fn stuck_job(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start_store(namespace).await?;
    ensemble(namespace, &spec("replicas: 1").replace("Secret: store", "Secret: stroe")).await?;
    settled(namespace, READY_TIMEOUT).await?;

    let started = Instant::now();
    let names_secret =
        || async { Ok(message(namespace, "main", "BackupHealthy").await?.contains("stroe").then_some(())) };
    until("the status names the Secret", Duration::from_secs(60), names_secret).await?;
    report.log(format!("named after {:.0} s", started.elapsed().as_secs_f64()));

    patch(namespace, r#"{"backup": {"to": {"s3": {"credentialsSecret": "store"}}}}"#).await?;
    let healthy = wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    report.log(format!("a backup {:.0} s after the correction", healthy.as_secs_f64()));
    Ok(())
}

/// The resource is deleted and applied again, and then once more, with its PVCs.
pub async fn all_disks_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start_store(namespace).await?;
    let spec = spec("replicas: 3, auth: {clientSasl: Optional}");
    ensemble(namespace, &spec).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", READY_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    plugin(namespace, "backup main").await?;
    let before = credentials(namespace).await?;
    ensure!(plugin(namespace, "restore main").await.is_err(), "an ensemble with data was restored");

    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=120s"]).await?;
    kubectl(namespace, &["delete", "pvc", "-l", "quorate.dev/ensemble=main", "--timeout=120s"]).await?;
    ensemble(namespace, &spec).await?;
    wait_for_reason(namespace, "DisksComplete", "AllDisksLost").await?;
    let preview = plugin(namespace, "restore main --dry-run").await?;
    ensure!(preview.starts_with(&format!("would restore {namespace}/main ")), "{preview}");
    report.log(follow_advice(namespace, "QuorumLost").await?);
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    stats.verify(&address(namespace).await?).await?;
    ensure!(credentials(namespace).await? == before, "the passwords or the CA have changed");

    // The members no longer need the store.
    kubectl(namespace, &["delete", "secret/store"]).await?;
    kubectl(namespace, &["delete", "pod/main-0"]).await?;
    wait(namespace, "pod/main-0", "condition=Ready", CHANGE_TIMEOUT).await.map(drop)
}

/// Returns the users, the CA and the password of `super`.
async fn credentials(namespace: &str) -> anyhow::Result<[Value; 3]> {
    let data = async |name: &str| Ok::<_, anyhow::Error>(json(namespace, &[name]).await?["data"].take());
    let identity = data("secret/main-identity").await?;
    Ok([data("secret/main-users").await?, data("secret/main-ca").await?, identity["superPassword"].clone()])
}
