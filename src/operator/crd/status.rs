//! The status of a `CoordinationEnsemble`.
//!
//! Invariants:
//! * the operator can rebuild a lost status from other objects and from the servers' reports.
//!
//! See also: computing the status (`crate::status`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::is_default;
use super::status_enums::{
    EnsemblePhase, MemberPool, MemberState, OpenEnum, OperationKind, OperationStep, QuorumHealth,
};
use super::tls::TlsStatus;

/// The observed state of an ensemble.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EnsembleStatus {
    /// The generation of the spec that this status is based on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Summary: Pending, Bootstrapping, Running, Scaling, Updating, Recovering, Hibernated, Paused or Failed.
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub phase: OpenEnum<EnsemblePhase>,
    /// Identity of the ensemble, which is also stored on the disk of every member.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ensemble_id: String,
    /// Number of existing pods, without observers.
    pub replicas: i32,
    /// Number of ready pods, without observers.
    pub ready_replicas: i32,
    /// Number of pods that use the target template, without observers.
    pub updated_replicas: i32,
    /// Number of members with a vote in the committed configuration.
    pub voting_members: i32,
    /// Number of existing observer pods.
    pub observer_replicas: i32,
    /// Number of observer pods that are ready.
    pub ready_observers: i32,
    /// Label selector for the pods, without observers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub selector: String,
    /// State of the quorum, which is required for writes.
    pub quorum: QuorumStatus,
    /// All members that have a pod or are in the committed configuration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"]))]
    pub members: Vec<MemberStatus>,
    /// Versions of the servers.
    pub version: VersionStatus,
    /// Progress of the rollout.
    pub rollout: RolloutStatus,
    /// The current change of the membership.
    pub operation: OperationStatus,
    /// Requested sizes of the volumes.
    pub storage: StorageStatus,
    /// TLS between members, and their certificate.
    pub tls: TlsStatus,
    /// Times of the scheduled backups.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: BackupStatus,
    /// Addresses for clients.
    pub endpoints: EndpointsStatus,
    /// Sidecars of applications.
    pub sidecars: SidecarsStatus,
    /// The operator that manages the ensemble.
    pub operator: OperatorStatus,
    /// The last known size of the tree in memory, in MiB, with which a lower memory limit is compared.
    #[serde(skip_serializing_if = "is_default")]
    pub tree_mebibytes: i64,
    /// The highest epoch that a member has reported. Never decreases.
    pub highest_epoch_seen: i64,
    /// The highest zxid that a member has reported, updated at most once a minute.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub highest_zxid_seen: String,
    /// Computed values of settings that the spec omits.
    pub effective: EffectiveStatus,
    /// Conditions of the ensemble. The documentation describes their types and reasons.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Times of the scheduled backups.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// Time at which the last successful backup was complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_successful_time: Option<Time>,
    /// Time at which the last backup was due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// Time at which the schedule asks for the backup after the last successful one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_time: Option<Time>,
    /// URL or path of the last successful backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_file: Option<String>,
    /// PVC or endpoint that has the last successful backup; empty for a cloud's own endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_store: Option<String>,
    /// URL or path of the newest backup of another ensemble in the same folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_foreign_file: Option<String>,
}

/// The operator that manages the ensemble, and another one that also watches it.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct OperatorStatus {
    /// Namespace of the operator that manages the ensemble.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Namespace of another operator that watches the ensemble, but does not change it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rival: String,
    /// Time of the last query by the other operator, whether the managing one still runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked: Option<Time>,
    /// Time of the last query that the managing operator has replied to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered: Option<Time>,
}

/// Sidecars of applications.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SidecarsStatus {
    /// Number of running pods with a sidecar.
    pub count: i32,
    /// Up to ten pods whose sidecar has another version than the ensemble; restart them to update it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<String>,
}

/// State of the quorum, which is required for writes.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorumStatus {
    /// Healthy, AtRisk, Lost, Unknown or None (hibernated).
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub state: OpenEnum<QuorumHealth>,
    /// Number of voters required for a quorum.
    pub required: i32,
    /// Number of voters that are in sync.
    pub synced: i32,
    /// Number of voters in sync that can fail without losing the quorum.
    pub can_lose: i32,
    /// Server id of the leader; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_id: Option<i64>,
    /// Pod of the leader; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub leader_pod: String,
    /// Epoch of the leader.
    pub epoch: i64,
    /// Version of the committed configuration.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub config_version: String,
    /// Last zxid of the leader, updated at most once a minute.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_zxid: String,
    /// Time of the last change of state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// State of a member.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// Server id of the member.
    pub id: i64,
    /// Pod of the member.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod: String,
    /// Voters or Observers; External for a server that the operator did not add.
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub pool: OpenEnum<MemberPool>,
    /// Leader, Follower, Observer, Looking, Down or Unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub role: String,
    /// Whether the member has a vote in the committed configuration.
    pub voting: bool,
    /// Whether the member should have a vote.
    pub desired_voting: bool,
    /// Whether the pod is ready.
    pub ready: bool,
    /// Whether the member is in sync according to the leader.
    pub synced: bool,
    /// Joining, CatchingUp, Active, Draining, Leaving or Failed.
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub state: OpenEnum<MemberState>,
    /// Identity of the disk, as last reported.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
    /// Node of the pod.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Version of the server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Hash of the template that the pod was created from.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub template_hash: String,
    /// Start of a planned restart; absent once the member is back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarting_since: Option<Time>,
    /// Reason why the state is not Active.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Versions of the servers.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VersionStatus {
    /// Version of the last completed rollout, which all members ran.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub current: String,
    /// Version that is being rolled out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// Whether members currently run different versions.
    pub mixed: bool,
    /// An image whose tag or version looks older than 0.6.0, although its members have reported a later one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub supported_image: String,
}

/// Progress of the rollout.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutStatus {
    /// Hash of the target template.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target_hash: String,
    /// Hash of the last template that all members ran successfully.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stable_hash: String,
    /// Done, Repair, Observers, Followers, HandOver, Leader, Soak, Stalled, Paused, WaitingForApproval, VersionSkipRefused or
    /// DowngradeRefused.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stage: String,
    /// Server id of the member being restarted; 0 for none.
    pub member_id: i64,
    /// Number of pods that use the target template.
    pub updated: i32,
    /// Total number of pods in the rollout.
    pub total: i32,
    /// What the rollout is waiting for.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The current change of the membership.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationStatus {
    /// None, Bootstrap, AddMembers, RemoveMembers or MigrateStorage.
    #[serde(rename = "type", skip_serializing_if = "OpenEnum::is_empty")]
    pub kind: OpenEnum<OperationKind>,
    /// The current step.
    #[serde(skip_serializing_if = "OpenEnum::is_empty")]
    pub step: OpenEnum<OperationStep>,
    /// Server ids of the affected members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub member_ids: Vec<i64>,
    /// Version of the configuration that the change is based on.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from_config_version: String,
    /// Reason why the change does not progress; empty if it does.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Requested sizes of the volumes.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageStatus {
    /// Size of each data volume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data: String,
    /// Size of each log volume; empty if the log is on the data volume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data_log: String,
    /// Size that all data volumes have reached.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 32))]
    pub data_capacity: String,
    /// Size that all log volumes have reached.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 32))]
    pub data_log_capacity: String,
}

/// Addresses for clients.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EndpointsStatus {
    /// Address of the client Service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    /// Connect string with the addresses of all members.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub connect_string: String,
    /// Address of the client Service for connections with TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secure_client: String,
    /// Connect string for connections with TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secure_connect_string: String,
    /// Addresses of the members for clients outside of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<String>,
}

/// Computed values of settings that the spec omits.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EffectiveStatus {
    /// Version of the servers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Image of the servers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Number of members that may be evicted at the same time.
    pub pdb_max_unavailable: i32,
    /// Number of members that should have a vote.
    pub voters: i32,
    /// Server ids of members that stay observers to keep the number of voters odd.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_as_observer: Vec<i64>,
    /// Whether the members get a NetworkPolicy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub network_policy: bool,
    /// Version and image that apply if the spec sets none.
    pub pinned: PinnedStatus,
}

/// Version and image that apply if the spec sets none: those of the operator that created the ensemble, or of the last
/// spec.version.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PinnedStatus {
    /// The version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Repository and tag of the image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Digest of the image, if the operator of that version had one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
}

impl PinnedStatus {
    /// Creates the pin of a version and an image reference, which may have a digest.
    pub fn new(version: &str, reference: &str) -> PinnedStatus {
        let (image, digest) = reference.split_once('@').unwrap_or((reference, ""));
        PinnedStatus { version: version.to_owned(), image: image.to_owned(), digest: digest.to_owned() }
    }

    /// Returns the image as a container names it.
    pub fn reference(&self) -> String {
        if self.digest.is_empty() { self.image.clone() } else { format!("{}@{}", self.image, self.digest) }
    }
}
