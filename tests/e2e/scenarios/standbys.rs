//! Scenarios of standbys, which follow a source ensemble: an application migrates to them (`move-*`), or their spec changes.
//!
//! Invariants:
//! * the servers of the source ensemble need no setting for the migration.
//!
//! See also: the steps, with kazoo clients (`tests/e2e/moving.py`), the same without Kubernetes (`tests/system/apache`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::scenarios::{
    CHANGE_TIMEOUT, DEFAULT_STORAGE, FAST_ROLLOUT, READY_TIMEOUT, STATUS_TIMEOUT, address,
};
use crate::support::checker::Checker;
use crate::support::cluster::{self, apply, ensemble, patch, pods, reports, until, wait};
use crate::support::report::{Disruption, Report};

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/run");
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/moving.py");

/// Runs a scenario of the script, which has limits of its own, and records the longest write that it prints.
pub async fn migrate(namespace: &str, scenario: &str, report: &Report) -> anyhow::Result<()> {
    for line in cluster::run(RUNNER, &["--python", SCRIPT, namespace, scenario], "").await?.lines() {
        report.log(line);
        let millis = line.strip_suffix(" ms").and_then(|text| text.rsplit(' ').next()?.parse().ok());
        let longest = Duration::from_millis(millis.unwrap_or(0));
        report.record_gaps(longest, longest);
    }
    Ok(())
}

/// Standbys start with a mistyped source and a wrong domain. The corrections arrive, and so does a new `tickTime` while clients write.
pub async fn changes(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let head = "apiVersion: quorate.dev/v1alpha1, kind: CoordinationEnsemble, metadata: {name: old}";
    apply(
        namespace,
        &format!("{{{head}, spec: {{replicas: 1, tls: {{quorum: Disabled}}, {DEFAULT_STORAGE}}}}}"),
    )
    .await?;
    let spec = "bootstrap: {follow: {servers: ['old-0.old-pears:2888']}}, membership: {myidOffset: 100}, \
                observers: {myidOffset: 110}, config: {fourLetterWords: [srvr, conf]}, \
                network: {clusterDomain: wrong.cluster.local}";
    ensemble(namespace, &format!("{{{spec}, {FAST_ROLLOUT}, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/old", "condition=Ready", READY_TIMEOUT).await?;
    reports(namespace, "SourceConnected", "False", &["old-pears"], STATUS_TIMEOUT).await?;

    patch(namespace, r#"{"bootstrap": {"follow": {"servers": ["old-0.old-peers:2888"]}}}"#).await?;
    reports(namespace, "SourceConnected", "False", &["TooFewMembers"], READY_TIMEOUT).await?;
    patch(namespace, r#"{"network": {"clusterDomain": null}}"#).await?;
    until("every standby serves", CHANGE_TIMEOUT, || async {
        Ok((ready_pods(namespace).await?.len() == 3).then_some(()))
    })
    .await?;

    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"config": {"tickTime": 1500}}"#).await?;
    until("every standby has the new tickTime", CHANGE_TIMEOUT, || async {
        let ready = ready_pods(namespace).await?;
        ensure!(ready.len() >= 2, "only {} standbys serve", ready.len());

        let mut updated = 0;
        for pod in &ready {
            // The pod may have stopped since it was listed.
            updated += usize::from(conf(pod).await.is_ok_and(|text| text.contains("tickTime=1500")));
        }
        Ok((updated == 3).then_some(()))
    })
    .await?;
    wait(namespace, "ens/main", "condition=SourceConnected", STATUS_TIMEOUT).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Returns the pods that are ready and not terminating.
async fn ready_pods(namespace: &str) -> anyhow::Result<Vec<Value>> {
    let is_ready = |pod: &Value| {
        pod["status"]["containerStatuses"][0]["ready"] == true
            && pod["metadata"]["deletionTimestamp"].is_null()
    };
    Ok(pods(namespace).await?.into_iter().filter(is_ready).collect())
}

/// Returns a server's reply to the four-letter word `conf`.
async fn conf(pod: &Value) -> anyhow::Result<String> {
    let host = pod["status"]["podIP"].as_str().context("the pod has no address")?;
    let exchange = async {
        let mut stream = TcpStream::connect((host, 2181)).await?;
        stream.write_all(b"conf").await?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await?;
        Ok(reply)
    };
    tokio::time::timeout(Duration::from_secs(2), exchange).await?
}
