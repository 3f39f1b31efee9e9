//! The proof that a disk is complete: what its records say that a start must find, and whether the files have that.
//!
//! Invariants:
//! * nothing is changed on disk;
//! * evidence that is absent or stale is no damage.
//!
//! See also: the rules (`docs/internals/disks.md`), reading the history (`history`).

use crate::disk::{Disk, exists};
use crate::error::Error;
use crate::layout::{Layout, NamedFile, list_logs, list_snapshots, log_path};
use crate::startup::history::History;
use crate::state::epochs::EpochFiles;
use crate::state::record::{MembershipSeal, StateRecord, load_refusal};
use crate::state::synced_mark::SyncedMark;
use quorate_base::{DiskCondition, DiskState, Epochs, Zxid};

/// What the small files and the names in a server's directories say about its history.
#[derive(Debug)]
pub(crate) struct Evidence {
    /// `None` if there is no record, or it is stale or damaged.
    pub record: Option<StateRecord>,
    /// Why the record cannot be read.
    pub record_damage: Option<Error>,
    /// The stored state.
    pub state: DiskState,
    pub epoch_files: EpochFiles,
    pub snapshots: Vec<NamedFile>,
    pub logs: Vec<NamedFile>,
    /// The last txn that is known to have been durable; -1 for none.
    pub synced: Zxid,
}

impl Evidence {
    pub(crate) fn read(disk: &dyn Disk, layout: &Layout) -> Result<Evidence, Error> {
        let dir = layout.snapshots();
        let (record, record_damage) = match StateRecord::load(disk, &dir) {
            Err(error) if error.is_damage() => (None, Some(error)),
            record => (record?, None),
        };

        let mut evidence = Evidence {
            record: None,
            record_damage,
            state: DiskState::default(),
            epoch_files: EpochFiles::read(disk, &dir)?,
            snapshots: list_snapshots(disk, &dir)?,
            logs: list_logs(disk, &layout.logs())?,
            synced: Zxid::NONE,
        };

        // A stale record describes files that another server has changed since, so it proves nothing.
        let mut record = record.filter(|record| !evidence.is_stale(record));

        // An administrator has cut the log, so nothing that is known of it holds.
        let is_cut = exists(disk, &layout.cut_marker()).unwrap_or(true);
        match &mut record {
            Some(record) if is_cut => {
                (record.end, record.open_log, record.links) = (Zxid::NONE, None, Vec::new())
            }
            Some(record) if record.is_synced => {
                evidence.synced = record.end.max(SyncedMark::load(disk, &dir).unwrap_or(Zxid::NONE));
            }
            Some(_) | None => {}
        }

        // Without a record, or with a stale one, only `quorate-refusal` shows that the disk is not complete.
        evidence.state = record.as_ref().map(|record| record.state.clone()).unwrap_or_default();
        if evidence.state.condition.is_complete() {
            evidence.state.condition = match load_refusal(disk, &dir)? {
                DiskCondition::Complete if is_cut => DiskCondition::Incomplete,
                condition => condition,
            };
        }
        Ok(Evidence { record, ..evidence })
    }

    /// Returns whether a server that does not keep the record has run on these files since it was written.
    pub(crate) fn is_stale(&self, record: &StateRecord) -> bool {
        // Every server writes `acceptedEpoch` first, so a current epoch above it is only a damaged file.
        let EpochFiles { accepted, current, .. } = self.epoch_files;
        let known = record.epochs;
        if accepted.is_some_and(|accepted| accepted > known.accepted)
            || current.is_some_and(|current| current > known.current && current <= known.accepted)
        {
            return true;
        }

        // A log file is recorded only after its first sync, so a crash may leave one that continues the recorded end.
        let end = record.rewriting.unwrap_or(record.end);
        let has_later_log = match &self.logs[self.logs.partition_point(|log| log.zxid <= end)..] {
            [] => false,
            [next] => record.open_log.is_some() || end == Zxid::NONE || !end.may_precede(next.zxid),
            [_, _, ..] => true,
        };

        // A snapshot may have txns of the open log file, or only begin an epoch.
        let has_open_log = self.logs.iter().any(|log| Some(log.zxid) == record.open_log);
        let is_own = |zxid: Zxid| {
            zxid <= end
                || zxid.epoch() <= known.accepted
                    && end != Zxid::NONE
                    && (has_open_log || zxid.counter() == 0)
        };
        has_later_log || self.snapshots.last().is_some_and(|snapshot| !is_own(snapshot.zxid))
    }

    /// Returns the epochs of a disk whose history ends with `last`.
    pub(crate) fn epochs(&self, last: Zxid) -> Epochs {
        match &self.record {
            Some(record) => {
                let current = record.epochs.current.max(last.epoch());
                Epochs { accepted: record.epochs.accepted.max(current), current }
            }
            None => self.epoch_files.repaired(last),
        }
    }

    /// Returns the txn after which, and the one up to which, Quorate is known to have computed the digests. ZooKeeper may
    /// have appended to the log without making the record stale, and a later epoch may have had any leader.
    pub(crate) fn quorate_txns(&self) -> Option<(Zxid, Zxid)> {
        let record = self.record.as_ref()?;
        let last = record.end.max(self.synced).min(Zxid::new(record.epochs.current, Zxid::LAST_COUNTER));
        Some((record.state.quorate_after?, last))
    }

    pub(crate) fn membership(&self) -> Option<MembershipSeal> {
        self.record.as_ref().and_then(|record| record.membership)
    }

    /// Returns the zxids in the names of snapshots and logs.
    pub(crate) fn named_zxids(&self) -> impl Iterator<Item = Zxid> {
        self.snapshots.iter().chain(&self.logs).map(|file| file.zxid)
    }

    /// Returns the record, or one that says what the files do. `None` if they or the record are damaged: a new record
    /// would hide that.
    pub(crate) fn to_record(&self) -> Option<StateRecord> {
        let end = self.named_zxids().max().unwrap_or(Zxid::NONE);
        let is_damaged = self.record_damage.is_some() || self.epoch_files.damage.is_some();
        match self.record.clone() {
            // After a cut, only the names say where the history ends.
            Some(record) if record.end == Zxid::NONE => {
                Some(StateRecord { state: self.state.clone(), end, ..record })
            }
            Some(record) => Some(StateRecord { state: self.state.clone(), ..record }),
            None => (!is_damaged).then(|| StateRecord::new(self.state.clone(), self.epochs(end), end)),
        }
    }

    /// Returns whether the only txn that `history` lacks is one whose entry is incomplete.
    pub(crate) fn lacks_only_torn_txn<T>(&self, history: &History<T>) -> bool {
        history.replay.is_torn && history.replay.hole.is_none() && history.end().may_precede(self.synced)
    }

    /// Checks that snapshots without a record have a directory for their log. Any snapshot is a valid history by itself,
    /// also that of the empty tree, so nothing else shows that the volume of the log is not mounted.
    pub(crate) fn check_log_dir(&self, disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
        if self.record.is_some() || self.snapshots.is_empty() || disk.dir_exists(&layout.logs()) {
            return Ok(());
        }
        let what = format!(
            "this directory is missing, although {} has snapshots: mount the volume of dataLogDir. Create the directory \
             only if these snapshots have no log, as after a restore by hand",
            layout.snapshots().display()
        );
        Err(Error::lost(&layout.logs(), what))
    }

    /// Checks that the log file which was being written is there.
    pub(crate) fn check_open_log(&self, layout: &Layout) -> Result<(), Error> {
        match self.record.as_ref().and_then(|record| record.open_log) {
            Some(open) if self.logs.iter().all(|log| log.zxid != open) => {
                Err(Error::lost(&log_path(&layout.logs(), open), "the newest log file is missing"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that `history` has every txn that is known to have been durable.
    pub(crate) fn check_end<T>(&self, layout: &Layout, history: &History<T>) -> Result<(), Error> {
        // A zxid with the counter 0 is no txn: an older snapshot and the log have the same history.
        let (end, synced) = (history.end(), self.synced);
        if end >= synced || synced <= Zxid::ZERO || synced.counter() == 0 && history.snapshot.is_some() {
            return Ok(());
        }
        let what = format!("the history ends with {}, but it had txns up to {synced}", end.max(Zxid::ZERO));
        Err(history.replay.hole.clone().unwrap_or_else(|| Error::lost(&layout.logs(), what)))
    }
}
