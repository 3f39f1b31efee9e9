//! Scenarios of an ensemble whose certificate cert-manager issues.
//!
//! Invariants:
//! * clients write all the time, and no pod is restarted for a renewal;
//! * cert-manager serves this namespace only, and is deleted with it.
//!
//! See also: certificates of the operator's own CA (`tls`), the steps to another CA (`issuers`).

use anyhow::ensure;
use serde_json::json;

use crate::scenarios::issuers::{self, TlsSecret};
use crate::scenarios::tls;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    apply, condition, ensemble, json, kubectl, patch, reaches, service_ip, settled, until, wait,
};
use crate::support::report::{Disruption, Report};

/// The cert-manager Deployment, with all permissions in its namespace.
const CERT_MANAGER: &str = r#"{apiVersion: v1, kind: List, items: [
    {apiVersion: v1, kind: ServiceAccount, metadata: {name: cert-manager}},
    {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: cert-manager}, rules: [
        {apiGroups: ["*"], resources: ["*"], verbs: ["*"]}]},
    {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: cert-manager},
        roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: cert-manager},
        subjects: [{kind: ServiceAccount, name: cert-manager}]},
    {apiVersion: apps/v1, kind: Deployment, metadata: {name: cert-manager}, spec: {
        selector: {matchLabels: {app: cert-manager}}, template: {metadata: {labels: {app: cert-manager}}, spec: {
            serviceAccountName: cert-manager, containers: [{name: controller, image: "cert-manager:e2e",
                imagePullPolicy: Never, args: [$(NAMESPACE)], env: [{name: NAMESPACE, valueFrom: {
                    fieldRef: {fieldPath: metadata.namespace}}}]}]}}}}]}"#;

/// A self-signed CA, and the issuer `NAME` that uses it.
const ISSUER: &str = r#"{apiVersion: v1, kind: List, items: [
    {apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: self-signed}, spec: {selfSigned: {}}},
    {apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: NAME-ca}, spec: {
        isCA: true, commonName: NAME, secretName: NAME-ca, privateKey: {algorithm: ECDSA, size: 256},
        issuerRef: {name: self-signed}}},
    {apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: NAME}, spec: {ca: {secretName: NAME-ca}}}]}"#;

/// Renews the certificate after half a minute. One hour is the shortest lifetime that cert-manager's webhook accepts.
const TLS: &str = "{certificateLifetime: 1h, renewBefore: 59m30s, \
                   issuer: {type: CertManager, certManager: {name: company}}}";

/// The certificate gets another host name, is renewed twice before it expires, and is issued again after its Secret is deleted.
pub async fn renewals(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, CERT_MANAGER).await?;
    create_issuer(namespace, "company").await?;
    ensemble(namespace, &format!("{{replicas: 3, tls: {TLS}, {DEFAULT_STORAGE}}}")).await?;
    let time = settled(namespace, READY_TIMEOUT).await?;
    report.log(format!("ready with a certificate after {:.0} s", time.as_secs_f64()));
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = tls::restarts(namespace).await?;
    let mut known = vec![tls::new_certificate(namespace, &[]).await?];

    let host = service_ip(namespace, "main-client").await?;
    patch(namespace, &format!(r#"{{"tls": {{"extraSANs": [{host:?}]}}}}"#)).await?;
    until("a client connects with TLS", CHANGE_TIMEOUT, || async {
        Ok(tls::read(namespace, &host).await.ok())
    })
    .await?;
    for _ in 0..2 {
        known.push(tls::new_certificate(namespace, &known).await?);
    }
    report.log("two renewed certificates were in use on every port");

    kubectl(namespace, &["delete", "secret/main-tls"]).await?;
    known.push(tls::new_certificate(namespace, &known).await?);
    tls::read(namespace, &host).await?;
    wait(namespace, "ens/main", "condition=Ready", CHANGE_TIMEOUT).await?;
    let (status, reason) = condition(namespace, "CertificatesReady").await?;
    ensure!((&*status, &*reason) == ("True", "Valid"), "certificates are {status}, {reason}");
    ensure!(tls::restarts(namespace).await? == before, "a server was restarted");
    report.check_clients(Disruption::None, &checker.end().await?)
}

/// An ensemble moves from the operator's CA to cert-manager, to another issuer, and back, each time by the manual's steps.
pub async fn moves(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, CERT_MANAGER).await?;
    issuers::create_ensemble(namespace).await?;

    for issuer in ["company", "successor"] {
        create_issuer(namespace, issuer).await?;
        let next = request_certificate(namespace, issuer).await?;
        let checker = issuers::bridge_to(namespace, issuer, &next, report).await?;

        // What the previous issuer left under this name would be mounted before cert-manager replaces it.
        kubectl(namespace, &["delete", "--ignore-not-found", "certificate/main-tls", "secret/main-tls"])
            .await?;
        let spec = json!({"type": "CertManager", "certManager": {"name": issuer}, "secretName": null});
        issuers::set_issuer(namespace, spec).await?;
        issuers::ensure_only_ca(namespace, &next.ca).await?;
        report.check_clients(Disruption::Restarts, &checker.end().await?)?;
        report.log(format!("moved to the issuer {issuer}"));
    }

    kubectl(namespace, &["delete", "secret/main-ca"]).await?;
    kubectl(namespace, &["label", "secret/main-tls", "quorate.dev/ensemble=main"]).await?;
    patch(namespace, r#"{"tls": {"issuer": null}}"#).await?;
    kubectl(namespace, &["delete", "certificate/main-tls"]).await?;
    finish_return(namespace, report).await
}

/// Completes the return to the operator's CA, which runs like a rotation once the operator has adopted the Secret `main-tls`.
async fn finish_return(namespace: &str, report: &Report) -> anyhow::Result<()> {
    until("the status has the time of the switch", CHANGE_TIMEOUT, || async {
        Ok(json(namespace, &["ens/main"]).await?["status"]["tls"]["caSwitchAt"].is_string().then_some(()))
    })
    .await?;
    let checker = issuers::start_clients(namespace).await?;
    reaches(namespace, &["Ready"], ROLLOUT_TIMEOUT).await?;

    patch(namespace, r#"{"tls": {"caOverlap": "0s"}}"#).await?;
    let ca = issuers::secret_value(namespace, "main-ca", "tls.crt").await?;
    issuers::ensure_only_ca(namespace, &ca).await?;
    report.log("returned to the operator's CA");
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

async fn create_issuer(namespace: &str, name: &str) -> anyhow::Result<()> {
    apply(namespace, &ISSUER.replace("NAME", name)).await?;
    wait(namespace, &format!("issuer/{name}"), "condition=Ready", CHANGE_TIMEOUT).await.map(drop)
}

/// Returns a certificate of `issuer` for the members.
async fn request_certificate(namespace: &str, issuer: &str) -> anyhow::Result<TlsSecret> {
    let name = format!("{issuer}-members");
    let spec = json!({
        "secretName": name, "issuerRef": {"name": issuer}, "commonName": "main",
        "dnsNames": issuers::member_names(namespace), "ipAddresses": [service_ip(namespace, "main-client").await?],
        "usages": ["digital signature", "server auth", "client auth"],
    });
    let certificate = json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": name}, "spec": spec});
    apply(namespace, &certificate.to_string()).await?;
    wait(namespace, &format!("certificate/{name}"), "condition=Ready", CHANGE_TIMEOUT).await?;
    TlsSecret::read(namespace, &name).await
}
