//! Builds the NetworkPolicy of the members.
//!
//! Invariants:
//! * a policy always admits the members, sidecars with a copy, the operator and the backups;
//! * only the default policy follows other parts of the spec: tenants, Services and a followed ensemble;
//! * a list of clients is never extended by namespaces or by external clients.
//!
//! See also: which ensembles have the default (`plan::access::network_policy`), what the status says (`status::reach`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::backup::BACKUP_OF;
use super::names;
use crate::crd::ClientTls;
use crate::desired_state::EffectiveState;
use crate::identity::Identity;
use crate::inject::INJECT;
use crate::object::{ManagedObject, ObjectKind};

/// The label that Kubernetes gives every namespace, with its name.
pub const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// The peers of a rule that admits every source.
const EVERYBODY: Value = Value::Null;

/// Why an ensemble has a NetworkPolicy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKind {
    /// The spec has `network.policy.enabled: true`.
    Explicit,
    /// The spec leaves it to the default in the identity.
    Default,
}

/// The clients that a policy admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmittedClients<'a> {
    All,
    /// Those in `allowClientsFrom`.
    Listed,
    /// The pods of these namespaces, and everybody at the ports that a Service exposes.
    Namespaces(BTreeSet<&'a str>),
}

impl PolicyKind {
    /// Returns the kind of an ensemble's policy; `None` if it gets none.
    pub fn of(desired: &EffectiveState, identity: &Identity) -> Option<PolicyKind> {
        match desired.spec.network.policy.enabled {
            Some(true) => Some(PolicyKind::Explicit),
            None if identity.has_network_policy => Some(PolicyKind::Default),
            Some(false) | None => None,
        }
    }

    pub fn clients(self, desired: &EffectiveState) -> AdmittedClients<'_> {
        if !desired.spec.network.policy.allow_clients_from.is_empty() {
            return AdmittedClients::Listed;
        }
        match self {
            PolicyKind::Explicit => AdmittedClients::All,
            PolicyKind::Default => {
                let tenants = desired.spec.tenants.iter().flat_map(|tenants| &tenants.namespaces);
                let names = tenants.map(|namespace| namespace.name.as_str());
                AdmittedClients::Namespaces(names.chain([desired.namespace.as_str()]).collect())
            }
        }
    }
}

/// Builds the NetworkPolicy. `host_callers` are the addresses of the operator and of sidecars on the network of their nodes.
pub fn network_policy(
    desired: &EffectiveState,
    identity: &Identity,
    kind: PolicyKind,
    host_callers: &BTreeSet<IpAddr>,
) -> ManagedObject {
    let (ports, wanted) = (&desired.spec.network.ports, &desired.spec.network.policy);
    let pods = |label: &str| json!({"podSelector": {"matchLabels": {label: desired.name}}});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {NAMESPACE_NAME: desired.operator_pod.namespace}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "quorate-operator"}},
    });

    let admitted = kind.clients(desired);
    let clients = match &admitted {
        AdmittedClients::All => EVERYBODY,
        AdmittedClients::Listed => json!(wanted.allow_clients_from),
        AdmittedClients::Namespaces(names) => {
            let is_listed = json!({"key": NAMESPACE_NAME, "operator": "In", "values": names});
            json!([{"namespaceSelector": {"matchExpressions": [is_listed]}}])
        }
    };
    let mut rules = vec![
        ingress(&[ports.client, ports.secure_client], clients),
        ingress(&[ports.metrics], json!(names::non_empty(&wanted.allow_metrics_from))),
        // A promotion runs in one member's pod, and needs the admin ports of the others.
        ingress(&[ports.peer, ports.election, ports.admin], json!([pods(names::ENSEMBLE)])),
        ingress(&[ports.peer, ports.client, ports.secure_client], json!([pods(INJECT)])),
        ingress(&[ports.admin, ports.client, ports.secure_client], json!([operator])),
        ingress(&[ports.admin], json!([pods(BACKUP_OF)])),
    ];
    if kind == PolicyKind::Default {
        rules.extend(default_rules(desired, host_callers));
    }
    if let (AdmittedClients::Namespaces(_), Some(exposed)) = (admitted, desired.exposed_tls(identity)) {
        let exposed: &[i32] = match exposed {
            ClientTls::Disabled => &[ports.client],
            ClientTls::Both => &[ports.client, ports.secure_client],
            ClientTls::Required => &[ports.secure_client],
        };
        rules.push(ingress(exposed, EVERYBODY));
    }

    let policy = json!({
        "metadata": names::owned(desired, names::budget_name(desired)),
        "spec": {
            "podSelector": {"matchLabels": {names::ENSEMBLE: desired.name}},
            "policyTypes": ["Ingress"],
            "ingress": rules,
        },
    });
    ManagedObject::new::<NetworkPolicy>(ObjectKind::NetworkPolicy, policy)
}

/// Returns the rules by which the default policy keeps migrations working, and callers that no pod selector matches.
fn default_rules(desired: &EffectiveState, host_callers: &BTreeSet<IpAddr>) -> Vec<Value> {
    let ports = &desired.spec.network.ports;

    // The servers of a followed ensemble may be anywhere. Members of another ensemble in this namespace may follow this one.
    let any_member = json!({"matchExpressions": [{"key": names::ENSEMBLE, "operator": "Exists"}]});
    let servers =
        if desired.bootstrap.follow.is_some() { EVERYBODY } else { json!([{"podSelector": any_member}]) };
    let mut rules = vec![ingress(&[ports.peer, ports.election], servers)];

    // Every replica of the operator probes the members, and a backup may run on any node. Only the active replica's address is
    // known, so the admin port is left to its token.
    let backup = desired.spec.backup.as_ref().and_then(|backup| backup.pod_overrides.as_ref());
    if desired.operator_pod.has_host_network || backup.is_some_and(has_host_network) {
        rules.push(ingress(&[ports.admin], EVERYBODY));
    }

    if !host_callers.is_empty() {
        let block = |address: &IpAddr| {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            json!({"ipBlock": {"cidr": format!("{address}/{bits}")}})
        };
        let blocks = host_callers.iter().map(block).collect();
        rules.push(ingress(&[ports.peer, ports.client, ports.secure_client], blocks));
    }
    rules
}

/// Returns whether these overrides put a pod on the network of its node.
pub fn has_host_network(overrides: &PodTemplateSpec) -> bool {
    overrides.spec.as_ref().and_then(|spec| spec.host_network) == Some(true)
}

/// Builds a rule that opens ports to a list of peers, or to [`EVERYBODY`].
fn ingress(ports: &[i32], from: Value) -> Value {
    let ports: Vec<Value> = ports.iter().map(|port| json!({"port": port, "protocol": "TCP"})).collect();
    json!({"from": from, "ports": ports})
}
