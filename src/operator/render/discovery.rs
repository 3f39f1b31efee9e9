//! Builds the addresses for clients, for the status and for the ConfigMap that applications read.
//!
//! Invariants:
//! * the address of the client Service never changes, even if all members do.
//!
//! See also: the Services (`services`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

use super::names;
use crate::base::{EnsembleConfig, Member};
use crate::crd::{ClientTls, EndpointsStatus};
use crate::desired_state::DesiredState;
use crate::object::{ManagedObject, ObjectKind};
use crate::pod_summary;

/// Returns the addresses of an ensemble with these members.
pub fn endpoints(desired: &DesiredState, members: &EnsembleConfig) -> EndpointsStatus {
    let ports = &desired.spec.network.ports;
    let clients = desired.tls.map_or(ClientTls::Disabled, |tls| tls.clients);
    let (has_plain, has_secure) = (clients != ClientTls::Required, clients != ClientTls::Disabled);
    let service = format!("{}.{}.svc", names::client_name(desired), desired.namespace);
    let service =
        |is_open: bool, port: i32| if is_open { format!("{service}:{port}") } else { String::new() };
    let every = |is_open: bool, port: i32| {
        let hosts = members.members.values().flat_map(Member::hosts).filter(|_| is_open);
        hosts.map(|host| format!("{host}:{port}")).collect::<Vec<_>>().join(",")
    };

    EndpointsStatus {
        client: service(has_plain, ports.client),
        connect_string: every(has_plain, ports.client),
        secure_client: service(has_secure, ports.secure_client),
        secure_connect_string: every(has_secure, ports.secure_client),
        external: Vec::new(),
    }
}

/// Returns the members' addresses for clients outside of the cluster. `services` are the members' own Services, by the ordinals
/// of the pods. `node` is the address of a node, for Services of type NodePort.
pub fn external_addresses<'a>(
    desired: &DesiredState,
    services: impl Iterator<Item = (u32, &'a Value)>,
    node: &str,
) -> Vec<String> {
    let template = desired.spec.network.external.host_template.as_ref();
    let address = |(ordinal, service): (u32, &Value)| {
        let ingress = service.pointer("/status/loadBalancer/ingress/0");
        let balancer = ingress.and_then(|ingress| ingress["hostname"].as_str().or(ingress["ip"].as_str()));

        let is_balanced = service["spec"]["type"] == "LoadBalancer";
        let host = match (template, balancer) {
            (Some(template), _) => template.replace("{member}", &ordinal.to_string()),
            (None, Some(host)) => host.to_owned(),
            (None, None) if is_balanced || node.is_empty() => return None,
            (None, None) => node.to_owned(),
        };

        // If there is a port with TLS, it is the last one.
        let port = service["spec"]["ports"].as_array()?.last()?;
        let port = if is_balanced { &port["port"] } else { &port["nodePort"] };
        Some(pod_summary::address(&host, i32::try_from(port.as_i64()?).ok()?))
    };
    services.filter_map(address).collect()
}

/// Builds the ConfigMap with the addresses. Its keys are valid names of variables, for `envFrom`. `trusted` has the CAs of the
/// members' certificate as PEM text.
pub fn discovery(desired: &DesiredState, members: &EnsembleConfig, trusted: &str) -> ManagedObject {
    let EndpointsStatus { client, connect_string, secure_client, secure_connect_string, .. } =
        endpoints(desired, members);
    let trusted = if secure_client.is_empty() { String::new() } else { trusted.to_owned() };
    let data = [
        ("client", client),
        ("connectString", connect_string),
        ("secureClient", secure_client),
        ("secureConnectString", secure_connect_string),
        ("caCertificate", trusted),
    ];
    let data: BTreeMap<_, _> = data.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let metadata = names::owned(desired, names::discovery_name(desired));
    ManagedObject::new::<ConfigMap>(ObjectKind::ConfigMap, json!({"metadata": metadata, "data": data}))
}
