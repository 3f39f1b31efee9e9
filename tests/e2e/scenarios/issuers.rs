//! The manual's steps that move an ensemble to another CA, and their scenario with Secrets of the user.
//!
//! Invariants:
//! * any two certificates that are in use at the same time trust each other;
//! * clients write with TLS, and trust only what the discovery ConfigMap has published.
//!
//! See also: the same with cert-manager (`cert_manager`), a move without these steps (`refusals`).

use anyhow::{Context as _, ensure};
use quorate_security::authority::IssuedCertificate;
use serde_json::{Value, json};

use crate::scenarios::rollouts::leader;
use crate::scenarios::tls::{certify_service_ip, new_certificate, published_cas, published_transport};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, FAST_ROLLOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::checker::Checker;
use crate::support::cluster::{
    apply, ensemble, kubectl, patch, pods, reaches, restart_pod, service_ip, settled, until,
};
use crate::support::report::{Disruption, Report};
use crate::support::transport::{Admission, Transport, issue_by_new_ca};

/// The content of a Secret with the members' certificate.
pub struct TlsSecret {
    pub own: IssuedCertificate,
    /// The trusted CAs, as PEM text.
    pub ca: String,
}

impl TlsSecret {
    /// Issues a certificate for the members by a new CA named `authority`.
    pub async fn from_new_ca(namespace: &str, authority: &str) -> anyhow::Result<TlsSecret> {
        let ([client, peers], ip) = (member_names(namespace), service_ip(namespace, "main-client").await?);
        let (ca, own) = issue_by_new_ca(authority, &[&client, &peers, &ip])?;
        Ok(TlsSecret { own, ca })
    }

    pub async fn read(namespace: &str, name: &str) -> anyhow::Result<TlsSecret> {
        let value = |key| secret_value(namespace, name, key);
        let own = IssuedCertificate { certificate: value("tls.crt").await?, key: value("tls.key").await? };
        Ok(TlsSecret { own, ca: value("ca.crt").await? })
    }

    /// Creates or replaces the Secret `name`.
    pub async fn write(&self, namespace: &str, name: &str) -> anyhow::Result<()> {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": self.own.certificate, "tls.key": self.own.key, "ca.crt": self.ca},
        });
        apply(namespace, &secret.to_string()).await
    }
}

/// Returns the text under a key of a Secret.
pub async fn secret_value(namespace: &str, name: &str, key: &str) -> anyhow::Result<String> {
    let template = format!("go-template={{{{index .data {key:?} | base64decode}}}}");
    kubectl(namespace, &["get", "secret", name, "-o", &template]).await
}

/// Returns the names that the manual demands of the members' certificate.
pub fn member_names(namespace: &str) -> [String; 2] {
    [format!("main-client.{namespace}.svc"), format!("*.main-peers.{namespace}.svc.cluster.local")]
}

/// An ensemble moves to a Secret from another CA. Hibernated, it returns to the operator's CA without any step.
pub async fn another_ca(namespace: &str, report: &Report) -> anyhow::Result<()> {
    create_ensemble(namespace).await?;
    let company = TlsSecret::from_new_ca(namespace, "company").await?;
    let checker = bridge_to(namespace, "company", &company, report).await?;
    company.write(namespace, "company").await?;
    ensure_only_ca(namespace, &company.ca).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)?;
    report.log("moved to another CA");

    patch(namespace, r#"{"replicas": 0}"#).await?;
    until("the pods are gone", CHANGE_TIMEOUT, || async {
        Ok(pods(namespace).await?.is_empty().then_some(()))
    })
    .await?;
    patch(namespace, r#"{"tls": {"issuer": null}}"#).await?;
    reaches(namespace, &[], CHANGE_TIMEOUT).await?;
    patch(namespace, r#"{"replicas": 3}"#).await?;
    settled(namespace, READY_TIMEOUT).await?;
    ensure_only_ca(namespace, &secret_value(namespace, "main-ca", "tls.crt").await?).await
}

/// Creates an ensemble with the operator's CA, to which this machine can connect with TLS.
pub async fn create_ensemble(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {FAST_ROLLOUT}, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    open_to_this_machine(namespace).await
}

/// Waits until the members use a certificate with the IP address of the client Service.
pub async fn open_to_this_machine(namespace: &str) -> anyhow::Result<()> {
    let known = [new_certificate(namespace, &[]).await?];
    certify_service_ip(namespace).await?;
    new_certificate(namespace, &known).await.map(drop)
}

/// Starts clients that write with TLS, and trust the CAs that are published now.
pub async fn start_clients(namespace: &str) -> anyhow::Result<Checker> {
    Checker::start_at(published_transport(namespace).await?.endpoint(namespace).await?).await
}

/// Moves the members from the Secret `main-tls` to the Secret `name`, which has the certificate of `next` and trusts both CAs.
/// Returns the clients that have loaded both CAs.
pub async fn bridge_to(
    namespace: &str,
    name: &str,
    next: &TlsSecret,
    report: &Report,
) -> anyhow::Result<Checker> {
    let current = TlsSecret::read(namespace, "main-tls").await?;
    let both = format!("{}{}", current.ca, next.ca);
    let use_secret = async |name: &str, own: &IssuedCertificate| {
        TlsSecret { own: own.clone(), ca: both.clone() }.write(namespace, name).await?;
        set_issuer(namespace, json!({"type": "Secret", "secretName": name, "certManager": null})).await
    };

    let checker = start_clients(namespace).await?;
    use_secret(&format!("bridge-to-{name}"), &current.own).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)?;
    ensure!(published_cas(namespace).await? == both, "the discovery ConfigMap does not have both CAs");

    let checker = start_clients(namespace).await?;
    use_secret(name, &next.own).await?;
    let transport = Transport::Tls { ca: next.ca.clone(), identity: None };
    transport.ensure(namespace, Admission::Admitted).await.context("a client with only the new CA")?;
    Ok(checker)
}

/// Merges fields into `tls.issuer`, and waits until the ensemble is Ready.
pub async fn set_issuer(namespace: &str, issuer: Value) -> anyhow::Result<()> {
    patch(namespace, &json!({"tls": {"issuer": issuer}}).to_string()).await?;
    let ready = reaches(namespace, &["Ready"], ROLLOUT_TIMEOUT).await;
    ready.map(drop).with_context(|| format!("the issuer {issuer}"))
}

/// Waits until only `ca` is published. Checks that the leader can restart, and that all members have a certificate of `ca`.
pub async fn ensure_only_ca(namespace: &str, ca: &str) -> anyhow::Result<()> {
    until("only the new CA is published", CHANGE_TIMEOUT, || async {
        Ok((published_cas(namespace).await? == ca).then_some(()))
    })
    .await?;
    restart_pod(namespace, &leader(namespace).await?, READY_TIMEOUT).await?;
    reaches(namespace, &["Ready"], READY_TIMEOUT).await?;
    published_transport(namespace).await?.ensure(namespace, Admission::Admitted).await
}
