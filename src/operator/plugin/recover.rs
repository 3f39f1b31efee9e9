//! `kubectl quorate recover`: shows the disks that are left, and orders the operator to continue with the latest one.
//!
//! Invariants:
//! * the command changes only the resource, and only after the confirmation;
//! * both the members and a fresh status must show that the quorum is lost.
//!
//! See also: the choice (`api::recovery`), applying the order (`plan::recovery`).

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::json;

use super::cluster::Cluster;
use super::confirm::ConfirmFlags;
use super::output::Output;
use super::{Print, wait};
use crate::api::recovery::{DiskEvidence, RecoveryOrder, choose, describe, possible_loss};
use crate::base::DiskCondition;
use crate::base::Zxid;
use crate::base::recovery::next_epoch;
use crate::crd::{
    ConditionStatus, ConditionType, CoordinationEnsemble, EnsembleStatus, MemberPool, QuorumHealth,
};
use crate::observe::member_report::{DiskState, MemberReport};
use crate::plan::floor::OLDEST_VERSION;
use crate::plan::recovery::highest_epoch;
use crate::render::RECOVER;

/// How long the command waits for the ensemble to serve again.
const SERVING_WAIT: Duration = Duration::from_secs(300);
/// How long the operator may take to see the loss. Kubernetes shows the pods of a lost node as ready for up to a minute.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(120);

/// The disks of the members that respond.
struct DiskSurvey {
    /// The reports by pod.
    reports: Vec<(String, MemberReport)>,
    all: Vec<DiskEvidence>,
    /// The disks that count for the choice.
    disks: Vec<DiskEvidence>,
}

impl DiskSurvey {
    /// Asks the members, and prints their disks.
    async fn take(
        cluster: &Cluster,
        ensemble: &CoordinationEnsemble,
        print: &Print,
    ) -> anyhow::Result<DiskSurvey> {
        let status = ensemble.status.clone().unwrap_or_default();
        let (reports, silent) = reports(cluster, ensemble, &status).await;
        let all: Vec<DiskEvidence> = reports.iter().map(|(pod, report)| evidence(pod, report)).collect();
        print(&format!("{}{}\n", describe(&all), silent.concat()))?;

        // The additional observers can show that there is a leader, or later txns. But the operator cannot make one a voter.
        let is_voter =
            |id| status.members.iter().any(|member| member.id == id && member.pool == MemberPool::Voters);
        let disks = all.iter().filter(|disk| disk.has_leader || is_voter(disk.id.0)).cloned().collect();
        Ok(DiskSurvey { reports, all, disks })
    }
}

/// Runs the command.
pub(super) async fn run(
    cluster: &Cluster,
    name: &str,
    flags: ConfirmFlags,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let print = output.text();
    let ensemble = lost_ensemble(cluster, name, print).await.context("not recovered")?;
    let status = ensemble.status.clone().unwrap_or_default();
    let DiskSurvey { reports, all, disks } = DiskSurvey::take(cluster, &ensemble, print).await?;
    let best = choose(&disks).map_err(|reason| anyhow!("not recovered: {reason}"))?;

    // The status remembers how far the members that no longer report had got.
    let seen = status.highest_zxid_seen.parse().unwrap_or(Zxid(0));
    let seen = all.iter().map(|disk| disk.last).fold(seen, Zxid::max);
    print(&format!("{}\n", possible_loss(&disks, best, seen)))?;
    print("All sessions end. Members that run 0.6.0 keep them: then stop the applications first.\n")?;

    let pod = &best.place;
    let kept = reports.iter().find(|(_, report)| report.id == best.id && !report.is_too_old);
    let Some(kept) = kept.and_then(|(_, report)| report.incarnation.clone()) else {
        bail!(
            "not recovered: the server in {pod} is older than {OLDEST_VERSION}; upgrade it as the condition SpecAccepted says"
        );
    };

    // This comes before the confirmation, so that a dry run also shows missing rights.
    cluster.check_change(name).await?;
    let result = json!({"ensemble": name, "kept": pod, "dryRun": flags.dry_run});
    if flags.dry_run {
        return output.result(&result);
    }

    let described = cluster.describe(name);
    print(&format!(
        "{described}: {pod} becomes the only voter, and the data on all other disks is set aside.\n"
    ))?;
    if !flags.yes {
        confirm(name, print)?;
    }

    // The operator checks this epoch again, so the order is void if the members elect a leader meanwhile.
    let epoch =
        next_epoch(highest_epoch(status.highest_epoch_seen, reports.iter().map(|(_, report)| report)));
    let order = RecoveryOrder { ensemble_id: status.ensemble_id, kept, epoch };
    cluster.change(name, json!({"metadata": {"annotations": {RECOVER: order.to_string()}}})).await?;

    let serving = |ensemble: &CoordinationEnsemble| ensemble.status.clone().filter(is_available);
    let status = wait::for_status(cluster, name, &format!("{name} to serve"), SERVING_WAIT, serving).await?;

    // A recovery gives the ensemble a new id, so the old one shows that the order was not applied.
    ensure!(
        status.ensemble_id != order.ensemble_id,
        "not recovered: the quorum was restored in the meantime"
    );
    output.result(&result)?;
    print(&format!(
        "{name} serves again. The other members get their votes when their disks are filled.\n\
         The condition DataLossPossible stays until you have checked the applications, and run: \
         kubectl annotate -n {} ens/{name} {RECOVER}-\n",
        cluster.namespace
    ))
}

/// Returns the ensemble once the operator says that its quorum is lost, since this command may just be unable to reach the
/// members.
async fn lost_ensemble(cluster: &Cluster, name: &str, print: &Print) -> anyhow::Result<CoordinationEnsemble> {
    let ensemble = cluster.fresh_ensemble(name).await?;
    ensure!(
        ensemble.spec.deployment.is_none(),
        "the members of {name} run in an application: restore a backup"
    );

    let if_lost = |ensemble: &CoordinationEnsemble| {
        (ensemble.status.as_ref()?.quorum.state == QuorumHealth::Lost).then(|| ensemble.clone())
    };
    if let Some(lost) = if_lost(&ensemble) {
        return Ok(lost);
    }

    choose(&DiskSurvey::take(cluster, &ensemble, print).await?.disks)
        .map_err(|reason| anyhow!("{reason}"))?;
    wait::for_status(
        cluster,
        name,
        "the operator to confirm the loss of the quorum",
        CONFIRMATION_WAIT,
        if_lost,
    )
    .await
}

fn confirm(name: &str, print: &Print) -> anyhow::Result<()> {
    print("To continue, type the name of the ensemble:\n")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("cannot read the confirmation")?;
    ensure!(answer.trim() == name, "not recovered: expected you to type {name}");
    Ok(())
}

/// Returns the reports of the members, by pod, and a line for each member without a report.
pub(super) async fn reports(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    status: &EnsembleStatus,
) -> (Vec<(String, MemberReport)>, Vec<String>) {
    let ask = async |pod: &str| {
        let report = cluster.member_report(pod, ensemble.spec.network.ports.admin).await;
        let report = MemberReport::parse(report.ok()?.to_string().as_bytes()).ok()?;
        (report.ensemble_id.as_ref() == Some(&status.ensemble_id)).then_some(report)
    };

    let members = &status.members;
    let replies = futures_util::future::join_all(members.iter().map(|member| ask(&member.pod))).await;
    let (mut reports, mut silent) = (Vec::new(), Vec::new());
    for (member, reply) in members.iter().zip(replies) {
        match reply {
            Some(report) => reports.push((member.pod.clone(), report)),
            None => silent.push(format!("server {} does not respond\n", member.id)),
        }
    }
    (reports, silent)
}

fn evidence(pod: &str, report: &MemberReport) -> DiskEvidence {
    DiskEvidence {
        id: report.id,
        place: pod.to_owned(),
        condition: match report.disk {
            DiskState::Complete => DiskCondition::Complete,
            DiskState::Incomplete { condition, .. } => condition,
        },
        has_leader: report.leader.is_some(),
        is_standby: report.source.as_ref().is_some_and(|source| source.clients.is_none()),
        epoch: crate::base::Epoch(report.epoch),
        last: report.last_zxid,
        history: report.history,
        time: report.last_txn_time.clone(),
        members: report.members.clone(),
        proposed: report.proposed.clone(),
    }
}

fn is_available(status: &EnsembleStatus) -> bool {
    status
        .condition(ConditionType::Available)
        .is_some_and(|available| available.status == ConditionStatus::True)
}
