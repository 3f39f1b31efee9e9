//! Plans members that run in the pods of an application: their number, their PVCs, and the template for new pods.
//!
//! Invariants:
//! * the application's StatefulSet and its pods are never changed, restarted or deleted;
//! * pods above `replicas` run observers, so that they can be removed at any time.
//!
//! See also: adding a member to a pod (`inject::member`), rejected requests of the owner (`inject::member_admission`).

use super::action::{PlanAction, RolloutStage};
use super::changes::settings;
use super::membership::MembershipPlan;
use super::restarts::rollout::RolloutPlan;
use super::restarts::{repair, restart_gate, rollout, standbys, version};
use super::target::{HoldReason, Target};
use super::view::EnsembleView;
use super::workload_steps::WorkloadSteps;
use super::{identity, membership, objects, tls};
use crate::crd::{QuorumHealth, RolloutMode};
use crate::desired_state::{EffectiveState, MEMBERS_MAX, Pool, RequestedState, voters_of};
use crate::observe::observed_state::ObservedState;
use crate::render::{self, InjectedTemplates};

/// Time after which a lost quorum is not expected to return by itself.
const QUORUM_RETURNS_MS: i64 = 300_000;

/// The steps for members in the pods of an application.
pub(super) struct InjectedMembers;

impl WorkloadSteps for InjectedMembers {
    fn effective_state(&self, desired: &EffectiveState, observed: &ObservedState) -> EffectiveState {
        settings::effective_settings(effective_state(desired, observed), observed)
    }

    fn new_target(&self, view: &EnsembleView<'_>, _: Pool) -> Target {
        if view.desired.rollout.mode == RolloutMode::Paused || version::refusal(view).is_some() {
            return Target::Held(HoldReason::RolloutStopped);
        }

        // The first template of a new ensemble is no better than its correction.
        if rollout::has_stable_never_worked(view) || is_complete(view) {
            Target::Proven
        } else {
            Target::Trying
        }
    }

    fn repairs(&self, _: &EnsembleView<'_>) -> Vec<PlanAction> {
        // The pods of an application are left to its owner.
        Vec::new()
    }

    fn rollout(&self, view: &EnsembleView<'_>, _: &MembershipPlan) -> RolloutPlan {
        let (stage, message) = rollout::refusal(view).unwrap_or_else(|| rollout(view));
        rollout::no_action(stage, None, message)
    }

    fn leaving_ordinals(&self, view: &EnsembleView<'_>) -> Vec<u32> {
        // The application has fewer pods already, while the config still has their members.
        view.ordinals(Pool::Voters).filter(|ordinal| *ordinal >= view.desired.size).collect()
    }

    fn has_service_account(&self, desired: &EffectiveState) -> bool {
        desired.spec.backup.is_some()
    }

    fn webhook_templates<'a>(&self, view: &'a EnsembleView<'_>) -> Option<InjectedTemplates<'a>> {
        Some(template(view))
    }

    fn member_services(&self, view: &EnsembleView<'_>) -> Vec<PlanAction> {
        // One for each pod, and for each member that is still in the config.
        let pods = membership::in_configuration(view, Pool::Voters).max(view.desired.size);
        let services = (0..pods).map(|at| render::member(view.desired, at));
        let writes = services.filter_map(|service| objects::apply_if_changed(view, service));

        let existing = objects::labelled_services(view, render::MEMBER);
        let stale = existing.filter(|(at, ..)| *at >= pods && view.observed.pod(Pool::Voters, *at).is_none());
        writes.chain(stale.filter_map(|(_, key, _)| objects::delete_service(view, key))).collect()
    }

    fn member_claims(&self, view: &EnsembleView<'_>) -> Vec<PlanAction> {
        let claims = (0..view.desired.size).flat_map(|ordinal| render::member_claims(view.desired, ordinal));
        let is_missing = |claim: &crate::object::ManagedObject| {
            let name = claim.key().name;
            view.observed.claims.iter().all(|known| known.name != name)
        };
        claims.filter(is_missing).map(|claim| PlanAction::Create(Box::new(claim))).collect()
    }
}

/// Returns the desired state for the current number of application pods.
pub fn effective_state(desired: &EffectiveState, observed: &ObservedState) -> EffectiveState {
    let has_data = observed.identity.present().is_some_and(|it| it.bootstrap.is_none());
    let pods = match observed.sets.get(&Pool::Voters) {
        Some(set) => set.replicas.min(MEMBERS_MAX),
        // The StatefulSet of a running ensemble was deleted, which counts as hibernation.
        None if has_data => 0,
        // The first pods need objects that must exist before them.
        None => desired.size,
    };

    let wanted = u32::try_from(desired.spec.replicas).unwrap_or(0);
    let voters = voters_of(pods.min(wanted), desired.even_replicas);
    let tls = tls::effective_tls(desired, observed, None);
    EffectiveState { size: pods, voters, tls, ..desired.clone() }
}

/// Returns why the pod with this ordinal must not be replaced now; `None` if it may be.
pub fn replace_blocker(
    requested: &RequestedState,
    observed: &ObservedState,
    ordinal: u32,
    now_ms: i64,
) -> Option<String> {
    let desired = effective_state(&EffectiveState::unadapted(requested), observed);
    let view = EnsembleView::new(&desired, observed, now_ms)?;
    let id = desired.id(Pool::Voters, ordinal);

    if view.follows() && view.leader.is_none() {
        // A standby that has lost its source may need the new pod to find it again.
        let is_lost =
            view.reports.get(&id).is_none_or(|it| it.is_standby && !standbys::is_in_sync(&view, id));
        return standbys::blocker(&view, id).filter(|_| !is_lost && !standbys::predates_source(&view, id));
    }
    if identity::awaits_first_leader(observed, &view.identity) {
        return None;
    }

    let quorum = &observed.status.quorum;
    let since = quorum.since.as_ref().filter(|_| quorum.state == QuorumHealth::Lost);
    let is_lost = since.is_some_and(|since| now_ms - since.0.as_millisecond() > QUORUM_RETURNS_MS);

    // Without a leader, every running member may be needed to restore the quorum, unless that takes too long. A member that is
    // not in sync, or not running, may need the new pod to recover.
    let is_needed = match view.leader {
        Some(_) => view.is_in_sync(id),
        None => view.reports.contains_key(&id) && !is_lost,
    };
    if is_needed && view.members.is_voter(id) { restart_gate::restart_blocker(&view, id) } else { None }
}

/// Returns the stable template, and the one from which new pods get their members.
pub fn template<'a>(view: &'a EnsembleView<'_>) -> InjectedTemplates<'a> {
    let templates = view.templates(Pool::Voters);
    let (stable, target) = (&templates.stable, &templates.target);
    match view.target(Pool::Voters) {
        Target::Stable | Target::Held(_) => InjectedTemplates { stable, next: stable },
        Target::Trying => InjectedTemplates { stable, next: target },
        Target::Proven => InjectedTemplates { stable: target, next: target },
    }
}

/// Returns whether all members have been healthy on the target template for long enough, or the application has no pods.
fn is_complete(view: &EnsembleView<'_>) -> bool {
    let mut ids = (0..view.desired.size).map(|ordinal| view.desired.id(Pool::Voters, ordinal));
    view.outdated().next().is_none() && ids.all(|id| rollout::is_settled(view, id))
}

/// Returns the stage of the rollout and its message. Only the owner of the application restarts its pods.
pub fn rollout(view: &EnsembleView<'_>) -> (RolloutStage, String) {
    let outdated: Vec<&str> = view.outdated().map(|pod| pod.name.as_str()).collect();
    if outdated.is_empty() {
        return match view.target(Pool::Voters) {
            Target::Trying => (RolloutStage::Soak, "waiting for all members to stay healthy".to_owned()),
            Target::Stable | Target::Held(_) | Target::Proven => (RolloutStage::Done, String::new()),
        };
    }

    // Before Kubernetes 1.37, a rollout may begin with another pod, which must stay until this one is a standby.
    if let Some((pod, _)) = repair::pod_without_first_leader(view).filter(|_| view.follows()) {
        let message = format!(
            "a member started before bootstrap.follow was set: run kubectl delete pod -n {} {}",
            view.desired.namespace, pod.name
        );
        return (RolloutStage::WaitingForRestart, message);
    }

    let message = format!(
        "pods {} run members from an old template: run kubectl rollout restart statefulset/{}",
        outdated.join(", "),
        view.desired.workload.stateful_set
    );
    (RolloutStage::WaitingForRestart, message)
}
