//! The part of the spec for TLS, and its part of the status.
//!
//! Invariants:
//! * private keys are in Secrets, never in the resource.
//!
//! See also: issuing certificates (`certificates`), the steps by which members change to TLS (`plan::tls`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::{DurationString, is_default};
use super::status_enums::OpenEnum;
use crate::desired_state::PeerTlsMode;

/// TLS between members and for clients, and the certificates.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsSpec {
    /// Whether members use TLS between each other. A change is applied in steps, without downtime. Default: Required; Disabled
    /// for an ensemble that was created by an operator without TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumTls>,
    /// Open client ports: with TLS, without TLS, or both. Default: Both; Disabled for an ensemble that was created by an operator
    /// without TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientTls>,
    /// Whether clients with TLS must present a certificate. Default: None.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_auth: Option<ClientAuth>,
    /// Name of a Secret whose ca.crt contains additional CAs of client certificates.
    #[serde(rename = "clientCASecret", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_ca_secret: Option<String>,
    /// Issuer of the members' certificate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub issuer: IssuerSpec,
    /// Lifetime of a new certificate. Default: 2160h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_lifetime: Option<DurationString>,
    /// Time before its expiry at which a certificate is renewed. Default: a third of certificateLifetime.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renew_before: Option<DurationString>,
    /// Time that clients get to load a new CA before members switch to it, and for which the replaced CA is then still trusted.
    /// With 0s, as after a leak, members switch as soon as all of them trust the new CA. Default: 24h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_overlap: Option<DurationString>,
    /// Rotates the operator's CA, without a restart, whenever this value changes, for example to today's date.
    #[serde(rename = "renewCAAt", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub renew_ca_at: Option<String>,
    /// Additional DNS names and IP addresses for the certificate, by which clients connect to members.
    #[serde(default, rename = "extraSANs", skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(regex(pattern = r"^[A-Za-z0-9*]([-A-Za-z0-9.:]{0,251}[A-Za-z0-9])?$"))
    )]
    pub extra_sans: Vec<String>,
}

/// Whether members use TLS between each other. A change is applied in steps, without downtime. Default: Required; Disabled for
/// an ensemble that was created by an operator without TLS.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum QuorumTls {
    /// Connections without TLS.
    Disabled,
    /// Connections with mutual TLS.
    Required,
}

/// Open client ports: with TLS, without TLS, or both. Default: Both; Disabled for an ensemble that was created by an operator
/// without TLS.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ClientTls {
    /// Only the port without TLS.
    Disabled,
    /// The ports with and without TLS.
    Both,
    /// Only the port with TLS.
    Required,
}

/// Whether clients with TLS must present a certificate. Default: None.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ClientAuth {
    /// Clients need no certificate.
    None,
    /// A certificate is optional, but must be trusted.
    Want,
    /// A trusted certificate is required.
    Need,
}

/// Issuer of the members' certificate.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerSpec {
    /// Operator for a CA that the operator creates, CertManager, or Secret for a certificate that you provide. Default: Operator.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<IssuerType>,
    /// The issuer of cert-manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_manager: Option<CertManagerIssuer>,
    /// Name of the Secret with tls.crt, tls.key and ca.crt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// Operator for a CA that the operator creates, CertManager, or Secret for a certificate that you provide. Default: Operator.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum IssuerType {
    /// A CA that the operator creates for the ensemble.
    Operator,
    /// An issuer of cert-manager.
    CertManager,
    /// A Secret with a certificate from the user.
    Secret,
}

/// An issuer of cert-manager.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertManagerIssuer {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Issuer or ClusterIssuer. Default: Issuer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of the issuer. Default: cert-manager.io.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// TLS of the ensemble.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsStatus {
    /// TLS between members: Disabled, Accepting (connects without TLS, accepts both), Connecting (connects with TLS,
    /// accepts both) or Required.
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub phase: OpenEnum<PeerTlsMode>,
    /// SHA-1 fingerprints of the certificates that members trust.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ca_fingerprints: Vec<String>,
    /// End of the validity of the members' certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Time>,
    /// Time at which the operator renews the certificate; absent for another issuer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_renewal: Option<Time>,
    /// Time at which members switch to a new CA, which clients must trust by then; absent unless that time is still to come.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_switch_at: Option<Time>,
}
