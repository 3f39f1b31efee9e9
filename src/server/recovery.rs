//! The disk of a stopped member, whose ensemble has lost its quorum for good.
//!
//! In: a configuration file, or the operator's order. Out: what the disk holds; a disk that continues in a new epoch, or
//! one whose data is set aside.
//!
//! Invariants:
//! * no file is deleted;
//! * the kept disk has no log of earlier epochs, so a member that returns gets a whole snapshot, and keeps its own files.
//!
//! See also: the choice of the disk (`admin::recovery`), orders (`identity`).

use std::path::Path;
use std::sync::Arc;

use super::exit::Failure;
use super::identity::quarantine_data;
use super::load::load;
use super::membership::{layout_of, preview};
use super::{ServerArgs, settings};
use crate::config::{ConfigError, ServerMode};
use quorate_admin::date::compact;
use quorate_admin::recovery::DiskEvidence;
use quorate_admin::recovery::procedure::{MemberFiles, StoppedMember};
use quorate_admin::snapshot::replay;
use quorate_base::{EnsembleConfig, Epoch, Zxid};
use quorate_core::tree::Tree;
use quorate_storage::inspect::preview_recovery;
use quorate_storage::restore::{BackupInfo, restore};
use quorate_storage::{FileSystem, Layout, Options, lock_dirs, store_membership};

/// The directories of a stopped member.
pub struct MemberDirs(Layout);

/// Reads the configuration of a stopped member, and its disk.
pub fn read_member(file: &Path) -> Result<StoppedMember<MemberDirs>, Failure> {
    let loaded = load(&ServerArgs { config: Some(file.to_owned()), ..ServerArgs::default() })?;
    let ServerMode::Ensemble(mode) = &loaded.config.mode else {
        let expected = "the server.N lines of an ensemble: a standalone server needs no quorum";
        return Err(ConfigError::new(file.display().to_string(), "", None, expected).into());
    };

    let layout = layout_of(&loaded);
    let found = preview_recovery(&FileSystem, &layout, &Options::default(), &Tree::contents())?;
    let (epochs, is_complete) = (found.epochs, found.is_complete);
    let tree = replay(found);
    let disk = DiskEvidence {
        id: mode.id,
        place: layout.data_dir.display().to_string(),
        is_complete: is_complete && tree.zxid() > Zxid::ZERO,
        has_leader: false,
        epoch: epochs.current.max(tree.zxid().epoch()),
        last: tree.zxid(),
        time: tree.last_txn_ms().map(compact),
        members: preview(&layout, &settings::of_replica(&loaded, None, None)),
    };

    // A single voter must not start as a standalone server, and only a reconfig gives the others their votes back.
    let lines = [
        (loaded.config.changes.reconfig_enabled, "reconfigEnabled=true"),
        (!mode.standalone_enabled, "standaloneEnabled=false"),
    ];
    Ok(StoppedMember {
        accepted: epochs.accepted.max(disk.epoch),
        disk,
        config_file: file.to_owned(),
        missing_lines: lines.into_iter().filter(|(is_set, _)| !is_set).map(|(_, line)| line).collect(),
        files: MemberDirs(layout),
    })
}

impl MemberFiles for MemberDirs {
    type Error = Failure;

    fn begin_epoch(&self, epoch: Epoch) -> Result<(), Failure> {
        begin_epoch(&self.0, epoch)
    }

    fn store_membership(&self, members: &EnsembleConfig) -> Result<(), Failure> {
        Ok(store_membership(&self.0, members)?)
    }

    fn retire(&self) -> Result<(), Failure> {
        let _locks = lock_dirs(&FileSystem, &self.0)?;
        quarantine_data(&self.0, "another disk was recovered")
    }
}

/// Replaces the history of a disk with one snapshot of all of it, in this epoch or a later one.
pub(super) fn begin_epoch(layout: &Layout, epoch: Epoch) -> Result<(), Failure> {
    let tree = replay(preview_recovery(&FileSystem, layout, &Options::default(), &Tree::contents())?);
    let image = tree.image();
    let copy = BackupInfo { digest: image.digest(), last: tree.zxid(), epoch: None, epoch_min: epoch };
    let restored = restore(Arc::new(FileSystem), layout, copy, |out| image.write_body(out))?;
    tracing::warn!(last = %tree.zxid(), first = %restored.zxid, "recovery: this disk continues in a new epoch");
    Ok(())
}
