//! Builds the objects for certificates: Secrets of the operator's CAs and key pairs, or a Certificate of cert-manager.
//!
//! Invariants:
//! * all members share one certificate, whose names cover present and future pods, the client Service and external addresses.
//!
//! See also: issuing certificates (`certificates`), and when (`plan::tls`).

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Secret;
use kube::api::DynamicObject;
use serde_json::json;

use super::names;
use super::services::{canonical_host, external_hosts};
use crate::certificates::CertificateSpec;
use crate::crd::{CertManagerIssuer, ClientTls, IssuerType};
use crate::desired_state::{EffectiveState, Pool};
use crate::object::{CustomMetadata, ManagedObject, ObjectKind};
use crate::observe::observed_state::ObservedState;
use crate::plan::changes::domain;
use crate::plan::is_frozen;
use crate::secret::SecretData;

/// Returns the issuer of the members' certificate.
pub fn issuer(desired: &EffectiveState) -> IssuerType {
    desired.issuer.kind.unwrap_or(IssuerType::Operator)
}

/// Returns names and lifetime of the members' certificate.
pub fn certificate_spec(desired: &EffectiveState, observed: &ObservedState) -> CertificateSpec {
    let (client, namespace) = (names::client_name(desired), &desired.namespace);
    let peers = format!("*.{}.{namespace}.svc", names::peers_name(desired));
    let service = format!("{client}.{namespace}.svc");
    let mut names = Vec::new();
    for domain in domain::of_certificate(desired, observed) {
        names.extend([format!("{peers}.{domain}"), format!("{service}.{domain}")]);
        let outside_wildcard = 0..desired.workload.hosts_outside_wildcard;
        names.extend(outside_wildcard.map(|ordinal| desired.host_in(Pool::Voters, ordinal, &domain)));
    }
    // The last one is for ports forwarded by kubectl.
    names.extend([peers, service, format!("{client}.{namespace}"), client, "localhost".to_owned()]);

    names.extend(desired.spec.tls.extra_sans.iter().map(|name| canonical_host(name)));
    if desired.client_tls() != ClientTls::Disabled || desired.spec.network.external.host_template.is_some() {
        names.extend((0..desired.size).flat_map(|ordinal| external_hosts(desired, observed, ordinal)));
    }

    // The names of a parsed certificate are sorted, too. The plan compares both lists.
    names.sort();
    names.dedup();

    // The certificate may have names for a feature that this operator does not know, or for a spec that it does not apply.
    if let Some(pair) = observed.certificates.pair()
        && is_frozen(desired, observed)
    {
        names.clone_from(&pair.names);
    }

    CertificateSpec {
        name: desired.name.clone(),
        names,
        lifetime: desired.certificates.lifetime,
        overlap: desired.certificates.overlap,
        made_for: desired.spec.tls.renew_ca_at.clone().unwrap_or_default(),
    }
}

/// Builds a Secret with CAs or a key pair. `version` is the `resourceVersion` that it replaces; `None` for a new one.
pub fn tls_secret(
    desired: &EffectiveState,
    name: String,
    data: SecretData,
    version: Option<String>,
) -> ManagedObject {
    let mut metadata = names::secret(desired, name);
    metadata["resourceVersion"] = json!(version);
    let secret = json!({"metadata": metadata, "type": "kubernetes.io/tls", "data": data});
    ManagedObject::new::<Secret>(ObjectKind::Secret, secret)
}

/// Builds the Certificate by which cert-manager issues the members' certificate.
pub fn certificate(
    desired: &EffectiveState,
    observed: &ObservedState,
    issuer: &CertManagerIssuer,
) -> ManagedObject {
    let CertificateSpec { name, names, .. } = certificate_spec(desired, observed);
    let seconds = |span: crate::base::Millis| format!("{}s", span.0 / 1000);
    let resource = ObjectKind::Certificate.resource();

    // The certificate needs both usages, since members are servers and clients of each other.
    let mut certificate = json!({
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": names::owned(desired, names::tls_secret_name(desired)),
        "spec": {
            "secretName": names::tls_secret_name(desired),
            "commonName": name,
            "dnsNames": names.iter().filter(|name| !is_address(name)).collect::<Vec<_>>(),
            "ipAddresses": names.iter().filter(|name| is_address(name)).collect::<Vec<_>>(),
            "duration": seconds(desired.certificates.lifetime),
            "renewBefore": seconds(desired.certificates.renew_before),
            "usages": ["digital signature", "server auth", "client auth"],
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
            "issuerRef": {
                "name": issuer.name,
                "kind": issuer.kind.as_deref().unwrap_or("Issuer"),
                "group": issuer.group.as_deref().unwrap_or("cert-manager.io"),
            },
        },
    });
    if let Some(metadata) = names::non_empty(&CustomMetadata::for_secrets(&desired.spec)) {
        certificate["spec"]["secretTemplate"] = json!(metadata);
    }
    ManagedObject::new::<DynamicObject>(ObjectKind::Certificate, certificate)
}

fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}
