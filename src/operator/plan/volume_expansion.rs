//! Expands the volumes of running members.
//!
//! Invariants:
//! * one PVC is expanded at a time, the leader's last, so that a driver that cannot expand volumes affects one member only.
//!
//! See also: other storage classes (`volume_migration`), the StatefulSet for the new size (`volumes`).

use super::view::EnsembleView;
use crate::crd::VolumeSpec;
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::{ObservedState, PvcPhase, PvcSummary, PvcUsage};
use crate::quantity;

/// Unit of computed sizes.
const MEBIBYTE: i128 = quantity::ONE << 20;

/// Returns the bound PVCs of a volume whose members still exist.
fn in_use<'a>(observed: &'a ObservedState, volume: &'a str) -> impl Iterator<Item = &'a PvcSummary> {
    let is_used = move |claim: &&PvcSummary| {
        claim.volume() == volume && claim.attachment == PvcUsage::InUse && claim.binding == PvcPhase::Bound
    };
    observed.claims.iter().filter(is_used)
}

/// Returns whether every PVC of a volume has at least this size.
pub fn is_expanded(observed: &ObservedState, volume: &str, size: &str) -> bool {
    in_use(observed, volume).all(|claim| has(claim, size))
}

fn has(claim: &PvcSummary, size: &str) -> bool {
    quantity::parse(&claim.capacity) >= quantity::parse(size)
}

/// Returns the smallest size of the volume's PVCs; empty without PVCs.
pub fn smallest(observed: &ObservedState, volume: &str) -> String {
    let sizes = in_use(observed, volume).map(|claim| {
        let (requested, capacity) = (quantity::parse(&claim.requested), quantity::parse(&claim.capacity));
        if requested <= capacity { (requested, &claim.requested) } else { (capacity, &claim.capacity) }
    });
    sizes.min().map(|(_, text)| text.clone()).unwrap_or_default()
}

/// Returns the size that a PVC should request: its current request, unless it is next for an expansion.
pub fn request(view: &EnsembleView<'_>, claim: &PvcSummary) -> String {
    let keep = || claim.requested.clone();
    let Some(VolumeSpec { size: wanted, .. }) = view.desired.requested_volume(claim.volume()) else {
        return keep();
    };

    let is_bound = claim.binding == PvcPhase::Bound && claim.attachment == PvcUsage::InUse;
    let is_same = quantity::parse(&claim.requested) == quantity::parse(wanted);
    if !is_bound || is_same || is_unexpandable(view.observed, claim.volume()) {
        return keep();
    }

    // The volume is large enough. A failed expansion to an even larger size may still be pending.
    if has(claim, wanted) {
        return smallest_request(claim).unwrap_or_else(keep);
    }

    // Clusters before Kubernetes 1.32 reject a smaller request.
    if quantity::parse(&claim.requested) > quantity::parse(wanted) && !claim.is_recoverable {
        return keep();
    }

    // Followers go first, by ordinal, and the leader last.
    let leader = view.leader.and_then(|leader| view.desired.locate(leader.id));
    let turn = |claim: &PvcSummary| (leader == Some((Pool::Voters, claim.ordinal)), claim.ordinal);
    let is_growing =
        |claim: &PvcSummary| quantity::parse(&claim.requested) > quantity::parse(&claim.capacity);
    // Another PVC is still being expanded, or comes before this one.
    let mut others = in_use(view.observed, claim.volume()).filter(|other| other.name != claim.name);
    let waits = others.any(|other| is_growing(other) || !has(other, wanted) && turn(other) < turn(claim));
    if waits { keep() } else { wanted.clone() }
}

/// Returns a request that cancels a failed expansion; `None` if none has failed, or if the cluster accepts no smaller request.
///
/// Kubernetes accepts only requests above the capacity, so the old size itself is not possible.
fn smallest_request(claim: &PvcSummary) -> Option<String> {
    let size = quantity::parse(&claim.capacity)? / MEBIBYTE + 1;
    let is_smaller = size * MEBIBYTE < quantity::parse(&claim.requested)?;
    (claim.is_recoverable && !claim.resize_error.is_empty() && is_smaller).then(|| format!("{size}Mi"))
}

/// Returns whether the storage class of a volume does not allow an expansion.
pub fn is_unexpandable(observed: &ObservedState, volume: &str) -> bool {
    in_use(observed, volume).any(|claim| observed.unexpandable_pvcs.contains(&claim.name))
}

/// Returns the volumes that are being expanded; empty if there are none.
pub fn progress(desired: &EffectiveState, observed: &ObservedState) -> String {
    let volumes = ["data", "datalog"].into_iter().filter_map(|volume| {
        let size = &desired.requested_volume(volume)?.size;
        let is_done = is_expanded(observed, volume, size) || is_unexpandable(observed, volume);
        (!is_done).then(|| format!("expanding volumes {volume} to {size}, one member at a time"))
    });
    volumes.collect::<Vec<_>>().join("; ")
}

/// Returns the driver's error for a PVC that cannot be expanded to the size in the spec.
pub fn error(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    let is_short = |claim: &PvcSummary| {
        desired.requested_volume(claim.volume()).is_some_and(|volume| !has(claim, &volume.size))
    };
    let claim = observed.claims.iter().find(|claim| !claim.resize_error.is_empty() && is_short(claim))?;
    let PvcSummary { name, requested, capacity, resize_error, .. } = claim;
    Some(format!(
        "PVC {name} has {capacity} and cannot be expanded to {requested}: {resize_error}; the other members keep \
         their volumes. Set a size that the driver supports, at least {capacity}"
    ))
}
