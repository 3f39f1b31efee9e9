//! Reads the past of a tree from the snapshots and logs that a server still has.
//!
//! Invariants:
//! * no file is changed or locked, so the server may be running;
//! * txns are read in pieces, so memory does not grow with the logs.
//!
//! See also: decoding the txns, and building the tree (`admin::inspection`).

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::disk::Disk;
use crate::error::Error;
use crate::layout::{Layout, NamedFile, list_logs, list_snapshots, refuse_missing};
use crate::log::format::{self, HEADER};
use crate::log::reader::read_piece;
use crate::snapshot;
use crate::startup::replay::logs_for;
use quorate_base::Zxid;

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

/// The snapshots and logs of a server.
pub struct PastFiles<'a> {
    disk: &'a dyn Disk,
    snapshots: Vec<NamedFile>,
    logs: Vec<NamedFile>,
}

impl<'a> PastFiles<'a> {
    pub fn list(disk: &'a dyn Disk, layout: &Layout) -> Result<PastFiles<'a>, Error> {
        refuse_missing(disk, &layout.dirs())?;
        let snapshots = list_snapshots(disk, &layout.snapshots())?;
        Ok(PastFiles { disk, snapshots, logs: list_logs(disk, &layout.logs())? })
    }

    /// Returns the snapshot or log with this name.
    pub fn find(&self, name: &str) -> Option<&Path> {
        let mut paths = self.snapshots.iter().chain(&self.logs).map(|file| file.path.as_path());
        paths.find(|path| path.file_name().is_some_and(|own| own == name))
    }

    pub fn oldest_snapshot(&self) -> Option<Zxid> {
        self.snapshots.first().map(|file| file.zxid)
    }

    /// Returns whether a snapshot shows that there was a txn between these two.
    pub fn has_snapshot_between(&self, before: Zxid, after: Zxid) -> bool {
        self.snapshots.iter().any(|file| file.zxid.counter() > 0 && before < file.zxid && file.zxid < after)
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

    /// Returns the first txn of the newest log that begins at or before this time.
    pub fn log_start_before(&self, time_ms: i64) -> Result<Option<Zxid>, Error> {
        for log in self.logs.iter().rev() {
            if start_time(self.disk, log)?.is_some_and(|start| start <= time_ms) {
                return Ok(Some(log.zxid));
            }
        }
        Ok(None)
    }

    /// Passes the txns from `zxid` on to `visit`, until that breaks. Txns that are missing or damaged are left out.
    pub fn visit_from(
        &self,
        zxid: Zxid,
        mut visit: impl FnMut(PastTxn) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut next = zxid;
        for log in logs_for(&self.logs, zxid) {
            let flow = visit_log(self.disk, log, &mut |txn| {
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

    /// Returns the files from which the tree after the txn `zxid` is built, each with the number of bytes that are
    /// needed: a valid snapshot, and then the logs up to the txn `end`. `None` if no snapshot is old enough.
    pub fn files_for(&self, zxid: Zxid, end: Zxid) -> Result<Option<Vec<(PathBuf, u64)>>, Error> {
        let Some(base) = self.base_for(zxid)? else { return Ok(None) };
        let mut files = vec![(base.path.clone(), base.bytes)];

        // A log is needed up to the end of its last txn in the range, and not at all if the snapshot has all of its
        // txns.
        for log in logs_for(&self.logs, base.zxid).iter().filter(|log| log.zxid <= end) {
            let mut needed = None;
            let _: ControlFlow<()> = visit_log(self.disk, log, &mut |txn| {
                if txn.zxid > end {
                    return ControlFlow::Break(());
                }
                needed = (txn.zxid > base.zxid).then_some(txn.end);
                ControlFlow::Continue(())
            })?;
            files.extend(needed.map(|bytes| (log.path.clone(), bytes)));
        }
        Ok(Some(files))
    }

    fn base_for(&self, zxid: Zxid) -> Result<Option<&NamedFile>, Error> {
        for file in self.snapshots.iter().rev().filter(|file| file.zxid <= zxid) {
            // A snapshot of ZooKeeper may hold effects of txns after the one in its name.
            let sections = snapshot::check_file(self.disk, file)?.ok();
            if sections.is_some_and(|sections| sections.last_included() <= Some(zxid)) {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }
}

/// Returns the time of the first txn of a log; `None` if it has none.
pub(crate) fn start_time(disk: &dyn Disk, log: &NamedFile) -> Result<Option<i64>, Error> {
    let piece = read_piece(disk, log, HEADER.len() as u64, START_BYTES)?;
    Ok(piece.map(|(chunk, entries)| format::time_of(&chunk[entries[0].payload.clone()])))
}

fn visit_log(
    disk: &dyn Disk,
    log: &NamedFile,
    visit: &mut dyn FnMut(PastTxn) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, Error> {
    let mut offset = HEADER.len() as u64;
    while let Some((chunk, entries)) = read_piece(disk, log, offset, PIECE_BYTES)? {
        for entry in entries {
            let (end, bytes) = (offset + entry.end() as u64, chunk.slice(entry.payload));
            if visit(PastTxn { zxid: entry.zxid, time_ms: format::time_of(&bytes), bytes, end }).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        offset += chunk.len() as u64;
    }
    Ok(ControlFlow::Continue(()))
}
