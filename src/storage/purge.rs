//! Selects and removes old snapshots and logs.
//!
//! Invariants:
//! * nothing is removed before this process has read the kept snapshots back;
//! * every log needed to replay from the oldest kept snapshot is kept.
//!
//! See also: when to purge (`server`).

mod archive;
pub(crate) mod read_back;
mod short_space;

use std::path::PathBuf;

use super::error::Error;
use super::layout::{NamedFile, list_logs, list_snapshots};
use super::snapshot::Snapshots;
use crate::offline::past::start_time;
use crate::startup::replay::logs_for;
use quorate_base::Zxid;

/// Minimum number of snapshots kept.
const KEPT_MIN: usize = 3;

/// The history that a purge keeps beyond the newest snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The tree of this time, in ms since 1970, can still be built afterwards, unless that takes too much space.
    pub since_ms: i64,
    /// Maximum size of the files that are kept only for that.
    pub bytes_max: u64,
}

/// The result of [`Snapshots::purge_to_fit`].
#[derive(Debug, Default)]
pub struct Purged {
    pub files: Vec<PathBuf>,
    /// Whether less was kept than is configured.
    pub is_reduced: bool,
}

/// The space that snapshots and logs take.
#[derive(Clone, Copy, Debug)]
pub struct FileUsage {
    pub snapshot_bytes: u64,
    pub log_bytes: u64,
    /// The zxid and the size of the newest snapshot.
    pub newest: (Zxid, u64),
}

impl Snapshots {
    /// Removes snapshots older than the newest `keep` valid ones (at least 3), and the logs that none of these needs.
    /// Returns the removed files.
    pub fn purge(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        self.purge_retaining(keep, None)
    }

    /// Like [`purge`](Self::purge), but keeps the files for a time of history, too.
    pub fn purge_retaining(&self, keep: usize, history: Option<Retention>) -> Result<Vec<PathBuf>, Error> {
        let generation = *self.lock_generation();
        let mut purged = self.purge_archive(keep.max(KEPT_MIN), history)?;
        let Some(oldest_kept) = self.oldest_kept(keep.max(KEPT_MIN))? else { return Ok(purged) };
        let oldest_kept =
            history.map_or(Ok(oldest_kept), |history| self.oldest_retained(oldest_kept, history))?;
        purged.extend(self.remove_older(generation, oldest_kept, None)?);
        Ok(purged)
    }

    /// Removes what a start from `oldest_kept` does not need, and a log that this snapshot covers.
    fn remove_older(
        &self,
        generation: u64,
        oldest_kept: Zxid,
        covered: Option<PathBuf>,
    ) -> Result<Vec<PathBuf>, Error> {
        // Validating snapshots takes long, and does not block truncations and replacements of the history. After one of
        // them the result no longer applies.
        let guard = self.lock_generation();
        if *guard != generation {
            return Err(Error::HistoryReplaced { zxid: oldest_kept });
        }

        let mut purged = self.older_than(oldest_kept)?;
        purged.extend(covered);

        // The archive is older than all of these files.
        if !purged.is_empty() {
            purged.splice(..0, self.archive()?.into_files().into_iter().map(|file| file.path));
        }
        for path in &purged {
            self.disk.remove(path).map_err(Error::io("remove", path))?;
        }
        Ok(purged)
    }

    /// The files that [`purge`](Self::purge) would remove.
    pub(super) fn purgeable(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        let mut files = self.expired_archive(keep.max(KEPT_MIN), None)?;
        if let Some(oldest_kept) = self.oldest_kept(keep.max(KEPT_MIN))? {
            files.extend(self.older_than(oldest_kept)?);
        }
        Ok(files)
    }

    fn older_than(&self, oldest_kept: Zxid) -> Result<Vec<PathBuf>, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        Ok(purgeable_files(&snapshots, &logs, oldest_kept))
    }

    /// Goes back from the snapshot `oldest_kept` to the first one that is old enough, or to the last one that fits.
    fn oldest_retained(&self, oldest_kept: Zxid, history: Retention) -> Result<Zxid, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        self.oldest_retained_of(&snapshots, &logs, oldest_kept, history)
    }

    fn oldest_retained_of(
        &self,
        snapshots: &[NamedFile],
        logs: &[NamedFile],
        oldest_kept: Zxid,
        history: Retention,
    ) -> Result<Zxid, Error> {
        let (mut oldest, mut bytes) = (oldest_kept, 0);
        for older in snapshots.iter().rev().filter(|file| file.zxid < oldest_kept) {
            // A snapshot has no time, but it is not newer than the start of the next log.
            let next_log = logs.iter().find(|log| log.zxid > oldest);
            let time = next_log.map_or(Ok(None), |log| start_time(&*self.disk, log))?;
            let is_old_enough = time.is_some_and(|time| time <= history.since_ms);

            // Going back one snapshot costs that file, and the logs that only it needs.
            let (needed, kept) = (logs_for(logs, older.zxid), logs_for(logs, oldest));
            for file in needed[..needed.len() - kept.len()].iter().chain([older]) {
                bytes += self.used_bytes(file)?;
            }
            if is_old_enough || bytes > history.bytes_max {
                break;
            }
            oldest = older.zxid;
        }
        Ok(oldest)
    }

    /// The size of a file without its holes. A log is preallocated as one.
    fn used_bytes(&self, file: &NamedFile) -> Result<u64, Error> {
        let (mut offset, mut bytes) = (0, 0);
        while let Some(data) =
            self.disk.next_data(&file.path, offset).map_err(Error::io("read", &file.path))?
        {
            (offset, bytes) = (data.end, bytes + data.end - data.start);
        }
        Ok(bytes)
    }

    /// The oldest of the newest `keep` valid snapshots; `None` if there are fewer.
    fn oldest_kept(&self, keep: usize) -> Result<Option<Zxid>, Error> {
        Ok(self.newest_valid(keep)?.get(keep - 1).copied())
    }
}

/// The files not needed to recover from the snapshot at `oldest_kept` or a later one, oldest first.
fn purgeable_files(snapshots: &[NamedFile], logs: &[NamedFile], oldest_kept: Zxid) -> Vec<PathBuf> {
    let needed = logs_for(logs, oldest_kept).len();
    let old_snapshots = snapshots.iter().filter(|file| file.zxid < oldest_kept);
    let old_logs = &logs[..logs.len() - needed];
    old_snapshots.chain(old_logs).map(|file| file.path.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::sim_disk::SimDisk;
    use crate::{Layout, Options, Store};
    use quorate_base::{Compression, ServerId, StateDecoder, Write, WriteSeq};

    const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];

    fn named(kind: &str, zxids: &[i64]) -> Vec<NamedFile> {
        let file = |zxid: &i64| NamedFile {
            zxid: Zxid(*zxid),
            path: PathBuf::from(format!("{kind}.{zxid:x}")),
            bytes: 0,
            compression: Compression::None,
        };
        zxids.iter().map(file).collect()
    }

    #[test]
    fn log_before_the_oldest_kept_snapshot_stays() {
        let (snapshots, logs) = (named("snapshot", &[0, 4, 8, 12]), named("log", &[1, 3, 6, 9]));
        let gone = |kept| {
            let paths = purgeable_files(&snapshots, &logs, Zxid(kept));
            paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(gone(0), "");
        assert_eq!(gone(4), "snapshot.0 log.1");
        assert_eq!(gone(8), "snapshot.0 snapshot.4 log.1 log.3");
        assert_eq!(gone(12), "snapshot.0 snapshot.4 snapshot.8 log.1 log.3 log.6");
    }

    /// Returns the snapshots that stay of ten. Each has one txn before it, whose time is ten times its zxid.
    fn retained(history: Retention) -> Vec<i64> {
        let (disk, layout) = (SimDisk::new(1), Layout::in_dir(Path::new("/d"), ServerId(1)));
        let options = Options { prealloc_bytes: 1_000, ..Options::default() };
        let (mut store, _) =
            Store::open(Arc::new(disk), layout, options, &StateDecoder::unread(EMPTY)).unwrap();
        for zxid in 1..=10 {
            let mut txn = vec![0; 400];
            txn[12..20].copy_from_slice(&i64::to_be_bytes(zxid));
            txn[20..28].copy_from_slice(&i64::to_be_bytes(zxid * 10));
            let append = Write::Append { zxid: Zxid(zxid), txn: txn.into() };
            store.perform(&[(WriteSeq(zxid as u64), append)]).unwrap();
            store.roll().unwrap();
            store.snapshots().write(Zxid(zxid), 1, |out| out.write_all(EMPTY)).unwrap();
        }

        let snapshots = store.snapshots();
        snapshots.purge_retaining(3, Some(history)).unwrap();
        list_snapshots(&*snapshots.disk, &snapshots.dir).unwrap().iter().map(|file| file.zxid.0).collect()
    }

    #[test]
    fn history_is_retained_for_its_time_within_its_space() {
        assert_eq!(retained(Retention { since_ms: 55, bytes_max: u64::MAX }), [4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(retained(Retention { since_ms: 500, bytes_max: u64::MAX }), [8, 9, 10]);
        assert_eq!(retained(Retention { since_ms: 0, bytes_max: 0 }), [8, 9, 10]);

        let counts: Vec<usize> =
            (8..24).map(|bits| retained(Retention { since_ms: 0, bytes_max: 1 << bits }).len()).collect();
        assert!(counts.is_sorted() && counts.iter().any(|count| (4..11).contains(count)), "{counts:?}");
    }

    #[test]
    fn purge_does_not_count_corrupt_snapshots_as_retained() {
        let disk = SimDisk::new(1);
        let dir = PathBuf::from("/");
        let snapshots = Snapshots::new(Arc::new(disk.clone()), dir.clone(), dir, Compression::Gzip);
        for zxid in 0..6 {
            snapshots.write(Zxid(zxid), 1, |out| out.write_all(EMPTY)).unwrap();
        }
        disk.flip_bit(Path::new("/snapshot.3.gz"), 40, 1);
        let gone = snapshots.purge(1).unwrap();
        assert_eq!(gone, [PathBuf::from("/snapshot.0.gz"), PathBuf::from("/snapshot.1.gz")]);
        snapshots.write(Zxid(6), 1, |out| out.write_all(EMPTY)).unwrap();
        disk.flip_bit(Path::new("/snapshot.6.gz"), 40, 1);
        assert_eq!(snapshots.purge(3).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn snapshot_in_two_formats_counts_once() {
        let disk = SimDisk::new(1);
        for compression in [Compression::None, Compression::Gzip, Compression::Snappy] {
            let snapshots =
                Snapshots::new(Arc::new(disk.clone()), PathBuf::from("/"), PathBuf::from("/"), compression);
            for zxid in 3..5 {
                snapshots.write(Zxid(zxid), 1, |out| out.write_all(EMPTY)).unwrap();
            }
            assert_eq!(snapshots.purge(3).unwrap(), Vec::<PathBuf>::new());
        }
        let snapshots =
            Snapshots::new(Arc::new(disk.clone()), PathBuf::from("/"), PathBuf::from("/"), Compression::None);
        for zxid in 5..7 {
            snapshots.write(Zxid(zxid), 1, |out| out.write_all(EMPTY)).unwrap();
        }
        assert_eq!(snapshots.purge(3).unwrap().len(), 3, "every form of the oldest");
    }
}
