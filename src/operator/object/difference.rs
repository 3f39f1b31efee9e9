//! Compares the JSON of an existing object with the desired one, as the API server would store it.

use serde_json::{Value, json};

use crate::quantity;

/// Returns the fields of `wanted` that are missing in `existing` or have another value, as pairs of both values. `None` if
/// there is no difference.
pub fn difference(existing: &Value, wanted: &Value) -> Option<Value> {
    let is_same = match (existing, wanted) {
        (Value::Object(existing), Value::Object(wanted)) => {
            let fields = wanted.iter().filter_map(|(field, wanted)| {
                let difference = match existing.get(field) {
                    Some(existing) => difference(existing, wanted)?,
                    // The API server omits empty fields.
                    None if is_empty(wanted) => return None,
                    None => json!([wanted]),
                };
                Some((field.clone(), difference))
            });
            let fields: serde_json::Map<String, Value> = fields.collect();
            return (!fields.is_empty()).then_some(Value::Object(fields));
        }
        (Value::Array(existing), Value::Array(wanted)) => {
            existing.len() == wanted.len()
                && existing.iter().zip(wanted).all(|(a, b)| difference(a, b).is_none())
        }
        // The API server may store an amount in another form, such as 1Gi for 1024Mi.
        (Value::String(a), Value::String(b)) => {
            a == b || quantity::parse(a).is_some_and(|amount| Some(amount) == quantity::parse(b))
        }
        // The API server stores 1.0 as 1.
        (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
        (a, b) => a == b,
    };
    (!is_same).then(|| json!([wanted, existing]))
}

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}
