//! Plans the steps that give each member its program and its settings.

use quorate_base::ServerId;
use quorate_base::reconfig::RestartTurn;

use super::Planner;
use crate::commands::setup::agent::protocol::{MachineReport, OwnWord, ServiceState};
use crate::commands::setup::deploy::pending::FirstDay;
use crate::commands::setup::deploy::state::{Facts, Goal};
use crate::commands::setup::deploy::step::Step;

/// Returns whether the ensemble has never been deployed. A copy of the folder from before that day knows no better, so the
/// machines must agree.
pub fn is_first_day(goal: &Goal, facts: &Facts) -> bool {
    match goal.jobs.first_day {
        FirstDay::Ahead => facts.reports().all(|(_, report)| !report.is_installed && !report.has_data),
        FirstDay::Begun => true,
        FirstDay::Over => false,
    }
}

/// Returns whether the machine has a change on trial, and nobody has stopped its server or replaced its disk since.
fn is_on_trial(report: &MachineReport) -> bool {
    report.trial.is_some() && report.has_data && report.service != ServiceState::Stopped
}

impl Planner<'_> {
    /// Returns whether this run may start the stopped server of a machine.
    pub(super) fn may_start(&self, report: &MachineReport) -> bool {
        // A server that has run has data. If it is stopped now, somebody has stopped it.
        let is_new = !report.has_data || report.service == ServiceState::Failed || report.restore.is_some();
        let is_halted = report.has_data && report.restore.as_ref().is_some_and(|restore| restore.owes_start);
        self.goal.may_start || is_halted || is_new && is_first_day(self.goal, self.facts)
    }

    pub(super) fn plan_stopped_members(&mut self) {
        for (id, report) in self.machines.clone() {
            if report.service == ServiceState::Running && !self.is_halting() || is_on_trial(report) {
                continue;
            }
            if report.pending.has_settings() || report.trial.is_some() {
                self.add(Step::Install(id));
            }
        }

        // All start before any is waited for, since a new ensemble serves only once all of its members run.
        for (id, report) in self.machines.clone() {
            let is_active = report.service.is_active() || is_on_trial(report);
            if is_active && !self.is_halting() || self.goal.jobs.joining.contains_key(&id) {
                continue;
            }
            if is_active || self.may_start(report) {
                self.add(Step::Start(id));
            } else {
                self.plan.left_stopped.push(id);
            }
        }

        let is_all_chosen = self.goal.chosen.len() == self.goal.members.len();
        if self.goal.jobs.first_day != FirstDay::Over
            && (is_all_chosen || !is_first_day(self.goal, self.facts))
        {
            self.add(Step::EndFirstDay);
        }
    }

    /// Returns whether every chosen member gets its settings.
    pub(super) fn plan_running_members(&mut self) -> bool {
        if self.is_halting() {
            return true;
        }
        let is_due = |report: &MachineReport| {
            is_on_trial(report) || report.service == ServiceState::Running && report.pending.has_settings()
        };
        let mut due = Vec::from_iter(self.machines.iter().copied().filter(|(_, report)| is_due(report)));

        // A member that is out of the quorum costs nothing, and the others' restarts wait for it.
        let (ensemble, voters) = (&self.facts.ensemble, self.facts.voters(self.goal));
        let server = |id: u8| ServerId(id.into());
        due.sort_by_key(|(id, report)| {
            let turn = RestartTurn::of(server(*id), ensemble.leader.map(server), |_| voters.contains(id));
            let health = (report.own_word != OwnWord::OutsideQuorum, ensemble.serving.contains(id));
            (!is_on_trial(report), report.pending.needs_restart, health, turn)
        });

        let (hindrance, mut left) = (self.hindrance_to_restarts(), Vec::new());
        for (id, report) in due {
            if !report.pending.has_settings() {
                self.add(Step::Prove(id));
            } else if report.service == ServiceState::Running && !report.pending.needs_restart {
                self.add(Step::Reload(id));
            } else if hindrance.is_some() && ensemble.serving.contains(&id) && !is_on_trial(report) {
                left.push(id);
            } else {
                self.add(Step::Restart(id));
            }
        }

        if let Some(hindrance) = hindrance.filter(|_| !left.is_empty()) {
            let hosts = self.goal.hosts(left.iter().copied());
            self.plan.unfinished.push(format!("a restart is due on {hosts}, but {hindrance}"));
        }
        left.is_empty()
    }

    /// Returns why no wait would let this run restart a member that serves.
    fn hindrance_to_restarts(&self) -> Option<String> {
        let ids = self.goal.members.iter().map(|member| member.id);
        let (unlocked, locked): (Vec<u8>, Vec<u8>) = ids.partition(|id| self.facts.report(*id).is_none());
        if !unlocked.is_empty() {
            return Some(format!("this run cannot use {}", self.goal.hosts(unlocked)));
        }

        let voters = self.facts.voters(self.goal);
        let stopped =
            Vec::from_iter(locked.into_iter().filter(|id| voters.contains(id) && !self.will_run(*id)));
        let is_stopped = |id: &u8| !self.facts.report(*id).is_some_and(is_on_trial);
        let stopped = Vec::from_iter(stopped.into_iter().filter(is_stopped));
        (!stopped.is_empty()).then(|| format!("a voter is stopped: {}", self.goal.hosts(stopped)))
    }
}
