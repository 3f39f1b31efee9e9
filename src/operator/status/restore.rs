//! Conditions and messages about data that an ensemble got from a backup, from copied disks or by a recovery.
//!
//! Invariants:
//! * what was restored stays in the status after the pod that reported it is gone.
//!
//! See also: the steps (`plan::bootstrap`, `plan::recovery`).

use super::conditions::NewCondition;
use super::messages;
use crate::api::exit_message::RESTORE_FAILED;
use crate::api::recovery::RecoveryOrder;
use crate::base::recovery::next_epoch;
use crate::crd::{BootstrapSpec, ConditionReason, ConditionType};
use crate::observe::observed_state::PodSummary;
use crate::plan::{EnsembleView, Reason, empty_start, recovery, unsupported_field};
use crate::render::{self, CHECKED_HISTORY, RECOVER};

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
    let is_used = effective.restore.is_some() || origin(view).is_some_and(|it| it.text.contains(&location));
    (!is_used).then(|| "bootstrap.restore has no effect: only a new ensemble begins with a backup".to_owned())
}

/// Returns what the members have restored, or that there was nothing; `None` if the ensemble was not to begin with a backup.
pub(super) fn origin(view: &EnsembleView<'_>) -> Option<Reason> {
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
    let restore = view.desired.bootstrap.restore.as_ref()?;
    let error = |pod: &PodSummary| {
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

/// Returns the remedy for a pod of a new ensemble whose disk was restored without the Secret with its id.
pub(super) fn adoption(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    let id = pod.foreign_id().filter(|_| view.is_bootstrapping())?;
    Some(format!(
        "the disk of pod {} has the data of an ensemble whose Secret is missing. To continue with the data on these disks, \
         run: kubectl annotate -n {} ens/{} quorate.dev/copy-of={id}",
        pod.name, view.desired.namespace, view.desired.name
    ))
}
