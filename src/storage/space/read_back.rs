//! Reads snapshots and logs back before a plan relies on them, and remembers the results.
//!
//! Invariants:
//! * a snapshot counts only if this process has read it: neither writing it nor an earlier run proves it valid;
//! * a result is not used for a file that this server has written again, or whose size or history has changed.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use super::inventory::{DataFile, Integrity};
use crate::error::Error;
use crate::layout::{NamedFile, list_logs};
use crate::snapshot::{self, Snapshots};
use crate::startup::replay::{ReplayRules, replay_in_pieces};
use crate::state::record::StateRecord;
use quorate_base::Zxid;

/// The result for each snapshot, by generation of the history and file.
pub(crate) type ReadBacks = BTreeMap<(u64, NamedFile), Integrity>;

impl Snapshots {
    /// Gives these snapshots their earlier results, and drops the results of all others.
    pub(super) fn recall_read_backs(&self, generation: u64, snapshots: &mut [DataFile]) {
        let mut results = self.read_backs();
        results.retain(|(read_in, name), _| {
            *read_in == generation && snapshots.iter().any(|it| it.name == *name)
        });
        for file in snapshots {
            file.integrity = results.get(&(generation, file.name.clone())).copied().unwrap_or_default();
        }
    }

    /// Reads a snapshot, even if it was read before.
    pub(super) fn read_back(&self, generation: u64, file: &NamedFile) -> Result<Integrity, Error> {
        self.read_backs().insert((generation, file.clone()), Integrity::Unread);

        let fault = match snapshot::check_file(&*self.disk, file) {
            Ok(Ok(_)) => {
                self.remember(generation, file, Integrity::Valid);
                return Ok(Integrity::JustRead);
            }
            Ok(Err(fault)) => {
                self.remember(generation, file, Integrity::Damaged);
                fault.to_string()
            }
            // Another plan has removed it.
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                return Err(Error::HistoryReplaced { zxid: file.zxid });
            }
            // A bad sector in an old snapshot must not stop every purge, or the disk would fill up. The error may be
            // temporary, so the next plan tries again.
            Err(error) if error.is_damage() => error.to_string(),
            Err(error) => return Err(error),
        };
        tracing::warn!(file = %file.path.display(), %fault, "damaged snapshot does not count toward the snapshots to retain");
        Ok(Integrity::Damaged)
    }

    /// Reads the log as a start from the snapshot at `base` would, and returns whether it covers a damaged snapshot.
    pub(super) fn read_log_back(
        &self,
        generation: u64,
        base: Zxid,
        damaged: &NamedFile,
    ) -> Result<Integrity, Error> {
        let mut logs = list_logs(&*self.disk, &self.log_dir)?;
        logs.retain(|log| log.zxid <= damaged.zxid);
        let links = StateRecord::load(&*self.disk, &self.dir).ok().flatten().map(|record| record.links);
        let rules = ReplayRules {
            check: |_, _| Ok(()),
            links: links.as_deref().unwrap_or_default(),
            allows_hole: false,
        };

        let mut last = base;
        replay_in_pieces(&*self.disk, &logs, Some(base), rules, &mut |txns| {
            last = txns.last().map_or(last, |(zxid, _)| *zxid);
        })?;
        if last >= damaged.zxid {
            return Ok(Integrity::Covered(base));
        }
        self.remember(generation, damaged, Integrity::Uncovered);
        Ok(Integrity::Uncovered)
    }

    /// Discards the result for a snapshot whose name a new file has taken.
    pub(crate) fn forget_read_back(&self, zxid: Zxid) {
        self.read_backs().retain(|(_, file), _| file.zxid != zxid);
    }

    fn remember(&self, generation: u64, file: &NamedFile, integrity: Integrity) {
        // The entry is gone if the file was replaced during the read.
        self.read_backs().entry((generation, file.clone())).and_modify(|result| *result = integrity);
    }

    pub(super) fn read_backs(&self) -> MutexGuard<'_, ReadBacks> {
        self.shared.read_backs.lock().expect("no thread panics while it holds the results")
    }
}
