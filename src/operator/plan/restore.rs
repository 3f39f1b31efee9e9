//! Plans the first steps of an ensemble that begins with the data on a volume.
//!
//! Invariants:
//! * only one pod mounts the volume, which may be attached to one node at a time;
//! * the other members are added once no template has the volume, so that the user may delete it.
//!
//! See also: the mount (`render::bootstrap`), adding members (`membership`).

use crate::desired_state::{DesiredState, Pool};
use crate::observed_state::ObservedState;
use crate::render;
use crate::secret::SecretContent;

/// Returns the desired state with one member until that has restored the data, and was restarted without the volume.
pub(super) fn effective_restore(mut desired: DesiredState, observed: &ObservedState) -> DesiredState {
    let is_new = match &observed.identity {
        SecretContent::Valid(identity) => identity.bootstrap.is_some(),
        SecretContent::Missing => observed.status.highest_epoch_seen == 0,
        SecretContent::Invalid(_) => false,
    };

    // The volume is needed only until the first commit.
    let bootstrap = &mut desired.spec.bootstrap;
    bootstrap.restore.take_if(|restore| restore.from.volume.is_some() && !is_new);
    let is_wanted = bootstrap.restore.as_ref().is_some_and(|restore| restore.from.volume.is_some());

    // The stable template counts, too: a pod that is created from it would mount the volume.
    let set = observed.sets.get(&Pool::Voters);
    let mut templates = set.into_iter().flat_map(|set| set.stable.iter().chain([&set.template]));
    if is_wanted || templates.any(render::has_restore_volume) {
        (desired.size, desired.voters, desired.observers) = (desired.size.min(1), desired.voters.min(1), 0);
    }
    desired
}
