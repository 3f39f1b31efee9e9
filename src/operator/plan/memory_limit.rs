//! Holds back a template that lowers the memory limit below what the data needs, and names a limit that fits.
//!
//! Invariants:
//! * such a template reaches no member: not by a rollout, a repair, hibernation or the first observers;
//! * a template whose limit is at least that of the stable one, and of its pods, is never held back, however full the memory is.

use super::view::EnsembleView;
use crate::api::report::MemoryReport;
use crate::base::memory::{limit_bytes_for, tree_limit_bytes};
use crate::desired_state::Pool;
use crate::observe::observed_state::{OomKill, PodSummary};
use crate::quantity;
use crate::render::DefaultLimits;

const MIB: u64 = 1 << 20;
/// The limit that the status names is a multiple of this, so that it is a familiar number and seldom changes.
const LIMIT_STEP_BYTES: u64 = 64 * MIB;

/// Returns why the target template is held back, with a limit that fits; `None` if it is not.
pub(super) fn blocker(view: &EnsembleView<'_>) -> Option<String> {
    let templates = Some(view.templates(Pool::Voters)).filter(|templates| templates.is_target_new())?;
    let limit = view.observed.default_limits.memory_limit(&templates.target)?;
    let allowed = tree_limit_bytes(limit);
    let tree = u64::try_from(tree_mebibytes(view)).ok()?.saturating_mul(MIB);

    // A growing tree needs a margin: members that have the lower limit keep it, and a quorum of them refuses growth.
    let expected =
        MemoryReport { tree_bytes: tree, tree_limit_bytes: Some(allowed.max(1)), growth_refused: false };
    if expected.warning().is_none() || allowed >= allowed_by_stable(view) {
        return None;
    }

    let fitting = fitting_mebibytes(view)?;
    Some(format!(
        "the tree takes {} MiB, but the new memory limit of {} MiB allows only {} MiB, of which a fifth must stay free; \
         set resources.limits.memory to {fitting}Mi or more, or delete unused nodes",
        tree / MIB,
        limit / MIB,
        allowed / MIB
    ))
}

/// Returns a memory limit that leaves the tree some room to grow; `None` if its size is unknown.
pub fn fitting_mebibytes(view: &EnsembleView<'_>) -> Option<u64> {
    let tree = u64::try_from(tree_mebibytes(view)).ok().filter(|size| *size > 0)?.saturating_mul(MIB);

    // A third more keeps the tree below the 80 % at which the status warns.
    Some(limit_bytes_for(tree.saturating_add(tree / 3)).div_ceil(LIMIT_STEP_BYTES) * (LIMIT_STEP_BYTES / MIB))
}

/// Describes an OOM kill in a pod, with a limit that fits if the size of the tree explains the kill.
pub fn explain(view: &EnsembleView<'_>, pod: &PodSummary, kill: &OomKill) -> String {
    if pod.resized_ms.is_some_and(|resized_ms| resized_ms > kill.time_ms) {
        return "OOMKilled before the pod was resized (new pods get resources.limits.memory)".to_owned();
    }

    let Some(limit) = &kill.limit else { return kill.to_string() };
    let is_higher = |size: &u64| quantity::parse(limit) < quantity::parse(&format!("{size}Mi"));
    let remedy = remedy(pod, fitting_mebibytes(view).filter(is_higher));
    format!("OOMKilled with a memory limit of {limit} ({remedy})")
}

/// Returns how to give a pod more memory, with the limit `fitting_mib` if that is known.
pub fn remedy(pod: &PodSummary, fitting_mib: Option<u64>) -> String {
    let size = fitting_mib.map(|size| format!(" to {size}Mi or more")).unwrap_or_default();
    match pod.resized_ms {
        Some(_) => format!(
            "the pod was resized in place: raise its memory limit{size}, and resources.limits.memory if that is lower"
        ),
        None => format!("raise resources.limits.memory{size}"),
    }
}

/// Returns the size of the tree, rounded up; 0 if no server has reported it.
pub fn tree_mebibytes(view: &EnsembleView<'_>) -> i64 {
    let bytes = view.reports.values().map(|report| report.memory.tree_bytes).max().unwrap_or(0);
    let reported = bytes.div_ceil(MIB).cast_signed();

    // Without a leader, the members that have the data may be the ones that are down.
    if view.leader.is_some() { reported } else { reported.max(view.observed.status.tree_mebibytes) }
}

/// Returns the largest tree that the pods of the last complete rollout allow.
fn allowed_by_stable(view: &EnsembleView<'_>) -> u64 {
    let templates = view.templates(Pool::Voters);
    let allowed = |limits: &DefaultLimits| limits.memory_limit(&templates.stable).map(tree_limit_bytes);

    // A LimitRange may have changed since the pods were created, so their servers know better what they got from it.
    let pods = view.observed.pods.iter().filter(|pod| pod.template_hash == templates.stable_hash);
    let reports = pods.filter_map(|pod| Some(view.reports.get(&view.id_of(pod))?.memory));
    let limits = reports.filter(|it| it.tree_bytes > 0).map(|it| it.tree_limit_bytes);
    let reported = limits.clone().map(|limit| limit.unwrap_or(u64::MAX)).max();

    // Pods that were resized in place may hold more than their template allows, and a new pod would not get their limit.
    let resized = limits.flatten().max();
    let in_template = allowed(&DefaultLimits::default()).map(|allowed| allowed.max(resized.unwrap_or(0)));
    in_template.or(reported).or(allowed(&view.observed.default_limits)).unwrap_or(u64::MAX)
}
