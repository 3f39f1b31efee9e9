//! Begins a new ensemble with a backup or with copied disks, instead of an empty tree.
//!
//! Invariants:
//! * only a disk that may vote in the first election is restored: any other one gets its data from the leader;
//! * the restored disk has no vote until every voter has reported its own. If a majority of the disks is lost while the
//!   bootstrap token is still valid, the last one has writes that the backup lacks, and its history wins;
//! * the next leader's epoch is above that of a membership which the operator has set. For restored data the operator
//!   takes that epoch from the clock, so that no client has seen a later zxid;
//! * no session continues: its client may believe that it holds a lock whose node is not in the backup;
//! * if the restore fails, the server stops, since with an empty disk it could elect a leader without the data.
//!
//! See also: the restore itself (`storage::restore`), stores of backups (`tools::backup`).

use std::process::Stdio;

use tokio::process::Command;
use tracing::info;

use crate::config::{Config, ServerMode};
use crate::exit::Failure;
use crate::startup::decision::StartDecision;
use crate::startup::identity::{DiskIdentity, StartMode};
use crate::startup::load::LoadedConfig;
use crate::startup::membership::layout_of;
use quorate_api::exit_message::RESTORE_FAILED;
use quorate_api::report::RestoreReport;
use quorate_base::{DiskCondition, Epoch};
use quorate_storage::FileSystem;
use quorate_storage::stopped::{accept_epoch, mark_condition};

/// Restores the backup that the configuration names, if this disk is new. Returns the identity of the disk after that,
/// and what was restored.
pub async fn restore(
    loaded: &LoadedConfig,
    identity: Option<DiskIdentity>,
) -> Result<(Option<DiskIdentity>, Option<String>), Failure> {
    let (config, layout) = (&loaded.config, &layout_of(loaded));
    let Some(known) = &identity else { return Ok((None, None)) };
    let backup = config.identity.as_ref().and_then(|files| files.restore.as_ref());
    let Some(backup) = backup.filter(|_| !known.initialised && known.mode != StartMode::Join) else {
        // Nothing is restored. A disk with data must still reject leaders from before a membership that the operator
        // has set.
        if known.mode == StartMode::Resume {
            accept_epoch(&FileSystem, layout, assigned_epoch(config))?;
        }
        return Ok((identity, None));
    };

    // After an interrupted first start the backup is there already.
    let restored = match known.mode {
        StartMode::Bootstrap => Some(run(config, backup, assigned_epoch(config)).await?),
        StartMode::Join | StartMode::Resume => None,
    };

    // The mark withholds the vote until the disks are compared. The identity is read again, since the disk now has
    // data.
    mark_condition(&FileSystem, layout, DiskCondition::Restored)?;
    Ok((StartDecision::reach(loaded)?.execute(loaded)?, restored))
}

/// Returns the epoch of a membership that the operator has set without a `reconfig`; 0 for any other membership.
fn assigned_epoch(config: &Config) -> Epoch {
    let ServerMode::Ensemble(mode) = &config.mode else { return Epoch(0) };
    let version = mode.members.version;

    // The operator marks its versions with the highest counter.
    if version.counter() == u32::MAX { version.epoch() } else { Epoch(0) }
}

/// Restores a backup to the data directories. Returns where it was found, and what it holds.
pub(super) async fn run(config: &Config, backup: &str, epoch_min: Epoch) -> Result<String, Failure> {
    info!(backup, "restoring the backup");

    // The operator looks for "cannot restore" in the last line of the log, so the message must be one line.
    let failed = |cause: &str, reason: &str| {
        let reason = reason.lines().next_back().unwrap_or_default();
        Failure::Unexpected(format!("{RESTORE_FAILED}{backup}: {cause}{reason}"))
    };
    match run_process(config, backup, epoch_min).await {
        Ok(RestoreReport::Restored(result)) => {
            info!(result, "backup restored");
            Ok(result)
        }
        Ok(RestoreReport::Failed { reason, is_disk_full: true }) => {
            Err(failed("the volume is too small for the backup: ", &reason))
        }
        Ok(RestoreReport::Failed { reason, is_disk_full: false }) | Err(reason) => Err(failed("", &reason)),
    }
}

/// Runs the restore in a process of its own, whose memory is free again when the server loads the data. Returns its
/// report, or why there is none.
async fn run_process(config: &Config, backup: &str, epoch_min: Epoch) -> Result<RestoreReport, String> {
    let mut command = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    command.args(["snapshot", "restore", backup, "--report", "--min-epoch", &epoch_min.to_string()]);
    command.arg("--data-dir").arg(&config.data_dir);
    if config.data_log_dir != config.data_dir {
        command.arg("--data-log-dir").arg(&config.data_log_dir);
    }

    // A container may have no other directory that can be written.
    command.env("TMPDIR", &config.data_dir).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| error.to_string())?;

    // A process without a report has crashed or was killed, perhaps for lack of memory.
    serde_json::from_slice(&output.stdout).map_err(|_| match &output.stderr[..] {
        [] => output.status.to_string(),
        message => String::from_utf8_lossy(message).into_owned(),
    })
}
