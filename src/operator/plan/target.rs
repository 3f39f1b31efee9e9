//! Decides which template the new pods of a pool get. The view has the result, and every step of a plan matches on it.
//!
//! See also: the templates (`view`), the restarts of healthy members (`restarts::rollout`).

use super::memory_limit;
use super::view::EnsembleView;
use crate::desired_state::Pool;

/// The state of a pool's target template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// It is the stable template. Pods with another one are left from a rollout that was reverted.
    Stable,
    /// It reaches no pod, not even a failed one.
    Held(HoldReason),
    /// Only pods that are replaced for it get it. All others are created from the stable template.
    Trying,
    /// It becomes the stable template: all members have stayed healthy on it, or no member relies on the old one.
    Proven,
}

/// Why a target template reaches no pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldReason {
    /// Its memory limit is too low for the data. The message names a limit that fits.
    MemoryLimit(String),
    /// The rollout is paused or refused, and the members run in an application's pods, whose owner may replace them at any time.
    RolloutStopped,
}

/// Returns the state of a pool's target template. Nothing that this calls may read [`EnsembleView::target`].
pub(super) fn decide(view: &EnsembleView<'_>, pool: Pool) -> Target {
    // This holds back both pools, even a new one, which has no other template.
    if let Some(message) = memory_limit::blocker(view) {
        return Target::Held(HoldReason::MemoryLimit(message));
    }
    if view.templates(pool).is_target_new() { view.steps.new_target(view, pool) } else { Target::Stable }
}
