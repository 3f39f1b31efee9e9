//! Decides when the tenants of an ensemble are reconciled.
//!
//! Invariants:
//! * an ensemble has one reconcile at a time, and an error or a panic ends only that one;
//! * an ensemble that neither enables tenants nor is named by one causes no request;
//! * actions are planned from a list of the API server, never from the stores of the watches;
//! * a missing CRD or right is logged once, and waited for.
//!
//! See also: the controller of ensembles, which starts this one with the lease (`runtime::controller`).

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kube::runtime::reflector::store::Writer;
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::apply::TenantExecutor;
use super::listing::{GuardedTenant, TenantSource, TenantStore};
use super::observe::{self, MemberAccess};
use super::plan::{TenancyPlan, plan};
use super::state::{EnsembleKey, TenancyState, TenantListing};
use super::{old_ensemble, rotation};
use crate::crd::{ConditionType, CoordinationEnsemble, CoordinationTenant};
use crate::runtime::controller::{ReconcileContext, ReconcileError};
use crate::runtime::kube_clients::{self, KubeClients};

/// Interval at which due reconciles start, and the first pause of the backoff.
const TICK: Duration = Duration::from_millis(500);
/// Interval of reconciles while nothing changes, and the limit of the backoff.
const RESYNC: Duration = Duration::from_secs(30);
/// Interval of reconciles during a move, whose tenant has no working login. No watch reports the end of its waits.
const MOVE_POLL: Duration = Duration::from_secs(2);
/// Reconciles that run in parallel, each of another ensemble.
const CONCURRENCY: usize = 8;

/// The result of a reconcile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No tenant names the ensemble, and none has left anything to do.
    Unused,
    Settled,
    /// Something was written, has failed, or is waited for.
    Pending,
    /// A tenant waits for the ensemble that it leaves.
    Moving,
}

/// The schedule of one ensemble.
#[derive(Default)]
struct Schedule {
    /// `None` until something changes.
    due: Option<Instant>,
    /// Reconciles since the last change.
    attempts: u32,
    is_running: bool,
    /// The ensemble's last [`summary`]; `None` unless it has tenants enabled.
    summary: Option<Value>,
}

/// Reconciles tenants until the future is dropped.
pub async fn run(context: Arc<ReconcileContext>, clients: KubeClients) {
    let (sender, mut changes) = mpsc::channel(64);
    let mut watches = JoinSet::new();
    let mut stores = Vec::new();
    for (namespace, api) in clients.watched(Api::all, Api::namespaced) {
        let writer = Writer::default();
        context.health.add_tenants(writer.as_reader());
        let store = Arc::new(TenantStore { namespace, tenants: writer.as_reader(), is_synced: false.into() });
        watches.spawn(watch(api, writer, store.clone(), sender.clone()));
        stores.push(store);
    }

    let mut schedules = BTreeMap::<EnsembleKey, Schedule>::new();
    let mut running = JoinSet::<(EnsembleKey, Outcome)>::new();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(key) = changes.recv() => schedules.entry(key).or_default().on_change(),
            Some(Ok((key, outcome))) = running.join_next() => schedules.entry(key).or_default().on_end(outcome),
            _ = ticks.tick() => {
                compare_ensembles(&context, &mut schedules);
                let source = Arc::new(TenantSource::new(&stores));
                for key in take_due(&mut schedules, CONCURRENCY - running.len()) {
                    running.spawn(reconcile_guarded(context.clone(), clients.clone(), source.clone(), key));
                }
            }
        }
    }
}

/// Reconciles all tenants of one ensemble.
pub async fn reconcile(
    context: &ReconcileContext,
    clients: &KubeClients,
    source: &TenantSource,
    key: &EnsembleKey,
) -> Result<Outcome, ReconcileError> {
    // Cached tenants may only show that no action is needed. A status is safe to write from them, since its write has the
    // tenant's `resourceVersion`.
    if let Some(listing) = source.cached(key)
        && !listing.tenants.iter().any(is_changing)
    {
        let rest = idle_outcome(clients, &listing);
        let Some((state, access)) = Box::pin(observe::observe(context, clients, key, listing)).await? else {
            return Ok(rest);
        };
        let plan = plan(&state);
        if !plan.has_actions() {
            return Ok(act(context, &state, &access, &plan, rest).await);
        }
    }

    let listing = source.live(clients, key).await;
    if listing.namespaces.is_empty() {
        return Ok(Outcome::Pending);
    }
    let rest = idle_outcome(clients, &listing);
    let Some((mut state, access)) = Box::pin(observe::observe(context, clients, key, listing)).await? else {
        return Ok(rest);
    };
    state.old_ensembles = old_ensemble::read_all(context, clients, &state.listing.tenants).await;
    Ok(act(context, &state, &access, &plan(&state), rest).await)
}

/// Returns whether a tenant probably needs an action, which a look at the cache would only delay. The status of a move or a
/// rotation allows its next step, so it counts as an action.
fn is_changing(tenant: &CoordinationTenant) -> bool {
    let observed = tenant.status.as_ref().and_then(|status| status.observed_generation);
    observed != tenant.metadata.generation
        || tenant.is_deleted()
        || tenant.old_ensemble().is_some()
        || rotation::is_in_progress(tenant)
}

/// Returns the outcome of a reconcile that leaves nothing to do.
fn idle_outcome(clients: &KubeClients, listing: &TenantListing) -> Outcome {
    let is_unused = listing.tenants.is_empty()
        && listing.leaving.is_empty()
        && listing.namespaces.len() >= clients.namespaces.len();
    if is_unused { Outcome::Unused } else { Outcome::Settled }
}

/// Executes a plan. Returns `rest` if the plan was settled.
async fn act(
    context: &ReconcileContext,
    state: &TenancyState,
    access: &MemberAccess,
    plan: &TenancyPlan<'_>,
    rest: Outcome,
) -> Outcome {
    TenantExecutor { context, state, access }.apply(plan).await;
    if plan.tenants.iter().any(|plan| plan.pending_move.is_some()) {
        return Outcome::Moving;
    }

    // Members that gave no reply may have the entry of a deleted tenant.
    let has_tenants = state.ensemble.as_ref().is_some_and(|ensemble| ensemble.spec.has_tenants());
    let is_unknown = has_tenants && state.users.is_some() && state.members.is_err();
    if plan.is_settled() && !is_unknown { rest } else { Outcome::Pending }
}

async fn reconcile_guarded(
    context: Arc<ReconcileContext>,
    clients: KubeClients,
    source: Arc<TenantSource>,
    key: EnsembleKey,
) -> (EnsembleKey, Outcome) {
    let result = AssertUnwindSafe(reconcile(&context, &clients, &source, &key).boxed()).catch_unwind().await;
    let result = result.unwrap_or_else(|_| Err(ReconcileError::new("the reconcile panicked")));
    let outcome = result.unwrap_or_else(|error| {
        context.health.failed();
        tracing::warn!(ensemble = %key, %error, "cannot reconcile the tenants; retrying");
        Outcome::Pending
    });
    (key, outcome)
}

/// Sends the ensemble of each tenant that changes, and keeps the tenants in `store`.
async fn watch(
    api: Api<GuardedTenant>,
    mut writer: Writer<GuardedTenant>,
    store: Arc<TenantStore>,
    changes: mpsc::Sender<EnsembleKey>,
) {
    let (mut pause, mut is_reported) = (TICK, false);
    loop {
        // The watcher itself would log every refusal.
        match api.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => {
                is_reported = false;
                let started = Instant::now();
                forward_changes(api.clone(), &mut writer, &store, &changes).await;
                store.is_synced.store(false, Ordering::Release);
                if started.elapsed() > RESYNC {
                    pause = TICK;
                }
            }
            Err(_) if is_reported => {}
            Err(error) => {
                is_reported = true;
                tracing::info!(%error, "cannot list CoordinationTenants; waiting for their CRD and the rights to them");
            }
        }
        tokio::time::sleep(pause).await;
        pause = RESYNC.min(pause * 2);
    }
}

/// Watches tenants until the first error. The regular reconciles notice a deletion between two watches.
async fn forward_changes(
    api: Api<GuardedTenant>,
    writer: &mut Writer<GuardedTenant>,
    store: &TenantStore,
    changes: &mpsc::Sender<EnsembleKey>,
) {
    let events = watcher(api, kube_clients::watches()).modify(|tenant| tenant.managed_fields_mut().clear());
    let events = events.inspect_ok(|event| {
        writer.apply_watcher_event(event);
        if matches!(event, watcher::Event::InitDone) {
            store.is_synced.store(true, Ordering::Release);
        }
    });
    let mut tenants = events.touched_objects().boxed();
    let mut old_ensembles = BTreeMap::new();
    while let Some(Ok(guarded)) = tenants.next().await {
        match &guarded.0 {
            Ok(tenant) => {
                // The old ensemble must hear of each step of a move, and of its end, after which the tenant no longer names it.
                let old = tenant.old_ensemble().filter(|_| !tenant.is_deleted());
                let previous = match old.clone() {
                    Some(old) => old_ensembles.insert(tenant.owner(), old),
                    None => old_ensembles.remove(&tenant.owner()),
                };
                for key in previous.into_iter().chain(old).chain([tenant.ensemble_key()]) {
                    // The receiver lives as long as this task.
                    drop(changes.send(key).await);
                }
            }
            Err(invalid) => {
                let (namespace, name) = (guarded.namespace(), guarded.name_any());
                tracing::warn!(namespace, name, error = %invalid.error, "cannot parse a tenant; leaving it as it is");
            }
        }
    }
}

/// Schedules the ensembles that have changed in the store of the ensembles' controller.
fn compare_ensembles(context: &ReconcileContext, schedules: &mut BTreeMap<EnsembleKey, Schedule>) {
    let mut summaries = BTreeMap::new();
    for guarded in context.health.ensembles() {
        if let Some(ensemble) = guarded.0.as_ref().ok().filter(|ensemble| ensemble.spec.has_tenants()) {
            let key = EnsembleKey {
                namespace: ensemble.namespace().unwrap_or_default(),
                name: ensemble.name_any(),
            };
            schedules.entry(key.clone()).or_default();
            summaries.insert(key, summary(ensemble));
        }
    }

    schedules.retain(|key, schedule| {
        let summary = summaries.remove(key);
        if summary != schedule.summary {
            schedule.summary = summary;
            schedule.on_change();
        }
        schedule.is_running || schedule.due.is_some() || schedule.summary.is_some()
    });
}

/// Returns the values of an ensemble whose change may affect its tenants.
fn summary(ensemble: &CoordinationEnsemble) -> Value {
    let status = ensemble.status.as_ref().map(|status| {
        let isolated = status.condition(ConditionType::Isolated);
        json!([
            status.quorum.epoch,
            status.quorum.synced,
            status.tls.ca_fingerprints,
            status.operator.namespace,
            isolated
        ])
    });
    json!([ensemble.metadata.uid, ensemble.metadata.generation, status])
}

/// Marks up to `limit` due ensembles as running, and returns them. Those that have waited longest come first.
fn take_due(schedules: &mut BTreeMap<EnsembleKey, Schedule>, limit: usize) -> Vec<EnsembleKey> {
    let now = Instant::now();
    let idle = schedules.iter_mut().filter(|(_, schedule)| !schedule.is_running);
    let mut due: Vec<_> = idle.filter(|(_, schedule)| schedule.due.is_some_and(|due| due <= now)).collect();
    due.sort_by_key(|(_, schedule)| schedule.due);
    let start = |(key, schedule): (&EnsembleKey, &mut Schedule)| {
        (schedule.due, schedule.is_running) = (None, true);
        key.clone()
    };
    due.into_iter().take(limit).map(start).collect()
}

impl Schedule {
    fn on_change(&mut self) {
        let now = Instant::now();
        (self.due, self.attempts) = (Some(self.due.map_or(now, |due| due.min(now))), 0);
    }

    fn on_end(&mut self, outcome: Outcome) {
        let pause = match outcome {
            Outcome::Unused => None,
            Outcome::Settled => Some(RESYNC),
            Outcome::Moving => Some(MOVE_POLL),
            Outcome::Pending => Some(RESYNC.min(TICK * 2u32.pow(self.attempts.min(6)))),
        };
        self.attempts = if outcome == Outcome::Pending { self.attempts.saturating_add(1) } else { 0 };
        self.is_running = false;
        // A change during the reconcile has set an earlier time.
        self.due = self.due.or(pause.map(|pause| Instant::now() + pause));
    }
}
