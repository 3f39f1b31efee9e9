//! Conditions and messages about data that an ensemble got from a backup, from copied disks or by a recovery.
//!
//! Invariants:
//! * what was restored stays in the status after the pod that reported it is gone.
//!
//! See also: the steps (`plan::bootstrap`, `plan::recovery`, `plan::restore`).

use k8s_openapi::jiff::Timestamp;

use super::conditions::NewCondition;
use super::messages;
use crate::api::exit_message::RESTORE_FAILED;
use crate::api::recovery::RecoveryOrder;
use crate::api::restore::RestoreAction;
use crate::base::recovery::next_epoch;
use crate::crd::{BootstrapSpec, ConditionReason, ConditionType};
use crate::observe::local_volume::OUT_OF_SERVICE;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::{EnsembleView, Reason, empty_start, recovery, restore, unsupported_field};
use crate::render::{self, CHECKED_HISTORY, RECOVER};

/// Parts of the scheduler's message if no node can mount all volumes of a pod.
const VOLUMES_APART: [&str; 2] = ["volume node affinity conflict", "PersistentVolume's node affinity"];

/// Returns the step at which an order to replace the data is; `None` unless the members are stopped for one.
pub(super) fn progress(view: &EnsembleView<'_>) -> Option<Reason> {
    let pending = view.identity.restore.as_ref()?;
    let pods: Vec<&str> = view.observed.pods.iter().map(|pod| &*pod.name).collect();
    let step = match pending.release_ms.and_then(|time| Timestamp::from_second(time / 1000 + 1).ok()) {
        Some(time) => format!("the members start at {time}, when clients have given up their locks"),
        None if pods.is_empty() => "the members have stopped".to_owned(),
        None => format!("waiting for {} to stop", pods.join(", ")),
    };
    let goal = match pending.order.action {
        RestoreAction::Restore { .. } => "restoring a backup",
        RestoreAction::Undo { .. } => "undoing the restore",
    };
    let step = blocker(view).map_or(step, |blocker| blocker.text);
    Some(Reason::new(ConditionReason::Restoring.name(), format!("{goal}: {step}")))
}

/// Returns whether the members have had no leader since the operator has released them for an order.
pub(super) fn awaits_first_leader(view: &EnsembleView<'_>) -> bool {
    let seen =
        recovery::highest_epoch(view.observed.status.highest_epoch_seen, view.reports.values().copied());
    view.leader.is_none() && view.identity.last_restore().is_some_and(|order| seen <= order.epoch)
}

/// Returns the remedy if the members cannot be stopped for an order.
pub(super) fn blocker(view: &EnsembleView<'_>) -> Option<Reason> {
    if view.identity.restore.is_none() || !restore::may_serve_on_lost_nodes(view) {
        return None;
    }
    let nodes: Vec<&str> = view.observed.nodes.keys().map(String::as_str).collect();
    let text = format!(
        "a quorum may still serve the old data on unreachable nodes. Bring them back, or shut them down and run: kubectl \
         taint node {} {OUT_OF_SERVICE}=nodeshutdown:NoExecute",
        nodes.join(" ")
    );
    Some(Reason::new("RestoreBlocked", text))
}

/// Returns `DataLossPossible` from a recovery until an administrator has changed an annotation.
pub(super) fn data_loss(view: &EnsembleView<'_>) -> Option<NewCondition> {
    let (code, epoch, annotation) = match recovery::applied(view) {
        Some(order) => ("Recovered", order.epoch, format!("{RECOVER}-")),
        None => {
            let histories = view.reports.values().filter_map(|report| report.recovered_history.as_ref());
            let (id, epoch) = histories.max_by_key(|(_, epoch)| *epoch)?;

            // The history of an order begins in its epoch, and that of any later recovery after another jump.
            let mut orders = view.identity.retired.iter().filter_map(|line| RecoveryOrder::parse(line));
            let is_ordered = orders.any(|order| *epoch < next_epoch(order.epoch));
            if is_ordered || view.observed.orders.checked_history.as_ref() == Some(id) {
                return None;
            }
            ("ContinuedFromMinority", *epoch, format!("--overwrite {CHECKED_HISTORY}={id}"))
        }
    };

    let text = format!(
        "the ensemble has continued without a quorum of complete disks in epoch {epoch}: writes that only lost disks had are \
         missing. After you have checked the applications: kubectl annotate -n {} ens/{} {annotation}",
        view.desired.namespace, view.desired.name
    );
    Some(NewCondition::yes(ConditionType::DataLossPossible, code, text))
}

/// Returns a warning if `spec.bootstrap` is not what the ensemble begins with, or began with.
pub(super) fn bootstrap_warning(view: &EnsembleView<'_>) -> Option<String> {
    let (wanted, effective) = (&view.desired.spec.bootstrap, &view.desired.bootstrap);
    let empty_folder = &view.identity.empty_folder;
    if view.is_bootstrapping() && empty_folder.is_none() {
        let field = if effective.follow.is_some() { "follow" } else { "restore" };
        return (wanted != effective).then(|| {
            format!(
                "bootstrap.{field} was removed or replaced before it finished, and stays in effect: put it back"
            )
        });
    }

    let BootstrapSpec { restore: Some(restore), .. } = wanted else { return None };
    let location = render::restore_location(restore);
    let is_replaced = view.identity.restore.is_some() || view.identity.last_restore().is_some();
    let is_used = effective.restore.is_some()
        || is_replaced
        || origin(view).is_some_and(|it| it.text.contains(&location));
    (!is_used).then(|| "bootstrap.restore has no effect: only a new ensemble begins with a backup".to_owned())
}

/// Returns what the members have restored, or that there was nothing; `None` if the ensemble was not to begin with a backup.
pub(super) fn origin(view: &EnsembleView<'_>) -> Option<Reason> {
    // What the status says until now is about the data that is being replaced.
    if view.identity.restore.is_some() {
        return None;
    }
    if let Some(folder) = &view.identity.empty_folder {
        return Some(Reason::new(
            "StartedEmpty",
            format!("{folder} was empty, so the ensemble began without data"),
        ));
    }
    let reported = view.reports.values().find_map(|report| report.restored.clone());
    let earlier = view
        .observed
        .status
        .condition(ConditionType::Initialized)
        .filter(|it| it.reason == ConditionReason::Restored);
    Some(Reason::new(ConditionReason::Restored.name(), earlier.map(|it| it.message.clone()).or(reported)?))
}

/// Returns why the members cannot restore their backup.
pub(super) fn failure(view: &EnsembleView<'_>) -> Option<Reason> {
    let Some(restore) = &view.desired.bootstrap.restore else { return order_failure(view) };
    let error = |pod: &PodSummary| {
        if let (Some(volume), PodState::Unschedulable(why)) = (&restore.from.volume, &pod.condition)
            && VOLUMES_APART.iter().any(|part| why.contains(part))
            && view.is_bootstrapping()
        {
            return Some(format!(
                "pod {0} cannot restore from PVC {1}, since no node can mount both that and its own. If PVC data-{0} has \
                 nothing that you need, delete it and the pod, which then gets a volume beside {1}",
                pod.name, volume.claim_name
            ));
        }

        // The log only says that the restore was killed, if the server has outlived it.
        if let Some(kill) = pod
            .oom_kill
            .as_ref()
            .filter(|_| view.is_bootstrapping() && !view.reports.contains_key(&view.id_of(pod)))
        {
            return Some(format!(
                "pod {} cannot restore {}: {kill}",
                pod.name,
                render::restore_location(restore)
            ));
        }

        let (_, error) = pod.last_lines.lines().next_back()?.split_once(RESTORE_FAILED)?;
        let advice = if empty_start::has_found_empty(pod, &render::restore_location(restore)) {
            // Without a blocker this is no failure: the ensemble is about to begin without data.
            Some(empty_start::blocker(view, restore)?.to_owned())
        } else {
            unsupported_field(view.desired, &view.desired.version)
        };
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        Some(format!("pod {} cannot restore {}{advice}", pod.name, messages::head(error)))
    };
    Some(Reason::new(ConditionReason::RestoreFailed.name(), view.observed.pods.iter().find_map(error)?))
}

/// Returns why a member cannot obey the last order to replace the data.
fn order_failure(view: &EnsembleView<'_>) -> Option<Reason> {
    let remedy = match view.identity.last_restore().filter(|_| view.identity.restore.is_none())?.action {
        RestoreAction::Restore { replaces_data: false, .. } => {
            "enlarge its volume or its memory limit".to_owned()
        }
        RestoreAction::Restore { replaces_data: true, .. } => format!(
            "enlarge its volume or its memory limit, or go back with `kubectl quorate restore -n {} {} --undo`",
            view.desired.namespace, view.desired.name
        ),
        RestoreAction::Undo { .. } => "keep its PVC until the other members serve".to_owned(),
    };
    let error = |pod: &PodSummary| {
        let (_, error) = pod.last_lines.lines().next_back()?.split_once(RESTORE_FAILED)?;
        Some(format!("pod {} cannot restore {}; {remedy}", pod.name, messages::tail(error)))
    };
    let mut silent = view.observed.pods.iter().filter(|pod| !view.reports.contains_key(&view.id_of(pod)));
    Some(Reason::new(ConditionReason::RestoreFailed.name(), silent.find_map(error)?))
}

/// Returns the remedy for a pod of a new ensemble whose disk was restored without the Secret with its id.
pub(super) fn adoption(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    let id = pod.foreign_id().filter(|_| view.is_bootstrapping())?;
    Some(format!(
        "the disk of pod {} has the data of an ensemble whose Secret is missing. To continue with the data on these disks, \
         run: kubectl annotate -n {} ens/{} quorate.dev/copy-of={id}",
        pod.name, view.desired.namespace, view.desired.name
    ))
}
