//! Applies the annotation `quorate.dev/replace-data`: all members stop, and start again with a staged backup, or with the data
//! that the last restore has replaced.
//!
//! The steps are three writes of the identity. Each follows from the observed state, so the operator may die between any two.
//!
//! 1. **Accept.** The order moves into the Secret, and nothing else is planned until it is released. Servers refuse to start
//!    with this Secret, and the StatefulSets get no replicas.
//! 2. **Stopped.** No pod is left, except on lost nodes, whose servers are too few for a quorum. The wait begins.
//! 3. **Release.** The longest session timeout has passed, so every client has given up its locks. The ensemble gets a new id
//!    and a later epoch, and the order becomes a line among the retired disks, which each server obeys at its start.
//!
//! Invariants:
//! * no lock has two holders: the old data has no quorum from step 2 on, and no disk has the new data before step 3. A server
//!   that has missed the stop keeps the old id, so the others ignore it;
//! * nothing stops unless a quorum of the voters has the verified backup on its disks, so the restore needs no store or volume;
//! * no data is deleted. That quorum has every acknowledged write among its replaced files, so an undo loses none;
//! * an order applies once, since it names the id that it ends. It does not depend on the spec, which Git may revert;
//! * no zxid is used twice: the epoch is above those of the ensemble, of the backup, and of any ensemble that began earlier.
//!
//! See also: staging the backup (`plugin::restore`), what servers do with the order (`api::restore`), members that fetch a backup
//! themselves (`bootstrap`).

use std::collections::BTreeSet;

use crate::api::restore::{RestoreAction, RestoreOrder};
use crate::base::recovery::next_epoch;
use crate::base::settings::keys;
use crate::base::{ServerId, Zxid};
use crate::crd::{EnsembleSpec, VolumeType};
use crate::identity::{Identity, PendingRestore, assigned_version, id_after_restore, split_id};
use crate::observe::observed_state::{NodeReadiness, ObservedState, PodState, PodSummary};
use crate::plan::action::PlanAction;
use crate::plan::identity;
use crate::plan::objects::settings_files;
use crate::plan::recovery::highest_epoch;
use crate::plan::restarts::version::{current_version, major_minor};
use crate::plan::view::EnsembleView;

/// The first version whose servers obey an order.
const FIRST_VERSION: (u32, u32) = (0, 7);

/// Returns why the members cannot keep a staged backup and their replaced data; `None` if they can. `versions` are those that
/// they run, or are to run.
pub fn blocker(spec: &EnsembleSpec, versions: [&str; 2]) -> Option<&'static str> {
    let mut volumes = std::iter::once(&spec.storage.data).chain(&spec.storage.data_log);
    let is_too_old = |version| major_minor(version).is_some_and(|version| version < FIRST_VERSION);
    if spec.deployment.is_some() {
        Some("the members run in an application")
    } else if volumes.any(|volume| volume.kind == VolumeType::Ephemeral) {
        Some("an ephemeral volume cannot keep the replaced data")
    } else if versions.into_iter().any(is_too_old) {
        Some("the members need version 0.7 to replace their data")
    } else {
        None
    }
}

/// Plans the next step of an order; `None` if there is no order to accept or to continue.
pub(in crate::plan) fn decide(view: &EnsembleView<'_>) -> Option<Vec<PlanAction>> {
    let Some(pending) = &view.identity.restore else {
        return Some(Vec::from_iter(identity::write(view, &accepted(view)?)));
    };

    // Somebody may add replicas during the wait. Their servers cannot start, but the wait begins again all the same.
    let release_ms = pending.release_ms.unwrap_or_else(|| view.now_ms + wait_ms(view, pending));
    let release_ms = has_stopped(view).then_some(release_ms);
    let next = match release_ms {
        Some(release_ms) if release_ms <= view.now_ms => released(view, &pending.order),
        Some(_) | None => {
            let restore = Some(PendingRestore { release_ms, ..pending.clone() });
            Identity { restore, ..view.identity.clone() }
        }
    };
    let stop = identity::stop_members(view.desired, view.observed, view.now_ms);
    Some(identity::write(view, &next).into_iter().chain(stop).collect())
}

/// Returns the identity with the order in the annotation; `None` without an order that is valid now.
fn accepted(view: &EnsembleView<'_>) -> Option<Identity> {
    let (stored, order) = (view.observed.identity.present()?, view.observed.orders.replace_data.as_ref()?);
    let versions = [&*view.desired.version, &*current_version(view.observed)];
    let is_changing = *stored != view.identity || view.leader.is_some_and(|leader| leader.pending.is_some());
    if order.ensemble_id != stored.ensemble_id
        || view.is_bootstrapping()
        || is_changing
        || blocker(&view.desired.spec, versions).is_some()
    {
        return None;
    }

    let is_prepared = match order.action {
        RestoreAction::Restore { .. } => {
            let has_backup = |id: &ServerId| {
                view.reports[id].incarnation.as_ref().is_some_and(|disk| order.disks.contains(disk))
            };
            view.members.is_quorum(&view.reports.keys().copied().filter(has_backup).collect())
        }
        // No member needs to run: the restore may be what keeps them from starting.
        RestoreAction::Undo { since } => match stored.last_restore() {
            Some(last) => last.epoch == since && last.can_be_undone(),
            // The Secret was rebuilt after the plugin had checked it. The id still shows that no other order came between.
            None => split_id(&stored.ensemble_id).1 == Some(since),
        },
    };
    if !is_prepared {
        return None;
    }

    // The reports and the settings of older pods are gone once the members have stopped.
    let seen = highest_epoch(view.observed.status.highest_epoch_seen, view.reports.values().copied());
    let epoch = order.epoch.max(seen).max(view.members.version.epoch());
    let restore = PendingRestore {
        order: RestoreOrder { epoch, ..order.clone() },
        session_timeout_ms: highest_setting(view, keys::MAX_SESSION_TIMEOUT.name),
        release_ms: None,
    };
    Some(Identity { restore: Some(restore), members: view.members.clone(), ..stored.clone() })
}

/// Returns whether the old data can have no quorum any more.
fn has_stopped(view: &EnsembleView<'_>) -> bool {
    view.observed.sets.values().all(|set| set.replicas == 0)
        && view.observed.pods.iter().all(|pod| is_on_lost_node(view.observed, pod))
        && !may_serve_on_lost_nodes(view)
}

/// Returns whether the pods on lost nodes, which nobody can stop, are a quorum.
pub fn may_serve_on_lost_nodes(view: &EnsembleView<'_>) -> bool {
    let lost = view.observed.pods.iter().filter(|pod| is_on_lost_node(view.observed, pod));
    view.members.is_quorum(&lost.map(|pod| view.id_of(pod)).collect::<BTreeSet<_>>())
}

fn is_on_lost_node(observed: &ObservedState, pod: &PodSummary) -> bool {
    pod.condition == PodState::Terminating
        && matches!(observed.nodes.get(&pod.node), Some(NodeReadiness::NotReady(_) | NodeReadiness::Deleted))
}

/// Returns the time from the stop until no client believes in its session.
fn wait_ms(view: &EnsembleView<'_>, pending: &PendingRestore) -> i64 {
    // A leader on a lost node replies to its clients until it misses its followers.
    let sync_ms = highest_setting(view, keys::SYNC_LIMIT.name) * highest_setting(view, keys::TICK_TIME.name);
    pending.session_timeout_ms + if view.observed.pods.is_empty() { 0 } else { sync_ms }
}

/// Returns the highest value of a numeric setting in the spec, and in the files that members may have started with.
fn highest_setting(view: &EnsembleView<'_>, key: &str) -> i64 {
    let files = settings_files(view.desired, view.observed);
    let files: Vec<String> =
        files.into_values().chain([crate::render::settings_text(view.desired)]).collect();
    let lines = files.iter().flat_map(|text| text.lines());
    let values = lines.filter_map(|line| line.strip_prefix(key)?.strip_prefix('=')?.parse().ok());
    values.max().expect("the operator writes this setting")
}

/// Returns the identity with which the members obey an order.
fn released(view: &EnsembleView<'_>, order: &RestoreOrder) -> Identity {
    // The clock passes faster than elections, so it needs no margin for those that nobody has seen.
    let by_clock = view.observed.generated.epoch;
    let epoch = if by_clock > order.epoch { by_clock } else { next_epoch(order.epoch) };

    let mut next = view.identity.clone();
    next.ensemble_id = id_after_restore(&order.ensemble_id, epoch);
    next.members.version = assigned_version(Zxid::new(epoch, 0));
    (next.restore, next.empty_folder) = (None, None);
    next.retire([RestoreOrder { epoch, ..order.clone() }.to_string()]);
    next
}
