//! Messages about members whose nodes are unreachable or gone.
//!
//! Invariants:
//! * replacing a volume is advised only while the other members serve as a quorum with complete disks.
//!
//! See also: the command (`plugin::replace_volume`).

use std::collections::BTreeSet;

use crate::desired_state::RequestedState;
use crate::observe::local_volume::{LocalVolume, VolumeNodeState, taint_command};
use crate::observe::observed_state::{NodeReadiness, PodSummary};
use crate::plan::{EnsembleView, Reason, volume_replacement};

/// Returns the command for a member that cannot run again until its volume is replaced.
pub(super) fn replaceable_volume(view: &EnsembleView<'_>) -> Option<Reason> {
    let RequestedState { name, namespace, .. } = &*view.desired.requested;
    let (pod, loss, _) = lost_volumes(view).find(|(.., blocker)| blocker.is_none())?;
    let text = format!(
        "{loss}; bring the node back, or give the member a new volume, which the others fill: \
         kubectl quorate replace-volume -n {namespace} {name} {}",
        pod.name
    );
    Some(Reason::new("MemberVolumeLost", text))
}

/// Returns the nodes that members have lost, with the remedy.
pub(super) fn lost(view: &EnsembleView<'_>) -> Option<Reason> {
    let kept =
        || lost_volumes(view).find_map(|(_, loss, why)| Some(format!("{loss}; keep the PVC: {}", why?)));
    let text = unreachable(view)
        .or_else(|| replaceable_volume(view).map(|reason| reason.text))
        .or_else(kept)
        .or_else(|| deleted(view))?;
    Some(Reason::new("MemberNodeLost", text))
}

/// Returns the message of a member that has lost its node.
pub(super) fn member_fault(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    if let Some(volume) = volume_on(view, pod, VolumeNodeState::Gone) {
        return Some(format!("its volume is lost with node {}", volume.node));
    }
    if is_node_deleted(view, pod) {
        return Some(format!("its node {} is deleted", pod.node));
    }
    Some(format!("its node {} is unreachable", unreachable_node(view, pod)?))
}

/// Returns each pod with a volume on a node that is gone: a message about that, and why the volume must stay.
fn lost_volumes<'a>(
    view: &'a EnsembleView<'_>,
) -> impl Iterator<Item = (&'a PodSummary, String, Option<&'static str>)> {
    view.observed.pods.iter().filter_map(|pod| {
        let LocalVolume { claim, node, .. } = volume_on(view, pod, VolumeNodeState::Gone)?;
        let loss =
            format!("pod {} needs PVC {claim} on node {node}, which is deleted or out of service", pod.name);
        Some((pod, loss, volume_replacement::blocker(&view.reports, view.id_of(pod))))
    })
}

fn unreachable(view: &EnsembleView<'_>) -> Option<String> {
    let lost = view.observed.pods.iter().filter_map(|pod| Some((&*pod.name, unreachable_node(view, pod)?)));
    let (pods, nodes): (Vec<&str>, BTreeSet<&str>) = lost.unzip();
    (!pods.is_empty()).then(|| {
        format!(
            "the node of pod {} is unreachable; bring it back, or, if it is shut down for good: {}",
            pods.join(" and of pod "),
            taint_command(nodes)
        )
    })
}

fn deleted(view: &EnsembleView<'_>) -> Option<String> {
    let PodSummary { name, node, .. } = view.observed.pods.iter().find(|pod| is_node_deleted(view, pod))?;
    Some(format!(
        "node {node} of pod {name} is no longer part of the cluster; Kubernetes deletes the pod within a few minutes, and \
         the new pod needs a node that can reach its volumes"
    ))
}

/// Returns the node of a pod, or of its volume, if it is unreachable and not known to be gone.
fn unreachable_node<'a>(view: &EnsembleView<'a>, pod: &'a PodSummary) -> Option<&'a str> {
    if volume_on(view, pod, VolumeNodeState::Gone).is_some() {
        return None;
    }
    if matches!(view.observed.nodes.get(&pod.node), Some(NodeReadiness::NotReady(_))) {
        return Some(&pod.node);
    }
    volume_on(view, pod, VolumeNodeState::Unreachable).map(|volume| &*volume.node)
}

fn is_node_deleted(view: &EnsembleView<'_>, pod: &PodSummary) -> bool {
    view.observed.nodes.get(&pod.node) == Some(&NodeReadiness::Deleted)
}

fn volume_on<'a>(
    view: &EnsembleView<'a>,
    pod: &PodSummary,
    state: VolumeNodeState,
) -> Option<&'a LocalVolume> {
    view.observed.local_volumes.get(&pod.name)?.iter().find(|volume| volume.node_state == state)
}
