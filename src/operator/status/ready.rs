//! The conditions `Ready` and `Stalled`, for programs that wait until a change is applied.
//!
//! `kubectl wait`, Flux and Argo CD compare `observedGeneration` and read `Ready`. Flux (kstatus) gives up at once on
//! `Stalled=True`, and waits until its timeout on `Ready=False` alone: only what needs a manual correction is stalled.
//! `Available` shows whether clients are served.
//!
//! | State | Ready, reason | Stalled, reason |
//! | --- | --- | --- |
//! | everything matches the spec | True, AllMembersSynced | False |
//! | first members start | False, Bootstrapping | False |
//! | scaling, or a member is down | False, WaitingForMembers | CatchUpStalled if a new member is too late |
//! | rollout | False, RollingUpdate | RolloutStalled if a member does not return |
//! | rollout waits for an annotation | False, WaitingForApproval | False |
//! | pods of an application must be restarted | False, WaitingForRestart | False |
//! | `rollout.mode: Paused` postpones a change | False, Paused | False |
//! | `quorate.dev/paused` postpones a change | False, Paused | False |
//! | either pause, without pending changes | True, AllMembersSynced | False |
//! | refused version | False, VersionSkipRefused or DowngradeRefused | the same |
//! | refused setting, domain, issuer or storage class | False, ChangeRefused | the same |
//! | a port, a link or a setting of a member, or the root, differs from the spec | False, ChangePending | False |
//! | a certificate is missing, or members change to TLS | False, the reason of `CertificatesReady` | False |
//! | volumes are expanded or migrated | False, Expanding or MovingVolumes | False |
//! | the disk of a member is full | False, DiskFull | False: rollouts and expansion go on |
//! | the leader refuses growth | False, MemoryFull | False: rollouts go on |
//! | a lower memory limit is too low for the data | False, RolloutStalled | the same |
//! | volumes cannot match the spec | False, NotExpandable | the same |
//! | a local volume is lost with its node | False, MemberVolumeLost | the same |
//! | disk of another ensemble | False, StorageForeign | the same |
//! | the members are stopped for a restore | False, Restoring | RestoreBlocked if a quorum is on lost nodes |
//! | the backup cannot be restored | False, RestoreFailed | the same |
//! | disks copied from another ensemble | False, CopiedIdentity | the same |
//! | features of a newer operator are in use | False, UnknownFeatures | the same |
//! | members are older than 0.6.0, or would be | False, VersionTooOld | the same |
//! | foreign object, missing storage class | False, ForeignObjects or StorageClassMissing | the same |
//! | an application's StatefulSet is missing, or cannot run members | False, ApplicationNotFit | False |
//! | rejected by the API server (quota, admission) | False, RefusedByApiServer | the same if the object is invalid or denied |
//! | hibernated | True, Hibernated | False |
//! | members start after hibernation, or as a copy | False, WaitingForMembers | False |
//! | quorum lost | False, QuorumLost | VotersUnrecoverable if too many disks lack data |
//! | members are unreachable for the operator | Unknown, VotersUnreachable | False |
//!
//! Invariants:
//! * `Ready=True` of a generation means that every object, template and member of that generation is in place;
//! * a later repair of an object of the same generation does not reset `Ready`.
//!
//! See also: the other conditions (`conditions`), invalid specs (`super::invalid_status`).

use super::conditions::{self, NewCondition, QuorumState, stage_reasons};
use super::{certificates, changes, degraded, disks, dns, nodes, restore, spec, volumes};
use crate::crd::{ConditionReason, ConditionStatus, ConditionType};
use crate::plan::{EnsembleView, Plan, PlanAction, Reason, RolloutProgress, RolloutStage, access::root};

/// Parts of the API server's errors that no retry ends: those of its validation, of an admission policy, and of a webhook.
const FINAL_REFUSALS: [&str; 3] = [" is invalid: ", " denied request", " denied the request"];

/// Returns `Ready` and `Stalled`. `plan` contains all pending actions, even those that a pause postpones.
pub(super) fn conditions(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> [NewCondition; 2] {
    let stalled = stalled(view, plan, quorum);
    let ready = ready(view, plan, quorum, stalled.clone());
    let stalled = match stalled {
        Some(Reason { code, text }) => NewCondition::yes(ConditionType::Stalled, code, text),
        None => {
            NewCondition::no(ConditionType::Stalled, "NotStalled", "no change waits for a manual correction")
        }
    };
    [ready, stalled]
}

fn ready(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState, stalled: Option<Reason>) -> NewCondition {
    if let Some(Reason { code, text }) = restore::progress(view) {
        return NewCondition::no(ConditionType::Ready, code, text);
    }

    let served = match quorum {
        QuorumState::Unknown => {
            return NewCondition::unknown(ConditionType::Ready, conditions::UNREACHABLE, view);
        }
        QuorumState::Lost => {
            return NewCondition::no(ConditionType::Ready, "QuorumLost", disks::quorum_lost_message(view));
        }
        QuorumState::Starting => stalled
            .clone()
            .filter(|it| {
                it.code == ConditionReason::RestoreFailed || it.code == ConditionReason::StorageForeign
            })
            .or(Some(first_leader(view))),
        QuorumState::Stopped | QuorumState::Healthy | QuorumState::AtRisk => None,
    };

    // The condition has room for one reason, so the most urgent one wins. Unwritten objects come last, as any other change
    // has some.
    let missing = served
        .or(stalled)
        .or_else(|| spec::blocker(view))
        .or_else(|| disks::full(view))
        .or_else(|| degraded::memory_limit(view).filter(|it| it.code == ConditionReason::MemoryFull))
        .or_else(|| members(view, plan))
        .or_else(|| rollout(view, plan))
        .or_else(|| certificates::problem(view))
        .or_else(|| volumes::changing(view))
        .or_else(|| open_root(view))
        .or_else(|| objects(view, plan));

    // Whatever else is missing, the message names the fields that have not arrived.
    let missing = match (missing, changes::pending(view)) {
        (Some(missing), Some(text)) => Some(Reason::new(missing.code, format!("{}; {text}", missing.text))),
        (missing, text) => missing.or(text.map(|text| Reason::new("ChangePending", text))),
    };

    let missing = missing.map(|missing| match view.observed.orders.pause {
        Some(()) => Reason::new("Paused", format!("{}; pending: {}", conditions::PAUSED, missing.text)),
        None => missing,
    });

    let (code, text) = if quorum == QuorumState::Stopped {
        ("Hibernated", "replicas is 0: the ensemble is hibernated".to_owned())
    } else {
        ("AllMembersSynced", count(view))
    };
    NewCondition::unless(ConditionType::Ready, missing, code, text)
}

/// Returns the problem that only a manual correction can solve.
fn stalled(view: &EnsembleView<'_>, plan: &Plan, quorum: QuorumState) -> Option<Reason> {
    if let Some(reason) = conditions::two_leaders(view) {
        return Some(reason);
    }
    if view.identity.restore.is_some() {
        return restore::blocker(view);
    }
    if quorum == QuorumState::Lost && !disks::can_return(view) {
        return Some(Reason::new("VotersUnrecoverable", disks::quorum_lost_message(view)));
    }

    // A rejection by the API server may be due to its load or a quota, and pass without a change of the spec. An application
    // that cannot run members may be created or corrected after the ensemble.
    let may_pass = |code: &str| {
        code == ConditionReason::RefusedByApiServer || code == ConditionReason::ApplicationNotFit
    };
    let is_final = |refusal: &String| FINAL_REFUSALS.iter().any(|part| refusal.contains(part));
    let is_refused_for_good =
        view.desired.workload.application().is_none() && view.observed.refusals.iter().any(is_final);
    let progress = &plan.progress;
    let RolloutProgress { stage, message, .. } = &progress.rollout;
    let (reason, ..) = stage_reasons(*stage);
    let is_stalled = matches!(
        stage,
        RolloutStage::Stalled | RolloutStage::VersionSkipRefused | RolloutStage::DowngradeRefused
    );

    spec::blocker(view)
        .filter(|blocker| is_refused_for_good || !may_pass(blocker.code))
        .or_else(|| volumes::storage_problem(view))
        .or_else(|| restore::failure(view))
        .or_else(|| nodes::replaceable_volume(view))
        .or_else(|| is_stalled.then(|| Reason::new(reason, message.clone())))
        .or_else(|| {
            progress.scale_blocker.clone().filter(|reason| reason.code == ConditionReason::CatchUpStalled)
        })
}

fn first_leader(view: &EnsembleView<'_>) -> Reason {
    let (code, text) = if view.follows() {
        (super::FOLLOWING, conditions::FOLLOWING_TEXT)
    } else if view.is_bootstrapping() {
        ("Bootstrapping", "waiting for the first members to elect a leader")
    } else {
        ("WaitingForMembers", conditions::RESUMING)
    };
    let cause = spec::blocker(view).or_else(|| dns::problem(view));
    let cause = cause.map_or_else(|| disks::missing_voters(view), |it| it.text);
    let text = if cause.is_empty() { text.to_owned() } else { format!("{text}: {cause}") };
    let parts: Vec<String> = [text].into_iter().chain(changes::awaiting_first_leader(view)).collect();
    Reason::new(code, parts.join("; "))
}

/// Returns a message if members are missing, not wanted, or not healthy.
fn members(view: &EnsembleView<'_>, plan: &Plan) -> Option<Reason> {
    let pods = &view.observed.pods;
    if view.desired.size == 0 {
        let text = format!("waiting for {} pods to terminate", pods.len());
        return (!pods.is_empty()).then(|| Reason::new("Hibernated", text));
    }

    // A rollout takes members down on purpose, and `rollout` reports it with a reason of its own.
    let is_restarting = plan.progress.rollout.stage != RolloutStage::Done;
    let is_whole = pods.len() == wanted(view) && healthy_count(view) == pods.len();
    let text = match &plan.progress.membership_difference {
        Some(difference) => format!("{}; {}", count(view), difference.text),
        None if is_whole || is_restarting => return None,
        None => count(view),
    };
    Some(Reason::new("WaitingForMembers", text))
}

fn rollout(view: &EnsembleView<'_>, plan: &Plan) -> Option<Reason> {
    let RolloutProgress { stage, message, .. } = &plan.progress.rollout;
    let (reason, ..) = stage_reasons(*stage);
    (*stage != RolloutStage::Done).then(|| Reason::new(reason, format!("{}; {message}", count(view))))
}

fn open_root(view: &EnsembleView<'_>) -> Option<Reason> {
    let text = "auth.closeRoot: / is still open; if that lasts, see the ensemble's events";
    root::is_due(view).then(|| Reason::new("ChangePending", text))
}

/// Returns the objects that must be written before this generation is applied completely for the first time.
fn objects(view: &EnsembleView<'_>, plan: &Plan) -> Option<Reason> {
    let before = view
        .observed
        .status
        .condition(ConditionType::Ready)
        .filter(|ready| ready.status == ConditionStatus::True);
    if before.is_some_and(|ready| ready.observed_generation == Some(view.desired.generation)) {
        return None;
    }
    let objects = plan.actions.iter().filter_map(PlanAction::object);
    let names: Vec<String> = objects.map(|key| key.to_string()).collect();
    (!names.is_empty()).then(|| Reason::new("ApplyingObjects", format!("applying {}", names.join(", "))))
}

fn wanted(view: &EnsembleView<'_>) -> usize {
    (view.desired.size + view.desired.observers) as usize
}

fn healthy_count(view: &EnsembleView<'_>) -> usize {
    view.observed.pods.iter().filter(|pod| view.is_healthy(view.id_of(pod))).count()
}

fn count(view: &EnsembleView<'_>) -> String {
    format!("{} of {} members are in sync and ready", healthy_count(view), wanted(view))
}
