//! The custom resource `CoordinationTenant`.
//!
//! Invariants:
//! * the path cannot change, since the data would stay behind;
//! * every string that a rule reads has a size limit, which keeps the rules within the API server's budget.
//!
//! See also: what an ensemble allows its tenants (`tenancy`), their controller (`crate::tenant`).

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::tenancy::TenantQuotaSpec;

/// An application's part of an ensemble: a fenced path, a login, and a Secret with all that a client needs.
#[derive(CustomResource, Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "CoordinationTenant",
    plural = "coordinationtenants",
    singular = "coordinationtenant",
    shortname = "cten",
    category = "quorate",
    namespaced,
    status = "TenantStatus",
    derive = "PartialEq",
    doc = "An application's part of a CoordinationEnsemble.",
    printcolumn(name = "Ensemble", type_ = "string", json_path = ".spec.ensemble.name"),
    printcolumn(name = "Path", type_ = "string", json_path = ".status.path"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secretName"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(
        name = "Isolated",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Isolated\")].status"
    ),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".status.usage.nodes"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.usage.bytes"),
    printcolumn(
        name = "At-Quota",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"AtQuota\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", remote = "Self")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.path) == has(oldSelf.path) && (!has(self.path) || self.path == oldSelf.path)",
        "message": "path is fixed for the life of the tenant; create another tenant and copy the data"
    }
]))]
pub struct CoordinationTenantSpec {
    /// The ensemble, whose spec.tenants must allow this namespace. A change moves the login, and then the Secret once
    /// the old sessions have expired. It copies and deletes no data.
    pub ensemble: EnsembleReference,
    /// The tenant's path. Any other than the default needs a grant in the ensemble. Cannot be changed. Default:
    /// /tenants/NAMESPACE/NAME.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 512), regex(pattern = r"^(/[^/]+)+$"))]
    pub path: Option<String>,
    /// Limits for the nodes at and below the path. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<TenantQuotaSpec>,
    /// Enforce refuses other clients at the path; Report only counts and logs them. Default: Enforce.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<FenceMode>,
    /// Name of the Secret that the operator creates for the application. Default: NAME-zookeeper.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub secret_name: Option<String>,
    /// Whether the data stays when the tenant is deleted: Retain or Delete. Default: Retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_deleted: Option<DataRetention>,
    /// Paths of the fields in use that this operator does not know, or whose value it does not know.
    #[serde(skip)]
    pub unknown_fields: BTreeSet<String>,
}

/// A reference to a CoordinationEnsemble.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
pub struct EnsembleReference {
    /// Name of the ensemble.
    #[schemars(length(min = 1, max = 40), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Namespace of the ensemble. Default: that of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,
}

/// Enforce refuses other clients at the path; Report only counts and logs them. Default: Enforce.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum FenceMode {
    /// Other clients are refused.
    Enforce,
    /// Refusals are only counted and logged.
    Report,
}

/// Whether the data stays when the tenant is deleted: Retain or Delete. Default: Retain.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum DataRetention {
    /// The data stays behind its fence.
    Retain,
    /// The data is deleted.
    Delete,
}

/// The observed state of a tenant.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantStatus {
    /// The generation of the spec that this status is based on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The tenant's path, once the tenant is admitted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The SASL user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Name of the Secret for the application.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret_name: String,
    /// NAMESPACE/NAME of the ensemble to which the Secret leads. During a move, that is the old one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ensemble: String,
    /// The longest session timeout of that ensemble, in milliseconds. A move waits this long, even if the ensemble is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_session_timeout: Option<i32>,
    /// The move that revokes the login in that ensemble. The condition Ready says how far it has got.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_move: Option<TenantMove>,
    /// The usage at and below the path. It is updated about twice a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<TenantUsage>,
    /// The last rotation of the password that has reached the Secret. The condition Rotating says how far it has got.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation: Option<PasswordRotation>,
    /// Settings of the ensemble that may keep the application out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The conditions Ready, Isolated, AtQuota and Rotating.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A move of a tenant to another ensemble.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantMove {
    /// NAMESPACE/NAME of the new ensemble.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub to: String,
    /// When the sessions in the old ensemble will have expired. Absent until the revocation is certain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_until: Option<Time>,
    /// Whether the wait is over, so that the Secret may lead to the new ensemble.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub switching: bool,
}

/// A rotation of a tenant's password.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PasswordRotation {
    /// The value of the annotation quorate.dev/rotate-password that needs no further rotation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// The value of the annotation quorate.dev/finish-rotation that finishes this rotation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// When the Secret got the next password. The finish waits for two minutes, so that every mounted copy has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_change_time: Option<Time>,
    /// Connections that the finish would close. Absent while a member cannot say, and after the finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_password_connections: Option<u64>,
}

/// The usage of a tenant, as its quota counts it.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantUsage {
    /// Number of nodes.
    pub nodes: u64,
    /// Size of the data of all nodes.
    pub bytes: u64,
    /// Writes beyond the quota that the leader has counted since its start.
    pub quota_refusals: u64,
    /// When quotaRefusals last rose. Cleared after five minutes, or when the usage falls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_refusal_time: Option<Time>,
    /// The leader's pod, and the version of the tenant's settings there. Counts of different sources are not compared.
    pub source: String,
    /// When the usage last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_update_time: Option<Time>,
}
