//! Reads txns back from the log while it is being written, to send them to learners.
//!
//! Invariants:
//! * the returned txns follow the position without a gap, and every one is complete;
//! * memory use is bounded by the size of one part, however long the log is.
//!
//! See also: reading the log at a start (`replay`), whether a txn is committed (`zab`).

use std::io::{self, Read};
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::disk::Disk;
use crate::error::Error;
use crate::layout::{NamedFile, list_logs, log_path};
use crate::log::format::{self, Entry, HEADER};
use crate::snapshot::Snapshots;
use quorate_base::{LogPosition, TxnBatch};

/// Minimum size of one read, in bytes.
const PIECE_BYTES_MIN: usize = 64 << 10;

impl Snapshots {
    /// Reads txns after a position, until they have at least `bytes_enough` bytes. The part is empty at the end of the
    /// log.
    pub fn read_log(&self, position: LogPosition, bytes_enough: usize) -> Result<TxnBatch, Error> {
        let logs = list_logs(&*self.disk, &self.log_dir)?;

        // A position from an earlier read names its file and offset. Otherwise the search begins in the last file whose
        // name is not above it.
        let mut offset = position.at.map_or(HEADER.len() as u64, |(_, offset)| offset);
        let first = match position.at {
            None => logs.partition_point(|log| log.zxid <= position.after).saturating_sub(1),
            Some((name, _)) => logs.binary_search_by_key(&name, |log| log.zxid).map_err(|_| {
                Error::io("read", &log_path(&self.log_dir, name))(io::ErrorKind::NotFound.into())
            })?,
        };

        let mut part = TxnBatch { txns: Vec::new(), next: position };
        let mut remaining = bytes_enough;
        for log in &logs[first..] {
            if read_file(&*self.disk, log, offset, &mut part, &mut remaining)?.is_break() {
                break;
            }

            // Only the first file is read from the middle.
            offset = HEADER.len() as u64;
        }
        Ok(part)
    }
}

/// Appends the txns of one file from an offset on, until the part has the requested size.
fn read_file(
    disk: &dyn Disk,
    log: &NamedFile,
    mut offset: u64,
    part: &mut TxnBatch,
    remaining: &mut usize,
) -> Result<ControlFlow<()>, Error> {
    let piece_bytes = PIECE_BYTES_MIN.max(*remaining);
    while let Some((chunk, entries)) = read_piece(disk, log, offset, piece_bytes)? {
        for entry in entries {
            let previous = part.next.after;
            if entry.zxid <= previous {
                continue; // still before the requested position
            }

            // A file may be missing, for example after a purge. A learner must not get txns with a gap.
            if !previous.may_precede(entry.zxid) {
                let (path, offset) = (log.path.clone(), offset + entry.offset as u64);
                return Err(Error::Gap { path, offset, found: entry.zxid, before: previous });
            }

            *remaining = remaining.saturating_sub(entry.payload.len());
            let next_offset = offset + entry.payload.end as u64 + 1;
            part.next = LogPosition { after: entry.zxid, at: Some((log.zxid, next_offset)) };
            part.txns.push((entry.zxid, chunk.slice(entry.payload)));
            if *remaining == 0 {
                return Ok(ControlFlow::Break(()));
            }
        }

        offset += chunk.len() as u64;
    }
    Ok(ControlFlow::Continue(()))
}

/// Reads consecutive valid entries from an offset on, with about `piece_bytes` bytes. Their offsets are those in the
/// returned bytes, which end with the last of them. `None` if no valid entry begins at the offset.
pub(crate) fn read_piece(
    disk: &dyn Disk,
    log: &NamedFile,
    offset: u64,
    mut piece_bytes: usize,
) -> Result<Option<(Bytes, Vec<Entry>)>, Error> {
    loop {
        // The file's size only limits the allocation: the file may have grown since it was listed.
        let listed_bytes = usize::try_from(log.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = Vec::with_capacity(piece_bytes.min(listed_bytes));
        disk.reader(&log.path, offset)
            .and_then(|reader| reader.take(piece_bytes as u64).read_to_end(&mut chunk))
            .map_err(Error::io("read", &log.path))?;

        let entries = format::complete_entries(&chunk);
        if let Some(last) = entries.last() {
            // The txns keep the whole piece in memory, most of which may be padding.
            chunk.truncate(last.end());
            chunk.shrink_to_fit();
            return Ok(Some((Bytes::from(chunk), entries)));
        }

        // Either the next entry is longer than the piece, or the valid entries end here.
        if chunk.len() < piece_bytes || !format::is_cut_off(&chunk) {
            return Ok(None);
        }
        piece_bytes *= 2;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::{Layout, Options, SimDisk, Store};
    use quorate_base::{ServerId, StateDecoder, Write, WriteSeq, Zxid};

    fn txn(zxid: i64, bytes: usize) -> Bytes {
        let mut txn = vec![0; 32.max(bytes)];
        txn[12..20].copy_from_slice(&zxid.to_be_bytes());
        txn.into()
    }

    /// A log in several files, the last of which is still being written.
    fn store(prealloc_bytes: u64) -> Store {
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let options = Options { prealloc_bytes, ..Options::default() };
        let contents = StateDecoder::unread(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/']);
        let mut store = Store::open(Arc::new(SimDisk::new(1)), layout, options, &contents).unwrap().0;
        for zxid in 1..=900 {
            // One of them is longer than a piece.
            let bytes = if zxid == 500 { 3 * PIECE_BYTES_MIN } else { 100 + zxid as usize % 50 };
            let write = Write::Append { zxid: Zxid(zxid), txn: txn(zxid, bytes) };
            store.perform(&[(WriteSeq(zxid as u64), write)]).unwrap();
            if zxid % 400 == 0 {
                store.roll().unwrap();
            }
        }
        store
    }

    #[test]
    fn every_txn_is_read_once_for_any_chunk_size() {
        for prealloc_bytes in [0, 300_000] {
            let snapshots = store(prealloc_bytes).snapshots();
            for (after, bytes_enough) in [(0, 1), (0, 1_000), (399, 5_000), (400, 5_000), (0, usize::MAX)] {
                let mut place = LogPosition { after: Zxid(after), at: None };
                let mut zxids = Vec::new();
                loop {
                    let part = snapshots.read_log(place, bytes_enough).unwrap();
                    if part.txns.is_empty() {
                        break;
                    }
                    let bytes: usize = part.txns.iter().map(|(_, txn)| txn.len()).sum();
                    assert!(bytes < bytes_enough.saturating_add(3 * PIECE_BYTES_MIN + 1));
                    assert!(part.txns.iter().all(|(zxid, txn)| format::zxid_of(txn) == Some(*zxid)));
                    zxids.extend(part.txns.iter().map(|(zxid, _)| zxid.0));
                    place = part.next;
                }
                assert_eq!(zxids, (after + 1..=900).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn reader_follows_a_growing_log() {
        let mut store = store(300_000);
        let snapshots = store.snapshots();
        let end = snapshots.read_log(LogPosition { after: Zxid(899), at: None }, 1).unwrap().next;
        assert_eq!(snapshots.read_log(end, 1).unwrap(), TxnBatch { txns: vec![], next: end });
        for (seq, zxid) in [(901, 901), (902, 902)] {
            let write = Write::Append { zxid: Zxid(zxid), txn: txn(zxid, 50) };
            store.perform(&[(WriteSeq(seq), write)]).unwrap();
            store.roll().unwrap();
        }
        let part = snapshots.read_log(end, usize::MAX).unwrap();
        assert_eq!(part.txns, [901, 902].map(|zxid| (Zxid(zxid), txn(zxid, 50))));
    }

    #[test]
    fn purged_txns_are_an_error_not_a_gap() {
        let snapshots = store(0).snapshots();
        let place = snapshots.read_log(LogPosition { after: Zxid(0), at: None }, 1).unwrap().next;
        snapshots.disk.remove(&log_path(&snapshots.log_dir, Zxid(1))).unwrap();
        let error = |place| snapshots.read_log(place, 1).unwrap_err().to_string();
        assert!(error(place).starts_with("cannot read /d/version-2/log.1: "), "{}", error(place));
        let gap = "has txn 0x191 at offset 16, but the previous txn is 0x1: txns are missing";
        assert!(error(LogPosition { after: Zxid(1), at: None }).ends_with(gap));
    }
}
