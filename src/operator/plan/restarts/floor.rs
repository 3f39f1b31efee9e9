//! Keeps an ensemble unchanged while its members are older than 0.6.0, whose settings and reports this operator relies on.
//!
//! Invariants:
//! * a report counts more than a version or a tag, since an image may have any program;
//! * hibernation is never held back: it is the way to a newer version without an older operator;
//! * an older member that only a rollout has brought does not freeze the ensemble, so that reverting the spec is enough.
//!
//! See also: the renewal of certificates meanwhile (`plan::unknown_features`), the steps between versions (`version`).

use super::version::{major_minor, stable_template_version};
use crate::crd::{PinnedStatus, VolumeType};
use crate::desired_state::EffectiveState;
use crate::observe::observed_state::{ObservedState, PodSummary};
use crate::plan::view::template_hash;

/// The oldest version that the operator runs, as major and minor version.
pub(super) const FLOOR: (u32, u32) = (0, 6);
/// `FLOOR` for messages.
pub const OLDEST_VERSION: &str = "0.6.0";

/// Returns the cause and the remedies if the members are too old to be changed, or would be once they start; `None` otherwise.
pub fn blocker(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    if desired.size == 0 {
        return None;
    }

    let target = PinnedStatus::new(&desired.version, &desired.image);
    let is_old_name = |named: &PinnedStatus| {
        is_too_old(named, desired) && named.reference() != observed.status.version.supported_image
    };
    let is_stopped = observed.pods.is_empty() && observed.sets.values().all(|set| set.replicas == 0);
    if is_stopped {
        return is_old_name(&target).then(|| {
            format!(
                "version {} with image {} is older than {OLDEST_VERSION}, so the operator starts no member; set spec.version, \
                 and spec.image if it names a tag or a digest, to {OLDEST_VERSION} or later",
                desired.version, desired.image
            )
        });
    }

    let reported =
        |pod: &&PodSummary| observed.reports.get(&pod.name).is_some_and(|report| report.is_too_old);
    let old_pods: Vec<&PodSummary> = observed.pods.iter().filter(reported).collect();

    // Versions and tags count only while no member disproves them. A sole old pod may be the first one of a rollout.
    let has_newer_member = observed.reports.values().any(|report| !report.is_too_old);
    let mut named = stable_template_version(observed).into_iter().chain([target]);
    let seems_old = old_pods.len() > 1 || named.any(|version| is_old_name(&version));
    let is_frozen =
        old_pods.iter().any(|pod| has_stable_template(pod, observed)) || seems_old && !has_newer_member;
    is_frozen.then(|| {
        format!(
            "the members are older than {OLDEST_VERSION}, so the operator only renews their certificates. Go back to the \
             operator of {OLDEST_VERSION}, and upgrade them to that version{}",
            offline_remedy(desired).unwrap_or_default()
        )
    })
}

/// Returns the image whose name looks too old, but whose members have disproved that; empty if there is none. The status keeps
/// it for the time when no member reports, as in an outage that the operator must repair.
pub fn supported_image(desired: &EffectiveState, observed: &ObservedState) -> String {
    let is_proof = |pod: &PodSummary| {
        has_stable_template(pod, observed) && observed.reports.get(&pod.name).is_some_and(|it| !it.is_too_old)
    };
    match stable_template_version(observed) {
        Some(stable) if !is_too_old(&stable, desired) => String::new(),
        Some(stable) if observed.pods.iter().any(is_proof) => stable.reference(),
        Some(_) | None => observed.status.version.supported_image.clone(),
    }
}

fn has_stable_template(pod: &PodSummary, observed: &ObservedState) -> bool {
    let stable = observed.sets.get(&pod.pool).and_then(|set| set.stable.as_ref());
    stable.is_none_or(|stable| template_hash(stable) == pod.template_hash)
}

/// Returns the remedy with an outage; `None` if stopping all members would lose their data.
fn offline_remedy(desired: &EffectiveState) -> Option<String> {
    if desired.volumes().any(|(_, volume)| volume.kind == VolumeType::Ephemeral) {
        return None;
    }
    let scaled = match desired.workload.application() {
        Some(set) => format!("statefulset/{set}"),
        None => format!("ens/{}", desired.name),
    };
    Some(format!(
        ". Or accept an outage: run `kubectl scale -n {} {scaled} --replicas=0`, wait until the pods are gone, raise \
         spec.version and any spec.image to {OLDEST_VERSION} or later, and scale it back",
        desired.namespace
    ))
}

/// Returns whether a version and its image name a release before [`FLOOR`].
pub(super) fn is_too_old(named: &PinnedStatus, desired: &EffectiveState) -> bool {
    fn tag(pin: &PinnedStatus) -> Option<&str> {
        Some(pin.image.rsplit_once(':')?.1)
    }
    // The operator's own image has its version, whatever its tag is.
    let is_pinned = named.version == desired.pinned.version && tag(named) == tag(&desired.pinned);
    names_old_release(&named.version, tag(named).filter(|_| !is_pinned))
}

/// Returns whether the tag names a release before [`FLOOR`], or else the version, if the tag names none.
pub(super) fn names_old_release(version: &str, tag: Option<&str>) -> bool {
    let release = |name: &str| {
        let numbers = name.trim_start_matches('v').split('-').next()?;
        // Private builds have names such as 0.0.0-dev, which are no release.
        major_minor(numbers).filter(|release| *release != (0, 0))
    };
    tag.and_then(release).or_else(|| release(version)).is_some_and(|release| release < FLOOR)
}
