//! The disk of a stopped member, whose ensemble has lost its quorum for good.
//!
//! In: a configuration file, or the operator's order. Out: what the disk holds; a disk that continues in a new epoch, or
//! one whose data is set aside.
//!
//! Invariants:
//! * no file is deleted;
//! * the kept disk has no log of earlier epochs, so a member that returns gets a whole snapshot, and keeps its own files.
//!
//! See also: the choice of the disk (`base::recovery`), the command (`cli::recover`), orders (`identity`).

use std::path::Path;
use std::sync::Arc;

use super::exit::Failure;
use super::identity::quarantine_data;
use super::load::load;
use super::membership::{layout_of, preview};
use super::{ServerArgs, settings};
use crate::config::{ConfigError, ServerMode};
use crate::net::client::four_letter::date::compact;
use quorate_base::recovery::{DiskEvidence, next_members};
use quorate_base::{EnsembleConfig, Epoch, Zxid};
use quorate_core::tree::{Tree, Txn};
use quorate_storage::inspect::{RecoveryPreview, preview_recovery};
use quorate_storage::restore::{BackupInfo, restore};
use quorate_storage::{FileSystem, Layout, Options, lock_dirs, store_membership};

/// A stopped member on this machine.
pub struct StoppedMember {
    pub disk: DiskEvidence,
    /// The highest epoch that it has accepted.
    pub accepted: Epoch,
    /// The lines that its configuration lacks for a membership with one voter.
    pub missing_lines: Vec<&'static str>,
    layout: Layout,
}

impl StoppedMember {
    /// Reads the configuration of a member, and its disk.
    pub fn read(file: &Path) -> Result<StoppedMember, Failure> {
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
        let lines = [
            (loaded.config.changes.reconfig_enabled, "reconfigEnabled=true"),
            (!mode.standalone_enabled, "standaloneEnabled=false"),
        ];
        let missing_lines = lines.into_iter().filter(|(is_set, _)| !is_set).map(|(_, line)| line).collect();
        Ok(StoppedMember { accepted: epochs.accepted.max(disk.epoch), disk, missing_lines, layout })
    }

    /// Makes this member the only voter, in this epoch. Returns the new membership.
    pub fn keep(&self, epoch: Epoch) -> Result<EnsembleConfig, Failure> {
        // First, since with the new membership alone it would lead in an epoch that the lost members may have used.
        begin_epoch(&self.layout, epoch)?;
        let members = next_members(&self.disk.members, self.disk.id, epoch);
        store_membership(&self.layout, &members)?;
        Ok(members)
    }

    /// Sets the data of this member aside, so that it starts with an empty disk.
    pub fn retire(&self) -> Result<(), Failure> {
        let _locks = lock_dirs(&FileSystem, &self.layout)?;
        quarantine_data(&self.layout, "another disk was recovered")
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

/// Returns the tree that a start would build.
pub fn replay(found: RecoveryPreview<Tree>) -> Tree {
    let mut tree = found.snapshot.map_or_else(Tree::new, |snapshot| snapshot.body);
    for (_, txn) in found.txns {
        tree.apply(&Txn::decode(txn).expect("txns are validated when they are read"));
    }
    tree
}
