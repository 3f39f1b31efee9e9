//! Simulates a cluster and its servers, as far as plans depend on them.
//!
//! In: actions, faults and time. Out: the observed state.
//!
//! Invariants:
//! * a reconfig is rejected unless it starts from the committed config;
//! * only a quorum of voters with data elects a leader.
//!
//! See also: the effects of actions (`actions`), the checks (`checks`), scheduling and elections (`cluster`), the observed state
//! (`facts`).

mod actions;
mod administrator;
mod application;
mod checks;
mod endpoints;
mod facts;
mod foreign_edits;
mod hostile;
mod manifests;
mod memory;
mod rest;
mod restores;
mod servers;
mod snapshot;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use serde::Deserialize as _;

use super::cluster::Placement;
use crate::api::report::standby::StandbyPhase;
use crate::base::{EnsembleConfig, ServerId};
use crate::certificates::{Certificates, TlsSecret};
use crate::crd::{CoordinationEnsemble, EnsembleSpec, EnsembleStatus, PullPolicy};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::Identity;
use crate::object::{ManagedObject, ObjectKey, ObjectKind, Objects};
use crate::observe::member_report::StartMode;
use crate::observe::observed_state::{
    ControlAnnotations, GuestSummary, ObservedState, PlanState, PodSummary, PvcSummary, StatefulSetSummary,
};
use crate::plan::{Plan, PlanAction, effective_state, plan};
use crate::status::status;
use crate::validate::{Defaults, validate};
pub(super) use snapshot::Snapshot;

/// The disk of a server.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) incarnation: String,
    pub(super) start: StartMode,
    /// Whether the server may take part in an election.
    pub(super) level: bool,
    /// The last config that the server has stored; `None` without data.
    pub(super) config: Option<EnsembleConfig>,
    /// Whether the transaction log has a separate volume.
    pub(super) is_log_apart: bool,
    pub(super) origin: DataOrigin,
    /// Whether the server has ever got the data of a followed ensemble.
    pub(super) has_followed: bool,
}

/// Where the data on a disk is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataOrigin {
    /// From this ensemble, if there is any.
    Own,
    Backup,
    /// From a followed ensemble: the server is a standby.
    Source,
}

/// Whether the operator can reach the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Network {
    Open,
    Cut,
}

/// A simulated cluster with its servers.
#[derive(Clone)]
pub(super) struct World {
    spec: serde_json::Value,
    defaults: Defaults,
    /// The desired state for the spec, updated after every edit.
    pub(super) desired: EffectiveState,
    pub(super) now_ms: i64,
    pub(super) objects: Objects,
    pub(super) identity: Option<Identity>,
    /// Ensemble id on the disks; empty before the first start.
    ensemble_id: String,
    /// UIDs of the pods whose servers have not read the password of a rebuilt Secret yet.
    with_old_password: BTreeSet<String>,
    /// The Secrets of the operator's issuer.
    pub(super) certificates: Certificates,
    /// The Secrets with certificates that users provide, by name.
    pub(super) secrets: BTreeMap<String, TlsSecret>,
    client_trust: tls::ClientTrust,
    /// The running servers, by the UIDs of their pods.
    servers: BTreeMap<String, servers::Server>,
    pub(super) guests: Vec<GuestSummary>,
    /// The standbys whose promotion has begun.
    pub(super) standby_phases: BTreeMap<ServerId, StandbyPhase>,
    /// The domain of the cluster; `None` while DNS is down.
    pub(super) domain: Option<String>,
    pub(super) sets: BTreeMap<Pool, StatefulSetSummary>,
    pub(super) pods: Vec<PodSummary>,
    pub(super) placements: BTreeMap<String, Placement>,
    pub(super) claims: BTreeMap<String, PvcSummary>,
    /// Members that have no vote while their volumes are migrated.
    moving: BTreeSet<ServerId>,
    /// When the voters' StatefulSet was last recreated.
    recreated_ms: i64,
    pub(super) nodes: u32,
    /// Names of the pods whose local volumes are on a drained node.
    pub(super) drained: BTreeSet<String>,
    /// Whether a quota refuses pods without limits.
    pub(super) has_quota: bool,
    /// What the LimitRanges of the namespace give to new pods.
    pub(super) default_limits: crate::render::DefaultLimits,
    /// Size of the tree on every server that has the data.
    pub(super) tree_mib: u64,
    /// Members that a rollout has restarted, and that do not serve again yet.
    pub(super) restarting: BTreeSet<ServerId>,
    pub(super) disks: BTreeMap<ServerId, Disk>,
    pub(super) members: EnsembleConfig,
    pub(super) leader: Option<(ServerId, u32, i64)>,
    pub(super) epoch: u32,
    pub(super) status: EnsembleStatus,
    orders: ControlAnnotations,
    memory: PlanState,
    pub(super) made: u32,
    /// Seconds between two reconciles while there are no actions.
    pub(super) pace: u32,
    /// Foreign objects.
    pub(super) foreign: BTreeMap<ObjectKey, String>,
    /// Managed objects that another program has edited, and the operator has not corrected yet.
    edited: BTreeSet<ObjectKey>,
    /// Whether the disks are a copy, and no administrator has confirmed it.
    unconfirmed_copy: Option<()>,
    pub(super) network: Network,
    pub(super) endpoints: endpoints::EndpointSlices,
    /// Source of random faults; `None` for none.
    pub(super) hostility: Option<hostile::FaultInjector>,
    /// Whether the ensemble has data that could be lost.
    pub(super) has_served: bool,
    /// Whether a fault has not taken effect yet.
    is_stirred: bool,
    pub(super) manifests: manifests::ManifestHistory,
    pub(super) restores: restores::RestoreHistory,
    /// Log of the events.
    pub(super) trace: String,
}

impl World {
    pub(super) fn new() -> World {
        let (spec, defaults) = (serde_json::json!({}), operator("1.0.0", None));
        World {
            desired: desired(&spec, &EnsembleStatus::default(), &defaults),
            defaults,
            spec,
            now_ms: 1_000_000_000_000,
            objects: Objects::new(),
            identity: None,
            ensemble_id: String::new(),
            with_old_password: BTreeSet::new(),
            certificates: Certificates::default(),
            client_trust: tls::ClientTrust::default(),
            secrets: BTreeMap::new(),
            servers: BTreeMap::new(),
            guests: Vec::new(),
            standby_phases: BTreeMap::new(),
            domain: Some("cluster.local".to_owned()),
            sets: BTreeMap::new(),
            pods: Vec::new(),
            placements: BTreeMap::new(),
            claims: BTreeMap::new(),
            moving: BTreeSet::new(),
            recreated_ms: 0,
            nodes: 32,
            drained: BTreeSet::new(),
            has_quota: false,
            default_limits: crate::render::DefaultLimits::default(),
            tree_mib: 0,
            restarting: BTreeSet::new(),
            disks: BTreeMap::new(),
            members: EnsembleConfig::default(),
            leader: None,
            epoch: 0,
            status: EnsembleStatus::default(),
            orders: ControlAnnotations::default(),
            memory: PlanState::default(),
            made: 0,
            pace: 1,
            foreign: BTreeMap::new(),
            edited: BTreeSet::new(),
            unconfirmed_copy: None,
            network: Network::Open,
            endpoints: endpoints::EndpointSlices::default(),
            hostility: None,
            has_served: false,
            is_stirred: false,
            manifests: manifests::ManifestHistory::default(),
            restores: restores::RestoreHistory::default(),
            trace: String::new(),
        }
    }

    /// Merges YAML into the spec. `null` removes a field.
    pub(super) fn spec(&mut self, yaml: &str) {
        let patch: serde_json::Value = serde_yaml::from_str(yaml).expect("a script's spec is YAML");
        let mut spec = self.spec.clone();
        merge(&mut spec, patch);
        self.replace_spec(spec);
    }

    /// Replaces the operator by another version, with another pull policy for its images.
    pub(super) fn upgrade(&mut self, version: &str) {
        self.defaults = operator(version, Some(PullPolicy::Always));
        self.spec("{}");
    }

    /// Loads the objects that an earlier operator created for a spec, and the status that it wrote.
    pub(super) fn inherit(&mut self, spec: &str, objects: &str) {
        for document in serde_yaml::Deserializer::from_str(objects) {
            let json = serde_json::Value::deserialize(document).expect("an object is YAML");
            let kind = match json["kind"].as_str() {
                Some("Secret") => ObjectKind::Secret,
                Some("StatefulSet") => ObjectKind::StatefulSet,
                Some(_) | None => continue,
            };
            self.write(&ManagedObject { kind, json });
        }
        self.spec(spec);
        self.domain = Some(self.desired.cluster_domain.clone());
        self.status.effective.version.clone_from(&self.desired.version);
        self.status.effective.image.clone_from(&self.desired.image);
    }

    /// Sets the owners of a PVC.
    pub(super) fn own(&mut self, key: &ObjectKey, owners: Option<&[OwnerReference]>) {
        let metadata = serde_json::json!({"name": key.name, "ownerReferences": owners});
        let claim = serde_json::json!({"metadata": metadata});
        self.objects.insert(key.clone(), claim);
    }

    /// Kills a pod, which its StatefulSet creates again.
    pub(super) fn kill(&mut self, name: &str) {
        self.is_stirred = true;
        self.pods.retain(|pod| pod.name != name);
    }

    /// Empties the disk of a pod and kills the pod.
    pub(super) fn wipe(&mut self, name: &str) {
        let id = self.desired.place_of(name);
        self.disks.remove(&id);
        self.kill(name);
    }

    /// Reconciles until there are no actions and nothing is pending, or until the time is over.
    pub(super) fn run(&mut self, seconds: u32) {
        if std::mem::take(&mut self.is_stirred) {
            self.second();
        }

        let end_ms = self.now_ms + i64::from(seconds) * 1_000;
        while self.now_ms < end_ms {
            let plan = self.pass();
            if plan.actions.is_empty() && plan.requeue_after > std::time::Duration::from_secs(1) {
                self.say(format!("settled: {}", self.words()));
                let problem = effective_state(&self.desired, &self.observe()).storage_problem;
                if !problem.is_empty() {
                    self.say(problem);
                }
                return;
            }
            self.wait(&plan);
        }

        let (plan, _) = self.plan();
        let progress = plan.progress;
        let reasons = [progress.scale_blocker, progress.membership_difference];
        let reasons = reasons.into_iter().flatten().map(|reason| reason.code);
        let reasons: BTreeSet<&str> = reasons.collect();
        let stage = progress.rollout.stage;

        // The hash changes with every field of the pod template, so the trace does not contain it.
        let message = progress.rollout.message.replace(&self.wanted_hash(Pool::Voters), "HASH");
        self.say(format!("not settled: {}; {stage:?} {message:?} {reasons:?}", self.words()));
    }

    /// Reconciles until there are no actions and nothing is pending. Fails after this many seconds.
    pub(super) fn quiet(&mut self, seconds: u32) {
        let end_ms = self.now_ms + i64::from(seconds) * 1_000;
        loop {
            let plan = self.pass();
            if plan.actions.is_empty() && plan.requeue_after > std::time::Duration::from_secs(1) {
                return;
            }
            assert!(self.now_ms < end_ms, "no rest after {seconds} s: {:?}\n{}", plan, self.trace);
            self.wait(&plan);
        }
    }

    /// Reconciles for this many seconds, whether there are actions or not.
    pub(super) fn pass_time(&mut self, seconds: u32) {
        let end_ms = self.now_ms + i64::from(seconds) * 1_000;
        while self.now_ms < end_ms {
            let plan = self.pass();
            self.wait(&plan);
        }
    }

    fn plan(&self) -> (Plan, ObservedState) {
        let observed = self.observe();
        let desired = effective_state(&self.desired, &observed);
        let first = plan(&desired, &observed, self.now_ms);
        if crate::tier::pick(false, true) {
            assert_eq!(first, plan(&desired, &observed, self.now_ms), "one observation, one plan");
        }
        (first, observed)
    }

    fn pass(&mut self) -> Plan {
        if self.hostility.is_some() {
            return self.hostile_pass();
        }

        let (plan, observed) = self.plan();
        let disturbing = |action: &&PlanAction| match action {
            PlanAction::Reconfigure { .. } | PlanAction::TransferLeadership { .. } => true,
            PlanAction::RestartPod { reason, .. } => reason.code == "RollingUpdate",
            PlanAction::Create(_)
            | PlanAction::Apply(_)
            | PlanAction::Delete { .. }
            | PlanAction::Recreate { .. }
            | PlanAction::UpdateCertificates { .. }
            | PlanAction::Drain { .. }
            | PlanAction::CloseRoot { .. }
            | PlanAction::ShedConnections { .. } => false,
        };
        assert!(plan.actions.iter().filter(disturbing).count() <= 1, "{:?}", plan.actions);

        let desired = effective_state(&self.desired, &observed);
        self.status = status(&desired, &observed, &plan, self.now_ms);
        self.check_memory_advice();
        // Without reports from the members, no plan may disrupt them.
        let disturbs = plan.actions.iter().any(|action| disturbing(&action));
        assert!(self.network == Network::Open || !disturbs, "members are out of reach: {:?}", plan.actions);

        self.memory = plan.memory.clone();
        for action in &plan.actions {
            self.perform(action, &desired, &observed);
        }
        self.check();
        plan
    }

    /// Waits for the next reconcile.
    fn wait(&mut self, plan: &Plan) {
        let seconds = if plan.actions.is_empty() { self.pace } else { 1 };
        (0..seconds).for_each(|_| self.second());
    }

    /// Reconciles until the ensemble matches the spec. Fails after this many seconds.
    pub(super) fn settle(&mut self, seconds: u32) {
        self.settle_with(seconds, |_| {});
    }

    /// The same as [`Self::settle`], with an administrator who acts after each reconcile.
    pub(super) fn settle_with(&mut self, seconds: u32, administrator: fn(&mut World)) {
        let end_ms = self.now_ms + i64::from(seconds) * 1_000;
        while let Some(difference) = self.difference() {
            assert!(
                self.now_ms < end_ms,
                "{difference} after {seconds} s: {:?}\n{}",
                self.plan().0.progress,
                self.trace
            );
            let plan = self.pass();
            administrator(self);
            self.wait(&plan);
        }
        self.say(format!("as asked: {}", self.words()));
    }

    fn words(&self) -> String {
        let ids = |votes: bool| -> Vec<String> {
            let members = self.members.members.keys().filter(|id| self.members.is_voter(**id) == votes);
            members.map(ServerId::to_string).collect()
        };
        let leader = self.leader.map_or("none".to_owned(), |(id, _, _)| id.to_string());
        let (voters, observers) = (ids(true).join(","), ids(false).join(","));
        format!("leader {leader}, voters {voters}, observers {observers}, pods {}", self.pods.len())
    }

    pub(super) fn say(&mut self, text: String) {
        let seconds = (self.now_ms - 1_000_000_000_000) / 1000;
        writeln!(self.trace, "{seconds:>4} {text}").expect("a text takes any line");
    }
}

/// Returns the desired state for a spec, before any observation.
fn desired(spec: &serde_json::Value, status: &EnsembleStatus, defaults: &Defaults) -> EffectiveState {
    let spec: EnsembleSpec = serde_json::from_value(spec.clone()).expect("a script's spec fits the schema");
    let mut resource = CoordinationEnsemble::new("main", spec);
    resource.metadata.namespace = Some("coord".to_owned());
    resource.status = Some(status.clone());
    EffectiveState::unadapted(&validate(&resource, defaults).expect("a script's spec is valid"))
}

/// Returns the defaults of an operator version. The major version is the tag of its image.
fn operator(version: &str, pull_policy: Option<PullPolicy>) -> Defaults {
    let tag = version.split('.').next().expect("a version has numbers");
    let defaults = Defaults::of_image(&format!("quorate:{tag}")).expect("it has a tag");
    Defaults { pull_policy, version: version.to_owned(), ..defaults }
}

impl EffectiveState {
    /// Returns the server of a pod.
    fn place_of(&self, pod: &str) -> ServerId {
        let (name, ordinal) = pod.rsplit_once('-').expect("a pod has a number");
        let pool = if name == self.workload.stateful_set { Pool::Voters } else { Pool::Observers };
        self.id(pool, ordinal.parse().expect("a number"))
    }
}

fn merge(into: &mut serde_json::Value, patch: serde_json::Value) {
    match (into, patch) {
        (serde_json::Value::Object(into), serde_json::Value::Object(patch)) => {
            for (key, value) in patch {
                if value.is_null() {
                    into.remove(&key);
                } else {
                    merge(into.entry(key).or_insert_with(|| serde_json::json!({})), value);
                }
            }
        }
        (into, patch) => *into = patch,
    }
}
