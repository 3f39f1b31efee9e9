//! The metrics under ZooKeeper's names, for `mntr` and for Prometheus.
//!
//! Invariants:
//! * a name of Apache ZooKeeper 3.9 has the same meaning here; most names are ZooKeeper's;
//! * every line of `mntr` is `zk_NAME`, a tab and a number, except for the words in the first lines.
//!
//! See also: counting (`stats`), serving it over HTTP (`admin`).

mod always_zero;
pub(crate) mod conditions;
pub mod format;
mod logs;
mod near_limits;
pub mod process;
pub(crate) mod relay;
mod source;
mod tenants;

use super::environment::word_after;
use super::stats::{ServerStats, StatRef};
use super::status_report::StatusReport;
use crate::net::peer_monitor::PeerStatus;
use crate::net::quorum::link_stats::LinkStats;
use crate::net::tls::{PortTls, ServerTls};
use quorate_base::metrics::{Histogram, SizeStats, Summary};
use quorate_core::replica::ServerContext;
use quorate_core::replica::reports::namespace_stats::{NamespaceTallies, SizeTally};
use quorate_core::tree::NamespaceQuotas;
use quorate_core::tree::acl::EnsembleMatch;
use quorate_zab::LearnerProgress;
use quorate_zab::effects::ServerState;

/// A metric, which has one value, or one for each key.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// ZooKeeper's name, without `zk_`.
    name: &'static str,
    kind: MetricKind,
    /// The values, each with its key, for instance a top-level node. A metric without keys has one value.
    values: Vec<(Option<String>, Value)>,
}

/// The type of a metric for Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MetricKind {
    Gauge,
    Counter,
    Summary,
    Histogram,
}

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Whole(i64),
    /// A number with up to four decimals.
    Decimal(f64),
    /// Count, sum, minimum and maximum of measured values.
    Basic(SummaryValues),
    /// The same, and the distribution.
    Advanced(SummaryValues),
    /// Time that requests spend in a stage.
    Stage(StageHistogram),
}

/// Histogram of the time that requests spend in one stage.
#[derive(Clone, Debug, PartialEq)]
struct StageHistogram {
    stage: &'static str,
    /// Upper bounds in microseconds, each with the number of requests up to it. `None` is infinity.
    cumulated: Vec<(Option<u64>, u64)>,
    /// The sum in microseconds.
    micros: u64,
}

impl Metric {
    fn new(name: &'static str, kind: MetricKind, value: Value) -> Metric {
        Metric { name, kind, values: vec![(None, value)] }
    }

    /// Creates a metric with one value for each key.
    fn of_keys(
        name: &'static str,
        kind: MetricKind,
        values: impl Iterator<Item = (String, Value)>,
    ) -> Metric {
        Metric { name, kind, values: values.map(|(key, value)| (Some(key), value)).collect() }
    }

    /// Creates a whole number that rises and falls.
    fn gauge(name: &'static str, value: u64) -> Metric {
        Metric::new(name, MetricKind::Gauge, Value::Whole(signed(value)))
    }

    /// Creates a number that only grows.
    fn counter(name: &'static str, count: u64) -> Metric {
        Metric::new(name, MetricKind::Counter, Value::Whole(signed(count)))
    }

    fn basic(name: &'static str, summary: &Summary) -> Metric {
        Metric::new(name, MetricKind::Summary, Value::Basic(measured(summary)))
    }

    fn advanced(name: &'static str, summary: &Summary) -> Metric {
        Metric::new(name, MetricKind::Summary, Value::Advanced(measured(summary)))
    }
}

/// A summary at one point in time.
#[derive(Clone, Debug, PartialEq)]
struct SummaryValues {
    count: u64,
    sum: u64,
    min: u64,
    max: u64,
    average: f64,
    /// The quantiles 0.5, 0.9, 0.95, 0.99 and 0.999.
    quantiles: [u64; 5],
}

/// Per mille of `SummaryValues::quantiles`.
const QUANTILES: [u64; 5] = [500, 900, 950, 990, 999];

/// The number of open file descriptors of this process, and its limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Descriptors {
    pub open: u64,
    pub max: u64,
}

impl Descriptors {
    /// Reads the values from `/proc`. Missing ones are 0.
    pub fn read() -> Descriptors {
        let open = std::fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64);
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let max = word_after(&limits, "Max open files").and_then(|max| max.parse().ok()).unwrap_or(0);
        Descriptors { open, max }
    }
}

/// The inputs of the client port's metrics.
#[derive(Clone, Copy)]
pub struct ClientPortMetrics<'a> {
    pub stats: &'a ServerStats,
    /// The tree, the watches and the meters of the replica.
    pub service: &'a ServerContext,
    pub connections: usize,
    /// Connections from other machines without a client certificate.
    pub remote: usize,
    /// Connections from this machine without a client certificate.
    pub local: usize,
    /// The probability that a connect request is refused, from 0 to 1.
    pub drop_probability: f64,
    pub tls: &'a ServerTls,
}

/// Returns every metric of a server.
pub fn of_server(report: &StatusReport, clients: &ClientPortMetrics<'_>) -> Vec<Metric> {
    let ClientPortMetrics { stats, service, connections, remote, local, drop_probability, tls } = *clients;
    let mut metrics = gauges(report, stats, connections);
    metrics.extend(of_leader(report, stats).into_iter().chain(of_namespaces(report, service)));
    metrics.push(of_tallies("read_per_namespace", &service.meters.reads()));
    metrics.extend(tenants::metrics(service));
    let is_serving = report.status().is_serving();
    metrics.extend(service.is_guest.then(|| Metric::gauge(relay::CONNECTED, is_serving.into())));
    metrics.extend(service.meters.ops.values().map(|(name, count)| Metric::counter(name, count)));

    // A proposal that is no longer outstanding counts as committed.
    let commits = stats.proposals.count().saturating_sub(report.replica.zab.outstanding as u64);
    metrics.push(Metric::counter("commit_count", commits));
    metrics.push(Metric::counter("digest_mismatches_count", report.replica.digest_mismatch_count));

    metrics.extend(stats.named().into_iter().map(|(name, stat)| match stat {
        StatRef::Counter(counter) => Metric::counter(name, counter.count()),
        StatRef::Basic(summary) => Metric::basic(name, summary),
        StatRef::Advanced(summary) => Metric::advanced(name, summary),
    }));

    let (meters, fired) = (&service.meters, service.watches.meters());
    let ensemble_auth = |outcome: EnsembleMatch| meters.ensembles_meant[outcome as usize].count();
    let stages = [
        ("queue", &stats.stage_queue),
        ("log", &stats.stage_log),
        ("apply", &stats.stage_apply),
        ("reply", &stats.stage_reply),
    ];
    metrics.extend([
        Metric::gauge("auth_failed_count", meters.auth_failures.count()),
        Metric::gauge("non_mtls_remote_conn_count", remote as u64),
        Metric::gauge("non_mtls_local_conn_count", local as u64),
        Metric::gauge("outstanding_tls_handshake", tls.clients.handshake_count() as u64),
        of_ports("quorate_certificate_days_left", tls, PortTls::days_left),
        of_ports("quorate_certificate_refused", tls, is_refused),
        Metric::new("connection_drop_probability", MetricKind::Gauge, Value::Decimal(drop_probability)),
        Metric::counter("ensemble_auth_skip", ensemble_auth(EnsembleMatch::Unnamed)),
        Metric::counter("ensemble_auth_success", ensemble_auth(EnsembleMatch::Match)),
        Metric::counter("ensemble_auth_fail", ensemble_auth(EnsembleMatch::Mismatch)),
        Metric::counter("request_commit_queued", meters.applied.count()),
        Metric::counter("quorate_connections_closed_by_lease", meters.closed_by_lease.count()),
        Metric::gauge("quorate_longest_step_microseconds", stats.longest_step.value()),
        Metric::gauge("quorate_unsent_bytes", service.unsent.total() as u64),
        Metric::counter("stale_sessions_expired", meters.sessions_expired.count()),
        Metric::counter("ttl_node_created_count", meters.ttl_nodes_created.count()),
        Metric::counter("ttl_node_deleted_count", meters.ttl_nodes_deleted.count()),
        Metric::counter("watch_bytes", fired.bytes.count()),
        Metric::basic("node_created_watch_count", &fired.created),
        Metric::basic("node_deleted_watch_count", &fired.deleted),
        Metric::basic("node_changed_watch_count", &fired.changed),
        Metric::basic("node_children_watch_count", &fired.children),
        Metric::advanced("propagation_latency", &meters.propagation),
        Metric {
            name: "quorate_stage_seconds",
            kind: MetricKind::Histogram,
            values: stages.map(|stage| (None, of_stage(stage))).to_vec(),
        },
        of_links("learner_handler_qp_size", report, |traffic| Value::Basic(measured(&traffic.queue_sizes))),
        of_links("learner_handler_qp_time_ms", report, |traffic| {
            Value::Advanced(measured(&traffic.queue_times))
        }),
    ]);

    // Agents and dashboards expect every name of ZooKeeper, even those that measure nothing here.
    let nothing = Summary::default();
    metrics.extend(always_zero::COUNTERS.iter().map(|name| Metric::counter(name, 0)));
    metrics.extend(always_zero::BASIC.iter().map(|name| Metric::basic(name, &nothing)));
    metrics.extend(always_zero::ADVANCED.iter().map(|name| Metric::advanced(name, &nothing)));
    let empty_set = |name| Metric { name, kind: MetricKind::Summary, values: Vec::new() };
    metrics.extend(always_zero::SETS.iter().map(|name| empty_set(name)));

    metrics
}

/// Returns one gauge for each port with a certificate.
fn of_ports(name: &'static str, tls: &ServerTls, gauge: fn(&PortTls) -> Option<i64>) -> Metric {
    let ports = tls.each().into_iter();
    let values = ports.filter_map(|(port, tls)| Some((port.to_owned(), Value::Whole(gauge(tls)?))));
    Metric::of_keys(name, MetricKind::Gauge, values)
}

/// Returns 1 if the certificate's files have changed and cannot be loaded, or else 0.
fn is_refused(tls: &PortTls) -> Option<i64> {
    tls.security().tls.map(|stores| stores.problem().is_some().into())
}

/// Returns one summary for each learner's link, by the learner's id.
fn of_links(name: &'static str, report: &StatusReport, of: fn(&LinkStats) -> Value) -> Metric {
    let values = report.learners().map(|(learner, traffic)| (learner.id.to_string(), of(traffic)));
    Metric::of_keys(name, MetricKind::Summary, values)
}

fn of_stage((stage, histogram): (&'static str, &Histogram)) -> Value {
    let (cumulated, micros) = (histogram.cumulative_buckets(), histogram.sum());
    Value::Stage(StageHistogram { stage, cumulated, micros })
}

/// Returns the last, the smallest and the largest of some sizes, as three metrics.
fn of_sizes(names: [&'static str; 3], sizes: &SizeStats) -> impl Iterator<Item = Metric> {
    let gauge = |(name, size)| Metric::new(name, MetricKind::Gauge, Value::Whole(size));
    names.into_iter().zip(sizes.all()).map(gauge)
}

fn gauges(report: &StatusReport, stats: &ServerStats, connections: usize) -> Vec<Metric> {
    let descriptors = Descriptors::read();
    let mut metrics = vec![
        Metric::new("avg_latency", MetricKind::Gauge, Value::Decimal(stats.latency.average())),
        Metric::gauge("min_latency", stats.latency.min()),
        Metric::gauge("max_latency", stats.latency.max()),
        Metric::gauge("packets_received", stats.packets_received.count()),
        Metric::gauge("packets_sent", stats.packets_sent.count()),
        Metric::gauge("num_alive_connections", connections as u64),
        Metric::gauge("outstanding_requests", report.replica.request_count as u64),
        Metric::gauge("quorate_clients_paused", u64::from(report.replica.is_paused)),
        Metric::gauge("uptime", if report.status().is_serving() { report.status_age.0 } else { 0 }),
        Metric::gauge("znode_count", report.node_count()),
        Metric::gauge("watch_count", report.replica.watch_count as u64),
        Metric::gauge("ephemerals_count", report.replica.ephemeral_count as u64),
        Metric::gauge("approximate_data_size", report.replica.size_bytes + 1), // ZooKeeper counts the root's path, too
        Metric::gauge("global_sessions", report.replica.session_count as u64),
        Metric::gauge("local_sessions", report.replica.local_session_count as u64),
        Metric::gauge("disk_free_bytes", stats.disk_free.value()),
        Metric::gauge("disk_reserve_bytes", stats.disk_reserve.value()),
        Metric::gauge("disk_set_aside_copies", stats.set_aside_copies.value()),
        Metric::gauge("disk_set_aside_bytes", stats.set_aside_bytes.value()),
        Metric::gauge("disk_incomplete", u64::from(!report.replica.zab.has_vote)),
        Metric::gauge("disk_room", report.replica.disk_space as u64), // 0: enough, 1: below the reserve, 2: below a quarter of it
        Metric::gauge("memory_tree_bytes", report.replica.memory.tree_bytes),
        Metric::gauge("memory_tree_limit_bytes", report.replica.memory.tree_limit_bytes.unwrap_or(0)),
        Metric::gauge("memory_growth_refused", u64::from(report.replica.memory.is_growth_refused)),
        Metric::gauge("open_file_descriptor_count", descriptors.open),
        Metric::gauge("max_file_descriptor_count", descriptors.max),
    ];

    let names = ["last_client_response_size", "min_client_response_size", "max_client_response_size"];
    metrics.extend(of_sizes(names, &stats.response_sizes));
    if stats.backup_due.value() > 0 {
        metrics
            .push(Metric::gauge("quorate_backup_last_success_timestamp_seconds", stats.backup_saved.value()));
        metrics.push(Metric::gauge("quorate_backup_due_timestamp_seconds", stats.backup_due.value()));
    }
    metrics.extend(logs::metrics());
    metrics.extend(source::metrics(report));
    metrics.extend(near_limits::metrics(&report.near_limits));
    metrics
}

/// Returns the metrics of a member, and those of a leader or observer master.
fn of_leader(report: &StatusReport, stats: &ServerStats) -> Vec<Metric> {
    if report.status() == ServerState::Standalone {
        return Vec::new();
    }

    let unreachable = |peer: &PeerStatus| {
        // 0 means reachable, so a shorter outage counts as 1 s.
        let seconds = peer.outage.as_ref().map_or(0, |outage| (outage.span.0 / 1000).max(1));
        (peer.id.to_string(), Value::Whole(signed(seconds)))
    };
    let outages = report.peers.iter().map(unreachable);
    let mut metrics = vec![
        Metric::gauge("quorum_size", report.replica.ensemble.voters().count() as u64),
        Metric::of_keys("quorate_peer_unreachable_seconds", MetricKind::Gauge, outages),
    ];

    let learners = &report.replica.zab.peers;
    let count = |is_counted: fn(&LearnerProgress) -> bool| {
        learners.iter().filter(|learner| is_counted(learner)).count() as u64
    };
    let observers = Metric::gauge("synced_observers", count(|learner| !learner.votes && learner.synced));

    // Besides the leader, only an observer master has learners.
    let ServerState::Leading(_) = report.status() else {
        metrics.extend(report.is_observer_master().then_some(observers));
        return metrics;
    };

    metrics.extend([
        Metric::gauge("learners", learners.len() as u64),
        Metric::gauge("followers", count(|learner| learner.votes)), // an older name, still read by agents
        Metric::gauge("synced_followers", count(|learner| learner.votes && learner.synced)),
        Metric::gauge("synced_non_voting_followers", 0),
        observers,
        Metric::gauge("pending_syncs", report.replica.zab.pending_syncs as u64),
        Metric::gauge("leader_uptime", report.status_age.0),
    ]);
    let names = ["last_proposal_size", "min_proposal_size", "max_proposal_size"];
    metrics.extend(of_sizes(names, &stats.proposal_sizes));
    metrics
}

/// Returns the metrics by top-level node. Empty sets are left out, as in ZooKeeper.
fn of_namespaces(report: &StatusReport, service: &ServerContext) -> Vec<Metric> {
    let quotas = service.tree.read(|tree| tree.quotas());
    let quota = |name, of: fn(&NamespaceQuotas) -> Option<i64>| {
        let values = quotas
            .iter()
            .filter_map(|(namespace, quotas)| Some((namespace.clone(), Value::Whole(of(quotas)?))));
        Metric::of_keys(name, MetricKind::Gauge, values)
    };

    let refused = report.replica.written.quota_refusals().iter();
    let refused = refused.map(|(namespace, count)| (namespace.clone(), Value::Whole(signed(*count))));

    vec![
        quota("quota_bytes_limit_per_namespace", |quotas| Some(quotas.limits?.bytes)),
        quota("quota_bytes_usage_per_namespace", |quotas| Some(quotas.used?.bytes)),
        quota("quota_count_limit_per_namespace", |quotas| Some(quotas.limits?.count)),
        quota("quota_count_usage_per_namespace", |quotas| Some(quotas.used?.count)),
        Metric::of_keys("quota_exceeded_error_per_namespace", MetricKind::Counter, refused),
        of_tallies("write_per_namespace", &report.replica.written.writes),
    ]
}

fn of_tallies(name: &'static str, tallies: &NamespaceTallies) -> Metric {
    let values = tallies.iter().map(|(namespace, SizeTally { count, sum, min, max })| {
        let average = sum as f64 / count as f64; // `count` is at least 1
        (
            namespace.to_owned(),
            Value::Basic(SummaryValues { count, sum, min, max, average, quantiles: [0; 5] }),
        )
    });
    Metric::of_keys(name, MetricKind::Summary, values)
}

fn measured(summary: &Summary) -> SummaryValues {
    SummaryValues {
        count: summary.count(),
        sum: summary.sum(),
        min: summary.min(),
        max: summary.max(),
        average: summary.average(),
        quantiles: QUANTILES.map(|per_mille| summary.quantile(per_mille)),
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
