//! Tells planned restarts from failures.
//!
//! The status is written before a plan's actions, so it records a restart before the member goes down. The stage of the
//! rollout cannot replace that record: it is `Done` while the last member of a reverted rollout restarts.
//!
//! Invariants:
//! * only the restart of a healthy member is planned, and only until it crashes or `rollout.memberTimeout` is over.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::conditions::{ROLLING_UPDATE, stage_reasons};
use super::disks::{FILLING_DISKS, VOTERS_RESTARTING};
use super::{degraded, member_conditions, now};
use crate::base::{Millis, ServerId};
use crate::crd::{ConditionStatus, ConditionType, EnsembleStatus};
use crate::observe::member_report::ServingState;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::{EnsembleView, Plan, PlanAction, failure_reason};

/// Time for which a member is healthy before its restart is over. The other of two voters may be ready a probe later.
const RETURNED: Millis = Millis(5_000);
/// Interval at which the record is renewed while a disruption budget postpones the restart.
const RENEW_MS: i64 = 10_000;

/// Returns `restartingSince` of a member.
pub(super) fn since(view: &EnsembleView<'_>, plan: &Plan, id: ServerId) -> Option<Time> {
    let restarts =
        |action: &PlanAction| matches!(action, PlanAction::RestartPod { server, .. } if *server == id);
    let began_ms = began_ms(view, id);
    if view.is_healthy(id) && plan.actions.iter().any(restarts) {
        return Some(now(began_ms
            .filter(|began_ms| view.now_ms - began_ms < RENEW_MS)
            .unwrap_or(view.now_ms)));
    }

    // For a moment after the eviction, only the report shows that the server is leaving.
    let serves = view.reports.get(&id).is_some_and(|report| report.service == ServingState::Serving);
    let is_over = view.desired.size == 0 || serves && view.is_healthy_for(id, RETURNED);
    began_ms.filter(|_| !is_over).map(now)
}

/// Returns a member that is down for a planned restart.
pub(super) fn awaited_member(view: &EnsembleView<'_>) -> Option<ServerId> {
    view.members.members.keys().copied().find(|id| is_on_schedule(view, *id) && !view.is_healthy(*id))
}

/// Returns whether a member that is not in sync needs nobody's help: the operator restarts, adds or removes it.
pub fn is_absence_planned(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let pod = view.pod_of(id);
    let is_joining = !view.members.is_voter(id)
        && view.desired.locate(id).is_some()
        && degraded::is_first_start(view, id)
        && pod.is_none_or(|pod| failure_reason(view, pod).is_none());
    is_on_schedule(view, id) || is_joining || !view.members.members.contains_key(&id)
}

/// Returns whether a planned restart explains that a member is not healthy.
pub(super) fn explains(view: &EnsembleView<'_>, plan: &Plan, id: ServerId) -> bool {
    let voters = || view.members.voters().map(|voter| voter.id);
    let waits_for_peer = voters().count() <= 2 && voters().any(|voter| is_on_schedule(view, voter));

    // After a leadership transfer all members synchronize again. If one takes long, its pod becomes unready.
    let (reason, ..) = stage_reasons(plan.progress.rollout.stage);
    let is_ready = |pod: &PodSummary| pod.condition == PodState::Running && pod.ready_since_ms.is_some();
    let changes_leader =
        reason == ROLLING_UPDATE && view.lag(id).is_none() && view.pod_of(id).is_some_and(is_ready);

    is_on_schedule(view, id) || view.reports.contains_key(&id) && (waits_for_peer || changes_leader)
}

/// Returns whether a condition only shows the effect of a planned restart, and so deserves no warning. A single voter takes
/// the quorum with it, and an ephemeral disk is filled again.
pub fn is_effect_of_restart(status: &EnsembleStatus, condition: &Condition) -> bool {
    // Three or more voters lack a leader only during its transfer, in which they stay ready.
    let may_lack_leader = status.voting_members <= 2 || status.members.iter().all(|member| member.ready);
    let has_no_own_reason =
        |it: &Condition| it.status == ConditionStatus::False || member_conditions::is_reason(&it.reason);
    (condition.reason == FILLING_DISKS || condition.reason == VOTERS_RESTARTING && may_lack_leader)
        && status.condition(ConditionType::Progressing).is_some_and(|it| it.reason == ROLLING_UPDATE)
        && status.condition(ConditionType::Degraded).is_some_and(has_no_own_reason)
}

fn is_on_schedule(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let Some(began_ms) = began_ms(view, id) else { return false };
    let has_crashed = view.pod_of(id).is_some_and(|pod| pod.created_ms >= began_ms && pod.restarts > 0);
    !has_crashed
        && u64::try_from(view.now_ms - began_ms).unwrap_or(0) <= view.desired.rollout.member_timeout.0
}

/// Returns when the planned restart of a member began, in milliseconds since 1970.
fn began_ms(view: &EnsembleView<'_>, id: ServerId) -> Option<i64> {
    let before = view.observed.status.members.iter().find(|member| member.id == id.0)?;
    let recorded = before.restarting_since.as_ref().map(|time| time.0.as_millisecond());

    // The owner of an application replaces its outdated pods, so no plan announces that.
    let is_replaced = |pod: &PodSummary| pod.condition == PodState::Terminating && view.is_outdated(pod);
    let begins =
        before.ready && before.synced && view.leader.is_some() && view.pod_of(id).is_some_and(is_replaced);
    recorded.or(begins.then_some(view.now_ms))
}
