//! Plans which objects are created, changed or deleted.
//!
//! Invariants:
//! * an object that matches the desired state is not written;
//! * a foreign object is never changed or deleted;
//! * a PVC is deleted only if the config of a current leader does not contain its member.
//!
//! See also: the content of an object (`render`), the identity (`plan::identity`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::action::{PlanAction, Reason};
use super::changes::plain_port;
use super::membership;
use super::restarts::disruption;
use super::restarts::rollout;
use super::target::Target;
use super::view::{EnsembleView, PoolTemplates};
use super::{log_volume, volume_expansion, volume_migration, volumes};
use crate::base::{EnsembleConfig, MemberRole};
use crate::crd::{IssuerType, Retention};
use crate::desired_state::{EffectiveState, Pool};
use crate::object::{CustomMetadata, ManagedObject, ObjectKey, ObjectKind, has_instance};
use crate::observe::observed_state::{ObservedState, PvcPhase, PvcSummary, PvcUsage};
use crate::render;

/// Plans the objects of an ensemble, except for the identity, the StatefulSets and the PVCs.
pub fn supporting_objects(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    let desired = view.desired;
    let account = view.steps.has_service_account(desired).then(|| render::service_account(desired));
    let trusted = view.observed.certificates.pair().map_or("", |pair| &pair.trusted);
    let objects = [
        render::peers(desired),
        render::client(desired),
        config_map(view),
        render::discovery(&plain_port::published(view), &view.members, trusted),
    ];
    let external = (0..desired.size)
        .filter_map(|ordinal| render::external(desired, view.observed, &view.identity, ordinal));
    let objects = account.into_iter().chain(objects).chain(external);
    let mut actions: Vec<PlanAction> = objects.filter_map(|object| apply_if_changed(view, object)).collect();

    actions.extend(disruption::budget(view));
    actions.extend(super::access::network_policy::decide(view));
    actions.extend(view.steps.member_services(view));
    actions.extend(stale_external_services(view));
    actions.extend(users(view));
    actions.extend(secret_metadata(view));
    actions
}

/// Corrects the metadata of Secrets whose content stays, for example after a restore from a backup or a change of the retention.
/// All other objects are compared with their desired state, which includes the owner.
fn secret_metadata(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    let desired = view.desired;
    let names = [
        render::ca_secret_name(desired),
        render::tls_secret_name(desired),
        render::guests_name(desired),
        render::users_name(desired),
    ];
    let keys = names.map(|name| ObjectKey { kind: ObjectKind::Secret, name });
    let changed = keys.iter().filter_map(|key| render::adopt(desired, view.observed.objects.get(key)?));
    changed.map(|secret| PlanAction::Apply(Box::new(secret))).collect()
}

/// Creates the Secret with the SASL users, unless the spec names another one. An existing Secret is never changed, so that
/// users can be added to it.
fn users(view: &EnsembleView<'_>) -> Option<PlanAction> {
    let auth = &view.desired.spec.auth;
    let key = ObjectKey { kind: ObjectKind::Secret, name: render::users_name(view.desired) };
    let is_missing = !view.observed.objects.contains_key(&key) && !view.observed.foreign.contains_key(&key);
    let is_ours = render::needs_users(view.desired) && auth.credentials_secret.is_none();
    let password = &view.observed.generated.client_password;
    (is_ours && is_missing).then(|| PlanAction::Create(Box::new(render::users(view.desired, password))))
}

/// Deletes the external Services of members that were removed, or that no longer need one.
fn stale_external_services(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    let is_stale = |(ordinal, ..): &(u32, &ObjectKey, &Value)| {
        *ordinal >= view.desired.size || view.desired.external_mode().is_none()
    };
    external(view).filter(is_stale).filter_map(|(_, key, _)| delete_service(view, key)).collect()
}

/// Returns the action that deletes the Service of a single member.
pub(super) fn delete_service(view: &EnsembleView<'_>, key: &ObjectKey) -> Option<PlanAction> {
    let text = format!("deleting Service {}: no member needs it", key.name);
    delete(view, key, Reason::new("ServiceRemoved", text))
}

/// Returns the external Services of single members, each with the ordinal of its pod.
pub fn external<'a>(view: &'a EnsembleView<'_>) -> impl Iterator<Item = (u32, &'a ObjectKey, &'a Value)> {
    labelled_services(view, render::EXTERNAL)
}

/// Returns the Services that have the ordinal of a pod in this label, each with that ordinal.
pub(super) fn labelled_services<'a>(
    view: &'a EnsembleView<'_>,
    label: &'a str,
) -> impl Iterator<Item = (u32, &'a ObjectKey, &'a Value)> {
    view.observed.objects.iter().filter_map(move |(key, object)| {
        let labels = object.pointer("/metadata/labels").filter(|_| key.kind == ObjectKind::Service)?;
        Some((labels.get(label)?.as_str()?.parse().ok()?, key, object))
    })
}

/// Renders the settings and the members: the committed ones, and new ones as observers.
fn config_map(view: &EnsembleView<'_>) -> ManagedObject {
    let mut members: EnsembleConfig = view.members.clone();
    let wanted = view.desired.voter_ids().into_iter().chain(view.desired.observer_ids());
    let is_settled = !view.is_bootstrapping();
    for id in wanted.filter(|_| is_settled) {
        let member = view.desired.member_of(id, MemberRole::Observer).expect("desired ids belong to a pool");
        members.members.entry(id).or_insert(member);
    }

    let existing = settings_files(view.desired, view.observed);
    let stable: Vec<String> =
        view.templates.values().map(|templates| render::settings_of(&templates.stable)).collect();
    // Files that a pod or the stable template still names are kept, so that their pods can restart.
    let in_use = |key: &str| {
        view.observed.pods.iter().any(|pod| pod.settings == key) || stable.iter().any(|used| used == key)
    };

    // A member that is added later gets its data from the leader. It must not follow another ensemble.
    let mut bootstrap = view.desired.bootstrap.clone();
    bootstrap.follow.take_if(|_| is_settled);
    render::config_map(
        view.desired,
        &members,
        &bootstrap,
        &existing,
        in_use,
        view.steps.webhook_templates(view),
    )
}

/// Returns the settings files in the existing ConfigMap, by name.
pub fn settings_files(desired: &EffectiveState, observed: &ObservedState) -> BTreeMap<String, String> {
    let key = ObjectKey { kind: ObjectKind::ConfigMap, name: render::config_name(desired) };
    let files = observed.objects.get(&key).and_then(|object| object.get("data"));
    files.and_then(|files| serde_json::from_value(files.clone()).ok()).unwrap_or_default()
}

/// Plans the StatefulSets of the pools, each with its size and template.
///
/// A StatefulSet has the stable template, and the target template only while one of its pods is replaced. So a pod that dies
/// in the middle of a rollout is created again from a template that is known to work.
pub fn stateful_sets(view: &EnsembleView<'_>, replaced: &[(Pool, u32)]) -> Vec<PlanAction> {
    let mut actions = Vec::new();
    for &pool in view.desired.workload.managed_pools {
        // A StatefulSet that is deleted for other volumes is created again by a later plan.
        let replacements = volumes::recreate_unbound(view, pool);
        if !replacements.is_empty() {
            actions.extend(replacements);
            continue;
        }

        let replicas = membership::pods(view, pool);
        let set = view.observed.sets.get(&pool);
        if (set.is_none() && replicas == 0) || view.is_new_set_held(pool) {
            continue;
        }
        if replicas == 0 && is_unused(view, pool) {
            let key = ObjectKey { kind: ObjectKind::StatefulSet, name: view.desired.pool_name(pool) };
            let text = format!("deleting StatefulSet {}: observers.replicas is 0", key.name);
            actions.extend(delete(view, &key, Reason::new("ObserversRemoved", text)));
            continue;
        }

        let PoolTemplates { stable, target, .. } = view.templates(pool);
        let (stable, template) = match view.target(pool) {
            Target::Stable | Target::Held(_) => (stable, stable),
            Target::Proven => (target, target),
            Target::Trying => {
                let replaced = replaced.iter().filter(|(at, _)| *at == pool).map(|(_, ordinal)| *ordinal);
                let next = replaced.chain(rollout::ordinals_for_target(view, pool)).min();
                (stable, next.map_or(stable, |next| log_volume::template(view, pool, next)))
            }
        };

        // The API server rejects changes of PVC templates, so new sizes and classes need a new StatefulSet.
        if pool == Pool::Voters
            && let Some(recreate) = volumes::recreate(view, replicas)
        {
            actions.push(recreate);
            continue;
        }

        let moving = match pool {
            Pool::Voters => volume_migration::migrating_volumes(view.observed),
            Pool::Observers => BTreeSet::new(),
        };
        let inputs = render::StatefulSetParams { replicas, template, stable, moving };
        actions.extend(write_stateful_set(view, pool, inputs));
    }
    actions
}

/// Returns whether the StatefulSet of a pool is that of observers which have all been removed.
fn is_unused(view: &EnsembleView<'_>, pool: Pool) -> bool {
    pool == Pool::Observers
        && view.desired.observers == 0
        && membership::in_configuration(view, pool) == 0
        && view.observed.sets.get(&pool).is_some_and(|set| set.replicas == 0)
        && view.observed.pods.iter().all(|pod| pod.pool != pool)
}

/// Plans the write of a StatefulSet. It is recreated for other metadata in its PVC templates, which are immutable: admission
/// policies and storage drivers read that metadata before the operator can change a new PVC.
fn write_stateful_set(
    view: &EnsembleView<'_>,
    pool: Pool,
    inputs: render::StatefulSetParams<'_>,
) -> Option<PlanAction> {
    let key = ObjectKey { kind: ObjectKind::StatefulSet, name: view.desired.pool_name(pool) };
    let existing = view.observed.objects.get(&key);
    let pvc_template = existing.and_then(|set| set.pointer("/spec/volumeClaimTemplates/0"));
    let outdated =
        pvc_template.map(CustomMetadata::recorded_in).filter(|old| *old != view.desired.pvc_metadata);

    let mut desired = Cow::Borrowed(view.desired);
    if let Some(old) = outdated {
        // The StatefulSet stores the progress of other changes, which a crash right after its deletion would lose.
        let is_calm = *view.target(pool) == Target::Stable
            && (pool == Pool::Observers || volume_migration::progress(view.observed).is_empty())
            && view.observed.sets.get(&pool).is_some_and(|set| set.replicas == inputs.replicas);
        if is_calm {
            let object = render::stateful_set(view.desired, pool, inputs);
            return volumes::recreate_set(view, object, "for the labels and annotations of new PVCs");
        }
        desired.to_mut().pvc_metadata = old;
    }

    let template = inputs.template;
    let object = render::stateful_set(&desired, pool, inputs);
    log_volume::recreate(view, pool, template, &object).or_else(|| apply_if_changed(view, object))
}

/// Deletes or labels the PVCs of removed members, removes the label from PVCs in use, and sets their metadata and sizes.
pub fn claims(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    view.observed.claims.iter().filter_map(|claim| claim_action(view, claim)).collect()
}

fn claim_action(view: &EnsembleView<'_>, claim: &PvcSummary) -> Option<PlanAction> {
    if claim.binding == PvcPhase::Terminating {
        return None;
    }

    // Without a current leader the last known config may be outdated, so that no PVC is deleted.
    let is_member_known = view.leader.is_some() && !view.is_bootstrapping() && view.desired.size > 0;

    // A member has left only if config, StatefulSet and pods all agree; the spec alone proves nothing. A missing StatefulSet
    // may be in the middle of being recreated, and counts as having every pod.
    let members = membership::in_configuration(view, Pool::Voters);
    let replicas = view.observed.sets.get(&Pool::Voters).map_or(u32::MAX, |set| set.replicas);
    let has_left =
        claim.ordinal >= members.max(replicas) && view.observed.pod(Pool::Voters, claim.ordinal).is_none();
    let attachment = match (is_member_known, has_left) {
        (true, true) if view.desired.when_scaled == Retention::Delete => {
            let text = format!(
                "deleting PVC {}: its member was removed, and storage.retention.whenScaled is Delete",
                claim.name
            );
            return Some(delete_claim(claim, Reason::new("DeletingVolume", text)));
        }
        (true, true) => PvcUsage::Detached,
        (true, false) if claim.ordinal < members => PvcUsage::InUse,
        (true | false, _) => claim.attachment,
    };

    let size = volume_expansion::request(view, claim);
    let existing = view.observed.objects.get(&claim_key(claim));
    let is_met = attachment == claim.attachment
        && size == claim.requested
        && existing.is_none_or(|existing| {
            has_desired_owner(view, existing)
                && !has_instance(existing)
                && render::has_policy_mark(existing) == view.identity.has_network_policy
                && view.desired.pvc_metadata.is_met_by(existing)
        });
    let wanted = || render::claim(view.desired, &view.identity, &claim.name, attachment, &size);
    (!is_met).then(|| PlanAction::Apply(Box::new(wanted())))
}

/// Returns whether the owners of a PVC follow `storage.retention.whenDeleted`. Existing PVCs may be owned by the StatefulSet.
fn has_desired_owner(view: &EnsembleView<'_>, claim: &Value) -> bool {
    let owners = claim.pointer("/metadata/ownerReferences").and_then(Value::as_array);
    let has = |field: &str, value: &str| owners.into_iter().flatten().any(|owner| owner[field] == value);
    match view.desired.when_deleted {
        Retention::Delete => has("uid", &view.desired.uid),
        Retention::Retain => !has("uid", &view.desired.uid) && !has("kind", "StatefulSet"),
    }
}

fn claim_key(claim: &PvcSummary) -> ObjectKey {
    ObjectKey { kind: ObjectKind::PersistentVolumeClaim, name: claim.name.clone() }
}

/// Returns the action that deletes a PVC.
pub fn delete_claim(claim: &PvcSummary, reason: Reason) -> PlanAction {
    PlanAction::Delete { object: claim_key(claim), uid: claim.uid.clone(), reason }
}

/// Returns whether a foreign object has the name of one that the pods need.
pub fn has_name_conflict(desired: &EffectiveState, observed: &ObservedState) -> bool {
    needed_objects(desired).any(|key| observed.foreign.contains_key(&key))
}

/// Returns the keys of the objects that the pods need.
fn needed_objects(desired: &EffectiveState) -> impl Iterator<Item = ObjectKey> {
    let certificates = [render::ca_secret_name(desired), render::tls_secret_name(desired)];
    let is_own = desired.tls.is_some() && render::issuer(desired) == IssuerType::Operator;
    let certificates =
        certificates.into_iter().filter(move |_| is_own).map(|name| (ObjectKind::Secret, name));
    let needed = [
        (ObjectKind::Secret, render::identity_name(desired)),
        (ObjectKind::ServiceAccount, render::account_name(desired)),
        (ObjectKind::ConfigMap, render::config_name(desired)),
        (ObjectKind::Service, render::peers_name(desired)),
        // The StatefulSet of an application is not managed by the operator, and has a name of its own.
        (ObjectKind::StatefulSet, desired.pool_name(Pool::Voters)),
    ];
    needed.into_iter().chain(certificates).map(|(kind, name)| ObjectKey { kind, name })
}

/// Returns whether an action depends on an earlier one of the same plan that the API server has rejected. Changes of pods and
/// members depend on the objects that pods need; the restart of a pod with a new volume depends on the deletion of its old PVC.
pub fn rests_on(desired: &EffectiveState, action: &PlanAction, refused: &PlanAction) -> bool {
    // The name of a PVC ends with that of its pod.
    if let PlanAction::Delete { object, .. } = refused {
        return matches!(action, PlanAction::RestartPod { pod, .. } if object.name.ends_with(&format!("-{pod}")));
    }

    let is_step_of_certificates =
        |action: &PlanAction| matches!(action, PlanAction::UpdateCertificates { .. });
    let is_missing = match refused.object() {
        Some(written) => needed_objects(desired).any(|key| key == written),
        None => is_step_of_certificates(refused),
    };
    let changes_members = match action.object() {
        Some(object) => object.kind == ObjectKind::StatefulSet,
        None => !is_step_of_certificates(action),
    };
    is_missing && changes_members
}

/// Returns the UID of an existing object.
pub fn uid(view: &EnsembleView<'_>, key: &ObjectKey) -> Option<String> {
    let existing = view.observed.objects.get(key)?;
    Some(existing.pointer("/metadata/uid").and_then(Value::as_str).unwrap_or_default().to_owned())
}

/// Returns the action that deletes an object; `None` if the object does not exist.
pub fn delete(view: &EnsembleView<'_>, key: &ObjectKey, reason: Reason) -> Option<PlanAction> {
    Some(PlanAction::Delete { object: key.clone(), uid: uid(view, key)?, reason })
}

/// Plans the write of an object, unless it matches already or is a foreign object.
pub fn apply_if_changed(view: &EnsembleView<'_>, object: ManagedObject) -> Option<PlanAction> {
    let key = object.key();
    let existing = view.observed.objects.get(&key);
    let is_met = existing.is_some_and(|existing| object.is_met_by(existing));
    let is_foreign = view.observed.foreign.contains_key(&key);
    (!is_met && !is_foreign).then(|| PlanAction::Apply(Box::new(object)))
}
