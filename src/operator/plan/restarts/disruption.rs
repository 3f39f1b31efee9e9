//! Plans the disruption budget of the voters' pool, and whether the operator's own restarts respect it.
//!
//! Invariants:
//! * the evictions that the budget allows leave a quorum, for whatever reason other pods are not ready;
//! * failed pods never prevent the drain of each other's nodes, and those without a vote prevent no drain at all.
//!
//! See also: which pod is restarted next (`rollout`), the eviction (`apply`).

use super::repair::failure_reason;
use super::stranded;
use crate::base::ServerId;
use crate::crd::UnhealthyPodEvictionPolicy;
use crate::desired_state::{Disruption, Pool};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PodSummary;
use crate::plan::action::{PlanAction, PodRemoval, Reason};
use crate::plan::objects;
use crate::plan::view::EnsembleView;
use crate::render;

/// Writes the disruption budget, or deletes it if there should be none.
pub fn budget(view: &EnsembleView<'_>) -> Option<PlanAction> {
    let key = ObjectKey { kind: ObjectKind::PodDisruptionBudget, name: render::budget_name(view.desired) };
    match (view.desired.disruption, max_unavailable(view)) {
        (Some(disruption), Some(number)) => {
            let policy = eviction_policy(view, disruption, number);
            objects::apply_if_changed(view, render::budget(view.desired, policy, number, counted_pods(view)))
        }
        (None, _) | (_, None) => {
            let text = "deleting the disruption budget: it is not needed";
            objects::delete(view, &key, Reason::new("BudgetRemoved", text))
        }
    }
}

/// Returns the pods that the budget counts; `None` for the whole pool.
///
/// A higher number in place of this list would allow too many evictions as soon as the exempt pods are ready.
fn counted_pods(view: &EnsembleView<'_>) -> Option<Vec<String>> {
    let (exempt, counted): (Vec<u32>, Vec<u32>) = view
        .ordinals(Pool::Voters)
        .partition(|ordinal| is_exempt(view, view.desired.id(Pool::Voters, *ordinal)));
    let names = counted.into_iter().map(|ordinal| view.desired.pod_name(Pool::Voters, ordinal));
    (!exempt.is_empty()).then(|| names.collect())
}

/// Returns whether a member has no vote and cannot start, and so must not use up the budget. It counts again from its start,
/// which is before it gets a vote.
fn is_exempt(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let has_failed = view.pod_of(id).is_some_and(|pod| failure_reason(view, pod).is_some());
    let is_observer = view.members.members.contains_key(&id) && !view.members.is_voter(id);
    is_observer && (has_failed || stranded::reason(view, id).is_some())
}

/// Returns how many voters may be disrupted at the same time; `None` for a single voter, which needs no budget.
pub fn max_unavailable(view: &EnsembleView<'_>) -> Option<u32> {
    let committed = u32::try_from(view.members.voters().count()).expect("at most 255 servers");
    // During a membership change, the smaller number of voters keeps a quorum before and after it.
    let voters = if view.desired.voters == 0 { committed } else { committed.min(view.desired.voters) };
    let safe = match voters {
        // The third voter is an observer while its volumes are migrated, and returns after that.
        2 if view.desired.voters > 2 => 0,
        // Two voters have no quorum without each other. A budget of 0 would not help that, and block node drains forever.
        _ => (voters.saturating_sub(1) / 2).max(1),
    };

    // Kubernetes itself subtracts pods that are not ready. A ready pod whose disk is being filled has no vote either.
    let is_ready = |id| view.pod_of(id).is_some_and(|pod| pod.ready_since_ms.is_some());
    let without_vote = view.members.voters().filter(|it| view.has_incomplete_disk(it.id) && is_ready(it.id));
    let without_vote = u32::try_from(without_vote.count()).expect("at most 255 servers");

    // The spec can lower the budget, but never raise it above the safe number.
    let chosen = view.desired.disruption.and_then(|disruption| disruption.max_unavailable);
    (committed > 1).then(|| chosen.unwrap_or(safe).min(safe).saturating_sub(without_vote))
}

/// Returns whether pods that are not ready may be evicted regardless of the budget.
///
/// A pod may be unready because of a container beside the server, while the server votes. Such a pod must count as disrupted.
/// Failed pods may be evicted once they alone have used up the budget, since their nodes could not be drained otherwise.
fn eviction_policy(
    view: &EnsembleView<'_>,
    disruption: Disruption,
    max_unavailable: u32,
) -> UnhealthyPodEvictionPolicy {
    let is_used_up = unready_voters(view).count() > max_unavailable as usize;
    let is_useless = |pod: &PodSummary| failure_reason(view, pod).is_some();
    let computed = if is_used_up && unready_voters(view).all(is_useless) {
        UnhealthyPodEvictionPolicy::AlwaysAllow
    } else {
        UnhealthyPodEvictionPolicy::IfHealthyBudget
    };
    disruption.unhealthy.unwrap_or(computed)
}

/// Returns the pods of the voters' pool that Kubernetes counts as disrupted.
fn unready_voters<'a>(view: &'a EnsembleView<'_>) -> impl Iterator<Item = &'a PodSummary> {
    let unready =
        view.observed.pods.iter().filter(|pod| pod.pool == Pool::Voters && pod.ready_since_ms.is_none());
    unready.filter(|pod| !is_exempt(view, view.id_of(pod)))
}

/// Returns the action that restarts a pod.
pub fn restart(view: &EnsembleView<'_>, pod: &PodSummary, removal: PodRemoval, reason: Reason) -> PlanAction {
    let (server, name, uid) = (view.id_of(pod), pod.name.clone(), pod.uid.clone());
    PlanAction::RestartPod { server, pod: name, uid, removal, reason }
}

/// Returns how to remove the pod of a member that may be restarted.
///
/// An eviction waits until other disruptions are over. Some never are: a budget of 0, pods that are unready while their servers
/// vote, and stranded members. In these cases only the restart gate decides, since no rollout would ever finish otherwise.
pub fn removal(view: &EnsembleView<'_>, pod: &PodSummary) -> PodRemoval {
    // Standbys may all wait for a correction of the spec, and none of them is ready until then.
    if view.follows() && pod.ready_since_ms.is_none() {
        return PodRemoval::Delete;
    }
    let Some(max_unavailable) = max_unavailable(view).filter(|_| pod.pool == Pool::Voters) else {
        return PodRemoval::Evict;
    };

    let unready = unready_voters(view).map(|other| view.id_of(other)).filter(|id| view.is_in_sync(*id));
    let is_in_budget = |id: &ServerId| {
        view.desired.locate(*id).is_some_and(|(pool, _)| pool == Pool::Voters) && !is_exempt(view, *id)
    };
    let lasting = unready.chain(stranded::members(view).filter(is_in_budget));
    let lasting = lasting.filter(|id| *id != view.id_of(pod)).count();
    let is_forbidden =
        view.desired.disruption.is_some_and(|disruption| disruption.max_unavailable == Some(0));
    if is_forbidden || (lasting > 0 && lasting >= max_unavailable as usize) {
        PodRemoval::Delete
    } else {
        PodRemoval::Evict
    }
}
