//! Reports a node or a zone whose failure would lose the quorum.
//!
//! Invariants:
//! * nothing is reported for one or two voters, or for a cluster of one node or zone, which cannot do better.
//!
//! See also: the condition (`degraded`), the nodes and zones (`observe::topology`).

use std::collections::BTreeMap;

use crate::crd::Spread;
use crate::observe::observed_state::PodSummary;
use crate::plan::{EnsembleView, Reason};

/// Returns the node that runs a majority of the voters, or else the zone.
pub(super) fn concentrated_majority(view: &EnsembleView<'_>) -> Option<Reason> {
    on_one_node(view).or_else(|| in_one_zone(view))
}

fn on_one_node(view: &EnsembleView<'_>) -> Option<Reason> {
    if !view.observed.has_several_nodes {
        return None;
    }

    let risk = majority(view, |pod| Some(&pod.node).filter(|node| !node.is_empty()))?;
    let text = format!(
        "node {risk}; if other nodes fit these pods and can reach their volumes, delete the pods one at a time, or {}",
        spread_advice(view, "host")
    );
    Some(Reason::new("MajorityOnOneNode", text))
}

fn in_one_zone(view: &EnsembleView<'_>) -> Option<Reason> {
    if view.desired.spread_zone == Spread::None {
        return None;
    }

    let risk = majority(view, |pod| view.observed.zones.get(&pod.node))?;
    let text = format!(
        "zone {risk}; the voters need three zones: {}, and move one member at a time while the ensemble is Ready. A volume \
         that cannot leave its zone needs a new PVC",
        spread_advice(view, "zone")
    );
    Some(Reason::new("MajorityInOneZone", text))
}

/// Returns the name of the place that has a majority of the voters, followed by the risk.
fn majority<'a>(
    view: &EnsembleView<'a>,
    place: impl Fn(&'a PodSummary) -> Option<&'a String>,
) -> Option<String> {
    let voters = view.members.voters().count();
    if voters < 3 {
        return None;
    }

    let mut pods_by_place: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pod in view.members.voters().filter_map(|voter| view.pod_of(voter.id)) {
        if let Some(place) = place(pod) {
            pods_by_place.entry(place).or_default().push(&pod.name);
        }
    }

    let (place, pods) = pods_by_place.into_iter().find(|(_, pods)| pods.len() > voters / 2)?;
    Some(format!(
        "{place} runs {} of {voters} voters (pods {}), so its failure loses the quorum",
        pods.len(),
        pods.join(", ")
    ))
}

fn spread_advice(view: &EnsembleView<'_>, field: &str) -> String {
    // The pods of an application are scheduled by its own template, so the CRD rejects `pod.spread` for them.
    match view.desired.workload.application() {
        Some(name) => format!("give the pods of StatefulSet {name} an anti-affinity"),
        None => format!("set pod.spread.{field} to Required"),
    }
}
