//! Decides which upgrades are allowed.
//!
//! Invariants:
//! * only versions that the spec sets are checked; otherwise the operator chooses the version itself.
//!
//! See also: the image of a version (`validate`).

use super::action::RolloutStage;
use super::view::EnsembleView;

/// The first version whose servers support TLS, reload their settings, and can move their log to another volume. Earlier ones
/// reject the keys for it.
pub const FIRST_WITH_TLS: &str = "0.2.0";

/// Returns why the version in the spec is not rolled out; `None` if it is.
pub fn refusal(view: &EnsembleView<'_>) -> Option<(RolloutStage, String)> {
    view.desired.spec.version.as_ref()?;
    check_upgrade(&view.observed.status.version.current, &view.desired.version)
}

/// Returns why an upgrade from `current` to `target` is refused; `None` if it is allowed: to the next minor version, or from any
/// minor version to the first one of the next major version.
pub fn check_upgrade(current: &str, target: &str) -> Option<(RolloutStage, String)> {
    let (from, to) = (read(current)?, read(target)?);
    let (major, minor) = from;
    if to < from {
        let next = minor + 1;
        let text = format!(
            "cannot downgrade from {current} to {target}: set spec.version to {major}.{minor} or {major}.{next}"
        );
        return Some((RolloutStage::DowngradeRefused, text));
    }

    let next = if to.0 == major { (major, minor + 1) } else { (major + 1, 0) };
    let text =
        format!("cannot upgrade from {current} to {target} directly: upgrade to {}.{} first", next.0, next.1);
    (to > next).then_some((RolloutStage::VersionSkipRefused, text))
}

/// Returns whether servers of a version support TLS and reload their settings.
pub fn supports_tls(version: &str) -> bool {
    read(version).is_none_or(|version| Some(version) >= read(FIRST_WITH_TLS))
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
    fn patch_and_single_minor_upgrades_are_allowed() {
        for (from, to) in
            [("1.4.2", "1.4.9"), ("1.4.2", "1.5.0"), ("1.4.2", "1.4.0"), ("", "1.0.0"), ("x", "2.0.0")]
        {
            assert_eq!(check_upgrade(from, to), None, "{from} to {to}");
        }
        assert_eq!(
            check_upgrade("1.4.2", "2.0.0"),
            None,
            "every minor version leads to the next major version"
        );
        let stage = |from, to| check_upgrade(from, to).map(|(stage, _)| stage);
        assert_eq!(stage("1.4.2", "1.6.0"), Some(RolloutStage::VersionSkipRefused));
        assert_eq!(stage("1.4.2", "2.1.0"), Some(RolloutStage::VersionSkipRefused));
        assert_eq!(stage("1.4.2", "3.0.0"), Some(RolloutStage::VersionSkipRefused));
        assert_eq!(stage("1.4.2", "1.3.9"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(stage("2.0.0", "1.4.2"), Some(RolloutStage::DowngradeRefused));
        assert_eq!(["0.1.9", "0.2.0", "1.0.0"].map(supports_tls), [false, true, true]);
    }
}
