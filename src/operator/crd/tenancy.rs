//! The part of an ensemble's spec that enables tenants, and says who may have them.
//!
//! Invariants:
//! * only `enabled` reaches the pod template, so that no other change restarts a member.
//!
//! See also: the resource of a tenant (`tenant`).

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Tenants: applications with their own path, login and quota.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
pub struct TenantsSpec {
    /// Whether the members enforce tenants. Also enables SASL. A change restarts each member once.
    pub enabled: bool,
    /// The namespaces that may have tenants. That of the ensemble always may; list it to give it a bound or grants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub namespaces: Vec<TenantNamespace>,
}

/// A namespace that may have tenants.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
pub struct TenantNamespace {
    /// Name of the namespace.
    #[schemars(length(max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Limits for the sum of the quotas of its tenants. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<TenantQuotaSpec>,
    /// Grants: paths that its tenants may have besides their default ones, with any data that is there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 1024), regex(pattern = "^(/[^/]+)+$")))]
    pub paths: Vec<String>,
}

/// Limits for nodes and their data.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
pub struct TenantQuotaSpec {
    /// Maximum number of nodes. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub nodes: Option<u64>,
    /// Maximum size of their data, such as 256Mi. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("pattern" = crate::quantity::PATTERN))]
    pub bytes: Option<Quantity>,
}
