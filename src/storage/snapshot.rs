//! The format of snapshot files around their body: header, checksums, digest and last zxid.
//!
//! Invariants:
//! * a snapshot gets its name only once its content is durable, and is reported only once the name is, too;
//! * the sections of a file are detected from its end, never derived from settings;
//! * a snapshot is discarded if its history was truncated or replaced while it was written.
//!
//! See also: sessions, ACL table and nodes (`tree`), which snapshot a start uses (`recover`).

pub(crate) mod compress;
pub mod copy;
mod read;
pub(crate) mod snappy;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use simd_adler32::Adler32;

pub(super) use self::read::{check, check_file, read_file, stream_body};
use super::disk::{Disk, DiskFile, sync_dir};
use super::error::Error;
use super::layout::snapshot_path;
use crate::snapshot::compress::Encoder;
use crate::space::executor::SpaceState;
use crate::space::read_back::ReadBacks;
use crate::space::room::{Body, Purpose};
use quorate_base::{Compression, Zxid};

/// "ZKSN", version 2, database -1.
const HEADER: [u8; 16] = [0x5a, 0x4b, 0x53, 0x4e, 0, 0, 0, 2, 255, 255, 255, 255, 255, 255, 255, 255];
/// The end marker: the string "/", which ends the nodes and every seal.
const END_MARK: [u8; 5] = [0, 0, 0, 1, b'/'];
/// Length of a seal: a checksum and the end marker.
const SEAL_BYTES: usize = 13;
/// The digest version of Apache ZooKeeper 3.8 and 3.9.
const DIGEST_VERSION: i32 = 2;
/// Length of the digest section: zxid, digest version, digest, seal.
const DIGEST_BYTES: usize = 20 + SEAL_BYTES;
/// Length of the lastProcessedZxid section: zxid, seal.
const LAST_BYTES: usize = 8 + SEAL_BYTES;
/// Size of one read or write.
const PIECE_BYTES: usize = 256 * 1024;
/// A snapshot is synced each time this many bytes were written, to keep syncs of the txn log short: a journaling file
/// system may have to write other files' new blocks before it can complete the log's sync.
const SYNC_EVERY_BYTES: u64 = 1 << 20;
/// Prefix of the temporary file name used by `Snapshots::write`.
pub(super) const TMP_PREFIX: &str = "quorate-snapshot.";

/// Writes and purges snapshots in parallel to the log. Clones may be used in any thread.
#[derive(Clone, Debug)]
pub struct Snapshots {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) log_dir: PathBuf,
    /// Compression of new snapshots; every kind is readable.
    pub(super) compression: Compression,
    /// Free disk space, in bytes, that writing a snapshot must not use.
    pub(super) reserve_bytes: u64,
    /// The zxid for `committed_mark`.
    pub(super) last_applied: Arc<AtomicI64>,
    pub(super) shared: Arc<Shared>,
}

/// State shared by the clones.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Counts truncations and replacements of the history. Locked while snapshots are renamed.
    history: Mutex<u64>,
    pub replacement_bytes: Arc<AtomicU64>,
    pub space: Mutex<SpaceState>,
    pub read_backs: Mutex<ReadBacks>,
    /// See [`Snapshots::lend_reserve`].
    pub is_reserve_lent: AtomicBool,
    /// See [`Snapshots::slow_log`].
    pub slowdown: AtomicU32,
    /// See [`Snapshots::take_log_pause`].
    pub paused_micros: AtomicU64,
}

/// The sections of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sections {
    /// End of the body (sessions to end marker), which begins after the header.
    pub body_end: u64,
    /// Zxid and digest of the tree after the nodes were written; `None` if missing or of an old version.
    pub digest: Option<(Zxid, u64)>,
    /// The last txn of which the nodes may hold effects; `None` if the file does not say.
    pub last_processed: Option<Zxid>,
}

impl Sections {
    /// The last txn of which the nodes may hold effects; `None` if the file does not say.
    pub(super) fn last_included(&self) -> Option<Zxid> {
        self.last_processed.max(self.digest.map(|(zxid, _)| zxid))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotMeta {
    /// The last txn included in it.
    pub zxid: Zxid,
    /// Digest of the tree at that txn; 0 at zxid 0, where it means "unknown".
    pub digest: u64,
    /// Compression of the file, which must match its name.
    pub compression: Compression,
}

/// Why a file is not a valid snapshot, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at offset {offset}")]
pub(super) struct SnapshotDamage {
    /// Offset in the file, or in its uncompressed content if `what` says so.
    pub offset: u64,
    pub what: String,
}

impl Snapshots {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        log_dir: PathBuf,
        compression: Compression,
    ) -> Snapshots {
        Snapshots {
            disk,
            dir,
            log_dir,
            compression,
            reserve_bytes: 0,
            last_applied: Arc::default(),
            shared: Arc::default(),
        }
    }

    /// Sets the free disk space that writing a snapshot must leave for the log, in bytes.
    pub(super) fn with_reserve(self, reserve_bytes: u64) -> Snapshots {
        Snapshots { reserve_bytes, ..self }
    }

    /// Writes the snapshot at `zxid` with the tree's digest at that txn. `body` writes sessions, ACL table, nodes and
    /// end marker, and may be called again. The log must be durable up to `zxid`, and the body must not contain effects of
    /// later txns.
    pub fn write(
        &self,
        zxid: Zxid,
        digest: u64,
        body: impl Fn(&mut dyn io::Write) -> io::Result<()>,
    ) -> Result<(), Error> {
        self.write_through(&format!("{:x}", zxid.0), Purpose::Periodic, (zxid, digest, &body))
    }

    /// Like [`Snapshots::write`], for a server that stops. This snapshot may use the reserve, and need not wait for
    /// another one, even of the same zxid.
    pub fn write_final(
        &self,
        zxid: Zxid,
        digest: u64,
        body: impl Fn(&mut dyn io::Write) -> io::Result<()>,
    ) -> Result<(), Error> {
        self.write_through("final", Purpose::Final, (zxid, digest, &body))
    }

    /// Writes a snapshot through the temporary file with this name.
    fn write_through(
        &self,
        tmp_name: &str,
        purpose: Purpose,
        (zxid, digest, body): (Zxid, u64, Body<'_>),
    ) -> Result<(), Error> {
        // The content goes to a temporary name, so that a start never finds a partial snapshot under a real one.
        let generation = *self.lock_generation();
        let tmp = self.dir.join(format!("{TMP_PREFIX}{tmp_name}.tmp"));
        let meta = SnapshotMeta { zxid, digest, compression: self.compression };
        self.write_with_room(&tmp, (meta, body), purpose, None)?;

        // A leftover only takes space; the next start removes it too.
        self.publish(&tmp, zxid, generation).inspect_err(|_| drop(self.disk.remove(&tmp)))
    }

    /// Gives a snapshot its name, unless the history was truncated or replaced while it was written.
    fn publish(&self, tmp: &Path, zxid: Zxid, generation: u64) -> Result<(), Error> {
        let guard = self.lock_generation();
        if *guard != generation {
            return Err(Error::HistoryReplaced { zxid });
        }
        let path = self.path(zxid);
        self.disk.rename(tmp, &path).map_err(Error::io("create", &path))?;
        self.forget_read_back(zxid);
        sync_dir(&*self.disk, &self.dir)
    }

    /// Path of the snapshot at `zxid`, as written with this compression.
    pub fn path(&self, zxid: Zxid) -> PathBuf {
        snapshot_path(&self.dir, zxid, self.compression)
    }

    /// Prevents renames of snapshots while the guard lives. Its value identifies the current history.
    pub(super) fn lock_generation(&self) -> MutexGuard<'_, u64> {
        self.shared.history.lock().expect("no thread panics while it holds the names of snapshots")
    }
}

/// Writes a complete snapshot file. Its content is durable, its name is not.
pub(super) fn write_file(
    disk: &dyn Disk,
    path: &Path,
    head: SnapshotMeta,
    body: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> Result<(), Error> {
    let file = SyncedWriter::create(disk, path).map_err(Error::io("create", path))?;
    write_sections(file, path, head, body)
}

pub(super) fn write_sections(
    file: SyncedWriter,
    path: &Path,
    head: SnapshotMeta,
    body: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> Result<(), Error> {
    encode(file, head, body).and_then(SyncedWriter::finish).map_err(Error::io("write", path))
}

/// Writes the content of an uncompressed snapshot file to `out`, and returns `out`.
pub fn encode_snapshot<W: io::Write>(
    out: W,
    zxid: Zxid,
    digest: u64,
    body: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> io::Result<W> {
    encode(out, SnapshotMeta { zxid, digest, compression: Compression::None }, body)
}

pub(super) fn encode<W: io::Write>(
    out: W,
    head: SnapshotMeta,
    body: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> io::Result<W> {
    let mut out = Sealer { out: Encoder::new(head.compression, out), adler: Adler32::new() };
    out.write_all(&HEADER)?;
    body(&mut out)?;

    // Both sections after the nodes, as Apache ZooKeeper writes them by default.
    out.seal()?;
    out.write_all(&head.zxid.0.to_be_bytes())?;
    out.write_all(&DIGEST_VERSION.to_be_bytes())?;
    out.write_all(&head.digest.to_be_bytes())?;
    out.seal()?;
    out.write_all(&head.zxid.0.to_be_bytes())?;
    out.seal()?;
    out.out.finish()
}

/// A writer that compresses and computes the checksum of the uncompressed content.
struct Sealer<W: io::Write> {
    out: Encoder<W>,
    adler: Adler32,
}

impl<W: io::Write> Sealer<W> {
    fn seal(&mut self) -> io::Result<()> {
        let checksum = u64::from(self.adler.finish());
        self.write_all(&checksum.to_be_bytes())?;
        self.write_all(&END_MARK)
    }
}

impl<W: io::Write> io::Write for Sealer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = self.out.write(bytes)?;
        self.adler.write(&bytes[..size]);
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A buffered file writer that syncs regularly.
#[derive(Debug)]
pub(super) struct SyncedWriter {
    file: Box<dyn DiskFile>,
    offset: u64,
    /// Number of durable bytes.
    synced: u64,
    pub sync_every_bytes: u64,
    /// Shows the progress to other threads.
    pub written_bytes: Arc<AtomicU64>,
    buffer: Vec<u8>,
}

impl SyncedWriter {
    /// Creates a file, or truncates an existing one.
    pub(super) fn create(disk: &dyn Disk, path: &Path) -> io::Result<SyncedWriter> {
        Ok(SyncedWriter {
            file: disk.create(path)?,
            offset: 0,
            synced: 0,
            sync_every_bytes: SYNC_EVERY_BYTES,
            written_bytes: Arc::default(),
            buffer: Vec::new(),
        })
    }

    /// Makes the content durable, not the name.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync()
    }
}

impl io::Write for SyncedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(self.offset, &self.buffer)?;
        self.offset += self.buffer.len() as u64;
        self.written_bytes.fetch_add(self.buffer.len() as u64, Ordering::Relaxed);
        self.buffer.clear();
        if self.offset - self.synced >= self.sync_every_bytes {
            self.file.sync()?;
            self.synced = self.offset;
        }
        Ok(())
    }
}

/// Offset of the body in a snapshot file.
pub(super) const BODY_START: usize = HEADER.len();

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::layout::list_snapshots;
    use crate::sim_disk::{CrashLoss, DiskFaults, SimDisk};
    use quorate_base::ByteChunks;

    const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];

    fn check_bytes(bytes: &[u8]) -> Result<Sections, SnapshotDamage> {
        check(&mut &bytes[..]).unwrap()
    }

    fn file(body: &[u8], zxid: i64, digest: u64) -> Vec<u8> {
        let disk = SimDisk::new(1);
        let head = SnapshotMeta { zxid: Zxid(zxid), digest, compression: Compression::None };
        write_file(&disk, Path::new("/s"), head, |out| out.write_all(body)).unwrap();
        disk.read(Path::new("/s")).unwrap()
    }

    fn snapshots(disk: &SimDisk, compression: Compression) -> Snapshots {
        Snapshots::new(Arc::new(disk.clone()), PathBuf::from("/"), PathBuf::from("/"), compression)
    }

    fn seal(bytes: &mut Vec<u8>) {
        let mut adler = Adler32::new();
        adler.write(bytes);
        bytes.extend(u64::from(adler.finish()).to_be_bytes());
        bytes.extend(END_MARK);
    }

    #[test]
    fn snapshot_file_round_trips() {
        let bytes = file(EMPTY, 9, 77);
        let sections = check_bytes(&bytes).unwrap();
        let digest = Some((Zxid(9), 77));
        assert_eq!(sections, Sections { body_end: 29, digest, last_processed: Some(Zxid(9)) });
        assert_eq!(bytes.len(), 29 + SEAL_BYTES + DIGEST_BYTES + LAST_BYTES);
    }

    #[test]
    fn zxid_resembling_the_end_marker_is_not_mistaken_for_it() {
        let zxid = Zxid(0x12f);
        assert_eq!(zxid.0.to_be_bytes()[3..], END_MARK);
        let sections = check_bytes(&file(EMPTY, zxid.0, 77)).unwrap();
        let digest = Some((zxid, 77));
        assert_eq!(sections, Sections { body_end: 29, digest, last_processed: Some(zxid) });
    }

    #[test]
    fn sections_are_identified_by_length() {
        let mut bytes = HEADER.to_vec();
        bytes.extend(EMPTY);
        let with = |body_end, digest, last_processed| Sections { body_end, digest, last_processed };
        seal(&mut bytes);
        assert_eq!(check_bytes(&bytes), Ok(with(29, None, None)), "3.5");

        let mut only_last = bytes.clone();
        only_last.extend(5i64.to_be_bytes());
        seal(&mut only_last);
        assert_eq!(check_bytes(&only_last), Ok(with(29, None, Some(Zxid(5)))), "digests off");

        let mut text = bytes.clone();
        text.extend(5i64.to_be_bytes());
        text.extend([0, 0, 0, 1, 0, 0, 0, 3]);
        text.extend(b"abc");
        seal(&mut text);
        assert_eq!(check_bytes(&text), Ok(with(29, None, None)), "an old digest");

        bytes.extend(5i64.to_be_bytes());
        bytes.extend([0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 8]);
        seal(&mut bytes);
        assert_eq!(check_bytes(&bytes), Ok(with(29, Some((Zxid(5), 8)), None)), "3.8");
    }

    #[test]
    fn any_bit_flip_or_truncation_is_detected() {
        let whole = file(&[&[0; 300], EMPTY].concat(), 9, 77);
        for at in (0..whole.len()).filter(|at| !(8..16).contains(at)) {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            assert!(check_bytes(&bytes).is_err(), "{at}");
        }
        for len in 0..whole.len() {
            // A file truncated after a seal is a valid file of an older version.
            let is_older = [LAST_BYTES, LAST_BYTES + DIGEST_BYTES].contains(&(whole.len() - len));
            assert_eq!(check_bytes(&whole[..len]).is_ok(), is_older, "{len}");
        }
    }

    #[test]
    fn failed_body_write_leaves_no_file() {
        let disk = SimDisk::new(1);
        let snapshots = snapshots(&disk, Compression::None);
        let error = snapshots.write(Zxid(1), 0, |_| Err(io::Error::other("no body"))).unwrap_err();
        assert_eq!(error.to_string(), "cannot write /quorate-snapshot.1.tmp: no body");
        assert_eq!(disk.files(), []);
        snapshots.write(Zxid(1), 0, |out| out.write_all(EMPTY)).unwrap();
        disk.crash();
        assert_eq!(disk.files().len(), 1);
    }

    #[test]
    fn snapshot_is_synced_incrementally() {
        let disk = SimDisk::new(1);
        let left = std::cell::RefCell::new(Vec::new());
        let body = |out: &mut dyn io::Write| {
            disk.sync_dir(Path::new("/"))?;
            for _ in 0..40 {
                out.write_all(&[1; 256 * 1024])?;
                let copy = disk.copy(1);
                copy.crash_with(CrashLoss::All);
                left.borrow_mut().push(copy.files()[0].1);
            }
            out.write_all(EMPTY)
        };
        snapshots(&disk, Compression::None).write(Zxid(1), 0, body).unwrap();
        for (at, left) in (1..).zip(left.into_inner()) {
            let written = at * 256 * 1024;
            assert!(written <= left + SYNC_EVERY_BYTES, "{left} bytes are durable of {written}");
        }
    }

    #[test]
    fn snapshot_does_not_use_the_disk_reserve() {
        let disk = SimDisk::new(1);
        let snapshots = snapshots(&disk, Compression::None).with_reserve(1 << 20);
        let capacity_bytes = Some(12 << 20);
        disk.set_faults(DiskFaults { capacity_bytes, ..DiskFaults::default() });
        let fill = |out: &mut dyn io::Write, pieces: usize| {
            (0..pieces).try_for_each(|_| out.write_all(&[1; 256 * 1024]))
        };
        let full = snapshots.write(Zxid(1), 0, |out| fill(out, 64)).unwrap_err();
        assert!(full.is_full() && full.to_string().contains("it needs 6 MiB more"), "{full}");
        let into_reserve = snapshots.write(Zxid(1), 0, |out| fill(out, 47)).unwrap_err();
        assert!(into_reserve.is_full(), "it ends before the disk is full: {into_reserve}");
        assert_eq!(disk.files(), [], "and leaves nothing");
        snapshots.write(Zxid(1), 0, |out| fill(out, 36).and_then(|()| out.write_all(EMPTY))).unwrap();
    }

    #[test]
    fn snapshot_of_a_replaced_history_is_dropped() {
        let disk = SimDisk::new(1);
        let snapshots = snapshots(&disk, Compression::None);
        let late = snapshots.write(Zxid(1), 0, |out| {
            *snapshots.lock_generation() += 1;
            out.write_all(EMPTY)
        });
        assert!(matches!(late, Err(Error::HistoryReplaced { zxid: Zxid(1) })));
        assert_eq!(disk.files(), []);
    }

    #[test]
    fn compressed_snapshots_round_trip_and_detect_corruption() {
        let body = [&[5; 90_000], EMPTY].concat();
        for compression in [Compression::None, Compression::Gzip, Compression::Snappy] {
            let disk = SimDisk::new(1);
            snapshots(&disk, compression).write(Zxid(9), 77, |out| out.write_all(&body)).unwrap();
            let files = list_snapshots(&disk, Path::new("/")).unwrap();
            let [file] = &files[..] else { panic!("{files:?}") };
            assert_eq!((file.zxid, file.compression), (Zxid(9), compression));
            let (content, sections) = read_file(&disk, file).unwrap().unwrap();
            assert_eq!(check_file(&disk, file).unwrap().unwrap(), sections);
            assert!(content == ByteChunks::from(Bytes::from(body.clone())));

            let whole = disk.read(&file.path).unwrap();
            for at in (0..whole.len()).step_by(whole.len() / 300 + 1) {
                let mut bytes = whole.clone();
                bytes[at] ^= 0x10;
                disk.put(&file.path, &bytes);
                // Some bits have no meaning: times and padding of gzip, and the database id of an uncompressed file.
                let is_plain_id = compression == Compression::None && (8..16).contains(&at);
                let is_harmless =
                    |read: &(ByteChunks, Sections)| *read == (content.clone(), sections.clone());
                let read = read_file(&disk, file).unwrap();
                let is_detected_or_harmless = read.as_ref().map_or(true, is_harmless) || is_plain_id;
                assert!(is_detected_or_harmless, "{compression:?} {at}");
                assert_eq!(check_file(&disk, file).unwrap().is_ok(), read.is_ok(), "{compression:?} {at}");
                disk.put(&file.path, &whole[..at]);
                let fault = check_file(&disk, file).unwrap().unwrap_err();
                assert!(fault.offset <= body.len() as u64 + 200, "{compression:?} {at} {fault}");
            }
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..300), (header, marks) in any::<(bool, bool)>(),
        ) {
            let mut file = if header { HEADER.to_vec() } else { Vec::new() };
            file.extend(bytes);
            if marks {
                file.extend(END_MARK);
                file.extend(EMPTY);
            }
            let _ = check_bytes(&file);
        }

        #[test]
        fn bodies_round_trip(body in proptest::collection::vec(any::<u8>(), 0..600), zxid: i64, digest in 1u64..) {
            let body = [&body[..], EMPTY].concat();
            let bytes = file(&body, zxid, digest);
            let sections = check_bytes(&bytes).unwrap();
            prop_assert_eq!(&bytes[BODY_START..sections.body_end as usize], &body[..]);
            prop_assert_eq!(sections.digest, Some((Zxid(zxid), digest)));
        }
    }
}
