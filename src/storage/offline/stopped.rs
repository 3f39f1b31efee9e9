//! Reads and changes the state, the epochs and the membership of a server that does not run.
//!
//! Invariants:
//! * a change never hides damage from the next start.
//!
//! See also: changes of the history (`restore`, `offline`), the same files in a running server (`state::file`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, exists, sync_dir};
use crate::error::Error;
use crate::layout::{Layout, create_dirs, list_files};
use crate::state::dynamic_config::{self, StoredMembership};
use crate::state::proof::Evidence;
use crate::state::record::{StateRecord, state_path, store_refusal};
use crate::state::synced_mark::SyncedMark;
use crate::state::{epochs, source_record, standalone_mark};
use crate::store::lock_dirs;
use quorate_base::{DiskCondition, EnsembleConfig, Epoch, Epochs, Origin, SourceRecord, Zxid};

/// Takes the vote from a complete disk, with this reason. Any other condition stays. With [`DiskCondition::LogLost`], the
/// next start no longer expects a log.
pub fn mark_condition(disk: &dyn Disk, layout: &Layout, condition: DiskCondition) -> Result<(), Error> {
    let dir = layout.snapshots();
    create_dirs(disk, &dir)?;
    let evidence = Evidence::read(disk, layout)?;
    let is_log_lost = condition == DiskCondition::LogLost;
    let condition = match evidence.state.condition {
        DiskCondition::Complete => condition,
        stored if stored == condition => condition,
        // A standalone server continues such a disk, and loses its temporary log like any other.
        stored @ (DiskCondition::Incomplete | DiskCondition::Restored) if is_log_lost => stored,
        _ => return Ok(()),
    };

    // A new record would hide damage, so only the refusal is written then.
    let Some(mut record) = evidence.to_record() else { return store_refusal(disk, &dir, condition) };

    record.state.condition = condition;

    // The record must no longer expect the log: it ends where the remaining files do, and has no open log or links.
    if is_log_lost {
        let end = evidence.named_zxids().max().unwrap_or(Zxid::NONE);
        record = StateRecord {
            membership: record.membership,
            peers: record.peers.clone(),
            ..StateRecord::new(record.state.clone(), record.epochs, end)
        };
    }

    // The mark would still ask for the lost log, or is left from a stale record.
    if is_log_lost || evidence.record.is_none() {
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

    // The record goes first: an epoch file above it would make it stale.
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

/// Returns whether the history on a disk has been that of several servers since it was last restored or recovered. A
/// standby's is not, until it is promoted.
pub fn is_member_disk(disk: &dyn Disk, layout: &Layout) -> Result<bool, Error> {
    let Some(served) = ServedHistory::read(disk, layout)? else { return Ok(false) };
    match served.record.as_ref().and_then(|record| record.peers.as_ref()) {
        Some(peers) => Ok(!peers.ids.is_empty()),
        None => served.has_had_leader(disk, layout),
    }
}

/// Returns whether the disk has recorded other voters, which no later membership has replaced: `version` is that of the
/// membership with which its server would start.
pub fn has_recorded_peers(disk: &dyn Disk, layout: &Layout, version: Zxid) -> Result<bool, Error> {
    let peers = ServedHistory::read(disk, layout)?.and_then(|served| served.record?.peers);
    Ok(peers.is_some_and(|peers| !peers.ids.is_empty() && peers.version >= version))
}

/// Returns whether a member's disk has txns from a time in which it ran as a standalone server.
pub fn has_run_standalone(disk: &dyn Disk, layout: &Layout) -> Result<bool, Error> {
    standalone_mark::is_marked(disk, layout)
}

/// What the small files show about the servers that have served a history.
struct ServedHistory {
    record: Option<StateRecord>,
    /// The epoch in `currentEpoch`.
    epoch: Epoch,
    /// The epoch at which the server has left a source; 0 if it had none.
    promoted_in: Epoch,
}

impl ServedHistory {
    /// Returns `None` for a standby, whose history is that of its source.
    fn read(disk: &dyn Disk, layout: &Layout) -> Result<Option<ServedHistory>, Error> {
        let promoted_in = match source_record::source_record(disk, layout)? {
            Some(SourceRecord::Following { .. } | SourceRecord::Joined { .. }) => return Ok(None),
            Some(SourceRecord::Left(epoch)) => epoch,
            None => Epoch(0),
        };
        let evidence = Evidence::read(disk, layout)?;
        let epoch = evidence.epoch_files.current.unwrap_or_default();

        // A stale record still holds if Apache ZooKeeper has only added txns, without a new leader.
        let stale = || StateRecord::load(disk, &layout.snapshots()).ok().flatten();
        let record = evidence.record.or_else(|| stale().filter(|record| record.epochs.current == epoch));
        Ok(Some(ServedHistory { record, epoch, promoted_in }))
    }

    /// Returns whether a history without recorded peers has had a leader, who is not known to have been the only voter.
    /// An epoch alone does not show that: a standalone server takes the epoch of any snapshot that it is given.
    fn has_had_leader(&self, disk: &dyn Disk, layout: &Layout) -> Result<bool, Error> {
        // The first leader of a history has a later epoch than the history began with.
        let lineage = self.record.as_ref().and_then(|record| record.state.lineage);
        if self.epoch <= lineage.map_or(self.promoted_in, |lineage| lineage.epoch.max(self.promoted_in)) {
            return Ok(false);
        }

        let stored = stored_membership(disk, layout)?.current;
        if let Some(members) = stored.and_then(|(text, _)| EnsembleConfig::parse(&text).ok()) {
            return Ok(members.members.len() > 1);
        }

        let has_id = exists(disk, &layout.data_dir.join("myid")).unwrap_or(false);
        Ok(match lineage.map(|lineage| lineage.origin) {
            // Only a leader names these histories.
            Some(Origin::Empty | Origin::Unknown | Origin::Promotion(_)) => true,
            // A standalone server also reaches a later epoch, once it has used all zxids of its own.
            Some(Origin::Restore | Origin::Recovery(_)) => has_id,
            // Apache ZooKeeper keeps no record, and writes epoch files only as a member.
            None => has_id && self.record.is_none(),
        })
    }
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

/// Creates the directories of a server that has lost one of them.
pub fn create_missing_dirs(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    layout.dirs().iter().try_for_each(|dir| create_dirs(disk, dir))
}

/// Moves all files that a server wrote into a directory `stale-SECONDS`, so that it starts with an empty disk. That
/// includes the membership: it is outdated, and a server that joins gets the current one from the ensemble.
pub fn retire(disk: &dyn Disk, layout: &Layout, now_seconds: i64, reason: &str) -> Result<(), Error> {
    let stale = |dir: &Path| dir.join(format!("stale-{now_seconds}"));
    let move_files = |from: &Path, to: &Path, files: &[PathBuf]| {
        create_dirs(disk, to)?;
        for path in files {
            let target = to.join(path.file_name().unwrap_or_default());
            disk.rename(path, &target).map_err(Error::io("move", path))?;
        }
        // The new names first: a file with two names can be moved again, one without a name is lost.
        sync_dir(disk, to).and_then(|()| sync_dir(disk, from))
    };

    let (data_dir, state) = (&layout.data_dir, state_path(&layout.snapshots()));
    move_files(data_dir, &stale(data_dir), &dynamic_config::paths_in_data(disk, layout)?)?;

    // The state goes last: after an interruption it shows that the rest is not complete.
    for (top, dir) in [(&layout.log_dir, layout.logs()), (data_dir, layout.snapshots())] {
        let files = list_files(disk, &dir)?.into_iter().map(|entry| dir.join(entry.name));
        let (last, first): (Vec<_>, Vec<_>) = files.partition(|path| *path == state);
        let target = stale(top).join(dir.file_name().unwrap_or_default());
        for files in [first, last].iter().filter(|files| !files.is_empty()) {
            move_files(&dir, &target, files)?;
        }
    }

    for dir in BTreeSet::from([data_dir, &layout.log_dir]) {
        tracing::warn!(stale = %stale(dir).display(), "data set aside: {reason}");
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;
    use quorate_base::{Branch, DiskState, Lineage, LineageId, ServerId};

    fn layout() -> Layout {
        Layout::in_dir(Path::new("/d"), ServerId(1))
    }

    /// Returns a disk with `myid` and epoch files, but without a record.
    fn disk_in(epoch: u32) -> (SimDisk, Epochs) {
        let (disk, epochs) = (SimDisk::new(1), Epochs { accepted: Epoch(epoch), current: Epoch(epoch) });
        create_missing_dirs(&disk, &layout()).unwrap();
        disk.put(Path::new("/d/myid"), b"1");
        epochs::write(&disk, &layout().snapshots(), epochs).unwrap();
        (disk, epochs)
    }

    /// Returns a disk with a record, whose history has begun after epoch 1,000 if it has an origin.
    fn recorded(epoch: u32, origin: Option<Origin>) -> SimDisk {
        let (disk, epochs) = disk_in(epoch);
        let lineage = origin.map(|origin| Lineage { id: LineageId(1), epoch: Epoch(1_000), origin });
        let record = StateRecord::new(DiskState::new(DiskCondition::Complete, lineage), epochs, Zxid::NONE);
        record.store(&disk, &layout().snapshots()).unwrap();
        disk
    }

    fn is_member(disk: &SimDisk) -> bool {
        is_member_disk(disk, &layout()).unwrap()
    }

    #[test]
    fn disk_is_a_members_once_its_history_has_had_a_leader() {
        let recovery = Origin::Recovery(Branch { predecessor: None, zxid: Zxid(1) });
        for origin in [Origin::Empty, Origin::Unknown, Origin::Restore, recovery] {
            let found = [1_000, 1_001].map(|epoch| is_member(&recorded(epoch, Some(origin))));
            assert_eq!(found, [false, true], "{origin:?}");
        }
    }

    #[test]
    fn epoch_without_a_lineage_shows_a_member_only_if_zookeeper_wrote_it() {
        assert!(is_member(&disk_in(5).0));
        assert!(!is_member(&disk_in(0).0));
        assert!(!is_member(&recorded(5, None)), "the snapshot of an ensemble was copied to it");
    }

    #[test]
    fn promoted_standby_and_sole_member_have_left_no_ensemble_behind() {
        let promoted = recorded(2_000, Some(Origin::Empty));
        leave_source(&promoted, &layout(), Epoch(2_000)).unwrap();
        assert!(!is_member(&promoted));

        for (lines, expected) in [("server.1=a:1:2", false), ("server.1=a:1:2\nserver.2=b:1:2", true)] {
            let disk = recorded(1_001, Some(Origin::Empty));
            let members = EnsembleConfig::parse(&format!("{lines}\nversion=5")).unwrap();
            store_membership(&disk, &layout(), &members).unwrap();
            assert_eq!(is_member(&disk), expected, "{lines}");
        }
    }
}
