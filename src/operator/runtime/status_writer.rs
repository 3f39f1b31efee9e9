//! Writes the status of an ensemble, and publishes a warning for each condition that turns bad.
//!
//! See also: the content of the status (`status`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use crate::crd::{ConditionReason, ConditionStatus, ConditionType, CoordinationEnsemble, EnsembleStatus};
use crate::runtime::controller::ReconcileContext;
use crate::runtime::installation;
use crate::runtime::reconcile::{ReconcileState, now_ms, publish, resources, version};
use crate::status;

/// Field manager of the status.
const STATUS_MANAGER: &str = "quorate-status";
/// Interval at which values that change with every write, such as the last zxid, reach the status.
const REFRESH_MS: i64 = 60_000;
/// Conditions that are published as warnings, each with the status that is bad.
const WARNING_CONDITIONS: &[(ConditionType, ConditionStatus)] = &[
    (ConditionType::Degraded, ConditionStatus::True),
    (ConditionType::QuorumLost, ConditionStatus::True),
    (ConditionType::QuorumLost, ConditionStatus::Unknown),
    (ConditionType::StorageHealthy, ConditionStatus::False),
    (ConditionType::DisksComplete, ConditionStatus::False),
    (ConditionType::SplitBrainSuspected, ConditionStatus::True),
    (ConditionType::SpecAccepted, ConditionStatus::False),
    (ConditionType::SoleOperator, ConditionStatus::False),
    (ConditionType::ExternalAccessSafe, ConditionStatus::False),
];

/// Writes the status if it has changed. An error is logged once, and blocks no action.
pub(super) async fn update_status(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    new: &EnsembleStatus,
    memo: &mut ReconcileState,
) {
    let old = resource.status.clone().unwrap_or_default();
    // Every status renews the claim, and replies to a query of another operator.
    let new = &EnsembleStatus {
        operator: installation::claim(&old.operator, &context.defaults.namespace),
        ..new.clone()
    };

    // Zxids, and the figures of a condition, may differ in every reconcile. They alone cause a write only once per
    // interval.
    let is_due = now_ms() - memo.status_written_ms > REFRESH_MS && old != *new;
    if status::is_same(&old, new) && !is_due {
        return;
    }

    match write_status(context, resource, new).await {
        Ok(written) => {
            memo.status_written_ms = now_ms();
            memo.status_version = version(&written.metadata);
            memo.status_error.clear();
            // Events follow a successful write, since the old status is what keeps them from being repeated.
            publish_warnings(context, resource, &old, new).await;
        }
        Err(error) => {
            context.health.status_failed();
            let error = error.to_string();
            if memo.status_error != error {
                tracing::warn!(namespace = %resource.namespace().unwrap_or_default(), name = %resource.name_any(), %error, "cannot write the status; continuing");
                let note =
                    format!("cannot write the status, which is out of date; the operator continues: {error}");
                publish(context, resource, EventType::Warning, "StatusNotWritten", &note).await;
                memo.status_error = error;
            }
        }
    }
}

async fn write_status(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    status: &EnsembleStatus,
) -> Result<CoordinationEnsemble, kube::Error> {
    let patch = json!({
        "apiVersion": CoordinationEnsemble::api_version(&()),
        "kind": CoordinationEnsemble::kind(&()),
        "metadata": {"name": resource.name_any()},
        "status": status,
    });
    let params = PatchParams::apply(STATUS_MANAGER).force();
    let api = resources(context, &resource.metadata);
    api.patch_status(&resource.name_any(), &params, &Patch::Apply(&patch)).await
}

/// Publishes an event for each condition that has just changed to its bad status, or to another reason for it.
async fn publish_warnings(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    old: &EnsembleStatus,
    new: &EnsembleStatus,
) {
    for &(kind, bad) in WARNING_CONDITIONS {
        let Some(condition) = new
            .condition(kind)
            .filter(|it| it.status == bad && !status::restarts::is_effect_of_restart(new, it))
        else {
            continue;
        };
        let before = old.condition(kind).filter(|it| !status::restarts::is_effect_of_restart(old, it));
        let is_news = before.is_none_or(|before| before.status != bad || before.reason != condition.reason);
        if is_news {
            publish(context, resource, EventType::Warning, &condition.reason, &condition.message).await;
        }
    }
}

/// Writes a status to a resource that this operator cannot parse, although the API server accepted it. That happens when the
/// installed CRD belongs to another version.
pub async fn report_unreadable(
    context: &ReconcileContext,
    meta: &ObjectMeta,
    error: &str,
) -> Result<(), kube::Error> {
    let text = format!(
        "cannot parse the resource: {error}; if a newer operator has managed it, upgrade this one, else correct the field"
    );
    let (generation, reason) = (meta.generation.unwrap_or(0), ConditionReason::Invalid.name());
    let invalid = status::invalid_status(&EnsembleStatus::default(), generation, reason, &text, now_ms());
    let status =
        json!({"observedGeneration": generation, "phase": invalid.phase, "conditions": invalid.conditions});
    merge_status(context, meta, json!({"status": status})).await
}

/// Changes some fields of a status.
pub(super) async fn merge_status(
    context: &ReconcileContext,
    meta: &ObjectMeta,
    patch: Value,
) -> Result<(), kube::Error> {
    let params = PatchParams { field_manager: Some(STATUS_MANAGER.to_owned()), ..PatchParams::default() };
    let name = meta.name.as_deref().unwrap_or_default();
    resources(context, meta).patch_status(name, &params, &Patch::Merge(patch)).await.map(drop)
}
