//! A model of the machines and their ensemble. It takes the planned steps, and checks the safety of each.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{Plan, common_epoch, is_first_day, obstacle, plan};
use crate::commands::setup::agent::protocol::{
    MachineReport, OwnWord, PendingChanges, ProgramReport, RestoreRecord, ServiceState, TrialReport,
};
use crate::commands::setup::deploy::pending::{FirstDay, JoiningRole};
use crate::commands::setup::deploy::state::{EnsembleFacts, Facts, Goal, Progress, WantedBackup};
use crate::commands::setup::deploy::step::Step;
use crate::commands::setup::roster::Machine;

#[derive(Clone)]
pub struct World {
    pub goal: Goal,
    /// Also has the members that leave.
    pub machines: BTreeMap<u8, MachineReport>,
    /// The machines that `ssh` cannot reach. Their servers may run.
    pub unreachable: BTreeSet<u8>,
    /// The members whose present settings keep them out of any quorum.
    pub broken: BTreeSet<u8>,
    pub voters: BTreeSet<u8>,
    pub observers: BTreeSet<u8>,
    pub leader: u8,
    pub taken: Vec<Step>,
    /// The members that the user has stopped.
    stopped_by_user: BTreeSet<u8>,
    progress: Progress,
}

/// The end of a run.
#[derive(Debug)]
pub enum End {
    Planned(Plan),
    Waits(String),
    Interrupted,
}

pub fn running() -> MachineReport {
    let program = ProgramReport { installed: Some("0.7.0".to_owned()), ..ProgramReport::default() };
    MachineReport {
        service: ServiceState::Running,
        is_installed: true,
        has_data: true,
        program,
        ..Default::default()
    }
}

pub fn blank() -> MachineReport {
    let program = ProgramReport { offered: Some("0.7.0".to_owned()), ..ProgramReport::default() };
    let pending = PendingChanges { replaces_program: true, ..PendingChanges::default() };
    MachineReport { program, pending, ..MachineReport::default() }
}

impl World {
    /// Returns `count` voters that serve, of which the first leads.
    pub fn new(count: u8) -> World {
        let members = (1..=count).map(|id| Machine { id, host: format!("zk{id}"), joined: true }).collect();
        World {
            goal: Goal {
                members,
                chosen: (1..=count).collect(),
                may_change_members: true,
                ..Goal::default()
            },
            machines: (1..=count).map(|id| (id, running())).collect(),
            unreachable: BTreeSet::new(),
            broken: BTreeSet::new(),
            voters: (1..=count).collect(),
            observers: BTreeSet::new(),
            leader: 1,
            taken: Vec::new(),
            stopped_by_user: BTreeSet::new(),
            progress: Progress::default(),
        }
    }

    pub fn each(mut self, change: impl Fn(&mut MachineReport)) -> World {
        self.machines.values_mut().for_each(change);
        self
    }

    pub fn machine(&mut self, id: u8) -> &mut MachineReport {
        self.machines.get_mut(&id).unwrap()
    }

    pub fn stop(&mut self, id: u8) {
        self.machine(id).service = ServiceState::Stopped;
        self.stopped_by_user.insert(id);
    }

    pub fn add_member(&mut self, id: u8, role: JoiningRole) {
        self.goal.members.push(Machine { id, host: format!("zk{id}"), joined: false });
        self.goal.chosen.insert(id);
        self.goal.jobs.joining.insert(id, role);
        self.machines.insert(id, blank());
    }

    pub fn remove_member(&mut self, id: u8) {
        self.goal.members.retain(|member| member.id != id);
        self.goal.chosen.remove(&id);
        self.goal.jobs.leaving.insert(id, format!("zk{id}"));
    }

    fn serving(&self) -> BTreeSet<u8> {
        let is_up = |id: &u8| self.machines[id].service == ServiceState::Running && !self.broken.contains(id);
        let up = BTreeSet::from_iter(self.voters.union(&self.observers).copied().filter(is_up));
        if 2 * up.intersection(&self.voters).count() > self.voters.len() { up } else { BTreeSet::new() }
    }

    pub fn facts(&self) -> Facts {
        let serving = self.serving();
        let report = |id: u8| {
            let mut report = self.machines[&id].clone();
            let is_running = report.service == ServiceState::Running;
            report.pending.needs_restart &= is_running;
            report.own_word = match (is_running, serving.contains(&id)) {
                (false, _) => OwnWord::Silent,
                (true, true) => OwnWord::Replies,
                (true, false) => OwnWord::OutsideQuorum,
            };
            (id, if self.unreachable.contains(&id) { Err("no route to host".to_owned()) } else { Ok(report) })
        };

        let is_reported = self.machines.values().any(|report| report.service == ServiceState::Running);
        let reported = |ids: &BTreeSet<u8>| if is_reported { ids.clone() } else { BTreeSet::new() };
        let ensemble = EnsembleFacts {
            gate: self.voters.difference(&serving).map(|id| format!("server {id} is down")).collect(),
            has_quorum: !serving.is_empty(),
            is_standby: false,
            leader: serving.get(&self.leader).copied(),
            voters: reported(&self.voters),
            observers: reported(&self.observers),
            serving: serving.clone(),
        };
        let machines = self.goal.members.iter().map(|member| report(member.id)).collect();
        Facts { machines, ensemble, failed_checks: BTreeMap::new(), progress: self.progress.clone() }
    }

    /// Takes at most `steps_max` steps as a new run.
    pub fn run(&mut self, steps_max: usize) -> End {
        self.progress = Progress::default();
        self.machines.values_mut().for_each(|report| report.has_backup = false);
        for _ in 0..steps_max {
            let facts = self.facts();
            let plan = plan(&self.goal, &facts);
            let Some(step) = plan.steps.first().cloned() else { return End::Planned(plan) };
            if let Some(reason) = obstacle(&self.goal, &facts, &step) {
                return End::Waits(reason);
            }

            if self.goal.jobs.first_day == FirstDay::Ahead {
                let is_first = is_first_day(&self.goal, &facts);
                self.goal.jobs.first_day = if is_first { FirstDay::Begun } else { FirstDay::Over };
            }
            self.check(&step, &facts);
            self.progress.is_checked &= matches!(step, Step::EndRestore(_));
            self.take(&step, &facts);
            self.taken.push(step);
        }
        End::Interrupted
    }

    /// Fails if a step breaks a promise of the command.
    fn check(&self, step: &Step, facts: &Facts) {
        let (serving, context) = (self.serving(), format!("{step:?} after {:?}", self.taken));
        let records = Vec::from_iter(facts.reports().map(|(_, report)| report.restore.clone()));
        if !self.unreachable.is_disjoint(&self.goal.chosen) {
            assert!(
                matches!(step, Step::InstallLogins(id) if self.machines[id].pending.ends_password),
                "{context}"
            );
        }

        match step {
            Step::Restart(id) | Step::Reload(id) => {
                assert!(
                    self.machines.iter().all(|(other, it)| other == id || it.trial.is_none()),
                    "{context}"
                );
                if matches!(step, Step::Restart(_)) && serving.contains(id) {
                    assert!(self.voters.is_subset(&serving) && self.unreachable.is_empty(), "{context}");
                }
            }
            Step::Install(id) => assert_ne!(self.machines[id].service, ServiceState::Running, "{context}"),
            Step::Start(id) => {
                assert!(self.goal.may_start || !self.stopped_by_user.contains(id), "{context}");
                assert!(self.voters.contains(id) || self.observers.contains(id), "{context}");
                assert!(
                    self.machines[id].is_installed && records.iter().flatten().all(|it| it.is_released),
                    "{context}"
                );
            }
            Step::Revoke(id) => {
                assert!(
                    self.machines[id].pending.old_passwords.is_subset(&self.progress.rotated),
                    "{context}"
                );
                assert!(
                    self.goal.chosen.iter().all(|id| !self.machines[id].pending.has_settings()),
                    "{context}"
                );
            }
            Step::Retire(id) => {
                assert!(!self.voters.contains(id) || self.goal.restore.is_some(), "{context}")
            }
            Step::Halt(_) => {
                let mut voters = facts.reports().filter(|(id, _)| self.voters.contains(id));
                assert!(voters.all(|(_, it)| it.has_backup || it.restore.is_some()), "{context}");
            }
            Step::Preview(id) | Step::Replace(id) => {
                assert!(self.machines[id].has_backup, "{context}");
                assert!(self.machines.values().all(|report| !report.service.is_active()), "{context}");
                assert!(records.iter().all(|it| it.as_ref().is_some_and(|it| !it.is_released)), "{context}");
            }
            Step::Release(_) => {
                let restored = facts.reports().filter(|(id, it)| it.has_data || self.voters.contains(id));
                let results = BTreeSet::from_iter(restored.map(|(_, it)| it.restore.clone().unwrap().result));
                assert!(results.len() == 1 && !results.contains(&None), "{context}");
                assert!(self.taken.contains(&Step::AwaitLocks), "{context}");
            }
            _ => {}
        }
    }

    fn take(&mut self, step: &Step, facts: &Facts) {
        match *step {
            Step::InstallLogins(id) => {
                let pending = &mut self.machine(id).pending;
                (pending.logins, pending.ends_password) = Default::default();
            }
            Step::SaveBackup => self.progress.has_saved_backup = true,
            Step::Install(id) => self.install(id, None),
            Step::Reload(id) => self.install(id, Some(TrialReport::default())),
            Step::Restart(id) => {
                self.install(id, Some(TrialReport { has_restarted: true, ..TrialReport::default() }));
                self.start(id);
                if self.leader == id {
                    self.leader = self.voters.iter().copied().find(|other| *other != id).unwrap_or(id);
                }
            }
            Step::Start(id) => self.start(id),
            Step::EndFirstDay => self.goal.jobs.first_day = FirstDay::Over,
            Step::Prove(id) => self.machine(id).trial = None,
            Step::AddTenants => assert!(!std::mem::take(&mut self.goal.jobs.tenants).is_empty()),
            Step::AwaitClients(ref app) => assert!(self.progress.rotated.insert(app.clone())),
            Step::Revoke(id) => self.machine(id).pending = PendingChanges::default(),
            Step::Admit(id) => assert!(self.observers.insert(id)),
            Step::Promote(id) => assert!(self.observers.remove(&id) && self.voters.insert(id)),
            Step::RecordJoin(id) => {
                let joined = self.goal.jobs.joining.remove(&id) == Some(JoiningRole::Voter);
                self.goal
                    .members
                    .iter_mut()
                    .filter(|member| member.id == id)
                    .for_each(|member| member.joined = joined);
            }
            Step::Remove(id) => assert!(self.voters.remove(&id) || self.observers.remove(&id)),
            Step::Retire(id) => {
                self.progress.retired.insert(id);
                self.machine(id).service = ServiceState::Stopped;
                self.goal.jobs.leaving.retain(|other, _| *other != id || self.voters.contains(other));
            }
            Step::Check => self.progress.is_checked = !self.serving().is_empty(),
            Step::AwaitLocks => self.progress.has_awaited_locks = true,
            Step::SendBackup(id) => self.machine(id).has_backup = true,
            Step::Halt(id) => {
                let WantedBackup { id: backup, directory } = self.goal.restore.clone().unwrap();
                let report = self.machine(id);
                report.restore = Some(RestoreRecord {
                    backup,
                    directory,
                    owes_start: report.service.is_active(),
                    ..Default::default()
                });
                report.service = ServiceState::Stopped;
            }
            Step::Preview(id) => self.record(id).epoch_min = Some(1000 * u32::from(id)),
            Step::Replace(id) => {
                let epoch = common_epoch(facts).unwrap();
                self.record(id).result = Some((epoch, format!("lineage of {epoch}")));
                self.machine(id).has_data = true;
            }
            Step::Release(id) => self.record(id).is_released = true,
            Step::EndRestore(id) => {
                (self.machine(id).restore, self.progress.has_ended_restore) = (None, true)
            }
        }
    }

    fn install(&mut self, id: u8, trial: Option<TrialReport>) {
        self.broken.remove(&id);
        let report = self.machine(id);
        if report.pending.replaces_program {
            report.program.installed.clone_from(&report.program.offered);
        }
        let pending = &mut report.pending;
        (pending.settings, pending.replaces_program, pending.needs_restart) = Default::default();
        (report.is_installed, report.trial) = (true, trial);
    }

    fn start(&mut self, id: u8) {
        let report = self.machine(id);
        (report.service, report.has_data) = (ServiceState::Running, true);
        report.restore.iter_mut().for_each(|record| record.owes_start = false);
    }

    fn record(&mut self, id: u8) -> &mut RestoreRecord {
        self.machine(id).restore.as_mut().unwrap()
    }
}
