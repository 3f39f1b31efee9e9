//! The steps of a plan that depend on where the members run. All other steps are shared.
//!
//! See also: the names and labels of each mode (`workload`).

use super::action::PlanAction;
use super::injected_members::InjectedMembers;
use super::membership::MembershipPlan;
use super::own_pods::OwnPods;
use super::restarts::rollout::RolloutPlan;
use super::target::Target;
use super::view::EnsembleView;
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::ObservedState;
use crate::render::InjectedTemplates;
use crate::workload::WorkloadMode;

/// The steps of one [`WorkloadMode`]. No method has a default, so that a new step must be decided for both modes.
pub(super) trait WorkloadSteps: Sync {
    /// Adapts the desired state to the existing pods, volumes and certificates.
    fn effective_state(&self, desired: &EffectiveState, observed: &ObservedState) -> EffectiveState;

    /// Returns the state of a target template that differs from the stable one, and whose memory limit fits.
    fn new_target(&self, view: &EnsembleView<'_>, pool: Pool) -> Target;

    /// Plans the replacement of failed pods.
    fn repairs(&self, view: &EnsembleView<'_>) -> Vec<PlanAction>;

    /// Plans the next step towards the target template.
    fn rollout(&self, view: &EnsembleView<'_>, membership: &MembershipPlan) -> RolloutPlan;

    /// Returns the ordinals in the voters' pool whose members are leaving, so that their disks must be retired.
    fn leaving_ordinals(&self, view: &EnsembleView<'_>) -> Vec<u32>;

    /// Returns whether any pod runs under the ensemble's ServiceAccount.
    fn has_service_account(&self, desired: &EffectiveState) -> bool;

    /// Returns the templates that the ConfigMap holds for the webhook.
    fn webhook_templates<'a>(&self, view: &'a EnsembleView<'_>) -> Option<InjectedTemplates<'a>>;

    /// Plans the Services that give single members their host names.
    fn member_services(&self, view: &EnsembleView<'_>) -> Vec<PlanAction>;

    /// Plans the PVCs that no StatefulSet creates.
    fn member_claims(&self, view: &EnsembleView<'_>) -> Vec<PlanAction>;
}

/// Returns the steps for an ensemble.
pub(super) fn of(desired: &EffectiveState) -> &'static dyn WorkloadSteps {
    match desired.workload.mode {
        WorkloadMode::Own => &OwnPods,
        WorkloadMode::Injected => &InjectedMembers,
    }
}
