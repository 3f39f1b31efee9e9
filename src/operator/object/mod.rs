//! The kinds of managed objects, and the comparison of desired with existing objects.
//!
//! Invariants:
//! * defaults that the API server adds to an object are no difference;
//! * changes that the API server makes on every write (admission, unknown fields) are accepted by a hash of the difference in an
//!   annotation; any other difference is not;
//! * a field that is removed from the desired object is detected by the hash of the applied object.
//!
//! See also: the content of objects (`render`), writing them (`apply`).

mod custom_metadata;
mod difference;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::{ApiResource, GroupVersionKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha1::{Digest, Sha1};

use crate::security::hex;
pub use custom_metadata::CustomMetadata;
pub use difference::difference;
use difference::is_empty;

/// Annotation: hash of the object as it was applied.
pub const APPLIED_HASH: &str = "quorate.dev/applied-hash";

/// Annotation: hash of the difference between the applied object and the API server's reply.
pub const ACCEPTED_DIFFERENCE: &str = "quorate.dev/accepted-difference";

/// Label: the application of an object. Objects that outlive the ensemble must not have it: if Argo CD tracks objects by this
/// label, it deletes those that are not in Git and have no owner.
pub const INSTANCE: &str = "app.kubernetes.io/instance";

/// A desired object of an ensemble.
#[derive(Clone, Debug, PartialEq)]
pub struct ManagedObject {
    pub kind: ObjectKind,
    /// The object as it is sent to the API server.
    pub json: Value,
}

/// The kind of a managed object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// ServiceAccount of the pods.
    ServiceAccount,
    /// Identity, certificates or SASL users.
    Secret,
    /// Settings of the servers, or addresses for clients.
    ConfigMap,
    /// Service for peers or clients.
    Service,
    /// Pods of a pool.
    StatefulSet,
    /// Disruption budget of the voters.
    PodDisruptionBudget,
    /// Allowed connections to members.
    NetworkPolicy,
    /// Labels, owner and size of a PVC that the StatefulSet created, or a whole PVC for an injected member.
    PersistentVolumeClaim,
    /// Schedule of the backups.
    CronJob,
    /// One backup.
    Job,
    /// Certificate of cert-manager.
    Certificate,
}

/// Kind and name of an object in the ensemble's namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectKey {
    pub kind: ObjectKind,
    pub name: String,
}

/// Existing objects as JSON.
pub type Objects = BTreeMap<ObjectKey, Value>;

impl ObjectKind {
    /// Returns the API resource of this kind.
    pub fn resource(self) -> ApiResource {
        match self {
            ObjectKind::ServiceAccount => ApiResource::erase::<ServiceAccount>(&()),
            ObjectKind::Secret => ApiResource::erase::<Secret>(&()),
            ObjectKind::ConfigMap => ApiResource::erase::<ConfigMap>(&()),
            ObjectKind::Service => ApiResource::erase::<Service>(&()),
            ObjectKind::StatefulSet => ApiResource::erase::<StatefulSet>(&()),
            ObjectKind::PodDisruptionBudget => ApiResource::erase::<PodDisruptionBudget>(&()),
            ObjectKind::NetworkPolicy => ApiResource::erase::<NetworkPolicy>(&()),
            ObjectKind::PersistentVolumeClaim => ApiResource::erase::<PersistentVolumeClaim>(&()),
            ObjectKind::CronJob => ApiResource::erase::<CronJob>(&()),
            ObjectKind::Job => ApiResource::erase::<Job>(&()),
            ObjectKind::Certificate => {
                let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate");
                ApiResource::from_gvk_with_plural(&kind, "certificates")
            }
        }
    }
}

/// Kind and name, such as `Service solr-client`.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.resource().kind, self.name)
    }
}

impl ManagedObject {
    /// Creates an object from fields of the type `K`, without those that are null. Adds the annotation [`APPLIED_HASH`], except
    /// to Secrets and PVCs: the data of a Secret is compared as a whole, and only a few fields of a PVC are managed.
    pub fn new<K: DeserializeOwned + Serialize>(kind: ObjectKind, fields: Value) -> ManagedObject {
        let mut json = json!(parse::<K>(&fields));
        debug_assert_eq!(difference(&json, &fields), None, "the API has no such field");
        if !matches!(kind, ObjectKind::Secret | ObjectKind::PersistentVolumeClaim) {
            let hash = hash(&json);
            json["metadata"]["annotations"][APPLIED_HASH] = Value::String(hash);
        }
        ManagedObject { kind, json }
    }

    pub fn key(&self) -> ObjectKey {
        let name = self.json["metadata"]["name"].as_str().expect("every object is built with a name");
        ObjectKey { kind: self.kind, name: name.to_owned() }
    }

    /// Reports whether the existing object matches this one.
    pub fn is_met_by(&self, existing: &Value) -> bool {
        let wanted = &self.json;
        // Secrets have no hash by which removed fields would be detected, so compare these explicitly.
        let same_data = self.kind != ObjectKind::Secret || {
            let owner = "/metadata/ownerReferences";
            let is_owned = |object: &Value| object.pointer(owner).is_some_and(|owners| !is_empty(owners));
            wanted.get("data") == existing.get("data")
                && is_owned(wanted) == is_owned(existing)
                && has_instance(wanted) == has_instance(existing)
                && CustomMetadata::recorded_in(wanted).is_met_by(existing)
        };

        let accepted = existing.pointer("/metadata/annotations").and_then(|all| all.get(ACCEPTED_DIFFERENCE));
        let is_accepted = |difference| accepted.is_some_and(|accepted| *accepted == hash(&difference));
        same_data && difference(existing, wanted).is_none_or(is_accepted)
    }

    /// Returns the hash of the changes that the API server made on a write; `None` if it stored the object as sent.
    pub fn difference_from(&self, reply: &Value) -> Option<String> {
        difference(reply, &self.json).map(|difference| hash(&difference))
    }
}

/// Converts fields that this operator has built to their type.
pub fn typed<K: DeserializeOwned + Serialize>(fields: Value) -> K {
    let object = parse(&fields);
    debug_assert_eq!(difference(&json!(object), &fields), None, "the API has no such field");
    object
}

fn parse<K: DeserializeOwned>(fields: &Value) -> K {
    // Reading from `&Value` would compile the large deserializers of Kubernetes' types once more.
    serde_json::from_value(fields.clone()).expect("the fields have the types of the API")
}

/// Reports whether an object has the label [`INSTANCE`].
pub fn has_instance(object: &Value) -> bool {
    object.pointer("/metadata/labels").is_some_and(|labels| labels.get(INSTANCE).is_some())
}

/// Returns the first ten hexadecimal digits of a value's SHA-1.
pub fn hash(value: &Value) -> String {
    let digest = Sha1::digest(value.to_string().as_bytes());
    hex(&digest[..5])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_of_the_api_server_do_not_count_as_a_change() {
        let wanted =
            json!({"ports": [{"port": 1}], "limits": {"memory": "1024Mi"}, "none": [], "off": false});
        let existing =
            json!({"ports": [{"port": 1, "protocol": "TCP"}], "limits": {"memory": "1Gi"}, "uid": "x"});
        assert_eq!(difference(&existing, &wanted), None);
        for other in [json!({"ports": []}), json!({"limits": {"memory": "2Gi"}})] {
            assert!(difference(&existing, &other).is_some(), "{other}");
        }
    }

    #[test]
    fn only_api_server_mutations_are_accepted_as_drift() {
        let spec = json!({"ports": [{"port": 2181}], "trafficDistribution": "PreferClose"});
        let wanted = |spec: &Value| -> ManagedObject {
            let service = json!({"metadata": {"name": "a"}, "spec": spec});
            ManagedObject::new::<Service>(ObjectKind::Service, service)
        };
        let sent = wanted(&spec);
        // Admission adds a port, and the API server does not know a field.
        let mut reply = sent.json.clone();
        reply["spec"] = json!({"ports": [{"port": 2181}, {"port": 15021}]});
        let difference = sent.difference_from(&reply).expect("two fields differ");
        assert!(!sent.is_met_by(&reply));
        reply["metadata"]["annotations"][ACCEPTED_DIFFERENCE] = json!(difference);
        assert!(sent.is_met_by(&reply));
        assert!(!wanted(&json!({"ports": [{"port": 2182}]})).is_met_by(&reply), "another wish");
        reply["spec"]["ports"][0]["port"] = json!(1);
        assert!(!sent.is_met_by(&reply), "a change by another client");
    }

    #[test]
    fn field_that_is_no_longer_sent_is_noticed() {
        let with = |labels: Value| {
            let account = json!({"metadata": {"name": "a", "labels": labels}});
            ManagedObject::new::<ServiceAccount>(ObjectKind::ServiceAccount, account)
        };
        let existing = with(json!({"a": "1", "b": "2"})).json;
        assert!(with(json!({"a": "1", "b": "2"})).is_met_by(&existing));
        assert!(!with(json!({"a": "1"})).is_met_by(&existing));
    }
}
