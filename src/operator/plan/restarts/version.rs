//! Decides which upgrades and rollbacks are allowed.
//!
//! Invariants:
//! * only versions that the spec sets are checked; otherwise the operator chooses the version itself. With tenants, the pin
//!   and the tag of the image are checked too;
//! * no template has a refused version, so that it reaches no pod by a repair or after hibernation either.
//!
//! See also: the image of a version (`validate`).

use crate::crd::PinnedStatus;
use crate::desired_state::{ConfigReload, DesiredState, Pool};
use crate::observe::observed_state::ObservedState;
use crate::plan::action::RolloutStage;
use crate::plan::identity::{self, has_served};
use crate::plan::view::{EnsembleView, annotation, template_hash};
use crate::render::MEMBER_VERSION;

/// The first version whose servers support TLS, reload their settings, and can move their log to another volume. Earlier ones
/// reject the keys for it.
pub const FIRST_WITH_TLS: &str = "0.2.0";
/// The first version whose servers accept `quorate.refuseGrowth`.
const FIRST_WITH_GROWTH_REFUSAL: (u32, u32) = (0, 3);
/// The first version whose servers accept `quorate.tenants`.
const FIRST_WITH_TENANTS: (u32, u32) = (0, 3);
/// The oldest version that opens the files of the next one.
const OLDEST_ROLLBACK: (u32, u32) = (0, 2);

/// Returns the desired state with the version and image of the stable template, if the version in the spec is refused.
pub(crate) fn effective_version(mut desired: DesiredState, observed: &ObservedState) -> DesiredState {
    // The old pin stays until the members run the new version, so that removing `spec.version` leads back to one that works.
    let (stable, old_pin) = (stable_version(observed), &observed.status.effective.pinned);
    if desired.spec.version.is_some() && desired.version != current_version(observed) {
        let known = [old_pin, &stable].into_iter().find(|pin| !pin.version.is_empty());
        desired.pinned = known.cloned().unwrap_or(desired.pinned);
    }

    if check_spec(&desired, observed).is_none() {
        return desired;
    }
    let stable = version_with_tenants(&desired, observed).unwrap_or(stable);
    DesiredState {
        settings: if supports_tls(&stable.version) { ConfigReload::Live } else { ConfigReload::OnRestart },
        image: stable.reference(),
        version: stable.version,
        ..desired
    }
}

/// Decides whether the servers refuse growth. Those that would reject the key do not get it, so that a rollback needs no other
/// edit, even if it changes only the tag of the image.
pub(crate) fn with_growth_refusal(desired: DesiredState, observed: &ObservedState) -> DesiredState {
    let by_default = || identity::current(&desired, observed).is_some_and(|identity| identity.refuses_growth);
    let is_supported =
        read(&desired.version) >= Some(FIRST_WITH_GROWTH_REFUSAL) && !desired.image.contains(":0.2.");
    let refuses_growth = is_supported && desired.spec.config.refuse_growth.unwrap_or_else(by_default);
    DesiredState { refuses_growth, ..desired }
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
pub fn unsupported_field(desired: &DesiredState, version: &str) -> Option<String> {
    let allows_empty =
        desired.bootstrap.restore.as_ref().is_some_and(|restore| restore.allow_empty == Some(true));
    // Each field that reaches members, sidecars or Jobs, and that `OLDEST_ROLLBACK` lacks, needs a line here.
    let fields = [("spec.bootstrap.restore.allowEmpty", (0, 3), allows_empty)];

    let version = read(version)?;
    let (field, (major, minor), _) =
        fields.into_iter().find(|(_, first, is_used)| *is_used && version < *first)?;
    Some(format!("{field} needs version {major}.{minor}"))
}

/// Returns the version and image of the stable template. A resource that was recreated has only its pin.
fn stable_version(observed: &ObservedState) -> PinnedStatus {
    let of_template = || {
        let stable = observed.sets.get(&Pool::Voters)?.stable.as_ref()?;
        let image = stable.spec.as_ref()?.containers.first()?.image.as_ref()?;
        Some(PinnedStatus::new(&annotation(stable, MEMBER_VERSION), image))
    };
    of_template().unwrap_or_else(|| observed.status.effective.pinned.clone())
}

/// Returns the version and image that the members keep for their tenants; `None` if they have no such version, or need none.
fn version_with_tenants(desired: &DesiredState, observed: &ObservedState) -> Option<PinnedStatus> {
    // If one edit upgrades and enables tenants, members enforce them before their template is the stable one.
    let effective = &observed.status.effective;
    let is_enforced = observed.reports.values().any(|report| report.fence.is_some());
    let upgrade = is_enforced.then(|| PinnedStatus::new(&effective.version, &effective.image));

    let mut known = std::iter::once(stable_version(observed)).chain(upgrade);
    known
        .find(|pin| !pin.version.is_empty() && supports_tenants(&pin.version, &pin.image))
        .filter(|_| desired.spec.has_tenants())
}

/// Returns why tenants prevent a rollback. It reads the spec, since `desired` may already have the version that is kept.
fn check_tenants(desired: &DesiredState, observed: &ObservedState) -> Option<String> {
    let (spec, kept) = (&desired.spec, version_with_tenants(desired, observed)?);
    let version = spec.version.as_ref().unwrap_or(&desired.pinned.version);
    let named = spec.image.digest.as_ref().or(spec.image.tag.as_ref()).or(spec.version.as_ref());
    let image = named.unwrap_or(&desired.pinned.image);

    let target = if supports_tenants(version, "") { image } else { version };
    (!supports_tenants(version, image)).then(|| {
        format!(
            "cannot roll back from {} to {target}: spec.tenants needs version 0.3; revert the change, or disable tenants, \
             which leaves their data protected only by its ACLs",
            kept.version
        )
    })
}

fn check_spec(desired: &DesiredState, observed: &ObservedState) -> Option<(RolloutStage, String)> {
    if let Some(text) = check_tenants(desired, observed) {
        return Some((RolloutStage::DowngradeRefused, text));
    }

    let (current, target) = (current_version(observed), desired.spec.version.as_ref()?);
    if let Some(field) = unsupported_field(desired, target).filter(|_| read(target) < read(&current)) {
        let text = format!("cannot roll back from {current} to {target}: {field}; remove that field first");
        return Some((RolloutStage::DowngradeRefused, text));
    }

    // `current` may itself be a typo, or differ from the program in `spec.image`. Its correction must pass: in a new ensemble,
    // to the version that servers report, and while a sole server restarts with that version.
    let of_new_pods = observed.sets.get(&Pool::Voters).map(|set| annotation(&set.template, MEMBER_VERSION));
    let mut in_use = observed.reports.values().map(|report| &report.version).chain(&of_new_pods);
    let is_correction = !has_served(observed) || in_use.any(|version| read(version) == read(target));
    check_step(&current, target).filter(|_| !is_correction)
}

/// Returns why the step from `current` to `target` is refused; `None` if it is allowed: by one minor version in either direction,
/// or from any minor version to the first one of the next major version.
fn check_step(current: &str, target: &str) -> Option<(RolloutStage, String)> {
    let (from, to) = (read(current)?, read(target)?);
    let (major, minor) = from;
    let oldest = (major, minor.saturating_sub(1)).max(OLDEST_ROLLBACK).min(from);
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

/// Returns whether servers of a version support TLS and reload their settings.
pub fn supports_tls(version: &str) -> bool {
    read(version).is_none_or(|version| Some(version) >= read(FIRST_WITH_TLS))
}

/// Returns whether servers accept the setting for tenants.
pub fn supports_tenants(version: &str, image: &str) -> bool {
    is_at_least(version, image, FIRST_WITH_TENANTS)
}

/// Returns whether servers have the minor version `first` or a later one, judged by their version and by the tag of their image.
pub fn is_at_least(version: &str, image: &str, first: (u32, u32)) -> bool {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    let tag = name.rsplit(':').next().unwrap_or_default().trim_start_matches('v');
    // Private builds have tags such as 0.0.0-dev, which name no release.
    let of_tag = tag.split('-').next().and_then(read).filter(|release| *release != (0, 0));
    read(version).into_iter().chain(of_tag).all(|release| release >= first)
}

fn read(version: &str) -> Option<(u32, u32)> {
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
    fn steps_of_one_minor_version_are_allowed_down_to_the_oldest_rollback() {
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
        for (from, to) in [("1.4.2", "1.3.9"), ("0.3.0", "0.2.0"), ("0.1.1", "0.1.0")] {
            assert_eq!(stage(from, to), None, "{from} to {to}");
        }
        assert_eq!(stage("1.4.2", "1.2.9"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(stage("0.2.0", "0.1.0"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(stage("2.0.0", "1.4.2"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(["0.1.9", "0.2.0", "1.0.0"].map(supports_tls), [false, true, true]);
    }
}
