//! Decides that a new ensemble begins without data, because the folder that it should restore is empty.
//!
//! Servers never decide that: one that finds nothing to restore stops, and says so in its log. The operator records the decision
//! in the identity, and then replaces the pods by ones that restore nothing. So all members begin alike.

use crate::api::exit_message;
use crate::base::Zxid;
use crate::crd::RestoreSpec;
use crate::identity::Identity;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::plan::view::EnsembleView;
use crate::render;

/// Records the decision in `next`, once a quorum of the first members has found the folder empty and none has started.
pub(in crate::plan) fn decide(view: &EnsembleView<'_>, next: &mut Identity) {
    let Some(restore) = &view.desired.bootstrap.restore else { return };
    let folder = render::restore_location(restore);

    // The log of an earlier spec's pod may be about another store, or another folder in this one.
    let is_witness = |pod: &&PodSummary| !view.is_outdated(pod) && has_found_empty(pod, &folder);
    let witnesses = view.observed.pods.iter().filter(is_witness).map(|pod| view.id_of(pod)).collect();
    let is_empty = view.members.is_quorum(&witnesses) && view.observed.reports.is_empty();

    if is_empty && next.bootstrap.is_some() && blocker(view, restore).is_none() {
        next.empty_folder = Some(folder);
        // The version that was assigned for the restore would be above that of every reconfig in the first epochs.
        next.members.version = Zxid::ZERO;
    }
}

/// Returns why the ensemble may not begin without data if the folder of `restore` is empty; `None` if it may.
pub fn blocker(view: &EnsembleView<'_>, restore: &RestoreSpec) -> Option<&'static str> {
    // `kubectl quorate restore` retires the disks of an ensemble that has had data.
    if !view.identity.retired.is_empty() {
        Some("an ensemble that has had data never begins without it")
    } else if restore.allow_empty != Some(true) {
        Some("to begin without data, set bootstrap.restore.allowEmpty")
    } else if !is_backup_folder(view, restore) {
        Some("bootstrap.restore.allowEmpty applies only to the folder of backup.to")
    } else {
        None
    }
}

/// Returns whether a pod's server has stopped because this folder is empty.
pub fn has_found_empty(pod: &PodSummary, folder: &str) -> bool {
    let last_line = pod.last_lines.lines().next_back().unwrap_or_default();
    last_line.contains(&exit_message::empty_folder(folder))
}

/// Returns the pods that still try to restore, although the ensemble begins without data.
pub(in crate::plan) fn outdated_pods<'a>(view: &EnsembleView<'a>) -> Vec<(&'a PodSummary, String)> {
    let Some(folder) = &view.identity.empty_folder else { return Vec::new() };
    let has_stopped = |pod: &&PodSummary| {
        matches!(pod.condition, PodState::Stuck(..) | PodState::Starting)
            && !view.observed.reports.contains_key(&pod.name)
            && has_found_empty(pod, folder)
    };
    let pods = view.observed.pods.iter().filter(has_stopped);
    pods.map(|pod| (pod, format!("{folder} is empty, so the ensemble begins without data"))).collect()
}

/// Returns whether the ensemble writes its backups where it restores from. Elsewhere an empty folder is likely a typo.
fn is_backup_folder(view: &EnsembleView<'_>, restore: &RestoreSpec) -> bool {
    let Some(backup) = &view.desired.spec.backup else { return false };
    match (&restore.from.volume, &backup.to.volume) {
        (Some(from), Some(to)) => {
            let path = from.path.as_deref().unwrap_or_default().trim_matches('/');
            from.claim_name == to.claim_name && path == view.desired.name
        }
        (None, None) => restore.from.store.is_same_folder(&backup.to.store),
        (Some(_), None) | (None, Some(_)) => false,
    }
}
