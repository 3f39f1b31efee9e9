//! Operators whose API server takes 4 s for each call.
//!
//! See also: how calls are delayed (`interposer`).

use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::process::Child;
use tokio::time::Instant;

use crate::scenarios::crashes::without_installed_operator;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{ensemble, json, patch, pods, settled, until};
use crate::support::interposer::{Interposer, NEVER};
use crate::support::report::{Disruption, Report};

/// The time of each call.
const SLOW: Duration = Duration::from_secs(4);
/// A time for each call at which no renewal of the lease succeeds. Some still reach the API server.
const TOO_SLOW: Duration = Duration::from_secs(8);
/// A restart takes about 20 calls in a row.
const SLOW_ROLLOUT_TIMEOUT: Duration = Duration::from_secs(900);

/// An operator acquires the lease, and keeps it from a standby through a rollout. When its calls get slower still, it exits before
/// the standby takes over.
pub async fn rollout_and_takeover(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let (first, second) = (Interposer::start(namespace).await?, Interposer::start(namespace).await?);

    without_installed_operator(async {
        let mut creator = second.operator(NEVER)?;
        ensemble(namespace, &format!("{{replicas: 3, tls: {{client: Both}}, {DEFAULT_STORAGE}}}")).await?;
        settled(namespace, READY_TIMEOUT).await?;
        creator.kill().await?;

        first.set_delay(SLOW);
        second.set_delay(SLOW);
        let mut active = first.operator(NEVER)?;
        wait_for_holder(namespace, &first).await?;
        let _standby = second.operator(NEVER)?;
        roll_out(namespace, &mut active, report).await?;
        ensure!(holder(namespace).await? == first.identity(), "the standby has taken the lease");

        first.set_delay(TOO_SLOW);
        let exit = async { active.wait().await.map(|_| Instant::now()) };
        let (exited, taken) =
            tokio::join!(tokio::time::timeout(CHANGE_TIMEOUT, exit), wait_for_holder(namespace, &second));
        let (exited, taken) = (exited??, taken?);
        ensure!(first.has_lost_lease()?, "the operator has exited for another reason than its lease");
        ensure!(exited < taken, "the standby has taken over while the other operator still ran");
        report.log(format!(
            "the standby took over {} s after the other had exited",
            (taken - exited).as_secs()
        ));
        Ok(())
    })
    .await
}

/// Changes the image while clients write. Fails if the operator exits.
async fn roll_out(namespace: &str, operator: &mut Child, report: &Report) -> anyhow::Result<()> {
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    let time = tokio::select! {
        time = settled(namespace, SLOW_ROLLOUT_TIMEOUT) => time?,
        status = operator.wait() => bail!("the operator ended with {}", status?),
    };
    report.log(format!("rolled out in {} s", time.as_secs()));

    for pod in pods(namespace).await? {
        let image = pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
        ensure!(image.ends_with(":next"), "{} still has the image {image}", pod["metadata"]["name"]);
    }
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Waits until the operator of this proxy has the lease, and returns when that was seen.
async fn wait_for_holder(namespace: &str, proxy: &Interposer) -> anyhow::Result<Instant> {
    until("the operator has the lease", CHANGE_TIMEOUT, || async {
        Ok((holder(namespace).await? == proxy.identity()).then(Instant::now))
    })
    .await
}

async fn holder(namespace: &str) -> anyhow::Result<String> {
    let lease = json(namespace, &["lease/quorate-operator"]).await?;
    Ok(lease["spec"]["holderIdentity"].as_str().unwrap_or_default().to_owned())
}
