//! Plans the NetworkPolicy of the members, and decides which ensembles have one by default.
//!
//! Invariants:
//! * the default is fixed when an ensemble is created, and outlives its identity Secret as a mark on its PVCs.
//!
//! See also: the rules of the policy (`render::network_policy`).

use crate::desired_state::EffectiveState;
use crate::object::ObjectKind;
use crate::observe::observed_state::{ObservedState, PvcPhase};
use crate::plan::action::{PlanAction, Reason};
use crate::plan::objects::{apply_if_changed, delete};
use crate::plan::view::EnsembleView;
use crate::render::{self, PolicyKind};

/// Plans the write or the deletion of the policy.
pub(in crate::plan) fn decide(view: &EnsembleView<'_>) -> Option<PlanAction> {
    let Some(kind) = PolicyKind::of(view.desired, &view.identity) else {
        let text = "deleting the network policy: network.policy.enabled is not true";
        return delete(view, &render::policy_key(view.desired), Reason::new("PolicyRemoved", text));
    };
    let policy = render::network_policy(view.desired, &view.identity, kind, &view.observed.host_callers);
    apply_if_changed(view, policy)
}

/// Returns whether an ensemble with a new identity has the policy by default. One on existing PVCs keeps the default that they
/// had. In the pods of an application, a policy would also close the application's ports. A user's own policy with
/// the ensemble's name stands in for it.
pub(in crate::plan) fn is_default_of_new(desired: &EffectiveState, observed: &ObservedState) -> bool {
    let has_volumes = observed.claims.iter().any(|claim| claim.binding != PvcPhase::Terminating);
    let has_own_policy = observed.foreign.contains_key(&render::policy_key(desired));
    desired.spec.deployment.is_none() && !has_own_policy && (!has_volumes || has_marked_claim(observed))
}

/// Returns whether an ensemble that has lost its identity had the policy by default.
pub(in crate::plan) fn was_default(desired: &EffectiveState, observed: &ObservedState) -> bool {
    // Members without PVCs leave only the policy itself as a trace.
    let has_unrequested_policy = desired.spec.network.policy.enabled.is_none()
        && observed.objects.contains_key(&render::policy_key(desired));
    has_marked_claim(observed) || has_unrequested_policy
}

fn has_marked_claim(observed: &ObservedState) -> bool {
    let mut objects = observed.objects.iter();
    objects
        .any(|(key, object)| key.kind == ObjectKind::PersistentVolumeClaim && render::has_policy_mark(object))
}
