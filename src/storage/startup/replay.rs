//! Reads the txn log at a start: one history out of many files, and the repairs that they need.
//!
//! Invariants:
//! * the returned history has no gap that its zxids or the recorded links show, and ends at the first damage;
//! * only what an interrupted write can have left is removed, and that is logged.
//!
//! See also: the bytes of a file (`log::format`), the choice of a snapshot (`history`).

use std::io::{self, Read};
use std::path::PathBuf;

use bytes::Bytes;

use crate::disk::{Disk, parent, sync_dir};
use crate::error::Error;
use crate::layout::NamedFile;
use crate::log::format::{self, Entry, HEADER};
use crate::log::reader::read_piece;
use crate::log::sync::sync_file;
use crate::startup::mapped_buffer;
use crate::state::record::LogLink;
use quorate_base::{CheckTxn, Zxid};

/// Size of the pieces in which a file is read. A piece stays in memory only while one of its txns is needed.
const PIECE_BYTES: usize = 1 << 20;

/// Takes the next txns of a log.
type TxnSink<'a> = dyn FnMut(Vec<(Zxid, Bytes)>) + 'a;

/// What a log must satisfy, besides its format.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayRules<'a> {
    /// Validates each txn.
    pub check: CheckTxn,
    pub links: &'a [LogLink],
    /// Whether a hole in the newest file is treated like a torn tail. The caller must know that it was never synced.
    pub allows_hole: bool,
}

/// The log after a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// The txns that are not applied to the snapshot's tree, in order.
    pub txns: Vec<(Zxid, Bytes)>,
    /// Repairs needed before anything is appended, in order.
    pub repairs: Vec<LogRepair>,
    /// Whether the log has no txn at all, not even one that the snapshot includes.
    pub is_log_empty: bool,
    /// The last txn read, whether the snapshot includes it or not.
    pub last_read: Option<Zxid>,
    /// The damage at which the txns end.
    pub damage: Option<Error>,
    /// Whether the log ends with an incomplete write.
    pub is_torn: bool,
    /// The hole at which the txns end, as the damage that it is if txns after it were synced.
    pub hole: Option<Error>,
    /// The beginnings of the files that were replayed.
    pub links: Vec<LogLink>,
}

impl Replay {
    /// The last txn of the history that begins with the snapshot at `base`.
    pub(crate) fn end(&self, base: Zxid) -> Zxid {
        self.txns.last().map_or(base, |(zxid, _)| *zxid)
    }
}

/// A repair of the end of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogRepair {
    /// Truncate the file to this length, after its last valid txn.
    Truncate(PathBuf, u64),
    /// Remove the file, which has no txn.
    Remove(PathBuf),
}

/// The files needed to replay from `base`: the last one that may contain its successor, and all later ones.
pub(crate) fn logs_for(logs: &[NamedFile], base: Zxid) -> &[NamedFile] {
    let next = logs.partition_point(|log| log.zxid <= base);
    &logs[next.saturating_sub(1)..]
}

/// Reads the txns after the snapshot at `base`, or all txns if it is `None`, up to the first damage.
pub(crate) fn replay(
    disk: &dyn Disk,
    logs: &[NamedFile],
    base: Option<Zxid>,
    rules: ReplayRules<'_>,
) -> Result<Replay, Error> {
    let mut txns = Vec::new();
    let replay = replay_in_pieces(disk, logs, base, rules, &mut |piece| txns.extend(piece))?;
    Ok(Replay { txns, ..replay })
}

/// Like [`replay`], but passes the txns to `sink` as they are read, and returns none.
pub(crate) fn replay_in_pieces(
    disk: &dyn Disk,
    logs: &[NamedFile],
    base: Option<Zxid>,
    rules: ReplayRules<'_>,
    sink: &mut TxnSink<'_>,
) -> Result<Replay, Error> {
    let needed = base.map_or(logs, |base| logs_for(logs, base));
    let mut replay = Replay::default();
    let mut walk = Walk { base, rules, last: base.unwrap_or(Zxid::ZERO), seen: None, torn: None };

    // Damage only ends the history: the caller still needs the txns before it.
    match read_files(disk, needed, &mut walk, &mut replay, sink) {
        Err(error) if error.is_damage() => replay.damage = Some(error),
        read => read?,
    }

    // Damage may have ended the log in the middle of a piece.
    sink(std::mem::take(&mut replay.txns));
    replay.last_read = walk.seen;
    replay.is_torn = walk.torn.is_some();

    // Files that were not read have txns, too.
    replay.is_log_empty = walk.seen.is_none() && replay.damage.is_none() && needed.len() == logs.len();
    Ok(replay)
}

/// Returns the last valid txn of a file, even behind damage.
pub(crate) fn last_valid_txn(disk: &dyn Disk, log: &NamedFile) -> Option<Zxid> {
    format::last_valid_zxid(&mapped_buffer::read_padded(disk, &log.path, log.bytes).ok()?)
}

/// Passes the txns of these files to `sink`, and adds the repairs to `replay` if there is no damage.
fn read_files(
    disk: &dyn Disk,
    logs: &[NamedFile],
    walk: &mut Walk<'_>,
    replay: &mut Replay,
    sink: &mut TxnSink<'_>,
) -> Result<(), Error> {
    let mut tail = None;
    let mut empty = Vec::new();

    for log in logs {
        // What follows the valid entries is judged as a whole: padding, a torn tail, or damage.
        let last = read_entries(disk, log, walk, replay, sink)?;
        let rest = last.as_ref().map_or(0, |last| last.end() as u64)..log.bytes;
        let bytes =
            mapped_buffer::read_padded_range(disk, &log.path, rest).map_err(Error::io("read", &log.path))?;
        let (mut scan, mut damage) = format::scan_after(&log.path, &bytes, last.as_ref());
        if !scan.entries.is_empty() {
            return Err(Error::io("read", &log.path)(io::Error::other("the file changed between two reads")));
        }

        // Only the newest file can have a batch that was never synced.
        let allows_hole = walk.rules.allows_hole && Some(log) == logs.last();
        if let Some(hole) = damage.take_if(|damage| damage.is_hole && allows_hole) {
            scan.torn = Some("only later blocks of the last batch were written".to_owned());
            replay.hole = Some(hole.error);
        }

        let torn = scan.torn.clone().map(|what| (log.path.clone(), scan.end, what));

        // A crash may leave a file without any txn. It does not hide the torn tail of the file before it.
        if last.is_none() && damage.is_none() {
            walk.torn = walk.torn.take().or(torn);
            empty.push(log.path.clone());
            continue;
        }

        if let Some(damage) = damage {
            return Err(damage.error);
        }

        // A torn tail is repaired only in the last file with txns. In an earlier one, `Walk::step` judges it by the txn
        // that follows.
        walk.torn.clone_from(&torn);
        tail = torn;

        // Only empty files at the end of the log are removed: every reader skips the others.
        empty.clear();
    }

    if let Some((path, end, what)) = tail {
        tracing::warn!(file = %path.display(), offset = end, %what, last = %walk.last, "incomplete write at the end of the log: ignoring it");
        replay.repairs.push(LogRepair::Truncate(path, end as u64));
    }
    for path in empty.into_iter().rev() {
        replay.repairs.push(LogRepair::Remove(path));
    }
    Ok(())
}

/// Passes the txns of a file to `sink`, up to the first entry that is not valid. Returns the last valid one.
fn read_entries(
    disk: &dyn Disk,
    log: &NamedFile,
    walk: &mut Walk<'_>,
    replay: &mut Replay,
    sink: &mut TxnSink<'_>,
) -> Result<Option<Entry>, Error> {
    // A file without a complete header has no entries. The caller decides whether that is damage.
    let mut header = Vec::new();
    disk.reader(&log.path, 0)
        .and_then(|reader| reader.take(HEADER.len() as u64).read_to_end(&mut header))
        .map_err(Error::io("read", &log.path))?;
    if !format::has_header(&header) {
        return Ok(None);
    }

    // The txns are slices of the pieces, so a piece whose txns the snapshot has is freed at once.
    let (mut start, mut last) = (HEADER.len(), None);
    while let Some((piece, entries)) = read_piece(disk, log, start as u64, PIECE_BYTES)? {
        for found in entries {
            let (entry, before) = (last.insert(found.in_file(start)), walk.last);
            if !walk.step(log, entry)? {
                continue;
            }

            let txn = piece.slice(found.payload);
            (walk.rules.check)(entry.zxid, &txn).map_err(|flaw| {
                let what = format!("the txn {} cannot be applied: {flaw}", entry.zxid);
                Error::damaged(&log.path, entry.offset, what)
            })?;

            replay.txns.push((entry.zxid, txn));

            // The txn before a file's first one is recorded, since zxids alone do not show a gap between epochs.
            if entry.zxid == log.zxid {
                replay.links.push(LogLink { first: entry.zxid, before });
            }
        }
        sink(std::mem::take(&mut replay.txns));
        start += piece.len();
    }
    Ok(last)
}

/// Performs the repairs durably.
pub(crate) fn apply_repairs(disk: &dyn Disk, repairs: &[LogRepair]) -> Result<(), Error> {
    for repair in repairs {
        match repair {
            LogRepair::Truncate(path, len) => truncate_file(disk, path, *len)?,
            LogRepair::Remove(path) => {
                tracing::warn!(file = %path.display(), "log file without txns: removing it");
                disk.remove(path).map_err(Error::io("remove", path))?;
                sync_dir(disk, parent(path))?;
            }
        }
    }
    Ok(())
}

/// Truncates a file durably.
pub(crate) fn truncate_file(disk: &dyn Disk, path: &std::path::Path, len: u64) -> Result<(), Error> {
    let mut file = disk.open(path).map_err(Error::io("open", path))?;
    file.set_len(len).and_then(|()| sync_file(disk, path, &mut *file)).map_err(Error::io("truncate", path))
}

struct Walk<'a> {
    rules: ReplayRules<'a>,
    base: Option<Zxid>,
    /// The last txn of the history.
    last: Zxid,
    /// The last txn read, whether the snapshot includes it or not.
    seen: Option<Zxid>,
    /// The torn tail of the file read last: file, offset, damage.
    torn: Option<(PathBuf, usize, String)>,
}

impl Walk<'_> {
    /// Checks the order of the next entry, and returns whether it is part of the history after the snapshot.
    fn step(&mut self, log: &NamedFile, entry: &Entry) -> Result<bool, Error> {
        let torn = self.torn.take();
        if self.is_repeated_error(entry) {
            // A snapshot may end with a failed write, whose txn repeats nothing.
            if self.base != Some(entry.zxid) || self.seen == self.base {
                tracing::warn!(file = %log.path.display(), zxid = %entry.zxid, "skipping an error txn that repeats the last zxid");
            }
            return Ok(false);
        }

        if let Some(seen) = self.seen.filter(|seen| entry.zxid <= *seen) {
            let what = format!("the zxid {} is not above the one before it, {seen}", entry.zxid);
            return Err(Error::damaged(&log.path, entry.offset, what));
        }

        // The first file usually begins before the snapshot. Those txns are only checked for their order.
        self.seen = Some(entry.zxid);
        if self.base.is_some_and(|base| entry.zxid <= base) {
            return Ok(false);
        }

        if let Some((path, end, what)) = torn {
            // Apache ZooKeeper never removes a torn tail, and continues in a new file. If the next txn follows
            // directly, the lost part was never acknowledged; across epochs this cannot be determined.
            if entry.zxid != self.last.next() {
                return Err(Error::damaged(&path, end, what));
            }
            tracing::warn!(file = %path.display(), offset = end, %what, "incomplete write at the end of an older log file: skipping it, no txn is missing");
        }

        if !self.last.may_precede(entry.zxid) || self.contradicts_link(entry.zxid) {
            let (path, offset) = (log.path.clone(), entry.offset as u64);
            return Err(Error::Gap { path, offset, found: entry.zxid, before: self.last });
        }
        self.last = entry.zxid;
        Ok(true)
    }

    /// Whether another txn than the last one is recorded as that before `next`.
    fn contradicts_link(&self, next: Zxid) -> bool {
        // A snapshot with the counter 0 has every txn of earlier epochs.
        let differs = |before: Zxid| self.last < before || self.last > before && self.last.counter() != 0;
        next.counter() == 1 && self.rules.links.iter().any(|link| link.first == next && differs(link.before))
    }

    /// Whether this is an error txn with the zxid of the txn before it: an Apache ZooKeeper leader logs one for a
    /// request that it cannot decode.
    fn is_repeated_error(&self, entry: &Entry) -> bool {
        let last = self.seen.map_or(self.last, |seen| seen.max(self.last));
        let is_used = entry.zxid == last || (entry.zxid > last && entry.zxid.counter() == 0);
        entry.is_error && is_used
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::layout::list_logs;
    use crate::sim_disk::SimDisk;

    fn txn(zxid: i64, kind: i32) -> Vec<u8> {
        let mut txn = vec![0; 32];
        txn[12..20].copy_from_slice(&zxid.to_be_bytes());
        txn[28..].copy_from_slice(&kind.to_be_bytes());
        txn
    }

    /// A disk with a log file for each element: its txns, and the bytes after them.
    fn disk(files: &[(&[i64], &[u8])]) -> SimDisk {
        let disk = SimDisk::new(1);
        for (zxids, tail) in files {
            let mut bytes = HEADER.to_vec();
            for zxid in *zxids {
                format::encode(&txn(zxid.abs(), if *zxid < 0 { -1 } else { 1 }), &mut bytes);
            }
            bytes.extend_from_slice(tail);
            disk.put(Path::new(&format!("/log.{:x}", zxids.first().unwrap_or(&0xff))), &bytes);
        }
        disk
    }

    fn read(disk: &SimDisk, base: Option<i64>) -> Result<(Vec<i64>, Vec<LogRepair>), String> {
        let check: CheckTxn =
            |_, txn| if txn.ends_with(&[9]) { Err("it ends with 9".to_owned()) } else { Ok(()) };
        let logs = list_logs(disk, Path::new("/")).unwrap();
        let rules = ReplayRules { check, links: &[], allows_hole: false };
        let replay = replay(disk, &logs, base.map(Zxid), rules).unwrap();
        replay.damage.map_or(Ok(()), |damage| Err(damage.to_string()))?;
        Ok((replay.txns.iter().map(|(zxid, _)| zxid.0).collect(), replay.repairs))
    }

    #[test]
    fn log_files_replay_as_one_history() {
        let epoch = 0x1_0000_0000;
        let disk = disk(&[(&[1, 2], b""), (&[3], &[0; 99]), (&[epoch + 1, epoch + 2], b"")]);
        assert_eq!(read(&disk, Some(0)), Ok((vec![1, 2, 3, epoch + 1, epoch + 2], vec![])));
        assert_eq!(read(&disk, None), Ok((vec![1, 2, 3, epoch + 1, epoch + 2], vec![])));
        assert_eq!(read(&disk, Some(2)), Ok((vec![3, epoch + 1, epoch + 2], vec![])));
        assert_eq!(read(&disk, Some(epoch)), Ok((vec![epoch + 1, epoch + 2], vec![])));
        assert_eq!(read(&disk, Some(epoch + 9)), Ok((vec![], vec![])));
    }

    #[test]
    fn long_file_is_read_in_pieces_with_offsets_of_the_file() {
        let mut bytes = HEADER.to_vec();
        for zxid in 1..=9 {
            let mut txn = txn(zxid, 1);
            txn.resize(if zxid == 5 { 3 * PIECE_BYTES } else { PIECE_BYTES / 3 }, 1);
            format::encode(&txn, &mut bytes);
        }
        let (disk, end) = (SimDisk::new(1), bytes.len());
        disk.put(Path::new("/log.1"), &[&bytes[..], b"torn"].concat());
        let cut = vec![LogRepair::Truncate("/log.1".into(), end as u64)];
        assert_eq!(read(&disk, Some(2)), Ok(((3..=9).collect(), cut)));

        // Only the last piece is kept for the last txn.
        let rules = ReplayRules { check: |_, _| Ok(()), links: &[], allows_hole: false };
        let logs = list_logs(&disk, Path::new("/")).unwrap();
        let (_, last) = replay(&disk, &logs, Some(Zxid(8)), rules).unwrap().txns.remove(0);
        assert!(last.try_into_mut().is_ok_and(|piece| piece.capacity() <= PIECE_BYTES));

        format::encode(&txn(11, 1), &mut bytes);
        disk.put(Path::new("/log.1"), &bytes);
        assert!(read(&disk, Some(2)).unwrap_err().contains(&format!("has txn 0xb at offset {end},")));
    }

    #[test]
    fn empty_log_file_does_not_hide_the_previous_one() {
        let disk = disk(&[(&[1, 2, 3, 4], b"")]);
        disk.put(Path::new("/log.3"), &HEADER);
        assert_eq!(read(&disk, Some(2)), Ok((vec![3, 4], vec![LogRepair::Remove("/log.3".into())])));
    }

    #[test]
    fn gaps_are_refused() {
        let inside = disk(&[(&[1, 2, 4], b"")]);
        let error = read(&inside, Some(0)).unwrap_err();
        assert_eq!(error, "/log.1 has txn 0x4 at offset 106, but the previous txn is 0x2: txns are missing");
        assert_eq!(read(&inside, Some(3)).unwrap().0, [4], "a snapshot covers it");
        assert!(read(&disk(&[(&[1, 2], b""), (&[4], b"")]), Some(0)).is_err());
        assert!(read(&disk(&[(&[0x1_0000_0002], b"")]), Some(1)).is_err());
        assert!(read(&disk(&[(&[5], b"")]), None).is_err());
        let overlapping = disk(&[(&[1, 2], b""), (&[2, 3], b"")]);
        for base in [0, 1] {
            assert!(
                read(&overlapping, Some(base)).unwrap_err().contains("is not above the one before it"),
                "{base}"
            );
        }
    }

    #[test]
    fn inapplicable_txn_is_reported_unless_a_snapshot_covers_it() {
        let disk = disk(&[(&[1, 2], b"")]);
        let mut bytes = disk.read(Path::new("/log.1")).unwrap();
        format::encode(&txn(3, 9), &mut bytes);
        disk.put(Path::new("/log.1"), &bytes);
        let error = read(&disk, Some(2)).unwrap_err();
        assert_eq!(error, "/log.1 is damaged at offset 106: the txn 0x3 cannot be applied: it ends with 9");
        assert_eq!(read(&disk, Some(3)), Ok((vec![], vec![])));
    }

    #[test]
    fn duplicate_error_txn_is_skipped() {
        assert_eq!(read(&disk(&[(&[1, 2, -2, 3], b"")]), Some(0)).unwrap().0, [1, 2, 3]);
        assert_eq!(read(&disk(&[(&[1, 2, -2, 3], b"")]), Some(2)).unwrap().0, [3]);
        assert!(read(&disk(&[(&[1, 2, 2, 3], b"")]), Some(0)).is_err());
        let epoch = 0x1_0000_0000;
        assert_eq!(read(&disk(&[(&[1, -epoch, epoch + 1], b"")]), Some(0)).unwrap().0, [1, epoch + 1]);
    }

    #[test]
    fn torn_tail_is_truncated_only_in_the_last_file() {
        let last = disk(&[(&[1, 2], b""), (&[3], b"torn")]);
        let cut = vec![LogRepair::Truncate("/log.3".into(), 16 + 45)];
        assert_eq!(read(&last, Some(0)), Ok((vec![1, 2, 3], cut.clone())));

        let followed = disk(&[(&[1, 2], b"torn"), (&[3], b"")]);
        assert_eq!(read(&followed, Some(0)), Ok((vec![1, 2, 3], vec![])), "nothing is missing");
        let missing = disk(&[(&[1, 2], b"torn"), (&[4], b"")]);
        let error = read(&missing, Some(0)).unwrap_err();
        assert_eq!(error, "/log.1 is damaged at offset 106: the file ends inside an entry");
        assert!(read(&disk(&[(&[1, 2], b"torn"), (&[0x1_0000_0001], b"")]), Some(0)).is_err());
        assert_eq!(read(&missing, Some(3)), Ok((vec![4], vec![])), "a snapshot covers it");

        let empty_after = disk(&[(&[1, 2], b""), (&[3], b"torn"), (&[], b"torn")]);
        let both = vec![cut[0].clone(), LogRepair::Remove("/log.ff".into())];
        assert_eq!(read(&empty_after, Some(0)), Ok((vec![1, 2, 3], both.clone())));
        apply_repairs(&empty_after, &both).unwrap();
        assert_eq!(read(&empty_after, Some(0)), Ok((vec![1, 2, 3], vec![])));
    }
}
