//! Builds the Services of an ensemble.
//!
//! Invariants:
//! * Services for peers include pods that are not ready, those for clients only ready ones.
//!
//! See also: addresses for clients (`discovery`).

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::names;
use crate::crd::{ClientTls, ExternalMode, ServiceType};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::Identity;
use crate::object::{ManagedObject, ObjectKey, ObjectKind};
use crate::observe::observed_state::ObservedState;

/// Label of a member's Service for clients outside of the cluster: the ordinal of the pod.
pub const EXTERNAL: &str = "quorate.dev/external";
/// Label with the name of the pod, which Kubernetes adds to the pods of a StatefulSet.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// Annotation of an external Service with a node port: the addresses of the member's nodes, the latest first.
const NODES: &str = "quorate.dev/node-addresses";
/// Maximum number of those addresses, which bounds the size of the certificate.
const NODES_MAX: usize = 8;

/// Builds the headless Service that gives pods their DNS names.
pub fn peers(desired: &EffectiveState) -> ManagedObject {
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
pub fn client(desired: &EffectiveState) -> ManagedObject {
    let wanted = &desired.spec.network.client_service;
    // The operator removes the second label from pods on a lost node, which Kubernetes detects only after 40 s.
    let (key, value) = desired.workload.service_label;
    let spec = json!({
        "type": wanted.kind.unwrap_or(ServiceType::ClusterIP),
        "selector": {names::ENSEMBLE: desired.name, key: value},
        "ports": client_ports(desired, desired.client_tls()),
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
pub fn external(
    desired: &EffectiveState,
    observed: &ObservedState,
    identity: &Identity,
    ordinal: u32,
) -> Option<ManagedObject> {
    let wanted = &desired.spec.network.external;
    let spec = json!({
        "type": desired.external_mode()?,
        "selector": selector(desired, ordinal),
        "ports": client_ports(desired, desired.external_tls(identity)),
        "externalTrafficPolicy": wanted.traffic_policy,
        "loadBalancerSourceRanges": names::non_empty(&wanted.load_balancer_source_ranges),
    });

    let mut metadata = names::owned(desired, names::external_name(desired, ordinal));
    metadata["labels"][EXTERNAL] = json!(ordinal.to_string());
    for (key, value) in &wanted.annotations {
        metadata["annotations"][key] = json!(for_member(value, ordinal));
    }
    if wanted.mode == Some(ExternalMode::NodePort) && wanted.host_template.is_none() {
        metadata["annotations"][NODES] = json!(external_hosts(desired, observed, ordinal).join(","));
    }
    Some(service(desired, metadata, spec))
}

/// Returns the hosts by which external clients reach a member. The first one is published.
pub(super) fn external_hosts(
    desired: &EffectiveState,
    observed: &ObservedState,
    ordinal: u32,
) -> Vec<String> {
    let wanted = &desired.spec.network.external;
    if let Some(template) = &wanted.host_template {
        return vec![for_member(template, ordinal)];
    }

    let key = ObjectKey { kind: ObjectKind::Service, name: names::external_name(desired, ordinal) };
    let service = observed.objects.get(&key).unwrap_or(&Value::Null);
    let hosts: Vec<&str> = match wanted.mode {
        None | Some(ExternalMode::None) => Vec::new(),
        Some(ExternalMode::LoadBalancer) => {
            let ingresses = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
            ingresses
                .flat_map(|ingress| [&ingress["hostname"], &ingress["ip"]])
                .filter_map(Value::as_str)
                .collect()
        }
        // Earlier nodes still forward the port, for clients that were configured before the member moved. They also keep the
        // certificate unchanged while the member has no pod.
        Some(ExternalMode::NodePort) => {
            let current = observed.pod(Pool::Voters, ordinal).map_or("", |pod| &pod.node_address);
            let earlier = service["metadata"]["annotations"][NODES].as_str().unwrap_or_default().split(',');
            let nodes = std::iter::once(current).chain(earlier.filter(|node| *node != current));
            nodes.filter(|node| node.parse::<IpAddr>().is_ok()).take(NODES_MAX).collect()
        }
    };
    hosts.into_iter().map(canonical_host).collect()
}

/// Returns a host as a parsed certificate has it: an IP address in its canonical form.
pub(super) fn canonical_host(host: &str) -> String {
    host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |address| address.to_string())
}

/// Builds the headless Service of an injected member.
pub fn member(desired: &EffectiveState, ordinal: u32) -> ManagedObject {
    let ports = &desired.spec.network.ports;
    let ports =
        json!([port("tcp-peer", ports.peer), port("tcp-election", ports.election), admin_port(desired)]);
    let mut metadata = names::owned(desired, desired.workload.host(ordinal));
    metadata["labels"][names::MEMBER] = json!(ordinal.to_string());
    service(desired, metadata, headless(selector(desired, ordinal), ports))
}

/// Builds a Service with the IP families of the spec.
fn service(desired: &EffectiveState, metadata: Value, mut spec: Value) -> ManagedObject {
    let network = &desired.spec.network;
    spec["ipFamilyPolicy"] = json!(desired.ip_family_policy);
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
fn selector(desired: &EffectiveState, ordinal: u32) -> Value {
    json!({names::ENSEMBLE: desired.name, POD_NAME: desired.pod_name(Pool::Voters, ordinal)})
}

fn for_member(template: &str, ordinal: u32) -> String {
    template.replace("{member}", &ordinal.to_string())
}

fn client_ports(desired: &EffectiveState, open: ClientTls) -> Vec<Value> {
    let ports = &desired.spec.network.ports;
    let (plain, secure) = (port("tcp-client", ports.client), port("tcp-secure-client", ports.secure_client));
    match open {
        ClientTls::Disabled => vec![plain],
        ClientTls::Both => vec![plain, secure],
        ClientTls::Required => vec![secure],
    }
}

/// Returns the admin port. It accepts HTTPS, too, so that a mesh must not treat it as HTTP. The name `http-admin` stays, since
/// other objects may refer to it.
fn admin_port(desired: &EffectiveState) -> Value {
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
        let service = peers(&EffectiveState::unadapted(
            &validate(&resource, &defaults).expect("an empty spec is valid"),
        ))
        .json;
        let ports = service["spec"]["ports"].as_array().expect("it has ports");
        let read_by_name = ports.iter().filter(|port| port["appProtocol"] != "tcp").map(|port| &port["name"]);
        assert_eq!(read_by_name.collect::<Vec<_>>(), ["http-metrics"]);
    }
}
