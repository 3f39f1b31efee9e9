//! Holds a rollout back until the client Service lists the member that was restarted last.
//!
//! A restarted member dials its peers, so it can be in sync and ready long before anybody can reach it. After an outage of the
//! API server, the EndpointSlices have lagged by a minute. The Service's rules on the nodes and the members' DNS names both
//! follow them.
//!
//! Invariants:
//! * only the restart of a healthy member for a new template waits, and for `rollout.memberTimeout` at most;
//! * EndpointSlices that the operator may not read block nothing, and neither does a Service that is missing or foreign.

use super::stranded;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PodSummary;
use crate::plan::target::Target;
use crate::plan::view::EnsembleView;
use crate::render;

/// Returns why the rollout must not stop `next` yet; `None` if it may.
pub fn blocker(view: &EnsembleView<'_>, next: &PodSummary) -> Option<String> {
    let must_wait = view.is_healthy(view.id_of(next)) && overdue_pod(view).is_none();
    let pod = unlisted_pod(view).filter(|pod| must_wait && pod.uid != next.uid)?;
    Some(format!("waiting for Service {} to list pod {}", render::client_name(view.desired), pod.name))
}

/// Returns the pod for which the rollout has waited in vain.
pub fn overdue_pod<'a>(view: &EnsembleView<'a>) -> Option<&'a PodSummary> {
    let (_, since_ms) = unlisted_since(view)?;
    let is_overdue = view.now_ms - since_ms > view.desired.rollout.member_timeout.0.cast_signed();
    unlisted_pod(view).filter(|_| is_overdue)
}

/// Returns the UID of the awaited pod and the start of the wait, for the next plan. The pod's age would not do: it may have
/// passed the time limit during an outage of the API server.
pub fn unlisted_since(view: &EnsembleView<'_>) -> Option<(String, i64)> {
    let uid = &unlisted_pod(view)?.uid;
    let earlier = view.observed.memory.unlisted.clone().filter(|(awaited, _)| awaited == uid);
    earlier.or_else(|| Some((uid.clone(), view.now_ms)))
}

/// Returns the newest ready pod, if it is not listed, and the rollout has pods left. Its template does not matter, since the spec
/// may have changed again since its restart.
fn unlisted_pod<'a>(view: &EnsembleView<'a>) -> Option<&'a PodSummary> {
    let listed = view.observed.listed_pods.as_ref()?;
    let is_rolling_out = |pod: &PodSummary| *view.target(pod.pool) == Target::Trying;
    if !view.outdated().any(is_rolling_out) || stranded::is_outage_accepted(view) {
        return None;
    }

    let service = ObjectKey { kind: ObjectKind::Service, name: render::client_name(view.desired) };
    let ready = view.observed.pods.iter().filter(|pod| pod.ready_since_ms.is_some());
    let last = ready.max_by_key(|pod| pod.created_ms)?;
    (!listed.contains(&last.uid) && !view.observed.foreign.contains_key(&service)).then_some(last)
}
