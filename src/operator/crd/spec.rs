//! The spec of a `CoordinationEnsemble`.
//!
//! Invariants:
//! * only fields read by a validation rule or by the scale subresource have a default in the schema; all others are
//!   computed (`validate`), so that they can change with the operator's version;
//! * every list, string and map has a size limit, which keeps the cost of the rules within the API server's budget.
//!
//! See also: rules that involve several fields (`rules`), the defaults of missing fields (`validate`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::auth::AuthSpec;
use super::backup::BackupSpec;
use super::bootstrap::BootstrapSpec;
use super::deployment::DeploymentSpec;
use super::network::NetworkSpec;
use super::placement::MemberPodSpec;
use super::settings::{ConfigSpec, LoggingSpec};
use super::status::EnsembleStatus;
use super::storage::StorageSpec;
use super::tenancy::TenantsSpec;
use super::tls::TlsSpec;
use super::{AuthScheme, ClientAuth, ClientSasl, ClientTls};

/// An ensemble of coordination servers compatible with ZooKeeper's clients: its size, storage, settings and rollout.
#[derive(CustomResource, Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "CoordinationEnsemble",
    plural = "coordinationensembles",
    singular = "coordinationensemble",
    shortname = "ens",
    shortname = "cens",
    category = "quorate",
    namespaced,
    status = "EnsembleStatus",
    derive = "PartialEq",
    doc = "An ensemble of coordination servers compatible with ZooKeeper's clients.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(name = "Quorum", type_ = "string", json_path = ".status.quorum.state"),
    printcolumn(name = "Can-Lose", type_ = "integer", json_path = ".status.quorum.canLose"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.quorum.leaderPod"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version.current"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.votingMembers", priority = 1),
    printcolumn(name = "Observers", type_ = "integer", json_path = ".status.observerReplicas", priority = 1),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.quorum.epoch", priority = 1),
    printcolumn(name = "Config", type_ = "string", json_path = ".status.quorum.configVersion", priority = 1),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", remote = "Self")]
pub struct EnsembleSpec {
    /// Version of the servers, as x.y.z. It is also the image's tag unless image.tag is set. Default: the version of
    /// the operator that created the ensemble.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}$"))]
    pub version: Option<String>,
    /// The container image of the servers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image: ImageSpec,
    /// Number of members, 0 to 9. 0 hibernates the ensemble: its pods are removed, volumes and membership kept.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 0, max = 9))]
    pub replicas: i32,
    /// Where the members run. Default: in their own pods. Cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<DeploymentSpec>,
    /// Server ids, and when a new member gets its vote.
    #[serde(default)]
    pub membership: MembershipSpec,
    /// Where the first members get their data. Default: the ensemble begins empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bootstrap: BootstrapSpec,
    /// Scheduled backups. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
    /// Members without a vote, which serve reads. Their data is deleted with their pod.
    #[serde(default)]
    pub observers: ObserversSpec,
    /// Volumes of the members.
    #[serde(default)]
    pub storage: StorageSpec,
    /// Settings of the servers.
    #[serde(default)]
    pub config: ConfigSpec,
    /// Resource requests and limits of the server container. Default: requests of 100m CPU and 256Mi memory, no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Labels, annotations and scheduling of the pods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pod: MemberPodSpec,
    /// How changes are rolled out to the members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollout: RolloutSpec,
    /// The PodDisruptionBudget of the members.
    #[serde(default)]
    pub disruption: DisruptionSpec,
    /// DNS domain, ports and client service.
    #[serde(default)]
    pub network: NetworkSpec,
    /// TLS between members and for clients, and the certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: TlsSpec,
    /// Authentication of clients.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auth: AuthSpec,
    /// Tenants: applications with their own path, login and quota. Default: disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenants: Option<TenantsSpec>,
    /// Format and level of the servers' logs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub logging: LoggingSpec,
    /// Labels and annotations of the Secrets that the operator creates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secrets: SecretsSpec,
    /// Paths of the fields in use that this operator does not know, or whose value it does not know.
    #[serde(skip)]
    pub unknown_fields: BTreeSet<String>,
}

/// Labels and annotations of the Secrets that the operator creates.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
pub struct SecretsSpec {
    /// Additional labels of the Secrets. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations of the Secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
}

/// The container image of the servers.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImageSpec {
    /// Repository of the image. Default: the repository of the operator's image.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub repository: Option<String>,
    /// Tag of the image. Default: spec.version if that is set, else the tag of the operator that created the ensemble.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Digest of the image, which takes precedence over the tag. Default: the digest of the operator's image, for its own
    /// version, repository and tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"))]
    pub digest: Option<String>,
    /// When to pull the image. Default: the policy of the operator's image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<PullPolicy>,
    /// Names of Secrets with credentials for the registry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 253)))]
    pub pull_secrets: Vec<String>,
}

/// When the kubelet pulls the image. Default: the policy of the operator's image.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum PullPolicy {
    /// At every start of a pod.
    Always,
    /// Only if the node does not have it.
    IfNotPresent,
    /// Never.
    Never,
}

/// Server ids, and when a new member gets its vote.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MembershipSpec {
    /// The server id of a member is this plus the ordinal of its pod. Cannot be changed.
    #[schemars(range(min = 1, max = 246))]
    pub myid_offset: i32,
    /// What to do with an even number of replicas. Default: HoldAsObserver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub even_replicas: Option<EvenReplicas>,
    /// Limits within which a new member counts as in sync with the leader, and gets its vote.
    #[serde(skip_serializing_if = "is_default")]
    pub catch_up: CatchUpSpec,
}

/// What to do with an even number of replicas. Default: HoldAsObserver.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum EvenReplicas {
    /// The last member stays an observer: 4 replicas are 3 voters and 1 observer.
    HoldAsObserver,
    /// All members vote.
    Promote,
}

/// Limits within which a new member counts as in sync with the leader, and gets its vote.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatchUpSpec {
    /// Maximum number of transactions by which the member may lag behind the leader. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_lag_transactions: Option<i32>,
    /// Time for which the member must stay in sync, in seconds. Default: 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub settle_seconds: Option<i32>,
    /// Time after which other changes no longer wait for the member. It remains an observer until it is in sync. Default: 30m.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<DurationString>,
}

/// Members without a vote, which serve reads.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ObserversSpec {
    /// Number of observers, 0 to 32.
    #[schemars(range(min = 0, max = 32))]
    pub replicas: i32,
    /// The server id of an observer is this plus the ordinal of its pod. Cannot be changed.
    #[schemars(range(min = 1, max = 223))]
    pub myid_offset: i32,
}

/// How changes are rolled out to the members.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutSpec {
    /// Whether a rollout needs approval. Default: Automatic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<RolloutMode>,
    /// Time for which the ensemble must be healthy before the next member is restarted, in seconds. Default: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub settle_seconds: Option<i32>,
    /// Time within which a restarted member must be in sync. After that the rollout is stalled. Default: 15m.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_timeout: Option<DurationString>,
    /// Whether the leader transfers leadership before it is restarted. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer_leadership: Option<bool>,
    /// Restarts every member once whenever this value changes. Any text, such as a timestamp.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub restart_at: Option<String>,
}

/// Whether a rollout needs approval. Default: Automatic.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum RolloutMode {
    /// No approval is needed.
    Automatic,
    /// Approval is needed before the leader is restarted, and before the rollout is finalized. status.rollout.message
    /// names the annotation that approves.
    Supervised,
    /// No members are restarted.
    Paused,
}

/// The PodDisruptionBudget of the members.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisruptionSpec {
    /// Whether to create a PodDisruptionBudget. A single voter never gets one. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Number of members that may be evicted at the same time. Default: the largest number that leaves a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 4))]
    pub max_unavailable: Option<i32>,
    /// Whether pods that are not ready may be evicted regardless of the budget. Default: only while failed pods alone
    /// have used up the budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy_pod_eviction_policy: Option<UnhealthyPodEvictionPolicy>,
}

/// Whether pods that are not ready may be evicted regardless of the budget. Default: only while failed pods alone
/// have used up the budget.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum UnhealthyPodEvictionPolicy {
    /// Always, even if a healthy voter runs in the pod and only another container is not ready.
    AlwaysAllow,
    /// Only if the budget allows it.
    IfHealthyBudget,
}

/// A duration such as `30m` or `1h30m`.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
pub struct DurationString(
    #[schemars(regex(pattern = "^([0-9]{1,6}(ms|s|m|h))+$"), length(max = 32))] pub String,
);

impl EnsembleSpec {
    /// Returns whether the spec enables tenants.
    pub fn has_tenants(&self) -> bool {
        self.tenants.as_ref().is_some_and(|tenants| tenants.enabled)
    }

    /// Returns whether every client of these ports needs a valid credential.
    pub fn requires_login(&self, ports: ClientTls) -> bool {
        // The scheme digest accepts any user with any password.
        let schemes = &self.auth.enforce_schemes;
        self.auth.client_sasl == Some(ClientSasl::Required)
            || !schemes.is_empty() && !schemes.contains(&AuthScheme::Digest)
            || self.tls.client_auth == Some(ClientAuth::Need) && ports == ClientTls::Required
    }
}

impl Default for MembershipSpec {
    fn default() -> Self {
        MembershipSpec { myid_offset: 1, even_replicas: None, catch_up: CatchUpSpec::default() }
    }
}

impl Default for ObserversSpec {
    fn default() -> Self {
        ObserversSpec { replicas: 0, myid_offset: 64 }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn default_replicas() -> i32 {
    3
}
