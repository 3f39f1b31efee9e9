//! Simulates the cluster's part: scheduling pods, starting servers, electing a leader.
//!
//! In: a [`World`] and one second. Out: the world after this second.
//!
//! Invariants:
//! * a pod with a required anti-affinity excludes later pods of its pool from its node, whatever their own template says;
//! * a PVC is bound when its pod is scheduled, and only if its storage class exists.
//!
//! See also: the simulation of plans (`world`).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::world::{DataOrigin, Disk, World};
use crate::api::exit_message;
use crate::base::{EnsembleConfig, ServerId};
use crate::desired_state::Pool;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::StartMode;
use crate::observe::observed_state::{
    PodState, PodSummary, PvcPhase, PvcSummary, PvcUsage, StatefulSetSummary,
};
use crate::plan::view::template_hash;
use crate::quantity;

/// Time from scheduling a pod until its server runs. With injected faults it is up to twelve times as long.
const START_MS: i64 = 3_000;
/// Memory of a node that one pod can request.
const NODE_MEMORY: &str = "64Gi";
/// The only storage class that does not exist.
pub(super) const NO_CLASS: &str = "missing";

/// Message of the scheduler if the anti-affinity of other pods excludes a pod.
const REPELLED: &str = "didn't satisfy existing pods anti-affinity rules";
/// Time after which the scheduler retries a pod without a reason.
const SCHEDULER_FLUSH_MS: i64 = 300_000;

/// Time for which the server of a crashing image runs, which is less than `rollout.settleSeconds`.
const CRASH_MS: i64 = 7_000;

/// Where a pod may run, and how it starts.
#[derive(Clone)]
pub(super) struct Placement {
    pub(super) pool: Pool,
    pub(super) template: PodTemplateSpec,
    /// Whether the pod must be the only one of its pool on its node.
    is_alone: bool,
    /// Whether the pod's requests fit on a node.
    fits: bool,
    has_image: bool,
    /// Memory limit of the server, in bytes.
    pub(super) memory_limit: Option<u64>,
    /// The version that the server reports: the tag of its image.
    pub(super) version: String,
    /// Whether the server crashes soon after each start.
    crashes: bool,
    /// When the pod was scheduled.
    since_ms: i64,
    /// How long the pod takes to start.
    start_ms: i64,
}

impl Placement {
    fn of(pool: Pool, template: &PodTemplateSpec) -> Placement {
        let spec = template.spec.as_ref().expect("a template has a spec");
        let container = &spec.containers[0];
        let apart = spec.affinity.as_ref().and_then(|affinity| affinity.pod_anti_affinity.as_ref());
        let apart =
            apart.and_then(|apart| apart.required_during_scheduling_ignored_during_execution.as_ref());
        let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let memory = requests.and_then(|requests| quantity::parse(&requests.get("memory")?.0));
        Placement {
            pool,
            template: template.clone(),
            is_alone: apart.is_some_and(|terms| !terms.is_empty()),
            fits: memory <= quantity::parse(NODE_MEMORY),
            has_image: !container.image.as_ref().is_some_and(|image| image.contains("broken")),
            crashes: container.image.as_ref().is_some_and(|image| image.contains("crashing")),
            version: container.image.iter().flat_map(|image| image.rsplit(':').next()).collect(),
            memory_limit: None,
            since_ms: 0,
            start_ms: START_MS,
        }
    }

    /// Returns whether the pod can never stay healthy, whatever happens to the others.
    pub(super) fn is_defective(&self) -> bool {
        !self.fits || !self.has_image || self.crashes
    }
}

impl World {
    /// Simulates one second: pods are created and deleted, servers start, a leader is elected or lost.
    pub(super) fn second(&mut self) {
        self.now_ms += 1_000;
        self.update_application();
        let sets = self.sets.clone();
        self.pods.retain(|pod| sets.get(&pod.pool).is_some_and(|set| pod.ordinal < set.replicas));
        self.end_claims();

        for (pool, set) in &sets {
            let has_log = set.claims.iter().any(|(volume, ..)| volume == "datalog");
            let mut refusal = None;
            for ordinal in 0..set.replicas {
                match self.pods.iter().find(|pod| pod.pool == *pool && pod.ordinal == ordinal) {
                    None if let Some(why) = self.admission_error(&set.template) => {
                        refusal = Some(why.to_owned());
                        break;
                    }
                    None => self.make(*pool, ordinal, set),
                    // The controller fails to add the volume to the pod, and does not get to the pods behind it.
                    Some(pod) if has_log && !pod.has_log_claim => break,
                    Some(_) => {}
                }
            }
            self.sets.get_mut(pool).expect("it was just cloned").refusal = refusal;
        }

        for index in 0..self.pods.len() {
            self.schedule(index);
            self.start(index);
            self.crash(index);
        }

        self.read_files();
        self.check_old_disks();
        self.elect();
        self.check_served_data();
        self.link_servers();
        self.update_readiness();
        self.update_endpoints();
    }

    /// Makes the pods ready whose servers serve, and gives those servers the data.
    fn update_readiness(&mut self) {
        let following: BTreeSet<ServerId> =
            self.up().into_iter().filter(|id| self.follows_source(*id)).collect();
        let has_majority =
            self.members.is_quorum(&following.iter().copied().filter(|id| self.has_address(*id)).collect());
        for pod in &mut self.pods {
            let id = self.desired.id(pod.pool, pod.ordinal);
            let serves = pod.condition == PodState::Running
                && self.leader.is_some()
                && self.members.members.contains_key(&id);
            if following.contains(&id) {
                self.disks.get_mut(&id).expect("a running server has a disk").has_followed = true;
                self.restarting.remove(&id);
            }
            match (serves || following.contains(&id) && has_majority, pod.ready_since_ms) {
                (true, None) => pod.ready_since_ms = Some(self.now_ms),
                (false, Some(_)) => pod.ready_since_ms = None,
                (true, Some(_)) | (false, None) => {}
            }
            if serves && let Some(disk) = self.disks.get_mut(&id) {
                (disk.level, disk.origin) = (true, DataOrigin::Own);
                disk.config = Some(self.members.clone());
                self.has_served = true;
                self.restarting.remove(&id);
            }
        }
    }

    /// Returns why the API server refuses the pods of a template.
    fn admission_error(&self, template: &PodTemplateSpec) -> Option<&'static str> {
        let spec = template.spec.as_ref().expect("a template has a spec");
        let server = &spec.containers[0];
        if server.image.as_ref().is_some_and(|image| image.contains("unsigned")) {
            return Some("denied by policy: the image is not signed");
        }
        let has_limits = server.resources.as_ref().is_some_and(|resources| resources.limits.is_some());
        (self.has_quota && !has_limits).then_some("failed quota: must specify limits.memory")
    }

    /// Ends the server of a crashing image, which the kubelet starts again in the same pod.
    fn crash(&mut self, index: usize) {
        let pod = &mut self.pods[index];
        let placement = self.placements.get_mut(&pod.uid).expect("made with the pod");
        let is_due = self.now_ms - placement.since_ms >= placement.start_ms + CRASH_MS;
        if placement.crashes && pod.condition == PodState::Running && is_due {
            placement.since_ms = self.now_ms;
            pod.restarts += 1;
            pod.last_termination = Some((1, "Error".to_owned()));
            pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), "back-off".to_owned());
        } else if pod.restarts > 0 && pod.condition != PodState::Running && is_due {
            placement.since_ms = self.now_ms;
            pod.condition = PodState::Starting;
        }
    }

    /// Removes deleted PVCs that no pod uses, with their disks.
    pub(super) fn end_claims(&mut self) {
        let is_used = |claim: &PvcSummary| {
            self.pods.iter().any(|pod| pod.pool == Pool::Voters && pod.ordinal == claim.ordinal)
        };
        let is_over = |claim: &&PvcSummary| claim.binding == PvcPhase::Terminating && !is_used(claim);
        let over: Vec<(String, u32)> =
            self.claims.values().filter(is_over).map(|claim| (claim.name.clone(), claim.ordinal)).collect();
        for (name, ordinal) in over {
            self.claims.remove(&name);
            self.objects.remove(&ObjectKey { kind: ObjectKind::PersistentVolumeClaim, name });
            self.disks.remove(&self.desired.id(Pool::Voters, ordinal));
        }
    }

    /// Checks that servers with an old config never form a quorum of it.
    fn check_old_disks(&self) {
        let stored = self.up().into_iter().filter_map(|id| Some((id, self.disks.get(&id)?.config.as_ref()?)));
        let outdated: Vec<(ServerId, &EnsembleConfig)> =
            stored.filter(|(_, config)| config.version != self.members.version).collect();
        for (_, config) in &outdated {
            let alike = outdated.iter().filter(|(_, other)| other.version == config.version);
            let alike: BTreeSet<ServerId> = alike.map(|(id, _)| *id).collect();
            assert!(!config.is_quorum(&alike), "two quorums: {alike:?} have an old configuration");
        }
    }

    pub(super) fn make_claim(&mut self, name: String, ordinal: u32, size: &str, class: &Option<String>) {
        let claim = PvcSummary {
            name: name.clone(),
            uid: format!("u{}", self.made),
            ordinal,
            class: class.clone(),
            binding: PvcPhase::Pending,
            attachment: PvcUsage::InUse,
            requested: size.to_owned(),
            capacity: String::new(),
            resize_error: String::new(),
            is_recoverable: true,
        };
        self.claims.insert(name.clone(), claim);
        self.own(&ObjectKey { kind: ObjectKind::PersistentVolumeClaim, name }, None);
    }

    /// Creates a pod and its missing PVCs, as the StatefulSet controller does.
    fn make(&mut self, pool: Pool, ordinal: u32, set: &StatefulSetSummary) {
        self.made += 1;
        let uid = format!("u{}", self.made);
        let name = self.desired.pod_name(pool, ordinal);
        for (volume, size, class) in &set.claims {
            let name = format!("{volume}-{name}");
            if self.claims.contains_key(&name) {
                continue;
            }
            self.make_claim(name, ordinal, size, class);
        }

        let start_ms =
            START_MS * (1 + self.hostility.as_mut().map_or(0, |it| it.dice.below(12).cast_signed()));
        let memory_limit = self.default_limits.memory_limit(&set.template);
        self.check_memory_limit(pool, memory_limit);
        self.placements
            .insert(uid.clone(), Placement { start_ms, memory_limit, ..Placement::of(pool, &set.template) });
        self.pods.push(PodSummary {
            name,
            uid,
            pool,
            ordinal,
            template_hash: template_hash(&set.template),
            settings: crate::render::settings_of(&set.template),
            created_ms: self.now_ms,
            condition: PodState::Starting,
            ready_since_ms: None,
            node: String::new(),
            address: String::new(),
            node_address: String::new(),
            has_sasl: crate::render::has_users(&set.template),
            has_tenants: crate::render::has_tenants(&set.template),
            has_certificates: crate::render::has_certificates(&set.template),
            certificate_secret: crate::render::certificate_secret(&set.template).cloned(),
            has_log_claim: crate::render::has_log_claim(&set.template),
            secure_client: crate::render::has_secure_port(&set.template).then_some(2281),
            restarts: 0,
            last_termination: None,
            oom_kill: None,
            resized_ms: None,
            last_lines: String::new(),
        });
    }

    /// Schedules a pod that has no node, if one fits.
    fn schedule(&mut self, index: usize) {
        let pod = &self.pods[index];
        if !pod.node.is_empty() {
            return;
        }

        let is_alone = |pod: &PodSummary| self.placements[&pod.uid].is_alone;
        // After a pod has ended, the scheduler retries only pods whose own affinity terms concern it.
        let was_repelled = pod.condition == PodState::Unschedulable(REPELLED.to_owned());
        if was_repelled && !is_alone(pod) && self.now_ms - pod.created_ms < SCHEDULER_FLUSH_MS {
            return;
        }

        let neighbours = |node: &String| {
            let pods = self.pods.iter().filter(|other| other.node == *node && other.pool == pod.pool);
            pods.collect::<Vec<_>>()
        };
        let is_free = |node: &String| {
            let neighbours = neighbours(node);
            neighbours.is_empty() || !(is_alone(pod) || neighbours.into_iter().any(is_alone))
        };
        let nodes = (1..=self.nodes).map(|number| format!("node-{number}")).filter(is_free);
        let node = nodes.min_by_key(|node| neighbours(node).len());

        let is_own = |claim: &&PvcSummary| pod.pool == Pool::Voters && claim.ordinal == pod.ordinal;
        let claims: Vec<String> =
            self.claims.values().filter(is_own).map(|claim| claim.name.clone()).collect();
        // The operator creates the PVCs of an application's pods.
        let lacks_claim = claims.is_empty() && self.desired.workload.application().is_some();
        let is_stranded =
            lacks_claim || claims.iter().any(|claim| self.claims[claim].class.as_deref() == Some(NO_CLASS));
        let refusal = match &node {
            _ if is_stranded => "unbound claims",
            _ if !self.placements[&pod.uid].fits => "Insufficient memory",
            _ if self.drained.contains(&pod.name) => "volume node affinity conflict",
            None => REPELLED,
            Some(_) => "",
        };
        let Some(node) = node.filter(|_| refusal.is_empty()) else {
            self.pods[index].condition = PodState::Unschedulable(refusal.to_owned());
            return;
        };

        for claim in claims {
            let claim = self.claims.get_mut(&claim).expect("it was just found");
            claim.binding = PvcPhase::Bound;
            claim.capacity.clone_from(&claim.requested);
        }

        let pod = &mut self.pods[index];
        let placement = self.placements.get_mut(&pod.uid).expect("made with the pod");
        placement.since_ms = self.now_ms;
        pod.node = node;
        pod.address = "10.0.0.1".to_owned();
        pod.condition = if placement.has_image {
            PodState::Starting
        } else {
            PodState::Stuck("ImagePullBackOff".to_owned(), "no such image".to_owned())
        };
    }

    /// Starts a server on its disk, or on an empty one.
    fn start(&mut self, index: usize) {
        let pod = &self.pods[index];
        let placement = &self.placements[&pod.uid];
        let is_due = self.now_ms - placement.since_ms >= placement.start_ms;
        let lacks_secret = || pod.has_certificates && self.mounted_pair(pod).is_none();
        if pod.condition != PodState::Starting || !is_due || lacks_secret() {
            return;
        }

        let id = self.desired.id(pod.pool, pod.ordinal);
        let lacks_log = self.disks.get(&id).is_some_and(|disk| disk.is_log_apart) && !pod.has_log_claim;
        let error = self.start_error(pod).or(lacks_log.then(|| "the log is on another volume".to_owned()));
        let (origin, oom_kill) = (self.origin_in_settings(pod), self.oom_kill_at_start(pod));
        let pod = &mut self.pods[index];
        if let Some(why) = error {
            pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), why);
            return;
        }

        if oom_kill.is_some() {
            (pod.oom_kill, pod.last_termination) = (oom_kill, Some((137, "OOMKilled".to_owned())));
            pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), "back-off".to_owned());
            return;
        }

        // The kubelet does not start the pod without the Secret, and the server does not start without an id.
        let Some(identity) = &self.identity.clone().filter(|it| it.restore.is_none()) else { return };
        self.obey_orders(id);
        let pod = &mut self.pods[index];
        if let Some(folder) = &self.manifests.empty_folder
            && origin == DataOrigin::Backup
            && identity.bootstrap.is_some()
        {
            pod.last_lines = format!("cannot restore {folder}: {}", exit_message::empty_folder(folder));
            pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), "back-off".to_owned());
            return;
        }
        pod.condition = PodState::Running;
        self.made += 1;

        let is_retired = |disk: &Disk| {
            identity.retired.contains(&disk.incarnation) || identity.retired.contains(&format!("id={id}"))
        };
        let may_bootstrap = identity.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.ids.contains(&id));
        match self.disks.get_mut(&id) {
            Some(disk) if !is_retired(disk) => {
                // An empty disk stays one, and has no vote.
                let is_empty =
                    disk.start == StartMode::Join && disk.config.is_none() && self.manifests.has_lost_all;
                let start = if is_empty { StartMode::Join } else { StartMode::Resume };
                (disk.start, disk.is_log_apart) = (start, pod.has_log_claim);
                let leaves = disk.origin == DataOrigin::Source && origin != DataOrigin::Source;
                assert!(!leaves, "two ensembles: standby {id} starts without its source\n{}", self.trace);

                let is_blank = disk.origin == DataOrigin::Own && disk.config.is_none() && !disk.has_followed;
                if is_blank && may_bootstrap && origin == DataOrigin::Source {
                    disk.origin = origin;
                }
            }
            Some(_) | None => {
                let start = if may_bootstrap { StartMode::Bootstrap } else { StartMode::Join };
                let disk = Disk {
                    incarnation: format!("i{}", self.made),
                    start,
                    level: may_bootstrap,
                    config: None,
                    is_log_apart: pod.has_log_claim,
                    origin: if may_bootstrap { origin } else { DataOrigin::Own },
                    has_followed: false,
                };
                self.disks.insert(id, disk);
            }
        }
    }

    /// Returns the running servers.
    pub(super) fn up(&self) -> BTreeSet<ServerId> {
        let running = self.pods.iter().filter(|pod| pod.condition == PodState::Running);
        running.map(|pod| self.desired.id(pod.pool, pod.ordinal)).collect()
    }

    /// Returns the servers that can be part of a quorum now. A standby cannot.
    pub(super) fn electors(&self) -> BTreeSet<ServerId> {
        let votes = |disk: &Disk| disk.level && disk.origin != DataOrigin::Source;
        let takes_part = |id: &ServerId| self.has_address(*id) && self.disks.get(id).is_some_and(votes);
        self.up().into_iter().filter(takes_part).collect()
    }

    fn elect(&mut self) {
        let level = self.electors();
        let may_lead = |id: &ServerId| level.contains(id) && self.members.is_voter(*id);
        let has_quorum = self.members.is_quorum(&level);

        match self.leader {
            Some((id, _, _)) if may_lead(&id) && has_quorum => {}
            Some(_) | None if has_quorum => {
                let is_blank = |disk: &Disk| disk.config.is_none() && disk.origin == DataOrigin::Own;
                let blank = level.iter().copied().filter(|id| is_blank(&self.disks[id])).collect();
                assert!(
                    !self.has_served || !self.members.is_quorum(&blank),
                    "a quorum without the data: {blank:?}"
                );
                let id = level.iter().copied().rfind(may_lead).expect("a quorum is not empty");
                self.epoch += 1;
                self.leader = Some((id, self.epoch, self.now_ms));
                self.say(format!("server {id} leads epoch {}", self.epoch));
            }
            Some(_) => {
                self.leader = None;
                self.say("no leader".to_owned());
            }
            None => {}
        }
    }
}
