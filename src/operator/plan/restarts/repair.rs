//! Replaces failed pods at once, whatever the state of the ensemble, since it loses nothing by that.
//!
//! Invariants:
//! * a pod is replaced only if it gets another template, if it started before a recovery, or if the scheduler no longer
//!   retries it. Otherwise the new pod would fail, too;
//! * a pod whose server may be part of a quorum is never replaced, whatever the kubelet last wrote about it;
//! * a running voter that looks for a leader has not failed, since it may be needed to restore the quorum.
//!
//! See also: restarts of healthy pods (`rollout`).

use super::stranded::{self, REPELLED};
use super::{disruption, standbys};
use crate::base::ServerId;
use crate::crd::{QuorumHealth, VolumeType};
use crate::desired_state::Pool;
use crate::observe::observed_state::{NodeReadiness, PodState, PodSummary};
use crate::plan::action::{PlanAction, PodRemoval, Reason};
use crate::plan::target::Target;
use crate::plan::view::EnsembleView;
use crate::plan::{identity, log_volume, memory_limit, recovery};

/// Age at which an unschedulable pod has failed; a younger one may still get a node.
const UNSCHEDULABLE_MS: u64 = 10_000;
/// Time after which a lost quorum needs its missing members. An election takes only a few seconds.
const ELECTION_MS: i64 = 30_000;
/// Time after which the startup probe of a server has given up.
const STARTUP_MS: u64 = 1_200_000;

/// Plans the replacement of failed pods.
///
/// Without a failed pod, one pod may be replaced to help an ensemble that has lost its quorum.
pub fn decide(view: &EnsembleView<'_>) -> Vec<PlanAction> {
    // Each kind of repair is tried only if those before it found no pod. The last three take down a running server, and so
    // return one pod at most.
    let failed = |pod| Some((pod, failure_reason(view, pod).filter(|_| !may_serve(view, pod))?));
    let mut pods = recovery::outdated_pods(view);
    pods.extend(crate::plan::bootstrap::outdated_pods(view));
    pods.extend(crate::plan::empty_start::outdated_pods(view));

    let template = match view.target(Pool::Voters) {
        // A pod that has failed on a lower memory limit returns to the stable template.
        Target::Held(_) => {
            if pods.is_empty() {
                pods.extend(view.observed.pods.iter().filter(|pod| can_revert(view, pod)).filter_map(failed));
            }
            "stable"
        }
        Target::Stable | Target::Trying | Target::Proven => {
            if pods.is_empty() {
                pods.extend(log_volume::pods_to_update(view).filter_map(failed).chain(unretried_pods(view)));
            }
            if pods.is_empty() {
                let pod = failed_pod_without_quorum(view).or_else(|| pod_blocking_scheduling(view));
                pods.extend(pod.or_else(|| pod_without_first_leader(view)));
            }
            "latest"
        }
    };

    let restart = |(pod, why): (&PodSummary, String)| {
        let text = format!("replacing pod {} with one from the {template} template: {why}", pod.name);
        disruption::restart(view, pod, PodRemoval::DeleteNow, Reason::new("ReplacingPod", text))
    };
    pods.into_iter().map(restart).collect()
}

/// Returns why a pod has failed; `None` if it is healthy or may recover by itself.
pub fn failure_reason(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    if matches!(view.observed.nodes.get(&pod.node), Some(NodeReadiness::NotReady(_) | NodeReadiness::Deleted))
    {
        // The kubelet cannot stop the pod, so a deletion would only hide it.
        return None;
    }

    let age = pod.age_ms(view.now_ms);
    let cause = |symptom: String| {
        pod.oom_kill.as_ref().map_or(symptom, |kill| memory_limit::explain(view, pod, kill))
    };
    match &pod.condition {
        PodState::Terminating => None,
        PodState::Unschedulable(why) if age > UNSCHEDULABLE_MS => Some(why.clone()),
        PodState::Stuck(reason, message) => Some(match &pod.oom_kill {
            Some(kill) if reason == "CrashLoopBackOff" => memory_limit::explain(view, pod, kill),
            Some(_) | None => format!("{reason}: {message}"),
        }),
        PodState::Starting if age > STARTUP_MS => Some(cause("its startup timed out".to_owned())),
        PodState::Unschedulable(_) | PodState::Starting => None,
        // The server is in sync: another container in the pod keeps the pod unready.
        PodState::Running if view.is_in_sync(view.id_of(pod)) => None,
        PodState::Running => crash_loop_reason(pod).map(cause),
    }
}

/// Returns whether the stable template differs from a pod's, and lacks no log volume that the pod may have.
fn can_revert(view: &EnsembleView<'_>, pod: &PodSummary) -> bool {
    let templates = view.templates(pod.pool);
    pod.template_hash != templates.stable_hash && templates.without_log.is_none()
}

/// Returns whether a pod's server has a leader, or runs where the operator cannot reach it.
fn may_serve(view: &EnsembleView<'_>, pod: &PodSummary) -> bool {
    match view.reports.get(&view.id_of(pod)) {
        Some(report) => report.leader.is_some(),
        None => pod.condition == PodState::Running,
    }
}

/// Returns the pods that the scheduler no longer retries.
///
/// After a pod has ended, the scheduler retries only pods whose own affinity terms concern that pod. It does not retry pods that
/// were excluded by the anti-affinity of the ended pod: that takes up to 5 minutes, while a new pod is scheduled at once.
fn unretried_pods<'a>(view: &EnsembleView<'a>) -> Vec<(&'a PodSummary, String)> {
    let pods = &view.observed.pods;
    // The newest pod with a node shows when the last replacement happened. The scheduler gets some time after it.
    let has_node = |pod: &&PodSummary| !pod.node.is_empty() && pod.condition != PodState::Terminating;
    let newest_ms = pods.iter().filter(has_node).map(|pod| pod.created_ms).max().unwrap_or(i64::MAX);
    if view.now_ms.saturating_sub(newest_ms) < UNSCHEDULABLE_MS as i64 {
        return Vec::new();
    }

    let was_repelled =
        |pod: &PodSummary| matches!(&pod.condition, PodState::Unschedulable(why) if why.contains(REPELLED));
    let is_forgotten =
        |pod: &&PodSummary| was_repelled(pod) && !view.is_outdated(pod) && pod.created_ms < newest_ms;
    let why = |pod| (pod, "the pod whose anti-affinity blocked its scheduling has been replaced".to_owned());
    pods.iter().filter(is_forgotten).map(why).collect()
}

/// Returns why a server is crash-looping. Between two crashes its container runs, as that of a healthy one does.
fn crash_loop_reason(pod: &PodSummary) -> Option<String> {
    let (code, reason) = pod.last_termination.as_ref()?;
    let dies = pod.restarts >= 2 && *code != 0 && pod.ready_since_ms.is_none();
    dies.then(|| format!("{reason} after {} restarts", pod.restarts))
}

/// Returns a running pod without a leader, if the quorum has been lost for long. Never returns a pod with the latest history,
/// which may be the only copy.
fn failed_pod_without_quorum<'a>(view: &EnsembleView<'a>) -> Option<(&'a PodSummary, String)> {
    if view.leader.is_some() || view.observed.pods.iter().any(|pod| pod.condition == PodState::Terminating) {
        return None;
    }

    let history = |id: ServerId| view.reports.get(&id).map(|report| (report.epoch, report.last_zxid));
    let best = view.reports.keys().filter_map(|id| history(*id)).max();
    let is_lost = |pod: &&PodSummary| {
        let id = view.id_of(pod);
        is_idle(view, pod)
            && pod.age_ms(view.now_ms) > 2 * STARTUP_MS
            && history(id).is_some()
            && history(id) != best
    };
    view.outdated().find(is_lost).map(|pod| (pod, "it has found no leader for a long time".to_owned()))
}

/// Returns a running pod with an old template, if the quorum is lost and another member is stranded: the anti-affinity or
/// size of the old pod may be the cause. Its disk is kept, or is still empty.
fn pod_blocking_scheduling<'a>(view: &EnsembleView<'a>) -> Option<(&'a PodSummary, String)> {
    let quorum = &view.observed.status.quorum;
    // Members that start for the first time, or after hibernation, have no quorum to lose.
    let nobody_serves = view.observed.pods.iter().all(|pod| pod.ready_since_ms.is_none());
    let since = quorum.since.as_ref().filter(|_| quorum.state == QuorumHealth::Lost || nobody_serves);
    let is_lost = since.is_some_and(|since| view.now_ms - since.0.as_millisecond() > ELECTION_MS);
    // A restart empties an ephemeral disk, which may have the only copy of the data.
    let keeps_disk = view.desired.data.kind == VolumeType::Persistent || view.is_bootstrapping();
    let is_moving = view.observed.pods.iter().any(|pod| pod.condition == PodState::Terminating);
    if view.leader.is_some() || !is_lost || !keeps_disk || is_moving {
        return None;
    }

    // A template that fits nowhere would turn the short absence of a second member into a lasting outage.
    let may_help = |id: &ServerId| {
        view.is_bootstrapping()
            || stranded::is_blocked_by_old_pods(view, *id)
            || stranded::is_outage_accepted(view)
    };
    let (pool, ordinal) = view.desired.locate(stranded::members(view).find(may_help)?)?;
    let why = format!(
        "quorum is lost, and this outdated pod may be preventing pod {} from being scheduled",
        view.desired.pod_name(pool, ordinal)
    );
    view.outdated().find(|pod| is_idle(view, pod)).map(|pod| (pod, why))
}

/// Returns a running pod with an old template, if the first election has had its time. The new template may be what it needs,
/// and no client has written yet.
pub fn pod_without_first_leader<'a>(view: &EnsembleView<'a>) -> Option<(&'a PodSummary, String)> {
    let is_waiting = |pod: &PodSummary| match view.follows() {
        true => view.leader.is_none() && standbys::predates_source(view, view.id_of(pod)),
        false => identity::awaits_first_leader(view.observed, &view.identity),
    };
    let is_late = |pod: &&PodSummary| {
        pod.condition == PodState::Running && pod.age_ms(view.now_ms) > ELECTION_MS as u64 && is_waiting(pod)
    };
    view.outdated().find(is_late).map(|pod| (pod, "the members have not had a leader yet".to_owned()))
}

/// Returns whether a pod's server runs, and is known to have no leader.
fn is_idle(view: &EnsembleView<'_>, pod: &PodSummary) -> bool {
    pod.condition == PodState::Running && pod.ready_since_ms.is_none() && !may_serve(view, pod)
}
