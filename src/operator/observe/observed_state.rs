//! The observed state of an ensemble: objects, pods, PVCs, nodes, and the members' reports.
//!
//! Invariants:
//! * a read that failed is part of the state, never an error.
//!
//! See also: reading the cluster (`observe`), deriving the next actions (`plan`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::api::exit_message::FOREIGN_DISK;
use crate::api::recovery::RecoveryOrder;
use crate::api::restore::RestoreOrder;
use crate::base::ServerId;
use crate::certificates::Certificates;
use crate::crd::EnsembleStatus;
use crate::desired_state::{PeerTlsMode, Pool};
use crate::identity::{GeneratedSecrets, Identity};
use crate::object::{ObjectKey, Objects};
use crate::observe::backup_run::BackupRun;
use crate::observe::local_volume::LocalVolume;
use crate::observe::member_report::MemberReport;
use crate::plan::changes::issuer::KeptIssuer;
use crate::render::DefaultLimits;
use crate::secret::SecretContent;

/// Time for which an OOM kill is reported. A restart frees memory, so a server may run for long until its next kill.
const OOM_KILL_REPORTED_MS: i64 = 3_600_000;

/// Observed state of an ensemble and its cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedState {
    /// Existing objects that are managed by the operator.
    pub objects: Objects,
    /// Foreign objects under names that the operator needs, each with a description of its owner.
    pub foreign: BTreeMap<ObjectKey, String>,
    /// Errors of the API server that block progress, in its own words: it rejected a write of the operator, or a pod or PVC
    /// that a StatefulSet should create.
    pub refusals: Vec<String>,
    /// Content of the Secret `NAME-identity`.
    pub identity: SecretContent<Identity>,
    /// The certificates of the issuer that is in force.
    pub certificates: Certificates,
    /// That issuer, if the spec names another one.
    pub kept_issuer: Option<KeptIssuer>,
    /// Random values for a new identity.
    pub generated: GeneratedSecrets,
    /// The StatefulSets of the pools.
    pub sets: BTreeMap<Pool, StatefulSetSummary>,
    pub pods: Vec<PodSummary>,
    /// UIDs of the pods that the client Service's EndpointSlices list as ready; `None` outside of a rollout, or without the right
    /// to list them.
    pub listed_pods: Option<BTreeSet<String>>,
    /// PVCs of the voters' pool.
    pub claims: Vec<PvcSummary>,
    /// Nodes of the ensemble's pods that are not ready or unreachable.
    pub nodes: BTreeMap<String, NodeReadiness>,
    /// Local volumes of the pods that have no working node, by pod name.
    pub local_volumes: BTreeMap<String, Vec<LocalVolume>>,
    /// Whether the cluster is known to have more than one node. Nodes are listed only if three or more pods share one.
    pub has_several_nodes: bool,
    /// Zones of the voters' nodes, by node; empty unless the cluster is known to have several zones.
    pub zones: BTreeMap<String, String>,
    /// The volume with the scheduled backups, if it is tied to a node that is gone.
    pub lost_backup_volume: Option<LocalVolume>,
    /// PVCs that should be expanded, but whose storage class does not allow it.
    pub unexpandable_pvcs: Vec<String>,
    /// Missing storage classes that the spec names; `default` if it names none and the cluster has no default class.
    pub missing_classes: Vec<String>,
    /// Reports of the members, by pod name.
    pub reports: BTreeMap<String, MemberReport>,
    /// Errors of pods that have an address but whose server gave no report, by pod name.
    pub unreachable: BTreeMap<String, String>,
    /// The limits that LimitRanges give to containers without their own.
    pub default_limits: DefaultLimits,
    /// Running application pods with a sidecar, each with the sidecar's version.
    pub sidecars: Vec<(String, String)>,
    /// The sidecars with a copy that run or are about to.
    pub guests: Vec<GuestSummary>,
    /// Addresses of this operator and of those sidecars, as far as they run on the network of their nodes.
    pub host_callers: BTreeSet<IpAddr>,
    /// Problems of the application whose pods run the members.
    pub application: ApplicationIssues,
    /// The Jobs that take backups, oldest first; `None` without a CronJob, or without the right to list them.
    pub backup_runs: Option<Vec<BackupRun>>,
    /// The status as it was last written.
    pub status: EnsembleStatus,
    /// Annotations of the resource that control the operator.
    pub orders: ControlAnnotations,
    /// State from the previous plan; empty after a start of the operator.
    pub memory: PlanState,
}

/// A sidecar with a copy of the data. It keeps the arguments that its pod was created with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestSummary {
    pub pod: String,
    /// Whether it connects to members with TLS.
    pub has_certificate: bool,
    /// The port of the client Service that it uses.
    pub client_port: i32,
}

impl GuestSummary {
    /// Returns whether members in this mode accept its connections.
    pub fn can_connect(&self, mode: PeerTlsMode) -> bool {
        let (is_tls, accepts_both) = mode.ssl_flags();
        accepts_both || is_tls == self.has_certificate
    }
}

/// Problems of the application whose pods run the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplicationIssues {
    /// Reasons why its pods get no members, each with the remedy.
    pub blockers: Vec<String>,
    /// Advice for the application's owner.
    pub warnings: Vec<String>,
}

/// A StatefulSet, reduced to what plans need.
#[derive(Clone, Debug, PartialEq)]
pub struct StatefulSetSummary {
    pub replicas: u32,
    /// The current pod template.
    pub template: PodTemplateSpec,
    /// The last template on which every member was healthy; `None` if the annotation with it cannot be read.
    pub stable: Option<PodTemplateSpec>,
    /// Its volume claim templates: name, size and storage class.
    pub claims: Vec<(String, String, Option<String>)>,
    /// Volumes whose storage class was changed in the spec after members got them.
    pub migrating: BTreeSet<String>,
    /// Why the API server refuses a missing pod or its PVC, in its own words. The controller stops at the first such pod.
    pub refusal: Option<String>,
}

/// A pod of the ensemble, reduced to what plans need.
#[derive(Clone, Debug, PartialEq)]
pub struct PodSummary {
    pub name: String,
    pub uid: String,
    pub pool: Pool,
    /// Number at the end of the pod's name.
    pub ordinal: u32,
    /// Hash of the template from which the pod was created; empty if the pod has no such annotation.
    pub template_hash: String,
    /// Name of the settings file that its server reads; empty if the pod names none.
    pub settings: String,
    /// Creation time, in milliseconds since 1970.
    pub created_ms: i64,
    pub condition: PodState,
    /// Time since which the pod has been ready, in milliseconds since 1970; `None` if it is not ready.
    pub ready_since_ms: Option<i64>,
    /// Name of its node; empty until it is scheduled.
    pub node: String,
    /// IP address of the pod; empty until it has one.
    pub address: String,
    /// IP address of its node; empty until it is scheduled.
    pub node_address: String,
    pub has_certificates: bool,
    /// Name of the Secret with its certificate.
    pub certificate_secret: Option<String>,
    /// Whether clients can authenticate to its server by SASL.
    pub has_sasl: bool,
    /// Whether its server was started with tenants.
    pub has_tenants: bool,
    /// Whether the pod has a PVC for the transaction log.
    pub has_log_claim: bool,
    /// Port for TLS clients, if any.
    pub secure_client: Option<i32>,
    /// Number of restarts of its server.
    pub restarts: u32,
    /// Exit code and reason of its server's last exit.
    pub last_termination: Option<(i32, String)>,
    /// `None` unless that exit was for lack of memory.
    pub oom_kill: Option<OomKill>,
    /// Time of its last resize in place, in milliseconds since 1970. Its resources may then differ from its template's.
    pub resized_ms: Option<i64>,
    /// Last lines of its server's previous log; empty if unknown, or while the pod is ready.
    pub last_lines: String,
}

/// The end of a server that the kernel killed for lack of memory. Its text has the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OomKill {
    /// Time of the kill, in milliseconds since 1970.
    pub time_ms: i64,
    /// Memory limit in the pod, which a LimitRange may have set instead of the spec.
    pub limit: Option<String>,
}

impl fmt::Display for OomKill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.limit {
            Some(limit) => {
                write!(f, "OOMKilled with a memory limit of {limit} (raise resources.limits.memory)")
            }
            None => {
                f.write_str("OOMKilled by its node, without a memory limit (raise resources.requests.memory)")
            }
        }
    }
}

/// State of a pod and its server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodState {
    /// Deleted, but still shutting down.
    Terminating,
    /// No node fits, for this reason of the scheduler.
    Unschedulable(String),
    /// The server cannot start, due to its image, its settings or a crash loop: reason and message.
    Stuck(String, String),
    /// The server has not started yet.
    Starting,
    /// The server runs, whether it is ready or not.
    Running,
}

/// A PVC of the ensemble, reduced to what plans need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcSummary {
    pub name: String,
    pub uid: String,
    /// Ordinal of the pod that uses the PVC.
    pub ordinal: u32,
    /// Storage class; `None` if none is set yet.
    pub class: Option<String>,
    pub binding: PvcPhase,
    pub attachment: PvcUsage,
    /// Requested size; empty if unknown.
    pub requested: String,
    /// Actual size; empty until the PVC is bound.
    pub capacity: String,
    /// Error of the driver's last expansion; empty if there is none.
    pub resize_error: String,
    /// Whether a smaller size may be requested after a failed expansion: Kubernetes 1.32 and later.
    pub is_recoverable: bool,
}

impl PvcSummary {
    /// Returns the name of the volume in the pod: `data` or `datalog`.
    pub fn volume(&self) -> &str {
        self.name.split('-').next().unwrap_or_default()
    }
}

/// Whether a PVC is bound to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PvcPhase {
    Bound,
    Pending,
    /// Deleted, but still in use by a pod.
    Terminating,
}

/// Whether the member of a PVC still exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PvcUsage {
    InUse,
    /// The member was removed, and the PVC has the label that says so.
    Detached,
}

/// Whether a node is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeReadiness {
    Ready,
    /// The kubelet has been unreachable since this time, in milliseconds since 1970.
    NotReady(i64),
    /// Removed from the cluster, which then deletes its pods.
    Deleted,
}

/// Annotations of the resource that control the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlAnnotations {
    /// `quorate.dev/paused: "true"`.
    pub pause: Option<()>,
    /// `quorate.dev/approved`: the approved step of a supervised rollout, `leader-HASH` or `final-HASH` with the template's hash.
    pub approved: Option<String>,
    /// `quorate.dev/accept-outage`: the rollout that may restart members although the quorum needs them.
    pub accepted_outage: Option<String>,
    /// `quorate.dev/ignore-unknown`: the features of a newer operator that this one may remove.
    pub ignored_unknown: Option<String>,
    /// `quorate.dev/copy-of`: the original ensemble, as `shop/main` or by its id, whose copied disks this ensemble may use.
    pub copy_of: Option<String>,
    /// `quorate.dev/recover`: the disk with which the ensemble continues after its quorum was lost for good.
    pub recover: Option<RecoveryOrder>,
    /// `quorate.dev/restore`: an empty disk of an ensemble that has lost all of its data, and the backup with which it begins
    /// again.
    pub restore: Option<(String, String)>,
    /// `quorate.dev/replace-data`: the staged backup that replaces the data, or the undo of that.
    pub replace_data: Option<RestoreOrder>,
    /// `quorate.dev/checked-history`: the id of a recovered history that is no longer reported as `DataLossPossible`.
    pub checked_history: Option<String>,
}

/// State that one plan leaves to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanState {
    /// The member that may be restarted next, and since when nothing has blocked that, in milliseconds since 1970.
    pub gate: Option<(ServerId, i64)>,
    /// Refused leadership transfers since the last successful one, or the last restart of a pod.
    pub refusals: u32,
    /// Last time a member closed connections to balance the clients, in milliseconds since 1970.
    pub shed_ms: Option<i64>,
    /// Time since which a pool has lacked a pod, in milliseconds since 1970.
    pub missing_since_ms: BTreeMap<Pool, i64>,
    /// UID of the restarted pod that the client Service does not list yet, and since when, in milliseconds since 1970.
    pub unlisted: Option<(String, i64)>,
}

impl ObservedState {
    /// Returns a field of an existing object's metadata, such as `uid`; `None` if the object does not exist.
    pub fn metadata(&self, key: &ObjectKey, field: &str) -> Option<String> {
        self.objects.get(key)?["metadata"][field].as_str().map(str::to_owned)
    }

    /// Returns the pod with this ordinal, if it exists.
    pub fn pod(&self, pool: Pool, ordinal: u32) -> Option<&PodSummary> {
        self.pods.iter().find(|pod| pod.pool == pool && pod.ordinal == ordinal)
    }
}

impl PodSummary {
    /// Returns how long the pod has been ready, in milliseconds; `None` if it is not ready.
    pub fn ready_for_ms(&self, now_ms: i64) -> Option<u64> {
        // The difference may be negative, since the times come from different clocks.
        self.ready_since_ms.map(|since| u64::try_from(now_ms - since).unwrap_or(0))
    }

    /// Returns the ensemble id on its disk, if its server has refused that disk.
    pub fn foreign_id(&self) -> Option<String> {
        let (_, rest) = self.last_lines.rsplit_once(FOREIGN_DISK)?;
        let is_of_id = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
        Some(rest.trim_start_matches(['\\', '"']).chars().take_while(is_of_id).collect())
    }

    /// Returns the OOM kill of its server within the last hour.
    pub fn recent_oom_kill(&self, now_ms: i64) -> Option<&OomKill> {
        self.oom_kill.as_ref().filter(|kill| now_ms - kill.time_ms < OOM_KILL_REPORTED_MS)
    }

    /// Returns the age of the pod in milliseconds.
    pub fn age_ms(&self, now_ms: i64) -> u64 {
        u64::try_from(now_ms - self.created_ms).unwrap_or(0)
    }
}
