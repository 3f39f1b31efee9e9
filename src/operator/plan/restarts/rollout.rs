//! Rolls out a new pod template, one member at a time: observers, then followers, then the leader. Members that get another
//! volume follow in the order of their ordinals.
//!
//! Invariants:
//! * a member is restarted only after all members restarted before are back and have stayed healthy for a while;
//! * the StatefulSet has the stable template, except while a pod is being replaced.
//!
//! See also: replacing failed pods (`repair`), the conditions for a restart (`restart_gate`, `standbys`).

use std::collections::BTreeSet;

use super::floor::OLDEST_VERSION;
use super::repair::failure_reason;
use super::{disruption, listing, restart_gate, standbys, stranded, version};
use crate::base::ServerId;
use crate::base::reconfig::RestartTurn;
use crate::crd::RolloutMode;
use crate::desired_state::Pool;
use crate::observe::member_report::MemberReport;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::action::{PlanAction, PodRemoval, Reason, RolloutProgress, RolloutStage};
use crate::plan::membership::{MembershipPlan, successor};
use crate::plan::target::{HoldReason, Target};
use crate::plan::view::EnsembleView;
use crate::plan::{identity, log_volume};

/// Time for which a restart must have been safe without interruption: two reads of the members' reports.
const GATE_MS: i64 = 2_000;
/// Refused leadership transfers after which the leader is restarted directly.
const REFUSALS_MAX: u32 = 2;
/// Time for which the StatefulSet controller tries one template for refused pods. It acts at once on a change.
const TURN_MS: i64 = 5_000;

/// The next step of the rollout, and its progress for the status.
#[derive(Default)]
pub struct RolloutPlan {
    /// At most one restart or leadership transfer.
    pub action: Option<PlanAction>,
    pub progress: RolloutProgress,
    /// The member that can be restarted safely, and since when, in milliseconds since 1970.
    pub gate: Option<(ServerId, i64)>,
}

/// A step of a supervised rollout that needs approval.
#[derive(Clone, Copy)]
pub enum ApprovalStep {
    /// The restart of the leader.
    Leader,
    /// Making the target template the stable one, from which every new pod is created.
    Final,
}

impl ApprovalStep {
    /// Returns the value of the annotation that approves this step towards a template.
    pub fn approval(self, target_hash: &str) -> String {
        match self {
            ApprovalStep::Leader => format!("leader-{target_hash}"),
            ApprovalStep::Final => format!("final-{target_hash}"),
        }
    }
}

/// Plans the next step of the rollout.
pub fn decide(view: &EnsembleView<'_>, membership: &MembershipPlan) -> RolloutPlan {
    if let Some((stage, message)) = refusal(view) {
        return no_action(stage, None, message);
    }

    // All pods may have the target template before it has proved itself. It soaks until then.
    let outdated: Vec<&PodSummary> = view.outdated().collect();
    if outdated.is_empty() {
        let is_trying = Pool::ALL.into_iter().any(|pool| *view.target(pool) == Target::Trying);
        let soaking = if is_trying { soak(view) } else { None };
        return soaking.unwrap_or_default();
    }

    // This check comes after the soak, so that it holds back only restarts that are still to come.
    if view.desired.rollout.mode == RolloutMode::Paused {
        return no_action(RolloutStage::Paused, None, "rollout.mode is Paused");
    }

    if is_of_standbys(view) {
        return restart_standby(view, &outdated);
    }

    // The gate alone would let a broken template spread through a large ensemble, as far as the quorum allows. Waiting for
    // the last restarted member stops it at the first.
    if let Some(waiting) = restarting_member(view) {
        return waiting;
    }

    let Some(leader) = view.leader.filter(|_| !view.is_bootstrapping()) else {
        return no_action(RolloutStage::Followers, None, "no leader with a quorum is known");
    };
    if membership.blocks_restarts {
        return no_action(RolloutStage::Followers, None, "waiting for the membership change to finish");
    }

    match candidate(view, leader, &outdated) {
        (RolloutStage::Leader, pod) => restart_leader(view, leader, pod),
        (stage, pod) => restart_if_safe(view, stage, pod),
    }
}

/// Returns why the spec is not rolled out at all; `None` if it is.
pub fn refusal(view: &EnsembleView<'_>) -> Option<(RolloutStage, String)> {
    version::refusal(view).or_else(|| match view.target(Pool::Voters) {
        Target::Held(HoldReason::MemoryLimit(message)) => Some((RolloutStage::Stalled, message.clone())),
        Target::Stable | Target::Held(HoldReason::RolloutStopped) | Target::Trying | Target::Proven => None,
    })
}

/// Returns whether all members have been healthy on the target template for long enough, with any approval that this needs.
pub fn is_complete(view: &EnsembleView<'_>) -> bool {
    view.outdated().next().is_none() && version::refusal(view).is_none() && soak(view).is_none()
}

/// Returns the pod to restart next: observers first, then followers, then the leader; the highest ordinal first.
fn candidate<'a>(
    view: &EnsembleView<'a>,
    leader: &MemberReport,
    outdated: &[&'a PodSummary],
) -> (RolloutStage, &'a PodSummary) {
    let turn =
        |pod: &PodSummary| RestartTurn::of(view.id_of(pod), Some(leader.id), |id| view.members.is_voter(id));

    let key = |pod: &&&PodSummary| {
        let id = view.id_of(pod);
        // Members that are down or unsteady go first, such as one with a template that the spec has abandoned. Their restart
        // costs little, while that of another member would rest the quorum on them.
        let health = (view.is_in_sync(id), view.is_steady(id));
        (log_volume::turn(view, pod), turn(pod), health, std::cmp::Reverse((pod.pool, pod.ordinal)))
    };
    let pod = outdated.iter().min_by_key(key).expect("the caller has at least one");
    let stage = match turn(pod) {
        RestartTurn::Observer => RolloutStage::Observers,
        RestartTurn::Follower => RolloutStage::Followers,
        RestartTurn::Leader => RolloutStage::Leader,
    };
    (stage, pod)
}

/// Transfers leadership away from the pod's server, which is then restarted as a follower.
///
/// The leader is restarted directly if the spec disables transfers, or if too many were refused.
fn restart_leader(view: &EnsembleView<'_>, leader: &MemberReport, pod: &PodSummary) -> RolloutPlan {
    let id = leader.id;
    if let Some(annotation) = missing_approval(view, ApprovalStep::Leader) {
        let text = format!(
            "only the leader, server {id}, has the old template; to restart it, annotate the resource with {annotation}"
        );
        return no_action(RolloutStage::WaitingForApproval, Some(id), text);
    }

    let voters: BTreeSet<ServerId> = view.members.voters().map(|member| member.id).collect();
    let hands_over = view.desired.rollout.transfers_leadership
        && voters.len() > 1
        && view.observed.memory.refusals < REFUSALS_MAX;
    if !hands_over {
        return restart_if_safe(view, RolloutStage::Leader, pod);
    }

    // The transfer prepares the restart, so it passes the same gate. Afterwards the server is an outdated follower, and a
    // later plan restarts it as one.
    if let Some(why) = blocker(view, pod) {
        return no_action(RolloutStage::HandOver, Some(id), why);
    }
    let Some(to) = successor(view, &voters) else {
        let text = "waiting for a healthy voter that can take over leadership";
        return no_action(RolloutStage::HandOver, Some(id), text);
    };

    let text =
        format!("transferring leadership from server {id} to server {to} before the restart of server {id}");
    let reason = Reason::new("HandOver", text.clone());
    let action = PlanAction::TransferLeadership { from: id, epoch: leader.epoch, to, reason };
    RolloutPlan { action: Some(action), ..no_action(RolloutStage::HandOver, Some(id), text) }
}

/// Returns whether the members follow another ensemble, and have not been seen with a leader of their own.
fn is_of_standbys(view: &EnsembleView<'_>) -> bool {
    view.follows() && view.leader.is_none()
}

/// Restarts the standby that has the least to lose: one without data, or else one that has lost its source.
fn restart_standby(view: &EnsembleView<'_>, outdated: &[&PodSummary]) -> RolloutPlan {
    // A pod that lacks only its log volume would return without it, unless it is its turn.
    let is_empty = |pod: &PodSummary| {
        let gains = log_volume::pods_to_update(view).any(|other| other.uid == pod.uid);
        gains && standbys::is_empty(view, view.id_of(pod)) && pod.condition != PodState::Terminating
    };
    let key = |pod: &&&PodSummary| {
        let value = (standbys::is_in_sync(view, view.id_of(pod)), pod.ready_since_ms.is_some());
        (!is_empty(pod), log_volume::turn(view, pod), value, std::cmp::Reverse(pod.ordinal))
    };
    let pod = outdated.iter().min_by_key(key).expect("the caller has at least one");
    let id = view.id_of(pod);

    if is_empty(pod) {
        let text = format!("restarting pod {} with the new template; it has no data yet", pod.name);
        let action =
            disruption::restart(view, pod, PodRemoval::DeleteNow, Reason::new("ReplacingPod", text.clone()));
        return RolloutPlan { action: Some(action), ..no_action(RolloutStage::Followers, Some(id), text) };
    }

    let mut restarted = view.observed.pods.iter().filter(|pod| !view.is_outdated(pod));
    let failed = restarted.find_map(|pod| failed(view, pod));
    let refused = || missing_pods(view).iter().find_map(|(id, name)| refused(view, *id, name));
    failed.or_else(refused).unwrap_or_else(|| restart_if_safe(view, RolloutStage::Followers, pod))
}

/// Returns why the rollout must not stop a pod now; `None` if it may.
fn blocker(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    if is_of_standbys(view) {
        let is_leaving = pod.condition == PodState::Terminating;
        let leaving = is_leaving.then(|| format!("pod {} is terminating", pod.name));
        return leaving.or_else(|| standbys::blocker(view, view.id_of(pod)));
    }
    restart_gate::restart_blocker(view, view.id_of(pod)).or_else(|| listing::blocker(view, pod))
}

/// Restarts a pod once its restart has been safe for [`GATE_MS`].
fn restart_if_safe(view: &EnsembleView<'_>, stage: RolloutStage, pod: &PodSummary) -> RolloutPlan {
    let id = view.id_of(pod);
    if let Some(why) = blocker(view, pod) {
        return no_action(stage, Some(id), why);
    }

    // One set of reports may predate a failure, so the gate must stay open across plans. A plan that finds it closed returns
    // no `gate`, and the time starts again.
    let since = match view.observed.memory.gate {
        Some((member, since)) if member == id => since,
        Some(_) | None => view.now_ms,
    };
    if view.now_ms - since < GATE_MS {
        let waiting = no_action(stage, Some(id), format!("about to restart server {id}"));
        return RolloutPlan { gate: Some((id, since)), ..waiting };
    }

    let is_up = |other: &ServerId| view.is_in_sync(*other) || standbys::is_in_sync(view, *other);
    let rest =
        view.members.voters().map(|voter| voter.id).filter(|other| *other != id && is_up(other)).collect();
    let is_needed = view.members.is_voter(id) && !view.members.is_quorum(&rest);
    let meanwhile = if is_needed {
        "writes are unavailable until it is back"
    } else {
        "the other members keep the quorum"
    };
    let text = format!("restarting pod {} with the new template; {meanwhile}", pod.name);
    let reason = Reason::new("RollingUpdate", text.clone());
    let action = disruption::restart(view, pod, disruption::removal(view, pod), reason);

    // If the eviction is refused, it is repeated at once. After another wait the StatefulSet would have been recreated, and the
    // disruption budget allows no eviction until its controller has counted the pods of a new StatefulSet.
    RolloutPlan { action: Some(action), gate: Some((id, since)), ..no_action(stage, Some(id), text) }
}

/// Returns the progress while a member on the target template is not back yet, or not healthy for long enough.
fn restarting_member(view: &EnsembleView<'_>) -> Option<RolloutPlan> {
    if let Some((id, name)) = missing_pods(view).into_iter().find(|(id, _)| is_awaited(view, *id)) {
        let text = format!("waiting for pod {name} to be created");
        return refused(view, id, &name).or(Some(no_action(RolloutStage::Followers, None, text)));
    }

    // After a revert, a member that is down gets the stable template back without waiting for others.
    let is_down = |pod: &PodSummary| !view.is_in_sync(view.id_of(pod));
    if view.outdated().all(|pod| is_down(pod) && *view.target(pod.pool) == Target::Stable) {
        return None;
    }
    let mut restarted = view.observed.pods.iter().filter(|pod| !view.is_outdated(pod));
    let pod =
        restarted.find(|pod| !is_settled(view, view.id_of(pod)) && is_awaited(view, view.id_of(pod)))?;

    // A member that fails or is late stalls the rollout. The remaining members keep the template that works.
    if let Some(failed) = failed(view, pod) {
        return Some(failed);
    }
    let is_late =
        pod.ready_since_ms.is_none() && pod.age_ms(view.now_ms) > view.desired.rollout.member_timeout.0;
    let (stage, text) = if is_late {
        let text = "has not become ready in time; the other members are not restarted";
        (RolloutStage::Stalled, format!("pod {} {text}", pod.name))
    } else {
        (RolloutStage::Followers, format!("waiting for pod {} to stay healthy", pod.name))
    };
    Some(no_action(stage, Some(view.id_of(pod)), text))
}

/// Returns whether the rollout waits for a member. It passes a stranded one if an administrator says so, or if the member has no
/// vote and needs the place of the old pods.
fn is_awaited(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let is_needed = view.members.is_voter(id) || restart_gate::awaits_third_voter(view);
    let is_passed =
        stranded::is_outage_accepted(view) || !is_needed && stranded::is_blocked_by_old_pods(view, id);
    stranded::reason(view, id).is_none() || !is_passed
}

/// Returns the progress until all pods have stayed healthy on the target template, which then becomes the stable one.
fn soak(view: &EnsembleView<'_>) -> Option<RolloutPlan> {
    let pods = &view.observed.pods;
    let unsettled = pods.iter().filter(|pod| !is_settled(view, view.id_of(pod))).map(|pod| pod.name.clone());
    let missing = missing_pods(view);
    let waiting: Vec<String> = missing.iter().map(|(_, name)| name.clone()).chain(unsettled).collect();
    if !waiting.is_empty() {
        let text = format!("waiting for {} to stay healthy", waiting.join(", "));
        let refused = missing.iter().find_map(|(id, name)| refused(view, *id, name));
        let failed = refused.or_else(|| pods.iter().find_map(|pod| failed(view, pod)));
        return failed.or_else(|| Some(no_action(RolloutStage::Soak, None, text)));
    }

    let annotation = missing_approval(view, ApprovalStep::Final)?;
    let text = format!(
        "all members have the new template; to complete the rollout, annotate the resource with {annotation}"
    );
    Some(no_action(RolloutStage::WaitingForApproval, None, text))
}

/// Returns whether a server has been healthy for long enough after its restart.
pub fn is_settled(view: &EnsembleView<'_>, id: ServerId) -> bool {
    view.is_healthy_for(id, view.desired.rollout.settle)
        || standbys::is_settled(view, id) && !view.is_too_old(id)
}

/// Returns the progress if a pod has failed or runs too old a program, which stops the rollout.
fn failed(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<RolloutPlan> {
    let id = view.id_of(pod);
    let text = if view.is_too_old(id) {
        format!("the image of pod {} is older than {OLDEST_VERSION}; correct spec.image", pod.name)
    } else {
        format!("pod {} has failed: {}", pod.name, failure_reason(view, pod)?)
    };
    Some(stalled(view, id, text))
}

/// Returns the progress if the API server refuses a missing pod, which stops the rollout.
fn refused(view: &EnsembleView<'_>, id: ServerId, name: &str) -> Option<RolloutPlan> {
    let text = format!("pod {name} cannot be created: {}", stranded::reason(view, id)?);
    Some(stalled(view, id, text))
}

/// Returns the progress of a rollout that has stalled at a member, with the way out if only an outage would help.
fn stalled(view: &EnsembleView<'_>, id: ServerId, mut text: String) -> RolloutPlan {
    let is_blocked = view.outdated().next().is_some() && stranded::is_blocked_by_old_pods(view, id);
    if is_blocked && stranded::can_survive_outage(view) {
        text += &format!(
            "; pods with the old template are in its way, and restarting them may cost the quorum. Add capacity, or accept an \
             outage: {}",
            stranded::accept_command(view)
        );
    }
    no_action(RolloutStage::Stalled, Some(id), text)
}

/// Returns the server and the name of each pod that a StatefulSet has not created yet.
fn missing_pods(view: &EnsembleView<'_>) -> Vec<(ServerId, String)> {
    let sets = view.observed.sets.iter();
    let expected = sets.flat_map(|(pool, set)| (0..set.replicas).map(|ordinal| (*pool, ordinal)));
    let missing = expected.filter(|(pool, ordinal)| view.observed.pod(*pool, *ordinal).is_none());
    missing
        .map(|(pool, ordinal)| (view.desired.id(pool, ordinal), view.desired.pod_name(pool, ordinal)))
        .collect()
}

/// Returns whether the stable template of a new ensemble is worth nothing, so that a correction replaces it at once. A pod that is
/// still starting may yet prove it.
pub fn has_stable_never_worked(view: &EnsembleView<'_>) -> bool {
    let is_lost =
        |pod: &PodSummary| pod.condition == PodState::Terminating || failure_reason(view, pod).is_some();
    !identity::has_served(view.observed) && view.outdated().all(is_lost)
}

/// Returns the ordinals of the pool's missing and terminating pods, if they are to be created from the target template.
pub fn ordinals_for_target(view: &EnsembleView<'_>, pool: Pool) -> Vec<u32> {
    let Some(set) = view.observed.sets.get(&pool) else { return Vec::new() };
    let is_gone = |ordinal: &u32| {
        view.observed.pod(pool, *ordinal).is_none_or(|pod| pod.condition == PodState::Terminating)
    };
    let gone: Vec<u32> = (0..set.replicas).filter(is_gone).collect();
    let voters = gone.iter().filter(|ordinal| view.members.is_voter(view.desired.id(pool, **ordinal)));

    let gets_target = match stranded::refusal(view, pool) {
        // The target template stays in place until the pods that were deleted for it have been created.
        None => view.templates(pool).is_new_in_force(),
        // A refused target must not keep a second voter away. But the stable template may be the refused one, and a refusal
        // does not name its template, so the two take turns.
        Some(_) if voters.count() > 1 && !stranded::is_outage_accepted(view) => {
            view.now_ms / TURN_MS % 2 == 0
        }
        // A refused pod is a failed one, which a corrected spec must reach.
        Some(_) => true,
    };
    if gets_target { gone } else { Vec::new() }
}

/// Returns the annotation that approves a step of a supervised rollout; `None` if it is approved or needs no approval.
fn missing_approval(view: &EnsembleView<'_>, step: ApprovalStep) -> Option<String> {
    let approval = step.approval(&view.templates(Pool::Voters).target_hash);
    let is_missing = view.desired.rollout.mode == RolloutMode::Supervised
        && view.observed.orders.approved.as_ref() != Some(&approval);
    is_missing.then(|| format!("quorate.dev/approved={approval}"))
}

pub(crate) fn no_action(
    stage: RolloutStage,
    member: Option<ServerId>,
    message: impl Into<String>,
) -> RolloutPlan {
    let progress = RolloutProgress { stage, member, message: message.into() };
    RolloutPlan { progress, ..RolloutPlan::default() }
}
