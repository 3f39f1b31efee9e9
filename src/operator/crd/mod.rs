//! The custom resources `CoordinationEnsemble` and `CoordinationTenant`: spec, status, schema, validation rules, printed columns.
//!
//! Invariants:
//! * the YAML is byte-identical in every run, and stored in `crds/`;
//! * the schema contains every rule of `rules`.
//!
//! See also: defaults and effects of the spec (`validate`), computing the status (`status`).

mod auth;
mod backup;
mod bootstrap;
mod condition;
mod deployment;
mod network;
mod parts_of_pods;
mod placement;
mod rules;
mod settings;
#[allow(clippy::duplicated_attributes, reason = "each printed column is one attribute")]
mod spec;
mod status;
mod status_enums;
mod storage;
mod store;
mod tenancy;
#[allow(clippy::duplicated_attributes, reason = "each printed column is one attribute")]
mod tenant;
mod tls;
mod unknown_fields;

pub use auth::{AuthScheme, AuthSpec, ClientSasl};
pub use backup::{BackupSpec, BackupTarget, BackupVolumeSpec};
pub use bootstrap::{BootstrapSpec, FollowSpec, RestoreSource, RestoreSpec, RestoreVolumeSpec};
pub use condition::{ConditionReason, ConditionStatus, ConditionType};
pub use deployment::{DeploymentMode, DeploymentSpec};
pub use network::{
    ClientServiceSpec, ExternalMode, ExternalSpec, IpFamily, IpFamilyPolicy, NetworkSpec, PolicySpec,
    PortsSpec, ServiceType, TrafficPolicy,
};
pub use placement::{MemberPodSpec, Spread, SpreadSpec};
pub use rules::{RULES, Rule, is_managed_setting};
pub use settings::{ConfigSpec, LogFormat, LogLevel, LoggingSpec};
pub use spec::{
    CatchUpSpec, CoordinationEnsemble, DisruptionSpec, DurationString, EnsembleSpec, EvenReplicas, ImageSpec,
    MembershipSpec, ObserversSpec, PullPolicy, RolloutMode, RolloutSpec, SecretsSpec,
    UnhealthyPodEvictionPolicy,
};
pub use status::{
    BackupStatus, EffectiveStatus, EndpointsStatus, EnsembleStatus, MemberStatus, OperationStatus,
    OperatorStatus, PinnedStatus, QuorumStatus, RolloutStatus, SidecarsStatus, StorageStatus, VersionStatus,
};
pub use status_enums::{
    EnsemblePhase, MemberPool, MemberState, OpenEnum, OperationKind, OperationStep, QuorumHealth,
};
pub use storage::{Retention, RetentionSpec, StorageSpec, VolumeSpec, VolumeType};
pub use store::{AzureSpec, BucketSpec, GcsSpec, StoreSpec};
pub use tenancy::{TenantNamespace, TenantQuotaSpec, TenantsSpec};
pub use tenant::{
    CoordinationTenant, CoordinationTenantSpec, DataRetention, EnsembleReference, FenceMode,
    PasswordRotation, TenantMove, TenantStatus, TenantUsage,
};
pub use tls::{
    CertManagerIssuer, ClientAuth, ClientTls, IssuerSpec, IssuerType, QuorumTls, TlsSpec, TlsStatus,
};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;
use serde_json::{Value, json};

/// Returns the CRD of ensembles as YAML.
pub fn yaml() -> String {
    to_yaml(&CoordinationEnsemble::crd(), |schema| {
        rules::add_to(schema);
        // The key of a list of type `map` is required.
        schema["properties"]["status"]["properties"]["members"]["items"]["required"] = json!(["id"]);
    })
}

/// Returns the CRD of tenants as YAML.
pub fn tenant_yaml() -> String {
    to_yaml(&CoordinationTenant::crd(), |_| {})
}

/// Returns the name and the content of each file in `crds/`.
pub fn files() -> [(&'static str, String); 2] {
    [("coordinationensembles.yaml", yaml()), ("coordinationtenants.yaml", tenant_yaml())]
}

/// Serializes a derived CRD. `complete` adds to its schema what cannot be derived.
fn to_yaml(crd: &CustomResourceDefinition, complete: impl FnOnce(&mut Value)) -> String {
    let mut crd = serde_json::to_value(crd).expect("the CRD serializes to JSON");
    let schema = crd
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema")
        .expect("a CRD with one version has a schema");
    complete(schema);

    change_all(schema, &|schema| {
        let description = schema.get("description").and_then(Value::as_str).unwrap_or_default();
        if description.starts_with("Quantity is a fixed-point representation") {
            // Kubernetes' schema of quantities accepts any text.
            *schema = parts_of_pods::amount();
        }
        // The API server does not know these formats, and would warn about them.
        if matches!(
            schema.get("format").and_then(Value::as_str),
            Some("uint8" | "uint16" | "uint32" | "uint64")
        ) {
            remove(schema, "format");
        }
    });

    // The operator always writes the complete status. Defaults would appear in objects without one.
    let status = schema.pointer_mut("/properties/status").expect("the resource has a status");
    change_all(status, &|schema| remove(schema, "default"));
    // Tools that wait for an ensemble treat a resource without a status as done. With this default, an ensemble that no
    // operator has seen counts as in progress.
    status["default"] = json!({"observedGeneration": -1});

    format!(
        "# Written by `quorate crds`. Do not edit.\n{}",
        serde_yaml::to_string(&crd).expect("the CRD serializes to JSON")
    )
}

/// Applies a change to a schema, and to everything below it.
fn change_all(schema: &mut Value, change: &impl Fn(&mut Value)) {
    if schema.is_object() {
        change(schema);
    }
    match schema {
        Value::Object(fields) => fields.values_mut().for_each(|below| change_all(below, change)),
        Value::Array(values) => values.iter_mut().for_each(|below| change_all(below, change)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn remove(schema: &mut Value, field: &str) {
    schema.as_object_mut().map(|fields| fields.remove(field));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_crd_is_up_to_date() {
        for (name, text) in files() {
            let path = format!("{}/../../crds/{name}", env!("CARGO_MANIFEST_DIR"));
            if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
                std::fs::write(&path, &text).expect("crds/ can be written");
            }
            assert_eq!(
                std::fs::read_to_string(path).expect("crds/ holds it"),
                text,
                "set UPDATE_GOLDENFILES=1"
            );
        }
    }

    #[test]
    fn empty_spec_has_every_default_that_a_rule_reads() {
        let spec: EnsembleSpec = serde_json::from_str("{}").expect("every field has a default");
        assert_eq!(spec, EnsembleSpec { replicas: 3, ..EnsembleSpec::default() });
        assert_eq!((spec.membership.myid_offset, spec.observers.myid_offset), (1, 64));
        assert_eq!((spec.config.tick_time, spec.config.init_limit, spec.config.sync_limit), (2000, 10, 5));
        assert_eq!(spec.storage.data.size, "10Gi");
    }

    #[test]
    fn crd_contains_every_validation_rule() {
        let text = yaml();
        for rule in RULES {
            assert!(text.contains(rule.message), "{} is missing", rule.id);
        }
    }

    /// Collects the paths of all schemas that accept a number or a text, except those of ports.
    fn amounts(schema: &Value, path: &str, found: &mut Vec<(String, Value)>) {
        if schema["x-kubernetes-int-or-string"] == true {
            found.push((path.to_owned(), schema["pattern"].clone()));
        }
        for (field, below) in schema.as_object().into_iter().flatten() {
            amounts(below, &format!("{path}/{field}"), found);
        }
    }

    #[test]
    fn crd_validates_every_quantity() {
        let mut found = Vec::new();
        let definition: Value = serde_yaml::from_str(&yaml()).expect("the definition is YAML");
        amounts(&definition["spec"]["versions"][0]["schema"], "", &mut found);
        assert!(found.len() >= 15, "{found:?}");
        for (path, pattern) in found {
            assert_eq!(pattern, crate::quantity::PATTERN, "{path}");
        }
    }

    #[test]
    fn default_status_has_no_observed_generation() {
        let definition: Value = serde_yaml::from_str(&yaml()).expect("the definition is YAML");
        let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/default";
        let status = definition.pointer(status).expect("a status has a default").clone();
        let status: EnsembleStatus = serde_json::from_value(status).expect("the operator can read it");
        assert_eq!(status, EnsembleStatus { observed_generation: Some(-1), ..EnsembleStatus::default() });
    }

    #[test]
    fn omitted_port_is_validated_as_its_default() {
        let definition: Value = serde_yaml::from_str(&yaml()).expect("the definition is YAML");
        let spec = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/network";
        let network = definition.pointer(spec).expect("a spec has a network");
        let defaults = serde_json::to_value(PortsSpec::default()).expect("ports serialize to JSON");
        assert_eq!(network["default"]["ports"], defaults, "without network");
        assert_eq!(network["properties"]["ports"]["default"], defaults, "without ports");
        for (port, default) in defaults.as_object().expect("ports have names") {
            assert_eq!(network["properties"]["ports"]["properties"][port]["default"], *default, "{port}");
        }
    }
}
