//! The part of the spec for the authentication of clients.
//!
//! Invariants:
//! * passwords are in Secrets, never in the resource.
//!
//! See also: certificates (`tls`), the settings of the servers (`render::config`).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Authentication of clients.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthSpec {
    /// Users with passwords by SASL (DIGEST-MD5): Disabled, Optional or Required. Default: Disabled, with tenants Optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_sasl: Option<ClientSasl>,
    /// Name of a Secret whose keys are users, and whose values are their passwords. Default: NAME-users, which the operator
    /// creates with the user client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// Clients must authenticate by one of these schemes before other requests. Empty if authentication is optional.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 3))]
    pub enforce_schemes: Vec<AuthScheme>,
    /// Whether the operator gives the root node to the user super whenever every client may write to it, also in an existing
    /// or restored tree. Any other ACL stays. Needs tenants.enabled. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub close_root: Option<bool>,
}

impl AuthSpec {
    pub fn closes_root(&self) -> bool {
        self.close_root == Some(true)
    }
}

/// Whether clients authenticate with user and password by SASL (DIGEST-MD5). Default: Disabled, with tenants Optional.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ClientSasl {
    /// Clients cannot use SASL.
    Disabled,
    /// Clients may use SASL.
    Optional,
    /// Clients must use SASL.
    Required,
}

/// An authentication scheme.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthScheme {
    /// User and password by SASL.
    Sasl,
    /// Client certificate.
    X509,
    /// User and password in an auth request.
    Digest,
}
