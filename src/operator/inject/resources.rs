//! The requests and limits of a sidecar.
//!
//! Invariants:
//! * a default request never exceeds the limit, since the API server would reject the pod.
//!
//! See also: the resources of members, which are in the ensemble's spec.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::quantity;
use crate::render::DefaultLimits;

/// Annotation with requests, in the form of `kubectl set resources`: `cpu=100m,memory=256Mi`.
const REQUESTS: &str = "quorate.dev/inject-requests";
/// Annotation with limits, in the same form.
const LIMITS: &str = "quorate.dev/inject-limits";
/// Default requests: enough for a sidecar that serves some reads from a small tree.
const DEFAULT_REQUESTS: [(&str, &str); 2] = [("cpu", "20m"), ("memory", "64Mi")];

/// Quantities by the names of resources.
type Amounts = BTreeMap<String, String>;

/// Requests and limits of a sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SidecarResources {
    requests: Amounts,
    limits: Amounts,
    /// The limits that apply where the annotations have none.
    default_limits: DefaultLimits,
}

impl SidecarResources {
    /// Reads the annotations. For each resource `pod` takes precedence over `inherited`, which are those of its ensemble
    /// or tenant. The error names the annotation.
    pub fn read(
        pod: &Value,
        inherited: &BTreeMap<String, String>,
        default_limits: DefaultLimits,
    ) -> Result<SidecarResources, String> {
        let amounts = |key: &str| -> Result<Amounts, String> {
            let texts =
                [inherited.get(key).map(String::as_str), pod["metadata"]["annotations"][key].as_str()];
            let amounts = texts.into_iter().flatten().map(|text| parse(key, text));
            Ok(amounts.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
        };
        Ok(SidecarResources { requests: amounts(REQUESTS)?, limits: amounts(LIMITS)?, default_limits })
    }

    /// Returns the resources in the form of a container's spec.
    pub fn to_json(&self) -> Value {
        let mut requests = self.requests.clone();
        for (name, amount) in DEFAULT_REQUESTS {
            let is_allowed = match self.limits.get(name) {
                Some(limit) => quantity::parse(amount) <= quantity::parse(limit),
                None => self.default_limits.can_request(name, amount),
            };
            // Kubernetes uses a limit without a request as the request, too.
            if is_allowed {
                requests.entry(name.to_owned()).or_insert_with(|| amount.to_owned());
            }
        }
        let mut resources = json!({"requests": requests});
        if !self.limits.is_empty() {
            resources["limits"] = json!(self.limits);
        }
        resources
    }
}

fn parse(key: &str, text: &str) -> Result<Amounts, String> {
    let amount = |item: &str| {
        let (name, amount) = item.split_once('=')?;
        quantity::parse(amount.trim())?;
        Some((name.trim().to_owned(), amount.trim().to_owned()))
    };
    let items = text.split(',').filter(|item| !item.trim().is_empty());
    items.map(amount).collect::<Option<Amounts>>().ok_or_else(|| {
        format!(
            "invalid value {text:?} of the annotation {key}; use quantities such as cpu=100m,memory=256Mi"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(pod: Value, ensemble: &[(&str, &str)]) -> Result<Value, String> {
        let ensemble = ensemble.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        let pod = json!({"metadata": {"annotations": pod}});
        SidecarResources::read(&pod, &ensemble, DefaultLimits::default()).map(|resources| resources.to_json())
    }

    #[test]
    fn pod_resources_override_ensemble_and_default() {
        assert_eq!(resources(json!({}), &[]), Ok(json!({"requests": {"cpu": "20m", "memory": "64Mi"}})));
        let ensemble = [(REQUESTS, "cpu=50m"), (LIMITS, "cpu=1, memory=512Mi")];
        let wanted = json!({
            "requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "1Gi"},
        });
        assert_eq!(resources(json!({LIMITS: "memory=1Gi"}), &ensemble), Ok(wanted));
    }

    #[test]
    fn default_request_is_capped_by_a_lower_limit() {
        let wanted = json!({"requests": {"cpu": "20m"}, "limits": {"memory": "32Mi"}});
        assert_eq!(resources(json!({LIMITS: "memory=32Mi"}), &[]), Ok(wanted));
    }

    #[test]
    fn invalid_quantity_error_names_the_annotation() {
        for text in ["memory", "memory=", "memory=lots", "memory:1Gi"] {
            let refusal = resources(json!({LIMITS: text}), &[]).expect_err("it is no amount");
            assert!(refusal.contains(LIMITS) && refusal.contains(text), "{refusal}");
        }
    }
}
