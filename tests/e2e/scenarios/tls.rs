//! Scenarios of TLS: enabling and disabling it, renewed certificates, a CA rotation.
//!
//! Invariants:
//! * clients write all the time, and no pod is restarted for a certificate.
//!
//! See also: TLS of servers without an operator (`tests/processes`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use zookeeper_client::{Client, TlsOptions};

use crate::scenarios::chaos::{Frozen, freeze};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    condition, ensemble, json, kubectl, never, patch, pods, service_ip, settled, until, wait,
};
use crate::support::report::{Disruption, Report};
use crate::support::transport::Transport;

/// How long a CA rotation is observed to wait for a frozen member.
const OBSERVATION_TIME: Duration = Duration::from_secs(15);

/// TLS is enabled and disabled again while clients write.
pub async fn enabled_and_disabled(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(
        namespace,
        &format!("{{replicas: 3, tls: {{quorum: Disabled, client: Disabled}}, {DEFAULT_STORAGE}}}"),
    )
    .await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let host = service_ip(namespace, "main-client").await?;
    // This machine does not use the cluster's DNS, so the certificate needs the Service's IP address.
    patch(namespace, &format!(r#"{{"tls": {{"quorum": null, "client": null, "extraSANs": [{host:?}]}}}}"#))
        .await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("TLS on every port after {:.0} s", time.as_secs_f64()));
    ensure_phase(namespace, "Required").await?;
    for pod in pods(namespace).await? {
        let certificates = certificates(namespace, &pod).await?;
        let members = certificates.iter().find(|one| one["ports"] == "members");
        let mode = members.map(|one| (one["accepts"].clone(), one["connectsWithTls"].clone()));
        ensure!(
            mode == Some(("Tls".into(), true.into())),
            "members do not require TLS from each other: {certificates:?}"
        );
    }
    read(namespace, &host).await?;
    patch(namespace, r#"{"tls": {"quorum": "Disabled", "client": "Disabled"}}"#).await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("TLS disabled after {:.0} s", time.as_secs_f64()));
    ensure_phase(namespace, "Disabled").await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Certificates with a lifetime of ten minutes are renewed after thirty seconds. A CA rotation waits for every member.
pub async fn renewals(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let tls = "tls: {certificateLifetime: 10m, renewBefore: 9m30s, caOverlap: 5s}";
    ensemble(namespace, &format!("{{replicas: 3, {tls}, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = restarts(namespace).await?;
    let mut known = Vec::new();
    for _ in 0..3 {
        known.push(new_certificate(namespace, &known).await?);
    }
    report.log("three certificates in a row were in use on every port");
    freeze(namespace, "main-0", Frozen::Yes).await?;
    patch(namespace, r#"{"tls": {"renewCAAt": "now"}}"#).await?;
    until("members trust two CAs", CHANGE_TIMEOUT, || async {
        Ok((trusted_cas(namespace).await? == 2).then_some(()))
    })
    .await?;
    // The previous CA must stay trusted until the frozen member trusts the next one, too.
    let is_over = || async {
        Ok((trusted_cas(namespace).await? != 2)
            .then_some("the CA rotation did not wait for the frozen member"))
    };
    let waited = never(OBSERVATION_TIME, is_over).await;
    freeze(namespace, "main-0", Frozen::No).await?;
    waited?;
    until("members trust only one CA", CHANGE_TIMEOUT, || async {
        Ok((trusted_cas(namespace).await? == 1).then_some(()))
    })
    .await?;
    wait(namespace, "ens/main", "condition=Ready", CHANGE_TIMEOUT).await?;
    let (status, reason) = condition(namespace, "CertificatesReady").await?;
    ensure!((&*status, &*reason) == ("True", "Valid"), "certificates are {status}, {reason}");
    ensure!(restarts(namespace).await? == before, "a server was restarted");
    report.check_clients(Disruption::Silence, &checker.end().await?)
}

/// Clients get a new CA a day before the member switches to it, unless an administrator ends the wait.
pub async fn ca_overlap(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let old = published_cas(namespace).await?;
    let mut known = vec![new_certificate(namespace, &[]).await?];

    patch(namespace, r#"{"tls": {"renewCAAt": "now"}}"#).await?;
    let is_waiting = || async {
        anyhow::Ok(json(namespace, &["ens/main"]).await?["status"]["tls"]["caSwitchAt"].is_string())
    };
    until("the status has the time of the switch", CHANGE_TIMEOUT, || async {
        Ok(is_waiting().await?.then_some(()))
    })
    .await?;
    let new = published_cas(namespace).await?.replace(&old, "");
    ensure!(!new.is_empty(), "the new CA is not published");

    // During the wait, the old CA still issues certificates. With this one, the member also loads the new CA.
    let host = service_ip(namespace, "main-client").await?;
    patch(namespace, &format!(r#"{{"tls": {{"extraSANs": [{host:?}]}}}}"#)).await?;
    known.push(new_certificate(namespace, &known).await?);
    settled(namespace, CHANGE_TIMEOUT).await?;
    never(OBSERVATION_TIME, || async {
        Ok((!is_waiting().await?).then_some("the member has switched early"))
    })
    .await?;
    connect(&host, &old).await.context("a client with only the old CA")?;

    patch(namespace, r#"{"tls": {"caOverlap": "0s"}}"#).await?;
    new_certificate(namespace, &known).await?;
    connect(&host, &new).await.context("a client with only the new CA")?;
    until("the old CA and the time of the switch are gone", CHANGE_TIMEOUT, || async {
        Ok((published_cas(namespace).await? == new && !is_waiting().await?).then_some(()))
    })
    .await
}

/// Adds the IP address of the client Service to the certificate, because this machine does not use the cluster's DNS.
pub async fn certify_service_ip(namespace: &str) -> anyhow::Result<()> {
    let host = service_ip(namespace, "main-client").await?;
    patch(namespace, &format!(r#"{{"tls": {{"extraSANs": [{host:?}]}}}}"#)).await
}

/// Returns the transport of a client without a certificate that trusts the CAs in the discovery ConfigMap.
pub async fn published_transport(namespace: &str) -> anyhow::Result<Transport> {
    Ok(Transport::Tls { ca: published_cas(namespace).await?, identity: None })
}

/// Reads a key of the checker with TLS, as a client that trusts the CA from the discovery ConfigMap.
pub async fn read(namespace: &str, host: &str) -> anyhow::Result<()> {
    let client = connect(host, &published_cas(namespace).await?).await?;
    let (data, _) = client.get_data("/e2e/keys/0").await?;
    ensure!(!data.is_empty(), "/e2e/keys/0 is empty");
    Ok(())
}

/// Waits until every port of every member has the same certificate and it is not in `known`. Returns its fingerprint.
pub async fn new_certificate(namespace: &str, known: &[Value]) -> anyhow::Result<Value> {
    until("every member has a new certificate", CHANGE_TIMEOUT, || async {
        let mut shown = Vec::new();
        for pod in pods(namespace).await? {
            shown.extend(
                certificates(namespace, &pod).await?.into_iter().map(|one| one["fingerprint"].clone()),
            );
        }
        shown.dedup();
        Ok(shown.pop().filter(|newest| shown.is_empty() && !known.contains(newest)))
    })
    .await
}

async fn connect(host: &str, ca: &str) -> anyhow::Result<Client> {
    let options = TlsOptions::new().with_pem_ca(ca)?;
    let client = Client::connector().with_tls(options).secure_connect(&format!("{host}:2281")).await;
    client.context("cannot connect with TLS")
}

/// Returns the CAs in the discovery ConfigMap, as PEM text.
pub async fn published_cas(namespace: &str) -> anyhow::Result<String> {
    let map = json(namespace, &["configmap/main-discovery"]).await?;
    Ok(map["data"]["caCertificate"].as_str().context("the ConfigMap has no CA certificate")?.to_owned())
}

/// Returns the number of CAs that the members trust, from the status.
async fn trusted_cas(namespace: &str) -> anyhow::Result<usize> {
    let main = json(namespace, &["ens/main"]).await?;
    Ok(main["status"]["tls"]["caFingerprints"].as_array().map_or(0, Vec::len))
}

pub async fn ensure_phase(namespace: &str, expected: &str) -> anyhow::Result<()> {
    let main = json(namespace, &["ens/main"]).await?;
    let phase = &main["status"]["tls"]["phase"];
    ensure!(phase == expected, "the TLS phase is {phase} instead of {expected}");
    Ok(())
}

/// Returns the TLS mode and the certificate of each port, from a member's report.
async fn certificates(namespace: &str, pod: &Value) -> anyhow::Result<Vec<Value>> {
    let name = pod["metadata"]["name"].as_str().context("the pod has no name")?;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:8080/proxy/v1/member");
    let report: Value = serde_json::from_str(&kubectl(namespace, &["get", "--raw", &path]).await?)?;
    Ok(report["certificates"].as_array().cloned().unwrap_or_default())
}

/// Returns the uid and the number of restarts of each pod.
pub async fn restarts(namespace: &str) -> anyhow::Result<Vec<String>> {
    let line = |pod: &Value| {
        format!("{} {}", pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"])
    };
    Ok(pods(namespace).await?.iter().map(line).collect())
}
