//! Adapts the operator's default requests to the LimitRanges of a namespace.
//!
//! A LimitRange gives its default limit to every container without one, and the API server rejects a request above the limit. So
//! such a default request is left out, and the container gets the default request of the LimitRange.
//!
//! Invariants:
//! * a request from the spec is never changed;
//! * the hash of a template does not change, so that a LimitRange restarts no member.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{LimitRange, PodTemplateSpec, ResourceRequirements};

use super::pod::{REQUESTS, SERVER};
use crate::crd::EnsembleSpec;
use crate::quantity;

/// The lowest default limit of containers in a namespace, by the name of the resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultLimits(BTreeMap<String, i128>);

impl DefaultLimits {
    /// Collects the limits of a namespace. Kubernetes does not define which of several LimitRanges applies.
    pub fn of<'a>(ranges: impl IntoIterator<Item = &'a LimitRange>) -> DefaultLimits {
        let items = ranges.into_iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        let mut lowest = BTreeMap::new();
        for (name, limit) in items.flat_map(|item| item.default.iter().flatten()) {
            let Some(limit) = quantity::parse(&limit.0) else { continue };
            let known = lowest.entry(name.clone()).or_insert(limit);
            *known = limit.min(*known);
        }
        DefaultLimits(lowest)
    }

    /// Returns whether a container without a limit of its own can request this amount.
    pub fn can_request(&self, resource: &str, amount: &str) -> bool {
        self.0.get(resource).is_none_or(|limit| quantity::parse(amount) <= Some(*limit))
    }

    /// Returns the memory limit, in bytes, that the server gets in a new pod of this template; `None` if it gets none.
    pub fn memory_limit(&self, template: &PodTemplateSpec) -> Option<u64> {
        let limit = |resources: &Option<ResourceRequirements>| {
            quantity::parse(&resources.as_ref()?.limits.as_ref()?.get("memory")?.0)
        };
        let pod = template.spec.as_ref()?;
        let server = pod.containers.iter().find(|container| container.name == SERVER)?;
        let of_server = limit(&server.resources).or(self.0.get("memory").copied());

        // The kubelet takes 0 for no limit.
        let lowest = of_server.into_iter().chain(limit(&pod.resources)).filter(|amount| *amount > 0).min()?;
        u64::try_from(lowest / quantity::ONE).ok()
    }

    /// Removes the default requests that exceed the limits from a template of members or of a backup.
    pub fn fit(&self, mut template: PodTemplateSpec, spec: &EnsembleSpec) -> PodTemplateSpec {
        for (name, amount) in REQUESTS {
            let has_request = |resources: &ResourceRequirements| {
                resources.requests.iter().flatten().any(|(key, request)| key == name && request.0 == amount)
            };
            if self.can_request(name, amount) || resources_in(spec).any(has_request) {
                continue;
            }

            let containers = template.spec.iter_mut().flat_map(|spec| &mut spec.containers);
            for resources in containers.flat_map(|container| &mut container.resources) {
                let has_limit = resources.limits.as_ref().is_some_and(|limits| limits.contains_key(name));
                if has_request(resources) && !has_limit {
                    resources.requests.get_or_insert_default().remove(name);
                }
            }
        }
        template
    }
}

/// Returns all requests and limits that the user has written.
fn resources_in(spec: &EnsembleSpec) -> impl Iterator<Item = &ResourceRequirements> {
    let overrides = spec.backup.iter().flat_map(|backup| &backup.pod_overrides).chain([&spec.pod.overrides]);
    let overridden = overrides.flat_map(|template| &template.spec).flat_map(|pod| &pod.containers);
    overridden.chain(&spec.pod.containers).flat_map(|container| &container.resources).chain(&spec.resources)
}
