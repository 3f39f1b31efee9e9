//! Two of three members are lost with their nodes and disks, and the ensemble continues with the third.
//!
//! Invariants:
//! * the nodes run again afterwards, also if the scenario fails.
//!
//! See also: the same without Kubernetes (`tests/it/recover.rs`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use zookeeper_client::Client;

use crate::scenarios::chaos;
use crate::scenarios::losses::GATEWAY;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::{Checker, connect, take_lock};
use crate::support::cluster::{condition, ensemble, json, kube, kubectl, pods, run, settled, until, wait};
use crate::support::report::Report;

const LOST_NODES: [&str; 2] = ["node-2", "node-3"];
/// The default of `maxSessionTimeout`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);

/// Runs the scenario.
pub async fn two_disks_lost(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let address = address(namespace).await?;
    let stats = Checker::start(&address).await?.end().await?;
    // Like an application that stops while no member serves, this one cannot close its session.
    let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT).with_detached();
    let application = connector.connect(&address).await?;
    take_lock(&application, SESSION_TIMEOUT).await?;
    let refusal = recover(namespace, "main\n").await.err().context("a healthy ensemble was recovered")?;
    ensure!(refusal.to_string().contains("the quorum is not lost"), "{refusal}");
    let all = pods(namespace).await?;
    let pod_on = |node: &str| {
        let pod = all.iter().find(|pod| pod["spec"]["nodeName"] == node);
        pod.and_then(|pod| pod["metadata"]["name"].as_str()).with_context(|| format!("no member on {node}"))
    };
    let (kept, late, replaced) = (pod_on(GATEWAY)?, pod_on(LOST_NODES[0])?, pod_on(LOST_NODES[1])?);

    // The operator must outlive the nodes.
    kubectl("default", &["cordon", LOST_NODES[0], LOST_NODES[1]]).await?;
    let elsewhere = format!("--field-selector=spec.nodeName!={GATEWAY}");
    kubectl("quorate-system", &["delete", "pods", &elsewhere]).await?;
    for node in LOST_NODES {
        chaos::cut_power(node).await?;
    }

    drop(application);
    let recovered = without_nodes(namespace, kept, report).await;
    let deleted = kubectl(namespace, &["delete", &format!("pvc/data-{replaced}"), "--wait=false"]).await;
    for node in LOST_NODES {
        kube(&["start", node]).await?;
        kubectl("default", &["uncordon", node]).await?;
    }
    recovered.and(deleted)?;

    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", 2 * CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    let log = kubectl(namespace, &["logs", late]).await?;
    ensure!(log.contains("data set aside: the ensemble was recovered"), "{late} has kept its data: {log}");
    stats.verify(&address).await?;
    take_lock(&connect(&address).await?, 3 * SESSION_TIMEOUT).await.context("the restarted application")?;
    ensure!(condition(namespace, "DataLossPossible").await?.0 == "True", "the condition has gone by itself");
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/recover-"]).await?;
    until("the condition goes", CHANGE_TIMEOUT, || async {
        Ok(condition(namespace, "DataLossPossible").await.err())
    })
    .await
    .map(drop)
}

/// Recovers the ensemble while the nodes are down.
async fn without_nodes(namespace: &str, kept: &str, report: &Report) -> anyhow::Result<()> {
    let status = || async { Ok::<_, anyhow::Error>(json(namespace, &["ens/main"]).await?["status"].take()) };
    until("the status names the command", CHANGE_TIMEOUT, || async {
        let advice = format!("run `kubectl quorate recover main -n {namespace}`");
        Ok(status().await?.to_string().contains(&advice).then_some(()))
    })
    .await?;
    let epoch = status().await?["highestEpochSeen"].as_i64().context("the status has no epoch")?;
    let refusal = recover(namespace, "yes\n").await.err().context("recovered without the confirmation")?;
    ensure!(refusal.to_string().contains("expected you to type main"), "{refusal}");
    let begun = Instant::now();
    let text = recover(namespace, "main\n").await?;
    report
        .log(format!("serves {:.0} s after the command was started:\n{text}", begun.elapsed().as_secs_f64()));
    ensure!(
        text.contains(&format!("{kept} becomes the only voter"))
            && text.contains("may be missing")
            && text.contains("All sessions end"),
        "{text}"
    );
    let now = status().await?["highestEpochSeen"].as_i64().context("the status has no epoch")?;
    ensure!(now > epoch + 1_000, "the epoch went from {epoch} to {now}");
    Ok(())
}

async fn recover(namespace: &str, answer: &str) -> anyhow::Result<String> {
    run(env!("CARGO_BIN_EXE_quorate"), &["kubectl", "--namespace", namespace, "recover", "main"], answer)
        .await
}
