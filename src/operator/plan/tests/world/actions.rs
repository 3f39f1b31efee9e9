//! Simulates the effects of a plan's actions.
//!
//! In: a [`PlanAction`]. Out: changed objects, pods, disks and members.
//!
//! Invariants:
//! * an action that would lose data or the quorum fails the test.
//!
//! See also: lost and repeated calls (`hostile`).

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::World;
use crate::apply::update_certificates;
use crate::base::{Member, MemberRole, ServerId, Zxid};
use crate::desired_state::{EffectiveState, Pool};
use crate::object::{ManagedObject, ObjectKey, ObjectKind, typed};
use crate::observe::member_report::PlainPort;
use crate::observe::observed_state::{
    ObservedState, PlanState, PodSummary, PvcPhase, PvcUsage, StatefulSetSummary,
};
use crate::observe::{claim_size, volume_names};
use crate::plan::view::template_hash;
use crate::plan::{PlanAction, PodRemoval};
use crate::render::{DETACHED, MOVING_VOLUMES, STABLE_TEMPLATE};
use crate::secret::SecretContent;

impl World {
    pub(super) fn perform(
        &mut self,
        action: &PlanAction,
        desired: &EffectiveState,
        observed: &ObservedState,
    ) {
        match action {
            PlanAction::Create(object) | PlanAction::Apply(object) => self.write(object),
            PlanAction::Delete { object, .. } => self.delete(object),
            PlanAction::Recreate { object, reason, .. } => {
                self.write(object);
                if object.key().name == "main" {
                    self.recreated_ms = self.now_ms;
                }
                self.say(format!("{}: {}", reason.code, reason.text));
            }
            PlanAction::UpdateCertificates { step, reason } => {
                let objects = update_certificates(desired, observed, *step, self.now_ms)
                    .expect("the step can be taken");
                objects.iter().for_each(|object| self.write(object));
                self.check_client_trust(&observed.certificates);
                self.say(format!("{}: {}", reason.code, reason.text));
            }
            PlanAction::Reconfigure { from, join, leave, reason } => {
                assert_eq!(*from, self.members.version, "planned on the committed configuration");
                if !self.accepts_reconfig(desired) {
                    return self.say("the leader does not know the password for the reconfig yet".to_owned());
                }
                self.reconfigure(join, leave, desired);
                let voters: Vec<String> = self.members.voters().map(|member| member.id.to_string()).collect();
                self.say(format!("{}: {}; voters {}", reason.code, reason.text, voters.join(",")));
            }
            PlanAction::TransferLeadership { to, reason, .. } => {
                self.epoch += 1;
                self.leader = Some((*to, self.epoch, self.now_ms));
                self.say(format!("{}: {}", reason.code, reason.text));
            }
            PlanAction::Drain { reason, .. }
            | PlanAction::ShedConnections { reason, .. }
            | PlanAction::CloseRoot { reason } => self.say(format!("{}: {}", reason.code, reason.text)),
            PlanAction::RestartPod { pod, removal: PodRemoval::Evict, .. }
                if self.is_budget_outdated(pod) =>
            {
                self.say(format!("the disruption budget refuses the eviction of {pod}"));
            }
            PlanAction::RestartPod { server, pod, uid, reason, .. } => {
                assert!(
                    self.pods.iter().any(|existing| existing.uid == *uid),
                    "{pod} is the pod that was planned for"
                );
                self.check_restart(*server);
                if reason.code == "RollingUpdate" {
                    self.check_listing(*server);
                    self.restarting.insert(*server);
                }
                self.memory = PlanState::default();
                self.kill(pod);
                self.say(format!("{}: {}", reason.code, reason.text));
            }
        }
    }

    /// Returns whether the leader knows the operator's password. It must have a port for the operator.
    fn accepts_reconfig(&self, desired: &EffectiveState) -> bool {
        let leads =
            |pod: &&PodSummary| Some(desired.id(pod.pool, pod.ordinal)) == self.leader.map(|(id, ..)| id);
        if self.pods.iter().filter(leads).any(|pod| self.with_old_password.contains(&pod.uid)) {
            return false;
        }
        let is_closed = |pod: &PodSummary| {
            pod.secure_client.is_none() && self.servers[&pod.uid].plain_port() == PlainPort::Closed
        };
        assert!(!self.pods.iter().filter(leads).any(is_closed), "the leader has no port\n{}", self.trace);
        true
    }

    /// Returns whether the disruption budget allows no eviction of the pod: its controller has not yet counted the pods of a new
    /// StatefulSet.
    fn is_budget_outdated(&self, pod: &str) -> bool {
        let has_budget = self.objects.keys().any(|key| key.kind == ObjectKind::PodDisruptionBudget);
        let is_voter =
            self.desired.locate(self.desired.place_of(pod)).is_some_and(|(pool, _)| pool == Pool::Voters);
        has_budget && is_voter && self.recreated_ms == self.now_ms
    }

    pub(super) fn reconfigure(&mut self, join: &[Member], leave: &[ServerId], desired: &EffectiveState) {
        let running = self.up();
        for member in join {
            let gets_vote = member.role == MemberRole::Participant && !self.members.is_voter(member.id);
            let is_level = self.disks.get(&member.id).is_some_and(|disk| disk.level);
            assert!(!gets_vote || is_level, "server {} gets a vote without the data", member.id);
            let is_demoted = member.role == MemberRole::Observer && self.members.is_voter(member.id);
            if is_demoted && desired.voter_ids().contains(&member.id) {
                self.moving.insert(member.id);
            } else {
                self.moving.remove(&member.id);
            }
            self.members.members.insert(member.id, member.clone());
        }

        self.members.members.retain(|id, _| !leave.contains(id));
        self.moving.retain(|id| !leave.contains(id));
        self.members.version = Zxid(self.members.version.0 + 1);
        let level = self.up().into_iter().filter(|id| self.disks[id].level).collect();
        assert!(self.members.is_quorum(&level), "members leave, and the others are no quorum");

        // All running servers store the new config, including those that are removed.
        for (_, disk) in
            self.disks.iter_mut().filter(|(id, disk)| running.contains(id) && disk.config.is_some())
        {
            disk.config = Some(self.members.clone());
        }
    }

    pub(super) fn delete(&mut self, object: &ObjectKey) {
        if let Some(claim) =
            self.claims.get(&object.name).filter(|_| object.kind == ObjectKind::PersistentVolumeClaim)
        {
            let id = self.desired.id(Pool::Voters, claim.ordinal);
            let is_bound = claim.binding == PvcPhase::Bound;
            assert!(!is_bound || !self.members.is_voter(id), "the disk of voter {id} is deleted");
        }

        self.objects.remove(object);
        self.edited.remove(object);
        match object.kind {
            ObjectKind::StatefulSet => {
                self.sets.retain(|pool, _| self.desired.pool_name(*pool) != object.name)
            }
            ObjectKind::PersistentVolumeClaim => {
                if let Some(claim) = self.claims.get_mut(&object.name) {
                    claim.binding = PvcPhase::Terminating;
                }
                self.end_claims();
            }
            ObjectKind::CronJob => {
                // The garbage collector takes its Secret, unless that has lost its owner since the operator looked.
                let secret = ObjectKey { kind: ObjectKind::Secret, name: object.name.clone() };
                if !self.edited.remove(&secret) {
                    self.objects.remove(&secret);
                }
            }
            ObjectKind::ServiceAccount
            | ObjectKind::Secret
            | ObjectKind::ConfigMap
            | ObjectKind::Service
            | ObjectKind::PodDisruptionBudget
            | ObjectKind::NetworkPolicy
            | ObjectKind::Job
            | ObjectKind::Certificate => {}
        }
        self.say(format!("delete {:?} {}", object.kind, object.name));
    }

    pub(super) fn write(&mut self, object: &ManagedObject) {
        let mut json = object.json.clone();
        self.edited.remove(&object.key());
        match object.kind {
            ObjectKind::Secret => {
                self.objects.insert(object.key(), json);
                return self.write_secret(object);
            }
            ObjectKind::StatefulSet => {
                let set: StatefulSet = typed(json.clone());
                let spec = set.spec.expect("a set has a spec");
                let annotations = set.metadata.annotations.as_ref().expect("annotated");
                let stable = &annotations[STABLE_TEMPLATE];
                let pool = if object.key().name == "main" { Pool::Voters } else { Pool::Observers };
                let summary = StatefulSetSummary {
                    replicas: spec.replicas.expect("given") as u32,
                    template: spec.template,
                    stable: serde_json::from_str(stable).ok(),
                    claims: spec.volume_claim_templates.iter().flatten().map(claim_size).collect(),
                    refusal: self.sets.get(&pool).and_then(|set| set.refusal.clone()),
                    migrating: annotations.get(MOVING_VOLUMES).map(|it| volume_names(it)).unwrap_or_default(),
                };
                let is_parked =
                    summary.stable.as_ref().map(template_hash) == Some(template_hash(&summary.template));
                let state = if is_parked { "parked" } else { "new" };
                self.say(format!("set {}: {} pods, template {state}", object.key().name, summary.replicas));
                self.sets.insert(pool, summary);
            }
            ObjectKind::PersistentVolumeClaim => {
                return self.write_claim(object);
            }
            // The API server keeps a policy that a write leaves out. Here the default is no field.
            ObjectKind::Service if json["spec"]["ipFamilyPolicy"].is_null() => {
                let old = self.objects.get(&object.key()).map(|old| old["spec"]["ipFamilyPolicy"].clone());
                if let Some(old) = old.filter(|old| !old.is_null() && old != "SingleStack") {
                    json["spec"]["ipFamilyPolicy"] = old;
                }
            }
            // cert-manager has one CA here.
            ObjectKind::Certificate => {
                self.secrets.insert("main-tls".to_owned(), self.secrets["company-a"].clone());
            }
            ObjectKind::PodDisruptionBudget => self.check_budget(&typed(json.clone())),
            ObjectKind::Job => return self.take_backup(&object.json),
            ObjectKind::ConfigMap => {
                self.tell_links(&typed(json.clone()));
                self.publish_cas(&json);
            }
            ObjectKind::ServiceAccount
            | ObjectKind::Service
            | ObjectKind::NetworkPolicy
            | ObjectKind::CronJob => {}
        }

        self.objects.insert(object.key(), json);
    }

    fn check_budget(&mut self, budget: &PodDisruptionBudget) {
        let spec = budget.spec.clone().expect("a budget has a spec");
        let named = spec.selector.and_then(|selector| selector.match_expressions?.pop()?.values);
        let number = match (spec.max_unavailable, spec.min_available, &named) {
            (Some(IntOrString::Int(number)), None, None) => number,
            (None, Some(IntOrString::Int(needed)), Some(pods)) => pods.len() as i32 - needed,
            other => panic!("the budget has no number: {other:?}"),
        };
        for voter in self.members.voters() {
            let pod = self.desired.locate(voter.id).map(|(pool, at)| self.desired.pod_name(pool, at));
            let is_counted = pod.zip(named.as_ref()).is_none_or(|(pod, named)| named.contains(&pod));
            assert!(is_counted, "the budget omits the voter {}", voter.id);
        }
        let voters = self.members.voters().count() as i32;
        assert!(number <= ((voters - 1) / 2).max(1), "{number} of {voters} voters may be evicted");
        let policy = budget.spec.as_ref().and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
        let others = if policy == Some("AlwaysAllow") { ", and every broken one" } else { "" };
        let of = named.map(|pods| format!(" of {}", pods.join(", "))).unwrap_or_default();
        self.say(format!("budget: {number}{of} may be evicted{others}"));
    }

    fn write_claim(&mut self, object: &ManagedObject) {
        let claim: PersistentVolumeClaim = typed(object.json.clone());
        let (name, size, class) = claim_size(&claim);
        if !self.claims.contains_key(&name) {
            assert!(self.desired.workload.application().is_some(), "only claims that exist are written");
            let ordinal =
                name.rsplit('-').next().and_then(|it| it.parse().ok()).expect("a claim has a number");
            self.make_claim(name.clone(), ordinal, &size, &class);
        }
        self.own(&object.key(), claim.metadata.owner_references.as_deref());
        let metadata = &mut self.objects.get_mut(&object.key()).expect("it has owners")["metadata"];

        // The labels with which every PVC is created belong to another field manager, so no write changes them.
        let labels = claim.metadata.labels.iter().flatten();
        let is_own = |key: &str| {
            key == DETACHED || !key.starts_with("app.kubernetes.io/") && !key.starts_with("quorate.dev/")
        };
        let labels = serde_json::Map::from_iter(
            labels.filter(|(key, _)| is_own(key)).map(|(key, value)| (key.clone(), value.as_str().into())),
        );
        (metadata["labels"], metadata["annotations"]) =
            (labels.into(), serde_json::json!(claim.metadata.annotations));

        let is_detached = claim.metadata.labels.iter().flatten().any(|(key, _)| key == DETACHED);
        let summary = self.claims.get_mut(&name).expect("it exists by now");
        summary.attachment = if is_detached { PvcUsage::Detached } else { PvcUsage::InUse };
        assert!(!size.is_empty(), "a claim keeps its size");
        if summary.requested != size {
            (summary.requested, summary.capacity) = (size.clone(), size.clone());
            self.say(format!("claim {name} grows to {size}"));
        }
    }

    fn write_secret(&mut self, secret: &ManagedObject) {
        let identity = crate::tests::tls::read(secret, &mut self.certificates);
        // A certificate's start is by the real clock.
        if let SecretContent::Valid(pair) = &mut self.certificates.pair {
            pair.from_ms = pair.from_ms.max(pair.until_ms - pair.lifetime.map_or(0, |it| it.0.cast_signed()));
        }

        let Some(identity) = identity else { return };
        if self.ensemble_id.is_empty() {
            self.members = identity.members.clone();
            self.ensemble_id.clone_from(&identity.ensemble_id);
        }
        if identity.former_ids.contains(&self.ensemble_id) {
            // Members of a copy replace the id on their disks, and take the new addresses.
            self.ensemble_id.clone_from(&identity.ensemble_id);
            self.members = identity.members.clone();
            self.moving.retain(|id| !identity.members.is_voter(*id));
            let configs = self.disks.values_mut().filter_map(|disk| disk.config.as_mut());
            configs.for_each(|config| config.clone_from(&identity.members));
        }
        let on_disks = self.unread_order(&identity).map_or(identity.ensemble_id.clone(), |it| it.ensemble_id);
        assert!(
            [&identity.ensemble_id, &on_disks].contains(&&self.ensemble_id),
            "a new id locks the members out of their disks"
        );
        let has_token = identity.bootstrap.is_some();
        let had_token = self.identity.as_ref().is_some_and(|old| old.bootstrap.is_some());
        if has_token && identity.members.version > self.members.version {
            self.members = identity.members.clone();
            self.moving.clear();
        }
        if has_token && self.disks.values().all(|disk| disk.config.is_none()) {
            self.members.members.clone_from(&identity.members.members);
        }
        if had_token && !has_token {
            self.say("the bootstrap token is gone".to_owned());
        }
        self.identity = Some(identity);
    }
}
