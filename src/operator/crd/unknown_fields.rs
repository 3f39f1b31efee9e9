//! Parses a spec that was written for a newer operator, whose CRD stays installed after a rollback.
//!
//! Invariants:
//! * a field or a value of an enum that this operator lacks is left out, and listed in the spec's `unknown_fields`;
//! * a field that is empty, or has `enabled: false`, is not in use, and is not listed.
//!
//! See also: what the operator does then (`plan::unknown_features`, `tenant::plan`).

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube::CustomResourceExt;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::tenant::{CoordinationTenant, CoordinationTenantSpec};
use super::{CoordinationEnsemble, EnsembleSpec};

static ENSEMBLE_SCHEMA: LazyLock<Value> = LazyLock::new(spec_schema::<CoordinationEnsemble>);
static TENANT_SCHEMA: LazyLock<Value> = LazyLock::new(spec_schema::<CoordinationTenant>);

// With `remote = "Self"`, serde derives inherent functions, which these implementations call.
impl<'de> Deserialize<'de> for EnsembleSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<EnsembleSpec, D::Error> {
        let (mut spec, mut unknown_fields) = (Value::deserialize(deserializer)?, BTreeSet::new());
        prune(&mut spec, &ENSEMBLE_SCHEMA, "spec", &mut unknown_fields);
        let known = EnsembleSpec::deserialize(spec).map_err(serde::de::Error::custom)?;
        Ok(EnsembleSpec { unknown_fields, ..known })
    }
}

impl Serialize for EnsembleSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        EnsembleSpec::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for CoordinationTenantSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CoordinationTenantSpec, D::Error> {
        let (mut spec, mut unknown_fields) = (Value::deserialize(deserializer)?, BTreeSet::new());
        prune(&mut spec, &TENANT_SCHEMA, "spec", &mut unknown_fields);
        let known = CoordinationTenantSpec::deserialize(spec).map_err(serde::de::Error::custom)?;
        Ok(CoordinationTenantSpec { unknown_fields, ..known })
    }
}

impl Serialize for CoordinationTenantSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        CoordinationTenantSpec::serialize(self, serializer)
    }
}

/// Returns this operator's schema of a resource's spec.
fn spec_schema<K: CustomResourceExt>() -> Value {
    let mut crd = json!(K::crd());
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
}

/// Removes the parts of `value` that `schema` lacks, and adds the paths of those in use to `unknown`. Returns whether `value`
/// itself is known.
fn prune(value: &mut Value, schema: &Value, path: &str, unknown: &mut BTreeSet<String>) -> bool {
    if schema.is_null() || schema["enum"].as_array().is_some_and(|variants| !variants.contains(value)) {
        unknown.extend(is_in_use(value).then(|| path.to_owned()));
        return false;
    }

    // Parts of pods may have any field.
    if schema["x-kubernetes-preserve-unknown-fields"] == true {
        return true;
    }

    match value {
        Value::Object(fields) => fields.retain(|name, field| {
            let schema = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            prune(field, schema, &format!("{path}.{name}"), unknown)
        }),
        Value::Array(items) => items.retain_mut(|item| prune(item, &schema["items"], path, unknown)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    true
}

/// Returns whether a value asks for anything. A plain `false` does: it may close what is open by default.
fn is_in_use(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Object(fields) => value["enabled"] != false && fields.values().any(is_in_use),
        Value::Array(items) => !items.is_empty(),
        Value::String(text) => !text.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_fields_in_use_are_listed() {
        for (spec, expected) in [
            (json!({"audit": {"enabled": true}, "tls": {"legacy": false}}), "spec.audit spec.tls.legacy"),
            (json!({"rollout": {"mode": "Canary"}}), "spec.rollout.mode"),
            (json!({"pod": {"tolerations": [{"key": "a", "weight": 1}]}}), "spec.pod.tolerations.weight"),
            (json!({"audit": {"enabled": false, "level": 3}, "zones": [], "cache": {"size": ""}}), ""),
            (json!({"pod": {"labels": {"a": "b"}, "overrides": {"spec": {"hostUsers": false}}}}), ""),
            (json!({"version": "9.0.0", "rollout": {"mode": null}}), ""),
        ] {
            let parsed: EnsembleSpec = serde_json::from_value(spec.clone()).expect("the rest is a spec");
            assert_eq!(Vec::from_iter(parsed.unknown_fields).join(" "), expected, "{spec}");
        }
    }

    fn count_defaults(schema: &Value) -> usize {
        let fields = schema["properties"].as_object().into_iter().flat_map(|fields| fields.values());
        let below: usize = fields.chain(schema.get("items")).map(count_defaults).sum();
        below + usize::from(schema.get("default").is_some())
    }

    #[test]
    fn new_fields_have_no_schema_default() {
        let why =
            "the API server adds a default to every resource, which then stalls under an older operator";
        assert_eq!(count_defaults(&ENSEMBLE_SCHEMA), 26, "{why}; set it in `validate`");
        assert_eq!(count_defaults(&TENANT_SCHEMA), 0, "{why}");
    }
}
