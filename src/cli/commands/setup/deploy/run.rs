//! Takes the steps of a deployment: it observes, plans, and takes the first step, until none is left.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use quorate_base::{Address, ServerId};
use quorate_tools::admin_address::Admin;
use quorate_tools::status::overview::{EnsembleOverview, Row};
use tokio::time::timeout;

use super::args::DeployArgs;
use super::fleet::Fleet;
use super::pending::{FirstDay, MissedChange, PendingJobs};
use super::plan::{Plan, interrupts_service, is_first_day, obstacle, plan};
use super::restore::CheckedBackup;
use super::source::Source;
use super::state::{EnsembleFacts, Facts, Goal};
use super::step::Step;
use crate::commands::setup::agent::protocol::{Baseline, Request, RestoreRequest};
use crate::connection::Endpoint;
use crate::runtime::block_on;
use crate::terminal::activity::during;
use crate::terminal::confirm::{has_terminal, show_question};
use crate::terminal::result_output::explain;

pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a server may take to load its data, and to get what it lacks.
pub const START_WAIT: Duration = Duration::from_mins(5);
/// How much longer than `initLimit` a run waits for members that it has not started.
const WAIT_MARGIN: Duration = Duration::from_secs(5);
/// The time after which a wait is explained.
const QUIET_WAIT: Duration = Duration::from_secs(5);
/// How often one step may be due. Promotions make the same files due again.
const REPEATS_MAX: usize = 3;

pub struct Run<'a> {
    pub args: &'a DeployArgs,
    pub source: Source,
    pub fleet: Fleet,
    pub backup: Option<CheckedBackup>,
    pub goal: Goal,
    pub facts: Facts,
    /// The last survey, and the ensemble with the admin ports that its members have now.
    pub overview: EnsembleOverview,
    pub endpoint: Endpoint,
    /// The least time for which the run waits for an obstacle to end.
    pub patience: Duration,
    /// How often each step has been taken.
    pub taken: BTreeMap<Step, usize>,
    /// Whether the connect string in the bundles has changed.
    pub has_new_servers: bool,
}

impl Run<'_> {
    /// Takes all steps. Returns the last plan, which has none.
    pub fn finish(&mut self) -> anyhow::Result<Plan> {
        let (mut has_consent, mut wait) = (self.args.confirm.yes, None);
        loop {
            let plan = plan(&self.goal, &self.facts);
            let Some(step) = plan.steps.first() else { return Ok(plan) };

            // The facts are stale after a question, as after any step.
            if !has_consent && self.ask_consent(&plan)? {
                has_consent = true;
            } else if let Some(reason) = obstacle(&self.goal, &self.facts, step) {
                let what = step.describe(&self.goal, &self.facts).unwrap_or_default();
                self.pause(wait.get_or_insert_with(Wait::default), &reason).context(what)?;
            } else {
                wait = None;
                self.take(step)?;
            }
            self.observe()?;
        }
    }

    /// Asks if the plan has a step that needs consent. Returns whether it has asked.
    fn ask_consent(&self, plan: &Plan) -> anyhow::Result<bool> {
        let replaces_data = plan.steps.iter().any(|step| matches!(step, Step::Replace(_)));
        if let Some(backup) = self.backup.as_ref().filter(|_| replaces_data) {
            return backup.confirm(&self.source.roster.name).map(|()| true);
        }
        if !plan.steps.iter().any(|step| interrupts_service(&self.goal, &self.facts, step)) {
            return Ok(false);
        }

        let risk = "with fewer than three voters, a restart interrupts the service";
        ensure!(has_terminal(), "{risk}; pass --yes to accept that");
        show_question(&format!("{risk}. Go on?"));
        let reply = std::io::stdin().lines().next().transpose()?.unwrap_or_default();
        ensure!(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"), "restarted no member");
        Ok(true)
    }

    pub fn observe(&mut self) -> anyhow::Result<()> {
        self.facts.machines = self.fleet.reports();

        // During a change of the admin port, each member may be on either one.
        let ports =
            self.facts.reports().filter(|(_, it)| it.is_installed).flat_map(|(_, it)| &it.admin_ports);
        let ports = BTreeSet::from_iter(ports.copied().chain(self.source.admin_port));
        self.endpoint = self.source.endpoint.clone();
        if let (Some(Admin::OnHosts(_, scheme)), 2..) = (&self.endpoint.admin, ports.len()) {
            let on_host = |host: &String| {
                Vec::from_iter(ports.iter().map(|&port| Address { host: host.clone(), port }))
            };
            let hosts =
                self.goal.members.iter().map(|member| &member.host).chain(self.goal.jobs.leaving.values());
            self.endpoint.admin = Some(Admin::at(hosts.flat_map(on_host), *scheme));
        }

        self.overview = block_on(self.endpoint.members().status())?;

        // Without their admin ports, the members of a secure ensemble tell their membership only to a client, and no ids.
        if self.overview.ensemble.is_none()
            && self.overview.rows.iter().any(Row::serves)
            && let Ok(Ok(view)) =
                block_on(async { timeout(WAIT_MARGIN, self.live_ensemble().sample()).await })?
        {
            self.overview = view.overview;
        }
        if self.overview.ensemble.is_none() {
            for row in &mut self.overview.rows {
                let member = self.goal.members.iter().find(|member| member.host == row.answer.address.host);
                row.id = member.map(|member| ServerId(member.id.into()));
            }
        }
        self.facts.ensemble = EnsembleFacts::of(&self.overview);
        Ok(())
    }

    fn take(&mut self, step: &Step) -> anyhow::Result<()> {
        let what = step.describe(&self.goal, &self.facts);
        what.iter().for_each(|what| self.say(what));
        let count = self.taken.entry(step.clone()).or_default();
        *count += 1;
        let is_stuck = *count > REPEATS_MAX + self.source.roster.members.len();

        self.record_begin(step)?;
        self.facts.progress.is_checked &= matches!(step, Step::EndRestore(_));
        let what = what.unwrap_or_else(|| step.place(&self.goal).to_owned());
        ensure!(!is_stuck, "{what}: this step has no effect");
        during(&what, || self.perform(step)).context(what)
    }

    /// Records what the next run must know if this one ends during `step`.
    fn record_begin(&mut self, step: &Step) -> anyhow::Result<()> {
        if self.source.jobs.first_day == FirstDay::Ahead {
            let next = if is_first_day(&self.goal, &self.facts) { FirstDay::Begun } else { FirstDay::Over };
            self.change_jobs(|jobs| jobs.first_day = next)?;
        }
        if !step.changes_files() {
            return Ok(());
        }

        let ends_password = |id: &u8| self.facts.report(*id).is_some_and(|it| it.pending.ends_password);
        let revokes =
            matches!(step, Step::Revoke(_)) || matches!(step, Step::InstallLogins(id) if ends_password(id));
        let missed = if revokes { MissedChange::Revocation } else { MissedChange::Other };
        let is_behind = |id: u8| match self.facts.report(id) {
            Some(report) => !self.goal.chosen.contains(&id) && report.pending != Default::default(),
            None => true,
        };
        let hosts = self.goal.members.iter().filter(|member| is_behind(member.id));
        let hosts = Vec::from_iter(hosts.map(|member| member.host.clone()));
        self.change_jobs(|jobs| {
            for host in &hosts {
                let known = jobs.behind.entry(host.clone()).or_insert(missed);
                *known = missed.max(*known);
            }
        })
    }

    fn perform(&mut self, step: &Step) -> anyhow::Result<()> {
        match *step {
            Step::InstallLogins(id) => self.fleet.call(id, &Request::InstallLogins),
            Step::SaveBackup => self.save_backup(),
            Step::Install(id) => self.fleet.call(id, &Request::Install),
            Step::Start(id) => {
                self.patience = START_WAIT;
                self.fleet.call(id, &Request::Start)
            }
            Step::EndFirstDay => self.change_jobs(|jobs| jobs.first_day = FirstDay::Over),
            Step::Reload(id) => self.change(id, Request::Reload),
            Step::Restart(id) => self.change(id, Request::Restart),
            Step::Prove(id) => self.prove(id),
            Step::AddTenants => self.add_tenants(),
            Step::AwaitClients(ref app) => self.await_clients(app),
            Step::Revoke(id) => self.fleet.call(id, &Request::Revoke),
            Step::Admit(id) => self.admit(id),
            Step::Promote(id) => self.promote(id),
            Step::RecordJoin(id) => self.record_join(id),
            Step::Remove(id) => self.remove(id),
            Step::Retire(id) => self.retire(id),
            Step::Check => self.check(),
            Step::SendBackup(id) => self.send_backup(id),
            Step::Halt(id) => self.halt(id),
            Step::Preview(id) => self.preview(id),
            Step::Replace(id) => self.replace(id),
            Step::AwaitLocks => {
                self.await_locks();
                Ok(())
            }
            Step::Release(id) => self.restore_step(id, RestoreRequest::Release),
            Step::EndRestore(id) => {
                self.facts.progress.has_ended_restore = true;
                self.restore_step(id, RestoreRequest::Forget)
            }
        }
    }

    /// Changes a running member, and leaves that on trial.
    fn change(&mut self, id: u8, request: fn(Baseline) -> Request) -> anyhow::Result<()> {
        let request = request(self.baseline(id));

        // The probes may have taken long enough for a voter to fail.
        if matches!(request, Request::Restart(_)) {
            self.observe()?;
            self.wait_for(|run| obstacle(&run.goal, &run.facts, &Step::Restart(id)))?;
        }
        self.fleet.call::<()>(id, &request).map_err(|error| self.undo(id, &error))
    }

    /// Waits until a client can write through each chosen member that runs, and all voters serve if all of them run.
    fn check(&mut self) -> anyhow::Result<()> {
        self.wait_for(|run| {
            let is_active = |id: &u8| run.facts.report(*id).is_some_and(|it| it.service.is_active());
            let gate = &run.facts.ensemble.gate;
            if run.goal.members.iter().all(|member| is_active(&member.id)) && !gate.is_empty() {
                return Some(format!("not all voters serve: {}", gate.join("; ")));
            }
            let failure = |id: &u8| Some(format!("{}: {:#}", run.goal.host(*id), run.probe(*id).err()?));
            let was_started = |id: &u8| run.taken.contains_key(&Step::Start(*id));
            run.goal.chosen.iter().filter(|id| is_active(id) || was_started(id)).find_map(failure)
        })?;
        self.facts.progress.is_checked = true;
        Ok(())
    }

    /// Observes until `obstacle` finds none.
    pub fn wait_for(&mut self, obstacle: impl Fn(&Run<'_>) -> Option<String>) -> anyhow::Result<()> {
        let mut wait = Wait::default();
        while let Some(reason) = obstacle(self) {
            self.pause(&mut wait, &reason)?;
            self.observe()?;
        }
        Ok(())
    }

    /// Sleeps before the next look at an obstacle. Fails with its `reason` once waiting is of no use.
    fn pause(&self, wait: &mut Wait, reason: &str) -> anyhow::Result<()> {
        // After `initLimit`, a member without a quorum may be restarted.
        let init_limit =
            self.facts.reports().map(|(_, report)| report.init_limit()).max().unwrap_or_default();
        let limit = self.patience.max(init_limit.min(START_WAIT) + WAIT_MARGIN);
        if wait.since.elapsed() > limit {
            bail!("gave up after {} s: {reason}", limit.as_secs());
        }
        let has_exited = |(id, report): &(u8, &crate::commands::setup::agent::protocol::MachineReport)| {
            self.taken.contains_key(&Step::Start(*id)) && !report.service.is_active()
        };
        if let Some((id, _)) = self.facts.reports().find(has_exited) {
            bail!("the server on {} has exited; see `journalctl --unit quorate` there", self.goal.host(id));
        }

        if wait.since.elapsed() > wait.next_notice {
            self.say(&format!("waiting: {reason}"));
            wait.next_notice += wait.next_notice.min(6 * QUIET_WAIT);
        }
        sleep(POLL_INTERVAL);
        Ok(())
    }

    pub fn change_jobs(&mut self, change: impl Fn(&mut PendingJobs)) -> anyhow::Result<()> {
        change(&mut self.goal.jobs);
        self.source.change_jobs(change)
    }

    /// Prints progress. A reader that has closed the output must not stop the run between two steps.
    pub fn say(&self, line: &str) {
        drop(explain!(self.args.form, "{line}"));
    }
}

/// The wait for one obstacle.
struct Wait {
    since: Instant,
    next_notice: Duration,
}

impl Default for Wait {
    fn default() -> Wait {
        Wait { since: Instant::now(), next_notice: QUIET_WAIT }
    }
}
