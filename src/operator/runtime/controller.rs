//! Runs the operator: the watches, one reconcile per ensemble at a time, the lease and the health port.
//!
//! Invariants:
//! * ensembles do not affect each other: errors back off per ensemble, and a panic ends only one reconcile;
//! * without the lease only the tasks of every replica run (`endpoint_guard`, `crd_update`, `inject`); once the lease is lost the
//!   process exits at once, in the middle of a reconcile if need be;
//! * no reconcile starts before the platform and its version are known.
//!
//! See also: the steps of a reconcile (`reconcile`).

use std::collections::HashMap;
use std::io::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use futures_util::stream::select_all;
use futures_util::{FutureExt, StreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client, ResourceExt};
use serde::Deserialize as _;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::apply::MANAGER;
use crate::crd::{CoordinationEnsemble, PullPolicy};
use crate::desired_state::{OperatorPod, UpgradePolicy};
use crate::inject::{self, Webhook};
use crate::plan::{self, UpgradeSlot, UpgradeState};
use crate::render::{ENSEMBLE, POOL};
use crate::runtime::cache::Cache;
use crate::runtime::health::Health;
use crate::runtime::kube_clients::{self, KubeClients};
use crate::runtime::lease::{self, Loss, OperatorLease};
use crate::runtime::platform::{PLATFORM_RETRY, detect_platform};
use crate::runtime::reconcile::{self, ReconcileState};
use crate::runtime::{check, crd_update, endpoint_guard};
use crate::validate::Defaults;

/// Reconciles that run in parallel, each of another ensemble.
const CONCURRENCY: u16 = 16;
/// Events of one resource within this time cause one reconcile.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Upper limit of the backoff after errors.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Time for running reconciles to end after SIGTERM. Kubernetes kills the process after 30 s.
const GRACE: Duration = Duration::from_secs(8);
/// Exit status of an operator that lost the lease.
const LEASE_LOST: i32 = 1;

/// The flags of `quorate operator`.
#[derive(Clone, Debug, clap::Args)]
pub struct OperatorArgs {
    /// Server image for ensembles without spec.image, as REPOSITORY:TAG, REPOSITORY@DIGEST or REPOSITORY:TAG@DIGEST.
    /// Default: $QUORATE_IMAGE
    #[arg(long, help_heading = "Ensemble defaults")]
    pub image: Option<String>,
    /// Pull policy of that image: Always, IfNotPresent or Never. Default: $QUORATE_IMAGE_PULL_POLICY, else Kubernetes' default
    #[arg(long, help_heading = "Ensemble defaults")]
    pub image_pull_policy: Option<String>,
    /// Upgrade policy for ensembles without spec.version: Pinned keeps their version, InTurn upgrades them to the
    /// operator's version, one at a time. Default: $QUORATE_UPGRADES, else Pinned
    #[arg(long, help_heading = "Ensemble defaults")]
    pub upgrades: Option<String>,
    /// Namespace of the lease. Default: the namespace of the operator's pod, else default
    #[arg(long, help_heading = "Lease")]
    pub lease_namespace: Option<String>,
    /// Holder name in the lease. Default: $POD_NAME, else the host name
    #[arg(long, help_heading = "Lease")]
    pub identity: Option<String>,
    /// Namespaces whose ensembles are managed, separated by commas. Default: all
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub watch_namespaces: Vec<String>,
    /// Whether to update an older CustomResourceDefinition to the operator's version; false only reports it
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub apply_crd: bool,
    /// Check that the cluster has an active operator and a compatible CustomResourceDefinition, and exit
    #[arg(long)]
    pub check: bool,
    /// Port of /livez, /readyz and /metrics; 0 disables it
    #[arg(long, default_value_t = 8081, help_heading = "Ports")]
    pub health_port: u16,
    /// Port of the webhook that adds sidecars to pods; 0 disables it, and so does --watch-namespaces
    #[arg(long, default_value_t = 9443, help_heading = "Ports")]
    pub webhook_port: u16,
    /// Log level: error, warn, info, debug or trace
    #[arg(long, default_value = "info")]
    pub log_level: tracing::Level,
}

/// State shared by all reconciles.
pub struct ReconcileContext {
    /// Client of the API server, for reads and writes.
    pub client: Client,
    /// Clients of the API server for calls and for watches.
    clients: KubeClients,
    /// The objects of all ensembles, kept up to date by watches.
    pub cache: Cache,
    /// Values for omitted fields of a spec.
    pub defaults: Defaults,
    /// The lease, which the active operator holds.
    pub lease: Arc<OperatorLease>,
    pub recorder: Recorder,
    /// Probes and metrics.
    pub health: Health,
    /// State kept between two reconciles, by the uid of the ensemble.
    memos: Mutex<HashMap<String, ReconcileState>>,
    /// The slot of the one ensemble that may upgrade to the operator's version.
    turn: Mutex<UpgradeSlot>,
}

/// An ensemble, or the error that occurred when it was parsed.
type GuardedEnsemble = DeserializeGuard<CoordinationEnsemble>;

/// The error that ended a reconcile.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReconcileError(String);

/// Reason for the exit of the operator.
#[derive(Debug, PartialEq, Eq)]
enum ExitReason {
    /// SIGTERM or SIGINT.
    Shutdown,
    /// The lease was lost, so that another operator may be active.
    LeaseLost(Loss),
}

/// Runs the operator until SIGTERM, or until the lease is lost.
pub fn run(args: OperatorArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;

    if args.check {
        return runtime.block_on(async {
            let config = crate::runtime::kube_clients::find_config(None).await?;
            let clients =
                KubeClients::new(&config).context("cannot prepare the connection to the API server")?;
            let state = check::run(&clients.calls, &lease_namespace(&args, &config))
                .await
                .map_err(anyhow::Error::msg)?;
            std::io::stdout().write_all(state.as_bytes()).context("cannot write to standard output")
        });
    }

    // At debug level the libraries log every request; only their warnings matter here.
    let targets = Targets::new()
        .with_default(tracing::Level::WARN)
        .with_target("quorate", args.log_level)
        .with_target("quorate_operator", args.log_level);
    let lines = tracing_subscriber::fmt::layer().json().with_filter(targets);
    tracing_subscriber::registry().with(lines).try_init().context("cannot start logging")?;

    match runtime.block_on(run_operator(args))? {
        ExitReason::Shutdown => Ok(()),
        ExitReason::LeaseLost(loss) => {
            tracing::error!(reason = %loss, "lease lost; exiting at once, since another operator may be active");
            // A return would wait for the runtime, whose threads could still execute an action.
            std::process::exit(LEASE_LOST)
        }
    }
}

async fn run_operator(args: OperatorArgs) -> anyhow::Result<ExitReason> {
    let stop = CancellationToken::new();
    let health = Health::new();
    let mut tasks = tokio::task::JoinSet::new();

    // The probes are served first, since the steps below wait for the API server.
    if args.health_port != 0 {
        let listener = listen(args.health_port).await?;
        tasks.spawn(health.clone().serve(listener, stop.clone()));
    }

    let config = crate::runtime::kube_clients::find_config(None).await?;
    let clients = KubeClients::new(&config).context("cannot prepare the connection to the API server")?;
    let clients = KubeClients { namespaces: args.watch_namespaces.clone(), ..clients };
    // The guard runs in every replica: the active one may be lost together with a member's node.
    tasks.spawn(endpoint_guard::run(clients.clone()));

    // The API server sends admission requests to any replica, so the webhook does not wait for the lease either.
    let identity = args.identity.clone().or_else(|| env("POD_NAME")).or_else(|| env("HOSTNAME"));
    let identity = identity.unwrap_or_else(|| format!("operator-{}", std::process::id()));
    let namespace = lease_namespace(&args, &config);
    let reporter = Reporter { controller: MANAGER.to_owned(), instance: Some(identity.clone()) };
    let defaults =
        Defaults { namespace: namespace.clone(), operator_pod: own_pod(&config), ..defaults(&args)? };
    let defaults = tokio::select! {
        defaults = detect_platform(defaults, &clients.calls, &health, PLATFORM_RETRY) => defaults,
        () = terminated() => return Ok(ExitReason::Shutdown),
    };

    if args.webhook_port != 0 && args.watch_namespaces.is_empty() {
        let listener = listen(args.webhook_port).await?;
        tasks
            .spawn(inject::serve(Webhook { clients: clients.clone(), defaults: defaults.clone() }, listener));
    }

    let lease = OperatorLease::new(namespace, identity.clone(), lease::TIMES);
    let context = Arc::new(ReconcileContext::new(clients, defaults, lease, reporter, health));
    let mode = if args.apply_crd { crd_update::CrdMode::Apply } else { crd_update::CrdMode::CheckOnly };
    let caretaker = context.clone();
    // Runs without the lease: readiness depends on the CRD, and a Deployment stops the old pod, which holds the lease, only once
    // the new one is ready.
    tasks.spawn(async move {
        crd_update::maintain_crd(&caretaker.client, &caretaker.health, &caretaker.recorder, mode).await;
    });

    tracing::info!(%identity, "waiting for the lease");
    tokio::select! {
        () = context.lease.acquire(&context.client) => {}
        () = terminated() => return Ok(ExitReason::Shutdown),
    }
    tracing::info!(%identity, "lease acquired");

    let end = run_with_lease(context, config, stop).await;
    tasks.shutdown().await;
    Ok(end)
}

fn own_pod(config: &kube::Config) -> OperatorPod {
    let address = env("POD_IP");
    let has_host_network = address.is_some() && address == env("NODE_IP");
    OperatorPod { namespace: config.default_namespace.clone(), has_host_network }
}

fn lease_namespace(args: &OperatorArgs, config: &kube::Config) -> String {
    args.lease_namespace.clone().unwrap_or_else(|| config.default_namespace.clone())
}

/// Reconciles ensembles for as long as the lease is held, and releases it at the end. Returns the reason for the end.
async fn run_with_lease(
    context: Arc<ReconcileContext>,
    config: kube::Config,
    stop: CancellationToken,
) -> ExitReason {
    let renewals_end = CancellationToken::new().drop_guard();
    let renewals = Arc::clone(&context.lease).spawn_renewals(config, renewals_end.token().clone());
    let mut renewals = std::pin::pin!(renewals);

    context.health.set_active();
    let controller = controller(context.clone(), stop.clone());
    let mut controller = std::pin::pin!(controller.fuse());
    // In a task, so that no fault in it reaches the ensembles or the lease.
    let mut tenants = tokio::task::JoinSet::new();
    tenants.spawn(crate::tenant::run(context.clone(), context.clients.clone()));

    tokio::select! {
        () = &mut controller => {}
        Some(loss) = &mut renewals => return ExitReason::LeaseLost(loss),
        () = terminated() => {}
    };
    stop.cancel();
    tenants.abort_all();

    // Running reconciles may end while the lease is still renewed; no new one starts. Only then may another operator take over.
    tokio::select! {
        () = &mut controller => {}
        Some(loss) = &mut renewals => return ExitReason::LeaseLost(loss),
        () = tokio::time::sleep(GRACE) => {}
    }

    drop(renewals_end);
    renewals.await;
    context.lease.release(&context.client).await;
    ExitReason::Shutdown
}

async fn listen(port: u16) -> anyhow::Result<tokio::net::TcpListener> {
    match tokio::net::TcpListener::bind(("::", port)).await {
        Ok(listener) => Ok(listener),
        // The node has no IPv6.
        Err(_) => tokio::net::TcpListener::bind(("0.0.0.0", port))
            .await
            .with_context(|| format!("cannot listen on port {port}")),
    }
}

/// Watches ensembles, their StatefulSets and pods, and reconciles an ensemble after each change, until `stop` is cancelled.
async fn controller(context: Arc<ReconcileContext>, stop: CancellationToken) {
    let owned = kube_clients::watches().labels(&format!("{ENSEMBLE},{POOL}"));
    let of_all = |client: Client| {
        (
            Api::<GuardedEnsemble>::all(client.clone()),
            Api::<StatefulSet>::all(client.clone()),
            Api::<Pod>::all(client),
        )
    };
    let of_one = |client: Client, namespace: &str| {
        let sets = Api::<StatefulSet>::namespaced(client.clone(), namespace);
        let resources = Api::<GuardedEnsemble>::namespaced(client.clone(), namespace);
        (resources, sets, Api::<Pod>::namespaced(client, namespace))
    };

    let controller = |(_, (resources, sets, pods))| {
        let (passes, stop) = (Controller::new(resources, kube_clients::watches()), stop.clone());
        let passes = passes
            .owns(sets, owned.clone())
            // The owner of a pod is its StatefulSet, so that the label leads to the ensemble.
            .watches(pods, owned.clone(), |pod: Pod| {
                let name = pod.labels().get(ENSEMBLE)?.clone();
                Some(ObjectRef::new(&name).within(&pod.namespace()?))
            })
            .with_config(Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
            .graceful_shutdown_on(async move { stop.cancelled().await });
        (passes.store(), passes.run(reconcile, error_policy, context.clone()).boxed())
    };

    let (stores, passes): (Vec<_>, Vec<_>) =
        context.clients.watched(of_all, of_one).into_iter().map(controller).unzip();
    context.health.set_ensembles(stores);
    select_all(passes)
        .for_each(|pass| async move {
            if let Err(error) = pass {
                tracing::debug!(%error, "controller error");
            }
        })
        .await;
}

/// Reconciles one ensemble, and counts its failures for the backoff. A panic counts as a failure.
async fn reconcile(
    guarded: Arc<GuardedEnsemble>,
    context: Arc<ReconcileContext>,
) -> Result<Action, ReconcileError> {
    let uid = guarded.uid().unwrap_or_default();

    if !context.lease.holds() {
        return Ok(Action::await_change());
    }

    // A resource that cannot be parsed stays so until it is edited, which the watch reports.
    let resource = match &guarded.0 {
        Ok(resource) => resource,
        Err(invalid) => {
            let written =
                super::status_writer::report_unreadable(&context, &invalid.metadata, &invalid.error).await;
            written.map_err(|error| ReconcileError(format!("cannot write the status: {error}")))?;
            return Ok(Action::await_change());
        }
    };

    // There is no finalizer: Kubernetes deletes the objects by their owner references.
    if resource.metadata.deletion_timestamp.is_some() {
        context.memos.lock().expect("no reconcile panics while it holds the lock").remove(&uid);
        return Ok(Action::await_change());
    }

    // A panic must end only this reconcile, and not those of other ensembles. The state from before it is kept.
    let memo = context.memo(&uid);
    let name = format!("{}/{}", resource.namespace().unwrap_or_default(), resource.name_any());
    let running = context.health.begin(name);
    let pass = std::panic::AssertUnwindSafe(reconcile::run(&context, resource, memo)).catch_unwind().await;
    drop(running);
    let (memo, result) = match pass {
        Ok(done) => done,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let text = format!("the reconcile panicked: {}", text.unwrap_or_default());
            reconcile::report_panic(&context, resource, &text).await;
            (context.memo(&uid), Err(ReconcileError(text)))
        }
    };

    let failures = if result.is_ok() { 0 } else { memo.failures.saturating_add(1) };
    context.keep(&uid, ReconcileState { failures, ..memo });
    if let Err(error) = &result {
        context.health.failed();
        tracing::warn!(namespace = %resource.namespace().unwrap_or_default(), name = %resource.name_any(), %error, "reconcile failed");
    }
    result.map(Action::requeue)
}

/// Requeues after 1 s, and after twice as long for each further failure, up to [`BACKOFF_MAX`].
fn error_policy(guarded: Arc<GuardedEnsemble>, _: &ReconcileError, context: Arc<ReconcileContext>) -> Action {
    let failures = context.memo(&guarded.uid().unwrap_or_default()).failures;
    Action::requeue(
        BACKOFF_MAX.min(Duration::from_secs(1) * 2u32.saturating_pow(failures.saturating_sub(1).min(6))),
    )
}

impl ReconcileContext {
    /// Starts the watches. Events name `reporter` as their source.
    pub fn new(
        clients: KubeClients,
        defaults: Defaults,
        lease: OperatorLease,
        reporter: Reporter,
        health: Health,
    ) -> ReconcileContext {
        let recorder = Recorder::new(clients.calls.clone(), reporter);
        let cache = Cache::start(&clients);
        let (client, lease) = (clients.calls.clone(), Arc::new(lease));
        let (memos, turn) = (Mutex::default(), Mutex::default());
        ReconcileContext { client, clients, cache, defaults, lease, recorder, health, memos, turn }
    }

    /// Returns the resource, without the version pinned in its status if it may now upgrade to the operator's version.
    pub fn unpin_if_due(&self, resource: &CoordinationEnsemble) -> CoordinationEnsemble {
        let mut resource = resource.clone();
        if UpgradeState::of(&resource, &self.defaults) != UpgradeState::Pending {
            return resource;
        }

        // The resource itself comes last, so that it replaces its copy from the store, which may be older.
        let standing = |one: &CoordinationEnsemble| {
            (one.uid().unwrap_or_default(), UpgradeState::of(one, &self.defaults))
        };
        let ensembles = self.health.ensembles();
        let all = ensembles.iter().filter_map(|guarded| guarded.0.as_ref().ok()).chain([&resource]);
        let all = all.map(standing).collect();
        let uid = resource.uid().unwrap_or_default();
        if self.turn.lock().expect("no reconcile panics while it holds the lock").try_acquire(&uid, &all) {
            plan::unpin_version(&mut resource);
        }
        resource
    }

    fn memo(&self, uid: &str) -> ReconcileState {
        self.memos
            .lock()
            .expect("no reconcile panics while it holds the lock")
            .get(uid)
            .cloned()
            .unwrap_or_default()
    }

    fn keep(&self, uid: &str, memo: ReconcileState) {
        self.memos.lock().expect("no reconcile panics while it holds the lock").insert(uid.to_owned(), memo);
    }
}

impl ReconcileError {
    /// Creates an error with the text of `error`.
    pub fn new(error: impl std::fmt::Display) -> ReconcileError {
        ReconcileError(error.to_string())
    }
}

fn defaults(args: &OperatorArgs) -> anyhow::Result<Defaults> {
    let own = || format!("quorate:{}", env!("CARGO_PKG_VERSION"));
    let image = args.image.clone().or_else(|| env("QUORATE_IMAGE")).unwrap_or_else(own);
    let defaults = Defaults::of_image(&image).with_context(|| {
        format!("invalid image {image:?}; end it with :TAG, with @sha256: and 64 hex digits, or with both")
    })?;

    let policy = args.image_pull_policy.clone().or_else(|| env("QUORATE_IMAGE_PULL_POLICY"));
    let pull_policy = policy.filter(|policy| !policy.is_empty()).map(|policy| {
        PullPolicy::deserialize(json!(policy))
            .map_err(|_| anyhow::anyhow!("invalid pull policy {policy:?}; use Always, IfNotPresent or Never"))
    });
    let pull_policy = pull_policy.transpose()?;

    let upgrades = match args.upgrades.clone().or_else(|| env("QUORATE_UPGRADES")).as_deref() {
        None | Some("Pinned") => UpgradePolicy::Pinned,
        Some("InTurn") => UpgradePolicy::InTurn,
        Some(other) => anyhow::bail!("invalid value {other:?} of --upgrades; use Pinned or InTurn"),
    };
    Ok(Defaults { pull_policy, upgrades, ..defaults })
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Waits for SIGTERM or SIGINT.
async fn terminated() {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut term), Ok(mut int)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        // Without handlers the signals end the process by themselves.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::mock::{ApiStatus, Fault, Mock};
    use crate::tests::{ensemble, operator, operator_within};
    use crate::wait::{TIMEOUT, until_async};

    #[tokio::test]
    async fn lost_lease_stops_the_operator_mid_reconcile() {
        let mock = Mock::start().await;
        let mut context = operator(&mock).await;
        let quick = lease::Times { renew: Duration::from_millis(50), ..lease::TIMES };
        context.lease =
            Arc::new(OperatorLease::new("quorate-system".to_owned(), "operator-1".to_owned(), quick));
        context.lease.acquire(&context.client).await;
        ensemble(&mock, json!({}));
        mock.plant("*", "/namespaces/shop/", Fault::Hang);
        let thief = async {
            let is_reconciling =
                async || mock.take_requests().iter().any(|seen| seen.path.contains("/shop/"));
            until_async("a reconcile hangs", is_reconciling).await;
            let lease = "/apis/coordination.k8s.io/v1/namespaces/quorate-system/leases/quorate-operator";
            mock.put(lease, json!({"spec": {"holderIdentity": "operator-2"}}));
        };
        let act = run_with_lease(Arc::new(context), mock.config(), CancellationToken::new());
        let (end, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, act), thief);
        assert_eq!(end, Ok(ExitReason::LeaseLost(Loss::Taken("operator-2".to_owned()))));
    }

    #[tokio::test]
    async fn namespaced_operator_needs_no_access_outside_its_namespaces() {
        let mock = Mock::start().await;
        let context = Arc::new(operator_within(&mock, &["shop", "mill"]).await);
        let ensemble = ensemble(&mock, json!({}));
        let other = serde_json::to_value(&ensemble).expect("it serializes to JSON");
        mock.put(&crate::tests::ENSEMBLE.replace("/shop/", "/bank/"), other);
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {}, "status": {"phase": "Pending"},
            "metadata": {"labels": {"quorate.dev/ensemble": "zk", "quorate.dev/pool": "voters"}},
        });
        mock.put("/api/v1/namespaces/shop/persistentvolumeclaims/data-zk-0", claim);

        for kind in ["nodes", "storageclasses"] {
            mock.plant("*", kind, Fault::Refuse(ApiStatus::new(403, "Forbidden", "there is no ClusterRole")));
        }

        let made = until_async("shop is served", async || {
            mock.object("/apis/apps/v1/namespaces/shop/statefulsets/zk").is_some()
        });
        tokio::select! {
            end = run_with_lease(context.clone(), mock.config(), CancellationToken::new()) => panic!("the operator ends: {end:?}"),
            () = made => {}
        }

        assert_eq!(context.health.ensembles().len(), 1, "the metrics have it");
        let served =
            ["/namespaces/shop/", "/namespaces/mill/", "/namespaces/quorate-system/", "/storageclasses"];
        for seen in mock.take_requests() {
            assert!(served.iter().any(|part| seen.path.contains(part)), "{seen:?}");
        }
    }

    #[test]
    fn crd_is_applied_unless_disabled_by_flag() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: OperatorArgs,
        }
        let parse = |line: &[&str]| <Line as clap::Parser>::try_parse_from(line).unwrap().args.apply_crd;
        assert!(parse(&["operator"]));
        assert!(!parse(&["operator", "--apply-crd", "false"]));
        assert!(!parse(&["operator", "--apply-crd=false"]));
    }
}
