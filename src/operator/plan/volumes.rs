//! Compares the volumes in the spec with the existing ones.
//!
//! Invariants:
//! * the PVC templates of a StatefulSet never change, since the API server would reject the whole object;
//! * while no PVC is bound, a change of the volumes deletes the StatefulSet and its PVCs, and creates them again;
//! * if members have data, only the StatefulSet is recreated and its pods keep running: for a size that every PVC has, or for
//!   a storage class to which the volumes are to be migrated.
//!
//! See also: expansion (`volume_expansion`) and migration (`volume_migration`).

use super::action::{PlanAction, Reason};
use super::view::EnsembleView;
use super::{log_volume, objects, volume_expansion, volume_migration};
use crate::crd::VolumeType;
use crate::desired_state::{EffectiveState, Pool};
use crate::object::{ManagedObject, ObjectKey, ObjectKind};
use crate::observe::observed_state::{ObservedState, PvcPhase};
use crate::quantity;
use crate::render::{self, StatefulSetParams};

/// Returns the desired state for the existing volumes, with the requests that cannot be met.
pub fn effective_volumes(desired: &EffectiveState, observed: &ObservedState) -> EffectiveState {
    let (given, mut desired) = (desired, desired.clone());
    let mut problems = Vec::new();
    // Until a volume is bound there is no data to keep, and the spec applies as it is.
    let Some(set) = observed.sets.get(&Pool::Voters).filter(|_| !is_unbound(observed)) else {
        return desired;
    };

    if let Some(problem) = log_volume::log_volume_blocker(&desired, observed) {
        desired.data_log = None;
        problems.push(problem);
    }

    for (name, volume) in desired.volumes_mut() {
        let Some((_, size, class)) = set.claims.iter().find(|claim| claim.0 == name) else { continue };
        let is_larger = quantity::parse(&volume.size) > quantity::parse(size);
        if is_larger
            && volume_expansion::is_unexpandable(observed, name)
            && !volume_expansion::is_expanded(observed, name, &volume.size)
        {
            problems.push(format!(
                "the storage class of volumes {name} does not allow an expansion to {}: restore the size {size}, or set \
                 allowVolumeExpansion in the class",
                volume.size
            ));
        }
        if *class != volume.storage_class_name {
            problems.extend(volume_migration::migration_blocker(given, observed, name, class.as_deref()));
        }

        // PVC templates cannot be changed, so the desired state keeps their size and class.
        volume.size.clone_from(size);
        volume.storage_class_name.clone_from(class);
    }

    EffectiveState { storage_problem: problems.join("; "), ..desired }
}

/// Deletes what prevents a StatefulSet with the volumes in the spec: first the old StatefulSet, then its PVCs.
///
/// Returns no actions once a PVC is bound, as it may contain data.
pub fn recreate_unbound(view: &EnsembleView<'_>, pool: Pool) -> Vec<PlanAction> {
    if pool != Pool::Voters || !is_unbound(view.observed) {
        return Vec::new();
    }

    let reason = |name: &str| {
        let text = format!("recreating {name} for the volumes in the spec: none is bound yet");
        Reason::new("ReplacingVolumes", text)
    };

    // PVCs are deleted only once the StatefulSet is gone, which would create them again from its old templates.
    if !view.observed.sets.contains_key(&pool) {
        let claims = view.observed.claims.iter();
        return claims.map(|claim| objects::delete_claim(claim, reason(&claim.name))).collect();
    }
    let key = ObjectKey { kind: ObjectKind::StatefulSet, name: view.desired.pool_name(pool) };
    let delete = objects::delete(view, &key, reason(&key.name));
    delete.into_iter().filter(|_| !has_desired_volumes(view)).collect()
}

/// Recreates the StatefulSet for another size or storage class, since PVC templates cannot be changed.
///
/// This waits until no rollout or membership change is in progress, so that the new object differs in its volumes only.
pub fn recreate(view: &EnsembleView<'_>, replicas: u32) -> Option<PlanAction> {
    let (set, templates) = (view.observed.sets.get(&Pool::Voters)?, view.templates(Pool::Voters));
    let is_calm = templates.current_hash == templates.stable_hash
        && set.replicas == replicas
        && view.observed.pods.iter().filter(|pod| pod.pool == Pool::Voters).count() == replicas as usize;
    if !is_calm || is_unbound(view.observed) {
        return None;
    }

    let mut desired = view.desired.clone();
    let mut moving = volume_migration::migrating_volumes(view.observed);
    let mut is_due = false;
    for (name, volume) in desired.volumes_mut() {
        let Some((_, size, class)) = set.claims.iter().find(|claim| claim.0 == name) else { continue };
        let Some(requested) = view.desired.requested_volume(name) else { continue };

        // The PVC template gets a new size only after every PVC has been expanded to it.
        if quantity::parse(size) < quantity::parse(&requested.size)
            && volume_expansion::is_expanded(view.observed, name, &requested.size)
        {
            volume.size.clone_from(&requested.size);
            is_due = true;
        }

        // The class changes first in the PVC template, so that the PVCs that the migration deletes return with the new one.
        if requested.storage_class_name.is_some()
            && requested.storage_class_name != *class
            && volume_migration::migration_blocker(view.desired, view.observed, name, class.as_deref())
                .is_none()
        {
            volume.storage_class_name.clone_from(&requested.storage_class_name);
            moving.insert(name.to_owned());
            is_due = true;
        }
    }
    if !is_due {
        return None;
    }

    let stable = &templates.stable;
    let inputs = StatefulSetParams { replicas, template: stable, stable, moving };
    recreate_set(view, render::stateful_set(&desired, Pool::Voters, inputs), "for other volumes")
}

/// Recreates an existing StatefulSet, whose PVC templates the API server does not change. `purpose` is part of the message.
pub fn recreate_set(view: &EnsembleView<'_>, set: ManagedObject, purpose: &str) -> Option<PlanAction> {
    let key = set.key();
    let text = format!("recreating StatefulSet {} {purpose}; its pods keep running", key.name);
    let (uid, reason) = (objects::uid(view, &key)?, Reason::new("VolumesChanged", text));
    Some(PlanAction::Recreate { object: Box::new(set), uid, reason })
}

/// Returns whether the PVC templates of the voters' StatefulSet match the desired state.
fn has_desired_volumes(view: &EnsembleView<'_>) -> bool {
    let wanted = view.desired.volumes().filter(|(_, volume)| volume.kind == VolumeType::Persistent);
    let wanted =
        wanted.map(|(name, volume)| (name, quantity::parse(&volume.size), &volume.storage_class_name));
    let existing = &view.observed.sets[&Pool::Voters].claims;
    existing.iter().map(|(name, size, class)| (name.as_str(), quantity::parse(size), class)).eq(wanted)
}

/// Returns whether no voter has a disk: no PVC is bound, and no pod has a node.
pub(super) fn is_unbound(observed: &ObservedState) -> bool {
    observed.claims.iter().all(|claim| claim.binding == PvcPhase::Pending)
        && observed.pods.iter().all(|pod| pod.pool != Pool::Voters || pod.node.is_empty())
}
