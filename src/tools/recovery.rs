//! The steps of `quorate recover`, on the disks of one machine.
//!
//! Invariants:
//! * nothing changes unless the latest disk is on this machine, and the administrator has confirmed it;
//! * a dry run ends at that confirmation, after every check.
//!
//! See also: the files (`datadir::member_disk`).

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::recovery::next_epoch;
use quorate_base::{DiskCondition, EnsembleConfig, Epoch, LineageId, Member, ServerId, Zxid};
use quorate_datadir::member_disk::{MemberFiles, StoppedMember};
use serde_json::Value;

use crate::environment::Console;
use crate::membership::is_pod;
use quorate_api::recovery::{
    DiskEvidence, Mode, Sessions, choose, describe, next_members, possible_loss, wait_step,
};
use quorate_api::report::MemberDocument;

/// A member that still runs.
pub struct RunningMember {
    disk: DiskEvidence,
    /// The highest epoch that it has accepted.
    accepted: Epoch,
}

impl RunningMember {
    /// Returns the member that has sent this report from `place`; `None` if the report does not describe its disk.
    pub fn of_report(place: &str, report: Value) -> Option<RunningMember> {
        // The defaults of these keys would hide a leader, or an epoch that is in use.
        if ["id", "serving", "epoch", "acceptedEpoch"].iter().any(|key| report.get(key).is_none()) {
            return None;
        }

        RunningMember::of_document(place, &serde_json::from_value(report).ok()?)
    }

    /// Like [`RunningMember::of_report`], for a report that is known to have every key.
    pub fn of_document(place: &str, report: &MemberDocument) -> Option<RunningMember> {
        let disk = DiskEvidence {
            id: ServerId(report.id),
            place: place.to_owned(),
            condition: DiskCondition::parse(report.disk.condition.as_deref()?)?,
            has_leader: report.serving,
            is_standby: report.is_standby(),
            epoch: Epoch(report.epoch),
            last: report.last_zxid.parse().ok()?,
            history: report.history.as_ref().and_then(|history| LineageId::parse(&history.id)),
            members: report.own_members().ok()?,
            proposed: report.proposed_members().ok()?,
            time: report.last_txn_time.clone().filter(|time| !time.is_empty()),
        };
        Some(RunningMember { disk, accepted: Epoch(report.accepted_epoch) })
    }

    pub fn id(&self) -> ServerId {
        self.disk.id
    }
}

/// Shows the disks. After a confirmation, the latest one continues as a new lineage: as the only voter, while the other stopped
/// members are retired, or with its membership if that cannot or need not change.
pub fn recover(
    stopped: &[StoppedMember<impl MemberFiles>],
    running: &[RunningMember],
    sessions: Sessions,
    mode: Mode,
    console: &dyn Console,
) -> anyhow::Result<()> {
    let of_stopped = stopped.iter().map(|member| (member.disk.clone(), member.accepted));
    let of_running = running.iter().map(|member| (member.disk.clone(), member.accepted));
    let (disks, accepted): (Vec<DiskEvidence>, Vec<Epoch>) = of_stopped.chain(of_running).unzip();

    console.print(&describe(&disks))?;
    for StoppedMember { disk, damage, .. } in stopped {
        damage.iter().try_for_each(|damage| console.print(&format!("{}: {damage}", disk.name())))?;
    }

    // A second run must not begin yet another epoch. It only repeats the steps that are left to the administrator.
    if let Some(done) = stopped.iter().find(|member| is_recovered(&member.disk, &disks)) {
        return repeat_steps(done, console);
    }

    let best = choose(&disks).map_err(|reason| anyhow!("not recovered: {reason}"))?;
    let seen = stopped.iter().map(|member| member.reached).max().unwrap_or_default();
    console.print(&possible_loss(&disks, best, seen))?;
    if best.is_standby {
        console.print(
            "This is a standby. If a majority of the standbys has its disks, start them, and run `quorate promote --force` \
             instead: that keeps every write which they have acknowledged.",
        )?;
    }

    let id = best.id;
    let kept = stopped.iter().find(|member| member.disk.id == id);
    let kept = kept
        .with_context(|| format!("not recovered: stop server {id}, and run this command on its machine"))?;

    // No zxid and no version of a membership may be used twice.
    let versions = disks.iter().flat_map(DiskEvidence::memberships).map(|members| members.version);
    let in_use = versions.chain(disks.iter().map(|disk| disk.last)).map(Zxid::epoch).chain(accepted);
    let epoch = next_epoch(in_use.max().unwrap_or_default());

    // Some disks continue with their membership: that of a single voter need not change, and a static one cannot.
    let is_only_voter = best.members.voters().all(|voter| voter.id == id);
    let are_all_left = best.members.voters().all(|voter| disks.iter().any(|disk| disk.id == voter.id));
    let is_static = !kept.missing_lines.is_empty();
    if !best.condition.is_complete() && (is_only_voter || is_static) || is_static && are_all_left {
        return accept(kept, epoch, sessions, mode, console);
    }

    let (file, lines) = (kept.settings_place(), kept.missing_lines.join(" and "));
    ensure!(
        lines.is_empty(),
        "not recovered: one voter needs {lines}; add that to {file}, and to the other members"
    );

    console.print(&format!(
        "Server {id} becomes the only voter. Keep the lost members stopped until it runs: together they could elect a leader."
    ))?;
    announce_sessions(sessions, console)?;
    if mode == Mode::DryRun {
        return Ok(());
    }
    confirm("To continue, type its id:", id, mode, console)?;

    // The proposed membership may have been committed, so the servers that it adds stay members.
    let mut known = best.members.clone();
    for (id, member) in best.proposed.iter().flat_map(|proposed| &proposed.members) {
        known.members.entry(*id).or_insert_with(|| member.clone());
    }
    let members = next_members(&known, id, epoch);

    // The epoch comes first. With the new membership alone, the member would lead in an epoch that the lost ones may
    // have used.
    kept.files.begin_epoch(epoch, sessions)?;
    kept.files.store_membership(&members)?;
    console.print(&format!(
        "server {id} continues in epoch {epoch}; its old files are kept in version-2, as replaced-N.*"
    ))?;

    for StoppedMember { disk, files, .. } in stopped.iter().filter(|member| member.disk.id != id) {
        files.retire(epoch)?;
        console.print(&format!("the data of server {} is set aside in {}/stale-*", disk.id, disk.place))?;
    }
    print_wait_step(kept, console)?;
    console.print(&next_steps(kept, members))
}

/// Prints the steps that are left after an earlier run, and fails.
fn repeat_steps(done: &StoppedMember<impl MemberFiles>, console: &dyn Console) -> anyhow::Result<()> {
    // A txn after the snapshot shows that the member has served since. Then it is too late to wait.
    if done.disk.time.is_none() {
        print_wait_step(done, console)?;
    }
    console.print(&next_steps(done, done.disk.members.clone()))?;
    bail!("server {} is recovered already: take these steps", done.disk.id)
}

/// Returns whether an earlier run has made this disk the only voter, and no other disk is in a later epoch.
fn is_recovered(disk: &DiskEvidence, all: &[DiskEvidence]) -> bool {
    let members = &disk.members;
    disk.condition.is_complete()
        && members.members.len() > 1
        && *members == next_members(members, disk.id, members.version.epoch())
        && all.iter().all(|other| other.epoch <= disk.epoch)
}

/// After a confirmation, accepts what is usable of a disk as a new lineage, and keeps the membership.
fn accept(
    kept: &StoppedMember<impl MemberFiles>,
    epoch: Epoch,
    sessions: Sessions,
    mode: Mode,
    console: &dyn Console,
) -> anyhow::Result<()> {
    let (DiskEvidence { id, last, members, .. }, name) = (&kept.disk, kept.disk.name());
    console.print(&format!(
        "The data of {name} up to {last} is accepted as it is, as a new lineage. The membership does not change."
    ))?;
    announce_sessions(sessions, console)?;
    if mode == Mode::DryRun {
        return Ok(());
    }
    confirm(&format!("To continue, type {id}:"), *id, mode, console)?;

    kept.files.begin_epoch(epoch, sessions)?;
    kept.files.keep_membership()?;
    console.print(&format!(
        "{name} continues in epoch {epoch}; its old files are kept in version-2, as replaced-N.*"
    ))?;

    print_wait_step(kept, console)?;
    let start = format!("\nStart it:\n\n     {}", kept.start_command());
    if members.voters().all(|voter| voter.id == *id) {
        return console.print(&start);
    }
    console.print(&format!(
        "{start}\n\nThe ensemble recovers by itself once every voter runs, if need be with an empty disk. The others then get \
         the data of this one."
    ))
}

/// Says what happens to the sessions, while the administrator can still change that.
fn announce_sessions(sessions: Sessions, console: &dyn Console) -> anyhow::Result<()> {
    console.print(match sessions {
        Sessions::End => "All sessions end, and their ephemeral nodes are deleted.",
        Sessions::Keep => "The sessions continue, unless their clients have seen a write that is lost.",
    })
}

fn print_wait_step(kept: &StoppedMember<impl MemberFiles>, console: &dyn Console) -> anyhow::Result<()> {
    console.print(&format!("\n{}", wait_step(kept.session_timeout_max)))
}

fn confirm(prompt: &str, id: ServerId, mode: Mode, console: &dyn Console) -> anyhow::Result<()> {
    if mode == Mode::Confirmed {
        return Ok(());
    }
    console.print(prompt)?;
    let confirmation = console.read_line().context("cannot read the confirmation")?;
    ensure!(confirmation.trim() == id.to_string(), "not recovered: expected you to type {id}");
    Ok(())
}

/// Returns the steps that give the other members their votes back.
fn next_steps(kept: &StoppedMember<impl MemberFiles>, mut members: EnsembleConfig) -> String {
    if kept.has_auto_reconfig {
        return "\nStart all members. The others get its data, and then their votes.".to_owned();
    }
    members.members.remove(&kept.disk.id);
    let first = match kept.lacks_super {
        true => {
            "Step 3 needs the user super. Write a password into a file, name that in quorate.superPasswordFile, and start it"
        }
        false => "Start it",
    };
    format!(
        "\n1. {first}, by its service if it has one, or else with:\n\n     {}\n\n\
         2. Start the other members, on new machines if need be. They observe, and get its data.\n\n\
         3. Give them their votes: {}",
        kept.start_command(),
        promotion_step(&members)
    )
}

/// Returns how to make voters of `others`.
fn promotion_step(others: &EnsembleConfig) -> String {
    // `quorate member` refuses pods, and must reach each member at a client port that the membership names.
    let is_promotable = |member: &Member| {
        let is_at_host = |host: &str| ["0.0.0.0", "::"].contains(&host) || member.hosts().contains(&host);
        !is_pod(member)
            && member.client.iter().chain(&member.secure_client).any(|port| is_at_host(&port.host))
    };
    if others.members.values().all(is_promotable) {
        let commands = others.members.keys().map(|id| format!("\n     quorate member promote {id}"));
        return format!(
            "run these commands as the user super, with your context, or with --server and an --auth-file that contains \
             `digest super:PASSWORD`\n{}",
            String::from_iter(commands)
        );
    }
    format!(
        "run `quorate shell` as the user super, with your context or with `addauth digest super:PASSWORD`, and there\n\n     \
         reconfig -add '{}'",
        others.lines().join(",").replace(":observer", ":participant")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn report_without_its_leader_id_or_epochs_is_refused() {
        let report = json!({
            "id": 1, "serving": false, "epoch": 2, "acceptedEpoch": 3, "lastZxid": "0x200000005", "disk": {"condition": "Whole"},
            "config": {"version": "0x1", "content": "server.1=a:1:2"},
            "pendingConfigVersion": "0x200000005", "pendingConfigContent": "server.1=a:1:2\nserver.2=b:1:2",
        });
        let member = RunningMember::of_report("a", report.clone()).unwrap();
        assert_eq!(member.disk.proposed.map(|proposed| proposed.members.len()), Some(2));
        for key in ["id", "serving", "epoch", "acceptedEpoch", "disk"] {
            let mut partial = report.clone();
            partial.as_object_mut().unwrap().remove(key);
            assert!(RunningMember::of_report("a", partial).is_none(), "{key}");
        }
    }

    #[test]
    fn raw_reconfig_is_printed_only_where_member_promote_cannot_work() {
        let step = |line: &str| promotion_step(&EnsembleConfig::parse(&format!("server.2={line}")).unwrap());
        for clients in [";2181", ";;2281", ";zk2:2181"] {
            assert!(step(&format!("zk2:2888:3888:observer{clients}")).ends_with(" quorate member promote 2"));
        }
        for (host, clients) in
            [("zk2", ""), ("zk2", ";127.0.0.1:2181"), ("zk-1.zk.prod.svc", ";0.0.0.0:2181")]
        {
            let reconfig = format!(" reconfig -add 'server.2={host}:2888:3888:participant{clients}'");
            assert!(step(&format!("{host}:2888:3888:observer{clients}")).ends_with(&reconfig));
        }
    }
}
