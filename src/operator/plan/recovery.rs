//! Applies the annotation `quorate.dev/recover`: the ensemble continues with one disk, under a new id.
//!
//! Invariants:
//! * an order is void once a member has had a leader in a later epoch than the order was given in;
//! * servers that still run under the old id cannot reach the others, and are restarted.
//!
//! See also: the choice of the disk (`plugin::recover`), what servers do with the order (the server's `identity`).

use super::view::EnsembleView;
use crate::api::recovery::{RecoveryOrder, next_members};
use crate::base::recovery::next_epoch;
use crate::base::{Epoch, ServerId};
use crate::identity::Identity;
use crate::observe::member_report::MemberReport;
use crate::observe::observed_state::{NodeReadiness, ObservedState, PodState, PodSummary};

/// Returns the highest epoch in the status and in the members' reports.
pub fn highest_epoch<'a>(seen: i64, reports: impl Iterator<Item = &'a MemberReport>) -> Epoch {
    let reported = reports
        .map(|report| {
            report.epoch.max(report.members.version.max(report.pending.unwrap_or_default()).epoch().0)
        })
        .max()
        .unwrap_or(0);
    Epoch(reported.max(u32::try_from(seen).unwrap_or(0)))
}

/// Returns the identity after the user's order; `None` without an order that is valid now.
pub(super) fn ordered(observed: &ObservedState, identity: &Identity) -> Option<Identity> {
    let order = observed.orders.recover.as_ref().filter(|order| order.ensemble_id == identity.ensemble_id)?;
    // The annotation stays on the resource. It must not discard data later, after the ensemble has recovered by itself.
    let reports = || observed.reports.values();
    let is_current = order.epoch >= next_epoch(highest_epoch(observed.status.highest_epoch_seen, reports()));
    let has_leader = reports().any(|report| report.leader.is_some());
    let kept: ServerId = reports().find(|report| report.incarnation.as_ref() == Some(&order.kept))?.id;
    if !is_current || has_leader || !identity.members.members.contains_key(&kept) {
        return None;
    }

    // The new id locks out servers that return with their old disks. The members read the order from the list of retired
    // disks.
    let mut next = Identity {
        ensemble_id: observed.generated.ensemble_id.clone(),
        bootstrap: None,
        members: next_members(&identity.members, kept, order.epoch),
        ..identity.clone()
    };
    next.retire([order.to_string()]);
    Some(next)
}

/// Returns the order in the annotation, if it has been applied.
pub fn applied<'a>(view: &EnsembleView<'a>) -> Option<&'a RecoveryOrder> {
    let order = view.observed.orders.recover.as_ref();
    order.filter(|order| view.identity.retired.contains(&order.to_string()))
}

/// Returns the pods whose servers may run under the id that the ensemble had before a recovery.
pub(super) fn outdated_pods<'a>(view: &EnsembleView<'a>) -> Vec<(&'a PodSummary, String)> {
    let orders: Vec<RecoveryOrder> =
        view.identity.retired.iter().filter_map(|line| RecoveryOrder::parse(line)).collect();
    let is_old = |report: &MemberReport| {
        orders.iter().any(|order| report.ensemble_id.as_ref() == Some(&order.ensemble_id))
    };

    // Servers on lost nodes may return together, and elect a leader. Their Service has no place for deleted pods.
    let is_under_way = applied(view).is_some() && view.leader.is_none();
    let is_outdated = |pod: &&PodSummary| match view.observed.reports.get(&pod.name) {
        Some(report) => is_old(report),
        None => {
            is_under_way && matches!(view.observed.nodes.get(&pod.node), Some(NodeReadiness::NotReady(_)))
        }
    };

    let pods =
        view.observed.pods.iter().filter(|pod| pod.condition != PodState::Terminating).filter(is_outdated);
    pods.map(|pod| (pod, "its server started before the recovery".to_owned())).collect()
}
