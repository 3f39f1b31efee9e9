//! `kubectl quorate restore`: lists the backups of an ensemble, restores one in place or into a new ensemble, or undoes that.
//!
//! Invariants:
//! * an ensemble with data on any disk is changed only with `--replace-data` or `--undo`;
//! * standard output has only the result, so that `--to` can feed `kubectl apply`.
//!
//! See also: the safety argument (`plan::restore`).

mod disks;
mod fetched;
mod in_place;
mod new_ensemble;
mod reader;
mod source;

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use serde_json::json;

use super::cluster::Cluster;
use super::confirm::ConfirmFlags;
use super::output::{Output, print_stderr};
use super::wait;
use crate::api::table;
use crate::crd::{
    ConditionReason, ConditionStatus, ConditionType, CoordinationEnsemble, EnsemblePhase, EnsembleStatus,
};
use crate::plan::restore::blocker;

/// How long the command waits for the ensemble to serve again.
const SERVING_WAIT: Duration = Duration::from_secs(1_200);

/// Arguments of `kubectl quorate restore`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RestoreArgs {
    /// Name of the ensemble
    name: String,
    /// Only list the backups, oldest first
    #[arg(long, conflicts_with_all = ["file", "to", "replace_data", "undo"])]
    list: bool,
    /// Another backup than the newest one: its name in --list, its URL in the same store, or its path on the same volume
    #[arg(long, value_name = "BACKUP")]
    file: Option<String>,
    /// Restore even though the members have data. They stop for a while, and keep the old files
    #[arg(long, conflicts_with = "to")]
    replace_data: bool,
    /// Bring back the data that the last restore has replaced
    #[arg(long, conflicts_with_all = ["file", "to", "replace_data"])]
    undo: bool,
    /// Only print a new ensemble with this name, which begins with the backup
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    #[command(flatten)]
    flags: ConfirmFlags,
}

/// Runs the command.
pub(super) async fn run(cluster: &Cluster, args: &RestoreArgs, output: Output<'_>) -> anyhow::Result<()> {
    let (name, file) = (&args.name, args.file.as_deref());
    let checked = cluster.checked_ensemble(name).await?;
    let (warning, ensemble) = (checked.warning(), checked.resource);
    if args.list {
        return list(cluster, &ensemble, output).await;
    }
    if let Some(to) = &args.to {
        ensure!(to != name, "--to needs a new name; to restore {name} itself, leave it out");
        warning.iter().for_each(|warning| print_stderr(warning));
        let from = source::choose(cluster, &ensemble, file).await?;
        let (manifest, notes) = new_ensemble::manifest(&ensemble, to, from)?;
        notes.iter().for_each(|note| print_stderr(&format!("note: {note}\n")));
        return output.document(&manifest);
    }

    // The other ways work without an operator.
    if let Some(warning) = warning {
        bail!("nothing was changed: {}", warning.trim_end());
    }
    let status = ensemble.status.clone().unwrap_or_default();
    let obstacle = match status.phase == EnsemblePhase::Bootstrapping {
        true => Some("the members have not had a leader yet"),
        false => blocker(&ensemble.spec, [&status.version.current, &status.effective.version]),
    };
    match obstacle {
        None if args.undo => in_place::undo(cluster, &ensemble, args.flags, output).await,
        None => in_place::restore(cluster, &ensemble, args, output).await,
        Some(why) if args.undo => bail!("not undone: {why}"),
        Some(why) if ensemble.spec.deployment.is_some() => bail!("not restored: {why}. Add --to NEW"),
        Some(why) => fetched::restore(cluster, &ensemble, args, why, output).await,
    }
}

async fn list(cluster: &Cluster, ensemble: &CoordinationEnsemble, output: Output<'_>) -> anyhow::Result<()> {
    let backups = reader::list(cluster, ensemble, &source::folder(ensemble)?).await?;
    if output.is_json {
        return backups.iter().try_for_each(|backup| output.result(&json!(backup)));
    }

    let mut rows = vec![["NAME", "LAST ZXID", "BYTES", "ENSEMBLE"].map(str::to_owned)];
    for backup in backups {
        let owner = backup.ensemble.unwrap_or_else(|| "-".to_owned());
        rows.push([backup.name, backup.zxid, backup.bytes.to_string(), owner]);
    }
    output.text()(&table(&rows))
}

/// Waits until the ensemble serves, or a member has failed to restore. Only a status counts that `is_after_order`.
async fn wait_until_serving(
    cluster: &Cluster,
    name: &str,
    is_after_order: impl Fn(&EnsembleStatus) -> bool,
) -> anyhow::Result<()> {
    let outcome = |ensemble: &CoordinationEnsemble| {
        let status = ensemble.status.as_ref()?;
        let if_true = |kind| status.condition(kind).filter(|it| it.status == ConditionStatus::True);
        let failure =
            if_true(ConditionType::Stalled).filter(|it| it.reason == ConditionReason::RestoreFailed);
        let success = if_true(ConditionType::Available).map(|_| Ok(()));
        success.or(failure.map(|it| Err(anyhow!("{}", it.message)))).filter(|_| is_after_order(status))
    };
    wait::for_status(cluster, name, &format!("{name} to serve"), SERVING_WAIT, outcome).await?
}

fn has_reason(status: &EnsembleStatus, kind: ConditionType, reason: ConditionReason) -> bool {
    status.condition(kind).is_some_and(|it| it.reason == reason)
}
