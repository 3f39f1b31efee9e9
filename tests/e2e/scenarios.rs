//! The type of a scenario, and the timeouts and specs that scenarios share. `catalog` lists the scenarios.

pub mod access;
pub mod apache;
pub mod application;
pub mod backups;
pub mod cert_manager;
pub mod chaos;
pub mod charts;
pub mod contexts;
pub mod crashes;
pub mod curator;
pub mod disasters;
pub mod drift;
pub mod edits;
pub mod faults;
pub mod figures;
pub mod hardening;
pub mod helm;
pub mod images;
pub mod injection;
pub mod issuers;
pub mod losses;
pub mod manifests;
pub mod monitoring;
pub mod network_policy;
pub mod operator_faults;
pub mod outages;
pub mod plugin;
pub mod production_guides;
pub mod quick_start;
pub mod recovery;
pub mod refusals;
pub mod restores;
pub mod rollouts;
pub mod rules;
pub mod secure_example;
pub mod sidecars;
pub mod sizes;
pub mod slow_api;
pub mod standbys;
pub mod tenant_curator;
pub mod tenant_moves;
pub mod tenant_passwords;
pub mod tenants;
pub mod tls;
pub mod velero;
pub mod versions;
pub mod volume_restores;
pub mod volumes;
pub mod webhooks;
pub mod zones;
pub mod zookeeper_chart;
pub mod zookeeper_failures;

use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use crate::support::cluster;
use crate::support::report::Report;

/// `--sample` chooses one in this many scenarios.
pub const SAMPLE_PARTS: u32 = 5;
/// The seed of `--sample`, if that has chosen the scenarios.
pub static SAMPLE_SEED: OnceLock<u32> = OnceLock::new();

/// Timeout for a new ensemble to become Ready: three times the limit that `figures` checks.
pub const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for the status to report what needs no restart.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a single change, such as a scaling step or the restart of a member.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for a rollout to all members.
pub const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(400);
/// The storage of most ensembles. The size has no effect, because the cluster's volumes are directories.
pub const DEFAULT_STORAGE: &str = "storage: {data: {size: 1Gi}}";
/// The same with a separate volume for the log.
pub const STORAGE_WITH_LOG: &str = "storage: {data: {size: 1Gi}, dataLog: {size: 1Gi}}";
/// Makes rollouts short, for scenarios with many of them.
pub const FAST_ROLLOUT: &str = "rollout: {settleSeconds: 1}";

/// Which scenarios may run at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Concurrency {
    /// Runs beside any number of others, because it mostly waits.
    Unlimited,
    /// Runs beside a limited number of others, because it loads the machine. It changes only its own namespaces.
    Limited,
    /// Runs alone, because it needs the whole machine, or disturbs the operator, nodes, the API server or DNS.
    Exclusive,
}

/// The variants of a scenario that run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// One typical variant, for the fixed set.
    Short,
    /// All variants, with every size.
    Full,
}

/// Something besides the cluster that a scenario needs. `tests/e2e/run` installs it, and knows it by the variant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// The image `zookeeper:e2e`.
    ApacheImage,
    /// The image `cert-manager:e2e`, and cert-manager's CRDs.
    CertManager,
    /// The image `curator:e2e`, an application that holds a latch.
    CuratorImage,
    /// The program that enforces NetworkPolicies, for `kube enforce`.
    Enforcer,
    /// The program `helm3` on this machine.
    Helm3,
    /// kazoo and Apache ZooKeeper on this machine.
    Kazoo,
    /// Java's `keytool` on this machine.
    Keytool,
    /// The image `quorate:0.6.0`, with the real program of that release.
    LastRelease,
    /// The program `prometheus` on this machine.
    Prometheus,
    /// The image `seaweedfs:e2e`, an S3 store.
    SeaweedFs,
    /// The program `tcpdump` on this machine.
    Tcpdump,
}

type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send + 'a>>;

pub struct Scenario {
    pub name: &'static str,
    /// A sentence that says what the scenario shows.
    pub description: &'static str,
    pub concurrency: Concurrency,
    pub requirements: &'static [Requirement],
    /// Runs the scenario in an empty namespace.
    pub body: for<'a> fn(&'a str, Coverage, &'a Report) -> ScenarioFuture<'a>,
}

impl Scenario {
    /// Runs the scenario in a new namespace, which is deleted if the scenario passes and kept for debugging if it fails.
    pub async fn run(&self, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
        cluster::create_namespace(self.name).await?;
        (self.body)(self.name, coverage, report).await?;
        cluster::delete_namespace(self.name, CHANGE_TIMEOUT).await.map(drop)
    }
}

/// Returns the address of the client Service of the ensemble `main`.
pub async fn address(namespace: &str) -> anyhow::Result<String> {
    cluster::client_address(namespace, "main-client").await
}
