//! Plans a restore, up to the moment at which the members may start.
//!
//! Invariants:
//! * every machine has the backup before a member is stopped, and all are stopped before any data is replaced;
//! * no member is released before all have the same epoch and lineage, and the old sessions have timed out;
//! * once a member is released, no data is replaced again, since clients may have written.

use std::collections::BTreeSet;

use super::Planner;
use crate::commands::setup::agent::protocol::{MachineReport, RestoreRecord};
use crate::commands::setup::deploy::state::{Facts, Goal, WantedBackup};
use crate::commands::setup::deploy::step::Step;

/// Returns the first epoch that all disks accept, as far as they have told.
pub fn common_epoch(facts: &Facts) -> Option<u32> {
    facts.reports().filter_map(|(_, report)| report.restore.as_ref()?.epoch_min).max()
}

/// Returns whether member `id` gets the backup. An observer with an empty disk gets the data from the leader instead.
fn takes_data(goal: &Goal, facts: &Facts, id: u8) -> bool {
    facts.report(id).is_some_and(|report| report.has_data)
        || goal.members.iter().any(|member| member.id == id && member.joined)
}

impl Planner<'_> {
    /// Returns whether this plan stops a member for a restore, so that the facts about running servers will not last.
    pub(super) fn is_halting(&self) -> bool {
        self.plan.steps.iter().any(|step| matches!(step, Step::Halt(_)))
    }

    pub(super) fn plan_restore(&mut self) -> Result<(), String> {
        if self.facts.progress.has_ended_restore {
            return Ok(());
        }
        let records =
            Vec::from_iter(self.facts.reports().filter_map(|(id, it)| Some((id, it.restore.as_ref()?))));

        // If all those disks have been replaced since, nothing is left of that restore.
        let has_data = |id: &u8| self.facts.report(*id).is_some_and(|report| report.has_data);
        let released =
            records.iter().find(|(id, record)| record.is_released && has_data(id)).map(|(_, record)| *record);
        let barred = Vec::from_iter(records.iter().filter(|(_, record)| !record.is_released));

        // A released record beside one that is not restored is from an earlier restore.
        let is_restored = |released: &&RestoreRecord| {
            barred.iter().all(|(id, it)| {
                it.backup == released.backup
                    && (it.result.is_some() || !takes_data(self.goal, self.facts, *id))
            })
        };

        // A directory may have got a newer backup since, even one of the restored data.
        let is_meant = |wanted: &WantedBackup, released: &RestoreRecord| {
            wanted.id == released.backup
                || wanted.directory.is_some() && wanted.directory == released.directory
        };
        match (&self.goal.restore, released.filter(is_restored)) {
            (Some(wanted), released) if !released.is_some_and(|it| is_meant(wanted, it)) => {
                self.plan_replacement(&wanted.id)?
            }
            (None, None) if !barred.is_empty() => {
                return Err(format!(
                    "a restore is unfinished on {}; repeat `quorate deploy --restore`",
                    self.goal.hosts(barred.iter().map(|(id, _)| *id))
                ));
            }
            (Some(_) | None, _) => {}
        }

        let is_barred = |report: &MachineReport| report.restore.as_ref().is_some_and(|it| !it.is_released);
        let halted = self.plan.steps.clone();
        self.add_each(Step::Release, |id, report| is_barred(report) || halted.contains(&Step::Halt(id)));
        Ok(())
    }

    fn plan_replacement(&mut self, backup: &str) -> Result<(), String> {
        if self.facts.ensemble.is_standby {
            return Err(quorate_api::report::STANDBY_RESTORE.to_owned());
        }
        let record = |report: &MachineReport| -> Option<RestoreRecord> {
            report.restore.clone().filter(|record| record.backup == backup && !record.is_released)
        };

        let (goal, facts) = (self.goal, self.facts);
        let may_vote = |id: &u8| facts.ensemble.voters.is_empty() || facts.ensemble.voters.contains(id);
        let leaving = Vec::from_iter(goal.jobs.leaving.keys().copied().filter(may_vote));
        let has_begun = facts.reports().any(|(_, report)| record(report).is_some());
        if !has_begun && goal.members.iter().filter(|member| member.joined).count() <= leaving.len() {
            return Err(format!(
                "the restored members would have no quorum without {}; first change the members, after `quorate recover` if \
                 necessary",
                goal.hosts(leaving)
            ));
        }

        let lacks_epoch = |id, report: &MachineReport| {
            takes_data(goal, facts, id) && record(report).is_none_or(|record| record.epoch_min.is_none())
        };
        let is_agreed = !self.machines.iter().any(|(id, report)| lacks_epoch(*id, report));
        let epoch = common_epoch(self.facts).filter(|_| is_agreed);
        let lacks_data = |id, report: &MachineReport| {
            let restored = record(report).and_then(|record| record.result).map(|(epoch, _)| epoch);
            takes_data(goal, facts, id) && (restored.is_none() || restored != epoch || !report.has_data)
        };

        self.add_each(Step::Install, |_, report| !report.is_installed);
        self.add_each(Step::SendBackup, |id, report| lacks_data(id, report) && !report.has_backup);
        for &id in goal.jobs.leaving.keys().filter(|id| !self.facts.progress.retired.contains(id)) {
            self.add(Step::Retire(id));
        }
        self.add_each(Step::Halt, |_, report| record(report).is_none() || report.service.is_active());
        self.plan_logins();
        self.add_each(Step::Install, |_, report| report.pending.has_settings());
        self.add_each(Step::Preview, lacks_epoch);
        self.add_each(Step::Replace, lacks_data);

        let results = self.machines.iter().filter_map(|(_, report)| record(report)?.result);
        if self.plan.steps.is_empty() && BTreeSet::from_iter(results).len() > 1 {
            return Err("the members have different lineages after the restore, and stay stopped; install the same program \
                        on all of them, and restore by hand"
                .to_owned());
        }
        if !self.facts.progress.has_awaited_locks {
            self.add(Step::AwaitLocks);
        }
        Ok(())
    }
}
