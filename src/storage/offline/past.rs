//! Reads the past of a tree from the snapshots and logs that a server still has.
//!
//! Invariants:
//! * no file is changed or locked, so the server may be running;
//! * txns are read in pieces, so memory does not grow with the logs;
//! * an archived log ends with its last txn that is known to be committed, and no tree is built across the gap after it.
//!
//! See also: decoding the txns, and building the tree (`datadir::past`).

use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;

use crate::archive::{Archive, original_name};
use crate::disk::Disk;
use crate::error::Error;
use crate::layout::{Layout, NamedFile, list_logs, list_snapshots, refuse_missing};
use crate::log::format::{self, HEADER};
use crate::log::reader::read_piece;
use crate::snapshot;
use crate::startup::replay::logs_for;
use quorate_base::{BodyStream, Zxid};

/// Size of one read of a log.
const PIECE_BYTES: usize = 256 << 10;
/// Size of the read that looks for the first txn of a log.
const START_BYTES: usize = 4 << 10;

/// A txn of a log.
#[derive(Clone, Debug)]
pub struct PastTxn {
    pub zxid: Zxid,
    /// The leader's wall clock, in ms since 1970.
    pub time_ms: i64,
    pub bytes: Bytes,
    /// The end of its entry in the file.
    end: u64,
}

/// The snapshots and logs of a server, including the archived ones.
pub struct PastFiles<'a> {
    disk: &'a dyn Disk,
    snapshots: Vec<NamedFile>,
    logs: Vec<NamedFile>,
    archive: Archive,
    /// The oldest snapshot that is not archived.
    oldest_current: Option<Zxid>,
    is_cancelled: Arc<AtomicBool>,
}

impl<'a> PastFiles<'a> {
    pub fn list(disk: &'a dyn Disk, layout: &Layout) -> Result<PastFiles<'a>, Error> {
        refuse_missing(disk, &layout.dirs())?;
        let snapshots = list_snapshots(disk, &layout.snapshots())?;
        let logs = list_logs(disk, &layout.logs())?;
        let archive = Archive::list(disk, &layout.snapshots(), &layout.logs())?;

        // A file that a running server archives meanwhile is listed twice, and then fails to be read.
        let oldest_current = snapshots.first().map(|file| file.zxid);
        let (mut snapshots, mut logs) = (archive.snapshots_and(snapshots), archive.logs_and(logs));
        snapshots.sort();
        logs.sort();
        Ok(PastFiles { disk, snapshots, logs, archive, oldest_current, is_cancelled: Arc::default() })
    }

    /// Makes every scan of a log fail once `is_cancelled` is set.
    pub fn until(self, is_cancelled: Arc<AtomicBool>) -> PastFiles<'a> {
        PastFiles { is_cancelled, ..self }
    }

    /// Returns the snapshot or log that has this name, or had it before it was archived.
    pub fn find(&self, name: &str) -> Option<&Path> {
        let mut paths = self.snapshots.iter().chain(&self.logs).map(|file| file.path.as_path());
        paths.find(|path| original_name(path) == name)
    }

    pub fn oldest_snapshot(&self) -> Option<Zxid> {
        self.snapshots.first().map(|file| file.zxid)
    }

    /// Returns the oldest snapshot that is not archived. Txns up to it may be missing without any damage.
    pub fn oldest_current_snapshot(&self) -> Option<Zxid> {
        self.oldest_current
    }

    pub fn has_snapshot(&self, zxid: Zxid) -> bool {
        self.snapshots.iter().any(|file| file.zxid == zxid)
    }

    /// Returns whether a snapshot shows that there was a txn between these two, or may have been.
    pub fn has_snapshot_between(&self, before: Zxid, after: Zxid) -> bool {
        self.snapshot_after(before, Zxid(after.0 - 1)).is_some()
    }

    /// Returns the newest snapshot up to `end` that has txns after `zxid`, or may have.
    pub fn snapshot_after(&self, zxid: Zxid, end: Zxid) -> Option<Zxid> {
        // The start of an epoch is no txn, but a leader's snapshot of that name may have any number of earlier ones.
        let snapshots = self.snapshots.iter().map(|file| file.zxid).filter(|zxid| zxid.counter() > 0);
        snapshots.chain(self.gap_ends()).filter(|snapshot| zxid < *snapshot && *snapshot <= end).max()
    }

    /// Fails if the newest log is damaged before its end, which would hide its later txns.
    pub fn check_newest_log(&self) -> Result<(), Error> {
        let Some(log) = self.logs.last() else { return Ok(()) };
        format::scan(&log.path, &self.disk.read(&log.path).map_err(Error::io("read", &log.path))?).map(drop)
    }

    /// Returns the first txn that is not older than `zxid`.
    pub fn first_from(&self, zxid: Zxid) -> Result<Option<PastTxn>, Error> {
        let mut first = None;
        self.visit_from(zxid, |txn| {
            first = Some(txn);
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    /// Returns the first txn of the newest log that begins at or before this txn.
    pub fn log_start_before_txn(&self, zxid: Zxid) -> Option<Zxid> {
        self.logs.iter().map(|log| log.zxid).rfind(|start| *start <= zxid)
    }

    /// Returns the zxids of each log that begins at `zxid` or later and has a successor, oldest first.
    pub fn closed_logs_from(&self, zxid: Zxid) -> impl Iterator<Item = Range<Zxid>> {
        let logs = self.logs.array_windows().map(|[log, next]| log.zxid..next.zxid);
        logs.filter(move |log| log.start >= zxid)
    }

    /// Returns the first txn of the newest log that begins at or before this time, as do all older logs. After a clock
    /// was set back, a newer log may begin before that time again.
    pub fn log_start_before(&self, time_ms: i64) -> Result<Option<Zxid>, Error> {
        let mut found = None;
        for log in &self.logs {
            match start_time(self.disk, log) {
                Ok(Some(start)) if start > time_ms => break,
                Ok(Some(_)) => found = Some(log.zxid),
                Err(error) if !error.is_damage() => return Err(error),
                // A damaged old log must not hide the newer ones.
                Ok(None) | Err(_) => {}
            }
        }
        Ok(found)
    }

    /// Passes the txns from `zxid` on to `visit`, until that breaks. Txns that are missing or damaged are left out.
    pub fn visit_from(
        &self,
        zxid: Zxid,
        mut visit: impl FnMut(PastTxn) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut next = zxid;
        for log in logs_for(&self.logs, zxid) {
            let flow = self.visit_log(log, &mut |txn| {
                // Each txn is passed only once, even if a log repeats its zxid.
                if txn.zxid < next {
                    return ControlFlow::Continue(());
                }
                next = txn.zxid.next();
                visit(txn)
            });
            if flow?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the names of the files from which the tree after the txn `zxid` is built, each with the number of bytes that are
    /// needed: a valid snapshot, and then the logs up to the txn `end`. `None` if no snapshot is old enough.
    pub fn files_for(&self, zxid: Zxid, end: Zxid) -> Result<Option<Vec<(String, u64)>>, Error> {
        let Some(base) = self.base_for(zxid)? else { return Ok(None) };
        let mut files = vec![(original_name(&base.path).to_owned(), base.bytes)];

        // A log is needed up to the end of its last txn in the range, and not at all if the snapshot has all of its
        // txns.
        for log in logs_for(&self.logs, base.zxid).iter().filter(|log| log.zxid <= end) {
            let mut needed = None;
            let _: ControlFlow<()> = self.visit_log(log, &mut |txn| {
                if txn.zxid > end {
                    return ControlFlow::Break(());
                }
                needed = (txn.zxid > base.zxid).then_some(txn.end);
                ControlFlow::Continue(())
            })?;
            files.extend(needed.map(|bytes| (original_name(&log.path).to_owned(), bytes)));
        }
        Ok(Some(files))
    }

    /// Passes the zxid and the body of a snapshot to `decode`, in bounded memory. `None` unless the file is valid, and says that
    /// no txn was applied while it was written.
    pub fn stream_exact_snapshot<T>(
        &self,
        name: &str,
        decode: impl FnOnce(Zxid, BodyStream<'_>) -> T,
    ) -> Result<Option<T>, Error> {
        let Some(file) = self.snapshots.iter().find(|file| original_name(&file.path) == name) else {
            return Ok(None);
        };
        let sections = snapshot::check_file(self.disk, file)?.ok();
        let exact = sections.filter(|sections| sections.last_included().unwrap_or(Zxid::ZERO) == file.zxid);
        let stream =
            |sections| snapshot::stream_body(self.disk, file, &sections, |body| decode(file.zxid, body));
        exact.map(stream).transpose()
    }

    fn base_for(&self, zxid: Zxid) -> Result<Option<&NamedFile>, Error> {
        // If the snapshot after a gap is damaged, an older one is no substitute.
        let oldest = self.gap_ends().filter(|end| *end <= zxid).max().unwrap_or(Zxid::NONE);
        for file in self.snapshots.iter().rev().filter(|file| (oldest..=zxid).contains(&file.zxid)) {
            // A snapshot of ZooKeeper may hold effects of txns after the one in its name.
            let sections = snapshot::check_file(self.disk, file)?.ok();
            if sections.is_some_and(|sections| sections.last_included() <= Some(zxid)) {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    /// Returns the snapshots from a leader that the archived logs do not lead up to.
    fn gap_ends(&self) -> impl Iterator<Item = Zxid> {
        let labels = self.archive.files.iter().map(|archived| archived.label);
        labels.filter(|label| label.committed < label.successor).map(|label| label.successor)
    }

    fn visit_log(
        &self,
        log: &NamedFile,
        visit: &mut dyn FnMut(PastTxn) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let archived = self.archive.files.iter().find(|archived| archived.file.path == log.path);
        let mut offset = HEADER.len() as u64;
        while let Some((chunk, entries)) = read_piece(self.disk, log, offset, PIECE_BYTES)? {
            if self.is_cancelled.load(Relaxed) {
                return Err(Error::refused(&log.path, "the scan is cancelled"));
            }
            for entry in entries {
                if archived.is_some_and(|archived| entry.zxid > archived.label.committed) {
                    return Ok(ControlFlow::Continue(()));
                }
                let (end, bytes) = (offset + entry.end() as u64, chunk.slice(entry.payload));
                if visit(PastTxn { zxid: entry.zxid, time_ms: format::time_of(&bytes), bytes, end })
                    .is_break()
                {
                    return Ok(ControlFlow::Break(()));
                }
            }
            offset += chunk.len() as u64;
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Returns the time of the first txn of a log; `None` if it has none.
pub(crate) fn start_time(disk: &dyn Disk, log: &NamedFile) -> Result<Option<i64>, Error> {
    let piece = read_piece(disk, log, HEADER.len() as u64, START_BYTES)?;
    Ok(piece.map(|(chunk, entries)| format::time_of(&chunk[entries[0].payload.clone()])))
}
