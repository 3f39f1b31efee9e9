//! Simulates what other tools and administrators do to the objects of an ensemble: edits, lost owners, restored copies.
//!
//! In: a [`World`] with random faults. Out: changed objects, and whether the operator has corrected them.
//!
//! Invariants:
//! * an object counts as corrected once the operator has written or deleted it;
//! * members of a copy start only after an administrator has confirmed that this is a copy.
//!
//! See also: when these faults happen (`hostile`).

use serde_json::Value;

use super::World;
use crate::object::{ObjectKey, ObjectKind};
use crate::render;

/// The ensemble whose volumes and Secrets are restored in another namespace.
const ORIGINAL: &str = "shop/main";

impl World {
    /// Changes a field of an object that the operator manages. `index` selects it.
    pub(super) fn edit_object(&mut self, index: u64) {
        let is_editable = |key: &ObjectKey| match key.kind {
            ObjectKind::Service | ObjectKind::PodDisruptionBudget => true,
            // Members would start with whatever the settings say by then.
            ObjectKind::ConfigMap => false,
            ObjectKind::ServiceAccount
            | ObjectKind::Secret
            | ObjectKind::StatefulSet
            | ObjectKind::PersistentVolumeClaim
            | ObjectKind::NetworkPolicy
            | ObjectKind::CronJob
            | ObjectKind::Job
            | ObjectKind::Certificate => false,
        };
        self.change_object(index, is_editable, |object| {
            let fields = object["spec"].as_object_mut();
            let Some(value) = fields.and_then(|fields| fields.values_mut().next()) else { return false };
            *value = Value::from("edited");
            true
        });
    }

    /// Removes the owners of an object, as a restore does. `index` selects it.
    pub(super) fn strip_owners(&mut self, index: u64) {
        let has_owner = |key: &ObjectKey| key.kind != ObjectKind::PersistentVolumeClaim;
        self.change_object(index, has_owner, |object| {
            let owners = object["metadata"].as_object_mut().and_then(|meta| meta.remove("ownerReferences"));
            owners.is_some_and(|owners| owners.as_array().is_some_and(|owners| !owners.is_empty()))
        });
    }

    fn change_object(&mut self, index: u64, may: fn(&ObjectKey) -> bool, change: fn(&mut Value) -> bool) {
        let keys: Vec<ObjectKey> = self.objects.keys().filter(|key| may(key)).cloned().collect();
        let Some(key) = keys.get(index as usize % keys.len().max(1)) else { return };
        if change(self.objects.get_mut(key).expect("the key is listed")) {
            self.say(format!("{:?} {} is edited", key.kind, key.name));
            self.edited.insert(key.clone());
        }
    }

    /// Simulates a restore of the volumes and Secrets into another namespace, without anything else.
    pub(in crate::plan::tests) fn restore_copy(&mut self) {
        let Some(identity) =
            self.identity.clone().filter(|identity| identity.bootstrap.is_none() && self.has_data())
        else {
            return;
        };
        self.say("the volumes and Secrets are restored in another namespace".to_owned());
        let identity = crate::identity::Identity { ensemble: Some(ORIGINAL.to_owned()), ..identity };
        self.write(&render::identity(&self.desired, &identity, None));
        let is_restored =
            |key: &ObjectKey| [ObjectKind::Secret, ObjectKind::PersistentVolumeClaim].contains(&key.kind);
        self.objects.retain(|key, _| is_restored(key));
        self.edited.retain(is_restored);
        // Volumes that a new StatefulSet finds keep their class, so the restore gives them the one that the stories end with.
        self.claims.values_mut().for_each(|claim| claim.class = Some("fast".to_owned()));
        self.sets.clear();
        self.pods.clear();
        self.placements.clear();
        self.leader = None;
        self.orders.copy_of = None;
        self.unconfirmed_copy = Some(());
    }

    /// Adds the annotation that the status asks for, if this is a copy.
    pub(in crate::plan::tests) fn confirm_copy(&mut self) {
        if self.unconfirmed_copy.take().is_some() {
            self.orders.copy_of = Some(ORIGINAL.to_owned());
        }
    }
}
