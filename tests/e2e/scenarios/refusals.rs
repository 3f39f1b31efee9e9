//! The scenario of changes that the operator refuses.
//!
//! Invariants:
//! * the last accepted value stays in force, also for a pod that restarts;
//! * neither a refused change nor its revert restarts a member.
//!
//! See also: objects that the API server rejects (`rules`), the steps to another CA (`issuers`).

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::issuers::{self, TlsSecret};
use crate::scenarios::rollouts::leader;
use crate::scenarios::tls::{published_cas, published_transport, restarts};
use crate::scenarios::{DEFAULT_STORAGE, FAST_ROLLOUT, READY_TIMEOUT, STATUS_TIMEOUT};
use crate::support::cluster::{ensemble, patch, pods, reaches, reports, restart_pod, settled, until};
use crate::support::report::{Disruption, Report};
use crate::support::transport::Admission;

/// A wrong cluster domain is corrected before the first leader. Then three changes are refused while clients write with TLS.
pub async fn refused_changes(namespace: &str, report: &Report) -> anyhow::Result<()> {
    correct_domain(namespace).await.context("a corrected cluster domain")?;
    issuers::open_to_this_machine(namespace).await?;
    TlsSecret::from_new_ca(namespace, "company").await?.write(namespace, "company").await?;

    let checker = issuers::start_clients(namespace).await?;
    for (section, field, value) in [
        ("config", "maxSessionTimeout", json!(60)),
        ("network", "clusterDomain", json!("other.cluster.local")),
        ("tls", "issuer", json!({"type": "Secret", "secretName": "company"})),
    ] {
        refuse(namespace, section, field, value).await.with_context(|| format!("{section}.{field}"))?;
        report.log(format!("{section}.{field} was refused and reverted"));
    }
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Creates an ensemble whose members cannot find each other, and corrects its domain.
async fn correct_domain(namespace: &str) -> anyhow::Result<()> {
    let network = "network: {clusterDomain: wrong.cluster.local}";
    ensemble(namespace, &format!("{{replicas: 3, {network}, {FAST_ROLLOUT}, {DEFAULT_STORAGE}}}")).await?;
    until("the members run", READY_TIMEOUT, || async {
        let running = pods(namespace).await?.into_iter().filter(|pod| pod["status"]["phase"] == "Running");
        Ok((running.count() == 3).then_some(()))
    })
    .await?;

    patch(namespace, r#"{"network": {"clusterDomain": null}}"#).await?;
    settled(namespace, READY_TIMEOUT).await.map(drop)
}

/// Sets a field to a value that is refused, restarts the leader meanwhile, and removes the field again.
async fn refuse(namespace: &str, section: &str, field: &str, value: Value) -> anyhow::Result<()> {
    let (leader, cas) = (leader(namespace).await?, published_cas(namespace).await?);
    let before = restarts(namespace).await?;
    let is_refused = async || {
        reports(namespace, "Stalled", "True", &["ChangeRefused", field], STATUS_TIMEOUT).await?;
        reports(namespace, "Ready", "False", &["ChangeRefused", field], STATUS_TIMEOUT).await
    };

    patch(namespace, &json!({section: {field: value}}).to_string()).await?;
    is_refused().await?;
    restart_pod(namespace, &leader, READY_TIMEOUT).await?;
    is_refused().await?;
    ensure!(published_cas(namespace).await? == cas, "the discovery ConfigMap has another CA");
    published_transport(namespace).await?.ensure(namespace, Admission::Admitted).await?;

    patch(namespace, &json!({section: {field: null}}).to_string()).await?;
    reaches(namespace, &["Ready", "Stalled=False"], STATUS_TIMEOUT).await?;
    let restarted = restarts(namespace).await?.into_iter().filter(|pod| !before.contains(pod)).count();
    ensure!(restarted == 1, "{restarted} members were restarted instead of only {leader}");
    Ok(())
}
