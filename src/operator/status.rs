//! The status of an ensemble: phase, members and conditions.
//!
//! Invariants:
//! * the transition time of a condition changes only with its status;
//! * the message of a condition that reports a problem has the cause and the remedy.
//!
//! See also: writing the status (`reconcile`).

mod backup;
mod certificates;
mod changes;
mod conditions;
mod degraded;
mod disks;
mod dns;
mod exposure;
mod member_conditions;
pub(crate) mod messages;
mod nodes;
mod placement;
mod reach;
mod ready;
pub(crate) mod restarts;
mod restore;
mod source;
mod spec;
pub mod tenants;
#[cfg(test)]
mod tests;
mod version;
mod volumes;

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use super::crd::{
    ConditionReason, ConditionStatus, ConditionType, EffectiveStatus, EndpointsStatus, EnsemblePhase,
    EnsembleStatus, MemberPool, MemberState, MemberStatus, OperationKind, OperationStatus, QuorumStatus,
    RolloutStatus, SidecarsStatus, StorageStatus,
};
use super::desired_state::{EffectiveState, Pool};
use super::plan::{self, EnsembleView, Plan, RolloutStage, max_unavailable};
use super::render;
use super::secret::SecretContent;
use crate::base::{ServerId, Zxid};
use crate::observe::member_report::ServingState;
use crate::observe::observed_state::{ControlAnnotations, ObservedState, PodState, PodSummary};
use crate::plan::changes::plain_port;
use conditions::{NewCondition, QuorumState};

/// Reason of conditions while the members follow another ensemble.
pub const FOLLOWING: &str = ConditionReason::Following.name();
/// Reason of `DisksComplete` while every disk is known to be empty.
pub const ALL_DISKS_LOST: &str = ConditionReason::AllDisksLost.name();

/// Returns the status of an ensemble.
pub fn status(
    desired: &EffectiveState,
    observed: &ObservedState,
    plan: &Plan,
    now_ms: i64,
) -> EnsembleStatus {
    let old = &observed.status;
    if let SecretContent::Invalid(problem) = &observed.identity {
        let name = render::identity_name(desired);
        let text = format!(
            "Secret {name}: {problem}; restore a backup, or delete it to rebuild it from this status and the members' reports"
        );
        return invalid_status(old, desired.generation, "SecretMissing", &text, now_ms);
    }

    let view = EnsembleView::new(desired, observed, now_ms).expect("the identity can be used");
    let quorum = conditions::quorum(&view);

    // `since` survives in the status, so that the duration of an outage outlasts a restart of the operator.
    let since = if old.quorum.state == quorum.health(&view) { old.quorum.since.clone() } else { None };

    let members = members(&view, plan);
    let of = |pool: Pool| observed.pods.iter().filter(move |pod| pod.pool == pool);
    let is_ready = |pod: &&PodSummary| pod.ready_since_ms.is_some();
    let count = |pods: usize| i32::try_from(pods).expect("fewer than 2^31 pods");

    let mut status = EnsembleStatus {
        observed_generation: Some(desired.generation),
        phase: phase(&view, plan, quorum).into(),
        ensemble_id: match &observed.identity {
            SecretContent::Valid(identity) => identity.ensemble_id.clone(),
            // The operator rebuilds a lost Secret with this id.
            SecretContent::Missing | SecretContent::Invalid(_) => old.ensemble_id.clone(),
        },
        replicas: count(of(Pool::Voters).count()),
        ready_replicas: count(of(Pool::Voters).filter(is_ready).count()),
        updated_replicas: count(of(Pool::Voters).filter(|pod| !view.is_outdated(pod)).count()),
        voting_members: count(view.members.voters().count()),
        observer_replicas: count(of(Pool::Observers).count()),
        ready_observers: count(of(Pool::Observers).filter(is_ready).count()),
        selector: render::selector_text(desired, Pool::Voters),
        quorum: quorum_status(&view, quorum, since.unwrap_or_else(|| now(now_ms))),
        members,
        version: version::status(&view),
        rollout: rollout(&view, plan),
        operation: plan.progress.operation.clone().unwrap_or_else(|| OperationStatus {
            kind: OperationKind::None.into(),
            ..OperationStatus::default()
        }),
        storage: StorageStatus {
            data: desired.data.size.clone(),
            data_log: desired.data_log.as_ref().map(|log| log.size.clone()).unwrap_or_default(),
            data_capacity: plan::volume_expansion::smallest(observed, "data"),
            data_log_capacity: plan::volume_expansion::smallest(observed, "datalog"),
        },
        tls: certificates::status(&view),
        backup: backup::status(&view),
        endpoints: endpoints(&view),
        sidecars: sidecars(&view),
        // `reconcile` sets this claim of the operator when it writes the status.
        operator: old.operator.clone(),
        tree_mebibytes: plan::memory_limit::tree_mebibytes(&view),
        highest_epoch_seen: highest_epoch(&view),
        highest_zxid_seen: highest_zxid(&view),
        effective: effective(&view),
        conditions: Vec::new(),
    };

    let unpaused_plan = plan_without_pause(desired, observed, now_ms);
    status.conditions = conditions::all(&view, unpaused_plan.as_ref().unwrap_or(plan), quorum)
        .into_iter()
        .chain(reach::condition(&view))
        .chain(exposure::condition(&view))
        .chain(tenants::condition(&view))
        .map(|condition| condition.into_condition(&old.conditions, desired.generation, now_ms))
        .collect();
    status
}

/// Returns the settings that are in effect, whatever the spec leaves open.
fn effective(view: &EnsembleView<'_>) -> EffectiveStatus {
    let desired = view.desired;
    let held_as_observer = (desired.voters..desired.size).map(|at| desired.id(Pool::Voters, at).0).collect();
    EffectiveStatus {
        version: desired.version.clone(),
        image: desired.image.clone(),
        pdb_max_unavailable: max_unavailable(view).map_or(0, |number| number as i32),
        voters: desired.voters as i32,
        held_as_observer,
        network_policy: render::PolicyKind::of(desired, &view.identity).is_some(),
        pinned: desired.pinned.clone(),
    }
}

/// Maximum number of outdated sidecars in the status.
const OUTDATED_MAX: usize = 10;

fn sidecars(view: &EnsembleView<'_>) -> SidecarsStatus {
    // New sidecars get the version of the stable template.
    let (observed, current) = (view.observed, version::status(view).current);
    let others = observed.sidecars.iter().filter(|(_, version)| *version != current);
    SidecarsStatus {
        count: i32::try_from(observed.sidecars.len()).unwrap_or(i32::MAX),
        outdated: others.map(|(pod, _)| pod.clone()).take(OUTDATED_MAX).collect(),
    }
}

fn endpoints(view: &EnsembleView<'_>) -> EndpointsStatus {
    EndpointsStatus {
        external: exposure::published_addresses(view),
        ..render::endpoints(&plain_port::published(view), &view.members)
    }
}

/// Returns the plan as it would be without the pause; `None` if the resource is not paused.
///
/// Conditions use it to show what the pause postpones.
fn plan_without_pause(desired: &EffectiveState, observed: &ObservedState, now_ms: i64) -> Option<Plan> {
    observed.orders.pause?;
    let orders = ControlAnnotations { pause: None, ..observed.orders.clone() };
    let observed = ObservedState { orders, ..observed.clone() };
    Some(plan::plan(desired, &observed, now_ms))
}

/// Returns the status of a resource that cannot be processed: the old status, with conditions that explain the problem.
pub fn invalid_status(
    old: &EnsembleStatus,
    generation: i64,
    reason: &'static str,
    text: &str,
    now_ms: i64,
) -> EnsembleStatus {
    let mut status = old.clone();
    status.observed_generation = Some(generation);

    // Nobody looks for holes until the spec is valid again.
    status.conditions.retain(|existing| {
        existing.type_ != ConditionType::Isolated || existing.status != ConditionStatus::True
    });

    // A running ensemble keeps its phase: its members still serve with the last valid spec.
    if status.phase.is_empty() || status.phase == EnsemblePhase::Pending {
        status.phase = EnsemblePhase::Failed.into();
    }

    let ready = if reason == ConditionReason::Invalid { "SpecInvalid" } else { "Unknown" };
    let changed = [
        NewCondition::no(ConditionType::SpecAccepted, reason, text),
        NewCondition::no(ConditionType::Ready, ready, text),
        NewCondition::yes(ConditionType::Stalled, reason, text),
    ];
    for new in changed {
        let condition = new.into_condition(&old.conditions, generation, now_ms);
        status.conditions.retain(|existing| existing.type_ != condition.type_);
        status.conditions.push(condition);
    }
    status
}

/// Returns whether two statuses are equal except for zxids and the figures in a member's condition, which change all the
/// time.
pub fn is_same(a: &EnsembleStatus, b: &EnsembleStatus) -> bool {
    let still = |status: &EnsembleStatus| {
        let mut status = status.clone();
        status.quorum.last_zxid.clear();
        status.highest_zxid_seen.clear();
        for degraded in status.conditions.iter_mut().filter(|it| it.type_ == ConditionType::Degraded) {
            member_conditions::remove_details(&mut degraded.message);
        }
        status
    };
    still(a) == still(b)
}

/// Converts a time to the format of Kubernetes, in whole seconds.
pub(super) fn now(now_ms: i64) -> Time {
    Time(Timestamp::from_second(now_ms.div_euclid(1000)).unwrap_or(Timestamp::UNIX_EPOCH))
}

fn phase(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> EnsemblePhase {
    if view.observed.orders.pause.is_some() {
        EnsemblePhase::Paused
    } else if conditions::is_copy(view) {
        EnsemblePhase::Pending
    } else if view.desired.size == 0 {
        EnsemblePhase::Hibernated
    } else if plan::identity::is_unknown(view.observed) {
        EnsemblePhase::Pending
    } else if view.is_bootstrapping() {
        EnsemblePhase::Bootstrapping
    } else if conditions::is_starting_copy(view, quorum) {
        EnsemblePhase::Pending
    } else if quorum == QuorumState::Lost {
        EnsemblePhase::Recovering
    } else if quorum == QuorumState::Starting || plan.progress.membership_difference.is_some() {
        EnsemblePhase::Scaling
    } else if plan.progress.rollout.stage != RolloutStage::Done {
        EnsemblePhase::Updating
    } else {
        EnsemblePhase::Running
    }
}

fn quorum_status(view: &EnsembleView<'_>, quorum: QuorumState, since: Time) -> QuorumStatus {
    let voters = view.members.voters().count();
    let required = voters / 2 + 1;
    let synced = view.in_sync_voters().len();
    let leader = view.leader;
    let pod = leader.and_then(|leader| view.pod_of(leader.id));
    QuorumStatus {
        state: quorum.health(view).into(),
        required: required as i32,
        synced: synced as i32,
        can_lose: synced.saturating_sub(required) as i32,
        leader_id: leader.map(|leader| leader.id.0),
        leader_pod: pod.map(|pod| pod.name.clone()).unwrap_or_default(),
        epoch: leader.map_or(0, |leader| i64::from(leader.epoch)),
        config_version: format!("{}", view.members.version),
        last_zxid: leader.map(|leader| leader.last_zxid.to_string()).unwrap_or_default(),
        since: Some(since),
    }
}

fn members(view: &EnsembleView<'_>, plan: &Plan) -> Vec<MemberStatus> {
    let with_pods = view.observed.pods.iter().map(|pod| view.id_of(pod));
    let ids: BTreeSet<ServerId> = with_pods.chain(view.members.members.keys().copied()).collect();
    ids.into_iter().map(|id| member(view, plan, id)).collect()
}

fn member(view: &EnsembleView<'_>, plan: &Plan, id: ServerId) -> MemberStatus {
    let pod = view.pod_of(id);
    let report = view.reports.get(&id);
    let pool = match view.desired.locate(id) {
        Some((Pool::Voters, _)) => MemberPool::Voters,
        Some((Pool::Observers, _)) => MemberPool::Observers,
        None => MemberPool::External,
    };
    let voting = view.members.is_voter(id);
    let desired_voting = view.desired.voter_ids().contains(&id);
    let synced = view.is_in_sync(id);
    let is_member = view.members.members.contains_key(&id);

    let role = match (pod, report) {
        (_, Some(report)) => format!("{:?}", report.role),
        (None, None) => "Down".to_owned(),
        (Some(_), None) => "Unknown".to_owned(),
    };

    // The first match wins: a failure explains more than the membership, and the membership more than the progress.
    let lost_node = pod.filter(|_| report.is_none()).and_then(|pod| nodes::member_fault(view, pod));
    let failure = lost_node.or_else(|| messages::fault(view, pod?));
    let (state, message) = match (&failure, report) {
        (Some(why), _) => (MemberState::Failed, why.clone()),
        (None, _) if !is_member && !view.is_bootstrapping() => {
            (MemberState::Leaving, "not in the config".to_owned())
        }
        (None, Some(report)) if report.service == ServingState::Draining => {
            (MemberState::Draining, String::new())
        }
        (None, Some(report)) if synced && report.is_too_old => {
            (MemberState::Active, format!("its version is older than {}", plan::floor::OLDEST_VERSION))
        }
        (None, _) if synced && voting == desired_voting => (MemberState::Active, String::new()),
        (None, _) if synced => (MemberState::CatchingUp, "waiting for its vote".to_owned()),
        (None, Some(_)) if view.has_incomplete_disk(id) => (
            MemberState::Joining,
            "its disk is empty or incomplete: it has no vote until a leader has filled the disk".to_owned(),
        ),
        (None, Some(_)) => (MemberState::CatchingUp, String::new()),
        (None, None) => (
            MemberState::Joining,
            pod.map_or_else(|| "no pod".to_owned(), |pod| state_of(&pod.condition).to_owned()),
        ),
    };

    MemberStatus {
        id: id.0,
        pod: pod.map(|pod| pod.name.clone()).unwrap_or_default(),
        pool: pool.into(),
        role,
        voting,
        desired_voting,
        ready: pod.is_some_and(|pod| pod.ready_since_ms.is_some()),
        synced,
        state: state.into(),
        incarnation: view.incarnation(id).unwrap_or_default(),
        node: pod.map(|pod| pod.node.clone()).unwrap_or_default(),
        version: report.map(|report| report.version.clone()).unwrap_or_default(),
        template_hash: pod.map(|pod| pod.template_hash.clone()).unwrap_or_default(),
        restarting_since: restarts::since(view, plan, id),
        message,
    }
}

fn state_of(condition: &PodState) -> &'static str {
    match condition {
        PodState::Terminating => "its pod is terminating",
        PodState::Unschedulable(_) => "its pod is unschedulable",
        PodState::Stuck(..) => "its server cannot start",
        PodState::Starting => "its pod is starting",
        PodState::Running => "its server is unreachable",
    }
}

fn rollout(view: &EnsembleView<'_>, plan: &Plan) -> RolloutStatus {
    let voters = view.templates(Pool::Voters);
    let progress = &plan.progress.rollout;
    let (stage, member, message) = match view.observed.orders.pause {
        Some(()) => (RolloutStage::Paused, None, conditions::PAUSED),
        None => (progress.stage, progress.member, progress.message.as_str()),
    };
    RolloutStatus {
        target_hash: voters.target_hash.clone(),
        stable_hash: voters.stable_hash.clone(),
        stage: format!("{stage:?}"),
        member_id: member.map_or(0, |id| id.0),
        updated: (view.observed.pods.len() - view.outdated().count()) as i32,
        total: view.observed.sets.values().map(|set| set.replicas as i32).sum(),
        message: message.to_owned(),
    }
}

fn highest_epoch(view: &EnsembleView<'_>) -> i64 {
    let reported = view.reports.values().map(|report| i64::from(report.epoch)).max().unwrap_or(0);
    reported.max(view.observed.status.highest_epoch_seen)
}

fn highest_zxid(view: &EnsembleView<'_>) -> String {
    let highest = view.observed.status.highest_zxid_seen.parse().unwrap_or(Zxid(0));
    view.reports.values().map(|report| report.last_zxid).fold(highest, Zxid::max).to_string()
}

/// Returns the condition whose type has this name, as a user of the API finds it. The operator itself uses
/// [`EnsembleStatus::condition`].
pub fn condition<'a>(status: &'a EnsembleStatus, kind: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.type_ == kind)
}
