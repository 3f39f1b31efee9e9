//! A fixture for tests of the status: an ensemble in a settled state, of which a test changes one part.
//!
//! In: a spec, and changes of the observed state. Out: the status.
//!
//! Invariants:
//! * a settled fixture has every object that a plan needs, and members that are in sync and ready.
//!
//! See also: simulations over time (`plan::tests::world`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::api::report::PortCertificate;
use crate::apply::update_certificates;
use crate::base::{DiskSpace, ServerId, Zxid};
use crate::certificates::Certificates;
use crate::crd::{CoordinationEnsemble, EnsembleSpec, EnsembleStatus};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::GeneratedSecrets;
use crate::object::{ManagedObject, ObjectKey, ObjectKind, typed};
use crate::observe::claim_size;
use crate::observe::member_report::{DiskState, MemberReport, Role, ServingState, StartMode};
use crate::observe::observed_state::{
    ApplicationIssues, ControlAnnotations, ObservedState, PlanState, PodState, PodSummary, PvcPhase,
    PvcSummary, PvcUsage, StatefulSetSummary,
};
use crate::plan::{EnsembleView, PlanAction, effective_state, plan};
use crate::render;
use crate::secret::SecretContent;
use crate::status::{condition, status};
use crate::validate::{Defaults, validate};

/// One day, which is longer than every time limit.
pub(super) const DAY_MS: i64 = 86_400_000;

/// The observed state of an ensemble, with its spec.
pub(super) struct StatusFixture {
    pub(super) spec: serde_json::Value,
    pub(super) observed: ObservedState,
    pub(super) defaults: Defaults,
    pub(super) generation: i64,
    pub(super) now_ms: i64,
}

impl StatusFixture {
    /// Creates a resource without any objects.
    pub(super) fn new(spec: &str) -> StatusFixture {
        let observed = ObservedState {
            objects: BTreeMap::new(),
            foreign: BTreeMap::new(),
            refusals: Vec::new(),
            identity: SecretContent::Missing,
            certificates: Certificates::default(),
            generated: GeneratedSecrets::new(&[1; 80], 0),
            sets: BTreeMap::new(),
            pods: Vec::new(),
            listed_pods: None,
            claims: Vec::new(),
            nodes: BTreeMap::new(),
            local_volumes: BTreeMap::new(),
            has_several_nodes: false,
            zones: BTreeMap::new(),
            lost_backup_volume: None,
            missing_classes: Vec::new(),
            unexpandable_pvcs: Vec::new(),
            reports: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            default_limits: crate::render::DefaultLimits::default(),
            guests: Vec::new(),
            host_callers: Default::default(),
            kept_issuer: None,
            sidecars: Vec::new(),
            application: ApplicationIssues::default(),
            backup_runs: None,
            status: EnsembleStatus::default(),
            orders: ControlAnnotations::default(),
            memory: PlanState::default(),
        };

        let spec = serde_yaml::from_str(spec).expect("a test's spec is YAML");
        let defaults = Defaults::of_image("quorate:1").expect("it has a tag");
        StatusFixture { spec, observed, defaults, generation: 1, now_ms: 10 * DAY_MS }
    }

    /// Creates an ensemble of three members that have served for a day. Server 3 leads.
    pub(super) fn settled() -> StatusFixture {
        let mut scene = StatusFixture::new("{replicas: 3}");
        scene.write_objects();
        (0..3).for_each(|ordinal| scene.make_pod(ordinal));
        scene.elect(3);
        scene.write_objects();
        scene.now_ms += DAY_MS;
        scene.tell();
        scene
    }

    /// Replaces the spec, as `kubectl apply` does.
    pub(super) fn apply(&mut self, spec: &str) {
        self.spec = serde_yaml::from_str(spec).expect("a test's spec is YAML");
        self.generation += 1;
    }

    pub(super) fn desired(&self) -> EffectiveState {
        let spec: EnsembleSpec =
            serde_json::from_value(self.spec.clone()).expect("a test's spec fits the schema");
        let mut resource = CoordinationEnsemble::new("main", spec);
        resource.metadata.namespace = Some("coord".to_owned());
        resource.metadata.generation = Some(self.generation);
        effective_state(&validate(&resource, &self.defaults).expect("a test's spec is valid"), &self.observed)
    }

    /// Updates the status as a reconcile would, without executing the plan.
    pub(super) fn tell(&mut self) -> EnsembleStatus {
        let desired = self.desired();
        let plan = plan(&desired, &self.observed, self.now_ms);
        self.observed.status = status(&desired, &self.observed, &plan, self.now_ms);
        self.observed.status.clone()
    }

    /// Updates the status and returns a condition.
    pub(super) fn condition(&mut self, kind: &str) -> Condition {
        condition(&self.tell(), kind).expect("every status has every condition").clone()
    }

    /// Updates the status and returns status and reason of a condition.
    pub(super) fn says(&mut self, kind: &str) -> (String, String) {
        let condition = self.condition(kind);
        (condition.status, condition.reason)
    }

    /// Writes the objects of all plans until a plan writes none.
    pub(super) fn write_objects(&mut self) {
        loop {
            let plan = plan(&self.desired(), &self.observed, self.now_ms);
            let objects = plan.actions.into_iter().flat_map(|action| match action {
                PlanAction::Create(object) | PlanAction::Apply(object) => vec![*object],
                PlanAction::UpdateCertificates { step, .. } => {
                    update_certificates(&self.desired(), &self.observed, step, self.now_ms)
                        .expect("the step can be taken")
                }
                PlanAction::Delete { .. }
                | PlanAction::Recreate { .. }
                | PlanAction::Reconfigure { .. }
                | PlanAction::TransferLeadership { .. }
                | PlanAction::Drain { .. }
                | PlanAction::CloseRoot { .. }
                | PlanAction::ShedConnections { .. }
                | PlanAction::RestartPod { .. } => Vec::new(),
            });

            let objects: Vec<ManagedObject> = objects.collect();
            if objects.is_empty() {
                return;
            }
            objects.iter().for_each(|object| self.write(object));
        }
    }

    fn write(&mut self, object: &ManagedObject) {
        let mut json = object.json.clone();
        if object.kind == ObjectKind::Secret {
            if let Some(identity) = crate::tests::tls::read(object, &mut self.observed.certificates) {
                self.observed.identity = SecretContent::Valid(Box::new(identity));
            }
            json["metadata"]["resourceVersion"] = "1".into();
        }

        if object.kind == ObjectKind::StatefulSet {
            let set: StatefulSet = typed(json.clone());
            let spec = set.spec.expect("a set has a spec");
            let stable = &set.metadata.annotations.as_ref().expect("annotated")[render::STABLE_TEMPLATE];
            let summary = StatefulSetSummary {
                replicas: spec.replicas.expect("given") as u32,
                template: spec.template,
                stable: serde_json::from_str(stable).ok(),
                claims: spec.volume_claim_templates.iter().flatten().map(claim_size).collect(),
                refusal: None,
                migrating: BTreeSet::new(),
            };
            let pool = if object.key().name == "main" { Pool::Voters } else { Pool::Observers };
            self.observed.sets.insert(pool, summary);
        }

        assert_ne!(object.key().kind, ObjectKind::PersistentVolumeClaim, "no test changes a claim");
        self.observed.objects.insert(object.key(), json);
    }

    /// Creates a pod of the voters' pool from the target template. Its server runs and has no leader yet.
    pub(super) fn make_pod(&mut self, ordinal: u32) {
        let desired = self.desired();
        let view =
            EnsembleView::new(&desired, &self.observed, self.now_ms).expect("the identity can be used");
        let templates = view.templates(Pool::Voters);

        let pod = PodSummary {
            name: desired.pod_name(Pool::Voters, ordinal),
            uid: format!("uid-{ordinal}"),
            pool: Pool::Voters,
            ordinal,
            template_hash: templates.target_hash.clone(),
            settings: render::settings_of(&templates.target),
            created_ms: self.now_ms,
            condition: PodState::Running,
            ready_since_ms: None,
            node: "node-1".to_owned(),
            address: "10.0.0.1".to_owned(),
            node_address: String::new(),
            has_sasl: render::has_users(&templates.target),
            has_tenants: render::has_tenants(&templates.target),
            has_certificates: render::has_certificates(&templates.target),
            certificate_secret: render::certificate_secret(&templates.target).cloned(),
            has_log_claim: render::has_log_claim(&templates.target),
            secure_client: None,
            restarts: 0,
            last_termination: None,
            oom_kill: None,
            resized_ms: None,
            last_lines: String::new(),
        };

        let report = MemberReport {
            plain_port: None,
            plain_connections: Default::default(),
            rejected_reload: None,
            conditions: Vec::new(),
            standby_phase: None,
            space: DiskSpace::Enough,
            memory: crate::api::report::MemoryReport::default(),
            needs_recovery: false,
            dns_failures: BTreeMap::new(),
            history: None,
            is_standby: false,
            recovered_history: None,
            ensemble_id: Some(view.identity.ensemble_id.clone()),
            incarnation: Some(format!("disk-{ordinal}")),
            id: desired.id(Pool::Voters, ordinal),
            role: Role::Looking,
            start: StartMode::Resume,
            service: ServingState::Closed,
            leader: None,
            epoch: 0,
            leader_since_seconds: None,
            last_txn_time: None,
            is_too_old: false,
            restored: None,
            last_zxid: Zxid(1),
            members: view.members.clone(),
            pending: None,
            proposed: None,
            synced: BTreeMap::new(),
            connections: 0,
            version: desired.version.clone(),
            certificates: self.certificates(&pod.settings),
            disk: DiskState::Complete,
            source: None,
            fence: None,
        };

        self.add_pod(pod, report);
    }

    fn add_pod(&mut self, pod: PodSummary, report: MemberReport) {
        self.make_claim(&pod.name, pod.ordinal);
        self.observed.reports.insert(pod.name.clone(), report);
        self.observed.pods.retain(|old| old.name != pod.name);
        self.observed.pods.push(pod);
    }

    fn make_claim(&mut self, pod: &str, ordinal: u32) {
        let claim = PvcSummary {
            name: format!("data-{pod}"),
            uid: format!("claim-{ordinal}"),
            ordinal,
            class: None,
            binding: PvcPhase::Bound,
            attachment: PvcUsage::InUse,
            requested: "10Gi".to_owned(),
            capacity: "10Gi".to_owned(),
            resize_error: String::new(),
            is_recoverable: true,
        };

        self.observed.claims.retain(|other| other.name != claim.name);
        self.observed.claims.push(claim);
    }

    /// Returns the certificates that a server with this settings file reports.
    fn certificates(&self, settings: &str) -> Vec<PortCertificate> {
        let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
        let map = self.observed.objects.get(&key).expect("the settings come before the pods");
        let text = map["data"][settings].as_str().expect("the pod's settings are there");
        crate::tests::tls::reported(text, self.observed.certificates.pair())
    }

    /// Makes all running servers follow this leader, in sync and ready.
    pub(super) fn elect(&mut self, leader: i64) {
        let leader = ServerId(leader);
        let level: BTreeMap<ServerId, u64> =
            self.observed.reports.values().map(|report| (report.id, 0)).collect();
        for report in self.observed.reports.values_mut() {
            report.role = if report.id == leader { Role::Leader } else { Role::Follower };
            report.synced = if report.id == leader { level.clone() } else { BTreeMap::new() };
            (report.leader, report.epoch, report.service) = (Some(leader), 1, ServingState::Serving);
        }
        for pod in &mut self.observed.pods {
            pod.ready_since_ms.get_or_insert(self.now_ms);
        }
    }

    /// Removes the leader, so that no pod is ready.
    pub(super) fn lose_leader(&mut self) {
        for report in self.observed.reports.values_mut() {
            (report.role, report.leader, report.service) = (Role::Looking, None, ServingState::Closed);
        }
        self.observed.pods.iter_mut().for_each(|pod| pod.ready_since_ms = None);
    }

    /// Makes the operator's requests to a pod's server fail.
    pub(super) fn cut_off(&mut self, pod: &str) {
        self.observed.reports.remove(pod);
        self.observed.unreachable.insert(pod.to_owned(), "no answer in time".to_owned());
    }

    /// Makes the servers of these pods report full disks.
    pub(super) fn fill_disks(&mut self, pods: &[&str]) {
        for pod in pods {
            self.observed.reports.get_mut(*pod).expect("its server reports").space = DiskSpace::Low;
        }
    }

    /// Returns the pod with this ordinal.
    pub(super) fn pod(&mut self, ordinal: usize) -> &mut PodSummary {
        &mut self.observed.pods[ordinal]
    }
}
