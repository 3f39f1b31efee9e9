//! Balances the clients of the members after a rollout. The member that restarts first gets the clients of those that follow,
//! and the last one has none.
//!
//! Invariants:
//! * every member serves and is in sync, so that clients can reconnect at once;
//! * it stops after a while, so that clients that return to the same member are not disconnected forever.
//!
//! See also: which members get new connections (`endpoints`), draining a member before its restart (`apply`).

use crate::base::ServerId;
use crate::observe::member_report::ServingState;
use crate::plan::action::{PlanAction, Reason};
use crate::plan::view::EnsembleView;

/// Time between two steps, as clients reconnect within a second or two.
const PAUSE_MS: i64 = 10_000;
/// Time since the last restart in which clients are balanced. Steps of 5 % need about two minutes after a rollout.
const WINDOW_MS: std::ops::Range<u64> = 30_000..1_800_000;
/// Share of a member's connections that one step closes, in percent.
const SHARE: u64 = 5;
/// Excess over the average, in connections, below which a member is left alone.
const EXCESS_MIN: u64 = 10;

/// Returns the step for the member with the most clients, if it has far more than the average.
pub fn decide(view: &EnsembleView<'_>) -> Option<PlanAction> {
    // The pod that became ready last marks the end of the rollout.
    let pods = &view.observed.pods;
    let last_restart_ms = pods.iter().filter_map(|pod| pod.ready_for_ms(view.now_ms)).min()?;
    let is_due = view.observed.memory.shed_ms.is_none_or(|last| view.now_ms - last >= PAUSE_MS);
    // With a preference for near members, the clients would return to the same one.
    let is_local = view.desired.traffic_distribution.is_some();
    if !is_due || is_local || !WINDOW_MS.contains(&last_restart_ms) {
        return None;
    }

    // One member that does not serve ends the balancing: collecting into an `Option` fails on it.
    let connections = |id: ServerId| {
        let report = view.reports.get(&id).filter(|report| report.service == ServingState::Serving)?;
        view.is_healthy(id).then_some((report.connections, id))
    };
    let members: Vec<(u64, ServerId)> =
        pods.iter().map(|pod| connections(view.id_of(pod))).collect::<Option<_>>()?;

    // A small excess, absolute or below a quarter of the average, is not worth a disconnect.
    let (most, server) = members.iter().copied().max()?;
    let fair = members.iter().map(|(connections, _)| connections).sum::<u64>() / members.len() as u64;
    let excess = most - fair;
    if excess < EXCESS_MIN || excess * 4 < fair {
        return None;
    }

    // The server rounds down, so the share must amount to one connection at least.
    let percentage = SHARE.max(100u64.div_ceil(most));
    let text = format!(
        "server {server} has far more clients than the others: closing {percentage} % of its connections"
    );
    Some(PlanAction::ShedConnections { server, percentage, reason: Reason::new("BalancingClients", text) })
}
