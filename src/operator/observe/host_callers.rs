//! Finds the addresses of the callers that run on the network of their nodes, where no pod selector matches them.
//!
//! See also: the policy that admits them (`render::network_policy`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use crate::desired_state::OperatorPod;
use crate::inject;
use crate::observe::observed_state::PodSummary;

/// Returns the addresses from which this operator and the sidecars with a copy connect, as far as they have `hostNetwork`.
pub(super) fn addresses(
    operator: &OperatorPod,
    members: &[PodSummary],
    sidecars: &[Arc<Pod>],
) -> BTreeSet<IpAddr> {
    let mut addresses = BTreeSet::new();
    if operator.has_host_network {
        addresses.extend(members.iter().filter_map(|pod| source_address(pod.address.parse().ok()?)));
    }

    for pod in sidecars.iter().filter(|pod| inject::guest_summary(pod).is_some()) {
        if pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true) {
            let of_node = pod.status.iter().flat_map(|status| status.host_ips.iter().flatten());
            addresses.extend(of_node.filter_map(|address| address.ip.parse::<IpAddr>().ok()));
        }
    }
    addresses
}

/// Returns the address that this process has in connections to `target`. In an overlay network, that is the address of the
/// node's tunnel, which no object of Kubernetes shows. Connecting a UDP socket only looks up the route, and sends nothing.
fn source_address(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn source_address_is_that_of_the_route() {
        assert_eq!(source_address([127, 0, 0, 9].into()), Some(Ipv4Addr::LOCALHOST.into()));
    }

    #[test]
    fn only_running_sidecars_with_host_network_count() {
        let sidecar = |has_host_network: bool, phase: &str, node: &str| {
            let container = json!({"name": "quorate-sidecar", "args": ["--ensemble=main-client:2181"]});
            let pod = json!({
                "metadata": {"name": "app"},
                "spec": {"hostNetwork": has_host_network, "containers": [], "initContainers": [container]},
                "status": {"phase": phase, "hostIPs": [{"ip": node}]},
            });
            Arc::new(serde_json::from_value(pod).unwrap())
        };
        let sidecars = [
            sidecar(true, "Pending", "192.0.2.1"),
            sidecar(false, "Running", "192.0.2.2"),
            sidecar(true, "Succeeded", "192.0.2.3"),
        ];
        let operator = OperatorPod { namespace: String::new(), has_host_network: false };
        assert_eq!(addresses(&operator, &[], &sidecars), [IpAddr::from([192, 0, 2, 1])].into());
    }
}
