//! Which files a start from a snapshot needs, and which ones the settings keep. Pure, like the plan that asks.

use super::Retention;
use super::inventory::{DataFile, Inventory, Usage};
use quorate_base::Zxid;

/// Splits the logs into those that a replay from `base` does not need, and the rest. The rest begins with the last log
/// that may have the successor of `base`.
pub(super) fn split_logs(logs: &[DataFile], base: Zxid) -> (&[DataFile], &[DataFile]) {
    logs.split_at(logs.partition_point(|log| log.zxid() <= base).saturating_sub(1))
}

/// Returns the files that no start from the snapshot at `oldest_kept` or a later one needs: snapshots, then logs.
pub(super) fn older_than<'a>(
    snapshots: &'a [DataFile],
    logs: &'a [DataFile],
    oldest_kept: Zxid,
) -> Vec<&'a DataFile> {
    snapshots.iter().filter(|file| file.zxid() < oldest_kept).chain(split_logs(logs, oldest_kept).0).collect()
}

/// Goes back from the snapshot `oldest_counted` to the first one that is old enough, or to the last one that fits.
pub(super) fn oldest_retained(
    snapshots: &[DataFile],
    logs: &[DataFile],
    oldest_counted: Zxid,
    history: Option<Retention>,
) -> Zxid {
    let Some(history) = history else { return oldest_counted };
    let (mut oldest, mut bytes) = (oldest_counted, 0);
    for older in snapshots.iter().rev().filter(|file| file.zxid() < oldest_counted) {
        // A snapshot has no time, but it is not newer than the start of the next log.
        let next_log = logs.iter().find(|log| log.zxid() > oldest);
        let is_old_enough =
            next_log.and_then(|log| log.start_ms).is_some_and(|time| time <= history.since_ms);

        // Going back one snapshot costs that file, and the logs that only it needs.
        let its_logs = &split_logs(logs, oldest).0[split_logs(logs, older.zxid()).0.len()..];
        bytes += Usage::of(its_logs.iter().chain([older])).total();
        if is_old_enough || bytes > history.bytes_max {
            break;
        }
        oldest = older.zxid();
    }
    oldest
}

/// Returns the orphans, and the archived files that a purge would remove if they had never been renamed. No snapshot has
/// to be read for that, since no start depends on the archive.
pub(super) fn expired_archive(files: &Inventory, keep: usize, history: Option<Retention>) -> Vec<&DataFile> {
    if files.archive.is_empty() {
        return Vec::new();
    }

    let with_archived = |is_log, current: &[DataFile]| {
        let archived =
            files.archive.iter().filter(|entry| entry.successor.is_some() && entry.is_log == is_log);
        Vec::from_iter(archived.map(|entry| &entry.file).chain(current).cloned())
    };
    let (snapshots, logs) = (with_archived(false, &files.snapshots), with_archived(true, &files.logs));

    let mut zxids: Vec<Zxid> = snapshots.iter().rev().map(DataFile::zxid).collect();
    zxids.dedup();
    let oldest_kept =
        zxids.get(keep - 1).map_or(Zxid::NONE, |oldest| oldest_retained(&snapshots, &logs, *oldest, history));

    // A purge keeps the last log before a snapshot, but an archived log does not lead to its successor.
    let older = older_than(&snapshots, &logs, oldest_kept);
    let expired = files.archive.iter().filter(|entry| {
        entry.successor.is_none_or(|successor| successor <= oldest_kept) || older.contains(&&entry.file)
    });
    expired.map(|entry| &entry.file).collect()
}
