//! Restores a backup: replaces the history of a stopped server with a copy of the tree.
//!
//! Invariants:
//! * the restore is atomic: before a single rename a start finds the complete old history, after it only the copy;
//! * the copy begins in an epoch above every epoch known to this server, so that it wins every election against the old
//!   history, and no client has seen a later zxid;
//! * equal copies get equal zxids and different copies different ones, even on servers that never communicated;
//! * old logs and snapshots are renamed with their state, so that no server reads them, and never removed.
//!
//! See also: reading the copy (`inspect`), a restore in a running server (`replica`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive;
use crate::disk::{Disk, exists};
use crate::error::Error;
use crate::layout::{Layout, list_snapshots, refuse_missing};
use crate::rewrite;
use crate::set_aside::{CopyKind, SetAside};
use crate::snapshot::Snapshots;
use crate::startup::recover::prepare_dirs;
use crate::state::proof::Evidence;
use crate::state::record::{StateRecord, refusal_path, state_path};
use crate::state::synced_mark::mark_path;
use crate::state::{dynamic_config, epochs, source_record, standalone_mark};
use crate::store::{Options, lock_dirs, lock_used_dirs};
use quorate_base::{
    Compression, DiskCondition, DiskState, DroppedZxids, Epoch, Epochs, Lineage, LineageId, Origin, Zxid,
};

/// A restored tree begins in the next epoch that is a multiple of this. Members whose epochs differ by some elections
/// choose the same one, and a member that missed the restore is behind all of them.
const EPOCH_STEP: u32 = 1_000;
/// The range of the first zxid's counter, which is derived from the copy's digest: members with different copies never
/// count as synced. Nearly all counters of the epoch remain for new txns.
const COUNTERS: u64 = 1 << 24;

/// Metadata of the copy.
#[derive(Clone, Copy, Debug)]
pub struct BackupInfo {
    /// Digest of its tree.
    pub digest: u64,
    /// Digest of the tree in the backup, which differs if sessions were ended.
    pub saved_digest: u64,
    /// The last txn included in it.
    pub last: Zxid,
    /// The epoch in which it begins; `None` for the next multiple of 1,000.
    pub epoch: Option<Epoch>,
    /// Without `epoch`: the epoch in which it begins if that is above every known one.
    pub epoch_min: Epoch,
    /// The origin of the history that begins with it.
    pub origin: Origin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The first zxid of the history.
    pub zxid: Zxid,
    pub history: LineageId,
    /// The snapshot that it begins with.
    pub snapshot: PathBuf,
    /// The old history's files, under their new names.
    pub renamed: Vec<PathBuf>,
}

/// The epoch in which a restored copy begins on a server that knows `known`; `None` if there is none left.
pub fn epoch_after(known: Epoch) -> Option<Epoch> {
    let next = (known.0 / EPOCH_STEP + 1).checked_mul(EPOCH_STEP).map(Epoch);
    next.filter(|epoch| *epoch <= Epoch::MAX)
}

/// Makes a copy the history of a stopped server. `dropped` has the zxids that the history of the copy is known to have
/// left out. `body` writes sessions, ACL table, nodes and end marker.
pub fn restore(
    disk: Arc<dyn Disk>,
    layout: &Layout,
    copy: BackupInfo,
    dropped: &DroppedZxids,
    body: impl Fn(&mut dyn io::Write) -> io::Result<()>,
) -> Result<Restored, Error> {
    let files = Snapshots::new(disk, layout.snapshots(), layout.logs(), Compression::None);
    let disk = &*files.disk;
    refuse_missing(disk, &[layout.data_dir.clone(), layout.log_dir.clone()])?;
    prepare_dirs(disk, layout, &Options::default())?;
    let _locks = lock_dirs(disk, layout)?;

    // An unfinished truncation would remove the copy at the next start. One that cannot be finished goes with the old
    // files.
    let mut old_files = SetAside::new(disk, layout, CopyKind::Replaced)?;
    match rewrite::complete(disk, layout) {
        Err(error) if error.is_damage() => old_files.take(&existing(disk, [layout.marker()]))?,
        completed => completed?,
    }

    let (dir, old) = (layout.snapshots(), Evidence::read(disk, layout)?);
    let (zxid, id) = begin_lineage(layout, &old, copy)?;

    // The archive is not the past of the copy, which may need its space.
    archive::remove_all(disk, &dir, &layout.logs())?;
    if copy.origin == Origin::Restore {
        standalone_mark::pin(disk, layout, old.named_zxids().max().unwrap_or(Zxid::ZERO))?;
    }

    // The snapshot gets its name at the moment of the restore: from then on the copy has the highest zxid, and a start
    // uses it. Its epoch makes the old state stale.
    files.write(zxid, copy.digest, body)?;

    let records = [state_path(&dir), mark_path(&dir), refusal_path(&dir), layout.cut_marker()];
    old_files.take(existing(disk, records).iter().chain(&source_record::damaged_file(disk, layout)))?;

    // The proposed membership goes first: its txn is not in the new history. The committed one stays.
    let epoch = zxid.epoch();
    let lineage = Some(Lineage { id, epoch, origin: copy.origin });
    let epochs = Epochs { accepted: epoch, current: epoch };
    let succeeded = old.state.lineage.filter(|_| matches!(copy.origin, Origin::Recovery(_)));
    let ancestors = old.state.ancestors.of_successor(succeeded);
    let dropped = dropped.continued(copy.last, Epoch(0), zxid);
    let state = DiskState { ancestors, dropped, ..DiskState::new(DiskCondition::Complete, lineage) };
    let record = StateRecord::new(state, epochs, zxid);
    dynamic_config::remove_proposed(disk, layout)?;
    StateRecord { membership: old.membership(), ..record }.store(disk, &dir)?;
    epochs::write(disk, &dir, epochs)?;

    // The old files go last: until the new snapshot has its name, a start needs them.
    let snapshot = files.path(zxid);
    let history = old.logs.iter().chain(&old.snapshots).rev().map(|file| &file.path);
    old_files.take(history.filter(|path| **path != snapshot))?;
    Ok(Restored { zxid, history: id, snapshot, renamed: old_files.finish()? })
}

/// Returns the first zxid and the id of the history that [`restore`] would begin, or why it would refuse. Changes
/// nothing.
pub fn preview(disk: &dyn Disk, layout: &Layout, copy: BackupInfo) -> Result<(Zxid, LineageId), Error> {
    refuse_missing(disk, &[layout.data_dir.clone(), layout.log_dir.clone()])?;
    let _locks = lock_used_dirs(disk, layout)?;
    super::undo_restore::refuse_unfinished(disk, layout)?;
    begin_lineage(layout, &Evidence::read(disk, layout)?, copy)
}

/// The first zxid and the id of a copy's history, which begins above every epoch of which the disk or the backup has a
/// trace.
fn begin_lineage(layout: &Layout, old: &Evidence, copy: BackupInfo) -> Result<(Zxid, LineageId), Error> {
    let newest = old.named_zxids().max().unwrap_or(Zxid::ZERO);
    let known = old.epochs(newest).accepted.max(copy.last.epoch());
    let zxid = first_zxid(known, newest, copy).map_err(|reason| Error::refused(&layout.data_dir, reason))?;
    let parts = [copy.digest, copy.last.0.cast_unsigned(), zxid.epoch().0.into()];
    Ok((zxid, LineageId::of_restore(copy.saved_digest, parts)))
}

/// Returns those of the files that are there, readable or not.
fn existing(disk: &dyn Disk, files: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    files.into_iter().filter(|path| exists(disk, path).unwrap_or(true)).collect()
}

/// The first zxid of a copy, or why there is none.
fn first_zxid(known: Epoch, newest: Zxid, copy: BackupInfo) -> Result<Zxid, String> {
    let counter = u32::try_from(1 + copy.digest % COUNTERS).expect("the counter is at most COUNTERS");

    // The same copy again, and no server ran in between: this continues an interrupted restore.
    let again = Zxid::new(known, counter);
    if newest == again && copy.epoch.map_or(copy.epoch_min <= known, |epoch| epoch == known) {
        return Ok(again);
    }

    // An epoch that the administrator has chosen is never replaced by another one.
    let epoch = match copy.epoch {
        Some(epoch) if epoch > known => Some(epoch).filter(|epoch| *epoch <= Epoch::MAX),
        Some(epoch) => {
            let remedy = epoch_after(known)
                .map_or(String::new(), |next| format!("; restore every member with --epoch {next}"));
            return Err(format!(
                "the epoch {epoch} is not above {known}, the last one known to this server{remedy}"
            ));
        }
        None if copy.epoch_min > known => Some(copy.epoch_min).filter(|epoch| *epoch <= Epoch::MAX),
        None => epoch_after(known),
    };
    epoch
        .map(|epoch| Zxid::new(epoch, counter))
        .ok_or("cannot choose a new epoch: the maximum has been reached".to_owned())
}

/// Misplaced snapshots, which no server reads: beside `version-2` instead of in it, or in a nested `version-2`.
pub fn misplaced_snapshots(disk: &dyn Disk, layout: &Layout) -> Vec<PathBuf> {
    let inner = |dir: PathBuf| dir.file_name().map(|name| dir.join(name)).unwrap_or_default();
    let mut dirs = vec![layout.data_dir.clone(), inner(layout.snapshots())];
    if layout.log_dir != layout.data_dir {
        dirs.extend([layout.log_dir.clone(), inner(layout.logs())]);
    }
    // Errors are ignored: a start reports them if it needs the directory.
    let snapshots = |dir: &PathBuf| list_snapshots(disk, dir).unwrap_or_default();
    dirs.iter().filter(|dir| disk.dir_exists(dir)).flat_map(snapshots).map(|file| file.path).collect()
}

/// Logs misplaced snapshots ([`misplaced_snapshots`]).
pub(crate) fn warn_misplaced(disk: &dyn Disk, layout: &Layout) {
    for file in misplaced_snapshots(disk, layout) {
        tracing::warn!("{}", misplaced_warning(layout, &file));
    }
}

/// The warning about a misplaced snapshot ([`misplaced_snapshots`]).
pub fn misplaced_warning(layout: &Layout, file: &Path) -> String {
    format!(
        "{}: misplaced snapshot: servers read snapshots only from {}; to use it, run `quorate snapshot restore`",
        file.display(),
        layout.snapshots().display()
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::sim_disk::SimDisk;
    use crate::store::Store;
    use quorate_base::{Recovered, ServerId, StateDecoder, Write, WriteSeq};

    pub(crate) const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];
    const COPY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 7, 7, 0, 0, 0, 1, b'/'];

    pub(crate) fn layouts() -> [Layout; 2] {
        let one = Layout::in_dir(Path::new("/data"), ServerId(1));
        [Layout { log_dir: "/log".into(), ..one.clone() }, one]
    }

    pub(crate) fn open(disk: &SimDisk, layout: &Layout) -> Result<(Store, Recovered), Error> {
        let options = Options { prealloc_bytes: 512, ..Options::default() };
        Store::open(Arc::new(disk.clone()), layout.clone(), options, &StateDecoder::unread(EMPTY))
    }

    /// A server in epoch 5 that has accepted epoch 7, with a snapshot and logs before and after it.
    pub(crate) fn written(layout: &Layout) -> SimDisk {
        let disk = SimDisk::new(1);
        let (mut store, _) = open(&disk, layout).unwrap();
        for counter in 1..=6 {
            let (zxid, mut txn) = (Zxid::new(Epoch(5), counter), vec![0; 40]);
            txn[12..20].copy_from_slice(&zxid.0.to_be_bytes());
            store.perform(&[(WriteSeq(counter.into()), Write::Append { zxid, txn: txn.into() })]).unwrap();
            if counter == 3 {
                store.roll().unwrap();
                store.snapshots().write(zxid, 7, |out| out.write_all(EMPTY)).unwrap();
            }
        }
        let epochs = quorate_base::Epochs { accepted: Epoch(7), current: Epoch(5) };
        store.perform(&[(WriteSeq(7), Write::Epochs(epochs))]).unwrap();
        disk
    }

    pub(crate) fn copy() -> BackupInfo {
        BackupInfo {
            digest: 9,
            saved_digest: 9,
            last: Zxid::new(Epoch(3), 4),
            epoch: None,
            epoch_min: Epoch(0),
            origin: Origin::Restore,
        }
    }

    pub(crate) fn restored(disk: &SimDisk, layout: &Layout, copy: BackupInfo) -> Result<Restored, Error> {
        restore(Arc::new(disk.clone()), layout, copy, &DroppedZxids::default(), |out| out.write_all(COPY))
    }

    pub(crate) fn names(disk: &SimDisk, layout: &Layout) -> BTreeSet<PathBuf> {
        let mut names = BTreeSet::new();
        for dir in [layout.snapshots(), layout.logs()] {
            names.extend(disk.list(&dir).unwrap().into_iter().map(|entry| dir.join(entry.name)));
        }
        names
    }

    #[test]
    fn restore_replaces_the_history_and_keeps_the_old_one_aside() {
        for layout in layouts() {
            let disk = written(&layout);
            disk.put(Path::new("/data/version-2/quorate-refusal"), b"leader 3 epoch 6\n");
            let proposed = Path::new("/data/quorate.dynamic.next");
            disk.put(proposed, b"server.1=a:1:2\nversion=500000007\n");
            let done = restored(&disk, &layout, copy()).unwrap();
            assert!(disk.read(proposed).is_err(), "its txn is in the old history");
            let zxid = Zxid::new(Epoch(1_000), 10);
            assert_eq!((done.zxid, done.renamed.len()), (zxid, 7));
            disk.crash();
            let (store, found) = open(&disk, &layout).unwrap();
            let snapshot = found.snapshot.unwrap();
            let lineage = found.state.lineage.unwrap();
            assert!(found.state.condition.is_complete());
            assert_eq!((lineage.epoch, lineage.origin), (Epoch(1_000), Origin::Restore));
            assert_eq!((snapshot.zxid, snapshot.body), (zxid, Bytes::from_static(COPY).into()));
            assert_eq!(
                (found.txns.len(), found.epochs.current, found.epochs.accepted.0),
                (0, Epoch(1_000), 1_000)
            );
            drop(store);
            // Renamed back, the old files are the old history again.
            disk.remove(&done.snapshot).unwrap();
            for path in done.renamed {
                let name = path.file_name().unwrap().to_str().unwrap().strip_prefix("replaced-1.").unwrap();
                disk.rename(&path, &path.with_file_name(name)).unwrap();
            }
            let (_, found) = open(&disk, &layout).unwrap();
            assert_eq!(found.last_zxid(), Zxid::new(Epoch(5), 6));
        }
    }

    #[test]
    fn empty_standalone_mark_does_not_cover_the_restored_history() {
        let [_, layout] = layouts();
        let disk = written(&layout);
        disk.put(Path::new("/data/version-2/quorate-standalone"), b"");
        let zxid = restored(&disk, &layout, copy()).unwrap().zxid;
        assert_eq!(standalone_mark::load(&disk, &layout, zxid).unwrap(), Some(Zxid::new(Epoch(5), 0)));
    }

    #[test]
    fn restore_survives_power_loss_at_any_point() {
        for layout in layouts() {
            let whole = written(&layout);
            let old = open(&whole.copy(1), &layout).unwrap().1;
            for (ops, seed) in (0..).flat_map(|ops| [(ops, 1), (ops, 2), (ops, 3)]) {
                let disk = whole.copy(seed);
                disk.power_off_after(ops);
                let done = restored(&disk, &layout, copy());
                disk.crash();
                let before = names(&disk, &layout);
                let (store, found) = open(&disk, &layout).unwrap();
                let is_new = found.snapshot.as_ref().unwrap().body == Bytes::from_static(COPY).into();
                assert!(is_new || done.is_err(), "a restore that was reported is gone, {ops} {seed}");
                if is_new {
                    assert_eq!((found.txns.len(), found.epochs.current), (0, Epoch(1_000)), "{ops} {seed}");
                } else {
                    assert_eq!((&found.txns, &found.snapshot), (&old.txns, &old.snapshot), "{ops} {seed}");
                    assert_eq!(found.epochs, old.epochs, "{ops} {seed}");
                }
                drop(store);
                // Repeating the restore gives the same result as without the power failure.
                let again = restored(&disk, &layout, copy()).unwrap();
                assert_eq!(again.zxid, Zxid::new(Epoch(1_000), 10), "{ops} {seed} {before:?}");
                let left = names(&disk, &layout);
                assert_eq!(
                    left.iter()
                        .filter(|path| path.to_str().unwrap().contains("replaced-"))
                        .filter(|path| !path.to_str().unwrap().contains("quorate-"))
                        .count(),
                    4
                );
                if done.is_ok() {
                    break;
                }
            }
        }
    }

    #[test]
    fn members_choose_one_epoch_and_different_backups_get_different_zxids() {
        let [_, layout] = layouts();
        let fresh = SimDisk::new(1);
        fresh.put(Path::new("/data/myid"), b"2\n");
        let (old, new) = (written(&layout), restored(&fresh, &layout, copy()).unwrap());
        assert_eq!(
            (new.zxid, new.renamed),
            (Zxid::new(Epoch(1_000), 10), Vec::new()),
            "a disk that was lost"
        );
        assert_eq!(restored(&old, &layout, copy()).unwrap().zxid, new.zxid);
        let history = |disk| open(disk, &layout).unwrap().1.state.lineage.unwrap().id;
        assert_eq!(history(&old), history(&fresh));
        let other = restored(&old, &layout, BackupInfo { digest: 10, ..copy() }).unwrap();
        assert_eq!(other.zxid, Zxid::new(Epoch(2_000), 11), "another copy comes after the first");
        assert_ne!(history(&old), history(&fresh));
        assert!(
            other.renamed.last().unwrap().ends_with("replaced-2.snapshot.3e80000000a"),
            "{:?}",
            other.renamed
        );

        let at = |epoch| restored(&old, &layout, BackupInfo { epoch: Some(Epoch(epoch)), ..copy() });
        let refused = at(2_000).unwrap_err().to_string();
        assert_eq!(
            refused,
            "/data: the epoch 2000 is not above 2000, the last one known to this server; restore every member with --epoch 3000"
        );
        assert_eq!(at(2_001).unwrap().zxid, Zxid::new(Epoch(2_001), 10));
        assert_eq!(at(2_001).unwrap().zxid, Zxid::new(Epoch(2_001), 10), "the same once more");
        assert!(at(u32::MAX).is_err());
        assert_eq!((epoch_after(Epoch(999)), epoch_after(Epoch::MAX)), (Some(Epoch(1_000)), None));
    }

    #[test]
    fn running_servers_directory_is_untouched() {
        let [_, layout] = layouts();
        let disk = written(&layout);
        let (store, _) = open(&disk, &layout).unwrap();
        let files = disk.files();
        let error = restored(&disk, &layout, copy()).unwrap_err();
        assert!(matches!(error, Error::Locked { .. }), "{error}");
        assert_eq!(disk.files(), files);
        drop(store);
        let nowhere = Layout::in_dir(Path::new("/nowhere"), ServerId(1));
        assert!(restored(&disk, &nowhere, copy()).unwrap_err().to_string().contains("no such directory"));
    }

    #[test]
    fn misplaced_snapshots_are_found() {
        let [two, one] = layouts();
        let disk = written(&one);
        assert_eq!(misplaced_snapshots(&disk, &one), Vec::<PathBuf>::new());
        for name in
            ["/data/snapshot.5", "/data/version-2/version-2/snapshot.6.gz", "/log/snapshot.7", "/data/log.1"]
        {
            disk.put(Path::new(name), b"");
        }
        let found = |layout| misplaced_snapshots(&disk, layout);
        let both = ["/data/snapshot.5", "/data/version-2/version-2/snapshot.6.gz"].map(PathBuf::from);
        assert_eq!(found(&one), both);
        assert_eq!(found(&two), [&both[..], &["/log/snapshot.7".into()]].concat());
        let advice = misplaced_warning(&one, &both[0]);
        assert!(advice.starts_with(
            "/data/snapshot.5: misplaced snapshot: servers read snapshots only from /data/version-2;"
        ));
    }
}
