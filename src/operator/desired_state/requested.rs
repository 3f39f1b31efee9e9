//! The state that a spec requests, with its defaults filled in.

use crate::base::{Millis, ServerId};
use crate::crd::{
    ClientTls, EnsembleSpec, EvenReplicas, ExternalMode, PinnedStatus, PullPolicy, Retention, RolloutMode,
    ServiceType, Spread, UnhealthyPodEvictionPolicy, VolumeSpec,
};
use crate::workload::Workload;

/// Maximum size of the voters' pool.
pub const MEMBERS_MAX: u32 = 9;
/// Address of the port without TLS if clients need TLS.
pub const LOOPBACK: &str = "127.0.0.1";

/// A validated spec with all defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestedState {
    pub name: String,
    pub namespace: String,
    /// UID of the CoordinationEnsemble, which owns every object.
    pub uid: String,
    /// Generation of the spec.
    pub generation: i64,
    /// The spec itself, for values that are copied unchanged: resources, labels, tolerations, settings.
    pub spec: EnsembleSpec,
    /// Version of the servers.
    pub version: String,
    /// Full image reference.
    pub image: String,
    /// Version and image for a spec that sets none; the status stores them.
    pub pinned: PinnedStatus,
    /// Image pull policy; `None` leaves it to Kubernetes.
    pub pull_policy: Option<PullPolicy>,
    pub volume_group: FsGroup,
    /// Where the members run.
    pub workload: Workload,
    /// Size of the voters' pool; 0 hibernates the ensemble.
    pub size: u32,
    /// Number of voters in that pool. Its other pods, those with the highest ordinals, are observers.
    pub voters: u32,
    /// Size of the observers' pool.
    pub observers: u32,
    pub even_replicas: EvenReplicas,
    pub catch_up: CatchUp,
    pub data: VolumeSpec,
    /// Separate volume for the transaction log.
    pub data_log: Option<VolumeSpec>,
    /// PVC retention when the ensemble is deleted.
    pub when_deleted: Retention,
    /// PVC retention when members are removed.
    pub when_scaled: Retention,
    pub rollout: RolloutPolicy,
    /// Disruption budget; `None` if the spec disables it.
    pub disruption: Option<Disruption>,
    /// Spread of the pods over nodes.
    pub spread_host: Spread,
    /// Spread of the pods over zones.
    pub spread_zone: Spread,
    /// Node label with the name of the zone.
    pub zone_key: String,
    /// `trafficDistribution` of the client Service; `None` if the spec does not set it or the cluster lacks the field.
    pub traffic_distribution: Option<String>,
    /// Namespace of the operator's lease, which names its installation.
    pub operator_namespace: String,
    pub operator_pod: OperatorPod,
    pub certificates: CertificateTimes,
}

/// What a NetworkPolicy must know of the operator's pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorPod {
    pub namespace: String,
    pub has_host_network: bool,
}

/// A field of the spec whose change may not reach a running ensemble by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpecField {
    ClientTls,
    QuorumTls,
    Issuer,
    Config,
    ClusterDomain,
    Storage,
}

/// A difference between an ensemble and its spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnappliedChange {
    pub field: SpecField,
    /// The field, the cause and the remedy.
    pub text: String,
    /// Whether only a correction by the user ends it.
    pub is_refused: bool,
}

/// Lifetime of certificates, and when they are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateTimes {
    /// Validity of a new certificate.
    pub lifetime: Millis,
    /// Time before its expiry at which a certificate is renewed.
    pub renew_before: Millis,
    /// Time for which the previous CA stays trusted after a CA rotation.
    pub overlap: Millis,
}

/// TLS modes of pods that have certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TlsModes {
    /// Current mode between members.
    pub members: PeerTlsMode,
    /// Mode of the client ports.
    pub clients: ClientTls,
}

/// TLS between members. Members in one mode can connect to members in the previous and the next one. The status shows the name of
/// the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTlsMode {
    /// Connects without TLS, and accepts only that.
    Disabled,
    /// Connects without TLS, and accepts both.
    Accepting,
    /// Connects with TLS, and accepts both.
    Connecting,
    /// Connects with TLS, and accepts only that.
    Required,
}

/// Version of ensembles whose spec sets none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradePolicy {
    /// The version that the ensemble was created with.
    Pinned,
    /// The operator's version; ensembles are upgraded one at a time.
    InTurn,
}

/// `fsGroup` of the pods, which is the group of their volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FsGroup {
    /// The group of the image's user. Without it, the volumes of most drivers belong to root.
    FromImage,
    /// Set by the platform, which assigns a range of groups to every namespace (OpenShift).
    Platform,
}

/// When a new member counts as in sync and may vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUp {
    /// Maximum lag, in transactions.
    pub max_lag: u64,
    /// How long its pod must have been ready.
    pub settle: Millis,
    /// Age of its pod after which the other new members are promoted without it.
    pub timeout: Millis,
}

/// How a new pod template is rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutPolicy {
    pub mode: RolloutMode,
    /// How long a restarted member must be healthy before the next restart.
    pub settle: Millis,
    /// Time for a restarted member to return, after which the rollout stalls.
    pub member_timeout: Millis,
    /// Whether a leader transfers its leadership before it is restarted.
    pub transfers_leadership: bool,
}

/// Settings of the disruption budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disruption {
    /// Maximum number of disrupted voters; `None` for the largest number that leaves a quorum.
    pub max_unavailable: Option<u32>,
    /// Whether pods that are not ready may be evicted regardless of the budget; `None` to compute it.
    pub unhealthy: Option<UnhealthyPodEvictionPolicy>,
}

/// The pods of one StatefulSet: those with the voters, or the additional observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pool {
    /// The StatefulSet `NAME`.
    Voters,
    /// The StatefulSet `NAME-observers`.
    Observers,
}

impl SpecField {
    pub const ALL: [SpecField; 6] = [
        SpecField::ClientTls,
        SpecField::QuorumTls,
        SpecField::Issuer,
        SpecField::Config,
        SpecField::ClusterDomain,
        SpecField::Storage,
    ];

    /// Returns the path in the spec, which the identity stores.
    pub fn path(self) -> &'static str {
        match self {
            SpecField::ClientTls => "tls.client",
            SpecField::QuorumTls => "tls.quorum",
            SpecField::Issuer => "tls.issuer",
            SpecField::Config => "config",
            SpecField::ClusterDomain => "network.clusterDomain",
            SpecField::Storage => "storage",
        }
    }
}

impl UnappliedChange {
    pub fn refused(field: SpecField, text: String) -> UnappliedChange {
        UnappliedChange { field, text, is_refused: true }
    }

    pub fn pending(field: SpecField, text: String) -> UnappliedChange {
        UnappliedChange { field, text, is_refused: false }
    }
}

impl PeerTlsMode {
    /// Returns the settings `sslQuorum` and `portUnification`.
    pub fn ssl_flags(self) -> (bool, bool) {
        match self {
            PeerTlsMode::Disabled => (false, false),
            PeerTlsMode::Accepting => (false, true),
            PeerTlsMode::Connecting => (true, true),
            PeerTlsMode::Required => (true, false),
        }
    }

    /// Returns the mode that `sslQuorum` and `portUnification` select.
    pub fn from_ssl_flags(switches: (bool, bool)) -> PeerTlsMode {
        let all =
            [PeerTlsMode::Disabled, PeerTlsMode::Accepting, PeerTlsMode::Connecting, PeerTlsMode::Required];
        all.into_iter().find(|link| link.ssl_flags() == switches).expect("there are four combinations")
    }
}

impl Pool {
    /// Both pools, in the order in which they are processed.
    pub const ALL: [Pool; 2] = [Pool::Voters, Pool::Observers];

    /// Returns the value of the pool label.
    pub fn label(self) -> &'static str {
        match self {
            Pool::Voters => "voters",
            Pool::Observers => "observers",
        }
    }
}

impl RequestedState {
    /// Returns the difference between the id of a server and the ordinal of its pod.
    pub fn offset(&self, pool: Pool) -> i64 {
        match pool {
            Pool::Voters => i64::from(self.spec.membership.myid_offset),
            Pool::Observers => i64::from(self.spec.observers.myid_offset),
        }
    }

    /// Returns the name of the pool's StatefulSet.
    pub fn pool_name(&self, pool: Pool) -> String {
        match pool {
            Pool::Voters => self.workload.stateful_set.clone(),
            Pool::Observers => format!("{}-observers", self.name),
        }
    }

    /// Returns the id of a pod's server.
    pub fn id(&self, pool: Pool, ordinal: u32) -> ServerId {
        ServerId(self.offset(pool) + i64::from(ordinal))
    }

    /// Returns the pool and ordinal of a server's pod; `None` for an id outside both ranges.
    pub fn locate(&self, id: ServerId) -> Option<(Pool, u32)> {
        // The observers' range comes first because it lies above the voters' range.
        for (pool, ids) in [(Pool::Observers, 32), (Pool::Voters, MEMBERS_MAX)] {
            let ids = i64::from(ids);
            let ordinal = id.0 - self.offset(pool);
            if (0..ids).contains(&ordinal) {
                return Some((pool, u32::try_from(ordinal).expect("the range has at most 32 ordinals")));
            }
        }
        None
    }

    pub fn pod_name(&self, pool: Pool, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.pool_name(pool))
    }

    /// Returns a volume as the spec requests it.
    pub fn requested_volume(&self, name: &str) -> Option<&VolumeSpec> {
        let storage = &self.spec.storage;
        if name == "data" { Some(&storage.data) } else { storage.data_log.as_ref() }
    }

    /// Returns the storage class that the spec requests for a volume.
    pub fn requested_class(&self, name: &str) -> Option<&String> {
        self.requested_volume(name)?.storage_class_name.as_ref()
    }

    /// Returns the DNS name that a pod's server has in a cluster with this domain.
    pub fn host_in(&self, pool: Pool, ordinal: u32, domain: &str) -> String {
        let service = match pool {
            Pool::Voters => self.workload.host(ordinal),
            Pool::Observers => format!("{}.{}-peers", self.pod_name(pool, ordinal), self.name),
        };
        format!("{service}.{}.svc.{domain}", self.namespace)
    }

    /// Returns the type of the members' external Services; `None` if they have none.
    pub fn external_mode(&self) -> Option<ExternalMode> {
        self.spec.network.external.mode.filter(|mode| *mode != ExternalMode::None)
    }

    /// Returns whether the client Service is reachable from outside of the cluster.
    pub fn is_client_service_exposed(&self) -> bool {
        self.spec.network.client_service.kind.is_some_and(|kind| kind != ServiceType::ClusterIP)
    }
}

/// Returns how many of `size` members vote.
pub fn voters_of(size: u32, even_replicas: EvenReplicas) -> u32 {
    match even_replicas {
        EvenReplicas::Promote => size,
        EvenReplicas::HoldAsObserver if size == 0 => 0,
        EvenReplicas::HoldAsObserver => size - (size + 1) % 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_replicas_keep_one_observer_by_default() {
        let odd: Vec<u32> = (0..=6).map(|size| voters_of(size, EvenReplicas::HoldAsObserver)).collect();
        assert_eq!(odd, [0, 1, 1, 3, 3, 5, 5]);
        assert_eq!(voters_of(4, EvenReplicas::Promote), 4);
    }
}
