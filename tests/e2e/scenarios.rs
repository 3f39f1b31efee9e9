//! The list of all scenarios. `E-NN` is the permanent number of a scenario; the others are named by their subject.
//!
//! In: a cluster with the operator. Out: lines of the report, and an error if a scenario fails.
//!
//! Invariants:
//! * each scenario uses its own namespaces, and deletes them when it passes.
//!
//! See also: the scenarios' code (`sizes`, `rollouts`, `losses`, `faults`, `crashes`, `rules`, `edits`, `operator_faults`).

use std::time::Duration;

use anyhow::Context as _;

use crate::cluster::{self, json};
use crate::losses::OperatorNode;
use crate::report::Report;
use crate::schedule::Schedule;
use crate::{
    Coverage, access, apache, application, cert_manager, charts, crashes, drift, edits, faults, losses,
    monitoring, operator_faults, outages, plugin, restores, rollouts, rules, sidecars, sizes, standbys, tls,
    volumes, zookeeper_chart,
};

/// Timeout for a new ensemble to become Ready: three times the limit that `figures` checks.
pub const READY: Duration = Duration::from_secs(90);
/// Timeout for a single change, such as a scaling step or the restart of a member.
pub const SOON: Duration = Duration::from_secs(180);
/// Timeout for a rollout to all members.
pub const ROLLOUT: Duration = Duration::from_secs(400);
/// The storage of most ensembles. The size has no effect, because the cluster's volumes are directories.
pub const SMALL: &str = "storage: {data: {size: 1Gi}}";
/// The same with a separate volume for the log.
pub const WITH_LOG: &str = "storage: {data: {size: 1Gi}, dataLog: {size: 1Gi}}";

/// Which scenarios may run at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Concurrency {
    /// Runs beside any number of others, because it mostly waits.
    Unlimited,
    /// Runs beside a limited number of others, because it loads the machine. It changes only its own namespaces.
    Limited,
    /// Runs alone, because it disturbs the operator, nodes, the API server or DNS.
    Exclusive,
}

pub struct Scenario {
    pub name: &'static str,
    /// What the scenario shows, for the table in docs/contributing.md.
    pub description: &'static str,
    pub schedule: Schedule,
    pub concurrency: Concurrency,
}

const fn every_commit(name: &'static str, concurrency: Concurrency, description: &'static str) -> Scenario {
    Scenario { name, description, schedule: Schedule::EveryCommit, concurrency }
}

const fn rotating(name: &'static str, concurrency: Concurrency, description: &'static str) -> Scenario {
    Scenario { name, description, schedule: Schedule::Rotating, concurrency }
}

/// All scenarios, in the order in which they start. Those that run alone are last, so that the others run in parallel before.
pub const ALL: &[Scenario] = &[
    every_commit(
        "E-01",
        Concurrency::Unlimited,
        "1, 3 and 5 members, and 3 with `dataLog`, become Ready; then nothing is written for ten minutes, although the manifest is applied again",
    ),
    every_commit(
        "E-02",
        Concurrency::Limited,
        "scaling from 3 to 5 members, also with `dataLog`; no committed configuration has 4 voters",
    ),
    rotating("E-04", Concurrency::Limited, "scaling from 5 to 3 members, the leader among those removed"),
    rotating("E-05", Concurrency::Limited, "scaling from 3 to 1 and back to 3 members, with the same PVCs"),
    rotating(
        "E-06",
        Concurrency::Limited,
        "an ensemble recreated under its name has its data, if its identity Secret exists",
    ),
    rotating(
        "E-07",
        Concurrency::Limited,
        "members are OOM-killed until the quorum is lost; correcting `resources` is enough",
    ),
    every_commit(
        "E-10",
        Concurrency::Limited,
        "rolling upgrade with the leader at each ordinal, also with `dataLog`; the leader is upgraded last",
    ),
    rotating(
        "E-11",
        Concurrency::Limited,
        "the rollout of an image that does not start stops after one pod; it is reverted, and a working image is rolled out",
    ),
    rotating(
        "E-12",
        Concurrency::Limited,
        "settings that servers can change at runtime reach them without a restart",
    ),
    every_commit(
        "E-13",
        Concurrency::Limited,
        "a member whose volume was wiped rejoins; after two are wiped, the third leads with its data, and the operator deletes no PVC",
    ),
    rotating("E-16", Concurrency::Limited, "every pod gets a new IP address; its peers reach it within 5 s"),
    rotating(
        "E-17",
        Concurrency::Limited,
        "volumes are expanded while clients write; a StorageClass that does not allow it is reported",
    ),
    rotating(
        "storage-class",
        Concurrency::Limited,
        "members migrate to volumes of another StorageClass, one at a time, while clients write",
    ),
    rotating(
        "log-volume",
        Concurrency::Limited,
        "members with data get a separate log volume, one at a time, while clients write and another pod is deleted",
    ),
    rotating(
        "E-18",
        Concurrency::Limited,
        "an ensemble with full volumes serves reads, and also writes once the volumes are expanded",
    ),
    rotating(
        "E-24",
        Concurrency::Limited,
        "TLS is enabled on every port and disabled again, while clients write",
    ),
    rotating(
        "E-25",
        Concurrency::Limited,
        "certificates are renewed every half minute; a CA rotation waits for a frozen member",
    ),
    rotating(
        "cert-manager",
        Concurrency::Limited,
        "cert-manager issues the certificate, renews it every half minute, and issues another after its Secret is deleted",
    ),
    rotating(
        "E-28",
        Concurrency::Limited,
        "every member has an external address, which is removed with its pod",
    ),
    rotating(
        "E-29",
        Concurrency::Limited,
        "a namespace that enforces the `restricted` Pod Security Standard, and an image with an arbitrary user id",
    ),
    rotating(
        "E-35",
        Concurrency::Limited,
        "the API server rejects an invalid object for each validation rule, with the rule's message",
    ),
    rotating(
        "E-34",
        Concurrency::Limited,
        "`kubectl diff` shows no difference, and the operator leaves other managers' fields alone",
    ),
    rotating(
        "E-36",
        Concurrency::Limited,
        "sidecars serve a Job and a Deployment on loopback and end with their pods; the membership does not change",
    ),
    rotating(
        "sidecar-faults",
        Concurrency::Limited,
        "a killed sidecar restarts without its application; pods that start while the ensemble is hibernated are served later",
    ),
    rotating(
        "sidecars-many",
        Concurrency::Limited,
        "fifty pods with sidecars start at once and end; reads on loopback, compared with the same reads through the Service",
    ),
    rotating(
        "members-inside",
        Concurrency::Limited,
        "an application's StatefulSet with a member in each pod: it starts, is rolled out again, and loses no data",
    ),
    rotating(
        "members-managed",
        Concurrency::Limited,
        "the same with the operator: a rollout, 5, 3, 0 and again 3 members, a deleted pod, a wiped volume, a broken release",
    ),
    rotating("E-37", Concurrency::Limited, "sixty random edits, then a valid spec, which is reached"),
    rotating(
        "E-40",
        Concurrency::Limited,
        "hibernation with 3 members, resumed with 3 and with 5, also with `whenScaled: Delete`; no PVC is lost",
    ),
    rotating(
        "observers",
        Concurrency::Limited,
        "a pool of observers is created, scaled, upgraded before the voters, loses a pod, and is removed",
    ),
    rotating(
        "supervised",
        Concurrency::Limited,
        "a supervised rollout waits for approval before it replaces the leader and before it completes",
    ),
    rotating(
        "paused",
        Concurrency::Limited,
        "a paused rollout replaces no pod; a paused resource is not changed at all",
    ),
    rotating("leader-killed", Concurrency::Limited, "the leader's process gets SIGKILL"),
    rotating(
        "foreign-objects",
        Concurrency::Limited,
        "the ensemble's names are taken: foreign objects stay unchanged, and the status names them",
    ),
    rotating(
        "identity-deleted",
        Concurrency::Limited,
        "the identity Secret is deleted, and recreated with the ensemble id from the volumes",
    ),
    rotating(
        "copy",
        Concurrency::Limited,
        "restored volumes in another namespace: no member starts before the copy is confirmed and has its own identity",
    ),
    rotating(
        "corrected-spread",
        Concurrency::Limited,
        "unschedulable members start once the spec is corrected",
    ),
    rotating(
        "corrected-retention",
        Concurrency::Limited,
        "`whenDeleted` is changed to `Retain` while the ensemble is hibernated: the PVC is kept",
    ),
    rotating(
        "drained-pair",
        Concurrency::Limited,
        "an ensemble of two voters does not block the drain of a node",
    ),
    rotating(
        "users",
        Concurrency::Limited,
        "clients need a user name and a password; a new user works without a restart",
    ),
    rotating(
        "E-19",
        Concurrency::Limited,
        "an ensemble is deleted with its data; another one begins with its backup, and accepts the old clients",
    ),
    rotating(
        "no-secret",
        Concurrency::Limited,
        "volumes are restored in another namespace without Secrets and status; one command of the status makes them serve",
    ),
    rotating(
        "apache-volume",
        Concurrency::Limited,
        "the volume of Apache ZooKeeper in a chart is restored into an ensemble, and stays as it is",
    ),
    rotating(
        "bad-backups",
        Concurrency::Limited,
        "a backup on a volume is restored; a condition names one that is cut, of another product or too large, and a path with two servers",
    ),
    rotating(
        "backups",
        Concurrency::Limited,
        "backups to S3 and to a volume, by a schedule and by hand; one that fails is reported",
    ),
    rotating("plugin", Concurrency::Limited, "every command of `kubectl quorate`"),
    rotating(
        "pod-parts",
        Concurrency::Limited,
        "environment variables, volumes and containers that the spec adds to the pods",
    ),
    rotating(
        "quota",
        Concurrency::Limited,
        "the status shows the API server's error about a quota; a larger quota is enough",
    ),
    rotating(
        "zookeeper-chart",
        Concurrency::Limited,
        "the chart without an operator, in an umbrella chart and with TLS: 1, 3, 5, 3, 1 and 3 members",
    ),
    rotating(
        "zookeeper-chart-takeover",
        Concurrency::Limited,
        "`helm upgrade` replaces Apache ZooKeeper in a release of Bitnami's layout, and `helm rollback` brings it back; then 5 and 3 members",
    ),
    rotating(
        "E-32",
        Concurrency::Limited,
        "kazoo clients with locks and watches move from Apache ZooKeeper in a chart: by a promotion, and by an exchange of members",
    ),
    rotating(
        "E-32-outside",
        Concurrency::Limited,
        "the same from servers outside of the cluster, and back to them",
    ),
    rotating(
        "E-32-forced",
        Concurrency::Limited,
        "the followed ensemble, in another namespace, stops without warning; its standbys serve after `--force`",
    ),
    rotating(
        "E-00",
        Concurrency::Exclusive,
        "the chart is uninstalled and ensembles keep running; an operator for one namespace and the plain manifests take over",
    ),
    rotating("E-09", Concurrency::Exclusive, "the active operator is frozen, and the standby takes over"),
    rotating(
        "E-21",
        Concurrency::Exclusive,
        "a leader without a connection to both followers steps down; there are never two leaders",
    ),
    rotating("E-22", Concurrency::Exclusive, "every node is drained, one after the other"),
    rotating(
        "E-23",
        Concurrency::Exclusive,
        "a node is lost for good: the status has the command that moves its member to another node",
    ),
    rotating("E-31", Concurrency::Exclusive, "the API server is down for a minute during a rollout"),
    rotating(
        "E-33",
        Concurrency::Exclusive,
        "the manual's first steps work; Prometheus has data for every panel of the dashboard, and alerts only when the quorum is lost",
    ),
    rotating(
        "cut-off",
        Concurrency::Exclusive,
        "an operator that cannot reach the members reports it, and restarts none of them",
    ),
    rotating("frozen-api", Concurrency::Exclusive, "the API server hangs for longer than the lease lasts"),
    rotating(
        "old-definition",
        Concurrency::Exclusive,
        "the operator works with an old CRD that lacks a field of the status, and updates it",
    ),
    rotating("operator-upgrade", Concurrency::Exclusive, "an upgrade of the operator restarts no member"),
    rotating(
        "sidecars-off",
        Concurrency::Exclusive,
        "a node loses power, with the leader in a pod of an application, and with sidecars of other applications",
    ),
    rotating(
        "E-20",
        Concurrency::Exclusive,
        "two of three nodes are lost with their disks; the ensemble is recovered from the third, and a disk that returns is set aside",
    ),
    rotating("leader-off", Concurrency::Exclusive, "the leader's node loses power"),
    rotating(
        "sessions-kept",
        Concurrency::Exclusive,
        "the same, with sessions of 10 s that a single unreachable address would expire",
    ),
    rotating(
        "sessions-kept-alone",
        Concurrency::Exclusive,
        "the same, with the active operator on that node, too",
    ),
    rotating("sessions-apache", Concurrency::Exclusive, "the same with Apache ZooKeeper, for comparison"),
    rotating("E-15", Concurrency::Exclusive, "all servers are killed at once while DNS is down"),
    rotating(
        "E-26",
        Concurrency::Exclusive,
        "an ensemble and a namespace are deleted while no operator runs; PVCs are kept or deleted as specified",
    ),
    rotating(
        "E-08",
        Concurrency::Exclusive,
        "the operator is killed after its n-th write, for each n of a scale-up and of an upgrade",
    ),
];

/// Runs the scenario `name` in a new namespace, which is deleted if the scenario passes and kept for debugging if not.
pub async fn run(name: &str, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
    let namespace = &name.to_lowercase()[..];
    cluster::create_namespace(namespace).await?;
    run_in(namespace, name, coverage, report).await?;
    cluster::delete_namespace(namespace, SOON).await.map(drop)
}

async fn run_in(namespace: &str, name: &str, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
    match name {
        "E-00" => charts::install(namespace, report).await,
        "E-01" => sizes::create(namespace, coverage, report).await,
        "E-02" => sizes::grow(namespace, coverage, report).await,
        "E-04" => sizes::shrink_with_leader(namespace, report).await,
        "E-05" => sizes::shrink_and_grow(namespace, report).await,
        "E-06" => volumes::recreated(namespace).await,
        "E-07" => faults::memory(namespace, report).await,
        "E-08" => crashes::at_every_write(namespace, coverage, report).await,
        "E-09" => outages::frozen_operator(namespace, report).await,
        "E-10" => rollouts::upgrade(namespace, coverage, report).await,
        "E-11" => rollouts::broken_image(namespace, report).await,
        "E-12" => drift::live_settings(namespace, report).await,
        "E-13" => losses::wiped_disks(namespace, report).await,
        "E-15" => losses::all_at_once(namespace, report).await,
        "E-16" => outages::new_addresses(namespace, report).await,
        "E-17" => volumes::expanded(namespace, report).await,
        "storage-class" => volumes::migrated(namespace, report).await,
        "log-volume" => volumes::separate_log(namespace, report).await,
        "E-18" => volumes::full(namespace, report).await,
        "E-21" => outages::isolated_leader(namespace, report).await,
        "E-22" => outages::drained(namespace, report).await,
        "E-23" => outages::node_lost(namespace, report).await,
        "E-24" => tls::enabled_and_disabled(namespace, report).await,
        "E-25" => tls::renewals(namespace, report).await,
        "cert-manager" => cert_manager::renewals(namespace, report).await,
        "E-26" => faults::deletion(namespace).await,
        "E-28" => access::outside(namespace).await,
        "E-29" => faults::restricted(namespace, report).await,
        "E-31" => outages::no_api(namespace, report).await,
        "E-33" => monitoring::first_steps(namespace, report).await,
        "E-34" => drift::no_drift(namespace).await,
        "E-35" => rules::every_rule(namespace).await,
        "E-36" => sidecars::injected(namespace, report).await,
        "sidecar-faults" => sidecars::faults(namespace, report).await,
        "sidecars-many" => sidecars::many(namespace, report).await,
        "members-inside" => sidecars::members_inside(namespace, report).await,
        "members-managed" => application::members(namespace, report).await,
        "E-37" => drift::random_edits(namespace, report).await,
        "E-40" => sizes::hibernate(namespace, report).await,
        "observers" => sizes::observers(namespace, report).await,
        "supervised" => rollouts::supervised(namespace, report).await,
        "paused" => rollouts::paused(namespace, report).await,
        "leader-killed" => losses::leader_killed(namespace, report).await,
        "sidecars-off" => application::node_lost(namespace, report).await,
        "leader-off" => losses::leader_off(namespace, report).await,
        "sessions-kept" => losses::sessions_kept(namespace, OperatorNode::Other, report).await,
        "sessions-kept-alone" => losses::sessions_kept(namespace, OperatorNode::SameAsLeader, report).await,
        "sessions-apache" => apache::sessions(namespace, report).await,
        "E-32" | "E-32-outside" | "E-32-forced" => standbys::run(namespace, name, report).await,
        "foreign-objects" => edits::foreign_objects(namespace).await,
        "corrected-spread" => edits::corrected_spread(namespace).await,
        "corrected-retention" => edits::corrected_retention(namespace).await,
        "drained-pair" => edits::drained_pair(namespace).await,
        "users" => access::users(namespace).await,
        "plugin" => plugin::every_command(namespace).await,
        "pod-parts" => edits::pod_parts(namespace).await,
        "quota" => edits::quota(namespace).await,
        "zookeeper-chart" => zookeeper_chart::scaled(namespace, report).await,
        "zookeeper-chart-takeover" => zookeeper_chart::taken_over(namespace, report).await,
        "cut-off" => operator_faults::cut_off(namespace, report).await,
        "frozen-api" => operator_faults::frozen_api(namespace, report).await,
        "old-definition" => operator_faults::old_crd(namespace).await,
        "operator-upgrade" => operator_faults::operator_upgrade(namespace).await,
        other => restores::run(namespace, other, report).await,
    }
}

/// Returns the address of the client Service.
pub async fn address(namespace: &str) -> anyhow::Result<String> {
    let service = json(namespace, &["service/main-client"]).await?;
    let host = service["spec"]["clusterIP"].as_str().context("the Service has no address")?.to_owned();
    Ok(format!("{host}:2181"))
}
