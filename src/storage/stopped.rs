//! Reads and changes the state, the epochs and the membership of a server that does not run.
//!
//! Invariants:
//! * a change never hides damage from the next start.
//!
//! See also: changes of the history (`restore`, `offline`), the same files in a running server (`state_file`).

use std::path::PathBuf;

use super::disk::Disk;
use super::dynamic_config::{self, StoredMembership};
use super::epochs;
use super::error::Error;
use super::layout::{Layout, create_dirs};
use super::proof::Evidence;
use super::source_record;
use super::state_record::{StateRecord, store_refusal};
use super::store::lock_dirs;
use super::synced_mark::SyncedMark;
use quorate_base::{DiskCondition, EnsembleConfig, Epoch, Epochs, SourceRecord, Zxid};

/// Takes the vote from a whole disk, with this reason. Any other condition stays. With [`DiskCondition::LogLost`], the next
/// start no longer expects a log.
pub fn mark_condition(disk: &dyn Disk, layout: &Layout, condition: DiskCondition) -> Result<(), Error> {
    let dir = layout.snapshots();
    create_dirs(disk, &dir)?;
    let evidence = Evidence::read(disk, layout)?;
    if !evidence.state.condition.is_whole() && evidence.state.condition != condition {
        return Ok(());
    }
    let Some(mut record) = evidence.to_record() else { return store_refusal(disk, &dir, condition) };

    record.state.condition = condition;
    if condition == DiskCondition::LogLost {
        let end = evidence.named_zxids().max().unwrap_or(Zxid::NONE);
        record = StateRecord {
            membership: record.membership,
            ..StateRecord::new(record.state, record.epochs, end)
        };
    }
    if condition == DiskCondition::LogLost || evidence.record.is_none() {
        SyncedMark::remove(disk, &dir)?;
    }
    match record.store(disk, &dir) {
        // `quorate-refusal` takes no space.
        Err(error) if error.is_full() => store_refusal(disk, &dir, condition),
        stored => stored,
    }
}

/// Makes a server with data accept only leaders of later epochs than this one.
pub fn accept_epoch(disk: &dyn Disk, layout: &Layout, epoch: Epoch) -> Result<(), Error> {
    let evidence = Evidence::read(disk, layout)?;
    let known = match (&evidence.record, evidence.epoch_files.accepted, evidence.epoch_files.current) {
        (Some(record), _, _) => record.epochs,
        (None, Some(accepted), Some(current)) => Epochs { accepted, current },
        // A start repairs missing files, and reports damaged ones.
        (None, _, _) => return Ok(()),
    };
    if epoch <= known.accepted.max(known.current) {
        return Ok(());
    }

    let _locks = lock_dirs(disk, layout)?;
    let epochs = Epochs { accepted: epoch, ..known };
    update_record(disk, layout, |record| record.epochs = epochs)?;
    epochs::write(disk, &layout.snapshots(), epochs)
}

/// Reads the stored memberships.
pub fn stored_membership(disk: &dyn Disk, layout: &Layout) -> Result<StoredMembership, Error> {
    if !disk.dir_exists(&layout.data_dir) {
        return Ok(StoredMembership::default());
    }
    dynamic_config::load(disk, layout, Evidence::read(disk, layout)?.membership())
}

/// Stores a membership in `dataDir`. The files of one that is damaged are renamed.
pub fn store_membership(disk: &dyn Disk, layout: &Layout, members: &EnsembleConfig) -> Result<(), Error> {
    if stored_membership(disk, layout)?.lost.is_some() {
        dynamic_config::mark_unused(disk, layout)?;
    }
    let seal = dynamic_config::store_in_data(disk, layout, &members.to_string(), None)?;
    update_record(disk, layout, |record| record.membership = Some(seal))
}

/// Gives up a stored membership that is lost, so that the configured one is effective. Its files are renamed.
pub fn forget_membership(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    dynamic_config::mark_unused(disk, layout)?;
    update_record(disk, layout, |record| record.membership = None)
}

/// Lists the files in `dataDir` that hold a stored membership.
pub fn membership_files(disk: &dyn Disk, layout: &Layout) -> Result<Vec<PathBuf>, Error> {
    dynamic_config::paths_in_data(disk, layout)
}

/// Records that a standby is a member of its own ensemble, whose epochs are at least this one.
pub fn leave_source(disk: &dyn Disk, layout: &Layout, epoch: Epoch) -> Result<(), Error> {
    source_record::store(disk, layout, &SourceRecord::Left(epoch))
}

/// Changes the record, if there is one that is not stale.
fn update_record(
    disk: &dyn Disk,
    layout: &Layout,
    change: impl FnOnce(&mut StateRecord),
) -> Result<(), Error> {
    let evidence = Evidence::read(disk, layout)?;
    let Some(mut record) = evidence.to_record().filter(|_| evidence.record.is_some()) else { return Ok(()) };
    change(&mut record);
    record.store(disk, &layout.snapshots())
}
