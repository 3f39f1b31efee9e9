//! Keeps `quorate-state` and `quorate-synced` in step with the other files.
//!
//! Invariants:
//! * the record never asks for more than is durable: it is raised after the files, and lowered before them;
//! * the epoch files are never above the record, which would make it stale.
//!
//! See also: the formats (`state::record`, `synced_mark`), the check at a start (`proof`).

use std::sync::Arc;

use crate::disk::{Disk, exists, remove_file};
use crate::error::Error;
use crate::layout::{Layout, create_dirs};
use crate::log::LogProgress;
use crate::state::epochs;
use crate::state::record::{MembershipSeal, PeerVoters, StateRecord};
use crate::state::synced_mark::SyncedMark;
use quorate_base::{DiskCondition, DiskState, Epochs, OldFiles, Zxid};

/// The stored state of a server whose directories are locked.
#[derive(Debug)]
pub(crate) struct StateFile {
    disk: Arc<dyn Disk>,
    layout: Layout,
    record: StateRecord,
    mark: SyncedMark,
    /// Whether the record and the epoch files have been stored since this was created.
    is_established: bool,
}

impl StateFile {
    /// Creates a state that is not stored yet.
    pub(crate) fn new(disk: Arc<dyn Disk>, layout: Layout, record: StateRecord) -> StateFile {
        StateFile { disk, layout, record, mark: SyncedMark::default(), is_established: false }
    }

    /// Stores the record and the epoch files, unless that has been done.
    pub(crate) fn establish(&mut self) -> Result<(), Error> {
        if self.is_established {
            return Ok(());
        }

        // The mark first: one that a stale record has left would count as soon as the record is current.
        self.reset_mark()?;
        self.save()?;

        // After the record: until then, only the missing directory may show that the log is lost.
        let disk = &*self.disk;
        create_dirs(disk, &self.layout.logs())?;
        epochs::write(disk, &self.layout.snapshots(), self.record.epochs)?;
        for marker in [self.layout.cut_marker(), self.layout.fix_marker()] {
            if exists(disk, &marker).unwrap_or(true) {
                remove_file(disk, &marker)?;
            }
        }
        self.is_established = true;
        Ok(())
    }

    /// Like [`establish`](Self::establish), but a full disk only puts it off until the first write.
    pub(crate) fn establish_unless_full(&mut self) -> Result<(), Error> {
        match self.establish() {
            Err(error) if error.is_full() => {
                tracing::warn!(%error, "no space for the state of the disk; storing it with the first write");
                Ok(())
            }
            done => done,
        }
    }

    /// Records a sync of the log.
    pub(crate) fn on_synced(&mut self, progress: LogProgress) -> Result<(), Error> {
        // The mark is cheap, and is raised after every sync. The record needs syncs of its own, so it is stored only
        // when a log file begins or ends.
        if progress.last != self.record.end {
            self.record.end = progress.last;
            self.mark.raise(progress.last);
        }

        if progress.begun.is_none() && progress.open == self.record.open_log {
            return Ok(());
        }

        self.record.open_log = progress.open;
        progress.begun.into_iter().for_each(|link| self.record.link(link));
        self.save()
    }

    pub(crate) fn condition(&self) -> DiskCondition {
        self.record.state.condition
    }

    pub(crate) fn set_state(&mut self, state: DiskState) -> Result<(), Error> {
        self.note_state(state);
        self.save()
    }

    /// Changes the state, which the next change of the record stores.
    pub(crate) fn note_state(&mut self, state: DiskState) {
        let condition = match state.condition {
            // Each start decides whether an empty disk may vote.
            DiskCondition::Empty if self.record.end <= Zxid::ZERO => DiskCondition::Complete,
            DiskCondition::Empty => DiskCondition::Incomplete,
            other => other,
        };
        self.record.state = DiskState { condition, ..state };
    }

    pub(crate) fn epochs(&self) -> Epochs {
        self.record.epochs
    }

    /// Stores the epochs in the record, and then in their own files. `peers` are those of the effective membership.
    pub(crate) fn set_epochs(&mut self, new: Epochs, peers: Option<&PeerVoters>) -> Result<(), Error> {
        epochs::check_change(self.record.epochs, new)?;
        let mut is_changed = std::mem::replace(&mut self.record.epochs, new) != new;

        // A promise alone does not make the history theirs: an ensemble that never had a leader can still be given up.
        if let Some(peers) = peers.filter(|_| new.current == new.accepted) {
            is_changed |= self.note_peers(peers.clone());
        }
        let save = || if is_changed { self.save() } else { Ok(()) };
        epochs::write_after(&*self.disk, &self.layout.snapshots(), new, save)
    }

    pub(crate) fn set_membership(&mut self, seal: Option<MembershipSeal>) -> Result<(), Error> {
        if seal == self.record.membership {
            return Ok(());
        }
        self.record.membership = seal;

        // The record is first stored by `establish`, which then includes this seal.
        if self.is_established { self.save() } else { Ok(()) }
    }

    /// Like [`set_membership`](Self::set_membership), with the peers of that membership.
    pub(crate) fn set_ensemble(
        &mut self,
        seal: Option<MembershipSeal>,
        peers: Option<PeerVoters>,
    ) -> Result<(), Error> {
        let is_changed = peers.is_some_and(|peers| self.note_peers(peers));
        if is_changed && seal == self.record.membership { self.save() } else { self.set_membership(seal) }
    }

    /// Changes the peers, which the next change of the record stores. Returns whether they were others.
    pub(crate) fn note_peers(&mut self, peers: PeerVoters) -> bool {
        let former = self.record.peers.replace(peers);
        former != self.record.peers
    }

    /// Stores the peers if the record has none. A full or damaged disk puts that off until the first write.
    pub(crate) fn add_peers(&mut self, peers: PeerVoters) -> Result<(), Error> {
        if self.record.peers.is_some() {
            return Ok(());
        }
        self.note_peers(peers);
        match self.is_established.then(|| self.save()) {
            Some(Err(error)) if !error.is_full() => Err(error),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether the files match the record. They do not on a damaged disk, before its first write.
    pub(crate) fn is_established(&self) -> bool {
        self.is_established
    }

    /// Lowers the record to what holds for both the present history, and one that will end with `zxid`. `old` is what
    /// happens to the old files; `None` for a truncation.
    pub(crate) fn begin_rewrite(&mut self, zxid: Zxid, old: Option<OldFiles>) -> Result<(), Error> {
        let record = &mut self.record;
        record.rewriting = Some(record.end.max(zxid));
        record.end = record.end.min(zxid);
        record.open_log = None;
        record.links.retain(|link| old.is_none() && link.first <= zxid);
        record.old_files = old.unwrap_or(OldFiles::Superseded);
        self.reset_mark()?;
        self.save()
    }

    /// Records that the history now ends with `zxid`.
    pub(crate) fn end_rewrite(&mut self, zxid: Zxid) -> Result<(), Error> {
        (self.record.end, self.record.rewriting, self.record.old_files) = (zxid, None, OldFiles::Superseded);
        self.save()
    }

    fn reset_mark(&mut self) -> Result<(), Error> {
        let (disk, dir) = (&*self.disk, self.layout.snapshots());
        self.mark = if self.record.is_synced {
            SyncedMark::create(disk, &dir, self.record.end)?
        } else {
            SyncedMark::remove(disk, &dir)?
        };
        Ok(())
    }

    fn save(&self) -> Result<(), Error> {
        self.record.store(&*self.disk, &self.layout.snapshots())
    }
}
