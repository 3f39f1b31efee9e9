//! Builds the StatefulSet of a pool.
//!
//! Invariants:
//! * pods start in parallel, and are replaced only when the operator deletes them;
//! * neither scaling nor deleting the StatefulSet deletes a PVC: the ensemble owns those that are deleted with it (`access`);
//! * the StatefulSet has a PVC template for the log only if its pod template mounts one.
//!
//! See also: which template, and when a pod is deleted (`plan`).

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
use serde_json::{Value, json};

use super::names::{self, MOVING_VOLUMES, STABLE_TEMPLATE, non_empty, pool_labels};
use super::pod::{DATA, has_log_claim, is_ephemeral};
use crate::crd::VolumeSpec;
use crate::desired_state::{EffectiveState, Pool};
use crate::object::{ManagedObject, ObjectKind};

/// The values that the plan chose for a pool.
pub struct StatefulSetParams<'a> {
    pub replicas: u32,
    /// Template of new pods.
    pub template: &'a PodTemplateSpec,
    /// The last template with which all members were healthy.
    pub stable: &'a PodTemplateSpec,
    /// Volumes that are migrated to another StorageClass.
    pub moving: BTreeSet<String>,
}

/// Builds the StatefulSet of a pool.
pub fn stateful_set(desired: &EffectiveState, pool: Pool, inputs: StatefulSetParams<'_>) -> ManagedObject {
    let mut metadata = names::owned(desired, desired.pool_name(pool));
    metadata["labels"] = json!(pool_labels(desired, pool));

    // The StatefulSet itself stores the stable template, so that a rollout survives a restart of the operator.
    let stable = serde_json::to_string(inputs.stable).expect("templates serialize to JSON");
    metadata["annotations"] = json!({STABLE_TEMPLATE: stable});
    if !inputs.moving.is_empty() {
        let names: Vec<String> = inputs.moving.into_iter().collect();
        metadata["annotations"][MOVING_VOLUMES] = json!(names.join(","));
    }

    // `Parallel`, since no member becomes ready before a quorum runs. `OnDelete`, since only the operator knows which
    // member may restart next.
    let set = json!({
        "metadata": metadata,
        "spec": {
            "replicas": inputs.replicas,
            "serviceName": names::peers_name(desired),
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "selector": names::selector(desired, pool),
            "template": inputs.template,
            "volumeClaimTemplates": non_empty(&claims(desired, pool, inputs.template)),
        },
    });
    ManagedObject::new::<StatefulSet>(ObjectKind::StatefulSet, set)
}

fn claims(desired: &EffectiveState, pool: Pool, template: &PodTemplateSpec) -> Vec<Value> {
    let has_log = has_log_claim(template);
    let claimed =
        desired.volumes().filter(|(name, volume)| !is_ephemeral(pool, volume) && (*name == DATA || has_log));
    claimed.map(|(name, volume)| claim(desired, pool, name, volume)).collect()
}

/// Builds the PVCs of an injected member.
pub fn member_claims(desired: &EffectiveState, ordinal: u32) -> Vec<ManagedObject> {
    let claimed = desired.volumes().filter(|(_, volume)| !is_ephemeral(Pool::Voters, volume));
    let claims = claimed.map(|(name, volume)| {
        let mut claim = claim(desired, Pool::Voters, name, volume);
        let mut metadata = names::without_instance(claim["metadata"].take());
        metadata["name"] = json!(format!("{name}-{}-{ordinal}", desired.workload.pvc_base_name));
        metadata["namespace"] = json!(desired.namespace);
        claim["metadata"] = metadata;
        ManagedObject::new::<PersistentVolumeClaim>(ObjectKind::PersistentVolumeClaim, claim)
    });
    claims.collect()
}

fn claim(desired: &EffectiveState, pool: Pool, name: &str, volume: &VolumeSpec) -> Value {
    // PVC templates are immutable, so they keep all labels, and the plan removes one from the PVCs.
    let metadata = json!({"name": name, "labels": pool_labels(desired, pool)});
    json!({
        "metadata": desired.pvc_metadata.add_to(metadata),
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": volume.storage_class_name,
            "resources": {"requests": {"storage": volume.size}},
        },
    })
}
