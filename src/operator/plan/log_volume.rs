//! Adds a separate volume for the transaction log to members with data, one at a time.
//!
//! Invariants:
//! * it starts after every member is healthy on the rest of the spec;
//! * members follow in ascending order. While a pod lacks a volume of its StatefulSet, Kubernetes' controller fails to update
//!   that pod, and creates none with a higher ordinal;
//! * a pod that must be created out of this order is created without the volume.
//!
//! See also: the conditions for a restart (`restart_gate`). The server moves its log when it starts.

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::action::PlanAction;
use super::view::{EnsembleView, template_hash};
use super::volumes;
use crate::crd::VolumeType;
use crate::desired_state::{EffectiveState, Pool};
use crate::object::ManagedObject;
use crate::observe::observed_state::{ObservedState, PodSummary, PvcUsage, StatefulSetSummary};
use crate::render;

/// Returns why members with data cannot get a log volume; `None` if they can, or have one, or need none.
pub fn log_volume_blocker(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    let log = desired.data_log.as_ref().filter(|log| log.kind == VolumeType::Persistent)?;
    if has_begun(observed) {
        return None;
    }

    let class = log.storage_class_name.as_deref().unwrap_or("default");
    observed.missing_classes.iter().any(|missing| missing == class).then(|| {
        format!("the log stays on the data volume, without storage.dataLog: storage class {class:?} does not exist")
    })
}

/// Removes the log volume from the desired state until every member has the rest of the spec.
pub fn defer_log_volume(desired: EffectiveState, observed: &ObservedState) -> EffectiveState {
    let Some(set) = observed.sets.get(&Pool::Voters) else { return desired };
    let is_new = desired.data_log.as_ref().is_some_and(|log| log.kind == VolumeType::Persistent)
        && !has_begun(observed);
    let without = EffectiveState { data_log: None, ..desired.clone() };
    if is_new && !volumes::is_unbound(observed) && !is_settled(&without, observed, set) {
        without
    } else {
        desired
    }
}

/// Returns whether a member has a PVC for the log, whatever the state of its pod.
fn has_begun(observed: &ObservedState) -> bool {
    observed.claims.iter().any(|claim| claim.volume() == "datalog" && claim.attachment == PvcUsage::InUse)
}

/// Returns whether all pods of the voters' pool have the target template, apart from the log volume.
fn is_settled(desired: &EffectiveState, observed: &ObservedState, set: &StatefulSetSummary) -> bool {
    let Some(stable) = &set.stable else { return false };
    let hash = template_hash(stable);
    let is_asked = hash == template_hash(&render::template(desired, Pool::Voters))
        || render::matches_spec(stable, desired, Pool::Voters);
    let pods = || observed.pods.iter().filter(|pod| pod.pool == Pool::Voters);
    // Hibernated members resume without the volume, since they would all move their logs at once.
    let is_running = set.replicas > 0 && pods().next().is_some() && template_hash(&set.template) == hash;
    // The StatefulSet already has the log volume if the first eviction was refused.
    let is_in_force = is_running || set.replicas > 0 && render::has_log_claim(&set.template);
    is_asked && is_in_force && pods().all(|pod| pod.template_hash == hash)
}

/// Returns the position of an outdated pod in the order of restarts; 0 if log volumes do not decide that order.
pub fn turn(view: &EnsembleView<'_>, pod: &PodSummary) -> u32 {
    let gets_volume = pod.pool == Pool::Voters && view.templates(Pool::Voters).without_log.is_some();
    let Some(next) = without_claim(view).map(|pod| pod.ordinal).min().filter(|_| gets_volume) else {
        return 0;
    };

    // If the target changes while a member starts with its volume, the rollout no longer waits for that outdated pod. So it
    // goes first again, or two members would be down.
    let is_due = pod.ordinal == next || pod.ordinal < next && !view.is_steady(view.id_of(pod));
    if is_due { 1 + pod.ordinal } else { u32::MAX }
}

/// Returns the template for a pod that is created now: with the log volume only if it is the pod's turn.
pub fn template<'a>(view: &'a EnsembleView<'_>, pool: Pool, ordinal: u32) -> &'a PodTemplateSpec {
    let templates = view.templates(pool);
    let without_log = templates.without_log.as_ref().filter(|_| !gets_log_volume(view, pool, ordinal));
    without_log.unwrap_or(&templates.target)
}

/// Returns the pods that would get another template if they were created again now.
pub fn pods_to_update<'a>(view: &'a EnsembleView<'_>) -> impl Iterator<Item = &'a PodSummary> {
    view.outdated().filter(|pod| pod.template_hash != template_hash(template(view, pod.pool, pod.ordinal)))
}

/// Recreates the StatefulSet with or without a PVC template for the log; `None` if it matches its pod template.
///
/// The API server rejects changes of PVC templates.
pub fn recreate(
    view: &EnsembleView<'_>,
    pool: Pool,
    template: &PodTemplateSpec,
    object: &ManagedObject,
) -> Option<PlanAction> {
    let set = view.observed.sets.get(&pool).filter(|_| pool == Pool::Voters)?;
    let has_claim = set.claims.iter().any(|(name, ..)| name == "datalog");
    if has_claim == render::has_log_claim(template) {
        return None;
    }
    let purpose = if has_claim { "without a log volume" } else { "with a log volume" };
    volumes::recreate_set(view, object.clone(), purpose)
}

/// Returns whether the StatefulSet controller can create this pod with a log volume.
fn gets_log_volume(view: &EnsembleView<'_>, pool: Pool, ordinal: u32) -> bool {
    pool != Pool::Voters || without_claim(view).all(|pod| pod.ordinal >= ordinal)
}

fn without_claim<'a>(view: &EnsembleView<'a>) -> impl Iterator<Item = &'a PodSummary> {
    view.observed.pods.iter().filter(|pod| pod.pool == Pool::Voters && !pod.has_log_claim)
}
