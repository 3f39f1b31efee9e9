//! The scenario of an ensemble whose certificate cert-manager issues.
//!
//! Invariants:
//! * clients write all the time, and no pod is restarted for a certificate;
//! * cert-manager serves this namespace only, and is deleted with it.
//!
//! See also: certificates of the operator's own CA (`tls`).

use anyhow::ensure;

use crate::scenarios::tls;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{apply, condition, ensemble, kubectl, patch, service_ip, settled, until, wait};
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

/// A self-signed CA, and the issuer that uses it.
const ISSUER: &str = r#"{apiVersion: v1, kind: List, items: [
    {apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: self-signed}, spec: {selfSigned: {}}},
    {apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: authority}, spec: {
        isCA: true, commonName: authority, secretName: authority, privateKey: {algorithm: ECDSA, size: 256},
        issuerRef: {name: self-signed}}},
    {apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: company}, spec: {ca: {secretName: authority}}}]}"#;

/// Renews the certificate after half a minute. One hour is the shortest lifetime that cert-manager's webhook accepts.
const TLS: &str = "{certificateLifetime: 1h, renewBefore: 59m30s, \
                   issuer: {type: CertManager, certManager: {name: company}}}";

/// The certificate gets another host name, is renewed twice before it expires, and is issued again after its Secret is deleted.
pub async fn renewals(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, CERT_MANAGER).await?;
    apply(namespace, ISSUER).await?;
    wait(namespace, "issuer/company", "condition=Ready", CHANGE_TIMEOUT).await?;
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
