//! Finds the node to which a volume is tied.
//!
//! Invariants:
//! * a volume counts as local only if its PersistentVolume names one single node. A zone without nodes may get new ones.
//!
//! See also: when such a volume may be replaced (`plan::volume_replacement`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::desired_state::{Pool, RequestedState};
use crate::observe::observed_state::{NodeReadiness, PodState, PodSummary};

/// The taint by which an administrator declares that a node is shut down.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Names of labels that identify a node, without their prefix: that of Kubernetes, and those of CSI drivers for local disks.
const NODE_LABELS: [&str; 4] = ["hostname", "node", "nodeid", "nodename"];

/// A volume that only one node can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalVolume {
    /// Name of the PVC.
    pub claim: String,
    pub claim_uid: String,
    /// Name of the PersistentVolume.
    pub name: String,
    pub node: String,
    pub node_state: VolumeNodeState,
}

/// State of the node of a local volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeNodeState {
    Ready,
    /// The node is not ready, but may return.
    Unreachable,
    /// The node is deleted, or has the taint [`OUT_OF_SERVICE`].
    Gone,
}

/// Returns the local volumes of the pods that have no working node, by pod name. They only explain a fault, so those that
/// cannot be read are omitted.
pub(super) async fn of_stranded_pods(
    client: &Client,
    requested: &RequestedState,
    pods: &[PodSummary],
    nodes: &BTreeMap<String, NodeReadiness>,
) -> BTreeMap<String, Vec<LocalVolume>> {
    let is_stranded = |pod: &&PodSummary| {
        matches!(pod.condition, PodState::Unschedulable(_))
            || nodes.get(&pod.node).is_some_and(|node| *node != NodeReadiness::Ready)
    };

    let mut volumes = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.pool == Pool::Voters).filter(is_stranded) {
        let suffix = format!("{}-{}", requested.workload.pvc_base_name, pod.ordinal);
        match of_member(client, &requested.namespace, &suffix).await {
            Ok(found) => drop(volumes.insert(pod.name.clone(), found)),
            Err(error) => tracing::debug!(pod = %pod.name, %error, "cannot read the volumes of a pod"),
        }
    }
    volumes
}

/// Returns the local volumes of the member whose PVCs end in `suffix`, such as `main-1`.
pub async fn of_member(client: &Client, namespace: &str, suffix: &str) -> kube::Result<Vec<LocalVolume>> {
    let mut volumes = Vec::new();
    for volume in ["data", "datalog"] {
        volumes.extend(of_claim_name(client, namespace, &format!("{volume}-{suffix}")).await?);
    }
    Ok(volumes)
}

/// Returns the volume of a PVC; `None` if it is not local, or if the PVC is missing or being deleted.
pub async fn of_claim_name(
    client: &Client,
    namespace: &str,
    name: &str,
) -> kube::Result<Option<LocalVolume>> {
    match Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace).get_opt(name).await? {
        Some(claim) if claim.metadata.deletion_timestamp.is_none() => of_claim(client, &claim).await,
        Some(_) | None => Ok(None),
    }
}

async fn of_claim(client: &Client, claim: &PersistentVolumeClaim) -> kube::Result<Option<LocalVolume>> {
    let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()) else { return Ok(None) };
    let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(&name).await?;
    let Some((label, value)) = volume.as_ref().and_then(node_label) else { return Ok(None) };

    // The label may differ from the node's name. And a node may lack a driver's label until that driver runs there.
    let api = Api::<Node>::all(client.clone());
    let mut nodes = api.list(&ListParams::default().labels(&format!("{label}={value}"))).await?.items;
    if nodes.is_empty() {
        nodes.extend(api.get_opt(value).await?);
    }

    let (node, node_state) = match &nodes[..] {
        [] => (value.to_owned(), VolumeNodeState::Gone),
        [node] => (node.name_any(), node_state(node)),
        _ => return Ok(None),
    };
    let claim_uid = claim.uid().unwrap_or_default();
    Ok(Some(LocalVolume { claim: claim.name_any(), claim_uid, name, node, node_state }))
}

/// Returns key and value of the label that ties a volume to one node.
fn node_label(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let selector = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    // Terms are alternatives, as for a volume with replicas on several nodes.
    let [term] = &selector.node_selector_terms[..] else { return None };
    term.match_expressions.iter().flatten().find_map(|requirement| {
        let [value] = requirement.values.as_deref()? else { return None };
        let names_node = NODE_LABELS.contains(&requirement.key.rsplit('/').next()?);
        (names_node && requirement.operator == "In").then_some((&*requirement.key, &**value))
    })
}

/// Returns the command that declares nodes to be shut down.
pub fn taint_command<'a>(nodes: impl IntoIterator<Item = &'a str>) -> String {
    format!("kubectl taint node {} {OUT_OF_SERVICE}=nodeshutdown:NoExecute", Vec::from_iter(nodes).join(" "))
}

/// Returns whether a node is ready, may return, or is declared to be shut down.
pub fn node_state(node: &Node) -> VolumeNodeState {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if taints.any(|taint| taint.key == OUT_OF_SERVICE) {
        VolumeNodeState::Gone
    } else if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        VolumeNodeState::Ready
    } else {
        VolumeNodeState::Unreachable
    }
}
