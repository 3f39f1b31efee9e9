//! What a deployment prints before its first step and after its last.

use std::process::ExitCode;

use quorate_tools::shell_word::shell_word;
use quorate_tools::status::rotation::standbys;
use serde_json::json;

use super::pending::{FirstDay, PendingJobs};
use super::plan::{Plan, is_first_day};
use super::run::Run;
use super::step::{Step, listed};
use crate::commands::setup::agent::protocol::{MachineReport, PendingChanges};
use crate::commands::setup::context::refresh_context;
use crate::terminal::result_output::print_result;

impl Run<'_> {
    /// Prints the plan, and returns its lines.
    pub(super) fn print_plan(&self, plan: &Plan) -> Vec<String> {
        let lines =
            Vec::from_iter(plan.steps.iter().filter_map(|step| step.describe(&self.goal, &self.facts)));
        if !lines.is_empty() {
            self.say(&format!("plan for {}:", self.source.roster.name));
            lines.iter().for_each(|line| self.say(&format!("  {line}")));
        }

        let replaces_data = plan.steps.iter().any(|step| matches!(step, Step::Replace(_)));
        let continues = self.facts.reports().any(|(_, report)| report.restore.is_some());
        match &self.backup {
            Some(backup) if replaces_data => self.say(&backup.summary),
            Some(_) if continues && plan.unfinished.is_empty() => {
                self.say("an earlier run has replaced the data; this one only finishes that restore");
            }
            Some(_) | None => {}
        }
        let standbys = standbys(&self.overview);
        if replaces_data && !standbys.is_empty() {
            eprintln!(
                "warning: {} will not follow the restored data until their data directories are empty",
                listed(standbys)
            );
        }
        if !lines.is_empty() && !self.args.confirm.dry_run {
            plan.unfinished.iter().for_each(|line| eprintln!("warning: {line}"));
            self.say("");
        }
        lines
    }

    /// Forgets the records of machines that have caught up, and updates the user's context.
    pub(super) fn tidy_up(&mut self) -> anyhow::Result<()> {
        let is_current =
            |id: u8| self.facts.report(id).is_some_and(|it| it.pending == PendingChanges::default());
        let behind = self.goal.members.iter().filter(|member| !is_current(member.id));
        let behind = Vec::from_iter(behind.map(|member| member.host.clone()));
        let finished = self.source.finishing.clone();
        self.change_jobs(|jobs| {
            jobs.behind.retain(|host, _| behind.contains(host));
            if behind.is_empty() {
                finished.iter().for_each(|(app, password)| jobs.forget_rotation(app, password));
            }
        })?;
        refresh_context(&self.source.admin)
    }

    /// Prints the end of a run that has the `result`, and had planned these `lines`.
    pub(super) fn print_end(
        &self,
        result: anyhow::Result<Plan>,
        lines: &[String],
    ) -> anyhow::Result<ExitCode> {
        let plan =
            result.unwrap_or_else(|error| Plan { unfinished: vec![format!("{error:#}")], ..Plan::default() });
        let is_changed = self.taken.keys().any(|step| !matches!(step, Step::Check | Step::EndFirstDay));
        let left_out =
            self.goal.members.iter().map(|member| member.id).filter(|id| !self.goal.chosen.contains(id));
        let [left_out, stopped] = [Vec::from_iter(left_out), plan.left_stopped.clone()];

        if !left_out.is_empty() {
            self.say(&format!("left out: {}", self.goal.hosts(left_out.iter().copied())));
        }
        if !stopped.is_empty() {
            let hosts = self.goal.hosts(stopped.iter().copied());
            self.say(&format!("left stopped: {hosts}; unless they wait for a restore, pass --start"));
        }
        self.print_next_steps();

        let hosts = |ids: &[u8]| Vec::from_iter(ids.iter().map(|id| self.goal.host(*id)));
        let result = json!({
            "ensemble": self.source.roster.name, "dryRun": self.args.confirm.dry_run, "plan": lines, "changed": is_changed,
            "leftOut": hosts(&left_out), "leftStopped": hosts(&stopped), "unfinished": plan.unfinished,
        });
        print_result(self.args.form, &result)?;

        if plan.unfinished.is_empty() {
            self.say(if is_changed { "done" } else { "nothing was changed" });
            return Ok(ExitCode::SUCCESS);
        }
        plan.unfinished.iter().for_each(|line| eprintln!("quorate: {line}"));
        if is_changed {
            for member in &self.goal.members {
                let state = self
                    .facts
                    .report(member.id)
                    .map_or("unknown".to_owned(), |it| self.state_of(member.id, it));
                eprintln!("  {}: {state}", member.host);
            }
        } else {
            eprintln!("nothing was changed");
        }
        let records = Vec::from_iter(self.facts.reports().filter_map(|(_, report)| report.restore.as_ref()));
        if records.iter().any(|record| record.is_released) {
            eprintln!(
                "The data is restored. Correct the cause, and finish with `quorate deploy`, without --restore."
            );
        } else if self.backup.is_some() && !records.is_empty() {
            eprintln!("The restore is unfinished. Correct the cause, and repeat this command.");
        }
        if self.goal.chosen.iter().any(|id| !self.fleet.is_connected(*id)) && self.backup.is_none() {
            if self.source.jobs.first_day == FirstDay::Ahead && is_first_day(&self.goal, &self.facts) {
                eprintln!(
                    "If a host's name is wrong, run `quorate setup new` again, with another directory."
                );
            }
            eprintln!("To go on without a machine that is down, pass --skip HOST.");
        }
        Ok(ExitCode::FAILURE)
    }

    fn state_of(&self, id: u8, report: &MachineReport) -> String {
        let service = match (self.facts.ensemble.serving.contains(&id), report.service.is_active()) {
            (true, _) => "serves",
            (false, true) => "runs, but does not serve",
            (false, false) => "stopped",
        };
        let pending = &report.pending;
        let lacks = pending.logins.iter().chain(&pending.settings).cloned();
        let program = pending.replaces_program.then(|| "the new program".to_owned());
        let revocation = pending.has_revocation().then(|| "a revocation".to_owned());
        let files = match listed(program.into_iter().chain(lacks).chain(revocation)) {
            _ if report.restore.as_ref().is_some_and(|it| it.result.is_some()) => {
                "has the restored data".to_owned()
            }
            _ if report.restore.is_some() && !report.service.is_active() => {
                "waits for the restore".to_owned()
            }
            lacks if !lacks.is_empty() => format!("lacks {lacks}"),
            _ if report.trial.is_some() => "has a change that is not checked".to_owned(),
            _ => "has its folder".to_owned(),
        };
        format!("Quorate {}, {service}, {files}", report.program.installed.as_deref().unwrap_or("is missing"))
    }

    /// Prints what only the user can do.
    fn print_next_steps(&self) {
        let apps = self.source.admin.join("apps");
        if self.has_new_servers && self.source.application.is_some() {
            self.say(&format!(
                "the bundles in {} name the new members; give them to the applications",
                shell_word(&apps)
            ));
        }
        if self.taken.contains_key(&Step::EndFirstDay) {
            self.say(&format!("back up {} now, and after each change", shell_word(&self.source.admin)));
        }
        let PendingJobs { tenants, joining, leaving, .. } = &self.source.jobs;
        if self.args.machines_only && !(tenants.is_empty() && joining.is_empty() && leaving.is_empty()) {
            self.say("tenants and members are as they were; `quorate deploy` changes those, too");
        }
    }
}
