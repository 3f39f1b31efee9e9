//! The steps of `quorate recover`, on the disks of one machine.
//!
//! Invariants:
//! * nothing changes unless the latest disk is on this machine, and the administrator has confirmed it.
//!
//! See also: the files (the server's `recovery`).

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use quorate_base::recovery::next_epoch;
use quorate_base::{EnsembleConfig, Epoch, ServerId, Zxid};

use super::{DiskEvidence, Mode, choose, describe, next_members, possible_loss};
use crate::environment::Console;
use crate::report::{MemberDocument, parse_zxid};

/// A stopped member on this machine.
pub struct StoppedMember<F> {
    pub disk: DiskEvidence,
    /// The highest epoch that it has accepted.
    pub accepted: Epoch,
    pub config_file: PathBuf,
    /// The lines that its configuration lacks for a membership with one voter.
    pub missing_lines: Vec<&'static str>,
    pub files: F,
}

/// The changes that a recovery makes to the files of a stopped member. None of them deletes a file.
pub trait MemberFiles {
    type Error: std::error::Error + Send + Sync + 'static;

    /// Replaces the history with one snapshot of all of it, in this epoch or a later one.
    fn begin_epoch(&self, epoch: Epoch) -> Result<(), Self::Error>;

    fn store_membership(&self, members: &EnsembleConfig) -> Result<(), Self::Error>;

    /// Sets the data aside, so that the member starts with an empty disk.
    fn retire(&self) -> Result<(), Self::Error>;
}

/// A member that still runs.
pub struct RunningMember {
    disk: DiskEvidence,
    /// The highest epoch that it has accepted.
    accepted: Epoch,
}

impl RunningMember {
    /// Returns the member that has sent this report from `place`; `None` if the report does not describe its disk.
    pub fn of_report(place: &str, report: MemberDocument) -> Option<RunningMember> {
        let disk = DiskEvidence {
            id: ServerId(report.id),
            place: place.to_owned(),
            is_complete: report.disk.complete?,
            has_leader: report.serving,
            epoch: Epoch(report.epoch),
            last: parse_zxid("lastZxid", &report.last_zxid).ok()?,
            members: report.members().ok()?,
            time: report.last_txn_time.filter(|time| !time.is_empty()),
        };
        Some(RunningMember { disk, accepted: Epoch(report.accepted_epoch) })
    }
}

/// Shows the disks. After a confirmation, makes the member with the latest one the only voter, and retires the other stopped
/// members.
pub fn recover(
    stopped: &[StoppedMember<impl MemberFiles>],
    running: &[RunningMember],
    mode: Mode,
    console: &dyn Console,
) -> anyhow::Result<()> {
    let of_stopped = stopped.iter().map(|member| (member.disk.clone(), member.accepted));
    let of_running = running.iter().map(|member| (member.disk.clone(), member.accepted));
    let (disks, accepted): (Vec<DiskEvidence>, Vec<Epoch>) = of_stopped.chain(of_running).unzip();

    console.print(&describe(&disks))?;
    let best = choose(&disks).map_err(|reason| anyhow!("not recovered: {reason}"))?;
    console.print(&possible_loss(&disks, best, Zxid::ZERO))?;
    if mode == Mode::DryRun {
        return Ok(());
    }

    let id = best.id;
    let kept = stopped.iter().find(|member| member.disk.id == id);
    let kept = kept
        .with_context(|| format!("not recovered: stop server {id}, and run this command on its machine"))?;
    let (file, lines) = (kept.config_file.display(), kept.missing_lines.join(" and "));
    ensure!(
        lines.is_empty(),
        "not recovered: one voter needs {lines}; add that to {file}, and to the other members"
    );

    console.print(&format!(
        "Server {id} becomes the only voter. Keep the lost members stopped until it runs: together they could elect a leader.\n\
         To continue, type its id:"
    ))?;
    let confirmation = console.read_line().context("cannot read the confirmation")?;
    ensure!(confirmation.trim() == id.to_string(), "not recovered: the confirmation is not {id}");

    // The epoch comes first. With the new membership alone, the member would lead in an epoch that the lost ones may have used.
    let epoch = next_epoch(accepted.into_iter().max().unwrap_or_default());
    let members = next_members(&kept.disk.members, id, epoch);
    kept.files.begin_epoch(epoch)?;
    kept.files.store_membership(&members)?;
    console.print(&format!(
        "server {id} continues in epoch {epoch}; its old files are kept in version-2, as replaced-N.*"
    ))?;

    for StoppedMember { disk, files, .. } in stopped.iter().filter(|member| member.disk.id != id) {
        files.retire()?;
        console.print(&format!("the data of server {} is set aside in {}/stale-*", disk.id, disk.place))?;
    }
    console.print(&next_steps(members, id, &file.to_string()))
}

/// Returns the steps that give the other members their votes back.
fn next_steps(mut members: EnsembleConfig, kept: ServerId, file: &str) -> String {
    members.members.remove(&kept);
    let lines = members.lines().join(",").replace(":observer", ":participant");
    format!(
        "\n1. Start it:\n\n     quorate server {file}\n\n\
         2. Start the other members, on new machines if need be. They observe, and get its data.\n\n\
         3. Give them their votes, in `quorate shell` as the user super:\n\n     reconfig -add '{lines}'"
    )
}
