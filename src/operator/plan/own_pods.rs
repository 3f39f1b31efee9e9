//! Plans members that have their own pods, in StatefulSets of the operator.
//!
//! See also: members in the pods of an application (`injected_members`).

use super::action::PlanAction;
use super::changes::settings;
use super::membership::{self, MembershipPlan};
use super::restarts::repair;
use super::restarts::rollout::{self, RolloutPlan};
use super::target::Target;
use super::view::EnsembleView;
use super::workload_steps::WorkloadSteps;
use super::{log_volume, tls, volumes};
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::ObservedState;
use crate::render::{InjectedTemplates, has_restore_volume};

/// The steps for members with their own pods.
pub(super) struct OwnPods;

impl WorkloadSteps for OwnPods {
    fn effective_state(&self, desired: &EffectiveState, observed: &ObservedState) -> EffectiveState {
        // Volumes and certificates limit the spec in turn. The log volume comes last: it waits until the members run the
        // template that all the other steps produce.
        let desired = volumes::effective_volumes(desired, observed);
        let tls = tls::effective_tls(&desired, observed, observed.sets.get(&Pool::Voters));
        let desired = settings::effective_settings(EffectiveState { tls, ..desired }, observed);
        log_volume::defer_log_volume(desired, observed)
    }

    fn new_target(&self, view: &EnsembleView<'_>, pool: Pool) -> Target {
        let has_no_pods = view.observed.sets.get(&pool).is_some_and(|set| set.replicas == 0)
            && view.observed.pods.iter().all(|pod| pod.pool != pool);
        let is_untried = rollout::has_stable_never_worked(view) && view.templates(pool).without_log.is_none();
        // The only member that has restored a volume keeps its pod until the others have joined from the target template.
        let has_restored = !view.is_bootstrapping() && has_restore_volume(&view.templates(pool).stable);
        if has_no_pods || is_untried || has_restored || rollout::is_complete(view) {
            Target::Proven
        } else {
            Target::Trying
        }
    }

    fn repairs(&self, view: &EnsembleView<'_>) -> Vec<PlanAction> {
        repair::decide(view)
    }

    fn rollout(&self, view: &EnsembleView<'_>, membership: &MembershipPlan) -> RolloutPlan {
        rollout::decide(view, membership)
    }

    fn leaving_ordinals(&self, view: &EnsembleView<'_>) -> Vec<u32> {
        // The config has lost the members already, while the StatefulSet still has their pods.
        let existing = view.observed.sets.get(&Pool::Voters).map_or(0, |set| set.replicas);
        (membership::in_configuration(view, Pool::Voters)..existing).collect()
    }

    fn has_service_account(&self, _: &EffectiveState) -> bool {
        true
    }

    fn webhook_templates<'a>(&self, _: &'a EnsembleView<'_>) -> Option<InjectedTemplates<'a>> {
        None
    }

    fn member_services(&self, _: &EnsembleView<'_>) -> Vec<PlanAction> {
        Vec::new()
    }

    fn member_claims(&self, _: &EnsembleView<'_>) -> Vec<PlanAction> {
        Vec::new()
    }
}
