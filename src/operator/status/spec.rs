//! The condition `SpecAccepted`: what prevents the spec from being applied, and warnings about it.

use super::conditions::NewCondition;
use super::version::TOO_OLD;
use super::{changes, messages, restore};
use crate::crd::{ConditionReason, ConditionType, RolloutMode};
use crate::plan::{EnsembleView, Reason, floor, unknown_features};

/// Returns what prevents the spec from being applied: the first code, and the texts of all.
pub(super) fn blocker(view: &EnsembleView<'_>) -> Option<Reason> {
    let observed = view.observed;
    let classes = observed.missing_classes.join(", ");
    let class = (!classes.is_empty())
        .then(|| format!("storage class {classes} does not exist; create it, or set another one in storage"));
    let all = [
        ("CopiedIdentity", messages::copied_identity(view)),
        ("UnknownFeatures", unknown_features::blocker(view.desired, observed)),
        (TOO_OLD, floor::blocker(view.desired, observed)),
        ("ForeignObjects", messages::foreign_objects(view)),
        ("StorageClassMissing", class),
        ("ChangeRefused", changes::refused(view)),
        (
            ConditionReason::ApplicationNotFit.name(),
            messages::list(observed.application.blockers.iter().cloned()),
        ),
        (ConditionReason::RefusedByApiServer.name(), messages::refusals(observed)),
    ];
    let found = all.into_iter().filter_map(|(code, text)| Some((code, text?)));
    let (codes, texts): (Vec<&'static str>, Vec<String>) = found.unzip();
    codes.first().map(|code| Reason::new(code, texts.join("; ")))
}

pub(super) fn accepted(view: &EnsembleView<'_>) -> NewCondition {
    let desired = view.desired;
    let mut warnings: Vec<String> =
        messages::list(view.observed.application.warnings.iter().cloned()).into_iter().collect();
    warnings.extend(restore::bootstrap_warning(view));
    if desired.voters < desired.size {
        let (size, voters) = (desired.size, desired.voters);
        warnings.push(format!(
            "{voters} of {size} replicas vote, to keep the number of voters odd; the others observe"
        ));
    }

    let chosen = desired.disruption.and_then(|disruption| disruption.max_unavailable);
    let spare = (desired.voters.saturating_sub(1) / 2).max(1);
    if let Some(chosen) = chosen.filter(|chosen| *chosen > spare && desired.voters > 1) {
        warnings.push(format!(
            "disruption.maxUnavailable is {chosen}, but {} voters can lose only {spare}: the disruption budget allows {spare}",
            desired.voters
        ));
    }

    if desired.voters == 2 {
        warnings.push("with two voters, the failure of either loses the quorum".to_owned());
    }
    if desired.spec.rollout.mode == Some(RolloutMode::Paused) {
        warnings.push("rollout.mode is Paused: members keep their current template".to_owned());
    }

    // Warnings only appear in the message. The condition is False only for a blocker.
    let (code, text) = if warnings.is_empty() {
        ("Accepted", "the spec can be applied".to_owned())
    } else {
        (ConditionReason::Warnings.name(), warnings.join("; "))
    };
    NewCondition::unless(ConditionType::SpecAccepted, blocker(view), code, text)
}
