//! Distinguishes the objects of an ensemble from foreign objects with the same names.
//!
//! Invariants:
//! * an object belongs to the ensemble if an owner reference has the uid of the resource; the name alone is not enough;
//! * an object with the ensemble's label and no controller belongs to it, too, and is adopted, as a StatefulSet adopts pods. The
//!   identity never has an owner, and a restore from a backup or `kubectl delete --cascade=orphan` leave none.
//!
//! See also: consequences of a foreign object (`plan`, `status`), writes that do not overwrite it (`apply`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::desired_state::RequestedState;
use crate::render::ENSEMBLE;

/// Kind of the resource in owner references.
const RESOURCE: &str = "CoordinationEnsemble";
/// Annotation with the Helm release of an object.
const HELM_RELEASE: &str = "meta.helm.sh/release-name";
/// Label with the tool that manages an object.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// Returns the owner of a foreign object as text; `None` if the object belongs to the ensemble.
pub fn foreign_owner(requested: &RequestedState, meta: &ObjectMeta) -> Option<String> {
    let owners = meta.owner_references.as_deref().unwrap_or_default();
    if owners.iter().any(|owner| owner.uid == requested.uid) {
        return None;
    }

    let controller = owners.iter().find(|owner| owner.controller == Some(true));
    if controller.is_none() && label(meta, ENSEMBLE) == Some(requested.name.as_str()) {
        return None;
    }

    // A resource that was deleted and created again has another uid. Objects of the old one must not be adopted, since the
    // garbage collector is about to delete them.
    let is_former = |owner: &&OwnerReference| owner.kind == RESOURCE && owner.name == requested.name;
    if owners.iter().any(|owner| is_former(&owner)) {
        return Some(format!(
            "a deleted {RESOURCE} of the same name, {}; the garbage collector removes the object",
            requested.name
        ));
    }
    if let Some(owner) = controller.or(owners.first()) {
        return Some(format!("{} {}", owner.kind, owner.name));
    }
    Some(creator(meta))
}

/// Returns the tool that created an object without owner references.
fn creator(meta: &ObjectMeta) -> String {
    let annotations = meta.annotations.as_ref();
    if let Some(release) = annotations.and_then(|annotations| annotations.get(HELM_RELEASE)) {
        return format!("Helm release {release}");
    }
    let writers = meta.managed_fields.iter().flatten();
    let writer = writers.filter(|entry| entry.subresource.is_none()).find_map(|entry| entry.manager.clone());
    match label(meta, MANAGED_BY).map(str::to_owned).or(writer) {
        Some(tool) => format!("a user of {tool}"),
        None => "another owner".to_owned(),
    }
}

fn label<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.labels.as_ref()?.get(key).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::crd::CoordinationEnsemble;
    use crate::validate::{Defaults, validate};

    /// Returns the foreign owner of an object with this metadata, for the ensemble `solr` with the uid `new`.
    fn owner(metadata: Value) -> Option<String> {
        let defaults = Defaults::of_image("quorate:dev").expect("it has a tag");
        let spec = serde_yaml::from_str("{}").expect("every field has a default");
        let mut resource = CoordinationEnsemble::new("solr", spec);
        resource.metadata.uid = Some("new".to_owned());
        let requested = validate(&resource, &defaults).expect("an empty spec is valid");
        foreign_owner(&requested, &serde_json::from_value(metadata).expect("it is metadata"))
    }

    fn owned_by(kind: &str, name: &str, uid: &str) -> Value {
        json!({"ownerReferences": [
            {"apiVersion": "v1", "kind": kind, "name": name, "uid": uid, "controller": true},
        ]})
    }

    #[test]
    fn ownership_is_decided_by_owner_uid_not_name() {
        assert_eq!(owner(owned_by(RESOURCE, "solr", "new")), None);
        let former = owner(owned_by(RESOURCE, "solr", "old")).expect("it is another's");
        assert!(former.contains("garbage collector"), "{former}");
        let other = owner(owned_by(RESOURCE, "solr-observers", "old"));
        assert_eq!(other.as_deref(), Some("CoordinationEnsemble solr-observers"));
    }

    #[test]
    fn labelled_object_without_a_controller_is_owned() {
        let restored = json!({"labels": {"quorate.dev/ensemble": "solr"}});
        assert_eq!(owner(restored.clone()), None);
        let mut controlled = owned_by("Application", "search", "other");
        controlled["labels"] = restored["labels"].clone();
        assert_eq!(owner(controlled.clone()).as_deref(), Some("Application search"));
        controlled["ownerReferences"][0]["controller"] = json!(false);
        assert_eq!(owner(controlled), None);
        assert_eq!(owner(json!({})).as_deref(), Some("another owner"));
        assert!(owner(json!({"labels": {"quorate.dev/ensemble": "other"}})).is_some());
    }

    #[test]
    fn foreign_object_names_its_managing_tool() {
        let release = json!({"annotations": {"meta.helm.sh/release-name": "search"}});
        assert_eq!(owner(release).as_deref(), Some("Helm release search"));
        let by_hand = json!({"managedFields": [
            {"manager": "kube-controller-manager", "subresource": "status"}, {"manager": "kubectl-create"},
        ]});
        assert_eq!(owner(by_hand).as_deref(), Some("a user of kubectl-create"));
    }
}
