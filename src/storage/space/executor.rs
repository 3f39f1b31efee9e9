//! Performs the steps of a plan.
//!
//! Invariants:
//! * nothing is removed after the history was truncated or replaced, nor while a replacement decides about the files;
//! * plans may run in several threads: nothing is removed after another one has removed the snapshot that this one relies on.

use std::io::ErrorKind::NotFound;
use std::path::PathBuf;
use std::sync::MutexGuard;

use tracing::warn;

use super::inventory::{Inventory, LogTimes, Usage, Volumes};
use super::plan::{Goal, Step, is_archive_fitting, next_step};
use super::{Housekeeping, Purged, Removal, Sacrifice, headroom};
use crate::error::Error;
use crate::layout::list_snapshots;
use crate::offline::ExistingData;
use crate::snapshot::Snapshots;
use quorate_base::{LogState, PurgeScope, Zxid};

/// What the plans of all threads share.
#[derive(Debug, Default)]
pub(crate) struct SpaceState {
    /// See [`Snapshots::set_housekeeping`].
    pub server: Housekeeping,
    /// The most that the archive takes; `None` if it must be measured.
    pub archive: Option<Usage>,
    /// The size of the last snapshot, if it found no room.
    pub unwritten_bytes: u64,
    /// Whether a snapshot is about to replace the history. The old files may have to be set aside.
    pub is_replacing: bool,
}

/// Who asks for a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// The snapshot that replaces the history.
    Replacement,
    /// One that only wants to know the result.
    Preview,
    Other,
}

impl Snapshots {
    /// Removes snapshots older than the newest `keep` valid ones (at least 3), and the logs that none of these needs.
    /// Returns the removed files.
    pub fn purge(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        self.execute(&Goal::Purge(keep), Requester::Other).map(Purged::into_files)
    }

    /// Returns the files that [`purge`](Self::purge) would remove.
    pub(crate) fn purgeable(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        self.execute(&Goal::Purge(keep), Requester::Preview).map(Purged::into_files)
    }

    /// Removes what the settings of a running server do not keep, or its volumes cannot.
    pub fn keep_house(&self, server: &Housekeeping) -> Result<Purged, Error> {
        self.execute(&Goal::Housekeeping(*server), Requester::Other)
    }

    /// Runs an administrator's purge on a running server, by the settings of [`set_housekeeping`](Self::set_housekeeping).
    /// However short the space is, `keep` snapshots stay, and as many as those settings keep. Returns the files that are
    /// removed, or with [`ExistingData::Keep`] would be.
    pub fn purge_on_request(&self, keep: usize, old: ExistingData) -> Result<Vec<PathBuf>, Error> {
        let server = self.space().server;
        if server.state.scope == PurgeScope::Archive {
            return Err(Error::refused(
                &self.dir,
                "the server may need all of these files until it is in sync",
            ));
        }

        let goal = Goal::Housekeeping(Housekeeping {
            is_purging: true,
            is_purge_due: true,
            snapshots_kept: keep.max(server.snapshots_kept),
            state: LogState { scope: PurgeScope::Expired, ..server.state },
            ..server
        });
        let requester = match old {
            ExistingData::Keep => Requester::Preview,
            ExistingData::Remove => Requester::Other,
        };
        let files = self.execute(&goal, requester)?.into_files();
        if files.is_empty() && server.is_refusing {
            let purge = if server.is_purging {
                ""
            } else {
                "set autopurge.purgeInterval=1 and reload, which may keep fewer, or "
            };
            let why =
                format!("the disk is full, but the settings keep every file; {purge}enlarge the volume");
            return Err(Error::refused(&self.dir, why));
        }
        Ok(files)
    }

    /// Records the settings and the state by which later snapshots make room. Until then only the archive makes way.
    pub fn set_housekeeping(&self, server: Housekeeping) {
        self.space().server = server;
    }

    /// Returns whether [`keep_house`](Self::keep_house) is known to leave the archive its space. It reads no directory.
    pub fn is_archive_fitting(&self, volumes: Volumes, tree_bytes: u64) -> bool {
        let fits = |archive| archive == Usage::default() || is_archive_fitting(volumes, archive, tree_bytes);
        self.space().archive.is_some_and(fits)
    }

    /// Returns whether the volumes have room for an archive until the next housekeeping.
    pub(crate) fn has_room_for_archive(&self) -> bool {
        self.volumes()
            .is_ok_and(|it| [it.snapshots, it.log].iter().all(|it| it.usable_bytes() >= headroom(*it)))
    }

    pub(crate) fn space(&self) -> MutexGuard<'_, SpaceState> {
        self.shared.space.lock().expect("no thread panics while it holds the state of the space")
    }

    pub(super) fn execute(&self, goal: &Goal, requester: Requester) -> Result<Purged, Error> {
        let has_history =
            matches!(goal, Goal::Housekeeping(server) if server.is_purging && server.history.is_some());
        let (generation, mut files) = {
            let guard = self.lock_generation();
            let files =
                Inventory::read(self, *guard, if has_history { LogTimes::Read } else { LogTimes::Skip })?;
            self.space().archive = Some(Usage::of(files.archived()));
            (*guard, files)
        };

        let mut removals = Vec::new();
        loop {
            match next_step(&files, goal) {
                Step::Verify(snapshot) => {
                    files.set_integrity(&snapshot, self.read_back(generation, &snapshot)?)
                }
                Step::VerifyLog(base, damaged) => {
                    files.set_integrity(&damaged, self.read_log_back(generation, base, &damaged)?);
                }
                Step::Remove(removal) => {
                    if requester != Requester::Preview {
                        self.remove(generation, requester, &removal)?;
                    }
                    files.remove(&removal.files);
                    removals.push(removal);
                }
                Step::Done(remedy) => {
                    let (used_bytes, spare_bytes) = (files.usage().total(), files.spare_bytes());
                    return Ok(Purged { removals, remedy, volumes: files.volumes, used_bytes, spare_bytes });
                }
            }
        }
    }

    fn remove(&self, generation: u64, requester: Requester, removal: &Removal) -> Result<(), Error> {
        // Reading snapshots takes long, and blocks nobody. So the plan may no longer apply.
        let guard = self.lock_generation();
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        let has_base = removal.base.as_ref().is_none_or(|base| snapshots.iter().any(|it| it.path == *base));
        if *guard != generation
            || !has_base
            || self.space().is_replacing && requester != Requester::Replacement
        {
            return Err(Error::HistoryReplaced { zxid: Zxid::NONE });
        }

        for path in &removal.files {
            match self.disk.remove(path) {
                Err(error) if error.kind() == NotFound => {}
                removed => removed.map_err(Error::io("remove", path))?,
            }
        }

        match removal.sacrifice {
            Sacrifice::Damaged => {
                warn!(files = ?removal.files, "damaged snapshot purged, since space is short; the other files have its data");
            }
            Sacrifice::AllButNewest => {
                let files = removal.files.len();
                warn!(files, "disk nearly full: purged all but the newest snapshot and the log after it");
            }
            Sacrifice::Archive | Sacrifice::Expired | Sacrifice::Retained => {}
        }
        Ok(())
    }
}
