//! Opens or closes the members' port for clients without TLS, after a change of `tls.client`.
//!
//! The address of that port is in each member's line of the config, and a running server cannot move it between every address
//! and loopback. So one reconfig changes all lines, and a rollout follows (`follow_ups`).
//!
//! Invariants:
//! * members always have a client port that is open: `Disabled` and `Required` are reached by way of `Both`;
//! * the lines of an ensemble with an inherited `tls.client` stay as they are.

use std::borrow::Cow;

use crate::base::{EnsembleConfig, Member};
use crate::crd::{ClientTls, RolloutMode};
use crate::desired_state::{EffectiveState, LOOPBACK, Pool, SpecField};
use crate::identity::{FollowUp, Identity};
use crate::observe::member_report::PlainPort;
use crate::observe::observed_state::{ObservedState, PodSummary};
use crate::plan::action::{PlanAction, Reason};
use crate::plan::tls;
use crate::plan::view::EnsembleView;
use crate::render;

/// Returns the client ports that members have on their way to those that the spec asks for.
pub(in crate::plan) fn effective_ports(
    desired: &EffectiveState,
    observed: &ObservedState,
    requested: ClientTls,
) -> ClientTls {
    let identity = observed.identity.present().filter(|_| !desired.is_inherited(SpecField::ClientTls));
    let Some(identity) = identity else { return requested };

    let needs_both = match requested {
        ClientTls::Both => true,
        ClientTls::Disabled => has_closed_port(desired, observed, identity),
        ClientTls::Required => {
            lacks_secure_port(observed)
                && lines_without(desired, &identity.members, PlainPort::Closed).next().is_some()
        }
    };
    if needs_both { ClientTls::Both } else { requested }
}

/// Returns the desired state with the client ports that may be published: a new one only once every member has it.
pub fn published<'a>(view: &EnsembleView<'a>) -> Cow<'a, EffectiveState> {
    let (mut desired, observed) = (Cow::Borrowed(view.desired), view.observed);
    if desired.client_tls() != ClientTls::Both {
        return desired;
    }

    // A port that is published stays so, whatever a single member reports.
    let known = &observed.status.endpoints;
    let awaits_secure = known.secure_client.is_empty() && lacks_secure_port(observed);
    let awaits_plain = known.client.is_empty() && has_closed_port(view.desired, observed, &view.identity);
    let clients = match (awaits_secure, awaits_plain) {
        (true, false) => ClientTls::Disabled,
        (false, true) => ClientTls::Required,
        (true, true) | (false, false) => return desired,
    };
    desired.to_mut().tls.iter_mut().for_each(|tls| tls.clients = clients);
    desired
}

/// Returns whether a member lacks the port with TLS, or would after the loss of its pod.
fn lacks_secure_port(observed: &ObservedState) -> bool {
    let stable = observed.sets.get(&Pool::Voters).and_then(|set| set.stable.as_ref());
    stable.is_some_and(|stable| !render::has_secure_port(stable))
        || observed.pods.iter().any(|pod| pod.secure_client.is_none())
}

/// Returns whether the port without TLS may be closed on a member.
fn has_closed_port(desired: &EffectiveState, observed: &ObservedState, identity: &Identity) -> bool {
    identity.has_follow_up(FollowUp::PlainPort)
        || lines_without(desired, &identity.members, PlainPort::Open).next().is_some()
        || observed.reports.values().any(|report| report.plain_port == Some(PlainPort::Closed))
}

/// Returns the state that the spec asks for.
pub fn requested(view: &EnsembleView<'_>) -> PlainPort {
    PlainPort::of(view.desired.spec.tls.client.unwrap_or(ClientTls::Both))
}

/// Returns whether a line of the config differs from the spec.
pub fn has_wrong_line(view: &EnsembleView<'_>) -> bool {
    lines_without(view.desired, &view.members, requested(view)).next().is_some()
}

/// Returns the pods whose port is known to differ from the spec.
pub fn wrong_pods<'a>(view: &'a EnsembleView<'_>) -> impl Iterator<Item = &'a PodSummary> {
    let port = |pod: &PodSummary| view.reports.get(&view.id_of(pod))?.plain_port;
    view.observed.pods.iter().filter(move |pod| port(pod).is_some_and(|port| port != requested(view)))
}

/// Returns whether the operator is about to change the lines, or only waits for a moment at which it can.
pub(super) fn has_reconfig_ahead(view: &EnsembleView<'_>) -> bool {
    let desired = view.desired;
    has_wrong_line(view)
        && !desired.is_inherited(SpecField::ClientTls)
        && view.leader.is_some()
        && desired.rollout.mode != RolloutMode::Paused
        && PlainPort::of(desired.client_tls()) == requested(view)
}

/// Returns what the reconfig waits for; `None` if it can be made now.
pub fn reconfig_blocker(view: &EnsembleView<'_>) -> Option<&'static str> {
    let desired = view.desired;
    let Some(leader) = view.leader.filter(|_| desired.size > 0 && !view.is_bootstrapping()) else {
        return Some("the members have a leader of their own");
    };

    // The reconfig alone sends Curator to the addresses in the lines.
    if desired.rollout.mode == RolloutMode::Paused {
        return Some("rollout.mode is no longer Paused");
    }
    let can_connect = view.pod_of(leader.id).is_some_and(|pod| pod.secure_client.is_some());
    if !can_connect || PlainPort::of(desired.client_tls()) != requested(view) {
        return Some("all members have the port with TLS");
    }

    let mut own = view.members.members.keys().filter(|id| desired.locate(**id).is_some());
    let is_whole = own.all(|id| view.is_healthy(*id)) && tls::every_report(view.observed, |_| true);
    (!is_whole || leader.pending.is_some()).then_some("all members are in sync")
}

/// Returns whether the rollout for the port begins within seconds, so that a member that restarts now would restart twice.
pub(in crate::plan) fn is_rollout_near(view: &EnsembleView<'_>) -> bool {
    view.identity.has_follow_up(FollowUp::PlainPort) && reconfig_blocker(view).is_none()
}

/// Plans the reconfig that gives every line the address that the spec asks for.
pub(in crate::plan) fn reconfigure(view: &EnsembleView<'_>) -> Option<PlanAction> {
    // The record comes first, so that the rollout follows even if the operator dies.
    if !is_rollout_near(view) || !has_reconfig_ahead(view) {
        return None;
    }

    let with_address = |member: &Member| {
        Some(Member { client: view.desired.member_of(member.id, member.role)?.client, ..member.clone() })
    };
    let verb = if requested(view) == PlainPort::Open { "opening" } else { "closing" };
    let text = format!("{verb} the port without TLS in the config; a rollout follows");
    Some(PlanAction::Reconfigure {
        from: view.members.version,
        join: lines_without(view.desired, &view.members, requested(view)).filter_map(with_address).collect(),
        leave: Vec::new(),
        reason: Reason::new("ChangingClientPort", text),
    })
}

/// Returns the operator's members whose lines do not give the port this state.
fn lines_without<'a>(
    desired: &'a EffectiveState,
    members: &'a EnsembleConfig,
    port: PlainPort,
) -> impl Iterator<Item = &'a Member> {
    let own = members.members.values().filter(|member| desired.locate(member.id).is_some());
    own.filter(move |member| {
        member.client.as_ref().is_some_and(|at| (at.host == LOOPBACK) != (port == PlainPort::Closed))
    })
}
