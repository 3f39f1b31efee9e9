//! Reconciles one ensemble: observe, validate, plan, apply, status.
//!
//! Invariants:
//! * the status is written even if an action fails, and a status that cannot be written blocks no action;
//! * an action that depends on a failed one is skipped; an object that the API server rejects blocks no other object.
//!
//! See also: when ensembles are reconciled (`controller`).

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DynamicObject};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::json;

use crate::apply::{self, ActionExecutor};
use crate::crd::{ConditionReason, CoordinationEnsemble, EnsembleStatus};
use crate::desired_state::EffectiveState;
use crate::identity::GeneratedSecrets;
use crate::ignored_restart::ignored_restart;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observe;
use crate::observe::observed_state::{ObservedState, PlanState};
use crate::plan::{self, Plan, PlanAction};
use crate::render::{self, ENSEMBLE, PINNED};
use crate::runtime::cache::ObjectReader;
use crate::runtime::controller::{ReconcileContext, ReconcileError};
use crate::runtime::installation::{self, Service};
use crate::runtime::status_writer::{merge_status, update_status};
use crate::validate::validate;
use crate::{event, status};

/// Time until `status.operator` is read again after a query to another operator.
const ASK_AGAIN_MS: i64 = 10_000;
/// Time until the next reconcile of an ensemble that is deleted or invalid, unless it changes before.
const UNMANAGED_PAUSE: Duration = Duration::from_secs(60);
/// Time until a write that the API server rejected is retried. The ensemble's other actions do not wait longer than that either.
const REFUSED_RETRY: Duration = Duration::from_secs(5);

/// State of an ensemble that is kept between two reconciles.
#[derive(Clone, Debug, Default)]
pub struct ReconcileState {
    /// State of the planner.
    pub memory: PlanState,
    /// Consecutive failures.
    pub failures: u32,
    /// Time of the last write of the status, in milliseconds since 1970.
    pub status_written_ms: i64,
    /// `resourceVersion` of the ensemble after that write; 0 if unknown.
    pub status_version: u64,
    /// Errors of rejected writes in the API server's words, by object. An entry stays until a write of the object succeeds or a
    /// plan has no actions.
    pub refusals: BTreeMap<String, String>,
    /// Error of the last write of the status; empty if it succeeded.
    pub status_error: String,
    /// The last `kubectl rollout restart` of a StatefulSet for which an event was published.
    pub ignored_restart: String,
}

/// Reconciles one ensemble. Returns its new state, and the time until the next reconcile.
pub async fn run(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    mut memo: ReconcileState,
) -> (ReconcileState, Result<Duration, ReconcileError>) {
    // On the heap: the future of a whole reconcile is too large for the stack of a thread.
    let result = Box::pin(reconcile(context, resource, &mut memo)).await;
    (memo, result)
}

async fn reconcile(
    context: &ReconcileContext,
    cached: &CoordinationEnsemble,
    memo: &mut ReconcileState,
) -> Result<Duration, ReconcileError> {
    // The cache may only show that no action is needed, which costs no request. Actions are planned below, from live objects.
    // Without the last written status the cached ensemble is too old even for that.
    if version(&cached.metadata) >= memo.status_version && validate(cached, &context.defaults).is_ok() {
        match evaluate(context, context.cache.reader(), cached, memo).await? {
            ControlFlow::Break(pause) => return Ok(pause),
            ControlFlow::Continue(evaluated) if evaluated.plan.actions.is_empty() => {
                return act(context, &evaluated, memo).await;
            }
            ControlFlow::Continue(_) => {}
        }
    }

    let api = resources(context, &cached.metadata);
    let live = api.get_opt(&cached.name_any()).await.map_err(cannot("read the resource"))?;
    // Deleted, and perhaps recreated under the same name: the watch delivers the new resource.
    let is_same = |live: &CoordinationEnsemble| {
        live.uid() == cached.uid() && live.metadata.deletion_timestamp.is_none()
    };
    let Some(live) = live.filter(is_same) else { return Ok(UNMANAGED_PAUSE) };

    match evaluate(context, context.cache.live_reader(), &live, memo).await? {
        ControlFlow::Break(pause) => Ok(pause),
        ControlFlow::Continue(evaluated) => act(context, &evaluated, memo).await,
    }
}

/// Checks whether the operator of another installation manages the ensemble, and queries it from time to time. Returns the time
/// until the next check; `None` if this operator manages the ensemble.
async fn leave_to_other(context: &ReconcileContext, resource: &CoordinationEnsemble) -> Option<Duration> {
    let own = &context.defaults.namespace;
    let claim = resource.status.clone().unwrap_or_default().operator;
    let wait_ms = match installation::service(&claim, own, now_ms()) {
        Service::Act => return None,
        Service::Wait(wait_ms) => wait_ms,
        Service::Ask => {
            let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
            tracing::warn!(%namespace, %name, operator = %claim.namespace, "another operator manages this ensemble; skipping it");
            // With the `resourceVersion`, so that the query never overwrites a newer claim.
            let patch = json!({
                "metadata": {"resourceVersion": resource.metadata.resource_version},
                "status": {"operator": {"rival": own, "asked": status::now(now_ms())}},
            });
            if let Err(error) = merge_status(context, &resource.metadata, patch).await {
                tracing::info!(%namespace, %name, %error, "cannot query the other operator; retrying");
            }
            ASK_AGAIN_MS
        }
    };
    Some(Duration::from_millis(wait_ms.unsigned_abs()))
}

/// Returns the resource with a pinned version and image. If the status has none, because the resource was restored from a
/// backup or recreated, they come from the annotation of the identity Secret.
async fn restore_pin(
    reader: ObjectReader<'_>,
    resource: &CoordinationEnsemble,
) -> Result<CoordinationEnsemble, ReconcileError> {
    let mut resource = resource.clone();
    if resource.status.as_ref().is_some_and(|status| !status.effective.version.is_empty()) {
        return Ok(resource);
    }

    let key = ObjectKey { kind: ObjectKind::Secret, name: render::identity_name_of(&resource.name_any()) };
    let secret = reader.get(&resource.namespace().unwrap_or_default(), &key).await;
    let secret = secret.map_err(cannot("read the identity Secret"))?;
    let is_own = |secret: &DynamicObject| secret.labels().get(ENSEMBLE) == Some(&resource.name_any());
    let pinned = secret.filter(is_own).and_then(|secret| secret.annotations().get(PINNED).cloned());
    if let Some(pinned) = pinned.and_then(|text| serde_json::from_str(&text).ok()) {
        resource.status.get_or_insert_default().effective.pinned = pinned;
    }
    Ok(resource)
}

/// Observed and desired state, with the plan and the status that follow.
struct EvaluatedState {
    resource: CoordinationEnsemble,
    observed: ObservedState,
    desired: EffectiveState,
    plan: Plan,
    status: EnsembleStatus,
}

/// Plans the next actions for an ensemble. Breaks with the time until the next reconcile if another operator manages it, or if
/// its spec is invalid.
async fn evaluate(
    context: &ReconcileContext,
    reader: ObjectReader<'_>,
    resource: &CoordinationEnsemble,
    memo: &mut ReconcileState,
) -> Result<ControlFlow<Duration, EvaluatedState>, ReconcileError> {
    if let Some(pause) = leave_to_other(context, resource).await {
        return Ok(ControlFlow::Break(pause));
    }

    let resource = context.unpin_if_due(&restore_pin(context.cache.live_reader(), resource).await?);
    let requested = match validate(&resource, &context.defaults) {
        Ok(requested) => requested,
        Err(refusal) => {
            let old = resource.status.clone().unwrap_or_default();
            let generation = resource.metadata.generation.unwrap_or(0);
            let invalid = status::invalid_status(
                &old,
                generation,
                ConditionReason::Invalid.name(),
                &refusal.to_string(),
                now_ms(),
            );
            update_status(context, &resource, &invalid, memo).await;
            return Ok(ControlFlow::Break(UNMANAGED_PAUSE));
        }
    };

    // Planning is pure, so it gets its random values from here, whether it needs a new identity or not.
    let generated = generate_secrets();
    let observed = observe(reader, &resource, &requested, memo.memory.clone(), generated).await;
    let mut observed = observed.map_err(cannot("read the objects of the ensemble"))?;
    observed.refusals.extend(memo.refusals.values().cloned());

    let desired = plan::effective_state(&requested, &observed);
    let plan = plan::plan(&desired, &observed, now_ms());
    let status = status::status(&desired, &observed, &plan, now_ms());
    Ok(ControlFlow::Continue(EvaluatedState { resource, observed, desired, plan, status }))
}

/// Writes the status and executes the plan. Returns the time until the next reconcile.
async fn act(
    context: &ReconcileContext,
    evaluated: &EvaluatedState,
    memo: &mut ReconcileState,
) -> Result<Duration, ReconcileError> {
    let EvaluatedState { resource, observed, desired, plan, status } = evaluated;
    // The planner's state is saved before the actions run, since their outcomes change it.
    memo.memory = plan.memory.clone();
    if plan.actions.is_empty() {
        memo.refusals.clear();
    }

    // The status is written first: it explains the plan even if an action fails or takes long.
    update_status(context, resource, status, memo).await;
    warn_of_ignored_restart(context, evaluated, memo).await;

    let executor = ActionExecutor { client: &context.client, desired, observed, lease: &context.lease };
    let requeue_after = perform(context, resource, &executor, plan, memo).await?;
    tracing::debug!(
        namespace = %desired.namespace,
        name = %desired.name,
        actions = plan.actions.len(),
        stage = format!("{:?}", plan.progress.rollout.stage),
        operation = plan.progress.operation.as_ref().map_or("None", |operation| &operation.kind),
        "reconciled"
    );
    Ok(requeue_after)
}

/// Executes the actions of a plan. Returns the time until the next reconcile.
async fn perform(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    executor: &ActionExecutor<'_>,
    plan: &Plan,
    memo: &mut ReconcileState,
) -> Result<Duration, ReconcileError> {
    let mut refused: Vec<&PlanAction> = Vec::new();
    let mut requeue_after = plan.requeue_after;
    for action in &plan.actions {
        // For example, a StatefulSet without its ConfigMap would create pods that cannot start.
        if refused.iter().any(|refused| plan::rests_on(executor.desired, action, refused)) {
            continue;
        }

        let outcome = executor.execute(action).await;
        // After a few refused transfers the planner restarts the leader without one, so count them until one succeeds.
        match (&outcome, action) {
            (Ok(()), PlanAction::TransferLeadership { .. }) => memo.memory.refusals = 0,
            (Ok(()), PlanAction::RestartPod { .. }) => memo.memory = PlanState::default(),
            (Err(apply::Error::TransferRefused(..)), _) => memo.memory.refusals += 1,
            (Ok(()) | Err(_), _) => {}
        }
        record_api_error(memo, action, &outcome);

        // The rest of the plan rests on the same outdated view. This is no failure, so the ensemble does not back off.
        if let Err(apply::Error::StaleState(why)) = &outcome {
            tracing::info!(namespace = %resource.namespace().unwrap_or_default(), name = %resource.name_any(), %why, "deletion postponed: the cluster has changed");
            return Ok(requeue_after);
        }

        if let Some(reason) = action.reason() {
            let (kind, note) = match &outcome {
                Ok(()) => (EventType::Normal, reason.text.clone()),
                Err(error) => (EventType::Warning, format!("{}: {error}", reason.text)),
            };
            tracing::info!(namespace = %resource.namespace().unwrap_or_default(), name = %resource.name_any(), code = reason.code, %note, "action");
            publish(context, resource, kind, reason.code, &note).await;
        }

        // A rejection by the API server concerns one object, and the others continue. After any other error the state of the
        // ensemble is unknown, and the reconcile ends.
        context.health.count_action();
        match outcome {
            Err(error) if error.is_refusal() => {
                refused.push(action);
                requeue_after = requeue_after.max(REFUSED_RETRY);
            }
            outcome => outcome.map_err(ReconcileError::new)?,
        }
    }

    Ok(requeue_after)
}

/// Records the API server's error for the status, or removes it once a write of the object succeeds.
fn record_api_error(memo: &mut ReconcileState, action: &PlanAction, outcome: &Result<(), apply::Error>) {
    let object = match action {
        PlanAction::Create(object) | PlanAction::Apply(object) | PlanAction::Recreate { object, .. } => {
            format!("{:?}", object.key())
        }
        PlanAction::Delete { object, .. } => format!("{object:?}"),
        PlanAction::RestartPod { pod, .. } => pod.clone(),
        PlanAction::UpdateCertificates { .. } => "certificates".to_owned(),
        PlanAction::Reconfigure { .. }
        | PlanAction::TransferLeadership { .. }
        | PlanAction::Drain { .. }
        | PlanAction::CloseRoot { .. }
        | PlanAction::ShedConnections { .. } => {
            return;
        }
    };

    match outcome {
        Ok(()) => drop(memo.refusals.remove(&object)),
        Err(apply::Error::Api { what, error }) => {
            // A conflict only shows that the object changed after it was read. The next plan resolves it without the user.
            if let kube::Error::Api(status) = &**error
                && !status.is_conflict()
            {
                let refusal = format!("cannot {what}: {}", status.message);
                if memo.refusals.get(&object) != Some(&refusal) {
                    tracing::warn!(%refusal, "write rejected by the API server; retrying");
                }
                memo.refusals.insert(object, refusal);
            }
        }
        Err(_) => {}
    }
}

/// Publishes one event for each `kubectl rollout restart` of a StatefulSet, which the operator ignores.
async fn warn_of_ignored_restart(
    context: &ReconcileContext,
    evaluated: &EvaluatedState,
    memo: &mut ReconcileState,
) {
    let ignored = ignored_restart(&evaluated.desired, &evaluated.observed.objects, now_ms());
    if let Some(ignored) = ignored.filter(|ignored| ignored.restarted_at != memo.ignored_restart) {
        let kind = EventType::Warning;
        event::publish(&context.recorder, &ignored.set, kind, "RestartIgnored", &ignored.note).await;
        memo.ignored_restart = ignored.restarted_at;
    }
}

/// Logs a reconcile that panicked, and publishes an event.
pub async fn report_panic(context: &ReconcileContext, resource: &CoordinationEnsemble, text: &str) {
    tracing::error!(namespace = %resource.namespace().unwrap_or_default(), name = %resource.name_any(), text, "reconcile panicked");
    publish(context, resource, EventType::Warning, "Bug", text).await;
}

pub(super) async fn publish(
    context: &ReconcileContext,
    resource: &CoordinationEnsemble,
    kind: EventType,
    reason: &str,
    note: &str,
) {
    event::publish(&context.recorder, &resource.object_ref(&()), kind, reason, note).await;
}

pub(super) fn resources(context: &ReconcileContext, meta: &ObjectMeta) -> Api<CoordinationEnsemble> {
    Api::namespaced(context.client.clone(), meta.namespace.as_deref().unwrap_or_default())
}

/// Returns the `resourceVersion` as a number, which grows with each write of a resource; 0 if it is not a number.
pub(super) fn version(meta: &ObjectMeta) -> u64 {
    meta.resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

/// Returns a conversion of an error to one that names the failed step.
fn cannot<E: std::fmt::Display>(step: &'static str) -> impl FnOnce(E) -> ReconcileError {
    move |error| ReconcileError::new(format!("cannot {step}: {error}"))
}

pub(super) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

fn generate_secrets() -> GeneratedSecrets {
    GeneratedSecrets::new(&crate::security::random_bytes::<80>(), Timestamp::now().as_second())
}
