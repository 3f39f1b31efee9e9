//! Checks an application into whose pods members are injected.
//!
//! Invariants:
//! * the operator never changes the objects of the application.
//!
//! See also: number and votes of the members (`plan::injected_members`), their containers (`inject::member`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use kube::core::{Selector, SelectorExt as _};
use kube::{Client, ResourceExt as _};

use crate::desired_state::{MEMBERS_MAX, Pool, RequestedState};
use crate::inject::{INJECT_MEMBER, member};
use crate::observe::observed_state::{ApplicationIssues, StatefulSetSummary};
use crate::observe::pod_summary::container_errors;
use crate::render;

/// Summarizes an application's StatefulSet. `template` is the stable template of the injected members.
pub fn stateful_set_summary(set: &StatefulSet, template: Option<PodTemplateSpec>) -> StatefulSetSummary {
    // A StatefulSet that is being deleted loses all its pods.
    let is_kept = set.metadata.deletion_timestamp.is_none();
    let replicas = set.spec.as_ref().filter(|_| is_kept).map_or(0, |spec| spec.replicas.unwrap_or(1));
    StatefulSetSummary {
        replicas: u32::try_from(replicas).unwrap_or(0),
        template: template.clone().unwrap_or_default(),
        stable: template,
        claims: Vec::new(),
        refusal: None,
        migrating: BTreeSet::new(),
    }
}

/// Returns the blockers of members in the application's pods, and warnings for its owner; none without an application.
pub async fn application_issues(
    client: &Client,
    requested: &RequestedState,
    set: Option<&StatefulSet>,
    pods: &[Arc<Pod>],
) -> Result<ApplicationIssues, kube::Error> {
    let Some(name) = requested.workload.application() else { return Ok(ApplicationIssues::default()) };
    let label = format!("{INJECT_MEMBER}: {}", requested.name);
    let Some(set) = set else {
        let missing = format!(
            "StatefulSet {name} does not exist; create it with podManagementPolicy: Parallel and the pod label {label}"
        );
        return Ok(ApplicationIssues { blockers: vec![missing], warnings: Vec::new() });
    };

    let spec = set.spec.clone().unwrap_or_default();
    let labels = spec.template.metadata.and_then(|meta| meta.labels).unwrap_or_default();
    let mut hindrances = Vec::new();
    if labels.get(INJECT_MEMBER) != Some(&requested.name) {
        hindrances.push(format!(
            "the pods of StatefulSet {name} get no members; add the label {label} to its template"
        ));
    } else {
        hindrances.extend(pods_without_members(client, requested, set, pods).await?);
    }
    hindrances.extend(pod_management_error(set));

    let mut warnings: Vec<String> = pods.iter().flat_map(|pod| container_errors(pod)).collect();
    // A budget of the application conflicts only if the ensemble has one, too.
    if requested.disruption.is_some() {
        warnings.extend(conflicting_budgets(client, requested, &labels).await?);
    }

    Ok(ApplicationIssues { blockers: hindrances, warnings })
}

/// Returns an error if the StatefulSet does not start its pods in parallel.
pub fn pod_management_error(set: &StatefulSet) -> Option<String> {
    let policy = set.spec.as_ref().and_then(|spec| spec.pod_management_policy.as_deref());
    (policy != Some("Parallel")).then(|| {
        format!(
            "StatefulSet {} starts one pod after the other, and a single member never becomes ready; recreate it with \
             podManagementPolicy: Parallel",
            set.name_any()
        )
    })
}

/// Returns a blocker that names the pods which were created before the label, or while the webhook was not installed.
///
/// A rollout cannot repair them: it waits for its first new pod, whose member is not ready without a quorum.
async fn pods_without_members(
    client: &Client,
    requested: &RequestedState,
    set: &StatefulSet,
    members: &[Arc<Pod>],
) -> Result<Option<String>, kube::Error> {
    let api = Api::<Pod>::namespaced(client.clone(), &requested.namespace);
    let lacks_member = |pod: Pod| {
        let is_of_set =
            pod.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref());
        is_of_set && pod.metadata.deletion_timestamp.is_none() && member::container_of(&pod) != member::NAME
    };

    // These pods lack the ensemble's label, so no watch covers them.
    let mut names = Vec::new();
    for ordinal in 0..stateful_set_summary(set, None).replicas.min(MEMBERS_MAX) {
        let name = requested.pod_name(Pool::Voters, ordinal);
        let is_known = members.iter().any(|pod| pod.name_any() == name);
        if !is_known && api.get_opt(&name).await?.is_some_and(lacks_member) {
            names.push(name);
        }
    }

    Ok((!names.is_empty()).then(|| {
        format!(
            "pods of StatefulSet {} were created without their members; replace them all at once, since a rollout waits \
             for a quorum: kubectl delete pod -n {} {}",
            set.name_any(),
            requested.namespace,
            names.join(" ")
        )
    }))
}

/// Returns a warning for each other PodDisruptionBudget of the same pods.
async fn conflicting_budgets(
    client: &Client,
    requested: &RequestedState,
    labels: &BTreeMap<String, String>,
) -> Result<Vec<String>, kube::Error> {
    let budgets = Api::<PodDisruptionBudget>::namespaced(client.clone(), &requested.namespace);
    let own = render::budget_name(requested);
    let is_rival = |budget: &PodDisruptionBudget| {
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.clone());
        let selector = selector.and_then(|selector| Selector::try_from(selector).ok());
        budget.name_any() != own && selector.is_some_and(|selector| selector.matches(labels))
    };

    let rivals = budgets.list(&ListParams::default()).await?.items.into_iter().filter(is_rival);
    let text = |budget: PodDisruptionBudget| {
        format!(
            "Kubernetes cannot evict pods with two PodDisruptionBudgets; delete PodDisruptionBudget {}, or set \
             disruption.enabled to false",
            budget.name_any()
        )
    };
    Ok(rivals.map(text).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn deleting_stateful_set_counts_as_zero_replicas() {
        let replicas = |metadata| {
            let set = json!({"metadata": metadata, "spec": {"replicas": 3}});
            stateful_set_summary(&serde_json::from_value(set).expect("it is a StatefulSet"), None).replicas
        };
        assert_eq!(replicas(json!({"name": "shop"})), 3);
        assert_eq!(replicas(json!({"name": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z"})), 0);
    }
}
