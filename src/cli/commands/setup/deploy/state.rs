//! The inputs of the plan: what is wanted, and what the machines and the ensemble report.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::ServerId;
use quorate_tools::status::overview::{EnsembleOverview, Row};
use quorate_tools::status::restart_gate;

use super::pending::PendingJobs;
use crate::commands::setup::agent::protocol::MachineReport;
use crate::commands::setup::roster::Machine;

/// What the folder and the arguments ask for. The files are not here: each machine compares them with its own.
#[derive(Clone, Debug, Default)]
pub struct Goal {
    pub members: Vec<Machine>,
    /// The members that may be changed.
    pub chosen: BTreeSet<u8>,
    pub jobs: PendingJobs,
    pub may_start: bool,
    pub may_change_members: bool,
    pub is_upgrade: bool,
    pub skips_backup: bool,
    pub has_backup_schedule: bool,
    pub restore: Option<WantedBackup>,
}

#[derive(Clone, Debug)]
pub struct WantedBackup {
    /// Differs between backups of different trees.
    pub id: String,
    /// The directory or bucket that the user has named instead of a file.
    pub directory: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The report of each machine, or why it cannot be used.
    pub machines: BTreeMap<u8, Result<MachineReport, String>>,
    /// Why a machine that has reported must not be changed.
    pub failed_checks: BTreeMap<u8, String>,
    pub ensemble: EnsembleFacts,
    pub progress: Progress,
}

/// What a survey of the members has shown.
#[derive(Clone, Debug, Default)]
pub struct EnsembleFacts {
    /// Why no member may be restarted now.
    pub gate: Vec<String>,
    pub has_quorum: bool,
    pub is_standby: bool,
    pub leader: Option<u8>,
    pub serving: BTreeSet<u8>,
    /// The voters and the observers of the membership. Both are empty if no member has reported it.
    pub voters: BTreeSet<u8>,
    pub observers: BTreeSet<u8>,
}

/// The steps of this run that leave no trace. Another run repeats them.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    pub has_saved_backup: bool,
    pub has_awaited_locks: bool,
    /// Whether the run has begun to remove the records of its restore. Without them, the restore would look undone.
    pub has_ended_restore: bool,
    /// The applications of which no client has the old password.
    pub rotated: BTreeSet<String>,
    /// The removed members whose servers are stopped, or dead.
    pub retired: BTreeSet<u8>,
    /// Whether a running member was changed through which no client could write before.
    pub has_unproven_change: bool,
    pub is_checked: bool,
}

impl Goal {
    /// Returns the host of a member, or of one that leaves.
    pub fn host(&self, id: u8) -> &str {
        let member = self.members.iter().find(|member| member.id == id).map(|member| &member.host);
        member.or(self.jobs.leaving.get(&id)).map_or("a former member", String::as_str)
    }

    pub fn hosts(&self, ids: impl IntoIterator<Item = u8>) -> String {
        Vec::from_iter(ids.into_iter().map(|id| self.host(id))).join(", ")
    }
}

impl Facts {
    pub fn report(&self, id: u8) -> Option<&MachineReport> {
        self.machines.get(&id)?.as_ref().ok()
    }

    pub fn reports(&self) -> impl Iterator<Item = (u8, &MachineReport)> {
        self.machines.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)))
    }

    /// Returns the voters of the running ensemble, or else those of the folder.
    pub fn voters(&self, goal: &Goal) -> BTreeSet<u8> {
        if self.ensemble.voters.is_empty() {
            return goal.members.iter().filter(|member| member.joined).map(|member| member.id).collect();
        }
        self.ensemble.voters.clone()
    }
}

impl EnsembleFacts {
    pub fn of(overview: &EnsembleOverview) -> EnsembleFacts {
        let small = |id: ServerId| u8::try_from(id.0).ok();
        let members = overview.ensemble.clone().unwrap_or_default();
        let (voters, observers) = members
            .members
            .keys()
            .filter_map(|id| small(*id))
            .partition(|id| members.is_voter(ServerId((*id).into())));
        let serving = overview.rows.iter().filter(|row| row.serves() && overview.misfit(row).is_none());
        let serving = BTreeSet::from_iter(serving.filter_map(|row| small(row.id?)));
        EnsembleFacts {
            gate: restart_gate::obstacles(overview),
            has_quorum: overview.has_quorum() && !serving.is_empty(),
            is_standby: overview.rows.iter().any(Row::is_standby),
            leader: overview.leader().and_then(|row| small(row.id?)),
            serving,
            voters,
            observers,
        }
    }

    pub fn is_member(&self, id: u8) -> bool {
        self.voters.contains(&id) || self.observers.contains(&id)
    }
}
