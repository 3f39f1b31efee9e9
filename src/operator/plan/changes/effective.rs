//! Derives the state in effect from the requested one.

use super::{domain, follow_ups, inherited, issuer};
use crate::desired_state::{EffectiveState, RequestedState};
use crate::observe::observed_state::ObservedState;
use crate::plan::restarts::version;
use crate::plan::{bootstrap, identity, workload_steps};

/// Returns the part of a request that the existing pods, volumes and certificates allow.
pub fn effective_state(requested: &RequestedState, observed: &ObservedState) -> EffectiveState {
    let mut desired = EffectiveState::unadapted(requested);
    desired.inherited = inherited::fields(&desired, observed);

    let steps = [
        identity::with_restart,
        bootstrap::effective_bootstrap,
        domain::effective_domain,
        issuer::effective_issuer,
        follow_ups::with_ip_family_policy,
        version::effective_version,
        identity::with_growth_refusal,
    ];
    let desired = steps.into_iter().fold(desired, |desired, step| step(desired, observed));
    workload_steps::of(&desired).effective_state(&desired, observed)
}
