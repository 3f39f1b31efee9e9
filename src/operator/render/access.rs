//! Builds the objects for access and limits: ServiceAccount, Secrets, PodDisruptionBudget, and metadata of PVCs.
//!
//! Invariants:
//! * the ServiceAccount of the pods has no rights, and its token is not mounted;
//! * the identity, the users and the CA have no owner if the volumes outlive the ensemble.
//!
//! See also: the content of the identity (`identity`).

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::names;
use crate::crd::{Retention, UnhealthyPodEvictionPolicy};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::Identity;
use crate::object::{CustomMetadata, ManagedObject, ObjectKind, has_instance};
use crate::observe::observed_state::PvcUsage;
use crate::secret;

/// Builds the ServiceAccount of the pods.
pub fn service_account(desired: &EffectiveState) -> ManagedObject {
    let account = json!({
        "metadata": names::owned(desired, names::account_name(desired)),
        "automountServiceAccountToken": false,
    });
    ManagedObject::new::<ServiceAccount>(ObjectKind::ServiceAccount, account)
}

/// Builds the identity Secret. `version` is the `resourceVersion` that it replaces; `None` for a new one.
pub fn identity(desired: &EffectiveState, identity: &Identity, version: Option<String>) -> ManagedObject {
    let mut metadata = names::secret(desired, names::identity_name(desired));
    let pinned = serde_json::to_string(&desired.pinned).expect("versions serialize to JSON");
    metadata["annotations"][names::PINNED] = json!(pinned);
    metadata["resourceVersion"] = json!(version);
    let secret = json!({"metadata": metadata, "type": "Opaque", "data": identity.to_data()});
    ManagedObject::new::<Secret>(ObjectKind::Secret, secret)
}

/// Builds the Secret with the SASL users: one user for applications.
pub fn users(desired: &EffectiveState, password: &str) -> ManagedObject {
    let secret = json!({
        "metadata": names::secret(desired, names::users_name(desired)),
        "type": "Opaque",
        "data": secret::data([("client", password.to_owned())]),
    });
    ManagedObject::new::<Secret>(ObjectKind::Secret, secret)
}

/// Gives an existing Secret its owner, labels and annotations, and keeps its content. Returns `None` if it has them.
pub fn adopt(desired: &EffectiveState, existing: &Value) -> Option<ManagedObject> {
    let old = &existing["metadata"];
    let mut metadata = names::secret(desired, old["name"].as_str().unwrap_or_default().to_owned());
    metadata["resourceVersion"] = old["resourceVersion"].clone();
    let mut secret = existing.clone();
    secret["metadata"] = metadata;

    let has_owner = |secret: &Value| secret["metadata"]["ownerReferences"].get(0).is_some();
    let is_met = has_owner(&secret) == has_owner(existing)
        && (has_instance(&secret) || !has_instance(existing))
        && CustomMetadata::for_secrets(&desired.spec).is_met_by(existing);
    (!is_met).then(|| ManagedObject::new::<Secret>(ObjectKind::Secret, secret))
}

/// Builds the PodDisruptionBudget of the voters' pool, or of `only_pods` among them.
pub fn budget(
    desired: &EffectiveState,
    unhealthy: UnhealthyPodEvictionPolicy,
    max_unavailable: u32,
    only_pods: Option<Vec<String>>,
) -> ManagedObject {
    let mut budget = json!({
        "metadata": names::owned(desired, names::budget_name(desired)),
        "spec": {
            "selector": names::selector(desired, Pool::Voters),
            "unhealthyPodEvictionPolicy": unhealthy,
        },
    });

    // Kubernetes subtracts `maxUnavailable` from the replicas of the StatefulSet, whichever of its pods are selected.
    let spec = &mut budget["spec"];
    match only_pods {
        None => spec["maxUnavailable"] = json!(max_unavailable),
        Some(pods) => {
            spec["minAvailable"] = json!(pods.len().saturating_sub(max_unavailable as usize));
            spec["selector"]["matchExpressions"] =
                json!([{"key": "statefulset.kubernetes.io/pod-name", "operator": "In", "values": pods}]);
        }
    }
    ManagedObject::new::<PodDisruptionBudget>(ObjectKind::PodDisruptionBudget, budget)
}

/// Builds the managed fields of a PVC: the label of a removed member, the owner if the PVC is deleted with the ensemble, the
/// metadata from the spec, the mark of the default NetworkPolicy, and the requested size.
///
/// The owner is the ensemble, not the StatefulSet: the StatefulSet controller updates owners only for existing pods, but the
/// retention may change while the ensemble is hibernated or has fewer members.
pub fn claim(
    desired: &EffectiveState,
    identity: &Identity,
    claim: &str,
    attachment: PvcUsage,
    size: &str,
) -> ManagedObject {
    let labels = match attachment {
        PvcUsage::Detached => json!({names::DETACHED: "true", names::ENSEMBLE: desired.name}),
        PvcUsage::InUse => json!({}),
    };
    let is_owned = desired.when_deleted == Retention::Delete;
    let metadata = json!({
        "name": claim,
        "namespace": desired.namespace,
        "labels": labels,
        "annotations": identity.has_network_policy.then(|| json!({names::NETWORK_POLICY: "on by default"})),
        "ownerReferences": is_owned.then(|| [names::owner(desired)]),
    });
    let claim = json!({
        "metadata": desired.pvc_metadata.add_to(metadata),
        "spec": (!size.is_empty()).then(|| json!({"resources": {"requests": {"storage": size}}})),
    });
    ManagedObject::new::<PersistentVolumeClaim>(ObjectKind::PersistentVolumeClaim, claim)
}

/// Returns whether a PVC belongs to an ensemble that has a NetworkPolicy by default.
pub fn has_policy_mark(claim: &Value) -> bool {
    claim["metadata"]["annotations"].get(names::NETWORK_POLICY).is_some()
}
