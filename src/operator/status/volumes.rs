//! The condition `StorageHealthy`, about volumes that are foreign, cannot grow, or are being changed.
//!
//! See also: the data on them (`disks`).

use super::conditions::NewCondition;
use super::{changes, disks, messages, restore};
use crate::crd::{ConditionReason, ConditionType};
use crate::observe::observed_state::PodSummary;
use crate::plan::{EnsembleView, Reason, volume_expansion, volume_migration};
use crate::render;

/// Exit code of a server whose disk belongs to another ensemble.
const FOREIGN_DISK: i32 = 78;

/// Returns a problem with the volumes.
pub(super) fn storage_problem(view: &EnsembleView<'_>) -> Option<Reason> {
    let has_foreign_disk = |pod: &&PodSummary| {
        let code = pod.last_termination.as_ref().map(|(code, _)| *code);
        pod.ready_since_ms.is_none() && code == Some(FOREIGN_DISK)
    };
    let foreign = view.observed.pods.iter().find(has_foreign_disk);
    if let Some(pod) = foreign {
        // A new ensemble may find disks that were restored without their Secret. An annotation is enough to use those.
        if let Some(text) = view.observed.pods.iter().find_map(|pod| restore::adoption(view, pod)) {
            return Some(Reason::new(ConditionReason::StorageForeign.name(), text));
        }
        let text = format!(
            "the disk of pod {} does not belong to the ensemble {}. Keep its PVC, which may have the only copy of the data, and \
             restore the disk's own Secret {}, or set ensembleId in the Secret to the id in the server's log",
            pod.name,
            view.identity.ensemble_id,
            render::identity_name(view.desired)
        );
        return Some(Reason::new(
            ConditionReason::StorageForeign.name(),
            messages::with_last_lines(text, pod),
        ));
    }

    if let Some(error) = volume_expansion::error(view.desired, view.observed) {
        return Some(Reason::new("ExpansionInfeasible", error));
    }
    let problem = &view.desired.storage_problem;
    (!problem.is_empty()).then(|| Reason::new("NotExpandable", problem.clone()))
}

/// Returns the volumes that are being expanded or migrated; `None` if there are none.
pub(super) fn changing(view: &EnsembleView<'_>) -> Option<Reason> {
    let changes = [
        Reason::new("Expanding", volume_expansion::progress(view.desired, view.observed)),
        Reason::new("MovingVolumes", volume_migration::progress(view.observed)),
    ];
    changes.into_iter().find(|change| !change.text.is_empty())
}

pub(super) fn storage_healthy(view: &EnsembleView<'_>) -> NewCondition {
    let settled = || Reason::new("AsRequested", "the volumes match the spec");
    let kept = || changes::other_classes(view).map(|text| Reason::new("OtherClass", text));
    let state = changing(view).or_else(kept).unwrap_or_else(settled);
    let problem = storage_problem(view).or_else(|| disks::full(view));
    NewCondition::unless(ConditionType::StorageHealthy, problem, state.code, state.text)
}
