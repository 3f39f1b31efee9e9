//! Decides which upgrades and rollbacks are allowed.
//!
//! Invariants:
//! * only versions and tags that the spec sets are checked; otherwise the operator chooses the version itself;
//! * no template has a refused version, so that it reaches no pod by a repair or after hibernation either.
//!
//! See also: the image of a version (`validate`), members that are too old (`floor`).

use super::floor::{self, FLOOR, OLDEST_VERSION};
use crate::crd::PinnedStatus;
use crate::desired_state::{EffectiveState, Pool};
use crate::observe::observed_state::ObservedState;
use crate::plan::action::RolloutStage;
use crate::plan::identity::has_served;
use crate::plan::view::{EnsembleView, annotation, template_hash};
use crate::render::MEMBER_VERSION;

/// Returns the desired state with the version and image of the stable template, if the version in the spec is refused.
pub(crate) fn effective_version(mut desired: EffectiveState, observed: &ObservedState) -> EffectiveState {
    // The old pin stays until the members run the new version, so that removing `spec.version` leads back to one that works.
    let (stable, old_pin) = (stable_version(observed), &observed.status.effective.pinned);
    if desired.spec.version.is_some() && desired.version != current_version(observed) {
        let known = [old_pin, &stable].into_iter().find(|pin| !pin.version.is_empty());
        desired.pinned = known.cloned().unwrap_or(desired.pinned);
    }

    if check_spec(&desired, observed).is_none() {
        return desired;
    }
    EffectiveState { image: stable.reference(), version: stable.version, ..desired }
}

/// Returns why the version in the spec is not rolled out; `None` if it is.
pub fn refusal(view: &EnsembleView<'_>) -> Option<(RolloutStage, String)> {
    check_spec(view.desired, view.observed)
}

/// Returns the last version with which all members have run; empty if there is none yet. The stable template alone does not
/// show it, since a hibernated ensemble adopts a template before any pod has it.
pub fn current_version(observed: &ObservedState) -> String {
    let stable = observed.sets.get(&Pool::Voters).and_then(|set| set.stable.as_ref()).map(template_hash);
    let mut pods = observed.pods.iter().filter(|pod| pod.pool == Pool::Voters);
    let runs_stable = pods.clone().any(|pod| pod.ready_since_ms.is_some())
        && pods.all(|pod| Some(&pod.template_hash) == stable.as_ref());

    let recorded = &observed.status.version.current;
    if runs_stable || recorded.is_empty() || !has_served(observed) {
        stable_version(observed).version
    } else {
        recorded.clone()
    }
}

/// Returns a message about the first field in use that servers of this version lack.
pub fn unsupported_field(_desired: &EffectiveState, version: &str) -> Option<String> {
    // Each field that reaches members, sidecars or Jobs, and that `FLOOR` lacks, needs an entry here: its path, its first
    // version, and whether the desired state uses it.
    let fields: [(&str, (u32, u32), bool); 0] = [];

    let version = major_minor(version)?;
    let (field, (major, minor), _) =
        fields.into_iter().find(|(_, first, is_used)| *is_used && version < *first)?;
    Some(format!("{field} needs version {major}.{minor}"))
}

/// Returns the version and image of the stable template. A resource that was recreated has only its pin.
fn stable_version(observed: &ObservedState) -> PinnedStatus {
    stable_template_version(observed).unwrap_or_else(|| observed.status.effective.pinned.clone())
}

/// Returns the version and image of the stable template; `None` without one.
pub(super) fn stable_template_version(observed: &ObservedState) -> Option<PinnedStatus> {
    let stable = observed.sets.get(&Pool::Voters)?.stable.as_ref()?;
    let image = stable.spec.as_ref()?.containers.first()?.image.as_ref()?;
    Some(PinnedStatus::new(&annotation(stable, MEMBER_VERSION), image))
}

/// Returns why the spec would take the members below the floor. It reads the spec, since `desired` may already have the version
/// that is kept.
fn check_floor(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    // If the members run well with a tag that seems too old, the tags of their image are no releases.
    let stable = stable_template_version(observed).filter(|stable| !floor::is_too_old(stable, desired))?;

    let spec = &desired.spec;
    let version = spec.version.as_ref().unwrap_or(&desired.pinned.version);
    let tag = spec.image.tag.as_deref().filter(|_| spec.image.digest.is_none());
    floor::names_old_release(version, tag).then(|| {
        format!(
            "cannot roll back from {} to a version before {OLDEST_VERSION}: set spec.version and spec.image.tag to that \
             version or a later one",
            stable.version
        )
    })
}

fn check_spec(desired: &EffectiveState, observed: &ObservedState) -> Option<(RolloutStage, String)> {
    // Every version opens the disks of all earlier ones. `floor::blocker` keeps the new one from members that still run.
    let current = current_version(observed);
    if floor::names_old_release(&current, None) {
        return None;
    }
    if let Some(text) = check_floor(desired, observed) {
        return Some((RolloutStage::DowngradeRefused, text));
    }

    let target = desired.spec.version.as_ref()?;
    if let Some(field) =
        unsupported_field(desired, target).filter(|_| major_minor(target) < major_minor(&current))
    {
        let text = format!("cannot roll back from {current} to {target}: {field}; remove that field first");
        return Some((RolloutStage::DowngradeRefused, text));
    }

    // `current` may itself be a typo, or differ from the program in `spec.image`. Its correction must pass: in a new ensemble,
    // to the version that servers report, and while a sole server restarts with that version.
    let of_new_pods = observed.sets.get(&Pool::Voters).map(|set| annotation(&set.template, MEMBER_VERSION));
    let mut in_use = observed.reports.values().map(|report| &report.version).chain(&of_new_pods);
    let is_correction =
        !has_served(observed) || in_use.any(|version| major_minor(version) == major_minor(target));
    check_step(&current, target).filter(|_| !is_correction)
}

/// Returns why the step from `current` to `target` is refused; `None` if it is allowed: by one minor version in either direction,
/// or from any minor version to the first one of the next major version.
fn check_step(current: &str, target: &str) -> Option<(RolloutStage, String)> {
    let (from, to) = (major_minor(current)?, major_minor(target)?);
    let (major, minor) = from;
    let oldest = (major, minor.saturating_sub(1)).max(FLOOR).min(from);
    if to < oldest {
        let text = format!(
            "cannot roll back from {current} to {target}: set spec.version to {}.{}.0 or later",
            oldest.0, oldest.1
        );
        return Some((RolloutStage::DowngradeRefused, text));
    }

    let next = if to.0 == major { (major, minor + 1) } else { (major + 1, 0) };
    let text = format!(
        "cannot upgrade from {current} to {target} directly: set spec.version back to {current}, or to {}.{}.0 first",
        next.0, next.1
    );
    (to > next).then_some((RolloutStage::VersionSkipRefused, text))
}

/// Parses the major and the minor version.
pub(crate) fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.split('.').map(str::parse);
    match (parts.next()?, parts.next()?) {
        (Ok(major), Ok(minor)) => Some((major, minor)),
        (Err(_), _) | (_, Err(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_of_one_minor_version_are_allowed_down_to_the_floor() {
        for (from, to) in
            [("1.4.2", "1.4.9"), ("1.4.2", "1.5.0"), ("1.4.2", "1.4.0"), ("", "1.0.0"), ("x", "2.0.0")]
        {
            assert_eq!(check_step(from, to), None, "{from} to {to}");
        }
        assert_eq!(check_step("1.4.2", "2.0.0"), None, "every minor version leads to the next major version");
        let stage = |from, to| check_step(from, to).map(|(stage, _)| stage);
        assert_eq!(stage("1.4.2", "1.6.0"), Some(RolloutStage::VersionSkipRefused));
        assert_eq!(stage("1.4.2", "2.1.0"), Some(RolloutStage::VersionSkipRefused));
        assert_eq!(stage("1.4.2", "3.0.0"), Some(RolloutStage::VersionSkipRefused));
        for (from, to) in [("1.4.2", "1.3.9"), ("0.7.0", "0.6.0"), ("0.6.1", "0.6.0")] {
            assert_eq!(stage(from, to), None, "{from} to {to}");
        }
        assert_eq!(stage("1.4.2", "1.2.9"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(stage("0.6.0", "0.5.0"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(stage("2.0.0", "1.4.2"), Some(RolloutStage::DowngradeRefused));
    }
}
