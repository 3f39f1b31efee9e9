//! Derives the leader, the members in sync and each pool's templates from the observed state.
//!
//! Invariants:
//! * a leader counts only if a quorum of its config reports the same leader and epoch;
//! * a report counts only if it comes from this ensemble, and from the server that its pod should run.
//!
//! See also: the decisions that use it (`membership`, `rollout`, `repair`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::identity;
use super::target::{self, HoldReason, Target};
#[cfg(test)]
use super::tests::template_cache::template as render_template;
use super::workload_steps::{self, WorkloadSteps};
use crate::base::{EnsembleConfig, Millis, ServerId};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::Identity;
use crate::observe::member_report::{DiskState, MemberReport, Role};
use crate::observe::observed_state::{ObservedState, PodState, PodSummary};
#[cfg(not(test))]
use crate::render::template as render_template;
use crate::render::{self, TEMPLATE_HASH};

/// The observed state with everything that decisions have in common.
pub struct EnsembleView<'a> {
    /// Desired state, adapted to the existing volumes and certificates.
    pub desired: &'a EffectiveState,
    pub observed: &'a ObservedState,
    /// Current time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The existing identity, or the one that is about to be written.
    pub identity: Identity,
    /// The committed config; without a leader, the last known one.
    pub members: EnsembleConfig,
    /// The report of the current leader.
    pub leader: Option<&'a MemberReport>,
    /// Two servers that both lead in the same epoch.
    pub split: Option<(ServerId, ServerId)>,
    /// Valid reports by server.
    pub reports: BTreeMap<ServerId, &'a MemberReport>,
    pub templates: BTreeMap<Pool, PoolTemplates>,
    targets: BTreeMap<Pool, Target>,
    /// The steps that depend on where the members run.
    pub(super) steps: &'static dyn WorkloadSteps,
}

/// The pod templates of a pool.
pub struct PoolTemplates {
    /// The template for the current spec.
    pub target: PodTemplateSpec,
    pub target_hash: String,
    /// The last template on which every member was healthy; the target template if there is none yet.
    pub stable: PodTemplateSpec,
    pub stable_hash: String,
    /// Hash of the StatefulSet's current template; empty without a StatefulSet.
    pub current_hash: String,
    /// While members get a log volume: the target template without that volume.
    pub without_log: Option<PodTemplateSpec>,
}

impl PoolTemplates {
    /// Returns whether the target template has not proved itself yet.
    pub fn is_target_new(&self) -> bool {
        self.target_hash != self.stable_hash
    }

    /// Returns whether new pods are created from the target template, with or without its log volume.
    pub fn is_new_in_force(&self) -> bool {
        let without_log = self.without_log.as_ref().map(template_hash);
        self.current_hash == self.target_hash || Some(&self.current_hash) == without_log.as_ref()
    }
}

impl<'a> EnsembleView<'a> {
    /// Derives the view; `None` if the Secret with the identity is invalid.
    pub fn new(
        desired: &'a EffectiveState,
        observed: &'a ObservedState,
        now_ms: i64,
    ) -> Option<EnsembleView<'a>> {
        let identity = identity::current(desired, observed)?;
        let reports = valid_reports(desired, observed, &identity.ensemble_id);
        let leader = leader(&reports);

        // Members that the operator assigned after a copy or a recovery have a higher version than a leader's old config.
        let committed = leader.map(|leader| &leader.members);
        let committed = committed.filter(|members| members.version >= identity.members.version);

        let mut view = EnsembleView {
            desired,
            observed,
            now_ms,
            members: committed.unwrap_or(&identity.members).clone(),
            identity,
            leader,
            split: split_brain(&reports),
            reports,
            templates: Pool::ALL.map(|pool| (pool, templates(desired, observed, pool))).into(),
            targets: BTreeMap::new(),
            steps: workload_steps::of(desired),
        };
        view.targets = Pool::ALL.map(|pool| (pool, target::decide(&view, pool))).into();
        Some(view)
    }

    /// Returns whether the ensemble has not committed its first transaction yet.
    pub fn is_bootstrapping(&self) -> bool {
        self.identity.bootstrap.is_some()
    }

    /// Returns whether the members follow another ensemble, unless they were promoted just now.
    pub fn follows(&self) -> bool {
        self.is_bootstrapping() && self.desired.bootstrap.follow.is_some()
    }

    pub fn templates(&self, pool: Pool) -> &PoolTemplates {
        &self.templates[&pool]
    }

    /// Returns which template the new pods of a pool get.
    pub(super) fn target(&self, pool: Pool) -> &Target {
        &self.targets[&pool]
    }

    /// Returns whether the creation of a pool's StatefulSet must wait, since its only template is held back.
    pub(super) fn is_new_set_held(&self, pool: Pool) -> bool {
        !self.observed.sets.contains_key(&pool)
            && matches!(self.target(pool), Target::Held(HoldReason::MemoryLimit(_)))
    }

    /// Returns the id of a pod's server.
    pub fn id_of(&self, pod: &PodSummary) -> ServerId {
        self.desired.id(pod.pool, pod.ordinal)
    }

    /// Returns the pod of a server, if it exists.
    pub fn pod_of(&self, id: ServerId) -> Option<&'a PodSummary> {
        let (pool, ordinal) = self.desired.locate(id)?;
        self.observed.pod(pool, ordinal)
    }

    /// Returns the lag of a server in transactions. `None` if the leader does not count it as in sync, or if it has no vote
    /// until its disk is filled.
    pub fn lag(&self, id: ServerId) -> Option<u64> {
        self.leader?.synced.get(&id).copied().filter(|_| !self.has_incomplete_disk(id))
    }

    /// Returns whether a voter's disk is empty or incomplete, so that it has no vote until a leader has filled the disk.
    pub fn has_incomplete_disk(&self, id: ServerId) -> bool {
        self.reports.get(&id).is_some_and(|report| report.disk != DiskState::Complete)
    }

    /// Returns whether a server is in sync with the leader.
    pub fn is_in_sync(&self, id: ServerId) -> bool {
        self.lag(id).is_some_and(|lag| lag <= self.desired.catch_up.max_lag)
    }

    /// Returns whether a server reports a version before the oldest one that the operator runs.
    pub fn is_too_old(&self, id: ServerId) -> bool {
        self.reports.get(&id).is_some_and(|report| report.is_too_old)
    }

    /// Returns whether a server is in sync, not too old, and its pod is ready.
    pub fn is_healthy(&self, id: ServerId) -> bool {
        let is_ready = |pod: &PodSummary| pod.condition == PodState::Running && pod.ready_since_ms.is_some();
        self.is_in_sync(id) && !self.is_too_old(id) && self.pod_of(id).is_some_and(is_ready)
    }

    /// Returns whether a server is healthy, and its pod has been ready for this long.
    pub fn is_healthy_for(&self, id: ServerId, time: Millis) -> bool {
        let ready_ms = self.pod_of(id).and_then(|pod| pod.ready_for_ms(self.now_ms));
        self.is_healthy(id) && ready_ms.is_some_and(|ready_ms| ready_ms >= time.0)
    }

    /// Returns the voters of the committed config that are in sync.
    pub fn in_sync_voters(&self) -> BTreeSet<ServerId> {
        self.members.voters().map(|member| member.id).filter(|id| self.is_in_sync(*id)).collect()
    }

    /// Returns the voters in sync that have just replied. The leader needs up to `syncLimit` to notice that a follower hangs.
    /// Until then only a missing report shows it.
    pub fn responsive_voters(&self) -> BTreeSet<ServerId> {
        self.in_sync_voters().into_iter().filter(|id| self.reports.contains_key(id)).collect()
    }

    /// Returns whether a server can be expected to stay in sync. After a crash, or on a template that has not proved itself, it
    /// must have been healthy for `rollout.settleSeconds`.
    pub fn is_steady(&self, id: ServerId) -> bool {
        let is_proven =
            |pod: &PodSummary| pod.restarts == 0 && pod.template_hash == self.templates(pod.pool).stable_hash;
        self.is_healthy_for(id, self.desired.rollout.settle)
            || self.is_in_sync(id) && self.pod_of(id).is_some_and(is_proven)
    }

    /// Returns the ordinals of the pool's members in the committed config.
    pub fn ordinals(&self, pool: Pool) -> impl Iterator<Item = u32> + '_ {
        let places = self.members.members.keys().filter_map(|id| self.desired.locate(*id));
        places.filter(move |(at, _)| *at == pool).map(|(_, ordinal)| ordinal)
    }

    /// Returns whether a pod was created from another template than the target.
    pub fn is_outdated(&self, pod: &PodSummary) -> bool {
        pod.template_hash != self.templates(pod.pool).target_hash
    }

    /// Returns the pods that were created from another template than the target.
    pub fn outdated(&self) -> impl Iterator<Item = &'a PodSummary> + '_ {
        self.observed.pods.iter().filter(|pod| self.is_outdated(pod))
    }

    /// Returns the identity of a server's disk, from its report or else from the last status.
    pub fn incarnation(&self, id: ServerId) -> Option<String> {
        let reported = self.reports.get(&id).and_then(|report| report.incarnation.clone());
        let last_status = self.observed.status.members.iter().find(|member| member.id == id.0);
        reported
            .or_else(|| last_status.map(|member| member.incarnation.clone()).filter(|text| !text.is_empty()))
    }
}

/// Returns the reports by server id, without those of other ensembles and of servers with the wrong id.
fn valid_reports<'a>(
    desired: &EffectiveState,
    observed: &'a ObservedState,
    ensemble_id: &str,
) -> BTreeMap<ServerId, &'a MemberReport> {
    let valid_report = |pod: &PodSummary| {
        let report = observed.reports.get(&pod.name)?;
        let is_ours = report.ensemble_id.as_deref().is_none_or(|at| at == ensemble_id);
        (report.id == desired.id(pod.pool, pod.ordinal) && is_ours).then_some((report.id, report))
    };
    observed.pods.iter().filter_map(valid_report).collect()
}

/// Returns the server that leads in the highest epoch, if a quorum of its own config follows it there. A leader that was
/// isolated from the others may still report itself as one.
pub(super) fn leader<'a>(reports: &BTreeMap<ServerId, &'a MemberReport>) -> Option<&'a MemberReport> {
    let leads = |report: &&MemberReport| report.role == Role::Leader && report.leader == Some(report.id);
    let leader = reports.values().copied().filter(leads).max_by_key(|report| report.epoch)?;

    let agrees = |other: &&&MemberReport| other.leader == Some(leader.id) && other.epoch == leader.epoch;
    let agreeing: BTreeSet<ServerId> = reports.values().filter(agrees).map(|report| report.id).collect();
    leader.members.is_quorum(&agreeing).then_some(leader)
}

/// Returns two servers that both lead in the same epoch. Reports with epoch 0 are ignored: their epoch is unknown.
pub(super) fn split_brain(reports: &BTreeMap<ServerId, &MemberReport>) -> Option<(ServerId, ServerId)> {
    let is_leader = |report: &&&MemberReport| report.role == Role::Leader && report.epoch > 0;
    let leaders: Vec<_> = reports.values().filter(is_leader).collect();
    leaders.iter().enumerate().find_map(|(index, leader)| {
        let twin = leaders[index + 1..].iter().find(|other| other.epoch == leader.epoch)?;
        Some((leader.id, twin.id))
    })
}

fn templates(desired: &EffectiveState, observed: &ObservedState, pool: Pool) -> PoolTemplates {
    let set = observed.sets.get(&pool);
    let stable = set.and_then(|set| set.stable.clone());

    // Another version of the operator may render a different template. While the spec is the same, the stable template remains
    // the target, so that an upgrade of the operator restarts no member.
    let wanted = render_template(desired, pool);
    let is_answer = |stable: &PodTemplateSpec| {
        template_hash(stable) == template_hash(&wanted) || render::matches_spec(stable, desired, pool)
    };
    let wanted = stable.clone().filter(is_answer).unwrap_or(wanted);
    let wanted_hash = template_hash(&wanted);
    let stable = stable.unwrap_or_else(|| wanted.clone());

    let gets_log = render::has_log_claim(&wanted) && !render::has_log_claim(&stable);
    let without_log = || render::template(&EffectiveState { data_log: None, ..desired.clone() }, pool);

    // A LimitRange may be newer than the stable template, and must not keep its pods from returning.
    let fit = |template| observed.default_limits.fit(template, &desired.spec);
    PoolTemplates {
        without_log: gets_log.then(without_log).map(fit),
        target: fit(wanted),
        target_hash: wanted_hash,
        stable_hash: template_hash(&stable),
        stable: fit(stable),
        current_hash: set.map(|set| template_hash(&set.template)).unwrap_or_default(),
    }
}

/// Returns the hash in the template's annotation; empty if it has none.
pub fn template_hash(template: &PodTemplateSpec) -> String {
    annotation(template, TEMPLATE_HASH)
}

/// Returns an annotation of the pods of a template; empty if they have none.
pub fn annotation(template: &PodTemplateSpec, name: &str) -> String {
    let annotations = template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
    annotations.and_then(|annotations| annotations.get(name)).cloned().unwrap_or_default()
}
