//! Replaces the data of a starting member with a staged backup, or brings the replaced data back, as the operator has ordered.
//!
//! Invariants:
//! * the disk gets the new ensemble id only afterwards. So an interrupted start repeats the step, and a later one does not;
//! * no data is deleted: it becomes `replaced-N.*`, or moves to `stale-TIME`;
//! * if the step fails, the server stops, since it would vote with the wrong data.
//!
//! See also: the order (`api::restore`), the files (`storage::restore`, `storage::undo_restore`).

use std::fs;
use std::path::Path;

use tracing::{info, warn};

use crate::clock;
use crate::exit::Failure;
use crate::startup::decision::disk_order;
use crate::startup::identity::{self, FILE};
use crate::startup::initial_restore;
use crate::startup::load::LoadedConfig;
use crate::startup::membership::layout_of;
use quorate_api::exit_message::RESTORE_FAILED;
use quorate_api::restore::{DiskOrder, RestoreAction, STAGE_DIR};
use quorate_base::Epoch;
use quorate_core::tree::Tree;
use quorate_storage::undo_restore::{UndoState, exchange};
use quorate_storage::{Error, FileSystem, Layout, stopped};

/// Changes the data if an order names this disk. Returns what was restored; `None` unless that was a backup.
pub async fn apply(loaded: &LoadedConfig) -> Result<Option<String>, Failure> {
    let (config, layout) = (&loaded.config, layout_of(loaded));
    let Some(files) = &config.identity else { return Ok(None) };
    let Some(stored) = identity::read(&config.data_dir.join(FILE))? else { return Ok(None) };
    let Some(DiskOrder::Apply(order)) = disk_order(files, &stored)? else { return Ok(None) };

    match order.action {
        RestoreAction::Restore { checksum, .. } => {
            let dir = config.data_dir.join(STAGE_DIR).join(checksum);
            let file = fs::read_dir(&dir).into_iter().flatten().flatten().next().ok_or_else(|| {
                Failure::InvalidData(format!("{RESTORE_FAILED}{}: the backup is missing", dir.display()))
            })?;
            initial_restore::run(config, &file.path().to_string_lossy(), order.epoch).await.map(Some)
        }
        RestoreAction::Undo { since } => {
            // On a blocking thread, so that the probes get their replies.
            let undone = tokio::task::spawn_blocking(move || undo(&layout, since)).await;
            let failed = |error| Failure::InvalidData(format!("{RESTORE_FAILED}the replaced data: {error}"));
            undone.expect("a panic ends the process").map(|()| None).map_err(failed)
        }
    }
}

fn undo(layout: &Layout, since: Epoch) -> Result<(), Error> {
    match UndoState::read(&FileSystem, layout, since)? {
        UndoState::HasOldData => Ok(()),
        UndoState::Possible => {
            info!("undoing the restore");
            exchange(&FileSystem, layout, None, &Tree::contents())
        }
        // With its later epoch, the restored data would win the election.
        UndoState::Impossible => {
            let reason = "the restore is undone, and this disk has no data from before it";
            stopped::retire(&FileSystem, layout, clock::now().wall_ms / 1000, reason)
        }
    }
}

/// Deletes the staged backups, once the disk has the ensemble id from after the order.
pub fn remove_staged(data_dir: &Path) {
    let dir = data_dir.join(STAGE_DIR);
    if dir.exists()
        && let Err(error) = fs::remove_dir_all(&dir)
    {
        warn!(dir = %dir.display(), %error, "cannot delete the staged backups");
    }
}
