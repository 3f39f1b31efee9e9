//! Names, labels and annotations of an ensemble's objects.
//!
//! Invariants:
//! * every name starts with the ensemble's name;
//! * selectors use only the labels of the ensemble and the pool.
//!
//! See also: the names of pods (`desired_state`).

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Serialize;
use serde_json::{Value, json};

use crate::crd::{IssuerSpec, Retention};
use crate::desired_state::{EffectiveState, Pool, RequestedState};
use crate::object::{self, CustomMetadata, INSTANCE, ObjectKey, ObjectKind};

/// Label: the name of the ensemble.
pub const ENSEMBLE: &str = "quorate.dev/ensemble";
/// Label: voters or observers.
pub const POOL: &str = "quorate.dev/pool";
/// Label and value of the pods in the client Service. Every pod has them from its template; the operator removes them from a
/// pod whose node is lost.
pub const SERVICE_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "quorate-operator");
/// The same for a pod of an application with an injected member. Such a pod may already have the other label.
pub const LISTED_MEMBER: (&str, &str) = ("quorate.dev/listed", "true");
/// Label of the Service of an injected member: the ordinal of the pod. Annotation of the pod: the name of the Service.
pub const MEMBER: &str = "quorate.dev/member";
/// Label of a PVC whose member was removed.
pub const DETACHED: &str = "quorate.dev/detached";
/// Annotation of a PVC whose ensemble has a NetworkPolicy by default. The identity Secret says so too, but may be lost.
pub const NETWORK_POLICY: &str = "quorate.dev/network-policy";
/// Annotation of a pod: the hash of its template.
pub const TEMPLATE_HASH: &str = "quorate.dev/template-hash";
/// Annotation of a pod: `rollout.restartAt`, followed by the mark of a rebuilt identity.
pub const RESTART_AT: &str = "quorate.dev/restart-at";
/// Annotation of a pod: the desired version of the server.
pub const MEMBER_VERSION: &str = "quorate.dev/version";
/// Annotation of a pod: the volumes that the cluster autoscaler may delete together with their node.
pub const EVICTABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// Annotation of a StatefulSet: the last template with which all members were healthy, as JSON. For injected members it is an
/// annotation of the ConfigMap.
pub const STABLE_TEMPLATE: &str = "quorate.dev/stable-template";
/// Annotation of the resource: the order to continue with one disk.
pub const RECOVER: &str = "quorate.dev/recover";
/// Annotation of the resource: the order to restore a backup after all disks were lost. It is `DISK BACKUP`.
pub const RESTORE: &str = "quorate.dev/restore";
/// Annotation of the resource: the order to replace the data with a staged backup, or to undo that.
pub const REPLACE_DATA: &str = "quorate.dev/replace-data";
/// Annotation of the resource: the id of a recovered history whose possible loss of writes an administrator has checked.
pub const CHECKED_HISTORY: &str = "quorate.dev/checked-history";

/// Annotation of a StatefulSet: the volumes that are migrated to another StorageClass.
pub const MOVING_VOLUMES: &str = "quorate.dev/moving-volumes";

/// Annotation of the identity Secret: version and image that apply if the spec sets none, as JSON. The status has them too, but
/// is lost with the resource, and missing in some backups.
pub const PINNED: &str = "quorate.dev/pinned";

/// Suffix of the name of the ConfigMap with the addresses for clients.
const DISCOVERY: &str = "-discovery";

/// Returns the name of the Secret with the identity.
pub fn identity_name(requested: &RequestedState) -> String {
    identity_name_of(&requested.name)
}

/// The same for an ensemble with this name.
pub fn identity_name_of(ensemble: &str) -> String {
    format!("{ensemble}-identity")
}

/// Returns the name of the Secret with the operator's CAs.
pub fn ca_secret_name(requested: &RequestedState) -> String {
    format!("{}-ca", requested.name)
}

/// Returns the name of the TLS Secret of the members.
pub fn tls_secret_name(desired: &EffectiveState) -> String {
    secret_of(&desired.name, &desired.issuer)
}

/// Returns the name that this Secret has with another issuer.
pub fn secret_of(ensemble: &str, issuer: &IssuerSpec) -> String {
    issuer.secret_name.clone().unwrap_or_else(|| format!("{ensemble}-tls"))
}

/// Returns the name of the TLS Secret of the sidecars.
pub fn guests_name(requested: &RequestedState) -> String {
    format!("{}-guest", requested.name)
}

/// Returns the name of the CronJob for backups, and of the Secret with its credential.
pub fn backup_name(requested: &RequestedState) -> String {
    format!("{}-backup", requested.name)
}

/// Returns the name of the ConfigMap with the settings.
pub fn config_name(requested: &RequestedState) -> String {
    format!("{}-config", requested.name)
}

/// Returns the name of the ConfigMap with the addresses for clients.
pub fn discovery_name(requested: &RequestedState) -> String {
    format!("{}{DISCOVERY}", requested.name)
}

/// Reports whether an object is only for applications, so that members run without it.
pub fn is_optional(key: &ObjectKey) -> bool {
    key.kind == ObjectKind::ConfigMap && key.name.ends_with(DISCOVERY)
}

/// Returns the name of the headless Service.
pub fn peers_name(requested: &RequestedState) -> String {
    format!("{}-peers", requested.name)
}

/// Returns the name of the client Service.
pub fn client_name(requested: &RequestedState) -> String {
    format!("{}-client", requested.name)
}

/// Returns the name of a member's Service for clients outside of the cluster.
pub fn external_name(requested: &RequestedState, ordinal: u32) -> String {
    format!("{}-external-{ordinal}", requested.name)
}

/// Returns the name of the Secret with the SASL users.
pub fn users_name(requested: &RequestedState) -> String {
    requested.spec.auth.credentials_secret.clone().unwrap_or_else(|| format!("{}-users", requested.name))
}

/// Returns the name of the Secret with the tenants' SASL users.
pub fn tenant_users(requested: &RequestedState) -> String {
    tenant_users_of(&requested.name)
}

/// The same for an ensemble with this name.
pub fn tenant_users_of(ensemble: &str) -> String {
    format!("{ensemble}-tenant-users")
}

/// Returns the name of the pods' ServiceAccount.
pub fn account_name(requested: &RequestedState) -> String {
    format!("{}-server", requested.name)
}

/// Returns kind and name of the NetworkPolicy.
pub fn policy_key(requested: &RequestedState) -> ObjectKey {
    ObjectKey { kind: ObjectKind::NetworkPolicy, name: budget_name(requested) }
}

/// Returns the name of the PodDisruptionBudget, and of the NetworkPolicy.
pub fn budget_name(requested: &RequestedState) -> String {
    requested.name.clone()
}

/// Returns the labels of every object.
pub(super) fn labels(requested: &RequestedState) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "quorate"),
        (INSTANCE, &requested.name),
        SERVICE_LABEL,
        (ENSEMBLE, &requested.name),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// Returns the labels of a pool's objects and pods.
pub(super) fn pool_labels(requested: &RequestedState, pool: Pool) -> BTreeMap<String, String> {
    let mut labels = labels(requested);
    labels.insert(POOL.to_owned(), pool.label().to_owned());
    labels
}

/// Returns the selector of a pool's pods.
pub fn selector(requested: &RequestedState, pool: Pool) -> LabelSelector {
    object::typed(json!({"matchLabels": {ENSEMBLE: requested.name, POOL: pool.label()}}))
}

/// Returns the selector of a pool's pods as text.
pub fn selector_text(requested: &RequestedState, pool: Pool) -> String {
    format!("{ENSEMBLE}={},{POOL}={}", requested.name, pool.label())
}

/// Removes the label [`INSTANCE`] from an object that outlives the ensemble, since Argo CD would delete it.
pub(super) fn without_instance(mut metadata: Value) -> Value {
    metadata["labels"].as_object_mut().map(|labels| labels.remove(INSTANCE));
    metadata
}

/// Returns a value for an optional field of the API; `None` if it is empty.
pub(super) fn non_empty<T: Default + PartialEq + Serialize>(value: &T) -> Option<&T> {
    (*value != T::default()).then_some(value)
}

/// Returns the metadata of an object that Kubernetes deletes with the ensemble.
pub(super) fn owned(requested: &RequestedState, name: String) -> Value {
    let mut owner = owner(requested);
    owner["controller"] = json!(true);
    owner["blockOwnerDeletion"] = json!(true);
    json!({
        "name": name,
        "namespace": requested.namespace,
        "labels": labels(requested),
        "ownerReferences": [owner],
    })
}

/// Returns the metadata of a Secret. Those that the disks or the clients depend on live as long as the volumes.
pub(super) fn secret(requested: &RequestedState, name: String) -> Value {
    let metadata = CustomMetadata::for_secrets(&requested.spec).add_to(owned(requested, name.clone()));
    if ![identity_name(requested), ca_secret_name(requested), users_name(requested)].contains(&name) {
        return metadata;
    }
    let mut metadata = without_instance(metadata);
    if requested.when_deleted == Retention::Retain {
        metadata["ownerReferences"] = Value::Null;
    }
    metadata
}

/// Returns an owner reference to the ensemble, which is not the controller.
pub(super) fn owner(requested: &RequestedState) -> Value {
    json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "CoordinationEnsemble",
        "name": requested.name,
        "uid": requested.uid,
    })
}
