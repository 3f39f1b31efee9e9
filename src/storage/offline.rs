//! Administrator's commands on the files of a stopped server: truncating or repairing a log, purging, initializing a
//! directory.
//!
//! Invariants:
//! * a directory is locked while it is changed, so the files of a running server are never touched;
//! * a copy never overwrites an existing file.
//!
//! See also: purges and truncations by a running server (`space`, `rewrite`).

pub mod inspect;
pub mod past;
pub mod restore;
pub mod stopped;
pub mod undo_restore;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Disk, exists, parent, remove_file, replace_file, sync_dir};
use super::error::Error;
use super::layout::{
    CUT_MARKER, FIX_MARKER, Layout, NamedFile, VERSION_DIR, create_dirs, list_logs, list_snapshots,
    refuse_missing,
};
use super::snapshot::Snapshots;
use super::store::{lock_dirs, lock_used_dirs};
use crate::log::format::{self, Entry, HEADER};
use crate::space::{Housekeeping, Retention};
use crate::startup::replay::truncate_file;
use crate::state::epochs;
use crate::state::record::{load_refusal, store_refusal};
use quorate_base::{CheckTxn, Compression, DiskCondition, LogState, PurgeScope, ServerId, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncateAt {
    /// After this txn, which must exist.
    After(Zxid),
    /// Before the first damaged entry.
    Damage,
}

/// Whether a command may remove existing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingData {
    /// Keep it, and refuse the command.
    Keep,
    Remove,
}

/// A planned truncation of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    pub path: PathBuf,
    /// Its length after the truncation.
    pub end: u64,
    /// The last txn that remains; `None` if none does.
    pub last: Option<Zxid>,
    /// Number of removed txns, as far as they are readable.
    pub removed_txns: usize,
}

/// A txn whose checksum was corrected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedTxn {
    pub zxid: Zxid,
    /// Offset of its entry in the file.
    pub offset: u64,
    /// The original checksum error.
    pub flaw: String,
}

/// The result of copying a log file with corrected checksums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedLog {
    /// The txns whose checksum was corrected.
    pub txns: Vec<RepairedTxn>,
    pub txn_count: usize,
    /// Offset and description of a torn tail, which a start would remove; `None` if there is none.
    pub torn: Option<(u64, String)>,
}

/// Plans a truncation. Damage before the chosen end is an error.
pub fn plan_truncation(disk: &dyn Disk, path: &Path, at: TruncateAt) -> Result<Truncation, Error> {
    let bytes = disk.read(path).map_err(Error::io("read", path))?;
    let scan = format::scan_lenient(&bytes);

    // A file without a valid header has no point at which it could be cut.
    if let (0, Some(broken)) = (scan.end, &scan.broken) {
        return Err(Error::damaged(path, 0, broken.clone()));
    }

    let is_kept = |zxid: Zxid, is_valid: bool| match at {
        TruncateAt::After(last) => zxid <= last,
        TruncateAt::Damage => is_valid,
    };
    let kept = scan.entries.iter().take_while(|(entry, flaw)| is_kept(entry.zxid, flaw.is_none()));
    let kept: Vec<_> = kept.collect();

    // What is kept must be intact. And if the scan ends at damage, it cannot tell whether the requested txn follows.
    if let Some((entry, Some(flaw))) = kept.iter().find(|(_, flaw)| flaw.is_some()) {
        return Err(Error::damaged(path, entry.offset, flaw.clone()));
    }
    if let (TruncateAt::After(_), Some(broken), true) = (at, &scan.broken, kept.len() == scan.entries.len()) {
        return Err(Error::damaged(path, scan.end, broken.clone()));
    }

    let last = kept.last().map(|(entry, _)| entry);
    if let TruncateAt::After(requested) = at
        && last.is_none_or(|entry| entry.zxid != requested)
    {
        let zxids: Vec<Zxid> = scan.entries.iter().map(|(entry, _)| entry.zxid).collect();
        return Err(Error::refused(path, not_in(&zxids, requested)));
    }

    Ok(Truncation {
        path: path.to_owned(),
        end: last.map_or(HEADER.len(), |entry| entry.payload.end + 1) as u64,
        last: last.map(|entry| entry.zxid),
        removed_txns: scan.entries.len() - kept.len(),
    })
}

/// The message that a file lacks the requested txn. Suggests the hexadecimal reading of the number, since file names
/// have zxids in hex without `0x`.
fn not_in(zxids: &[Zxid], requested: Zxid) -> String {
    let (Some(first), Some(last)) = (zxids.first(), zxids.last()) else {
        return format!("cannot find {requested}: the file has no txns");
    };
    let in_hex = i64::from_str_radix(&requested.0.to_string(), 16).map(Zxid).ok();
    let hint = in_hex.filter(|in_hex| zxids.contains(in_hex)).map(|in_hex| format!("; was {in_hex} meant?"));
    format!(
        "the file holds {first} to {last}, but not {requested} ({}){}",
        requested.0,
        hint.unwrap_or_default()
    )
}

/// Writes the truncated log to another file, which must not exist yet.
pub fn copy_truncated(disk: &dyn Disk, truncation: &Truncation, target: &Path) -> Result<(), Error> {
    refuse_existing(disk, target)?;
    let mut bytes = disk.read(&truncation.path).map_err(Error::io("read", &truncation.path))?;
    bytes.truncate(usize::try_from(truncation.end).expect("the new end lies within the file"));
    replace_file(disk, target, &bytes).map_err(Error::io("write", target))
}

/// Refuses the target of a copy if it exists.
pub fn refuse_existing(disk: &dyn Disk, target: &Path) -> Result<(), Error> {
    if exists(disk, target)? { Err(Error::refused(target, "it already exists")) } else { Ok(()) }
}

/// Copies a log file with corrected checksums to another file, which must not exist yet. The next start on the
/// log's directory then accepts no digest mismatch.
pub fn copy_repaired(
    disk: &dyn Disk,
    path: &Path,
    target: &Path,
    check: CheckTxn,
) -> Result<RepairedLog, Error> {
    refuse_existing(disk, target)?;
    let (repaired, bytes) = repair(disk, path, check)?;
    replace_file(disk, target, &bytes).map_err(Error::io("write", target))?;

    // The marker stays with the log, which the copy is to replace. That directory may be a read-only original.
    let marker = path.with_file_name(FIX_MARKER);
    if !repaired.txns.is_empty()
        && std::path::absolute(path).is_ok_and(|path| parent(&path).ends_with(VERSION_DIR))
        && let Err(error) = replace_file(disk, &marker, b"")
    {
        tracing::warn!(file = %marker.display(), %error, "cannot mark the log as repaired");
    }
    Ok(repaired)
}

/// Returns the content of a log file with corrected checksums. A txn that is incomplete, that `check` refuses, or whose
/// zxid is out of order is an error.
pub fn repair(disk: &dyn Disk, path: &Path, check: CheckTxn) -> Result<(RepairedLog, Vec<u8>), Error> {
    let mut bytes = disk.read(path).map_err(Error::io("read", path))?;
    let walked = format::scan_lenient(&bytes);
    if let (0, Some(broken)) = (walked.end, &walked.broken) {
        return Err(Error::damaged(path, 0, broken.clone()));
    }

    let mut txns = Vec::new();
    for (at, (entry, flaw)) in walked.entries.iter().enumerate() {
        let Some(flaw) = flaw.clone() else { continue };
        let txn = Bytes::copy_from_slice(&bytes[entry.payload.clone()]);

        // A new checksum would also bless a damaged txn. So it must decode, and its zxid must fit between its
        // neighbors.
        let neighbours = &walked.entries[at.saturating_sub(1)..walked.entries.len().min(at + 2)];
        let in_order = |pair: &[(Entry, _)]| pair[1].0.is_error || pair[0].0.zxid.may_precede(pair[1].0.zxid);
        let reason = match check(entry.zxid, &txn) {
            Err(reason) => Some(reason),
            Ok(()) if neighbours.windows(2).all(in_order) => None,
            Ok(()) => Some(format!("the zxid {} is out of order", entry.zxid)),
        };
        if let Some(reason) = reason {
            let what = format!("{flaw}, and the txn is not usable: {reason}");
            return Err(Error::damaged(path, entry.offset, what));
        }

        // The entry keeps its length, so it is overwritten in place.
        let mut entry_bytes = Vec::with_capacity(format::bytes_of(&txn));
        format::encode(&txn, &mut entry_bytes);
        bytes[entry.offset..=entry.payload.end].copy_from_slice(&entry_bytes);
        txns.push(RepairedTxn { zxid: entry.zxid, offset: entry.offset as u64, flaw });
    }

    // The result is validated as a start would.
    let scan = format::scan(path, &bytes)?;
    let torn = scan.torn.map(|what| (scan.end as u64, what));
    Ok((RepairedLog { txns, txn_count: scan.entries.len(), torn }, bytes))
}

/// Checks that a log file may be truncated in place. It must be the last one in its directory, since the history would
/// otherwise have a gap, and no snapshot may include the removed txns, since they would otherwise come back. The server
/// must be stopped. `data_dir` is its `dataDir`, if that is known.
pub fn check_truncation(disk: &dyn Disk, order: &Truncation, data_dir: Option<&Path>) -> Result<(), Error> {
    let dir = parent(&order.path);
    let layout = Layout::in_dir(parent(dir), ServerId(0));
    let _locks = lock_used_dirs(disk, &layout)?;

    // A file that keeps no txn ends just before the zxid in its name.
    let logs = list_logs(disk, dir)?;
    let own_log = logs.iter().find(|log| log.path == order.path);
    let end = order.last.or(own_log.map(|log| Zxid(log.zxid.0 - 1))).unwrap_or(Zxid::ZERO);

    // Later log files would follow a gap.
    let is_newer = |log: &&NamedFile| log.path != order.path && log.bytes > 0 && log.zxid > end;
    if let Some(newer) = logs.iter().rfind(is_newer) {
        let reason = format!("{} continues it, and would lack the txns before it", newer.path.display());
        return Err(Error::refused(&order.path, reason));
    }

    // A later snapshot would bring the removed txns back.
    let snapshots = data_dir.map_or(dir.to_owned(), |data| Layout::in_dir(data, ServerId(0)).snapshots());
    match list_snapshots(disk, &snapshots)?.iter().rfind(|file| file.zxid > end) {
        Some(snapshot) => Err(Error::refused(
            &order.path,
            format!("{} includes txns after the new end", snapshot.path.display()),
        )),
        None => Ok(()),
    }
}

/// Truncates a log file in place, if [`check_truncation`] allows it. The disk is no longer complete afterwards.
pub fn truncate_in_place(disk: &dyn Disk, order: &Truncation) -> Result<(), Error> {
    check_truncation(disk, order, None)?;
    let dir = parent(&order.path);
    let _locks = lock_dirs(disk, &Layout::in_dir(parent(dir), ServerId(0)))?;

    // The state may be in another directory, so the marker stays with the log. The refusal counts where the
    // record is stale or damaged.
    let marker = dir.join(CUT_MARKER);
    replace_file(disk, &marker, b"").map_err(Error::io("write", &marker))?;
    if epochs::are_in(disk, dir) && load_refusal(disk, dir)?.is_complete() {
        store_refusal(disk, dir, DiskCondition::Incomplete)?;
    }

    // The marker is durable before the log gets shorter, so that a crash cannot leave a cut log that counts as complete.
    truncate_file(disk, &order.path, order.end)
}

/// Removes the files that neither the newest `keep` valid snapshots nor the `history` need, and returns them. With
/// [`ExistingData::Keep`] it only lists them.
pub fn purge(
    disk: Arc<dyn Disk>,
    layout: &Layout,
    keep: usize,
    history: Option<Retention>,
    old: ExistingData,
) -> Result<Vec<PathBuf>, Error> {
    refuse_missing(&*disk, &layout.dirs())?;
    let _locks = lock_dirs(&*disk, layout)?;
    undo_restore::refuse_unfinished(&*disk, layout)?;
    let snapshots = Snapshots::new(disk, layout.snapshots(), layout.logs(), Compression::None);
    if history.is_some() {
        let state = LogState { scope: PurgeScope::Expired, ..LogState::default() };
        snapshots.set_housekeeping(Housekeeping { history, state, ..Housekeeping::default() });
        return snapshots.purge_on_request(keep, old);
    }
    match old {
        ExistingData::Keep => snapshots.purgeable(keep),
        ExistingData::Remove => snapshots.purge(keep),
    }
}

/// Creates the directories of a new server: an empty `version-2`, `myid`, and the file `initialize`, which confirms
/// that the disk is meant to be empty. Existing data is refused or removed, according to `existing`.
pub fn initialize(
    disk: &dyn Disk,
    layout: &Layout,
    id: ServerId,
    existing: ExistingData,
) -> Result<(), Error> {
    let dirs = [layout.snapshots(), layout.logs()];
    for dir in &dirs {
        create_dirs(disk, parent(dir))?;
    }

    // The lock files are beside `version-2`, so the check for existing data can run under the lock.
    let _locks = lock_dirs(disk, layout)?;
    let existing_dir = dirs.iter().find(|dir| disk.dir_exists(dir));
    if let (Some(existing_dir), ExistingData::Keep) = (existing_dir, existing) {
        let reason = "it already exists: this is the data directory of a server";
        return Err(Error::refused(existing_dir, reason));
    }

    for dir in &dirs {
        create_dirs(disk, dir)?;
        for entry in disk.list(dir).map_err(Error::io("list", dir))?.iter().rev() {
            let path = dir.join(&entry.name);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
        sync_dir(disk, dir)?;
    }

    // Without its data, the server may be meant for another ensemble.
    if existing_dir.is_some() {
        remove_file(disk, &layout.data_dir.join(crate::ENSEMBLE_ID_FILE))?;
    }

    // `initialize` comes last: it allows a vote with an empty disk, so everything else must be in place.
    let my_id = layout.data_dir.join("myid");
    replace_file(disk, &my_id, format!("{id}\n").as_bytes()).map_err(Error::io("write", &my_id))?;
    let marker = layout.initialize();
    replace_file(disk, &marker, b"").map_err(Error::io("write", &marker))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;
    use crate::store::{Options, Store};
    use quorate_base::{Recovered, StateDecoder, Write, WriteSeq};

    const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];

    fn layout() -> Layout {
        Layout { log_dir: "/log".into(), ..Layout::in_dir(Path::new("/data"), ServerId(1)) }
    }

    fn open(disk: &SimDisk, layout: Layout, options: Options) -> (Store, Recovered) {
        Store::open(Arc::new(disk.clone()), layout, options, &StateDecoder::unread(EMPTY)).unwrap()
    }

    /// A server with txns 1 to 6 in two log files, and snapshots 0 to 3.
    fn written(layout: Layout) -> SimDisk {
        let disk = SimDisk::new(1);
        let options = Options { prealloc_bytes: 512, ..Options::default() };
        let (mut store, _) = open(&disk, layout, options);
        for zxid in 1..=6 {
            let mut txn = vec![0; 40];
            txn[12..20].copy_from_slice(&i64::to_be_bytes(zxid));
            let append = Write::Append { zxid: Zxid(zxid), txn: txn.into() };
            store.perform(&[(WriteSeq(zxid as u64), append)]).unwrap();
            if zxid == 3 {
                store.roll().unwrap();
            }
            if zxid < 4 {
                store.snapshots().write(Zxid(zxid), 7, |out| out.write_all(EMPTY)).unwrap();
            }
        }
        disk
    }

    #[test]
    fn directories_of_a_new_server_are_created_once() {
        let disk = SimDisk::new(1);
        initialize(&disk, &layout(), ServerId(7), ExistingData::Keep).unwrap();
        disk.crash();
        assert_eq!(disk.read(Path::new("/data/myid")).unwrap(), b"7\n");
        let careful = Options { db_autocreate: false, ..Options::default() };
        let (store, found) = open(&disk, layout(), careful);
        assert!(found.state.condition.is_complete(), "the server looks where the mark was made");
        let again = initialize(&disk, &layout(), ServerId(8), ExistingData::Remove).unwrap_err();
        assert!(matches!(again, Error::Locked { .. }), "{again}");
        drop(store);
        let again = initialize(&disk, &layout(), ServerId(8), ExistingData::Keep).unwrap_err();
        assert!(again.to_string().starts_with("/data/version-2: it already exists"), "{again}");
        assert_eq!(disk.read(Path::new("/data/myid")).unwrap(), b"7\n");

        let disk = written(layout());
        initialize(&disk, &layout(), ServerId(8), ExistingData::Remove).unwrap();
        let (_, found) = open(&disk, layout(), Options::default());
        assert_eq!((found.last_zxid(), found.txns.len()), (Zxid::ZERO, 0));
    }

    #[test]
    fn purge_is_previewed_before_it_runs() {
        let disk = written(layout());
        let order = |old| purge(Arc::new(disk.clone()), &layout(), 3, None, old);
        let files = disk.files();
        let shown = order(ExistingData::Keep).unwrap();
        assert_eq!(shown, [PathBuf::from("/data/version-2/snapshot.0")]);
        assert_eq!(disk.files(), files);
        assert_eq!(order(ExistingData::Remove).unwrap(), shown);
        assert_eq!(disk.files().len(), files.len() - 1);
        let running = open(&disk, layout(), Options::default());
        assert!(matches!(order(ExistingData::Remove).unwrap_err(), Error::Locked { .. }));
        drop(running);
    }

    #[test]
    fn log_is_truncated_at_the_requested_point() {
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let disk = written(layout.clone());
        let log = Path::new("/d/version-2/log.4");
        let cut = |at| plan_truncation(&disk, log, at);
        let whole = cut(TruncateAt::Damage).unwrap();
        assert_eq!((whole.end, whole.last, whole.removed_txns), (16 + 3 * 53, Some(Zxid(6)), 0));
        let one = cut(TruncateAt::After(Zxid(5))).unwrap();
        assert_eq!((one.end, one.last, one.removed_txns), (16 + 2 * 53, Some(Zxid(5)), 1));
        let copy = Path::new("/d/version-2/log.4.chopped5");
        copy_truncated(&disk, &one, copy).unwrap();
        assert_eq!(disk.read(copy).unwrap(), disk.read(log).unwrap()[..122]);
        assert!(copy_truncated(&disk, &one, copy).unwrap_err().to_string().contains("it already exists"));
        for absent in [0, 3, 7] {
            let refused = cut(TruncateAt::After(Zxid(absent))).unwrap_err().to_string();
            let expected = format!("log.4: the file holds 0x4 to 0x6, but not 0x{absent} ({absent})");
            assert!(refused.ends_with(&expected), "{refused}");
        }

        disk.flip_bit(log, 16 + 53 + 12 + 38, 0);
        assert!(cut(TruncateAt::After(Zxid(5))).unwrap_err().to_string().contains("is damaged at offset 69"));
        let damaged = cut(TruncateAt::Damage).unwrap();
        assert_eq!((damaged.end, damaged.last, damaged.removed_txns), (69, Some(Zxid(4)), 2));
        let running = open(&self::written(layout.clone()), layout.clone(), Options::default());
        truncate_in_place(&disk, &damaged).unwrap();
        drop(running);
        assert_eq!(open(&disk, layout, Options::default()).1.last_zxid(), Zxid(4));
    }

    #[test]
    fn repaired_copy_keeps_decodable_txns_and_rejects_others() {
        let disk = written(Layout::in_dir(Path::new("/d"), ServerId(1)));
        let (log, copy) = (Path::new("/d/version-2/log.4"), Path::new("/d/version-2/log.4.fixed"));
        let whole = disk.read(log).unwrap();
        let check: CheckTxn = |_, txn| if txn[39] == 9 { Err("it ends with 9".to_owned()) } else { Ok(()) };
        let fix = || copy_repaired(&disk, log, copy, check);
        let refused = |at: usize, bit| {
            disk.flip_bit(log, at as u64, bit);
            let error = fix().unwrap_err().to_string();
            disk.put(log, &whole);
            assert!(error.starts_with("/d/version-2/log.4 is damaged at offset 69: "), "{error}");
            error
        };
        let second = 16 + 53;
        assert!(refused(second + 12 + 19, 1).ends_with("the zxid 0x7 is out of order"));
        assert!(refused(second + 11, 0).ends_with("and valid txns follow"), "the length is damaged");
        disk.put(log, &[&whole[..second + 12 + 39], &[9], &whole[second + 12 + 40..]].concat());
        assert!(fix().unwrap_err().to_string().ends_with("the txn is not usable: it ends with 9"));

        let torn = [&whole[..], b"torn"].concat();
        disk.put(log, &torn);
        disk.flip_bit(log, second as u64 + 5, 0);
        let damaged = disk.read(log).unwrap();
        let fixed = fix().unwrap();
        let named: Vec<_> = fixed.txns.iter().map(|txn| (txn.zxid, txn.offset)).collect();
        assert_eq!((named, fixed.txn_count), (vec![(Zxid(5), 69)], 3));
        assert!(fixed.torn.is_some_and(|(end, _)| end == 16 + 3 * 53));
        assert_eq!((disk.read(copy).unwrap(), disk.read(log).unwrap()), (torn, damaged));
        assert!(fix().unwrap_err().to_string().contains("it already exists"));
    }

    #[test]
    fn in_place_truncation_leaves_no_gap_or_later_snapshot() {
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let disk = written(layout.clone());
        let first =
            plan_truncation(&disk, Path::new("/d/version-2/log.1"), TruncateAt::After(Zxid(3))).unwrap();
        let refused = truncate_in_place(&disk, &first).unwrap_err().to_string();
        assert!(refused.contains("log.4 continues it"), "{refused}");
        disk.remove(Path::new("/d/version-2/log.4")).unwrap();
        truncate_in_place(&disk, &first).unwrap();
        let first =
            plan_truncation(&disk, Path::new("/d/version-2/log.1"), TruncateAt::After(Zxid(2))).unwrap();
        let refused = truncate_in_place(&disk, &first).unwrap_err().to_string();
        assert!(refused.contains("snapshot.3 includes txns after"), "{refused}");
        let running = open(&disk, layout, Options::default());
        assert!(matches!(truncate_in_place(&disk, &first).unwrap_err(), Error::Locked { .. }));
        drop(running);
    }
}
