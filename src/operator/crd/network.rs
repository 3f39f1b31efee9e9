//! The part of the spec for networking.
//!
//! Invariants:
//! * no setting can disconnect the members from each other.
//!
//! See also: Services (`render::services`) and the NetworkPolicy (`render::network_policy`).

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::CoordinationEnsemble;
use super::spec::is_default;

/// DNS domain, ports, Services and network policy.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkSpec {
    /// DNS domain of the Kubernetes cluster. A change is refused once the ensemble has had a leader. Default: cluster.local.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$"))]
    pub cluster_domain: Option<String>,
    /// Ports of the servers. All of them must differ.
    #[serde(default)]
    pub ports: PortsSpec,
    /// The Service for clients.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_service: ClientServiceSpec,
    /// IP families of the Services: SingleStack, PreferDualStack or RequireDualStack. Default: SingleStack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// IPv4, IPv6 or both, the primary family first. Default: those of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<IpFamily>,
    /// One Service for each member, for clients outside of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub external: ExternalSpec,
    /// The NetworkPolicy of the members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub policy: PolicySpec,
}

impl NetworkSpec {
    /// Returns `clusterDomain`, or its default.
    pub fn domain(&self) -> &str {
        self.cluster_domain.as_deref().unwrap_or("cluster.local")
    }
}

impl CoordinationEnsemble {
    /// Returns whether the members get a NetworkPolicy. Until the status shows the default, it is that of a new ensemble.
    pub fn has_network_policy(&self) -> bool {
        let effective = self.status.as_ref().map(|status| &status.effective);
        match (self.spec.network.policy.enabled, effective) {
            (Some(enabled), _) => enabled,
            (None, Some(effective)) if !effective.version.is_empty() => effective.network_policy,
            (None, _) => self.spec.deployment.is_none(),
        }
    }

    /// Returns the `spec.network` with which a new ensemble admits the same clients as this one.
    pub fn network_with_same_reach(&self) -> NetworkSpec {
        let mut network = self.spec.network.clone();
        if !self.has_network_policy() {
            network.policy.enabled = Some(false);
        }
        network
    }
}

/// IP families of the Services: SingleStack, PreferDualStack or RequireDualStack. Default: SingleStack.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum IpFamilyPolicy {
    /// One family.
    SingleStack,
    /// Both families if the cluster has both.
    PreferDualStack,
    /// Both families.
    RequireDualStack,
}

/// An IP family.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum IpFamily {
    /// IPv4.
    IPv4,
    /// IPv6.
    IPv6,
}

/// One Service for each member, for clients outside of the cluster.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalSpec {
    /// None, NodePort or LoadBalancer. Default: None.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ExternalMode>,
    /// Host name of a member, such as zk-{member}.example.com, where {member} is the ordinal of its pod. The certificate is
    /// valid for these names. Default: the address of the load balancer or the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[-a-z0-9.]*\{member\}[-a-z0-9.]*$"))]
    pub host_template: Option<String>,
    /// Annotations of the Services. {member} in a value is replaced by the ordinal of the member's pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Whether the Services also have the port without TLS, if tls.client is Both. Default: false; true for an ensemble that
    /// was created by an operator before 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plaintext: Option<bool>,
    /// Client address ranges (CIDR) that may use the load balancers. Empty allows all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// externalTrafficPolicy of the Services. With Local, members see the addresses of their clients. Default: Cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic_policy: Option<TrafficPolicy>,
}

/// externalTrafficPolicy of the Services. With Local, members see the addresses of their clients. Default: Cluster.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum TrafficPolicy {
    /// Every node forwards connections, with its own address as their source.
    Cluster,
    /// Only the member's node accepts connections.
    Local,
}

/// Type of the Services for clients outside of the cluster. Default: None.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ExternalMode {
    /// No Services.
    None,
    /// A port of every node for each member.
    NodePort,
    /// A load balancer for each member.
    LoadBalancer,
}

/// The NetworkPolicy of the members.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicySpec {
    /// Whether to create a NetworkPolicy, by which members accept only each other, the operator, backups, sidecars with a copy of
    /// the data, and the peers below. If it is not set, an ensemble gets one, unless it has deployment or was created by an
    /// operator before 0.7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Peers that may connect as clients, as `from` in a NetworkPolicy. List the pods of tenants here, also those with a
    /// sidecar. Default: the ensemble's namespace, tenants.namespaces, and all at ports that a Service exposes; with enabled:
    /// true, all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub allow_clients_from: Vec<NetworkPolicyPeer>,
    /// Peers that may read metrics, as `from` in a NetworkPolicy. Empty allows all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub allow_metrics_from: Vec<NetworkPolicyPeer>,
}

/// Ports of the servers. All of them must differ.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PortsSpec {
    /// Port for clients.
    #[schemars(range(min = 1, max = 65535))]
    pub client: i32,
    /// Port for clients with TLS.
    #[schemars(range(min = 1, max = 65535))]
    pub secure_client: i32,
    /// Port on which the leader accepts the other members.
    #[schemars(range(min = 1, max = 65535))]
    pub peer: i32,
    /// Port for leader elections.
    #[schemars(range(min = 1, max = 65535))]
    pub election: i32,
    /// Port for probes, member reports and admin commands.
    #[schemars(range(min = 1, max = 65535))]
    pub admin: i32,
    /// Port for Prometheus metrics.
    #[schemars(range(min = 1, max = 65535))]
    pub metrics: i32,
}

/// The Service for clients.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientServiceSpec {
    /// Type of the Service. Default: ClusterIP.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<ServiceType>,
    /// Additional labels of the Service. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Annotations of the Service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Preferred endpoints, as trafficDistribution of a Service. Default: not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub traffic_distribution: Option<String>,
    /// Client address ranges (CIDR) that may use the load balancer. Empty allows all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
}

/// The type of the client Service. Default: ClusterIP.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ServiceType {
    /// Reachable inside the cluster.
    ClusterIP,
    /// Reachable on a port of every node.
    NodePort,
    /// Reachable through a load balancer.
    LoadBalancer,
}

impl Default for PortsSpec {
    fn default() -> Self {
        PortsSpec {
            client: 2181,
            secure_client: 2281,
            peer: 2888,
            election: 3888,
            admin: 8080,
            metrics: 7000,
        }
    }
}
