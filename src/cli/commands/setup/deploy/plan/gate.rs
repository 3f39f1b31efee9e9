//! What a step must wait for.
//!
//! See also: the gate itself, which is that of `quorate status --wait` (`tools::status::restart_gate`).

use crate::commands::setup::agent::protocol::{MachineReport, OwnWord, ServiceState};
use crate::commands::setup::deploy::state::{Facts, Goal};
use crate::commands::setup::deploy::step::Step;

/// Returns why `step` cannot be taken yet.
pub fn obstacle(goal: &Goal, facts: &Facts, step: &Step) -> Option<String> {
    let needs_quorum = matches!(step, Step::AddTenants | Step::Admit(_) | Step::Promote(_) | Step::Remove(_));
    if needs_quorum && !facts.ensemble.has_quorum {
        return Some(format!("the ensemble does not serve: {}", facts.ensemble.gate.join("; ")));
    }
    let Step::Restart(id) = step else { return None };
    let report = facts.report(*id)?;
    if report.trial.is_some() {
        return trial_obstacle(goal, facts, *id, report);
    }
    if report.own_word == OwnWord::OutsideQuorum {
        return None;
    }

    if let Some(member) = goal.members.iter().find(|member| facts.report(member.id).is_none()) {
        return Some(format!("this run cannot use {}", member.host));
    }
    let gate = &facts.ensemble.gate;
    (!gate.is_empty()).then(|| format!("not all voters serve: {}", gate.join("; ")))
}

/// Returns why the change of member `id` cannot be undone yet.
pub fn undo_obstacle(goal: &Goal, facts: &Facts, id: u8) -> Option<String> {
    let report = facts.report(id)?;
    if report.trial.as_ref()?.has_restarted { trial_obstacle(goal, facts, id, report) } else { None }
}

/// Returns whether a step stops a voter that the quorum needs, although all voters serve.
pub fn interrupts_service(goal: &Goal, facts: &Facts, step: &Step) -> bool {
    let Step::Restart(id) = step else { return false };
    let voters = facts.voters(goal);
    voters.len() < 3 && voters.contains(id) && facts.ensemble.serving.contains(id)
}

/// Returns why a member whose change is on trial cannot be restarted again. That change may be why it fails the gate, so only
/// the other voters count.
fn trial_obstacle(goal: &Goal, facts: &Facts, id: u8, report: &MachineReport) -> Option<String> {
    let is_outside = |id: &u8| facts.report(*id).is_some_and(|it| it.own_word == OwnWord::OutsideQuorum);
    let mut others = facts.voters(goal);
    let is_voter = others.remove(&id);
    if !is_voter
        || report.service != ServiceState::Running
        || is_outside(&id)
        || others.iter().all(is_outside)
    {
        return None;
    }

    let missing = Vec::from_iter(others.difference(&facts.ensemble.serving).copied());
    (!missing.is_empty())
        .then(|| format!("the quorum may need it, as {} does not serve", goal.hosts(missing)))
}
