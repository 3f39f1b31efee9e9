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
use super::services::external_hosts;
use crate::base::{EnsembleConfig, Member};
use crate::crd::{ClientTls, EndpointsStatus, ExternalMode};
use crate::desired_state::EffectiveState;
use crate::object::{ManagedObject, ObjectKind};
use crate::observe::observed_state::ObservedState;

/// Returns the addresses of an ensemble with these members.
pub fn endpoints(desired: &EffectiveState, members: &EnsembleConfig) -> EndpointsStatus {
    let ports = &desired.spec.network.ports;
    let clients = desired.client_tls();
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

/// Returns the ordinal, host and port of each member that clients outside of the cluster can reach. `services` are the members'
/// own Services, by the ordinals of the pods.
pub fn external_addresses<'a>(
    desired: &EffectiveState,
    observed: &ObservedState,
    services: impl Iterator<Item = (u32, &'a Value)>,
) -> Vec<(u32, String, i32)> {
    let address = |(ordinal, service): (u32, &Value)| {
        // A Service that is about to be deleted or to change its type has no lasting address.
        let mode = desired
            .external_mode()
            .filter(|mode| ordinal < desired.size && service["spec"]["type"] == json!(mode))?;
        let host = external_hosts(desired, observed, ordinal).into_iter().next()?;

        // If there is a port with TLS, it is the last one.
        let port = service["spec"]["ports"].as_array()?.last()?;
        let port = if mode == ExternalMode::LoadBalancer { &port["port"] } else { &port["nodePort"] };
        Some((ordinal, host, i32::try_from(port.as_i64()?).ok()?))
    };
    services.filter_map(address).collect()
}

/// Builds the ConfigMap with the addresses. Its keys are valid names of variables, for `envFrom`. `trusted` has the CAs of the
/// members' certificate as PEM text.
pub fn discovery(desired: &EffectiveState, members: &EnsembleConfig, trusted: &str) -> ManagedObject {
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
    discovery_with(desired, &json!(data))
}

/// Builds the same ConfigMap from its keys and values.
pub fn discovery_with(desired: &EffectiveState, data: &Value) -> ManagedObject {
    let metadata = names::owned(desired, names::discovery_name(desired));
    ManagedObject::new::<ConfigMap>(ObjectKind::ConfigMap, json!({"metadata": metadata, "data": data}))
}
