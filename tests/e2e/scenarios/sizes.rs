//! Scenarios of scaling: ensembles that are created, scaled up and down, and hibernated, and pools of observers.
//!
//! Invariants:
//! * clients write during every change of the membership, except for hibernation.
//!
//! See also: new templates (`rollouts`), killed servers and lost volumes (`losses`).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::scenarios::chaos;
use crate::scenarios::rollouts::transfer_leadership;
use crate::scenarios::{
    CHANGE_TIMEOUT, Coverage, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, STORAGE_WITH_LOG, address,
};
use crate::support::checker::Checker;
use crate::support::cluster::{self, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// A single manifest creates an ensemble. Once it has settled, nothing more is written.
pub async fn create(namespace: &str, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
    // `span` is how long the objects of a settled ensemble must stay unchanged.
    let (sizes, span) = match coverage {
        Coverage::Short => (vec![(3, DEFAULT_STORAGE)], Duration::from_secs(60)),
        Coverage::Full => (
            vec![(3, DEFAULT_STORAGE), (1, DEFAULT_STORAGE), (5, DEFAULT_STORAGE), (3, STORAGE_WITH_LOG)],
            Duration::from_secs(600),
        ),
    };
    let mut waits = JoinSet::new();
    for (number, (replicas, storage)) in sizes.into_iter().enumerate() {
        let (namespace, report) = (format!("{namespace}-{number}"), report.clone());
        cluster::create_namespace(&namespace).await?;
        let spec = format!("{{replicas: {replicas}, {storage}}}");
        create_one(&namespace, &spec, &report).await.with_context(|| spec.clone())?;
        waits.spawn(async move {
            ensure_unchanged(&namespace, span).await.with_context(|| spec.clone())?;
            report.log(format!("{spec}: nothing was written in {} s", span.as_secs()));
            cluster::delete_namespace(&namespace, CHANGE_TIMEOUT).await.map(drop)
        });
    }
    while let Some(ended) = waits.join_next().await {
        ended.context("cannot join a task")??;
    }
    Ok(())
}

/// Creates an ensemble, and waits until it is Ready: without a restart, with an id, and with its bootstrap token deleted. Then
/// applies the same manifest again.
async fn create_one(namespace: &str, spec: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, spec).await?;
    let time = wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    report.log(format!("{spec}: ready after {:.1} s", time.as_secs_f64()));
    let main = json(namespace, &["ens/main"]).await?;
    ensure!(
        main["status"]["ensembleId"].as_str().is_some_and(|id| id.len() == 36),
        "the status has no ensemble id"
    );
    let secret = json(namespace, &["secret/main-identity"]).await?;
    ensure!(secret["data"].get("bootstrapToken").is_none(), "the bootstrap token was not deleted");
    for pod in pods(namespace).await? {
        let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
        ensure!(*restarts == 0, "{} restarted", pod["metadata"]["name"]);
    }
    ensemble(namespace, spec).await
}

/// Fails if an object of the ensemble is written to within `span`.
async fn ensure_unchanged(namespace: &str, span: Duration) -> anyhow::Result<()> {
    // Kubernetes still updates endpoints and PVCs for a moment after the pods are ready.
    until("no object changes", CHANGE_TIMEOUT, || async {
        let first = cluster::versions(namespace).await?;
        let second = cluster::versions(namespace).await?;
        Ok((first == second).then_some(()))
    })
    .await?;
    let before = cluster::versions(namespace).await?;
    let changed = || async {
        let now = cluster::versions(namespace).await?;
        Ok(now.iter().find(|version| !before.contains(version)).cloned())
    };
    cluster::never(span, changed).await.context("a settled ensemble was written to")
}

/// Deletes the ensemble with its volumes and its identity.
pub async fn delete_with_data(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=120s"]).await?;
    kubectl(namespace, &["delete", "pvc,secret", "--all", "--timeout=120s"]).await.map(drop)
}

async fn scale(namespace: &str, replicas: u32) -> anyhow::Result<()> {
    kubectl(namespace, &["scale", "ens/main", &format!("--replicas={replicas}")]).await.map(drop)
}

/// Waits until the committed configuration has `count` voters and the ensemble has settled.
async fn wait_for_voters(namespace: &str, count: u32) -> anyhow::Result<()> {
    wait(namespace, "ens/main", &format!("jsonpath={{.status.votingMembers}}={count}"), CHANGE_TIMEOUT)
        .await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

/// The ensemble is scaled from 3 to 5 members. Both join as observers first, and get their votes at the same time.
pub async fn scale_up(namespace: &str, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
    let storages: &[&str] = match coverage {
        Coverage::Short => &[DEFAULT_STORAGE],
        Coverage::Full => &[DEFAULT_STORAGE, STORAGE_WITH_LOG],
    };
    for storage in storages {
        ensemble(namespace, &format!("{{replicas: 3, {storage}}}")).await?;
        wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
        let checker = Checker::start(&address(namespace).await?).await?;
        scale(namespace, 5).await?;
        wait_for_voters(namespace, 5).await?;
        let stats = checker.end().await?;
        report.check_clients(Disruption::Scaling, &stats)?;
        let seen = &stats.memberships;
        ensure!(seen.iter().all(|(voters, _)| *voters != 4), "a configuration had four voters: {seen:?}");
        ensure!(
            seen.contains(&(3, 2)) && seen.contains(&(5, 0)),
            "members did not join as observers: {seen:?}"
        );
        delete_with_data(namespace).await?;
    }
    Ok(())
}

/// The ensemble is scaled from 5 to 3 members, and the leader is removed.
pub async fn scale_down_with_leader(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 5, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    // Scaling down removes the member with the highest id first.
    transfer_leadership(namespace, "main-4").await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    scale(namespace, 3).await?;
    wait_for_voters(namespace, 3).await?;
    report.check_clients(Disruption::Scaling, &checker.end().await?)?;
    let claims = kubectl(namespace, &["get", "pvc", "-l", "quorate.dev/detached=true", "-o", "name"]).await?;
    ensure!(claims.lines().count() == 2, "not two detached PVCs: {claims}");
    Ok(())
}

/// The ensemble is scaled from 3 to 1 and back to 3 members. The PVCs of removed members are kept, and these members must
/// not form a quorum of their own when they come back.
pub async fn scale_down_and_up(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let disks = pvc_uids(namespace).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    for size in [1, 3] {
        scale(namespace, size).await?;
        wait_for_voters(namespace, size).await?;
    }
    let stats = checker.end().await?;
    report.check_clients(Disruption::Scaling, &stats)?;
    let seen = &stats.memberships;
    ensure!(seen.iter().all(|(voters, _)| *voters != 2), "a configuration had two voters: {seen:?}");
    ensure!(self::pvc_uids(namespace).await? == disks, "a PVC was not kept");
    Ok(())
}

/// The ensemble is hibernated, and resumed with 3 and then with 5 members. Neither deletes a PVC, even if `whenScaled` is
/// `Delete`.
pub async fn hibernate(namespace: &str, report: &Report) -> anyhow::Result<()> {
    for (retention, size) in [("{}", 3), ("{whenScaled: Delete}", 5)] {
        let spec = format!("{{replicas: 3, storage: {{data: {{size: 1Gi}}, retention: {retention}}}}}");
        ensemble(namespace, &spec).await?;
        wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
        let before = pvc_uids(namespace).await?;
        let stats = Checker::start(&address(namespace).await?).await?.end().await?;
        scale(namespace, 0).await?;
        wait(namespace, "ens/main", "jsonpath={.status.phase}=Hibernated", CHANGE_TIMEOUT).await?;
        until("no pod is left", CHANGE_TIMEOUT, || async {
            Ok(pods(namespace).await?.is_empty().then_some(()))
        })
        .await?;
        ensure!(pvc_uids(namespace).await? == before, "hibernation deleted a PVC");
        scale(namespace, size).await?;
        wait_for_voters(namespace, size).await?;
        stats.verify(&address(namespace).await?).await.context("after hibernation")?;
        let after = pvc_uids(namespace).await?;
        let kept = before.iter().all(|(name, uid)| after.get(name) == Some(uid));
        ensure!(kept && after.len() == size as usize, "PVCs before {before:?} and after {after:?}");
        report.log(format!("retention {retention}: resumed with {size} members"));
        delete_with_data(namespace).await?;
    }
    Ok(())
}

/// Returns the uid of each PVC, by name.
async fn pvc_uids(namespace: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let list = json(namespace, &["pvc"]).await?;
    let claims = list["items"].as_array().into_iter().flatten();
    Ok(claims
        .map(|claim| (claim["metadata"]["name"].to_string(), claim["metadata"]["uid"].to_string()))
        .collect())
}

/// A pool of observers is created, scaled up, upgraded before the voters, loses a pod with its volume, and is removed.
pub async fn observers(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    for count in [1, 2] {
        patch(namespace, &format!("{{\"observers\": {{\"replicas\": {count}}}}}")).await?;
        wait_for_observers(namespace, count).await?;
    }
    // A killed observer restarts with its data. A deleted pod loses its volume, so the new pod starts without data.
    chaos::kill_server(namespace, "main-observers-0").await?;
    until("the observer has restarted", CHANGE_TIMEOUT, || async {
        let pod = json(namespace, &["pod/main-observers-0"]).await?;
        Ok((pod["status"]["containerStatuses"][0]["restartCount"] == 1).then_some(()))
    })
    .await?;
    wait_for_observers(namespace, 2).await?;
    kubectl(namespace, &["delete", "pod/main-observers-1"]).await?;
    wait_for_observers(namespace, 2).await?;
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    let (first, last): (Vec<Value>, Vec<Value>) = pods(namespace)
        .await?
        .into_iter()
        .partition(|pod| pod["metadata"]["labels"]["quorate.dev/pool"] == "observers");
    let made = |pod: &Value| pod["metadata"]["creationTimestamp"].to_string();
    let is_in_order = first.iter().map(made).max() <= last.iter().map(made).min();
    ensure!(first.len() == 2 && is_in_order, "an observer was replaced after a voter");
    patch(namespace, r#"{"observers": {"replicas": 0}}"#).await?;
    wait(namespace, "ens/main", "jsonpath={.status.observerReplicas}=0", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    ensure!(pods(namespace).await?.len() == 3, "an observer's pod was not deleted");
    let stats = checker.end().await?;
    report.check_clients(Disruption::Restarts, &stats)?;
    let seen = &stats.memberships;
    ensure!(seen.iter().all(|(voters, _)| *voters == 3), "the number of voters changed: {seen:?}");
    ensure!(
        [1, 2, 0].iter().all(|count| seen.contains(&(3, *count))),
        "not every number of observers from 0 to 2 was configured: {seen:?}"
    );
    Ok(())
}

async fn wait_for_observers(namespace: &str, count: u32) -> anyhow::Result<()> {
    wait(namespace, "ens/main", &format!("jsonpath={{.status.readyObservers}}={count}"), CHANGE_TIMEOUT)
        .await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}
