//! Checks the versions that the members will run, and plans the backup before an upgrade.

use std::collections::BTreeSet;

use quorate_api::server_info::{OLDEST_SUPPORTED, minor_version};

use super::Planner;
use crate::commands::setup::agent::protocol::MachineReport;
use crate::commands::setup::deploy::step::{Step, listed};

/// The first version whose program has `setup run-backup`.
const SCHEDULED_BACKUPS: (u32, u32) = (0, 7);

/// Returns the version that a machine will have.
fn next_version(report: &MachineReport) -> &str {
    report.program.offered.as_ref().or(report.program.installed.as_ref()).map_or("none", String::as_str)
}

impl Planner<'_> {
    pub(super) fn check_programs(&mut self) -> Result<(), String> {
        for &(id, report) in &self.machines {
            let (host, version) = (self.goal.host(id), next_version(report));
            if minor_version(version).is_none_or(|version| version < OLDEST_SUPPORTED) {
                return Err(match report.program.offered {
                    Some(_) => format!("Quorate {version} is too old to be deployed"),
                    None => format!("the program on {host} is too old, or does not run; pass --upgrade"),
                });
            }
        }
        let lacks_backups =
            |report: &MachineReport| minor_version(next_version(report)) < Some(SCHEDULED_BACKUPS);
        let old = Vec::from_iter(self.machines.iter().filter(|(_, it)| lacks_backups(it)).map(|(id, _)| *id));
        if self.goal.has_backup_schedule && !old.is_empty() {
            self.plan.unfinished.push(format!(
                "the program for {} cannot save the scheduled backups; deploy a newer one, or run `quorate setup backup --off`",
                self.goal.hosts(old)
            ));
        }
        if self.goal.is_upgrade { self.check_upgrade() } else { self.check_new_machines() }
    }

    fn check_new_machines(&self) -> Result<(), String> {
        let members = self.facts.reports().filter(|(_, report)| report.is_installed);
        let usual = BTreeSet::from_iter(members.filter_map(|(_, report)| report.program.installed.clone()));
        for &(id, report) in self.machines.iter().filter(|(_, report)| !report.is_installed) {
            let (host, version) = (self.goal.host(id), next_version(report));
            if !usual.is_empty() && !usual.contains(version) {
                return Err(format!(
                    "{host} has Quorate {version}, but the others have {}; remove it there, or pass --upgrade",
                    listed(usual)
                ));
            }
        }
        Ok(())
    }

    fn check_upgrade(&mut self) -> Result<(), String> {
        let versions = BTreeSet::from_iter(self.machines.iter().map(|(_, report)| next_version(report)));
        let version = match Vec::from_iter(versions)[..] {
            [version] => version,
            ref several => return Err(format!("the builds have different versions: {}", several.join(", "))),
        };

        // A stopped ensemble may jump, since its members never meet the old ones.
        for (id, report) in self.facts.reports().filter(|(_, report)| report.service.is_active()) {
            let old = report.program.installed.as_deref().unwrap_or_default();
            let is_near = |(old, new): ((u32, u32), (u32, u32))| {
                old >= OLDEST_SUPPORTED && old.0 == new.0 && old.1.abs_diff(new.1) <= 1
            };
            if !minor_version(old).zip(minor_version(version)).is_none_or(is_near) {
                return Err(format!(
                    "{} runs Quorate {old}, which cannot run beside {version}; go one minor version at a time, or stop all \
                     members first",
                    self.goal.host(id)
                ));
            }
        }

        for &(id, report) in &self.machines {
            if let Some(package) = &report.program.package
                && report.program.installed.as_deref() != Some(version)
            {
                self.plan.unfinished.push(format!(
                    "the package {package} owns the program on {}; install version {version} of it there, as with `sudo apt \
                     install ./quorate_{version}_amd64.deb`. That restarts the server, so run `quorate status --wait` before \
                     each machine",
                    self.goal.host(id)
                ));
            }
        }
        Ok(())
    }

    /// Without a quorum there is no backup, and the other program may be the remedy.
    pub(super) fn plan_backup(&mut self) {
        let is_upgraded =
            |report: &MachineReport| report.pending.replaces_program && report.program.installed.is_some();
        let (ensemble, progress) = (&self.facts.ensemble, &self.facts.progress);
        if ensemble.has_quorum
            && !progress.has_saved_backup
            && !self.goal.skips_backup
            && self.machines.iter().any(|(_, it)| is_upgraded(it))
        {
            self.add(Step::SaveBackup);
        }
    }
}
