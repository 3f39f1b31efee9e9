//! Builds the Services of an ensemble.
//!
//! Invariants:
//! * Services for peers include pods that are not ready, those for clients only ready ones.
//!
//! See also: addresses for clients (`discovery`).

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::names;
use crate::crd::{ClientTls, ExternalMode, ServiceType};
use crate::desired_state::{DesiredState, Pool};
use crate::object::{ManagedObject, ObjectKind};

/// Label of a member's Service for clients outside of the cluster: the ordinal of the pod.
pub const EXTERNAL: &str = "quorate.dev/external";
/// Label with the name of the pod, which Kubernetes adds to the pods of a StatefulSet.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Builds the headless Service that gives pods their DNS names.
pub fn peers(desired: &DesiredState) -> ManagedObject {
    let ports = &desired.spec.network.ports;
    let ports = json!([
        port("tcp-client", ports.client),
        port("tcp-peer", ports.peer),
        port("tcp-election", ports.election),
        admin_port(desired),
        port("http-metrics", ports.metrics),
    ]);
    let metadata = names::owned(desired, names::peers_name(desired));
    service(desired, metadata, headless(json!({names::ENSEMBLE: desired.name}), ports))
}

/// Builds the client Service, which has all ready members.
pub fn client(desired: &DesiredState) -> ManagedObject {
    let wanted = &desired.spec.network.client_service;
    // The operator removes the second label from pods on a lost node, which Kubernetes detects only after 40 s.
    let (key, value) =
        if desired.application.is_some() { names::LISTED_MEMBER } else { names::SERVICE_LABEL };
    let spec = json!({
        "type": wanted.kind.unwrap_or(ServiceType::ClusterIP),
        "selector": {names::ENSEMBLE: desired.name, key: value},
        "ports": client_ports(desired),
        "trafficDistribution": desired.traffic_distribution,
        "loadBalancerSourceRanges": names::non_empty(&wanted.load_balancer_source_ranges),
    });

    let mut metadata = names::owned(desired, names::client_name(desired));
    for (key, value) in &wanted.labels {
        // The operator's labels take precedence over those of the spec.
        let labels = metadata["labels"].as_object_mut().expect("every object has labels");
        labels.entry(key).or_insert_with(|| json!(value));
    }
    metadata["annotations"] = json!(names::non_empty(&wanted.annotations));
    service(desired, metadata, spec)
}

/// Builds the Service of one member for clients outside of the cluster; `None` if the spec has none.
pub fn external(desired: &DesiredState, ordinal: u32) -> Option<ManagedObject> {
    let wanted = &desired.spec.network.external;
    let mode = wanted.mode.filter(|mode| *mode != ExternalMode::None)?;
    let spec = json!({
        "type": mode,
        "selector": selector(desired, ordinal),
        "ports": client_ports(desired),
    });
    let mut metadata = names::owned(desired, names::external_name(desired, ordinal));
    metadata["labels"][EXTERNAL] = json!(ordinal.to_string());
    metadata["annotations"] = json!(names::non_empty(&wanted.annotations));
    Some(service(desired, metadata, spec))
}

/// Builds the headless Service of an injected member; `None` if members have their own pods.
pub fn member(desired: &DesiredState, ordinal: u32) -> Option<ManagedObject> {
    desired.application.as_ref()?;
    let ports = &desired.spec.network.ports;
    let ports =
        json!([port("tcp-peer", ports.peer), port("tcp-election", ports.election), admin_port(desired)]);
    let mut metadata = names::owned(desired, desired.member_service(ordinal));
    metadata["labels"][names::MEMBER] = json!(ordinal.to_string());
    Some(service(desired, metadata, headless(selector(desired, ordinal), ports)))
}

/// Builds a Service with the IP families of the spec.
fn service(desired: &DesiredState, metadata: Value, mut spec: Value) -> ManagedObject {
    let network = &desired.spec.network;
    spec["ipFamilyPolicy"] = json!(network.ip_family_policy);
    spec["ipFamilies"] = json!(names::non_empty(&network.ip_families));
    ManagedObject::new::<Service>(ObjectKind::Service, json!({"metadata": metadata, "spec": spec}))
}

/// Returns the spec of a headless Service, which also has pods that are not ready: members need each other to become ready.
fn headless(selector: Value, ports: Value) -> Value {
    json!({
        "type": "ClusterIP",
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": selector,
        "ports": ports,
    })
}

/// Returns the selector of one pod.
fn selector(desired: &DesiredState, ordinal: u32) -> Value {
    json!({names::ENSEMBLE: desired.name, POD_NAME: desired.pod_name(Pool::Voters, ordinal)})
}

/// Returns the open client ports.
fn client_ports(desired: &DesiredState) -> Vec<Value> {
    let ports = &desired.spec.network.ports;
    let (plain, secure) = (port("tcp-client", ports.client), port("tcp-secure-client", ports.secure_client));
    match desired.tls.map_or(ClientTls::Disabled, |tls| tls.clients) {
        ClientTls::Disabled => vec![plain],
        ClientTls::Both => vec![plain, secure],
        ClientTls::Required => vec![secure],
    }
}

/// Returns the admin port. It accepts HTTPS, too, so that a mesh must not treat it as HTTP. The name `http-admin` stays, since
/// other objects may refer to it.
fn admin_port(desired: &DesiredState) -> Value {
    let mut port = port("http-admin", desired.spec.network.ports.admin);
    port["appProtocol"] = json!("tcp");
    port
}

fn port(name: &str, port: i32) -> Value {
    // Without a protocol a mesh waits for the client's first bytes to detect it, and delays protocols that it does not know.
    let protocol = name.starts_with("tcp-").then_some("tcp");
    json!({"name": name, "port": port, "targetPort": port, "appProtocol": protocol})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::CoordinationEnsemble;
    use crate::validate::{Defaults, validate};

    #[test]
    fn only_the_metrics_port_is_http_to_a_mesh() {
        let resource = CoordinationEnsemble::new("zk", serde_json::from_str("{}").expect("an empty spec"));
        let defaults = Defaults::of_image("quorate:0.2.0").expect("it has a tag");
        let service = peers(&validate(&resource, &defaults).expect("an empty spec is valid")).json;
        let ports = service["spec"]["ports"].as_array().expect("it has ports");
        let read_by_name = ports.iter().filter(|port| port["appProtocol"] != "tcp").map(|port| &port["name"]);
        assert_eq!(read_by_name.collect::<Vec<_>>(), ["http-metrics"]);
    }
}
