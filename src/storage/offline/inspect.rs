//! Inspects data files for the administrator: the content of a log or a snapshot, and what a server would recover from
//! a directory.
//!
//! Invariants:
//! * nothing is changed on disk;
//! * files are validated by the code that a start uses, so the findings agree.
//!
//! See also: decoding txns and nodes (`tree`), changing files (`offline`).

use std::path::{Path, PathBuf};
use std::slice;

use bytes::Bytes;

use crate::disk::{Disk, parent};
use crate::error::Error;
use crate::layout::{Layout, NamedFile, refuse_missing, zxid_in_name};
use crate::log::{format, sync};
use crate::rewrite;
use crate::snapshot::compress::split_suffix;
use crate::snapshot::{self, BODY_START, Sections};
use crate::startup::recover::prepare_dirs;
use crate::startup::replay::{LogRepair, ReplayRules, replay};
use crate::startup::verdict::Verdict;
use crate::state::dynamic_config::StoredMembership;
use crate::store::{OnDamage, Options, lock_used_dirs};
use quorate_base::{
    ByteChunks, CheckTxn, Compression, DiskState, Epochs, RecoveredSnapshot, SourceRecord, StateDecoder, Zxid,
};

/// One txn of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedTxn {
    /// The zxid in its header.
    pub zxid: Zxid,
    /// Offset of its entry in the file.
    pub offset: u64,
    /// Header, body and digest.
    pub txn: Bytes,
    /// The checksum error; `None` if the checksum is right.
    pub mismatch: Option<String>,
}

/// The content of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogContent {
    /// The format version in the header; `None` if the file has no log header.
    pub version: Option<u32>,
    /// Every txn, in the file's order, also those whose checksum is wrong.
    pub txns: Vec<LoggedTxn>,
    /// End of the last of them; 0 if the header is incomplete.
    pub end: u64,
    /// Length of the file, padding included.
    pub file_bytes: u64,
    /// The damage at `end`; `None` if only padding follows.
    pub broken: Option<String>,
}

/// Summary of a log file that a start would accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    pub txn_count: usize,
    /// The first txn; `None` if there is none.
    pub first: Option<Zxid>,
    /// The last txn; `None` if there is none.
    pub last: Option<Zxid>,
    /// End of the last txn's entry.
    pub end: u64,
    /// Length of the file, padding included.
    pub file_bytes: u64,
    /// The torn tail that a start would remove at `end`; `None` if only padding follows.
    pub torn: Option<String>,
}

/// Summary of a valid snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// The zxid in its name; `None` if the name has another form.
    pub zxid: Option<Zxid>,
    pub compression: Compression,
    pub file_bytes: u64,
    /// Size of sessions, ACL table and nodes, uncompressed.
    pub body_bytes: u64,
    /// Zxid and digest of the tree after the nodes were written; `None` if the file has no digest.
    pub digest: Option<(Zxid, u64)>,
    /// The last txn of which the nodes may hold effects; `None` if the file does not say.
    pub last_processed: Option<Zxid>,
}

/// The state that a start would recover from a server's directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPreview<T> {
    /// The snapshot that it would load; `None` if there is none.
    pub snapshot: Option<RecoveredSnapshot<T>>,
    /// Snapshots that it would skip, newest first, with the reason.
    pub skipped_snapshots: Vec<(PathBuf, String)>,
    /// The number of txns after the snapshot that are applied to its tree already.
    pub applied_count: usize,
    /// The later txns.
    pub txns: Vec<(Zxid, Bytes)>,
    /// Repairs that it would make, in words.
    pub repairs: Vec<String>,
    /// The epochs that it would have.
    pub epochs: Epochs,
    /// The stored state, or the damage that it would find.
    pub state: DiskState,
    /// On a damaged disk, the last txn that it is known to have had; otherwise 0.
    pub reached: Zxid,
    pub membership: StoredMembership,
    pub source: Option<SourceRecord>,
}

/// Reads all entries of a log file, also damaged ones.
pub fn read_log(disk: &dyn Disk, path: &Path) -> Result<LogContent, Error> {
    let bytes = Bytes::from(disk.read(path).map_err(Error::io("read", path))?);
    let scan = format::scan_lenient(&bytes);
    let txns = scan.entries.into_iter().map(|(entry, mismatch)| LoggedTxn {
        zxid: entry.zxid,
        offset: entry.offset as u64,
        txn: bytes.slice(entry.payload),
        mismatch,
    });

    let version = bytes.get(4..8).filter(|_| scan.end > 0);
    Ok(LogContent {
        version: version.map(|version| u32::from_be_bytes(version.try_into().expect("four bytes"))),
        txns: txns.collect(),
        end: scan.end as u64,
        file_bytes: bytes.len() as u64,
        broken: scan.broken,
    })
}

/// Validates a single log file as a start would: damage before its end, gaps and txns that `check` refuses are errors,
/// a torn tail is not.
pub fn check_log(disk: &dyn Disk, path: &Path, check: CheckTxn) -> Result<LogSummary, Error> {
    // A file that cannot be read may just be named wrongly.
    check_one_log(disk, path, check).map_err(|error| match error {
        Error::Damaged { .. } | Error::Gap { .. } => error.with_both_remedies(),
        other => other,
    })
}

fn check_one_log(disk: &dyn Disk, path: &Path, check: CheckTxn) -> Result<LogSummary, Error> {
    sync::refuse_interrupted(disk, path)?;
    let bytes = disk.read(path).map_err(Error::io("read", path))?;
    let scan = format::scan(path, &bytes)?;

    // The format is valid. A replay from just before the first txn also finds gaps, and txns that cannot be applied.
    let first = scan.entries.first().map(|entry| entry.zxid);
    if let Some(first) = first {
        let file_bytes = bytes.len() as u64;
        let (path, compression) = (path.to_owned(), Compression::None);
        let file = NamedFile { zxid: first, path, bytes: file_bytes, compression };
        let rules = ReplayRules { check, links: &[], allows_hole: false };
        let replay = replay(disk, slice::from_ref(&file), Some(Zxid(first.0.saturating_sub(1))), rules)?;
        replay.damage.map_or(Ok(()), Err)?;
    }

    Ok(LogSummary {
        txn_count: scan.entries.len(),
        first,
        last: scan.entries.last().map(|entry| entry.zxid),
        end: scan.end as u64,
        file_bytes: bytes.len() as u64,
        torn: scan.torn,
    })
}

/// Validates a snapshot file as a start would, in bounded memory.
pub fn check_snapshot(disk: &dyn Disk, path: &Path) -> Result<SnapshotSummary, Error> {
    let file = snapshot_file(disk, path)?;
    let sections = snapshot::check_file(disk, &file)?.map_err(|fault| damaged(path, fault))?;
    Ok(summary(&file, &sections))
}

/// Reads a snapshot: its summary, and its body (sessions, ACL table and nodes, including the end marker).
pub fn read_snapshot(disk: &dyn Disk, path: &Path) -> Result<(SnapshotSummary, ByteChunks), Error> {
    let file = snapshot_file(disk, path)?;
    let (body, sections) = snapshot::read_file(disk, &file)?.map_err(|fault| damaged(path, fault))?;
    Ok((summary(&file, &sections), body))
}

/// Returns the last txn of which an uncompressed snapshot in memory may hold effects, if it says so, and its body. The
/// error names the damage and its offset.
pub fn read_snapshot_bytes(content: &Bytes) -> Result<(Option<Zxid>, Bytes), String> {
    let checked = snapshot::check(&mut &content[..]).map_err(|error| error.to_string())?;
    let sections = checked.map_err(|fault| fault.to_string())?;
    let body_end = usize::try_from(sections.body_end).expect("the body is in memory");
    Ok((sections.last_included(), content.slice(BODY_START..body_end)))
}

/// Refuses directories that a start refuses before it reads any file: a missing one that may not be created, or one
/// with misplaced files.
pub fn check_dirs(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<(), Error> {
    let are_there = layout.dirs().iter().all(|dir| disk.dir_exists(dir));
    if options.dir_autocreate && !are_there {
        return Ok(());
    }
    prepare_dirs(disk, layout, &Options { dir_autocreate: false, ..options.clone() })
}

/// Fails if one directory has data and the other one none, as with a wrong `dataDir` or `dataLogDir`. A server may be running.
pub fn check_both_dirs(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<(), Error> {
    let evidence = crate::state::proof::Evidence::read(disk, layout)?;
    match (evidence.snapshots.is_empty(), evidence.logs.is_empty()) {
        (false, true) => evidence.check_log_dir(disk, layout).and_then(|()| evidence.check_open_log(layout)),
        (true, false) if !options.trust_empty => {
            Err(Error::LogWithoutSnapshot { data: layout.snapshots(), log: layout.logs() })
        }
        (false, false) | (true, _) => Ok(()),
    }
}

/// Reads the directories of a stopped server as a start would, without changing anything. Damage is an error.
pub fn preview_recovery<T>(
    disk: &dyn Disk,
    layout: &Layout,
    options: &Options,
    contents: &StateDecoder<T>,
) -> Result<RecoveryPreview<T>, Error> {
    refuse_missing(disk, &layout.dirs())?;
    match (read_remains(disk, layout, options, contents)?, options.damage) {
        ((found, None), _) => Ok(found),
        ((_, Some(damage)), OnDamage::Report) => Err(damage.with_member_remedy()),
        // The options of a directory without its configuration do not say whether the server has peers.
        ((_, Some(damage)), OnDamage::Refuse) => Err(damage.with_both_remedies()),
    }
}

/// Like [`preview_recovery`], but returns the usable part of a damaged history, and the damage. Without a usable
/// snapshot, the txns are those from the beginning of the log.
pub fn read_remains<T>(
    disk: &dyn Disk,
    layout: &Layout,
    options: &Options,
    contents: &StateDecoder<T>,
) -> Result<(RecoveryPreview<T>, Option<Error>), Error> {
    refuse_missing(disk, slice::from_ref(&layout.data_dir))?;
    check_dirs(disk, layout, options)?;

    let _locks = lock_used_dirs(disk, layout)?;

    // Until the marker's operation is complete, the files belong to two lineages, and completing it would change the
    // disk.
    let pending = rewrite::is_pending(disk, layout);
    if matches!(pending, Ok(true)) {
        let reason = "an interrupted truncation or replacement of the history is pending; start the server to complete it";
        return Err(Error::refused(&layout.marker(), reason));
    }

    let replacements = sync::unneeded_replacements(disk, &layout.logs())?;
    let Verdict { evidence, history, state, damage, reached, epochs, membership, source } =
        Verdict::reach(disk, layout, options, contents, pending.err())?;
    let invalid_epoch = evidence.epoch_files.damage;
    let invalid_epoch =
        invalid_epoch.map(|error| format!("the invalid epoch file will be rewritten: {error}"));

    // The repairs that a start would make are only described.
    let describe = |repair: &LogRepair| match repair {
        LogRepair::Truncate(path, end) => {
            format!("{} will be truncated after its last valid txn, at offset {end}", path.display())
        }
        LogRepair::Remove(path) => format!("{} will be removed: it has no txns", path.display()),
    };
    let unneeded = |path: &PathBuf| {
        format!("{} will be removed: the log file that it would replace exists", path.display())
    };
    let repairs = history.replay.repairs.iter().map(describe).chain(replacements.iter().map(unneeded));
    let skipped = history.skipped.into_iter().map(|snapshot| (snapshot.path, snapshot.reason));

    let found = RecoveryPreview {
        snapshot: history.snapshot,
        skipped_snapshots: skipped.collect(),
        repairs: repairs.chain(invalid_epoch).collect(),
        applied_count: history.applied.count,
        txns: history.replay.txns,
        epochs,
        state,
        reached,
        membership,
        source,
    };
    Ok((found, damage))
}

/// The file at a path, with the zxid and compression from its name.
fn snapshot_file(disk: &dyn Disk, path: &Path) -> Result<NamedFile, Error> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let (stem, compression) = split_suffix(crate::archive::original_name(path));
    let dir = parent(path);
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    let bytes = entries.iter().find(|entry| entry.name == name).map(|entry| entry.bytes);
    let Some(bytes) = bytes else { return Err(Error::refused(path, "no such file")) };
    let zxid = zxid_in_name(stem, "snapshot.").unwrap_or(Zxid::NONE);
    Ok(NamedFile { zxid, path: path.to_owned(), bytes, compression })
}

fn summary(file: &NamedFile, sections: &Sections) -> SnapshotSummary {
    SnapshotSummary {
        zxid: Some(file.zxid).filter(|zxid| *zxid != Zxid::NONE),
        compression: file.compression,
        file_bytes: file.bytes,
        body_bytes: sections.body_end - BODY_START as u64,
        digest: sections.digest,
        last_processed: sections.last_processed,
    }
}

fn damaged(path: &Path, fault: snapshot::SnapshotDamage) -> Error {
    Error::Damaged { path: path.to_owned(), offset: fault.offset, what: fault.what }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::sim_disk::SimDisk;
    use crate::store::Store;
    use quorate_base::{ServerId, Write, WriteSeq};

    const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];

    fn layout() -> Layout {
        Layout::in_dir(Path::new("/d"), ServerId(1))
    }

    fn contents() -> StateDecoder<ByteChunks> {
        StateDecoder::unread(EMPTY)
    }

    /// A server that wrote txns 1 to 6 into two files, and a snapshot at 3.
    fn disk() -> SimDisk {
        let disk = SimDisk::new(1);
        let options = Options { prealloc_bytes: 512, compression: Compression::Gzip, ..Options::default() };
        let (mut store, _) = Store::open(Arc::new(disk.clone()), layout(), options, &contents()).unwrap();
        for zxid in 1..=6 {
            let mut txn = vec![0; 40];
            txn[12..20].copy_from_slice(&i64::to_be_bytes(zxid));
            let append = Write::Append { zxid: Zxid(zxid), txn: txn.into() };
            store.perform(&[(WriteSeq(zxid as u64), append)]).unwrap();
            if zxid == 3 {
                store.roll().unwrap();
                store.snapshots().write(Zxid(3), 7, |out| out.write_all(EMPTY)).unwrap();
            }
        }
        disk
    }

    fn path(name: &str) -> PathBuf {
        Path::new("/d/version-2").join(name)
    }

    #[test]
    fn inspection_matches_a_start_and_changes_nothing() {
        let disk = disk();
        let files = disk.files();
        let found = preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap();
        let none = (Vec::new(), Vec::<String>::new());
        assert_eq!(found.snapshot.map(|snapshot| snapshot.zxid), Some(Zxid(3)));
        assert_eq!(found.txns.iter().map(|(zxid, _)| zxid.0).collect::<Vec<_>>(), [4, 5, 6]);
        assert_eq!((found.skipped_snapshots, found.repairs), none);

        disk.flip_bit(&path("snapshot.3.gz"), 20, 1);
        disk.put(&path("log.9"), b"ZKLG");
        let found = preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap();
        let snapshot = found.snapshot.map(|snapshot| snapshot.zxid);
        assert_eq!((snapshot, found.txns.len()), (Some(Zxid::ZERO), 6));
        assert_eq!(found.skipped_snapshots[0].0, path("snapshot.3.gz"));
        assert_eq!(found.repairs, ["/d/version-2/log.9 will be removed: it has no txns"]);
        disk.remove(&path("log.9")).unwrap();
        assert_eq!(disk.files(), files);

        disk.put(&path("currentEpoch"), b"one");
        let repairs = preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap().repairs;
        assert!(
            repairs[0].starts_with(
                "the invalid epoch file will be rewritten: /d/version-2/currentEpoch holds \"one\", expected "
            ),
            "{repairs:?}"
        );
        disk.put(&path("currentEpoch"), b"0");

        disk.remove(&path("log.1")).unwrap();
        let error =
            preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap_err().to_string();
        let cause =
            "/d/version-2/log.4 has txn 0x4 at offset 16, but the previous txn is 0x0: txns are missing; ";
        assert!(
            error.starts_with(cause) && error.contains("on a member of an ensemble, just start"),
            "{error}"
        );
        let member = Options { damage: OnDamage::Report, ..Options::default() };
        let of_member = preview_recovery(&disk, &layout(), &member, &contents()).unwrap_err().to_string();
        assert!(
            of_member.starts_with(&format!("{cause}just start")) && !of_member.contains("quorate"),
            "{of_member}"
        );

        let refused =
            Store::open(Arc::new(disk), layout(), Options::default(), &contents()).unwrap_err().to_string();
        assert!(error.ends_with(refused.strip_prefix(cause).unwrap()), "a start says the same: {refused}");
    }

    #[test]
    fn interrupted_log_file_replacement_is_reported() {
        let (disk, log, replacement) = (disk(), path("log.4"), path("quorate-log.4"));
        let preview = || preview_recovery(&disk, &layout(), &Options::default(), &contents());
        disk.put(&replacement, b"a part");
        let repairs = preview().unwrap().repairs;
        assert_eq!(
            repairs,
            ["/d/version-2/quorate-log.4 will be removed: the log file that it would replace exists"]
        );

        disk.rename(&log, &replacement).unwrap();
        let expected = "/d/version-2/quorate-log.4: a crash interrupted the replacement of log.4 by this file; the next \
                        start of the server completes it";
        assert_eq!(preview().unwrap_err().to_string(), expected);
        assert_eq!(check_log(&disk, &log, contents().check).unwrap_err().to_string(), expected);
        let (_, found) =
            Store::open(Arc::new(disk.clone()), layout(), Options::default(), &contents()).unwrap();
        assert_eq!(found.last_zxid(), Zxid(6));
        assert_eq!(check_log(&disk, &log, contents().check).unwrap().last, Some(Zxid(6)));
    }

    #[test]
    fn file_in_the_wrong_directory_is_rejected_as_at_startup() {
        let disk = disk();
        let layout = Layout { log_dir: "/logs".into(), ..layout() };
        disk.put(Path::new("/logs/version-2/log.7"), b"");
        let error =
            preview_recovery(&disk, &layout, &Options::default(), &contents()).unwrap_err().to_string();
        assert!(error.starts_with("/d/version-2/log.1 belongs in /logs/version-2"), "{error}");
        let refused = Store::open(Arc::new(disk), layout, Options::default(), &contents()).unwrap_err();
        assert_eq!(refused.to_string(), error);
    }

    #[test]
    fn running_servers_directory_is_refused() {
        let disk = disk();
        let running = Store::open(Arc::new(disk.clone()), layout(), Options::default(), &contents()).unwrap();
        let error = preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap_err();
        assert!(matches!(error, Error::Locked { .. }), "{error}");
        drop(running);
        preview_recovery(&disk, &layout(), &Options::default(), &contents()).unwrap();
    }

    #[test]
    fn log_files_are_checked_individually() {
        let disk = disk();
        let log = path("log.4");
        let whole = check_log(&disk, &log, contents().check).unwrap();
        assert_eq!((whole.txn_count, whole.first, whole.last), (3, Some(Zxid(4)), Some(Zxid(6))));
        assert_eq!((whole.end, whole.torn), (16 + 3 * 53, None));
        let content = read_log(&disk, &log).unwrap();
        assert_eq!(content.txns.iter().map(|txn| txn.offset).collect::<Vec<_>>(), [16, 69, 122]);

        disk.flip_bit(&log, 69 + 12 + 38, 0);
        let error = check_log(&disk, &log, contents().check).unwrap_err().to_string();
        assert!(error.starts_with("/d/version-2/log.4 is damaged at offset 69: an entry has the"), "{error}");
        assert!(error.contains("`quorate log cut --at-damage --in-place /d/version-2/log.4`"), "{error}");
        let content = read_log(&disk, &log).unwrap();
        let flawed: Vec<_> = content.txns.iter().map(|txn| txn.mismatch.is_some()).collect();
        assert_eq!((flawed, content.broken), (vec![false, true, false], None));

        let (mut lowest, mut txn) = (format::HEADER.to_vec(), [0; 32]);
        txn[12..20].copy_from_slice(&i64::MIN.to_be_bytes());
        format::encode(&txn, &mut lowest);
        disk.put(&log, &lowest);
        assert_eq!(check_log(&disk, &log, contents().check).unwrap().txn_count, 1, "nothing comes before it");

        disk.put(&log, b"");
        let empty = check_log(&disk, &log, contents().check).unwrap();
        assert_eq!((empty.txn_count, empty.torn.as_deref()), (0, Some("the header is incomplete")));
        assert!(check_log(&disk, &path("log.7"), contents().check).is_err());
    }

    #[test]
    fn snapshots_are_decoded_by_suffix_under_any_name() {
        let disk = disk();
        let summary = check_snapshot(&disk, &path("snapshot.3.gz")).unwrap();
        assert_eq!((summary.zxid, summary.compression), (Some(Zxid(3)), Compression::Gzip));
        assert_eq!((summary.digest, summary.last_processed), (Some((Zxid(3), 7)), Some(Zxid(3))));
        let (same, body) = read_snapshot(&disk, &path("snapshot.3.gz")).unwrap();
        assert_eq!((same, body), (summary.clone(), ByteChunks::from(Bytes::from_static(EMPTY))));

        let bytes = disk.read(&path("snapshot.3.gz")).unwrap();
        disk.put(Path::new("/copies/kept.gz"), &bytes);
        let copy = check_snapshot(&disk, Path::new("/copies/kept.gz")).unwrap();
        assert_eq!(copy, SnapshotSummary { zxid: None, ..summary });
        disk.put(Path::new("/copies/snapshot.3.snappy"), &bytes);
        let error = check_snapshot(&disk, Path::new("/copies/snapshot.3.snappy")).unwrap_err().to_string();
        let expected = "/copies/snapshot.3.snappy is damaged at offset 16: the compressed stream cannot be read \
                        (invalid snappy header: expected version 1)";
        assert_eq!(error, expected);
        assert!(
            check_snapshot(&disk, Path::new("/copies/x")).unwrap_err().to_string().contains("no such file")
        );
    }
}
