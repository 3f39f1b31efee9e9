//! Checks whether a member can be restarted without harm to the ensemble.
//!
//! Invariants:
//! * the voters in sync are a quorum of the committed config without the member. Exceptions are ensembles of one or two voters,
//!   and an outage that an administrator has accepted;
//! * nothing else is changing in the ensemble.
//!
//! See also: which member is next (`rollout`).

use super::stranded;
use crate::base::ServerId;
use crate::desired_state::Pool;
use crate::observe::observed_state::PodState;
use crate::plan::server_list::Servers;
use crate::plan::view::EnsembleView;

/// Returns why the member must not be restarted now; `None` if it may be.
pub fn restart_blocker(view: &EnsembleView<'_>, member: ServerId) -> Option<String> {
    // The ensemble must be at rest: one leader, no reconfig, and no other pod on its way out, as in the drain of a node.
    let Some(leader) = view.leader else {
        return Some("no leader with a quorum is known".to_owned());
    };
    if let Some((a, b)) = view.split {
        return Some(format!("servers {a} and {b} both lead in the same epoch"));
    }
    if leader.pending.is_some() {
        return Some("a reconfig is pending".to_owned());
    }
    if let Some(pod) = view.observed.pods.iter().find(|pod| pod.condition == PodState::Terminating) {
        return Some(format!("pod {} is terminating", pod.name));
    }

    // A voter with another leader, epoch or config has not finished the last election or reconfig.
    let disagrees = |id: &ServerId| {
        view.reports.get(id).is_some_and(|report| {
            report.leader != Some(leader.id)
                || report.epoch != leader.epoch
                || report.members.version != leader.members.version
        })
    };
    let voters: Vec<ServerId> = view.members.voters().map(|voter| voter.id).collect();
    let disagreeing: Vec<ServerId> =
        voters.iter().copied().filter(|id| *id != member && disagrees(id)).collect();
    if !disagreeing.is_empty() {
        return Some(format!(
            "{} another leader or config",
            Servers(&disagreeing).with_verb("reports", "report")
        ));
    }

    // A recent election may be the first of several, and a restart could cause another.
    let settle = view.desired.rollout.settle.0;
    if leader.leader_since_seconds.unwrap_or(0) * 1000 < settle {
        return Some(format!("server {} has only just become the leader", leader.id));
    }

    let mut rest = view.responsive_voters();
    rest.remove(&member);
    if voters.len() <= 2 && voters.contains(&member) && !awaits_third_voter(view) {
        // One or two voters have no quorum without one of them, so the only condition is that the other one is in sync.
        let others: Vec<ServerId> =
            voters.iter().copied().filter(|id| *id != member && !rest.contains(id)).collect();
        return (!others.is_empty()).then(|| format!("{} is not in sync", Servers(&others)));
    }

    if !view.members.is_quorum(&rest) && !stranded::is_outage_accepted(view) {
        return Some(format!("without server {member}, too few voters would be in sync"));
    }
    None
}

/// Returns whether two members vote only for now, as while the volumes of the third are migrated.
pub fn awaits_third_voter(view: &EnsembleView<'_>) -> bool {
    view.members.voters().count() == 2 && view.desired.voters > 2 && view.ordinals(Pool::Voters).count() > 2
}
