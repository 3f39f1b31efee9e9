//! The versions of the members, as their templates name them and as their servers report them.

use super::conditions::NewCondition;
use super::messages;
use crate::crd::{ConditionType, VersionStatus};
use crate::plan::floor::{self, OLDEST_VERSION};
use crate::plan::{EnsembleView, Reason, current_version};

/// Reason of conditions while members are older than the operator supports.
pub(super) const TOO_OLD: &str = "VersionTooOld";

pub(super) fn status(view: &EnsembleView<'_>) -> VersionStatus {
    let current = Some(current_version(view.observed)).filter(|current| !current.is_empty());
    let current = current.unwrap_or_else(|| view.desired.version.clone());
    VersionStatus {
        mixed: current != view.desired.version && !view.observed.pods.is_empty(),
        current,
        target: target(view).to_owned(),
        supported_image: floor::supported_image(view.desired, view.observed),
    }
}

/// Returns `VersionMatches`. It goes by the servers' reports, since `spec.image` may name the program of any version.
pub(super) fn condition(view: &EnsembleView<'_>) -> NewCondition {
    let target = target(view);
    let others = view.observed.pods.iter().filter_map(|pod| {
        let version = &view.reports.get(&view.id_of(pod))?.version;
        (without_suffix(version) != without_suffix(target))
            .then(|| format!("pod {} runs {}", pod.name, messages::head(version)))
    });
    let others: Vec<String> = others.collect();

    let is_image_wrong = view.desired.version == target && view.outdated().next().is_none();
    let remedy =
        if is_image_wrong { "make spec.version and spec.image agree" } else { "see RolloutComplete" };
    let problem = (!others.is_empty()).then(|| {
        Reason::new("OtherVersion", format!("the spec says {target}, but {}; {remedy}", others.join(", ")))
    });
    let text = format!("no member reports another version than {target}");
    NewCondition::unless(ConditionType::VersionMatches, problem, "AsSpecified", text)
}

/// Returns the members that are too old. They report no conditions, so nothing shows that they are healthy.
pub(super) fn old_members(view: &EnsembleView<'_>) -> Option<Reason> {
    let pods = view.observed.pods.iter().filter(|pod| view.is_too_old(view.id_of(pod)));
    let texts: Vec<String> =
        pods.map(|pod| format!("pod {} is older than {OLDEST_VERSION}", pod.name)).collect();
    Some(Reason::new(TOO_OLD, format!("{}; see the condition Stalled", messages::list(texts.into_iter())?)))
}

/// Returns the version that the spec asks for, even if it is refused.
fn target<'a>(view: &EnsembleView<'a>) -> &'a str {
    view.desired.spec.version.as_ref().unwrap_or(&view.desired.version)
}

/// Removes a suffix such as `-shell`, which names a variant of the image.
fn without_suffix(version: &str) -> &str {
    version.split_once('-').map_or(version, |(numbers, _)| numbers)
}
