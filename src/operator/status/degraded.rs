//! The condition `Degraded`, which is True if a member needs attention.
//!
//! Invariants:
//! * members that start for the first time, or restart as planned, do not set it, unless their servers fail or are late.
//!
//! See also: whether the spec is applied (`ready`), what the members report (`member_conditions`).

use super::conditions::{NewCondition, QuorumState, UNREACHABLE};
use super::{
    certificates, changes, disks, dns, member_conditions, messages, nodes, placement, restarts, version,
};
use crate::base::ServerId;
use crate::crd::{ConditionReason, ConditionStatus, ConditionType};
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::{EnsembleView, PLACING_MS, Plan, Reason, RolloutStage, Servers, memory_limit, overdue_pod};
use crate::render;

pub(super) fn degraded(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> NewCondition {
    let fault = fault(view, plan);
    if fault.is_none() && quorum == QuorumState::Unknown {
        return NewCondition::unknown(ConditionType::Degraded, UNREACHABLE, view);
    }

    // Members that are down come before those that serve, but are at risk. DNS may be why they are down.
    let problem = fault
        .or_else(|| dns::problem(view))
        .or_else(|| unhealthy_members(view, plan, quorum))
        .or_else(|| oom_kills(view))
        .or_else(|| disks::full(view))
        .or_else(|| memory_limit(view))
        .or_else(|| missing_endpoint(view))
        .or_else(|| certificates::expiring(view).map(|text| Reason::new("CertificatesExpiring", text)))
        .or_else(|| version::old_members(view))
        .or_else(|| placement::concentrated_majority(view));

    // A difference from the spec may last for months, so it neither hides those problems nor gives way to them.
    let difference = changes::tolerated(view).or_else(|| changes::outdated_sidecars(view));
    let reported = member_conditions::problems(view, plan);
    let reasons = [
        problem.as_ref().map(|it| it.code),
        reported.as_ref().map(|it| it.reason.as_str()),
        difference.as_ref().map(|it| it.code),
    ];
    let Some(reason) = reasons.into_iter().flatten().next().map(str::to_owned) else {
        return NewCondition::no(ConditionType::Degraded, "AsExpected", "no member needs attention");
    };

    // The quote of a member comes last, since a change of it alone is not written.
    let texts = [problem.map(|it| it.text), difference.map(|it| it.text), reported.map(|it| it.text)];
    NewCondition::yes(
        ConditionType::Degraded,
        reason,
        texts.into_iter().flatten().collect::<Vec<_>>().join("; "),
    )
}

/// Returns a known problem.
fn fault(view: &EnsembleView<'_>, plan: &Plan) -> Option<Reason> {
    // Causes come before their effects: a lost node also stalls a rollout and takes a member down.
    if let Some(lost) = nodes::lost(view) {
        return Some(lost);
    }

    let mut killed = view.observed.pods.iter().filter(|pod| pod.recent_oom_kill(view.now_ms).is_some());
    if killed.any(|pod| !view.is_healthy(view.id_of(pod))) {
        return oom_kills(view);
    }

    let progress = &plan.progress;
    if progress.rollout.stage == RolloutStage::Stalled {
        let text = progress.rollout.message.clone();
        let pod = progress.rollout.member.and_then(|id| view.pod_of(id));
        let text = pod.map_or(text.clone(), |pod| messages::with_last_lines(text, pod));
        return Some(Reason::new("RolloutStalled", text));
    }
    if let Some(late) =
        progress.scale_blocker.as_ref().filter(|reason| reason.code == ConditionReason::CatchUpStalled)
    {
        return Some(late.clone());
    }

    let failure = |pod: &PodSummary| {
        let is_being_placed = matches!(pod.condition, PodState::Unschedulable(_))
            && pod.age_ms(view.now_ms) < PLACING_MS
            && is_first_start(view, view.id_of(pod));
        let why = messages::fault(view, pod).filter(|_| !is_being_placed)?;
        Some(Reason::new("MemberDown", format!("pod {}: {why}", pod.name)))
    };
    view.observed.pods.iter().find_map(failure)
}

/// Returns the members that ran out of memory recently, even if they serve again.
fn oom_kills(view: &EnsembleView<'_>) -> Option<Reason> {
    let describe = |pod: &PodSummary| {
        Some(format!(
            "pod {}: {}",
            pod.name,
            memory_limit::explain(view, pod, pod.recent_oom_kill(view.now_ms)?)
        ))
    };
    let kills: Vec<String> = view.observed.pods.iter().filter_map(describe).collect();
    Some(Reason::new("OOMKilled", messages::list(kills.into_iter())?))
}

/// Returns the leader's refusal of growth, or else the member whose tree is nearest to its limit.
pub(super) fn memory_limit(view: &EnsembleView<'_>) -> Option<Reason> {
    let warnings = view.reports.values().filter_map(|report| Some((report, report.memory.warning()?)));
    let (report, warning) =
        warnings.min_by_key(|(report, _)| (!report.memory.growth_refused, report.memory.tree_limit_bytes))?;
    let code = if report.memory.growth_refused { "MemoryFull" } else { "MemoryNearlyFull" };
    let pod = view.pod_of(report.id)?;
    let remedy = memory_limit::remedy(pod, memory_limit::fitting_mebibytes(view));
    Some(Reason::new(code, format!("pod {}: {warning}; {remedy}, or delete unused nodes", pod.name)))
}

/// Returns the restarted member that the rollout no longer waits for.
fn missing_endpoint(view: &EnsembleView<'_>) -> Option<Reason> {
    let text = format!(
        "pod {} is ready, but the EndpointSlices of Service {} have not listed it within rollout.memberTimeout, or cannot be read. \
         The rollout no longer waits for it, so clients may find no member; check the controller manager, the pod's labels and the \
         operator's log",
        overdue_pod(view)?.name,
        render::client_name(view.desired)
    );
    Some(Reason::new("MemberNotInService", text))
}

/// Returns a message if members are not healthy that should be.
fn unhealthy_members(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> Option<Reason> {
    if matches!(quorum, QuorumState::Stopped | QuorumState::Starting) || view.is_bootstrapping() {
        return None;
    }

    let is_down = |id: &ServerId| {
        let is_only_old = view.is_too_old(*id) && view.is_in_sync(*id);
        !view.is_healthy(*id)
            && !is_only_old
            && !is_first_start(view, *id)
            && !restarts::explains(view, plan, *id)
    };
    let down: Vec<ServerId> = view.members.members.keys().copied().filter(is_down).collect();
    let text = format!("{} not in sync or not ready", Servers(&down).with_verb("is", "are"));
    (!down.is_empty()).then(|| Reason::new("MemberDown", text))
}

/// Returns whether a member starts for the first time: its server has not exited yet, its pod is young, and it has no vote yet
/// or was created before the ensemble first served.
pub(super) fn is_first_start(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let is_newcomer = !view.members.is_voter(id);
    let Some(pod) = view.pod_of(id) else { return is_newcomer };
    let served = view
        .observed
        .status
        .condition(ConditionType::Available)
        .filter(|available| available.status == ConditionStatus::True);
    let is_first =
        served.is_none_or(|served| pod.created_ms <= served.last_transition_time.0.as_millisecond());
    let is_young = pod.age_ms(view.now_ms) <= view.desired.rollout.member_timeout.0;
    pod.restarts == 0 && is_young && (is_newcomer || is_first)
}
