//! The order in which the parts of a deployment are planned, and its first and last steps.

use crate::commands::setup::agent::protocol::MachineReport;
use crate::commands::setup::deploy::pending::MissedChange;
use crate::commands::setup::deploy::state::{Facts, Goal};
use crate::commands::setup::deploy::step::Step;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The work that this run cannot do, each with its reason. It makes the run fail.
    pub unfinished: Vec<String>,
    /// The chosen members that stay stopped.
    pub left_stopped: Vec<u8>,
}

/// A plan that is being made.
pub(super) struct Planner<'a> {
    pub goal: &'a Goal,
    pub facts: &'a Facts,
    /// The chosen machines that can be used.
    pub machines: Vec<(u8, &'a MachineReport)>,
    pub plan: Plan,
}

/// Returns the remaining steps.
pub fn plan(goal: &Goal, facts: &Facts) -> Plan {
    let machines = Vec::from_iter(facts.reports().filter(|(id, _)| goal.chosen.contains(id)));
    let mut planner = Planner { goal, facts, machines, plan: Plan::default() };

    let mut refusals = planner.faults();
    if refusals.is_empty() {
        refusals.extend(
            planner
                .check_programs()
                .and_then(|()| planner.check_authorities())
                .and_then(|()| planner.plan_restore())
                .err(),
        );
    }
    if !refusals.is_empty() {
        // A leaked password must not stay valid on all machines because of a fault that has nothing to do with it.
        planner.machines.sort_by_key(|(id, _)| facts.failed_checks.contains_key(id));
        planner.plan = Plan { unfinished: refusals, ..Plan::default() };
        planner.add_each(Step::InstallLogins, |_, report| report.pending.ends_password);
        planner.note_missed_revocations();
        return planner.plan;
    }

    planner.plan_logins();
    planner.plan_backup();
    planner.plan_removal_of_dead_members();
    planner.plan_stopped_members();
    planner.plan_missing_votes();
    let has_all_settings = planner.plan_running_members();
    planner.plan_tenants();
    if has_all_settings {
        planner.plan_revocations();
    }
    planner.plan_membership();
    planner.note_missed_revocations();
    planner.plan_end();
    planner.plan
}

impl Planner<'_> {
    /// Adds a step for each chosen machine that needs it.
    pub(super) fn add_each(&mut self, step: fn(u8) -> Step, needs_step: impl Fn(u8, &MachineReport) -> bool) {
        let ids = self.machines.iter().filter(|(id, report)| needs_step(*id, report));
        let steps = Vec::from_iter(ids.map(|(id, _)| step(*id)));
        steps.into_iter().for_each(|step| self.add(step));
    }

    pub(super) fn add(&mut self, step: Step) {
        if !self.plan.steps.contains(&step) {
            self.plan.steps.push(step);
        }
    }

    /// Returns why chosen machines cannot be used.
    fn faults(&self) -> Vec<String> {
        let fault = |id: &u8| {
            let reason = self.facts.machines.get(id)?.as_ref().err().or(self.facts.failed_checks.get(id))?;
            Some(format!("{}: {reason}", self.goal.host(*id)))
        };
        self.goal.chosen.iter().filter_map(fault).collect()
    }

    /// Members with new authorities, or without the old ones, could not connect to one that keeps its old files.
    fn check_authorities(&self) -> Result<(), String> {
        let has_all_files = |id: &u8| {
            self.facts
                .report(*id)
                .is_some_and(|it| it.pending.logins.is_empty() && it.pending.settings.is_empty())
        };
        let left_out = self
            .facts
            .ensemble
            .serving
            .iter()
            .filter(|id| self.facts.machines.contains_key(id) && !self.goal.chosen.contains(id));
        let left_out = Vec::from_iter(left_out.filter(|id| !has_all_files(id)).copied());
        if !left_out.is_empty() && self.machines.iter().any(|(_, report)| report.pending.has_old_trust) {
            return Err(format!(
                "new authorities would cut off {}; deploy to all members that serve",
                self.goal.hosts(left_out)
            ));
        }
        Ok(())
    }

    pub(super) fn plan_logins(&mut self) {
        self.add_each(Step::InstallLogins, |_, report| !report.pending.logins.is_empty());
    }

    fn plan_revocations(&mut self) {
        let apps = self.machines.iter().flat_map(|(_, report)| &report.pending.old_passwords);
        for app in Vec::from_iter(apps.filter(|app| !self.facts.progress.rotated.contains(*app)).cloned()) {
            self.add(Step::AwaitClients(app));
        }
        self.add_each(Step::Revoke, |_, report| report.pending.has_revocation());
    }

    fn note_missed_revocations(&mut self) {
        let has_missed = |id: &u8| match self.facts.report(*id) {
            Some(_) if self.goal.chosen.contains(id) => false,
            Some(report) => report.pending.ends_password || report.pending.has_revocation(),
            None => self.goal.jobs.behind.get(self.goal.host(*id)) == Some(&MissedChange::Revocation),
        };
        let missed = Vec::from_iter(self.goal.members.iter().map(|member| member.id).filter(has_missed));
        if !missed.is_empty() {
            let hosts = self.goal.hosts(missed);
            self.plan
                .unfinished
                .push(format!("the revocation has missed {hosts}; deploy there as soon as you can"));
        }
    }

    fn plan_end(&mut self) {
        if !self.plan.unfinished.is_empty() {
            return;
        }
        if self.expects_quorum() {
            if !self.facts.progress.is_checked || !self.plan.steps.is_empty() {
                self.add(Step::Check);
            }
        } else if self.facts.progress.has_unproven_change {
            self.plan.unfinished.push("too few voters run to show that the change works".to_owned());
            return;
        }
        self.add_each(Step::EndRestore, |_, report| report.restore.is_some());
    }

    /// Returns whether the ensemble should serve at the end.
    pub(super) fn expects_quorum(&self) -> bool {
        let voters = self.facts.voters(self.goal);
        let running = voters.iter().filter(|id| self.will_run(**id)).count();

        // Members with new disks elect no leader before all of them run, and a user may start them one at a time.
        let is_partial_start = self.goal.chosen.len() < self.goal.members.len()
            && running < voters.len()
            && !self.facts.progress.has_unproven_change;
        self.facts.ensemble.has_quorum || 2 * running > voters.len() && !is_partial_start
    }

    pub(super) fn will_run(&self, id: u8) -> bool {
        self.facts.ensemble.serving.contains(&id)
            || self.facts.report(id).is_some_and(|report| report.service.is_active())
            || self.plan.steps.iter().any(
                |step| matches!(step, Step::Start(own) | Step::Restart(own) | Step::Prove(own) if *own == id),
            )
    }
}
