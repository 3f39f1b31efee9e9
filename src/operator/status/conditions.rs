//! The conditions of an ensemble.
//!
//! Invariants:
//! * every reason is documented, since programs may depend on it.
//!
//! See also: the other modules of the status.

use std::borrow::Cow;
use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{
    FOLLOWING, backup, certificates, degraded, disks, now, ready, restarts, restore, source, spec, version,
    volumes,
};
use crate::base::ServerId;
use crate::crd::{ConditionReason, ConditionStatus, ConditionType, EnsemblePhase, QuorumHealth};
use crate::observe::observed_state::{ObservedState, PodState, PodSummary};
use crate::plan::{EnsembleView, Plan, Reason, RolloutProgress, RolloutStage, identity};
use crate::render;
use crate::runtime::installation;

/// Time for which a pod may still be shown as ready after its server has stopped.
const READINESS_LAG_MS: i64 = 30_000;
/// Reason while members may serve, but the operator cannot read their reports.
pub(super) const UNREACHABLE: &str = "VotersUnreachable";
/// Reason while the operator restarts members.
pub(super) const ROLLING_UPDATE: &str = "RollingUpdate";
/// Message of conditions while the members follow another ensemble.
pub(super) const FOLLOWING_TEXT: &str =
    "the members follow another ensemble; promote them with `kubectl quorate promote`";
/// Message while the members of a copy, or members that were hibernated, have no leader yet.
pub(super) const RESUMING: &str = "starting the members on their existing volumes";
/// Message while the annotation `quorate.dev/paused` is set.
pub(super) const PAUSED: &str = "quorate.dev/paused is true: the operator changes nothing";

/// Whether the ensemble has a quorum that serves writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuorumState {
    /// Writes are served, and either all voters are in sync or one more may fail.
    Healthy,
    /// Writes are served, but a voter is missing, and no other may fail.
    AtRisk,
    /// Writes are not served.
    Lost,
    /// The operator cannot know: members are ready, but their reports cannot be read.
    Unknown,
    /// Members start for the first time, or after they were stopped, and have not elected a leader yet.
    Starting,
    /// No member is to run: the ensemble is hibernated, or an unconfirmed copy.
    Stopped,
}

impl QuorumState {
    /// Returns the value of `status.quorum.state`.
    pub(super) fn health(self, view: &EnsembleView<'_>) -> QuorumHealth {
        match self {
            QuorumState::Healthy if super::version::old_members(view).is_some() => QuorumHealth::Unknown,
            QuorumState::Healthy => QuorumHealth::Healthy,
            QuorumState::AtRisk => QuorumHealth::AtRisk,
            QuorumState::Lost => QuorumHealth::Lost,
            QuorumState::Unknown | QuorumState::Starting => QuorumHealth::Unknown,
            QuorumState::Stopped => QuorumHealth::None,
        }
    }
}

/// A condition before its transition time is set.
pub(super) struct NewCondition {
    kind: ConditionType,
    status: ConditionStatus,
    /// One of the operator's, or the code of a member's condition.
    reason: Cow<'static, str>,
    message: String,
}

impl NewCondition {
    pub(super) fn yes(
        kind: ConditionType,
        code: impl Into<Cow<'static, str>>,
        text: impl Into<String>,
    ) -> NewCondition {
        NewCondition { kind, status: ConditionStatus::True, reason: code.into(), message: text.into() }
    }

    pub(super) fn no(kind: ConditionType, code: &'static str, text: impl Into<String>) -> NewCondition {
        NewCondition { kind, status: ConditionStatus::False, reason: code.into(), message: text.into() }
    }

    pub(super) fn undecided(kind: ConditionType, code: &'static str, text: &str) -> NewCondition {
        NewCondition { kind, status: ConditionStatus::Unknown, reason: code.into(), message: text.into() }
    }

    /// Returns a condition that is unknown while the operator cannot read the members' reports.
    pub(super) fn unknown(kind: ConditionType, code: &'static str, view: &EnsembleView<'_>) -> NewCondition {
        NewCondition::undecided(kind, code, &unreachable_message(view))
    }

    /// Returns a condition that is False for the reason `problem`, or True without one.
    pub(super) fn unless(
        kind: ConditionType,
        problem: Option<Reason>,
        code: &'static str,
        text: impl Into<String>,
    ) -> NewCondition {
        match problem {
            Some(problem) => NewCondition::no(kind, problem.code, problem.text),
            None => NewCondition::yes(kind, code, text),
        }
    }

    /// Adds the transition time, which is kept while the condition's status stays the same.
    pub(super) fn into_condition(self, old: &[Condition], generation: i64, now_ms: i64) -> Condition {
        let before =
            old.iter().find(|condition| condition.type_ == self.kind && condition.status == self.status);
        Condition {
            type_: self.kind.name().to_owned(),
            status: self.status.name().to_owned(),
            reason: self.reason.into_owned(),
            message: self.message,
            observed_generation: Some(generation),
            last_transition_time: before
                .map_or_else(|| now(now_ms), |before| before.last_transition_time.clone()),
        }
    }
}

/// Returns whether the ensemble has a quorum that serves writes.
pub(super) fn quorum(view: &EnsembleView<'_>) -> QuorumState {
    if view.desired.size == 0 || is_copy(view) {
        return QuorumState::Stopped;
    }

    // The pods that a hibernation stops may still serve when the ensemble is woken. Their end is no outage.
    let is_resuming = is_resuming(view);
    let mut level = view.in_sync_voters();
    if is_resuming {
        level.retain(|id| view.pod_of(*id).is_none_or(|pod| pod.condition != PodState::Terminating));
    }

    // A missing quorum is an outage only if the operator can see the members, and they had one to lose.
    if !view.members.is_quorum(&level) {
        return if view.leader.is_none() && may_serve_unreachable(view) {
            QuorumState::Unknown
        } else if view.is_bootstrapping() || is_resuming {
            QuorumState::Starting
        } else {
            QuorumState::Lost
        };
    }

    // One or two voters can never lose one. That is normal for them, and not a risk.
    let voters = view.members.voters().count();
    let can_lose = level.len() > voters / 2 + 1;
    if can_lose || level.len() == voters { QuorumState::Healthy } else { QuorumState::AtRisk }
}

/// Returns whether no member runs because the disks are copies of another ensemble's disks.
pub(super) fn is_copy(view: &EnsembleView<'_>) -> bool {
    identity::original(view.desired, view.observed).is_some()
}

/// Returns whether the members of a copy start for the first time. The phase stays `Pending` until they have a leader.
pub(super) fn is_starting_copy(view: &EnsembleView<'_>, quorum: QuorumState) -> bool {
    quorum == QuorumState::Starting && view.observed.status.phase == EnsemblePhase::Pending
}

/// Returns whether the ensemble has not served since it was stopped, and its members may still be starting.
fn is_resuming(view: &EnsembleView<'_>) -> bool {
    let available = view.observed.status.condition(ConditionType::Available);
    let was_stopped =
        available.is_some_and(|available| available.reason == ConditionReason::NoClientEndpoint);

    // The state of the quorum is `None` while the members are stopped, and `Unknown` from their start.
    let quorum = &view.observed.status.quorum;
    let start = quorum.since.as_ref().filter(|_| quorum.state != QuorumHealth::None);
    let elapsed_ms = start.map_or(0, |start| view.now_ms - start.0.as_millisecond());
    was_stopped && u64::try_from(elapsed_ms).unwrap_or(0) <= view.desired.rollout.member_timeout.0
}

/// Returns whether a quorum may follow a leader that the operator cannot see. The kubelet, which network policies do not block,
/// reports a member as ready only while the member serves.
fn may_serve_unreachable(view: &EnsembleView<'_>) -> bool {
    let silent: BTreeSet<ServerId> = silent(view).map(|(pod, _)| view.id_of(pod)).collect();
    let follows = |id: &ServerId| view.reports.get(id).is_some_and(|report| report.leader.is_some());
    let voters = view.members.voters().map(|member| member.id);
    let serving = voters.filter(|id| silent.contains(id) || follows(id)).collect();
    !silent.is_empty() && view.members.is_quorum(&serving)
}

/// Returns the pods that are ready, but whose reports cannot be read, each with the error.
fn silent<'a>(view: &EnsembleView<'a>) -> impl Iterator<Item = (&'a PodSummary, &'a str)> {
    let observed = view.observed;
    let is_ready = |pod: &&PodSummary| pod.condition == PodState::Running && pod.ready_since_ms.is_some();
    let error = |pod: &'a PodSummary| Some((pod, observed.unreachable.get(&pod.name)?.as_str()));
    observed.pods.iter().filter(is_ready).filter_map(error)
}

/// Returns a message with the unreachable pods. If they stay ready, it has the ports that network policies have to open.
fn unreachable_message(view: &EnsembleView<'_>) -> String {
    let (pods, errors): (Vec<&str>, Vec<&str>) =
        silent(view).map(|(pod, error)| (pod.name.as_str(), error)).unzip();
    let error = errors.first().copied().unwrap_or_default();
    let text =
        format!("pods {} are ready, but the operator cannot read their reports: {error}", pods.join(", "));

    let own = render::tls_secret_name(view.desired);
    let mut secrets = silent(view).filter_map(|(pod, _)| pod.certificate_secret.as_ref());
    if let Some(mounted) = secrets.find(|name| **name != own) {
        return format!(
            "{text}; they mount Secret {mounted}, which must trust the CA of Secret {own} and the other way round: see \
             docs/reference/access-rules.md#move-to-another-ca"
        );
    }

    let quorum = &view.observed.status.quorum;
    let since = quorum.since.as_ref().filter(|_| quorum.state == QuorumHealth::Unknown);
    if since.is_none_or(|since| view.now_ms - since.0.as_millisecond() < READINESS_LAG_MS) {
        return text;
    }

    let (ports, namespace) = (&view.desired.spec.network.ports, &view.desired.namespace);
    format!(
        "{text}; allow TCP from the operator's pods to ports {} (admin) and {} (client) of these pods in the network \
         policies of namespace {namespace}",
        ports.admin, ports.client,
    )
}

/// Returns every condition. `plan` contains all pending actions, even those that a pause postpones.
pub(super) fn all(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> Vec<NewCondition> {
    let [ready, stalled] = ready::conditions(view, plan, quorum);
    let scale_blocker = plan.progress.scale_blocker.clone();
    let conditions = vec![
        ready,
        stalled,
        available(view, quorum),
        progressing(view, plan, quorum),
        degraded::degraded(view, plan, quorum),
        initialized(view),
        quorum_lost(view, quorum),
        membership_in_sync(view, plan),
        NewCondition::unless(
            ConditionType::ScaleAllowed,
            scale_blocker,
            "ReadyToScale",
            "the number of members can be changed",
        ),
        rollout_complete(view, plan),
        version::condition(view),
        volumes::storage_healthy(view),
        disks::condition(view),
        certificates::condition(view),
        split_brain(view),
        spec::accepted(view),
        sole_operator(view),
        paused(view.observed),
    ];

    let optional = backup::conditions(view).into_iter().chain(restore::data_loss(view));
    conditions.into_iter().chain(optional).chain(source::conditions(view)).collect()
}

fn available(view: &EnsembleView<'_>, quorum: QuorumState) -> NewCondition {
    let full = disks::is_refusing_all_writes(view)
        .then(|| Reason::new(ConditionReason::DiskFull.name(), "only reads are served"));
    let served = match view.leader.is_some_and(|leader| leader.memory.growth_refused) {
        true => "reads are served, but only writes that do not enlarge the tree",
        false => "reads and writes are served",
    };
    match quorum {
        QuorumState::Healthy | QuorumState::AtRisk => {
            NewCondition::unless(ConditionType::Available, full, "QuorumServing", served)
        }
        QuorumState::Starting
            if view.follows() && view.observed.pods.iter().any(|pod| pod.ready_since_ms.is_some()) =>
        {
            NewCondition::unless(
                ConditionType::Available,
                full,
                FOLLOWING,
                "the members serve the data of the followed ensemble",
            )
        }
        QuorumState::Starting if !view.is_bootstrapping() => {
            NewCondition::no(ConditionType::Available, ConditionReason::NoClientEndpoint.name(), RESUMING)
        }
        QuorumState::Lost | QuorumState::Starting => {
            NewCondition::no(ConditionType::Available, "NoLeader", "no leader with a quorum is known")
        }
        QuorumState::Unknown => NewCondition::unknown(ConditionType::Available, "Unknown", view),
        QuorumState::Stopped => NewCondition::no(
            ConditionType::Available,
            ConditionReason::NoClientEndpoint.name(),
            if is_copy(view) {
                "no member starts until the copy is confirmed"
            } else {
                "the ensemble is hibernated"
            },
        ),
    }
}

fn progressing(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> NewCondition {
    if view.observed.orders.pause.is_some() {
        return NewCondition::no(ConditionType::Progressing, ConditionReason::Idle.name(), PAUSED);
    }
    if let Some(Reason { code, text }) = restore::progress(view) {
        return NewCondition::yes(ConditionType::Progressing, code, text);
    }
    if view.follows() {
        return NewCondition::yes(ConditionType::Progressing, FOLLOWING, FOLLOWING_TEXT);
    }
    if view.is_bootstrapping() && view.desired.size > 0 {
        return NewCondition::yes(ConditionType::Progressing, "Bootstrapping", "starting the first members");
    }
    if quorum == QuorumState::Starting {
        let reason = if is_starting_copy(view, quorum) { "Bootstrapping" } else { "Scaling" };
        return NewCondition::yes(ConditionType::Progressing, reason, RESUMING);
    }

    // Servers that someone else added stay for good, so that difference is no progress.
    if let Some(difference) = &plan.progress.membership_difference
        && difference.code != ConditionReason::ExternalDrift
    {
        return NewCondition::yes(ConditionType::Progressing, "Scaling", difference.text.clone());
    }

    let RolloutProgress { stage, message, .. } = &plan.progress.rollout;
    let (_, reason, _) = stage_reasons(*stage);
    if let Some(id) = restarts::awaited_member(view).filter(|_| reason == ConditionReason::Idle) {
        return NewCondition::yes(
            ConditionType::Progressing,
            ROLLING_UPDATE,
            format!("restarting server {id}"),
        );
    }

    let text = if *stage == RolloutStage::Done { "no change is in progress" } else { message };
    if reason == ConditionReason::Idle {
        return NewCondition::no(ConditionType::Progressing, reason, text);
    }
    NewCondition::yes(ConditionType::Progressing, reason, text)
}

/// Returns the reasons of `Ready`, `Progressing` and `RolloutComplete` in a stage of the rollout. `Progressing` is False if its
/// reason is `Idle`, and True otherwise.
pub(super) fn stage_reasons(stage: RolloutStage) -> (&'static str, &'static str, &'static str) {
    match stage {
        RolloutStage::Done => ("AllMembersSynced", ConditionReason::Idle.name(), "UpToDate"),
        RolloutStage::Repair
        | RolloutStage::Observers
        | RolloutStage::Followers
        | RolloutStage::HandOver
        | RolloutStage::Leader
        | RolloutStage::Soak => (ROLLING_UPDATE, ROLLING_UPDATE, "InProgress"),
        RolloutStage::WaitingForApproval => ("WaitingForApproval", "WaitingForApproval", "InProgress"),
        RolloutStage::WaitingForRestart => ("WaitingForRestart", "WaitingForRestart", "InProgress"),
        RolloutStage::Stalled => ("RolloutStalled", "DeadlineExceeded", "Stalled"),
        RolloutStage::Paused => ("Paused", ConditionReason::Idle.name(), "Paused"),
        RolloutStage::VersionSkipRefused => {
            ("VersionSkipRefused", ConditionReason::Idle.name(), "VersionSkipRefused")
        }
        RolloutStage::DowngradeRefused => {
            ("DowngradeRefused", ConditionReason::Idle.name(), "DowngradeRefused")
        }
    }
}

fn initialized(view: &EnsembleView<'_>) -> NewCondition {
    if view.follows() {
        NewCondition::no(ConditionType::Initialized, FOLLOWING, FOLLOWING_TEXT)
    } else if view.is_bootstrapping() {
        NewCondition::no(ConditionType::Initialized, "WaitingForFirstLeader", "waiting for the first leader")
    } else if let Some(Reason { code, text }) = restore::origin(view) {
        NewCondition::yes(ConditionType::Initialized, code, text)
    } else {
        NewCondition::yes(
            ConditionType::Initialized,
            "FirstCommitSeen",
            "the ensemble has elected its first leader",
        )
    }
}

/// Returns `QuorumLost`. A restore or a recovery starts the members like those of a new ensemble, but the outage goes on until
/// they serve.
fn quorum_lost(view: &EnsembleView<'_>, quorum: QuorumState) -> NewCondition {
    let before = view.observed.status.condition(ConditionType::QuorumLost);
    let goes_on = before.is_some_and(|before| before.status == ConditionStatus::True)
        && match quorum {
            QuorumState::Starting => !view.follows(),
            QuorumState::Unknown => view.is_bootstrapping(),
            QuorumState::Stopped => view.desired.spec.replicas > 0,
            QuorumState::Healthy | QuorumState::AtRisk | QuorumState::Lost => false,
        };
    if goes_on {
        let (code, text) = match view.desired.bootstrap.restore {
            Some(_) => {
                ("Restoring", "no member serves until the backup is restored; see the condition Ready")
            }
            None => (
                disks::VOTERS_RESTARTING,
                "the members have not elected a leader yet; see the condition Ready",
            ),
        };
        return NewCondition::yes(ConditionType::QuorumLost, code, text);
    }

    match quorum {
        QuorumState::Healthy | QuorumState::AtRisk => {
            NewCondition::no(ConditionType::QuorumLost, "QuorumPresent", "a quorum of the voters is in sync")
        }
        QuorumState::Stopped => {
            NewCondition::no(ConditionType::QuorumLost, "QuorumPresent", "the operator runs no members")
        }
        QuorumState::Starting => NewCondition::no(
            ConditionType::QuorumLost,
            "QuorumPresent",
            "the members are starting and have not elected a leader yet",
        ),
        QuorumState::Unknown => NewCondition::unknown(ConditionType::QuorumLost, UNREACHABLE, view),
        QuorumState::Lost => {
            let code = if disks::can_return(view) { disks::VOTERS_RESTARTING } else { "VotersUnrecoverable" };
            NewCondition::yes(ConditionType::QuorumLost, code, disks::quorum_lost_message(view))
        }
    }
}

fn membership_in_sync(view: &EnsembleView<'_>, plan: &Plan) -> NewCondition {
    let paused = view.observed.orders.pause.map(|()| Reason::new("ChangePending", PAUSED));
    let difference = plan.progress.membership_difference.clone();
    let difference = difference.map(|difference| paused.unwrap_or(difference));
    NewCondition::unless(
        ConditionType::MembershipInSync,
        difference,
        "InSync",
        "the membership matches the spec",
    )
}

fn rollout_complete(view: &EnsembleView<'_>, plan: &Plan) -> NewCondition {
    if view.observed.orders.pause.is_some() {
        return NewCondition::no(ConditionType::RolloutComplete, "Paused", PAUSED);
    }

    if view.split.is_some() {
        let text = "stopped while two servers lead in the same epoch";
        return NewCondition::no(ConditionType::RolloutComplete, "Stalled", text);
    }

    let RolloutProgress { stage, message, .. } = &plan.progress.rollout;
    let (.., reason) = stage_reasons(*stage);
    if *stage == RolloutStage::Done {
        return NewCondition::yes(
            ConditionType::RolloutComplete,
            reason,
            "every member has the template of the spec",
        );
    }
    NewCondition::no(ConditionType::RolloutComplete, reason, message.clone())
}

/// Returns a reason if two servers lead in the same epoch.
pub(super) fn two_leaders(view: &EnsembleView<'_>) -> Option<Reason> {
    let (a, b) = view.split?;
    let text = format!("servers {a} and {b} both lead in the same epoch; the operator changes nothing");
    Some(Reason::new("TwoLeaders", text))
}

fn split_brain(view: &EnsembleView<'_>) -> NewCondition {
    match two_leaders(view) {
        Some(Reason { code, text }) => NewCondition::yes(ConditionType::SplitBrainSuspected, code, text),
        None => {
            NewCondition::no(ConditionType::SplitBrainSuspected, "SingleLeader", "no epoch has two leaders")
        }
    }
}

fn sole_operator(view: &EnsembleView<'_>) -> NewCondition {
    let own = &view.desired.operator_namespace;
    let rival = installation::rival(&view.observed.status.operator, own, view.now_ms).map(|rival| {
        let text = format!(
            "the operators in namespaces {own} and {rival} both watch this ensemble, and the one in {rival} leaves it alone. \
             Remove one of them, or assign each its own namespaces"
        );
        Reason::new("AnotherOperator", text)
    });
    NewCondition::unless(
        ConditionType::SoleOperator,
        rival,
        "NoOther",
        "no other operator watches this ensemble",
    )
}

fn paused(observed: &ObservedState) -> NewCondition {
    match observed.orders.pause {
        Some(()) => NewCondition::yes(ConditionType::Paused, "ByAnnotation", PAUSED),
        None => NewCondition::no(ConditionType::Paused, "NotPaused", "the operator is not paused"),
    }
}
