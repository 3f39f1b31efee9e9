//! Conditions and messages about data that an ensemble got from a backup, from copied disks or by a recovery.
//!
//! Invariants:
//! * what was restored stays in the status after the pod that reported it is gone.
//!
//! See also: the steps (`plan::restore`, `plan::recovery`).

use super::conditions::NewCondition;
use super::{condition, messages};
use crate::observed_state::PodSummary;
use crate::plan::{EnsembleView, Reason, recovery};
use crate::render::RECOVER;

/// Reason of `Initialized` for an ensemble that began with a backup.
const RESTORED: &str = "Restored";

/// Returns `DataLossPossible` from a recovery until its annotation is removed.
pub(super) fn data_loss(view: &EnsembleView<'_>) -> Option<NewCondition> {
    let text = format!(
        "the ensemble has continued with one disk in epoch {}: writes that only lost disks had are missing. After you have \
         checked the applications: kubectl annotate -n {} ens/{} {RECOVER}-",
        recovery::applied(view)?.epoch,
        view.desired.namespace,
        view.desired.name
    );
    Some(NewCondition::yes("DataLossPossible", "Recovered", text))
}

/// Returns what the members have restored; `None` if the ensemble began without a backup.
pub(super) fn restored(view: &EnsembleView<'_>) -> Option<Reason> {
    let reported = view.reports.values().find_map(|report| report.restored.clone());
    let earlier = condition(&view.observed.status, "Initialized").filter(|it| it.reason == RESTORED);
    Some(Reason::new(RESTORED, earlier.map(|it| it.message.clone()).or(reported)?))
}

/// Returns why the members cannot restore their backup.
pub(super) fn failure(view: &EnsembleView<'_>) -> Option<Reason> {
    let error = |pod: &PodSummary| {
        let (_, error) = pod.last_lines.lines().next_back()?.split_once("cannot restore ")?;
        Some(format!("pod {} cannot restore {}", pod.name, messages::head(error)))
    };
    Some(Reason::new("RestoreFailed", view.observed.pods.iter().find_map(error)?))
}

/// Returns the remedy for a pod of a new ensemble whose disk was restored without the Secret with its id.
pub(super) fn adoption(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    let id = pod.foreign_id().filter(|_| view.is_bootstrapping())?;
    Some(format!(
        "the disk of pod {} has the data of an ensemble whose Secret is missing. To continue with the data on these disks: \
         kubectl annotate -n {} ens/{} quorate.dev/copy-of={id}",
        pod.name, view.desired.namespace, view.desired.name
    ))
}
