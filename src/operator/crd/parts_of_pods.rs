//! Schemas for parts of pods that the API server validates completely only when the pods are created.
//!
//! Invariants:
//! * other fields are not checked: the whole schema would make the CRD several times as large;
//! * an invalid quantity is rejected with the ensemble, since a StatefulSet with it could never create its pods.
//!
//! See also: the pod template (`render::pod`).

use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::quantity;

/// Returns the schema of a quantity.
pub(super) fn amount() -> Value {
    json!({
        "description": "An amount such as 500m or 1Gi.",
        "pattern": quantity::PATTERN,
        "x-kubernetes-int-or-string": true,
    })
}

pub(super) fn env(_: &mut SchemaGenerator) -> Schema {
    list(variable())
}

pub(super) fn volume_mounts(_: &mut SchemaGenerator) -> Schema {
    list(object(json!({})))
}

pub(super) fn volumes(_: &mut SchemaGenerator) -> Schema {
    list(volume())
}

pub(super) fn containers(_: &mut SchemaGenerator) -> Schema {
    list(container())
}

pub(super) fn template(_: &mut SchemaGenerator) -> Schema {
    let array = |items: Value| json!({"type": "array", "items": items});
    let spec = object(json!({
        "containers": array(container()),
        "initContainers": array(container()),
        "volumes": array(volume()),
        "resources": resources(),
        "overhead": amounts(),
    }));
    Schema::try_from(object(json!({"spec": spec}))).expect("an object is a schema")
}

fn list(items: Value) -> Schema {
    json_schema!({"type": "array", "maxItems": 32, "items": items})
}

/// Returns the schema of an object with these fields. Other fields are not checked.
fn object(properties: Value) -> Value {
    let mut schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    if properties != json!({}) {
        schema["properties"] = properties;
    }
    schema
}

fn amounts() -> Value {
    json!({"type": "object", "additionalProperties": amount()})
}

fn resources() -> Value {
    object(json!({"limits": amounts(), "requests": amounts()}))
}

fn variable() -> Value {
    let field = object(json!({"divisor": amount()}));
    object(json!({"valueFrom": object(json!({"resourceFieldRef": field}))}))
}

fn container() -> Value {
    object(json!({"resources": resources(), "env": {"type": "array", "items": variable()}}))
}

fn volume() -> Value {
    let claim = object(json!({"spec": object(json!({"resources": resources()}))}));
    object(json!({
        "emptyDir": object(json!({"sizeLimit": amount()})),
        "ephemeral": object(json!({"volumeClaimTemplate": claim})),
    }))
}
