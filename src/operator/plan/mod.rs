//! Plans the next actions for an ensemble, as a function of its desired state, its observed state and the time.
//!
//! Invariants:
//! * the same inputs give the same plan, and the plan for a settled ensemble has no actions;
//! * at most one action disrupts healthy members, and only while the others keep a quorum;
//! * nothing changes while a foreign object has the name of one that the pods need, or on the disks of another ensemble;
//! * steps that need no servers (objects, templates, failed pods) continue without a quorum.
//!
//! See also: executing the actions (`apply`), writing the status (`status`).

pub mod access;
mod action;
mod backup;
pub mod bootstrap;
pub mod ca_rotation;
pub mod changes;
pub mod endpoints;
pub mod identity;
pub mod injected_members;
mod log_volume;
mod membership;
pub mod memory_limit;
mod objects;
mod own_pods;
pub mod recovery;
mod restarts;
mod server_list;
mod target;
pub mod tls;
pub mod unknown_features;
mod view;
pub mod volume_expansion;
pub mod volume_migration;
pub mod volume_replacement;
mod volumes;
mod workload_steps;

#[cfg(test)]
mod tests;

pub use action::{Plan, PlanAction, PodRemoval, Progress, Reason, RolloutProgress, RolloutStage};
pub use bootstrap::empty_start;
pub use changes::effective::effective_state;
pub use objects::{external, rests_on};
pub use restarts::disruption::max_unavailable;
pub use restarts::listing::overdue_pod;
pub use restarts::repair::failure_reason;
pub use restarts::rollout::ApprovalStep;
pub use restarts::standbys::AGE_SECONDS_MAX;
pub use restarts::stranded::{ACCEPT_OUTAGE, PLACING_MS};
pub use restarts::upgrade_slot::{UpgradeSlot, UpgradeState, unpin_version};
pub use restarts::version::{current_version, unsupported_field};
pub use restarts::{floor, restore};
pub use server_list::Servers;
pub use view::{EnsembleView, PoolTemplates, annotation};

use std::time::Duration;

use super::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::{ObservedState, PlanState};
use changes::settings;
use restarts::{balance, listing, stranded};
use target::Target;

/// Requeue interval while a change is in progress.
const REQUEUE_ACTIVE: Duration = Duration::from_secs(1);
/// Requeue interval of a settled ensemble, whose reports are still checked.
const REQUEUE_IDLE: Duration = Duration::from_secs(10);

/// Returns whether the operator only renews the certificates of an ensemble, which is too new or too old for it.
pub fn is_frozen(desired: &EffectiveState, observed: &ObservedState) -> bool {
    unknown_features::blocker(desired, observed).is_some() || floor::blocker(desired, observed).is_some()
}

/// Returns the pool and ordinal of each pod that these actions restart.
fn restarted_pods(desired: &EffectiveState, actions: &[PlanAction]) -> Vec<(Pool, u32)> {
    let server = |action: &PlanAction| match action {
        PlanAction::RestartPod { server, .. } => Some(*server),
        _ => None,
    };
    actions.iter().filter_map(server).filter_map(|server| desired.locate(server)).collect()
}

/// Plans the next actions.
///
/// The order of this function is the operator's safety argument:
///
/// 1. Nothing is planned while the operator may not act, or cannot trust what it sees.
/// 2. Repairs, the membership and the rollout decide from the same view, and each assumes that the others change nothing.
///    So the rollout, which alone restarts healthy voters for a template, yields to the other two.
/// 3. Actions run in the order of the list, and the operator may die between any two. So every prefix of the list must be
///    safe: first the objects that pods mount, then the StatefulSets that create pods, and only then the disruptions.
///    If the API server rejects a write, `rests_on` names the later actions that must be skipped.
/// 4. Clients are balanced only when nothing else is left to do.
pub fn plan(desired: &EffectiveState, observed: &ObservedState, now_ms: i64) -> Plan {
    // An idle plan closes the restart gate: a restart must be safe without interruption, and an idle plan checks nothing.
    let memory = PlanState { gate: None, ..observed.memory.clone() };
    let idle =
        Plan { actions: Vec::new(), requeue_after: REQUEUE_IDLE, progress: Progress::default(), memory };

    // An ensemble that starts hibernated gets no identity yet, as that would fix an empty list of first members. With a name
    // conflict, pods would mount or join the objects of another owner.
    let never_lived = desired.size == 0 && identity::is_unknown(observed);
    if observed.orders.pause.is_some() || never_lived || objects::has_name_conflict(desired, observed) {
        return idle;
    }

    // Copied disks and their Secret have the addresses of the original ensemble, where a member could take a seat. This
    // comes before every step that starts a pod.
    if identity::original(desired, observed).is_some() {
        return Plan { actions: identity::stop_members(desired, observed, now_ms), ..idle };
    }

    // There is no view if the identity Secret is invalid. Only the user can restore or delete it.
    let Some(view) = EnsembleView::new(desired, observed, now_ms) else { return idle };
    // With two leaders in one epoch, whatever the cause, a change could make it worse.
    if view.split.is_some() || settings::blocks_start(desired, observed) {
        return idle;
    }
    if is_frozen(desired, observed) {
        let action = unknown_features::renew_certificates(&view).or_else(|| ca_rotation::publish(&view));
        return Plan { actions: Vec::from_iter(action), ..idle };
    }

    // An order to replace the data stops all members, and nothing may start one or change the membership meanwhile.
    if let Some(actions) = restore::decide(&view) {
        return Plan { actions, requeue_after: REQUEUE_ACTIVE, ..idle };
    }

    // Repairs need neither a leader nor the gate, so that a corrected spec also reaches an ensemble without a quorum.
    let repairs = view.steps.repairs(&view);
    let membership = membership::decide(&view);
    let mut rollout = view.steps.rollout(&view, &membership);

    // The gate judged the restart by the present pods and the present config. A repair changes the pods, and a step of the
    // membership the config or the leader, so the rollout decides again in the next plan.
    if !repairs.is_empty() {
        rollout.progress.stage = RolloutStage::Repair;
        rollout.action = None;
    }
    if !membership.actions.is_empty() {
        rollout.action = None;
    }

    // The StatefulSets need the restarts in advance: they have the target template only while a pod is replaced.
    let restarts: Vec<PlanAction> = repairs.into_iter().chain(rollout.action.clone()).collect();
    let replaced = restarted_pods(desired, &restarts);

    // First, what pods mount: the identity, the certificates, and the ConfigMap with the settings file that a template
    // names. A pod that is restarted for a recovery must find the new ensemble id.
    let mut actions: Vec<PlanAction> = identity::decide(&view).into_iter().collect();
    let certificates = tls::decide(&view);
    let (first, last) = match &certificates {
        // This Certificate goes last: without cert-manager its write fails, and would hold up the actions behind it.
        Some(PlanAction::Apply(_)) => (None, certificates),
        Some(_) | None => (certificates, None),
    };
    actions.extend(first);
    actions.extend(objects::supporting_objects(&view));

    // Then the StatefulSets. Kubernetes recreates a deleted pod at once, from the template that its StatefulSet has at that
    // moment: a restart before this write would bring the old pod back.
    actions.extend(objects::stateful_sets(&view, &replaced));
    actions.extend(backup::decide(&view));
    actions.extend(objects::claims(&view));
    actions.extend(view.steps.member_claims(&view));

    // Disruptions follow once everything that they rely on is written. No action relies on a reconfig of the same plan: pods
    // and volumes are given up only after a later view shows the reconfig as committed.
    actions.extend(restarts);
    actions.extend(membership.actions);
    actions.extend(volume_migration::decide(&view));
    actions.extend(last);
    // A failure ends the reconcile, so nothing that the quorum needs may follow.
    actions.extend(access::root::decide(&view));

    // A plan without actions may still wait for members, whose reports no watch delivers. Such waits are polled quickly.
    let waits = membership.blocks_restarts || is_changing(&view, &rollout.progress);
    let is_quiet = actions.is_empty() && !waits && view.leader.is_some();
    let hibernates = actions.is_empty() && desired.size == 0;

    // Balancing disconnects clients. During a change, they might move to the member that is restarted next.
    let balance = if is_quiet { balance::decide(&view) } else { None };
    let shed_ms = if balance.is_some() { Some(now_ms) } else { observed.memory.shed_ms };
    actions.extend(balance);

    Plan {
        actions,
        requeue_after: if is_quiet || hibernates { REQUEUE_IDLE } else { REQUEUE_ACTIVE },
        progress: Progress {
            operation: membership.operation,
            scale_blocker: membership.scale_blocker,
            membership_difference: membership.difference,
            rollout: rollout.progress,
        },
        memory: PlanState { gate: rollout.gate, shed_ms, ..with_waits(&view) },
    }
}

/// Returns the state of the last plan, with the start of each wait that goes on.
fn with_waits(view: &EnsembleView<'_>) -> PlanState {
    let (missing_since_ms, unlisted) = (stranded::missing_since_ms(view), listing::unlisted_since(view));
    PlanState { missing_since_ms, unlisted, ..view.observed.memory.clone() }
}

/// Returns whether a new template, TLS mode or CA is on its way to the members.
fn is_changing(view: &EnsembleView<'_>, rollout: &RolloutProgress) -> bool {
    rollout.stage != RolloutStage::Done
        || Pool::ALL.into_iter().any(|pool| *view.target(pool) == Target::Proven)
        || tls::transition(view).is_some()
        || tls::is_ca_switch_due(view)
}
