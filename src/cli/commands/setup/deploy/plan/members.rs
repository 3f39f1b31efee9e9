//! Plans the jobs that need a quorum: tenants, and members that join or leave.
//!
//! Invariants:
//! * a new member is admitted before it starts, and gets its vote before a member that serves is removed.

use super::Planner;
use crate::commands::setup::deploy::pending::JoiningRole;
use crate::commands::setup::deploy::step::{Step, listed};

impl Planner<'_> {
    pub(super) fn plan_tenants(&mut self) {
        let apps = &self.goal.jobs.tenants;
        if apps.is_empty() {
            return;
        }
        if self.expects_quorum() {
            self.add(Step::AddTenants);
        } else {
            let apps = listed(apps.iter().cloned());
            self.plan.unfinished.push(format!("too few voters run to create the tenant of {apps}"));
        }
    }

    /// A dead voter would hold up every restart.
    pub(super) fn plan_removal_of_dead_members(&mut self) {
        let ensemble = &self.facts.ensemble;
        for &id in self.goal.jobs.leaving.keys() {
            if ensemble.has_quorum
                && ensemble.is_member(id)
                && !ensemble.serving.contains(&id)
                && !self.is_halting()
            {
                self.add(Step::Remove(id));
            }
        }
    }

    /// Gives the folder's voters their votes back, which a recovery has taken.
    pub(super) fn plan_missing_votes(&mut self) {
        let (goal, ensemble) = (self.goal, &self.facts.ensemble);
        let is_voter = |id: u8| goal.members.iter().any(|member| member.id == id && member.joined);
        if !ensemble.has_quorum || ensemble.is_standby || ensemble.voters.is_empty() || self.is_halting() {
            return;
        }
        for (id, report) in self.machines.clone() {
            let host = goal.host(id);
            if !is_voter(id) || ensemble.voters.contains(&id) || !report.service.is_active() {
                continue;
            }
            if !ensemble.is_member(id) {
                self.plan.unfinished.push(format!(
                    "{host} is not in the ensemble; run `quorate setup remove-member`, or `quorate member add {id} {host}`"
                ));
            } else if !goal.may_change_members {
                self.plan.unfinished.push(format!("{host} has no vote; run `quorate member promote {id}`"));
            } else if ensemble.serving.contains(&id) {
                self.add(Step::Promote(id));
            }
        }
    }

    pub(super) fn plan_membership(&mut self) {
        let jobs = &self.goal.jobs;
        if jobs.joining.is_empty() && jobs.leaving.is_empty() {
            return;
        }
        if !self.expects_quorum() {
            return self.plan.unfinished.push("too few voters run to change the members".to_owned());
        }

        let mut has_all_joined = true;
        for (&id, &role) in &jobs.joining {
            has_all_joined &= self.plan_join(id, role);
        }

        // An unknown membership may still have the member.
        let ensemble = &self.facts.ensemble;
        for &id in jobs.leaving.keys() {
            if !has_all_joined && ensemble.serving.contains(&id) && ensemble.is_member(id) {
                continue;
            }
            if ensemble.is_member(id) || !ensemble.has_quorum || ensemble.voters.is_empty() {
                self.add(Step::Remove(id));
            }
            self.add(Step::Retire(id));
        }
    }

    /// Returns whether the member will have joined.
    fn plan_join(&mut self, id: u8, role: JoiningRole) -> bool {
        let (ensemble, host) = (&self.facts.ensemble, self.goal.host(id));
        let Some(&(_, report)) = self.machines.iter().find(|(own, _)| *own == id) else {
            self.plan.unfinished.push(format!("{host} has yet to join"));
            return false;
        };
        if !report.service.is_active() && !self.may_start(report) {
            self.plan.unfinished.push(format!("{host} has yet to join; pass --start"));
            return false;
        }

        if !ensemble.is_member(id) {
            self.add(Step::Admit(id));
        }
        if !report.service.is_active() {
            self.add(Step::Start(id));
        }
        if role == JoiningRole::Voter && !ensemble.voters.contains(&id) {
            self.add(Step::Promote(id));
        }
        self.add(Step::RecordJoin(id));
        true
    }
}
