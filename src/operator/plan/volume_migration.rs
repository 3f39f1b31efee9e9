//! Migrates members to volumes of another storage class, one at a time.
//!
//! Invariants:
//! * a member is demoted before its volumes are deleted, and promoted once it is in sync on the new ones;
//! * a migration starts only while all voters, at least three, are healthy; the leader is the last;
//! * volumes are migrated only if the spec has changed their storage class. A volume that was created by hand stays.
//!
//! See also: promotion and demotion (`membership`), the StatefulSet for the new class (`volumes`).

use std::collections::BTreeSet;

use super::action::{PlanAction, PodRemoval, Reason};
use super::objects;
use super::restarts::disruption;
use super::view::EnsembleView;
use crate::base::ServerId;
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::{
    ObservedState, PodState, PvcPhase, PvcSummary, PvcUsage, StatefulSetSummary,
};

/// Returns why volumes cannot be migrated to the class in the spec; `None` if they can.
pub fn migration_blocker(
    desired: &EffectiveState,
    observed: &ObservedState,
    volume: &str,
    class: Option<&str>,
) -> Option<String> {
    let present = class.map_or("the cluster's default".to_owned(), |class| format!("{class:?}"));
    let claims = || observed.claims.iter().filter(|claim| claim.volume() == volume);
    let why = match desired.requested_class(volume) {
        None => "set the field to that class, or to another one to migrate them".to_owned(),
        Some(class) if observed.missing_classes.contains(class) => {
            format!("storage class {class:?} does not exist")
        }
        // Only the StatefulSet has another class.
        Some(class) if claims().all(|claim| claim.class.as_ref() == Some(class)) => return None,
        // While one member is migrated, at least two others must have the data.
        Some(_) if matches!(desired.voters, 1 | 2) => {
            "volume migration needs at least 3 voters; scale to 3, migrate, then scale back".to_owned()
        }
        Some(_) => return None,
    };
    Some(format!("volumes {volume} keep their storageClassName, {present}: {why}"))
}

/// Returns the members' PVCs that still have the class from before a change of the spec.
fn pvcs_to_migrate(observed: &ObservedState) -> impl Iterator<Item = &PvcSummary> {
    pvcs_of_old_class(observed).filter(|claim| claim.attachment == PvcUsage::InUse)
}

/// Returns the same with the retained PVCs of removed members, which are migrated if their members return.
fn pvcs_of_old_class<'a>(observed: &'a ObservedState) -> impl Iterator<Item = &'a PvcSummary> {
    let is_left = |set: &'a StatefulSetSummary, claim: &PvcSummary| {
        let class = set.claims.iter().find(|(name, ..)| name == claim.volume()).and_then(|it| it.2.as_ref());
        set.migrating.contains(claim.volume()) && class.is_some() && claim.class.as_ref() != class
    };
    let set = observed.sets.get(&Pool::Voters);
    observed.claims.iter().filter(move |claim| set.is_some_and(|set| is_left(set, claim)))
}

/// Returns the volumes that the StatefulSet's annotation must keep as migrating.
pub fn migrating_volumes(observed: &ObservedState) -> BTreeSet<String> {
    pvcs_of_old_class(observed).map(|claim| claim.volume().to_owned()).collect()
}

/// Returns the member whose volumes are being replaced, or are next.
pub fn member(view: &EnsembleView<'_>) -> Option<ServerId> {
    let leader = view.leader?.id;
    if view.is_bootstrapping() || view.desired.size == 0 {
        return None;
    }

    let left = pvcs_to_migrate(view.observed).map(|claim| view.desired.id(Pool::Voters, claim.ordinal));
    // A member that is about to be removed needs no new volumes.
    let stays =
        |id: &ServerId| view.desired.voter_ids().contains(id) || view.desired.observer_ids().contains(id);
    let left: BTreeSet<ServerId> =
        left.filter(|id| view.members.members.contains_key(id) && stays(id)).collect();

    // A member that is already demoted is finished first. The config is the only record of the migration, so this also
    // resumes it after a restart of the operator.
    if let Some(begun) = left.iter().rfind(|id| !view.members.is_voter(**id)) {
        return Some(*begun);
    }

    // The next voter is demoted only after the previous one votes again.
    let mut wanted = view.desired.voter_ids().into_iter();
    let is_whole = wanted.all(|id| view.members.is_voter(id) && view.is_healthy(id) && view.is_steady(id));
    let next = left.iter().copied().max_by_key(|id| (*id != leader, *id));
    next.filter(|_| is_whole && view.desired.voters > 2)
}

/// Deletes the PVCs of a member without a vote, and its pod, as Kubernetes keeps a PVC while a pod uses it.
pub fn decide(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    // Volumes are deleted only after the demotion is committed, and while the voters can supply the data again.
    let Some(id) = member(view).filter(|id| !view.members.is_voter(*id)) else { return Vec::new() };
    let is_pending = view.leader.is_some_and(|leader| leader.pending.is_some());
    if is_pending || !view.members.is_quorum(&view.in_sync_voters()) {
        return Vec::new();
    }

    let delete = |claim: &PvcSummary| {
        let text = format!("replacing PVC {} with one of another storage class", claim.name);
        objects::delete_claim(claim, Reason::new("MovingVolumes", text))
    };
    let is_due = |claim: &&PvcSummary| {
        view.desired.id(Pool::Voters, claim.ordinal) == id && claim.binding != PvcPhase::Terminating
    };

    let pod = view.pod_of(id).filter(|pod| pod.condition != PodState::Terminating);
    let restart = pod.map(|pod| {
        let text = format!("restarting pod {} on new volumes; it gets its data from the others", pod.name);
        // The disruption budget allows no eviction until the member is promoted again.
        disruption::restart(view, pod, PodRemoval::Delete, Reason::new("MovingVolumes", text))
    });

    // The PVCs go first. A pod that was recreated before their deletion would mount the old volumes again.
    pvcs_to_migrate(view.observed).filter(is_due).map(delete).chain(restart).collect()
}

/// Returns the PVCs that still have to be migrated; empty if there are none.
pub fn progress(observed: &ObservedState) -> String {
    let claims: Vec<&str> = pvcs_to_migrate(observed).map(|claim| claim.name.as_str()).collect();
    if claims.is_empty() {
        return String::new();
    }
    format!(
        "migrating volumes to another storage class, one member at a time; remaining: {}",
        claims.join(", ")
    )
}
