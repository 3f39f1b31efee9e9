//! Purges that keep less than is configured, since the volume is too small for that.
//!
//! Invariants:
//! * a log is removed only after a durable snapshot with all of its txns was read back;
//! * only snapshots, logs and the archive are touched, so never data that was set aside.

use std::path::PathBuf;

use super::{FileUsage, KEPT_MIN, Purged, Retention};
use crate::archive;
use crate::error::Error;
use crate::layout::{NamedFile, list_logs, list_snapshots};
use crate::snapshot::Snapshots;
use crate::startup::replay::logs_for;
use crate::state::record::StateRecord;
use quorate_base::Zxid;

impl Snapshots {
    /// Like [`purge_retaining`](Self::purge_retaining), but keeps less if snapshots or logs would take more space than
    /// stays usable. Two valid snapshots stay in any case, and the txns after `needed`.
    pub fn purge_to_fit(
        &self,
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        self.purge_down_to([0; 2], keep, history, needed)
    }

    /// Like [`purge_to_fit`](Self::purge_to_fit), but stops once the snapshots and the logs take at most `target_bytes`.
    pub fn purge_down_to(
        &self,
        target_bytes: [u64; 2],
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        let keep = keep.max(KEPT_MIN);

        // Only a download of the past needs txns from before the current files, and it names none.
        let mut files =
            if needed == Some(Zxid::NONE) { Vec::new() } else { self.purge_archive(keep, history)? };
        files.extend(self.remove_archive_unless_all_fits()?);

        let purged = self.purge_current_to_fit(target_bytes, keep, history, needed)?;
        files.extend(purged.files);
        Ok(Purged { files, ..purged })
    }

    /// Removes the archive if the current files would otherwise be reduced for want of space.
    fn remove_archive_unless_all_fits(&self) -> Result<Vec<PathBuf>, Error> {
        let _guard = self.lock_generation();
        if self.archive()?.files.is_empty()
            || self.oldest_fitting(&list_snapshots(&*self.disk, &self.dir)?)? == Some(Zxid::NONE)
        {
            return Ok(Vec::new());
        }
        archive::remove_all(&*self.disk, &self.dir, &self.log_dir)
    }

    fn purge_current_to_fit(
        &self,
        target_bytes: [u64; 2],
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        let generation = *self.lock_generation();
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;

        // Nothing is read unless something can go.
        let [.., second, _] = &snapshots[..] else { return Ok(Purged::default()) };
        if self.older_than(second.zxid)?.is_empty() {
            return Ok(Purged::default());
        }

        let valid = self.newest_valid(keep)?;
        let Some(second) = valid.get(1) else { return Ok(Purged::default()) };
        let configured = match (valid.get(keep - 1), history) {
            (Some(oldest), Some(history)) => self.oldest_retained(*oldest, history)?,
            (oldest, _) => oldest.copied().unwrap_or(Zxid::NONE),
        };

        let fitting = self.oldest_fitting(&snapshots)?.unwrap_or(*second);
        let within_target = self.oldest_where(&snapshots, |kind, kept, _| kept <= target_bytes[kind])?;
        let wanted = within_target.map_or(configured, |oldest| oldest.min(configured));
        let oldest_kept = wanted.max(fitting).min(*second).min(needed.unwrap_or(*second));
        let files = self.remove_older(generation, oldest_kept, None)?;
        Ok(Purged { is_reduced: oldest_kept > configured && !files.is_empty(), files })
    }

    /// Removes all but the newest snapshot and the txns after it, if that snapshot is valid: the last resort of a
    /// server that refuses writes, or has no room for its next snapshot.
    pub fn purge_all_but_newest(&self) -> Result<Vec<PathBuf>, Error> {
        let generation = *self.lock_generation();
        let Some(newest) = list_snapshots(&*self.disk, &self.dir)?.pop() else { return Ok(Vec::new()) };
        let covered = self.covered_log(newest.zxid)?;
        if covered.is_none() && self.older_than(newest.zxid)?.is_empty() {
            return Ok(Vec::new());
        }

        // This snapshot becomes the only copy, so an earlier read is not enough.
        if !self.read_back(generation, &newest)? {
            return Ok(Vec::new());
        }
        self.remove_older(generation, newest.zxid, covered)
    }

    /// The size of the logs that [`purge_all_but_newest`](Self::purge_all_but_newest) would remove.
    pub fn old_log_bytes(&self) -> Result<u64, Error> {
        let Some(newest) = list_snapshots(&*self.disk, &self.dir)?.pop() else { return Ok(0) };
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let is_one_covered = self.covered_log(newest.zxid)?.is_some();
        let old_count = logs.len() - logs_for(&logs, newest.zxid).len() + usize::from(is_one_covered);
        logs.iter().take(old_count).map(|log| self.used_bytes(log)).sum()
    }

    pub fn usage(&self) -> Result<FileUsage, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        Ok(FileUsage {
            snapshot_bytes: self.sizes(&snapshots)?.iter().sum(),
            log_bytes: self.sizes(&list_logs(&*self.disk, &self.log_dir)?)?.iter().sum(),
            newest: snapshots.last().map_or((Zxid::NONE, 0), |file| (file.zxid, file.bytes)),
        })
    }

    /// The oldest snapshot from which the files fit; -1 if all files do, and `None` if not even the newest ones do.
    fn oldest_fitting(&self, snapshots: &[NamedFile]) -> Result<Option<Zxid>, Error> {
        // If both kinds share a volume, this leaves a third of it for the next log and the next snapshot.
        let volumes = self.volumes()?;
        self.oldest_where(snapshots, |kind, kept, freed| {
            kept <= volumes[kind].usable_bytes().saturating_add(freed)
        })
    }

    /// The oldest snapshot, or -1, at which the kept and freed bytes of snapshots (kind 0) and logs (1) are acceptable.
    fn oldest_where(
        &self,
        snapshots: &[NamedFile],
        is_acceptable: impl Fn(usize, u64, u64) -> bool,
    ) -> Result<Option<Zxid>, Error> {
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let (snapshot_sizes, log_sizes) = (self.sizes(snapshots)?, self.sizes(&logs)?);

        let fits = |sizes: &[u64], kept_count: usize, kind: usize| {
            let (freed, kept) = sizes.split_at(sizes.len() - kept_count);
            is_acceptable(kind, kept.iter().sum(), freed.iter().sum())
        };
        Ok([Zxid::NONE].into_iter().chain(snapshots.iter().map(|file| file.zxid)).find(|oldest| {
            let kept_count = snapshots.iter().filter(|file| file.zxid >= *oldest).count();
            fits(&snapshot_sizes, kept_count, 0) && fits(&log_sizes, logs_for(&logs, *oldest).len(), 1)
        }))
    }

    fn sizes(&self, files: &[NamedFile]) -> Result<Vec<u64>, Error> {
        files.iter().map(|file| self.used_bytes(file)).collect()
    }

    /// The log with the txn of this snapshot, if it is closed and has no later one. Other purges keep it, since its name
    /// does not say where it ends.
    fn covered_log(&self, snapshot: Zxid) -> Result<Option<PathBuf>, Error> {
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let record = StateRecord::load(&*self.disk, &self.dir)?.filter(|record| record.is_synced);
        let ([log, later @ ..], Some(record)) = (logs_for(&logs, snapshot), record) else { return Ok(None) };

        let ends_with_snapshot = record.end == snapshot
            || later.first().is_some_and(|next| {
                next.zxid.0 - 1 == snapshot.0
                    || record.links.iter().any(|link| (link.before, link.first) == (snapshot, next.zxid))
            });
        let is_closed = log.zxid <= snapshot && record.open_log != Some(log.zxid);
        Ok((is_closed && ends_with_snapshot).then(|| log.path.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::sim_disk::{DiskFaults, SimDisk};
    use crate::{Layout, OnDamage, Options, Store};
    use quorate_base::{Recovered, ServerId, StateDecoder, Write, WriteSeq};

    const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];

    fn open(disk: &SimDisk) -> (Store, Recovered) {
        let options =
            Options { prealloc_bytes: 0, reserve_bytes: 0, damage: OnDamage::Report, ..Options::default() };
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        Store::open(Arc::new(disk.clone()), layout, options, &StateDecoder::unread(EMPTY)).unwrap()
    }

    /// Performs a script: `a` appends a txn of 100 kB, `r` rolls the log, and `s` writes a snapshot.
    fn store_after(disk: &SimDisk, script: &str) -> Store {
        let (mut store, mut zxid) = (open(disk).0, 0);
        for step in script.chars() {
            match step {
                'a' => {
                    zxid += 1;
                    let mut txn = vec![1; 100_000];
                    txn[12..20].copy_from_slice(&i64::to_be_bytes(zxid));
                    let append = Write::Append { zxid: Zxid(zxid), txn: txn.into() };
                    store.perform(&[(WriteSeq(zxid as u64), append)]).unwrap();
                }
                'r' => store.roll().unwrap(),
                _ => store.snapshots().write(Zxid(zxid), 1, |out| out.write_all(EMPTY)).unwrap(),
            }
        }
        store
    }

    fn logs(store: &Store) -> Vec<i64> {
        let files = store.snapshots();
        list_logs(&*files.disk, &files.log_dir).unwrap().iter().map(|log| log.zxid.0).collect()
    }

    #[test]
    fn purge_keeps_what_fits_but_two_snapshots_and_the_txns_of_a_learner() {
        for (rounds, capacity, needed, oldest, is_reduced) in [
            (6, 9_000_000, None, 2, false),
            (6, 700_000, None, 4, true),
            (6, 700_000, Some(Zxid(3)), 3, true),
            (3, 350_000, None, 2, true),
        ] {
            let disk = SimDisk::new(1);
            let store = store_after(&disk, &"ars".repeat(rounds));
            disk.set_faults(DiskFaults { capacity_bytes: Some(capacity), ..DiskFaults::default() });
            let purged = store.snapshots().purge_to_fit(5, None, needed).unwrap();
            assert_eq!((logs(&store)[0], purged.is_reduced), (oldest, is_reduced), "{capacity} {needed:?}");
        }
    }

    #[test]
    fn last_resort_removes_a_log_only_if_it_is_closed_and_covered() {
        for (script, kept) in [
            ("aars", &[][..]),
            ("aarsa", &[3]),
            ("as", &[1]),
            ("asa", &[1]),
            ("asar", &[1]),
            ("asara", &[1, 3]),
            ("arsarsa", &[3]),
        ] {
            let disk = SimDisk::new(1);
            let store = store_after(&disk, script);
            let log_bytes = || store.snapshots().usage().unwrap().log_bytes;
            let kept_bytes = log_bytes() - store.snapshots().old_log_bytes().unwrap();
            store.snapshots().purge_all_but_newest().unwrap();
            assert_eq!(logs(&store), kept, "{script}");
            assert_eq!(log_bytes(), kept_bytes, "{script}");

            drop(store);
            let recovered = open(&disk).1;
            assert!(recovered.state.condition.is_complete(), "{script}");
            assert_eq!(recovered.last_zxid().0, script.matches('a').count() as i64);
        }
    }

    #[test]
    fn last_resort_does_not_rely_on_a_damaged_snapshot() {
        let disk = SimDisk::new(1);
        let store = store_after(&disk, "arsars");
        disk.flip_bit(&store.snapshots().path(Zxid(2)), 20, 1);
        assert!(store.snapshots().purge_all_but_newest().unwrap().is_empty());
    }
}
