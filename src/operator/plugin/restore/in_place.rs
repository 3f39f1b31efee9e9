//! Restores an ensemble under its own name, and undoes that.
//!
//! A Job verifies the backup. This command copies it from there to the disk of each member that runs, so it does not matter where
//! the volume with the backups is. Then it writes the order, and the operator does the rest.
//!
//! Invariants:
//! * until the order, no member stops and no data changes;
//! * a PVC is deleted only if its node is gone, and after its PersistentVolume has the policy `Retain`.
//!
//! See also: the safety argument (`plan::restore`), the steps in the pods (`quorate snapshot stage`).

use std::ops::ControlFlow;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::{join_all, try_join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use tokio::process::Command;

use super::disks::{Disks, LostMember};
use super::{RestoreArgs, has_reason, reader, source, wait_until_serving};
use crate::api::restore::{RestoreAction, RestoreOrder, VerifiedBackup};
use crate::base::Epoch;
use crate::crd::{ConditionReason, ConditionType, CoordinationEnsemble, EnsemblePhase, EnsembleStatus};
use crate::plugin::cluster::Cluster;
use crate::plugin::confirm::ConfirmFlags;
use crate::plugin::output::{Output, print_stderr};
use crate::plugin::{replace_volume, wait};
use crate::render::{BACKUP_CONTAINER, DATA_PATH, LOG_PATH, REPLACE_DATA};

/// How long the operator may take to accept an order.
const ACCEPT_WAIT: Duration = Duration::from_secs(60);
/// How long members may take to start on new volumes.
const START_WAIT: Duration = Duration::from_secs(600);

/// Restores a backup, and waits until the ensemble serves it.
pub(super) async fn restore(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    args: &RestoreArgs,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let (name, flags) = (&args.name, args.flags);
    let status = check_idle(cluster, ensemble).await.context("not restored")?;
    let check_disks = async || {
        let disks = Disks::read(cluster, ensemble).await?;
        if !args.replace_data {
            disks.check_empty()?;
        }
        disks.check_reachable().map(|()| disks)
    };
    let has_data = check_disks().await?.check_empty().is_err();
    if has_data && last_order(cluster, name).await.is_some_and(|last| last.can_be_undone()) {
        print_stderr(
            "warning: after this restore, --undo brings back only the present data. To get back the data from before the \
             last restore, undo that one first\n",
        );
    }

    let from = source::choose(cluster, ensemble, args.file.as_deref()).await?;
    let mut lost_until_served = Vec::new();
    let prepare = async |reader: &Pod, backup: &VerifiedBackup| {
        print_stderr(&format!("{} holds {}\n", backup.source, backup.contents));
        let replaced = if args.replace_data { "Replace all data of" } else { "Restore" };
        flags
            .ask(&format!("{replaced} {} with this backup, and end all sessions?", cluster.describe(name)))?;

        // The question may stay open for long, so the disks are read again.
        let disks = check_disks().await?;
        let [first, last] = disks.lost();
        replace_lost(cluster, ensemble, &first, flags).await?;
        lost_until_served = last;
        let replaces_data = disks.check_empty().is_err();
        if flags.dry_run {
            return Ok((backup.clone(), Vec::new(), replaces_data));
        }

        let disks = wait_for_quorum(cluster, ensemble).await?;
        Ok((backup.clone(), stage(cluster, name, reader, backup, &disks).await?, replaces_data))
    };
    let (backup, disks, replaces_data) = reader::verify(cluster, ensemble, &from, prepare).await?;

    let result =
        json!({"ensemble": name, "from": backup.source, "serving": !flags.dry_run, "dryRun": flags.dry_run});
    if flags.dry_run {
        replace_lost(cluster, ensemble, &lost_until_served, flags).await?;
        output.result(&result)?;
        return output.text()(&format!("would restore {} from {}\n", cluster.describe(name), backup.source));
    }

    let action = RestoreAction::Restore { checksum: backup.checksum, replaces_data };
    let order = RestoreOrder { ensemble_id: status.ensemble_id, action, disks, epoch: Epoch(backup.epoch) };
    for (pod, _) in &lost_until_served {
        print_stderr(&format!(
            "{pod} gets a new volume last; if you interrupt this command, run `kubectl quorate replace-volume`\n"
        ));
    }
    submit(cluster, name, &order).await?;
    replace_lost(cluster, ensemble, &lost_until_served, flags)
        .await
        .context("restored, but with a voter less")?;
    output.result(&result)?;
    output.text()(&format!("{name} serves again: restored {}\n", backup.source))?;
    if replaces_data {
        let undo = format!("kubectl quorate restore -n {} {name} --undo", cluster.namespace);
        output.text()(&format!("The members keep the replaced data. To bring it back, run `{undo}`\n"))?;
    }
    Ok(())
}

/// Waits until a majority of the voters runs.
async fn wait_for_quorum(cluster: &Cluster, ensemble: &CoordinationEnsemble) -> anyhow::Result<Disks> {
    let poll = async || {
        let disks = Disks::read(cluster, ensemble).await?;
        Ok(match disks.has_quorum() {
            true => ControlFlow::Break(disks),
            false => ControlFlow::Continue(wait::state(&cluster.fresh_ensemble(&ensemble.name_any()).await?)),
        })
    };
    wait::until("a majority of the members to run", START_WAIT, poll).await
}

/// Gives new volumes to members whose nodes are gone.
async fn replace_lost(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    members: &[LostMember],
    flags: ConfirmFlags,
) -> anyhow::Result<()> {
    for (pod, volumes) in members {
        replace_volume::delete_claims(cluster, ensemble, pod, volumes, flags).await?;
        let kept: Vec<&str> = volumes.iter().map(|volume| &*volume.name).collect();
        let verb = if flags.dry_run { "would get" } else { "gets" };
        print_stderr(&format!(
            "{pod} {verb} a new volume, since its node is gone. Its old data stays in PersistentVolume {}\n",
            kept.join(" and ")
        ));
    }
    Ok(())
}

/// Brings back the data that the last restore has replaced, and waits until the ensemble serves it.
pub(super) async fn undo(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    flags: ConfirmFlags,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let name = &ensemble.name_any();
    let status = check_idle(cluster, ensemble).await.context("not undone")?;
    let last = last_order(cluster, name).await.context("not undone: no restore is recorded")?;
    ensure!(
        matches!(last.action, RestoreAction::Restore { .. }),
        "not undone: the last restore is undone already"
    );
    ensure!(last.can_be_undone(), "not undone: no disk had data before the last restore");

    // A member that does not run cannot be asked, and the restore may be the reason. It checks its disk when it starts.
    let pods = cluster.running_members(name).await.unwrap_or_default();
    let disks = Disks::read(cluster, ensemble).await?;
    let restored = status.members.iter().filter(|member| last.disks.contains(&member.incarnation));
    let checks = restored.map(async |member| {
        let responds = disks.running().any(|(pod, _)| pod == member.pod);
        match pods.iter().find(|pod| responds && pod.name_any() == member.pod) {
            Some(pod) => Ok((member, Some(has_old_data(cluster, ensemble, pod, last.epoch).await?))),
            None => anyhow::Ok((member, None)),
        }
    });
    let replies = try_join_all(checks).await?;
    let holders =
        Vec::from_iter(replies.iter().filter(|(_, has)| *has != Some(false)).map(|(member, _)| member));
    ensure!(!holders.is_empty(), "not undone: no disk has data from before the last restore");

    // If the silent members lack the old data, too, every disk would set the restored data aside.
    let has_reply = |wanted| replies.iter().any(|(_, has)| *has == Some(wanted));
    ensure!(
        has_reply(true) || !has_reply(false),
        "not undone: no member that runs has data from before the last restore; try again when all members run"
    );

    // Each acknowledged write was on a majority of the disks.
    if holders.len() < last.disks.len() {
        print_stderr(&format!(
            "warning: only {} of {} disks still have the old data, so its last writes may be missing\n",
            holders.len(),
            last.disks.len()
        ));
    }
    let described = cluster.describe(name);
    flags.ask(&format!(
        "Replace all data of {described} with the data from before its last restore? This cannot be undone."
    ))?;

    let result = json!({"ensemble": name, "undone": !flags.dry_run, "dryRun": flags.dry_run});
    if flags.dry_run {
        output.result(&result)?;
        return output.text()(&format!("would undo the last restore of {described}\n"));
    }

    let (action, epoch) = (RestoreAction::Undo { since: last.epoch }, last.epoch);
    let disks = holders.iter().map(|member| member.incarnation.clone()).collect();
    submit(cluster, name, &RestoreOrder { ensemble_id: status.ensemble_id.clone(), action, disks, epoch })
        .await?;
    output.result(&result)?;
    output.text()(&format!("{name} serves the data from before the restore again\n"))
}

/// Returns the last order that the operator has accepted; `None` if there is none, or it cannot be read.
async fn last_order(cluster: &Cluster, name: &str) -> Option<RestoreOrder> {
    RestoreOrder::last(cluster.identity(name, "retired").await.ok()?.lines())
}

/// Checks that the operator would accept an order now, and that this user may give one. Returns the status.
async fn check_idle(cluster: &Cluster, ensemble: &CoordinationEnsemble) -> anyhow::Result<EnsembleStatus> {
    let (name, status) = (ensemble.name_any(), ensemble.status.clone().unwrap_or_default());
    ensure!(
        status.phase != EnsemblePhase::Paused,
        "{name} is paused; remove the annotation quorate.dev/paused"
    );
    ensure!(ensemble.spec.replicas > 0, "{name} is hibernated; set spec.replicas first");
    ensure!(!is_stopped(&status), "another restore is in progress; {}", cluster.status_hint(&name));
    cluster.check_change(&name).await?;
    Ok(status)
}

/// Returns whether the operator has accepted an order, and has not let the members start again yet.
fn is_stopped(status: &EnsembleStatus) -> bool {
    has_reason(status, ConditionType::Progressing, ConditionReason::Restoring)
}

/// Copies the backup to the disks of the members that run. Returns their incarnations.
async fn stage(
    cluster: &Cluster,
    name: &str,
    reader: &Pod,
    backup: &VerifiedBackup,
    disks: &Disks,
) -> anyhow::Result<Vec<String>> {
    let copy = async |(pod, disk): (&str, &str)| {
        print_stderr(&format!("copying the backup to {pod}\n"));
        let mut send = cluster.exec_in(reader, BACKUP_CONTAINER, "snapshot");
        send.args(["stage", "send", &backup.file]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut sender = send.kill_on_drop(true).spawn().context("cannot run kubectl")?;
        let content: Stdio = sender.stdout.take().expect("it is piped").try_into()?;

        // The checksum shows whether the sender has succeeded.
        let pods = cluster.running_members(name).await?;
        let member =
            pods.iter().find(|it| it.name_any() == pod).with_context(|| format!("{pod} has stopped"))?;
        let mut receive = cluster.exec(member, "snapshot");
        receive.args(["stage", "receive", DATA_PATH, &json!(backup).to_string()]).stdin(content);
        output_of(receive).await.with_context(|| format!("not restored: cannot copy the backup to {pod}"))?;
        anyhow::Ok(disk.to_owned())
    };
    join_all(disks.running().map(copy)).await.into_iter().collect()
}

/// Returns whether the disk of a running member still has the data from before the restore that began the epoch `since`.
async fn has_old_data(
    cluster: &Cluster,
    ensemble: &CoordinationEnsemble,
    pod: &Pod,
    since: Epoch,
) -> anyhow::Result<bool> {
    let log_dir = if ensemble.spec.storage.data_log.is_some() { LOG_PATH } else { DATA_PATH };
    let mut check = cluster.exec(pod, "snapshot");
    check.args([
        "stage",
        "has-old-data",
        &since.to_string(),
        "--data-dir",
        DATA_PATH,
        "--data-log-dir",
        log_dir,
    ]);
    check.stdin(Stdio::null());
    let reply = output_of(check)
        .await
        .with_context(|| format!("not undone: cannot read the disk of {}", pod.name_any()))?;
    Ok(reply.trim() == "true")
}

/// Runs kubectl, and returns its standard output. An error has its standard error.
async fn output_of(mut kubectl: Command) -> anyhow::Result<String> {
    let output = kubectl.kill_on_drop(true).output().await.context("cannot run kubectl")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Gives the order to the operator, and waits until the ensemble serves again.
async fn submit(cluster: &Cluster, name: &str, order: &RestoreOrder) -> anyhow::Result<()> {
    let annotate = |order: Option<String>| {
        cluster.change(name, json!({"metadata": {"annotations": {REPLACE_DATA: order}}}))
    };
    annotate(Some(order.to_string())).await?;

    // An order that stays behind could stop the members much later, when nobody expects it.
    let has_new_id = |status: &EnsembleStatus| status.ensemble_id != order.ensemble_id;
    let is_accepted = |ensemble: &CoordinationEnsemble| {
        ensemble.status.as_ref().filter(|status| is_stopped(status) || has_new_id(status)).map(drop)
    };
    if let Err(error) =
        wait::for_status(cluster, name, "the operator to accept the order", ACCEPT_WAIT, is_accepted).await
    {
        annotate(None).await?;
        return Err(error.context("the operator has not accepted the order, which is withdrawn"));
    }

    print_stderr("the operator has the order, and completes it even if you interrupt this command\n");
    wait_until_serving(cluster, name, has_new_id).await?;

    // Of two commands at the same time, only one has its order accepted.
    let is_replaced = last_order(cluster, name).await.is_some_and(|last| last.action != order.action);
    ensure!(!is_replaced, "{name} serves, but with the data of another restore that ran at the same time");
    Ok(())
}
