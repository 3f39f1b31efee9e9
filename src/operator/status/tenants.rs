//! The condition `Isolated`: whether every server with the ensemble's data enforces its tenants, and its root is closed.
//!
//! Invariants:
//! * isolation is claimed by the servers' reports, or for an unreachable one by its pod, but never by the spec;
//! * the condition only warns: it affects neither `Ready` nor the plan.
//!
//! See also: `docs/internals/tenants.md`.

use std::collections::BTreeSet;

use super::conditions::NewCondition;
use super::messages;
use crate::crd::{AuthSpec, ConditionType};
use crate::desired_state::EffectiveState;
use crate::observe::observed_state::{ObservedState, PodState};
use crate::plan::{EnsembleView, Reason};

/// Type of the condition.
pub const ISOLATED: &str = ConditionType::Isolated.name();
const OPEN_ROOT: &str = "OpenRoot";

/// Describes each way to the tenants' data that bypasses their fences, or may do so.
pub fn holes(desired: &EffectiveState, observed: &ObservedState) -> Vec<String> {
    let mut holes = BTreeSet::new();
    for pod in observed.pods.iter().filter(|pod| pod.condition == PodState::Running) {
        if !pod.has_tenants && !observed.reports.contains_key(&pod.name) {
            holes.insert(format!("pod {} was started without tenants", pod.name));
        }
    }

    for (pod, report) in &observed.reports {
        if report.fence.is_none() {
            holes.insert(format!("pod {pod} does not enforce tenants"));
        }
        let outsiders = report.fence.iter().flat_map(|fence| &fence.outsiders);
        holes.extend(outsiders.map(|outsider| format!("{} has all data", messages::head(outsider))));
        if report.is_standby {
            holes.insert("the ensemble that the members follow has all data".to_owned());
            continue;
        }

        // A server that someone else has added may have an id from the operator's ranges.
        for member in report.members.members.values() {
            let host = desired.locate(member.id).map(|(pool, ordinal)| desired.host(pool, ordinal));
            if !member.addresses.iter().any(|address| Some(&address.host) == host.as_ref()) {
                holes.insert(format!("server {} is external, and may not enforce tenants", member.id));
            }
        }
    }

    // A sidecar keeps its copy while it is not connected to any member.
    holes.extend(observed.sidecars.iter().map(|(pod, _)| format!("pod {pod} has a sidecar with all data")));
    holes.extend(
        desired.workload.application().map(|set| format!("the pods of StatefulSet {set} have all data")),
    );
    holes.into_iter().collect()
}

/// Returns the reason for a root to which every client may write.
pub fn open_root(auth: Option<&AuthSpec>) -> Reason {
    let closes_root = auth.is_some_and(AuthSpec::closes_root);
    let remedy = if closes_root { "the operator closes it" } else { "set auth.closeRoot in the ensemble" };
    Reason::new(
        OPEN_ROOT,
        format!("the root / is open, so any client can write outside the fences and quotas; {remedy}"),
    )
}

/// Returns whether the root is open. Members without a leader do not report that, so the last status counts then.
fn has_open_root(view: &EnsembleView<'_>) -> bool {
    match view.leader {
        Some(leader) => leader.has_open_root(),
        None => view
            .observed
            .status
            .condition(ConditionType::Isolated)
            .is_some_and(|last| last.reason == OPEN_ROOT),
    }
}

/// Returns the condition; `None` unless the spec enables tenants.
pub(super) fn condition(view: &EnsembleView<'_>) -> Option<NewCondition> {
    if !view.desired.spec.has_tenants() {
        return None;
    }

    let fences = view.reports.values().filter_map(|report| report.fence.as_ref());
    let text = match fences.map(|fence| fence.reporting).max().unwrap_or(0) {
        0 => "all members enforce tenants".to_owned(),
        count => format!("all members enforce tenants, except {count} in the mode Report"),
    };
    let problem = messages::list(holes(view.desired, view.observed).into_iter());
    if problem.is_none() && view.observed.reports.is_empty() {
        let text = "no member has reported that it enforces tenants";
        return Some(NewCondition::undecided(ConditionType::Isolated, "NoReports", text));
    }
    let problem = match problem {
        Some(holes) => Some(Reason::new("Holes", holes)),
        None => has_open_root(view).then(|| open_root(Some(&view.desired.spec.auth))),
    };
    Some(NewCondition::unless(ConditionType::Isolated, problem, "Enforced", text))
}
