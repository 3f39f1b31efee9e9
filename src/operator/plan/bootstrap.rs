//! Decides which part of `spec.bootstrap` is in effect, and lets members that have lost all of their disks fetch a backup.
//! That is for members to which no backup can be copied (`restore::blocker`).
//!
//! Invariants:
//! * until the first leader, a source that the identity has recorded stays in effect, even if the spec has lost it;
//! * afterwards no pod needs the store, and adding a source restarts none;
//! * only one pod mounts a volume that is restored, since it may be attached to one node at a time. The other members are added
//!   once no template has the volume. That pod is replaced after they have their votes, so that the service goes on;
//! * empty disks get a new bootstrap token only after the settings name the backup. Otherwise they could begin without data.
//!
//! See also: the settings and volumes (`render::bootstrap`), adding members (`membership`).

pub mod empty_start;

use super::identity::{first_members, has_led};
use super::objects::settings_files;
use super::recovery::highest_epoch;
use super::view::EnsembleView;
use crate::base::Zxid;
use crate::crd::{BootstrapSpec, FollowSpec};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::{Bootstrap, Identity, assigned_version};
use crate::observe::member_report::{MemberReport, StartMode};
use crate::observe::observed_state::{ObservedState, PodState, PodSummary};
use crate::render;
use crate::secret::SecretContent;

/// Returns the desired state with the source of data that is in effect.
pub(super) fn effective_bootstrap(mut desired: EffectiveState, observed: &ObservedState) -> EffectiveState {
    let wanted = desired.spec.bootstrap.clone();
    let set = observed.sets.get(&Pool::Voters);
    let templates: Vec<_> =
        set.into_iter().flat_map(|set| set.stable.iter().chain([&set.template])).collect();

    desired.bootstrap = match &observed.identity {
        SecretContent::Missing if !has_led(observed) => wanted,
        SecretContent::Valid(identity) if identity.bootstrap.is_some() && identity.empty_folder.is_some() => {
            BootstrapSpec::default()
        }
        SecretContent::Valid(identity) if let Some(bootstrap) = &identity.bootstrap => {
            // GitOps may revert the spec to the backup that the ensemble once began with, but leaves the order.
            let order = observed.orders.restore.as_ref().filter(|(disk, _)| identity.retired.contains(disk));
            match order.is_some_and(|(_, backup)| !restores(&wanted, backup)) {
                true => bootstrap.source.clone(),
                false => guarded(wanted, &bootstrap.source),
            }
        }
        SecretContent::Valid(identity) if is_restore_ordered(&desired, observed, identity) => wanted,
        // Promoted members still watch the old ensemble. They keep its Secrets if they have them, which saves a restart.
        SecretContent::Missing | SecretContent::Valid(_) | SecretContent::Invalid(_) => {
            let has_secrets = templates.iter().any(|template| render::has_source_volume(template));
            let unused =
                |follow| if has_secrets { follow } else { FollowSpec { tls: None, sasl: None, ..follow } };
            BootstrapSpec { follow: wanted.follow.map(unused), restore: None }
        }
    };

    // The stable template counts, too: a pod that is created from it would mount the volume.
    let is_wanted = desired.bootstrap.restore.as_ref().is_some_and(|restore| restore.from.volume.is_some());
    if is_wanted || templates.into_iter().any(render::has_restore_volume) {
        (desired.size, desired.voters, desired.observers) = (desired.size.min(1), desired.voters.min(1), 0);
    }
    desired
}

/// Returns the source of a new ensemble. The spec may correct the recorded one, but not remove it or replace it by another kind:
/// some disks may have its data already.
fn guarded(wanted: BootstrapSpec, recorded: &BootstrapSpec) -> BootstrapSpec {
    let is_removed = recorded.follow.is_some() && wanted.follow.is_none()
        || recorded.restore.is_some() && wanted.restore.is_none();
    if is_removed { recorded.clone() } else { wanted }
}

/// Returns the ids of the members' disks if they are all known to be empty, although the ensemble has had data.
pub fn lost_disks(
    desired: &EffectiveState,
    observed: &ObservedState,
    identity: &Identity,
) -> Option<Vec<String>> {
    // An observer may have the last copy.
    let has_data = |report: &MemberReport| report.last_zxid > Zxid::ZERO || report.leader.is_some();
    if identity.bootstrap.is_some() || observed.reports.values().any(has_data) {
        return None;
    }

    let has_volume = |id: &_| desired.locate(*id).is_none_or(|(pool, _)| pool == Pool::Voters);
    let empty_disk = |id| {
        let report = observed.reports.values().find(|report| report.id == id)?;
        let is_ours = report.ensemble_id.as_ref() == Some(&identity.ensemble_id);
        report.incarnation.clone().filter(|_| is_ours && report.start == StartMode::Join)
    };
    identity.members.members.keys().copied().filter(has_volume).map(empty_disk).collect()
}

/// Returns whether the user has ordered a restore for the present disks. The order is void once they are retired.
fn is_restore_ordered(desired: &EffectiveState, observed: &ObservedState, identity: &Identity) -> bool {
    let Some((disk, backup)) = &observed.orders.restore else { return false };
    restores(&desired.spec.bootstrap, backup)
        && !identity.retired.contains(disk)
        && lost_disks(desired, observed, identity).is_some_and(|lost| lost.contains(disk))
}

fn restores(source: &BootstrapSpec, backup: &str) -> bool {
    source.restore.as_ref().is_some_and(|restore| render::restore_location(restore) == backup)
}

/// Returns the identity with which the members restore a backup, under the old id and passwords; `None` unless that is ordered
/// and prepared.
pub(super) fn restored(
    desired: &EffectiveState,
    observed: &ObservedState,
    identity: &Identity,
) -> Option<Identity> {
    let setting = format!(
        "\n{}={}\n",
        render::RESTORE_SETTING,
        render::restore_location(desired.bootstrap.restore.as_ref()?)
    );
    let files = settings_files(desired, observed);
    let is_prepared = !files.is_empty() && files.values().all(|text| text.contains(&setting));
    if !is_prepared || !is_restore_ordered(desired, observed, identity) {
        return None;
    }

    // Other servers may have old disks. They join later, as in any growth.
    let mut members = first_members(desired);
    members.members.retain(|id, _| identity.members.is_voter(*id));
    let seen = highest_epoch(observed.status.highest_epoch_seen, observed.reports.values());
    members.version = assigned_version(Zxid::new(observed.generated.epoch.max(seen), 0));

    // The disks remember that they lack data, so the token counts only for new ones.
    let bootstrap = Some(Bootstrap::new(observed.generated.token.clone(), &members));
    let mut next = Identity { bootstrap, members, empty_folder: None, ..identity.clone() };
    next.retire(lost_disks(desired, observed, identity)?);
    Some(next)
}

/// Returns the pods whose servers still run with the empty disks that a restore has retired.
pub(super) fn outdated_pods<'a>(view: &EnsembleView<'a>) -> Vec<(&'a PodSummary, String)> {
    let has_retired_disk = |pod: &&PodSummary| {
        let disk = view.observed.reports.get(&pod.name).and_then(|report| report.incarnation.as_ref());
        pod.condition != PodState::Terminating
            && disk.is_some_and(|disk| view.identity.retired.contains(disk))
    };
    let pods = view.observed.pods.iter().filter(|_| view.is_bootstrapping()).filter(has_retired_disk);
    pods.map(|pod| (pod, "its server started before the restore".to_owned())).collect()
}
