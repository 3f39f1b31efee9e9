//! The operator's health port: `/livez`, `/readyz` and `/metrics`.
//!
//! Invariants:
//! * a standby that waits for the lease is as healthy as the active operator;
//! * an unreachable API server does not fail the liveness probe, since a restart would not help.
//!
//! See also: the health of ensembles (`status`).

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, IntCounter, IntGauge, Registry, TextEncoder, register_histogram_with_registry,
    register_int_counter_with_registry, register_int_gauge_with_registry,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::crd::{CoordinationEnsemble, CoordinationTenant};
use crate::runtime::{ensemble_metrics, http_server};
use crate::tenant;

/// Maximum number of connections. Probes and one Prometheus need three.
const CONNECTIONS_MAX: usize = 16;

/// Maximum duration of a reconcile. A longer one is stuck and fails `/livez`: each of its calls has a timeout of seconds, and the
/// first timeout ends the reconcile.
const PASS_MAX: Duration = Duration::from_secs(300);

/// The format of `/metrics`, as the members name it. Prometheus 3 discards a reply that names none.
const METRICS_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The metrics and the state of the probes.
#[derive(Clone)]
pub struct Health {
    registry: Registry,
    passes: Histogram,
    failures: IntCounter,
    actions: IntCounter,
    acting: IntGauge,
    status_failures: IntCounter,
    definition: IntGauge,
    state: Arc<ProbeState>,
}

/// The watched ensembles: one store for all namespaces, or one for each.
pub type Ensembles = Vec<Store<DeserializeGuard<CoordinationEnsemble>>>;

/// The state behind the probes.
#[derive(Default)]
struct ProbeState {
    /// The ensembles, set once this operator is active.
    ensembles: OnceLock<Ensembles>,
    /// The tenants, in a store for each watch.
    tenants: Mutex<Vec<Store<DeserializeGuard<CoordinationTenant>>>>,
    /// Start times of running reconciles, by ensemble.
    running: Mutex<BTreeMap<String, Instant>>,
    /// Problems that make the operator unready.
    problems: Mutex<BTreeMap<ReadinessCheck, String>>,
}

/// A condition for the readiness of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadinessCheck {
    /// The platform and its version are known.
    Platform,
    /// The CRD has every field that the operator needs.
    Crd,
}

/// A running reconcile, which ends when this is dropped.
pub struct ReconcileTimer<'a> {
    health: &'a Health,
    resource: String,
    started: Instant,
}

impl Health {
    /// Registers the metrics.
    pub fn new() -> Health {
        let registry = Registry::new();
        let expect = "metric names are unique";
        let counter =
            |name: &str, help: &str| register_int_counter_with_registry!(name, help, registry).expect(expect);
        let gauge =
            |name: &str, help: &str| register_int_gauge_with_registry!(name, help, registry).expect(expect);
        let passes = ("quorate_operator_pass_seconds", "Duration of a reconcile of one ensemble.");

        Health {
            passes: register_histogram_with_registry!(passes.0, passes.1, registry).expect(expect),
            failures: counter("quorate_operator_pass_failures_total", "Failed reconciles."),
            actions: counter("quorate_operator_actions_total", "Executed actions."),
            acting: gauge("quorate_operator_acting", "1 while this operator holds the lease."),
            status_failures: counter(
                "quorate_operator_status_failures_total",
                "Failed writes of an ensemble's status.",
            ),
            definition: gauge(
                "quorate_operator_crd_current",
                "1 while the installed CustomResourceDefinition has every field that this operator needs.",
            ),
            state: Arc::default(),
            registry,
        }
    }

    /// Records the start of a reconcile. Its end is recorded when the timer is dropped.
    pub fn begin(&self, resource: String) -> ReconcileTimer<'_> {
        let started = Instant::now();
        lock(&self.state.running).insert(resource.clone(), started);
        ReconcileTimer { health: self, resource, started }
    }

    /// Counts a failed reconcile.
    pub fn failed(&self) {
        self.failures.inc();
    }

    pub fn count_action(&self) {
        self.actions.inc();
    }

    /// Sets the stores with the ensembles, which the metrics show.
    pub fn set_ensembles(&self, ensembles: Ensembles) {
        let _ = self.state.ensembles.set(ensembles); // a process becomes active only once
    }

    /// Returns all ensembles; none before this operator is active.
    pub fn ensembles(&self) -> Vec<Arc<DeserializeGuard<CoordinationEnsemble>>> {
        self.state.ensembles.get().into_iter().flatten().flat_map(Store::state).collect()
    }

    /// Adds a store with tenants, which the metrics show.
    pub fn add_tenants(&self, tenants: Store<DeserializeGuard<CoordinationTenant>>) {
        lock(&self.state.tenants).push(tenants);
    }

    /// Records that this operator holds the lease.
    pub fn set_active(&self) {
        self.acting.set(1);
    }

    /// Counts a failed write of a status.
    pub fn status_failed(&self) {
        self.status_failures.inc();
    }

    /// Sets the result of a readiness check: `None`, or the problem.
    pub fn set(&self, part: ReadinessCheck, problem: Option<String>) {
        if part == ReadinessCheck::Crd {
            self.definition.set(i64::from(problem.is_none()));
        }
        let mut problems = lock(&self.state.problems);
        match problem {
            Some(problem) => problems.insert(part, problem),
            None => problems.remove(&part),
        };
    }

    /// Serves requests until `stop` is cancelled.
    pub async fn serve(self, listener: TcpListener, stop: CancellationToken) {
        let mut connections = JoinSet::new();
        let serve = |stream| {
            let health = self.clone();
            async move {
                let reply = |request: Request<Incoming>| ready(health.answer(request.uri().path()));
                let served = http_server::serve(stream, reply).await;
                served.unwrap_or_else(|error| tracing::debug!(%error, "health connection failed"));
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = http_server::accept(&listener, &mut connections, CONNECTIONS_MAX, serve) => {}
        }
    }

    fn answer(&self, path: &str) -> Response<Full<Bytes>> {
        let (status, body) = match path {
            "/livez" => probe(self.stuck_reconciles(Instant::now())),
            "/readyz" => probe(self.problems()),
            "/metrics" => match TextEncoder::new().encode_to_string(&self.metrics()) {
                Ok(text) => (StatusCode::OK, text),
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            },
            _ => (StatusCode::NOT_FOUND, "not found; use /livez, /readyz or /metrics\n".to_owned()),
        };
        let mut response = Response::new(Full::new(Bytes::from(body)));
        *response.status_mut() = status;
        if path == "/metrics" {
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(METRICS_FORMAT));
        }
        response
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        let ensembles = self.ensembles();
        let readable = ensembles.iter().filter_map(|guarded| guarded.0.as_ref().ok());
        let tenants: Vec<_> = lock(&self.state.tenants).iter().flat_map(Store::state).collect();
        let tenants = tenants.iter().filter_map(|guarded| guarded.0.as_ref().ok());
        [self.registry.gather(), ensemble_metrics::gather(readable), tenant::metrics::gather(tenants)]
            .concat()
    }

    /// Returns the problems that make the operator unready.
    pub fn problems(&self) -> Vec<String> {
        lock(&self.state.problems).values().cloned().collect()
    }

    /// Returns a text for each reconcile that runs for longer than [`PASS_MAX`].
    fn stuck_reconciles(&self, now: Instant) -> Vec<String> {
        let running = lock(&self.state.running);
        let hung = running.iter().filter(|(_, started)| now.duration_since(**started) > PASS_MAX);
        hung.map(|(resource, _)| {
            format!(
                "the reconcile of {resource} is stuck: it has been running for more than {} s",
                PASS_MAX.as_secs()
            )
        })
        .collect()
    }
}

impl Drop for ReconcileTimer<'_> {
    fn drop(&mut self) {
        lock(&self.health.state.running).remove(&self.resource);
        self.health.passes.observe(self.started.elapsed().as_secs_f64());
    }
}

fn probe(problems: Vec<String>) -> (StatusCode, String) {
    if problems.is_empty() {
        return (StatusCode::OK, "ok\n".to_owned());
    }
    (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n")
}

/// Locks a mutex, also after a panic: every change is a single step, so that the content is always consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Health {
    fn default() -> Self {
        Health::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_reconcile_fails_the_liveness_probe_until_it_ends() {
        let health = Health::new();
        let pass = health.begin("shop/zk".to_owned());
        let start = Instant::now();
        assert!(health.stuck_reconciles(start + PASS_MAX / 2).is_empty());
        let hung = health.stuck_reconciles(start + PASS_MAX + Duration::from_secs(1));
        assert_eq!(hung, ["the reconcile of shop/zk is stuck: it has been running for more than 300 s"]);
        assert_eq!(probe(hung).0, StatusCode::SERVICE_UNAVAILABLE);
        drop(pass);
        assert!(health.stuck_reconciles(start + PASS_MAX * 2).is_empty());
        assert_eq!(health.passes.get_sample_count(), 1);
    }

    #[test]
    fn metrics_have_the_content_type_of_the_members() {
        let response = Health::new().answer("/metrics");
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()[CONTENT_TYPE], "text/plain; version=0.0.4; charset=utf-8");
    }

    #[test]
    fn problem_fails_the_readiness_probe_until_it_is_solved() {
        let health = Health::new();
        assert_eq!(health.answer("/readyz").status(), StatusCode::OK);
        health.set(ReadinessCheck::Crd, Some("missing".to_owned()));
        assert_eq!(health.answer("/readyz").status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(health.answer("/livez").status(), StatusCode::OK);
        health.set(ReadinessCheck::Crd, None);
        assert_eq!(health.answer("/readyz").status(), StatusCode::OK);
    }
}
