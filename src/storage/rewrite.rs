//! Truncates or replaces the history in a way that the next start completes after a crash.
//!
//! Invariants:
//! * a marker is durable before the first file changes, and is removed only after the last one has changed;
//! * the operation in the marker is idempotent;
//! * the stored state is lowered before the marker is written;
//! * files are deleted or archived only if the new history is known to continue them.
//!
//! See also: when a leader requires it (`zab`).

use std::path::{Path, PathBuf};

use super::disk::{Disk, exists, read_file, remove_file, replace_file, sync_dir};
use super::error::Error;
use super::layout::{Layout, NamedFile, list_logs, list_snapshots, snapshot_path};
use super::set_aside::{self, CopyKind, SetAside};
use super::snapshot::{SnapshotMeta, Snapshots};
use crate::archive::{self, ArchiveLabel};
use crate::log::{format, sync};
use crate::snapshot::compress::{split_suffix, suffix};
use crate::space::room::Purpose;
use crate::startup::replay::{logs_for, truncate_file};
use crate::state::file::StateFile;
use crate::state::record::StateRecord;
use crate::state::source_record;
use crate::undo_restore::refuse_unfinished;
use quorate_base::{Compression, DiskCondition, OldFiles, SnapshotBody, Zxid};

/// The temporary name of a snapshot that will replace the history.
const REPLACEMENT: &str = "quorate-replacement.tmp";

/// The unfinished operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marker {
    /// Everything above this zxid is removed.
    Truncate(Zxid),
    /// The snapshot at this zxid, with this compression, becomes the whole history; everything else goes.
    Replace(Zxid, Compression),
}

/// Removes everything above `zxid`. The log must have been rolled.
pub(super) fn truncate(
    snapshots: &Snapshots,
    layout: &Layout,
    state: &mut StateFile,
    zxid: Zxid,
) -> Result<(), Error> {
    let disk = &*snapshots.disk;
    let mut generation = snapshots.lock_generation();
    check_target(disk, layout, zxid)?;

    // The record is lowered first, so that a start after a crash does not expect the txns that are removed.
    state.begin_rewrite(zxid, None)?;
    begin(disk, layout, Marker::Truncate(zxid))?;

    // A snapshot that is being written may contain txns above `zxid`. This discards it.
    *generation += 1;

    redo_truncate(disk, layout, zxid)?;
    end(disk, layout)?;
    state.end_rewrite(zxid)
}

/// Replaces the history with a snapshot. The log must have been rolled. After [`Error::NoRoom`] the history is unchanged,
/// and the call can be repeated with the size from that error.
pub(super) fn replace(
    snapshots: &Snapshots,
    layout: &Layout,
    state: &mut StateFile,
    (zxid, digest, body): (Zxid, u64, &SnapshotBody),
    (old, known_bytes): (OldFiles, Option<u64>),
) -> Result<(), Error> {
    let disk = &*snapshots.disk;
    let dir = layout.snapshots();
    let compression = snapshots.compression;

    // The first copy of a wrong tree stays, since it may be the right one. Further repairs must not fill the disk.
    let is_repair = old == OldFiles::Superseded && state.condition() == DiskCondition::WrongTree;
    let is_first_repair = is_repair && set_aside::copies(disk, layout, "replaced-")?.is_empty();
    let old = if is_first_repair { OldFiles::Replaced } else { old };

    // The snapshot is written under a temporary name first. If that fails, the old history is untouched.
    let (replacement, meta) = (dir.join(REPLACEMENT), SnapshotMeta { zxid, digest, compression });
    snapshots.space().is_replacing = true;
    snapshots.write_with_room(
        &replacement,
        (meta, &|out| body.write_to(out)),
        Purpose::Replacement(old),
        known_bytes,
    )?;

    let mut generation = snapshots.lock_generation();
    let prepared = fit_old_files(snapshots, old).and_then(|old| {
        sync_dir(disk, &dir)?;
        state.begin_rewrite(zxid, Some(old)).map(|()| old)
    });
    // A leftover only takes space; the next start removes it too.
    let old = prepared.inspect_err(|_| drop(disk.remove(&replacement)))?;

    // The new snapshot is durable. From the marker on, the next start uses it instead of the old history.
    begin(disk, layout, Marker::Replace(zxid, compression))?;

    // A snapshot that is being written belongs to the old history. This discards it.
    *generation += 1;

    redo_replace(disk, layout, (zxid, compression), ArchiveLabel::of(old, zxid), old)?;
    {
        let mut space = snapshots.space();
        (space.archive, space.is_replacing) = (None, false);
    }
    end(disk, layout)?;
    state.end_rewrite(zxid)
}

/// Returns `old`, unless the new snapshot has left no room to archive those files.
fn fit_old_files(snapshots: &Snapshots, old: OldFiles) -> Result<OldFiles, Error> {
    if snapshots.has_room_for_archive() {
        return Ok(old);
    }
    archive::remove_all(&*snapshots.disk, &snapshots.dir, &snapshots.log_dir)?;
    Ok(if matches!(old, OldFiles::Archived { .. }) { OldFiles::Deleted } else { old })
}

/// Returns whether a crash has interrupted an operation. Damage that prevents its completion is an error.
pub(super) fn is_pending(disk: &dyn Disk, layout: &Layout) -> Result<bool, Error> {
    refuse_unfinished(disk, layout)?;
    let dir = layout.snapshots();
    match read_marker(disk, layout)? {
        None => Ok(false),
        Some(Marker::Truncate(zxid)) => {
            truncate_point(disk, &list_logs(disk, &layout.logs())?, zxid).map(|_| true)
        }
        Some(Marker::Replace(..)) if exists(disk, &dir.join(REPLACEMENT))? => Ok(true),
        Some(Marker::Replace(zxid, compression)) => {
            let path = snapshot_path(&dir, zxid, compression);
            disk.reader(&path, 0).map(|_| true).map_err(Error::io("read", &path))
        }
    }
}

fn read_marker(disk: &dyn Disk, layout: &Layout) -> Result<Option<Marker>, Error> {
    let path = layout.marker();
    let Some(bytes) = read_file(disk, &path)? else { return Ok(None) };
    let expected = "\"truncate\" or \"replace\", and a zxid";
    parse(&bytes).map(Some).ok_or_else(|| Error::invalid_content(&path, &bytes, expected))
}

/// Completes an operation that a crash interrupted.
pub(super) fn complete(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    refuse_unfinished(disk, layout)?;
    sync::complete_replacements(disk, &layout.logs())?;
    if let Some(found) = read_marker(disk, layout)? {
        tracing::warn!(marker = ?found, "completing an interrupted truncation or replacement of the history");
        match found {
            Marker::Truncate(zxid) => redo_truncate(disk, layout, zxid)?,
            Marker::Replace(zxid, compression) => {
                // The marker does not say whether the new history continues the old one.
                let record = StateRecord::load(disk, &layout.snapshots()).ok().flatten();
                let old = record.map_or(OldFiles::Superseded, |record| record.old_files);

                // Files that are not archived are not deleted either: Apache ZooKeeper may have written them since.
                let label = ArchiveLabel::of(old, zxid);
                let rest = if label.is_some() { OldFiles::Superseded } else { old };
                redo_replace(disk, layout, (zxid, compression), label, rest)?;
            }
        }

        end(disk, layout)?;
    }

    // A replacement that is still here has no marker: the crash came before the old history was given up.
    let replacement = layout.snapshots().join(REPLACEMENT);
    remove_file(disk, &replacement)
}

fn begin(disk: &dyn Disk, layout: &Layout, marker: Marker) -> Result<(), Error> {
    let path = layout.marker();
    let text = match marker {
        Marker::Truncate(zxid) => format!("truncate {:x}\n", zxid.0),
        Marker::Replace(zxid, compression) => format!("replace {:x}{}\n", zxid.0, suffix(compression)),
    };
    replace_file(disk, &path, text.as_bytes()).map_err(Error::io("write", &path))
}

fn end(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    let path = layout.marker();
    remove_file(disk, &path)
}

fn parse(bytes: &[u8]) -> Option<Marker> {
    let (word, name) = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once(' ')?;
    let (hex, compression) = split_suffix(name);
    let zxid = Zxid(i64::from_str_radix(hex, 16).ok()?);
    match (word, compression) {
        ("truncate", Compression::None) => Some(Marker::Truncate(zxid)),
        ("replace", compression) => Some(Marker::Replace(zxid, compression)),
        _ => None,
    }
}

/// Checks that the history has this txn or a snapshot at it, since it cannot be truncated to any other zxid.
fn check_target(disk: &dyn Disk, layout: &Layout, zxid: Zxid) -> Result<(), Error> {
    let snapshots = list_snapshots(disk, &layout.snapshots())?;
    let is_snapshot = snapshots.iter().any(|snapshot| snapshot.zxid == zxid);

    // A txn is of no use without an earlier snapshot to apply it to.
    let has_snapshot = snapshots.iter().any(|snapshot| snapshot.zxid <= zxid);
    let logs = list_logs(disk, &layout.logs())?;
    if has_snapshot && (is_snapshot || truncate_point(disk, &logs, zxid)?.is_some_and(|end| end.has_txn)) {
        return Ok(());
    }
    let history = "has neither a txn nor a snapshot with that zxid".to_owned();
    Err(Error::Conflict { write: format!("a truncation to {zxid}"), history })
}

/// The new end of a log file.
struct TruncatePoint {
    path: PathBuf,
    bytes: u64,
    /// Whether the txn itself is in the file.
    has_txn: bool,
}

/// Where to truncate the only log file that can contain txns both up to and above `zxid`; `None` if there is no such
/// file.
fn truncate_point(disk: &dyn Disk, logs: &[NamedFile], zxid: Zxid) -> Result<Option<TruncatePoint>, Error> {
    let Some(log) = logs_for(logs, zxid).first().filter(|log| log.zxid <= zxid) else { return Ok(None) };
    let bytes = disk.read(&log.path).map_err(Error::io("read", &log.path))?;
    let scan = format::scan(&log.path, &bytes)?;
    let last_kept = scan.entries.iter().rfind(|entry| entry.zxid <= zxid);
    let end = last_kept.map_or(format::HEADER.len(), |entry| entry.payload.end + 1);
    let has_txn = last_kept.is_some_and(|entry| entry.zxid == zxid);
    Ok(Some(TruncatePoint { path: log.path.clone(), bytes: end as u64, has_txn }))
}

/// Removes everything above `zxid`. After a crash at any point it can be repeated.
fn redo_truncate(disk: &dyn Disk, layout: &Layout, zxid: Zxid) -> Result<(), Error> {
    // A start would load the newest snapshot, and with it the removed txns that it contains.
    let snapshots = list_snapshots(disk, &layout.snapshots())?;
    remove_all(disk, &layout.snapshots(), snapshots.iter().filter(|file| file.zxid > zxid))?;

    let logs = list_logs(disk, &layout.logs())?;
    remove_all(disk, &layout.logs(), logs.iter().filter(|file| file.zxid > zxid))?;
    match truncate_point(disk, &logs, zxid)? {
        Some(end) => truncate_file(disk, &end.path, end.bytes),
        None => Ok(()),
    }
}

/// Gives the new snapshot its name, archives the files that `label` covers, and treats all others as `old` says. After a
/// crash at any point it can be repeated.
fn redo_replace(
    disk: &dyn Disk,
    layout: &Layout,
    (zxid, compression): (Zxid, Compression),
    label: Option<ArchiveLabel>,
    old: OldFiles,
) -> Result<(), Error> {
    let dir = layout.snapshots();
    let (replacement, path) = (dir.join(REPLACEMENT), snapshot_path(&dir, zxid, compression));
    let (mut logs, mut snapshots) = (list_logs(disk, &layout.logs())?, list_snapshots(disk, &dir)?);
    let is_archived = |file: &mut NamedFile| label.is_some_and(|label| label.covers(file));
    let mut archived: Vec<_> =
        snapshots.extract_if(.., |file| file.zxid < zxid && is_archived(file)).collect();
    archived.extend(logs.extract_if(.., is_archived));

    // The empty tree of a new disk is not worth a copy.
    let has_data = !logs.is_empty() || snapshots.iter().any(|file| file.zxid > Zxid::ZERO);
    let kind = match old {
        OldFiles::Deleted | OldFiles::Archived { .. } => None,
        OldFiles::Superseded => has_data.then_some(CopyKind::Superseded),
        OldFiles::Replaced => has_data.then_some(CopyKind::Replaced),
        OldFiles::Damaged => Some(CopyKind::Damaged),
    };
    let mut copy = kind.map(|kind| SetAside::new(disk, layout, kind)).transpose()?;

    // After a crash the new snapshot may already have its name.
    if exists(disk, &replacement)? {
        // An old snapshot of the same name may have another tree.
        if let Some(copy) = copy.as_mut().filter(|_| snapshots.iter().any(|file| file.path == path)) {
            copy.take([&path])?;
        }
        disk.rename(&replacement, &path).map_err(Error::io("create", &path))?;
        sync_dir(disk, &dir)?;
    }

    // Nothing else goes unless the new snapshot is there.
    disk.reader(&path, 0).map_err(Error::io("read", &path))?;
    snapshots.retain(|file| file.path != path);

    // The steps below sync both directories. An archive whose successor goes is of no use any more.
    match label {
        Some(label) => archived.iter().rev().try_for_each(|file| label.archive(disk, &file.path))?,
        None => archive::remove_all(disk, &dir, &layout.logs())?,
    }

    let Some(mut copy) = copy else {
        remove_all(disk, &layout.logs(), logs.iter())?;
        return remove_all(disk, &dir, snapshots.iter());
    };

    let source = source_record::damaged_file(disk, layout);
    copy.take(logs.iter().chain(&snapshots).rev().map(|file| &file.path).chain(&source))?;
    let kept = copy.finish()?;
    if !kept.is_empty() {
        tracing::warn!(?kept, "data set aside: a snapshot has replaced it, and may lack writes that it has");
    }
    Ok(())
}

/// Removes files, the newest first, durably.
fn remove_all<'a>(
    disk: &dyn Disk,
    dir: &Path,
    files: impl DoubleEndedIterator<Item = &'a NamedFile>,
) -> Result<(), Error> {
    for file in files.rev() {
        disk.remove(&file.path).map_err(Error::io("remove", &file.path))?;
    }
    sync_dir(disk, dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_parsed_strictly() {
        assert_eq!(parse(b"truncate 1f\n"), Some(Marker::Truncate(Zxid(0x1f))));
        assert_eq!(parse(b"replace 0\n"), Some(Marker::Replace(Zxid(0), Compression::None)));
        assert_eq!(parse(b"replace a.gz\n"), Some(Marker::Replace(Zxid(10), Compression::Gzip)));
        assert_eq!(parse(b"truncate a.gz\n"), None);
        for bytes in [&b"truncate 1f"[..], b"", b"cut 1\n", b"replace \n", b"replace x\n", b"\xff 1\n"] {
            assert_eq!(parse(bytes), None);
        }
    }
}
