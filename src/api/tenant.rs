//! Tenants on the admin port. Only an administrator may use these routes; an error is `{"error": TEXT}`.
//!
//! | Request | Body | Reply |
//! | --- | --- | --- |
//! | `GET /v1/tenants` | | [`TenantsReport`] |
//! | `PUT /v1/tenants/NAME` | [`TenantChange`] | 400 if it is invalid, 409 for a conflict, 503 to try again |
//! | `DELETE /v1/tenants/NAME` | [`TenantRemoval`] | the same, or 404 |
//!
//! See also: `docs/internals/tenants.md`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The data of a tenant's entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantSpec {
    pub path: String,
    pub mode: TenantMode,
    /// The identities that may read and write, as `SCHEME:ID`.
    pub writers: Vec<String>,
    /// The identities that may only read.
    pub readers: Vec<String>,
    pub quota: TenantQuota,
    /// `NAMESPACE/NAME` of the resource, if the operator manages the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl TenantSpec {
    /// Returns this entry with a fence that admits nobody.
    pub fn to_closed(&self) -> TenantSpec {
        TenantSpec { mode: TenantMode::Enforce, writers: Vec::new(), readers: Vec::new(), ..self.clone() }
    }

    pub fn is_closed(&self) -> bool {
        self.mode == TenantMode::Enforce && self.writers.is_empty() && self.readers.is_empty()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TenantMode {
    #[default]
    Enforce,
    /// Refusals are only counted and logged.
    Report,
}

/// Limits for the nodes at and below a tenant's path; `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantQuota {
    pub nodes: Option<u64>,
    /// Size of their data.
    pub bytes: Option<u64>,
}

impl TenantQuota {
    /// Memory of a node without its path and data.
    const NODE_BYTES: u64 = 100;

    /// Returns the least size of a tree that has reached all these quotas. A missing limit adds nothing.
    pub fn total_bytes(quotas: impl Iterator<Item = TenantQuota>) -> u64 {
        let parts = quotas
            .flat_map(|quota| [quota.bytes, quota.nodes.map(|nodes| nodes.saturating_mul(Self::NODE_BYTES))]);
        parts.flatten().fold(0, u64::saturating_add)
    }
}

/// The order to add or change a tenant. Its path cannot change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantChange {
    pub spec: TenantSpec,
    /// The version that the entry must have; `None` if there must be no such tenant.
    pub version: Option<i32>,
    /// Whether a new tenant may have a path that exists.
    pub adopts_data: bool,
}

/// The order to remove a tenant. By default, its fence stays, with an entry that admits nobody.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantRemoval {
    /// The version that the entry must have.
    pub version: i32,
    pub deletes_data: bool,
    /// Whether the fence goes although the data stays, which only its ACLs then protect.
    pub opens_data: bool,
}

/// The tenants as one member sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantsReport {
    pub tenants: Vec<TenantReport>,
    /// The users of `quorate.tenantUsers` that can log in, each with the SHA-256 of `USER:PASSWORD` in hex.
    pub logins: BTreeMap<String, String>,
    /// Those of them that also have a next password.
    pub rotations: BTreeMap<String, UserRotation>,
}

/// The rotation of one user's password, as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UserRotation {
    /// The SHA-256 of `USER:PASSWORD` in hex, for the next password.
    pub next_login: String,
    /// Number of connections to this member that the end of the rotation would close.
    pub old_password_connections: u64,
    /// Whether a client with the old password may be about to reconnect, so that no member counts it.
    pub awaits_clients: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantReport {
    pub name: String,
    pub version: i32,
    #[serde(flatten)]
    pub spec: TenantSpec,
    pub nodes: u64,
    pub bytes: u64,
    /// Requests that this member has refused at the fence since its start, or in the mode `report` would have.
    pub refusals: u64,
    /// The same for the quota.
    pub quota_refusals: u64,
    /// In the mode `report`: the clients that `enforce` would refuse.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_clients: Vec<RefusedClient>,
    /// Whether some of them were dropped, because the list was full.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refused_clients_truncated: bool,
}

/// The clients with the same logins, or the anonymous ones of one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RefusedClient {
    /// As `SCHEME:ID`, without the hash of a digest.
    pub identities: Vec<String>,
    /// Reads and watch events.
    pub reads: u64,
    pub writes: u64,
    /// Watches that are registered now.
    pub watches: u64,
    /// When it was last seen, in milliseconds since 1970. With watches that is now.
    pub last_seen_ms: i64,
    pub last_address: String,
}

/// What a member with tenants tells everybody in its own report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FenceReport {
    pub tenants: usize,
    /// How many of them have the mode `report`.
    pub reporting: usize,
    /// The servers outside the membership that get all data from this one, such as "sidecar at 10.0.0.7".
    pub outsiders: Vec<String>,
    /// A sentence with a remedy for an open quorum port, and one for an open root.
    pub warnings: Vec<String>,
    /// [`TenantQuota::total_bytes`] of all tenants.
    pub quota_bytes: u64,
    /// The largest tree for its memory limit, or without one for its machine; `None` if that is unknown.
    pub capacity_bytes: Option<u64>,
}

impl FenceReport {
    /// The first word of an entry in `outsiders`, as every release writes it.
    pub const STANDBY: &str = "standby";
    pub const SIDECAR: &str = "sidecar";
    /// The start of the warning about an open root, as every release writes it.
    pub const OPEN_ROOT: &str = "/ is open";
}
