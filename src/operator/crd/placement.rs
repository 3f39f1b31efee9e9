//! The part of the spec for pods and their scheduling.
//!
//! Invariants:
//! * fields that are copied into a pod have the schema of Kubernetes, or a part of it (`parts_of_pods`).
//!
//! See also: the pod template (`render::pod`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvVar, PodTemplateSpec, Toleration, Volume, VolumeMount,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts_of_pods;
use super::spec::is_default;

/// Labels, annotations, scheduling and additional parts of the pods.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberPodSpec {
    /// Additional labels of the pods. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations of the pods. The operator's own annotations take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a node must have to run a pod, as in a pod's nodeSelector.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations of the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Affinity of the pods, in addition to the spread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    /// Distribution of the members over nodes and zones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spread: SpreadSpec,
    /// PriorityClass of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// ServiceAccount of the pods. Default: a ServiceAccount without rights, which the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Scheduler of the pods. Default: the scheduler of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,
    /// Grace period for the termination of a pod, in seconds. Default: 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 5, max = 3600))]
    pub termination_grace_period_seconds: Option<i32>,
    /// Additional environment variables of the server, as in a container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "parts_of_pods::env")]
    pub env: Vec<EnvVar>,
    /// Additional volumes, as in a pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "parts_of_pods::volumes")]
    pub volumes: Vec<Volume>,
    /// Additional volume mounts of the server, as in a container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "parts_of_pods::volume_mounts")]
    pub volume_mounts: Vec<VolumeMount>,
    /// Additional containers, which run beside the server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "parts_of_pods::containers")]
    pub containers: Vec<Container>,
    /// Containers that run before the server starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "parts_of_pods::containers")]
    pub init_containers: Vec<Container>,
    /// Pod template for all other fields. It is merged into the operator's template, as by `kubectl patch`. The server's
    /// container is called server.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(schema_with = "parts_of_pods::template")]
    pub overrides: PodTemplateSpec,
}

/// Distribution of the members over nodes and zones.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SpreadSpec {
    /// Distribution over nodes. Default: Preferred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<Spread>,
    /// Distribution over zones. Default: Preferred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<Spread>,
    /// Node label that contains the zone. Default: topology.kubernetes.io/zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub zone_key: Option<String>,
}

/// How strictly pods are distributed. Default: Preferred.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum Spread {
    /// A pod that would violate the distribution stays pending.
    Required,
    /// Pods are distributed if possible.
    Preferred,
    /// Pods are not distributed.
    None,
}
