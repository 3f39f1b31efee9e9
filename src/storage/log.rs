//! The txn log that is being written: append, sync, roll.
//!
//! Invariants:
//! * a txn that does not follow the last one is refused before anything is written;
//! * appends are only buffered; nothing is durable or may be reported as such before `sync`;
//! * a file is named after its first txn, and never appended to by a later process;
//! * rewriting a block never changes its durable bytes, so they survive even if the disk writes only some of its
//!   sectors.
//!
//! A preallocated file is written in whole blocks with direct I/O: the last, partly filled block is kept in memory and
//! written again with the txns that follow. The first write to a block also changes file system metadata, which about
//! doubles the time of a sync; so a small write into new blocks also writes zeros ahead.
//!
//! See also: the bytes of an entry (`log::format`), reading (`replay`).

pub(crate) mod aligned;
pub(crate) mod format;
pub(crate) mod group_commit;
pub(crate) mod pace;
pub(crate) mod reader;
pub(crate) mod sync;

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BufMut;

use super::disk::{BLOCK_BYTES, Disk, DiskFile, exists};
use super::error::Error;
use super::layout::log_path;
use super::store::Options;
use crate::log::aligned::AlignedBuffer;
use crate::log::format::HEADER;
use crate::log::sync::{mark_unsynced, sync_file};
use crate::state::record::LogLink;
use quorate_base::Zxid;

/// Buffer size from which appended txns are written without waiting for `sync`.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// The file is preallocated further when less padding than this is left, as in Apache ZooKeeper.
const PADDING_LEFT_MIN: u64 = 4096;
const _: () = assert!(BLOCK_BYTES as u64 <= PADDING_LEFT_MIN, "the last block lies within the padding");
/// Smaller writes also write zeros ahead. For a larger write the cost of new blocks matters less, and zeros would
/// double the bytes written.
const SMALL_WRITE_BYTES: u64 = 32 << 10;
/// Zeros are written ahead up to a multiple of this. It doubles with each small write into new blocks, so that a series
/// of them rarely pays for new blocks, and is reset by a large write, since further large ones would overwrite the
/// zeros.
const ZEROS_AHEAD_BYTES: RangeInclusive<u64> = 64 << 10..=1 << 20;
/// Zeros ahead take at most 1/16 of the disk reserve, so that a nearly full disk is detected in time.
const ZEROS_PART_OF_RESERVE: u64 = 16;

/// The txn log as one process writes it.
#[derive(Debug)]
pub(super) struct Log {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    file: Option<LogFile>,
    last: Zxid,
}

/// The log after a sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogProgress {
    pub last: Zxid,
    /// The beginning of the file, if this was its first sync.
    pub begun: Option<LogLink>,
    /// The zxid in the name of the file, unless it has ended.
    pub open: Option<Zxid>,
}

#[derive(Debug)]
struct LogFile {
    link: LogLink,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    /// Alignment of offset and length of every write, in bytes: 1, or the block size for direct I/O.
    unit_bytes: u64,
    /// The file's content from `start` on: the already written part of the last unit, and the txns not yet written.
    buffer: AlignedBuffer,
    /// Offset of the unit in which the content ends.
    start: u64,
    /// End of the content written so far.
    end: u64,
    /// End of the written part, including zeros ahead.
    written: u64,
    /// Length of the file, including its padding.
    padded: u64,
    /// The next zeros ahead end at a multiple of this.
    zeros_ahead_bytes: u64,
    /// Maximum of `zeros_ahead_bytes`.
    zeros_ahead_bytes_max: u64,
    /// Whether the file's name is durable.
    named: bool,
    /// Whether something was written since the last sync.
    dirty: bool,
}

impl Log {
    /// Continues after `last`, in a new file.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, options: Options, last: Zxid) -> Log {
        Log { disk, dir, options, file: None, last }
    }

    /// The last txn of the history: the last one appended, or the end after a truncation or replacement.
    pub(super) fn last(&self) -> Zxid {
        self.last
    }

    /// Buffers a txn for the next sync.
    pub(super) fn append(&mut self, zxid: Zxid, txn: &[u8]) -> Result<(), Error> {
        let contradicts = |history: String| Error::Conflict { write: format!("the txn {zxid}"), history };

        if format::zxid_of(txn) != Some(zxid) {
            return Err(contradicts("needs the same zxid in the txn's header".to_owned()));
        }
        if self.last == Zxid::NONE {
            return Err(contradicts("is empty and untrusted, and must begin with a snapshot".to_owned()));
        }
        if !self.last.may_precede(zxid) {
            return Err(contradicts(format!("ends with {}", self.last)));
        }

        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let link = LogLink { first: zxid, before: self.last };
                self.file.insert(LogFile::create(&*self.disk, &self.dir, &self.options, link)?)
            }
        };

        file.buffer.append_with(format::bytes_of(txn), |out| format::encode(txn, out));
        self.last = zxid;
        if file.buffer.len() >= BUFFER_BYTES_MAX { file.write(self.options.prealloc_bytes) } else { Ok(()) }
    }

    /// Makes everything appended durable. Returns `None` if no file is being written.
    pub(super) fn sync(&mut self) -> Result<Option<LogProgress>, Error> {
        let Some(file) = &mut self.file else { return Ok(None) };
        file.write(self.options.prealloc_bytes)?;
        if self.options.force_sync && file.dirty {
            sync_file(&*self.disk, &file.path, &mut *file.file).map_err(Error::io("sync", &file.path))?;
        }
        file.dirty = false;

        // After a crash a durable file without a durable name is lost with all its txns.
        let begun = (!file.named).then_some(file.link);
        if begun.is_some() {
            let synced = self.disk.sync_dir(&self.dir);
            synced
                .inspect_err(|_| mark_unsynced(&*self.disk, &file.path))
                .map_err(Error::io("sync", &self.dir))?;
            file.named = true;
        }

        // The next append starts a new file. This one is complete and durable.
        if self.options.log_bytes_max.is_some_and(|max| file.end > max) {
            self.file = None;
        }

        Ok(Some(LogProgress { last: self.last, begun, open: self.file.as_ref().map(|file| file.link.first) }))
    }

    /// Syncs and closes the file. The next append begins a new one.
    pub(super) fn roll(&mut self) -> Result<Option<LogProgress>, Error> {
        let progress = self.sync()?;
        self.file = None;
        Ok(progress.map(|progress| LogProgress { open: None, ..progress }))
    }

    pub(super) fn shrink_buffer(&mut self) {
        if let Some(file) = &mut self.file {
            file.buffer.shrink();
        }
    }

    /// Continues after `last`, once the files were truncated or replaced.
    pub(super) fn reset(&mut self, last: Zxid) {
        assert!(self.file.is_none(), "the log is rolled before its files are changed");
        self.last = last;
    }
}

impl LogFile {
    fn create(disk: &dyn Disk, dir: &Path, options: &Options, link: LogLink) -> Result<LogFile, Error> {
        let zxid = link.first;

        // Creating the file would truncate one that has txns of another lineage.
        let path = log_path(dir, zxid);
        if exists(disk, &path)? {
            let history = format!("already has a file {}", path.display());
            return Err(Error::Conflict { write: format!("the txn {zxid}"), history });
        }

        // Without padding the file's length marks the end of the last entry, so it must be exact. Without syncs the
        // page cache is faster.
        let (file, unit_bytes) = if options.prealloc_bytes > 0 && options.force_sync {
            (disk.create_in_blocks(&path), BLOCK_BYTES as u64)
        } else {
            (disk.create(&path), 1)
        };
        let file = file.map_err(Error::io("create", &path))?;

        // The header is only buffered, and is written with the first txns.
        let mut buffer = AlignedBuffer::new();
        buffer.append_with(HEADER.len(), |out| out.put_slice(&HEADER));
        let (start, end, written, padded) = (0, 0, 0, 0);
        let (min, max) = ZEROS_AHEAD_BYTES.into_inner();
        Ok(LogFile {
            link,
            path,
            file,
            unit_bytes,
            buffer,
            start,
            end,
            written,
            padded,
            zeros_ahead_bytes: min,
            zeros_ahead_bytes_max: (options.reserve_bytes / ZEROS_PART_OF_RESERVE).clamp(min, max),
            named: false,
            dirty: false,
        })
    }

    /// Writes the buffered txns, and extends the padding if needed. The write is filled with zeros to whole units. Its
    /// last unit stays in the buffer without the zeros, and is written again with the next txns.
    fn write(&mut self, prealloc_bytes: u64) -> Result<(), Error> {
        let end = self.start + self.buffer.len() as u64;
        if end == self.end {
            return Ok(());
        }

        // The file grows in large steps, so that few syncs have to store a new length.
        if prealloc_bytes > 0 && end + PADDING_LEFT_MIN >= self.padded {
            let header = HEADER.len() as u64;

            // A large batch may need several steps.
            while end + PADDING_LEFT_MIN >= self.padded {
                self.padded = self.padded.max(header) + prealloc_bytes;
            }
            self.file.set_len(self.padded).map_err(Error::io("extend", &self.path))?;
        }

        let write_end = self.write_end(end);
        self.buffer.resize((write_end - self.start) as usize);
        self.file.write_at(self.start, &self.buffer).map_err(Error::io("write to", &self.path))?;
        self.written = self.written.max(write_end);

        // The next write must begin at a unit boundary, so the incomplete last unit stays in the buffer.
        self.buffer.resize((end - self.start) as usize);
        let start = end - end % self.unit_bytes;
        self.buffer.drop_front((start - self.start) as usize);
        (self.start, self.end) = (start, end);
        self.dirty = true;
        Ok(())
    }

    /// The end of a write, including zeros ahead, whose content ends at `end`.
    fn write_end(&mut self, end: u64) -> u64 {
        let unit_end = end.next_multiple_of(self.unit_bytes);
        if end - self.end >= SMALL_WRITE_BYTES {
            self.zeros_ahead_bytes = *ZEROS_AHEAD_BYTES.start();
            return unit_end;
        }
        // Only blocks that were never written cost a change of metadata.
        if self.unit_bytes == 1 || unit_end <= self.written {
            return unit_end;
        }
        let zeros_end = unit_end.next_multiple_of(self.zeros_ahead_bytes);
        self.zeros_ahead_bytes = (2 * self.zeros_ahead_bytes).min(self.zeros_ahead_bytes_max);
        zeros_end.min(self.padded - self.padded % self.unit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::{DiskFaults, SimDisk};
    use quorate_base::Epoch;

    fn txn(zxid: Zxid) -> Vec<u8> {
        let mut txn = vec![0; 32];
        txn[12..20].copy_from_slice(&zxid.0.to_be_bytes());
        txn
    }

    fn log(disk: &SimDisk, options: Options) -> Log {
        Log::new(Arc::new(disk.clone()), PathBuf::from("/"), options, Zxid::ZERO)
    }

    fn sizes(disk: &SimDisk) -> Vec<(String, u64)> {
        disk.list(Path::new("/")).unwrap().into_iter().map(|entry| (entry.name, entry.bytes)).collect()
    }

    #[test]
    fn first_log_file_is_preallocated_as_in_zookeeper() {
        let disk = SimDisk::new(1);
        let mut log = log(&disk, Options { prealloc_bytes: 65_536, ..Options::default() });
        let epoch = |counter| Zxid::new(Epoch(1), counter);
        log.append(epoch(1), &txn(epoch(1))).unwrap();
        assert_eq!(sizes(&disk), [("log.100000001".to_owned(), 0)]);
        log.sync().unwrap();
        assert_eq!(sizes(&disk), [("log.100000001".to_owned(), 16 + 65_536)]);
        for counter in 2..1_400 {
            log.append(epoch(counter), &txn(epoch(counter))).unwrap();
        }
        log.sync().unwrap();
        assert_eq!(sizes(&disk), [("log.100000001".to_owned(), 16 + 2 * 65_536)]);
    }

    /// A txn of `bytes` bytes, including its header.
    fn long(zxid: Zxid, bytes: usize) -> Vec<u8> {
        let mut txn = txn(zxid);
        txn.resize(bytes, zxid.0 as u8 | 1);
        txn
    }

    #[test]
    fn padding_does_not_change_the_log_content() {
        let (padded, exact) = (SimDisk::new(1), SimDisk::new(1));
        let options = |prealloc_bytes| Options { prealloc_bytes, ..Options::default() };
        let mut logs = [log(&padded, options(300_000)), log(&exact, options(0))];
        for zxid in 1..400 {
            let txn = long(Zxid(zxid), 32 + (zxid * zxid * 37 % 9_000) as usize);
            for log in &mut logs {
                log.append(Zxid(zxid), &txn).unwrap();
                if zxid % 9 != 0 {
                    log.sync().unwrap();
                }
            }
        }
        for log in &mut logs {
            log.sync().unwrap();
        }
        let mut expected = exact.read(Path::new("/log.1")).unwrap();
        expected.resize(16 + expected.len().div_ceil(300_000) * 300_000, 0);
        assert!(padded.read(Path::new("/log.1")).unwrap() == expected);
    }

    #[test]
    fn only_small_writes_use_prewritten_blocks() {
        let disk = SimDisk::new(1);
        let total_bytes = 1 << 30;
        disk.set_faults(DiskFaults { capacity_bytes: Some(total_bytes), ..DiskFaults::default() });
        let mut log = log(&disk, Options { prealloc_bytes: 500_000, ..Options::default() });
        let mut written_after = |zxid: i64, bytes: usize| {
            log.append(Zxid(zxid), &long(Zxid(zxid), bytes - 13)).unwrap();
            log.sync().unwrap();
            total_bytes - disk.space(Path::new("/")).unwrap().free_bytes
        };
        assert_eq!(written_after(1, 1_000), 65_536);
        assert_eq!(written_after(2, 31_000), 65_536);
        assert_eq!(written_after(3, 40_000), 73_728, "72,016 bytes in whole blocks, of which a large write");
        assert_eq!(written_after(4, 1_712), 73_728, "up to the end of the block");
        assert_eq!(written_after(5, 100), 131_072);
        assert_eq!(written_after(6, 360_000), 434_176);
        assert_eq!(written_after(7, 20_000), 458_752);
        assert_eq!(written_after(8, 30_000), 499_712, "not beyond the padding");
        assert_eq!(sizes(&disk), [("log.1".to_owned(), 500_016)]);
    }

    #[test]
    fn write_ahead_grows_with_small_writes_and_spares_the_reserve() {
        let ends_with = |reserve_bytes: u64, count: i64| {
            let disk = SimDisk::new(1);
            let total_bytes = 1 << 30;
            disk.set_faults(DiskFaults { capacity_bytes: Some(total_bytes), ..DiskFaults::default() });
            let mut log = log(&disk, Options { reserve_bytes, ..Options::default() });
            let mut ends = Vec::new();
            for zxid in 1..=count {
                log.append(Zxid(zxid), &long(Zxid(zxid), 20_000)).unwrap();
                log.sync().unwrap();
                ends.push((total_bytes - disk.space(Path::new("/")).unwrap().free_bytes) >> 10);
            }
            ends.dedup();
            ends
        };
        assert_eq!(ends_with(64 << 20, 130), [64, 128, 256, 512, 1_024, 2_048, 3_072]);
        assert_eq!(ends_with(2 << 20, 20), [64, 128, 256, 384, 512]);
        assert_eq!(ends_with(0, 12), [64, 128, 192, 256]);
    }

    #[test]
    fn new_file_begins_after_a_roll_or_the_size_limit() {
        let disk = SimDisk::new(1);
        let options = Options { prealloc_bytes: 0, log_bytes_max: Some(100), ..Options::default() };
        let mut log = log(&disk, options);
        for zxid in 1..=4 {
            log.append(Zxid(zxid), &txn(Zxid(zxid))).unwrap();
            log.sync().unwrap();
        }
        log.roll().unwrap();
        log.append(Zxid(5), &txn(Zxid(5))).unwrap();
        log.sync().unwrap();
        let sizes = sizes(&disk);
        let expected = [("log.1", 16 + 90), ("log.3", 16 + 90), ("log.5", 16 + 45)];
        assert_eq!(sizes, expected.map(|(name, bytes)| (name.to_owned(), bytes)));
    }

    #[test]
    fn non_consecutive_zxid_is_rejected() {
        let disk = SimDisk::new(1);
        let mut log = log(&disk, Options::default());
        let refused =
            |log: &mut Log, zxid: i64| log.append(Zxid(zxid), &txn(Zxid(zxid))).unwrap_err().to_string();
        assert!(
            refused(&mut log, 2)
                .ends_with("the txn 0x2 contradicts the history on disk, which ends with 0x0")
        );
        log.append(Zxid(1), &txn(Zxid(1))).unwrap();
        refused(&mut log, 1);
        refused(&mut log, 3);
        refused(&mut log, 0x1_0000_0002);
        assert!(log.append(Zxid(2), &txn(Zxid(3))).is_err());
        log.append(Zxid(0x5_0000_0001), &txn(Zxid(0x5_0000_0001))).unwrap();
    }
}
