//! The files that stay for the tools of the past after a leader's snapshot.

use std::ops::ControlFlow;

use super::*;
use crate::past::PastFiles;
use crate::restore::{BackupInfo, restore};
use crate::sim_disk::CrashLoss;
use crate::space::{Housekeeping, Retention};
use quorate_base::{Lineage, LineageId, LogState, Origin, PurgeScope};

const MIB: u64 = 1 << 20;

fn set_lineage(id: u64) -> Write {
    let lineage = Lineage { id: LineageId(id), epoch: Epoch(0), origin: Origin::Empty };
    Write::State(DiskState::new(DiskCondition::Complete, Some(lineage)).into())
}

fn archived(committed: i64) -> OldFiles {
    OldFiles::Archived { history: LineageId(1), committed: Zxid(committed) }
}

/// A member that had txns 1 to 8, of which 6 were committed, and then got the snapshot at 20, and txns 21 and 22.
fn after_snap() -> (SimDisk, Store) {
    let disk = written();
    let (mut store, _) = open(&disk);
    perform(&mut store, [set_lineage(1), replace(20, archived(6))].into_iter().chain(appends(21..=22)))
        .unwrap();
    (disk, store)
}

/// The txns that the tools see.
fn past(disk: &SimDisk) -> Vec<i64> {
    let mut zxids = Vec::new();
    let visit = |txn: crate::past::PastTxn| {
        zxids.push(txn.zxid.0);
        ControlFlow::Continue(())
    };
    PastFiles::list(disk, &layout()).unwrap().visit_from(Zxid::ZERO, visit).unwrap();
    zxids
}

/// The original names of the archived files.
fn archive(disk: &SimDisk) -> Vec<String> {
    let paths = names(disk).into_iter().filter(|path| path.contains("/version-2/quorate-archive."));
    paths.map(|path| path.splitn(3, '.').last().unwrap().to_owned()).collect()
}

fn leave_free(disk: &SimDisk, bytes: u64) {
    disk.set_faults(DiskFaults::default());
    let used = u64::MAX - disk.space(Path::new("/")).unwrap().free_bytes;
    disk.set_faults(DiskFaults { capacity_bytes: Some(used + bytes), ..DiskFaults::default() });
}

fn snapshot(store: &mut Store, zxid: i64) {
    store.roll().unwrap();
    store.snapshots().write(Zxid(zxid), 8, |out| out.write_all(OTHER)).unwrap();
}

#[test]
fn tools_see_the_committed_txns_of_the_archive_and_a_start_sees_none() {
    let (disk, mut store) = after_snap();
    perform(&mut store, [replace(30, archived(21)), append(Zxid(31))]).unwrap();
    drop(store);
    disk.crash();
    assert_eq!(past(&disk), [1, 2, 3, 4, 5, 6, 21, 31]);

    let (store, found) = open(&disk);
    assert_eq!((zxids(&found), found.snapshot.unwrap().zxid), (vec![31], Zxid(30)));
    let for_learner = quorate_base::LogPosition { after: Zxid(4), at: None };
    assert!(store.snapshots().read_log(for_learner, 1_000).is_err());
}

#[test]
fn no_tree_is_built_across_the_gap_even_if_the_snapshot_after_it_is_damaged() {
    let (disk, _store) = after_snap();
    let files_for = |zxid| {
        let files = PastFiles::list(&disk, &layout()).unwrap().files_for(Zxid(zxid), Zxid(zxid)).unwrap();
        files.into_iter().flatten().map(|(name, _)| name).collect::<Vec<_>>()
    };
    assert_eq!([files_for(6), files_for(22)], [["snapshot.4", "log.5"], ["snapshot.14", "log.15"]]);

    disk.flip_bit(&data("snapshot.14"), 20, 1);
    assert_eq!(files_for(22), [""; 0]);
}

#[test]
fn power_loss_at_any_step_keeps_the_committed_past_and_sets_nothing_aside() {
    for (seed, loss) in
        [CrashLoss::All, CrashLoss::Nothing, CrashLoss::Any, CrashLoss::Tail].into_iter().enumerate()
    {
        for ops in 0.. {
            let disk = written().copy(seed as u64 ^ ops << 8);
            let (mut store, _) = open(&disk);
            perform(&mut store, [set_lineage(1)]).unwrap();
            disk.power_off_after(ops);
            let done = perform(&mut store, [replace(20, archived(6))]);
            drop(store);
            disk.crash_with(loss);

            let last = open(&disk).1.last_zxid();
            assert!(last == Zxid(20) || last == Zxid(8) && done.is_err(), "{loss:?} after {ops}");
            assert_eq!(
                past(&disk),
                Vec::from_iter(1..=if last == Zxid(20) { 6 } else { 8 }),
                "{loss:?} after {ops}"
            );
            assert!(!names(&disk).concat().contains("superseded"), "{loss:?} after {ops}");
            if done.is_ok() {
                break;
            }
        }
    }
}

#[test]
fn archiving_takes_as_many_operations_as_deleting() {
    let ops = |old| {
        let disk = written();
        let (mut store, before) = (open(&disk).0, disk.ops());
        perform(&mut store, [replace(20, old)]).unwrap();
        disk.ops() - before
    };
    assert_eq!(ops(archived(6)), ops(OldFiles::Deleted));
}

#[test]
fn archive_ends_with_its_lineage_or_its_successor() {
    // What a release without the archive leaves behind: another lineage, or other files with the same one.
    let (disk, mut store) = after_snap();
    perform(&mut store, [set_lineage(2)]).unwrap();
    assert_eq!(past(&disk), [21, 22]);

    let (disk, mut store) = after_snap();
    snapshot(&mut store, 22);
    disk.remove(&data("snapshot.14")).unwrap();
    assert_eq!(past(&disk), [21, 22]);
    assert_eq!((store.snapshots().purge(30).unwrap().len(), archive(&disk).len()), (4, 0));

    let (disk, mut store) = after_snap();
    perform(&mut store, [replace(20, OldFiles::Replaced)]).unwrap();
    assert_eq!(archive(&disk), [""; 0]);

    let (disk, store) = after_snap();
    drop(store);
    let (epoch, epoch_min, origin) = (None, Epoch(0), Origin::Restore);
    let copy = BackupInfo { digest: 9, saved_digest: 9, last: Zxid(4), epoch, epoch_min, origin };
    restore(Arc::new(disk.clone()), &layout(), copy, &Default::default(), |out| out.write_all(OTHER))
        .unwrap();
    assert_eq!(archive(&disk), [""; 0]);
}

#[test]
fn purge_counts_archived_snapshots_and_keeps_them_for_the_history_time() {
    let (disk, mut store) = after_snap();
    let purge = |store: &Store, history, needed_after| {
        let state = LogState { needed_after, scope: PurgeScope::Redundant, ..LogState::default() };
        let server =
            Housekeeping { is_purging: true, is_purge_due: true, history, state, ..Housekeeping::default() };
        store.snapshots().keep_house(&server).unwrap();
        archive(&disk).join(" ")
    };
    let all = "snapshot.0 snapshot.4 log.1 log.5";
    assert_eq!(purge(&store, None, None), all);

    // The time of each txn is 0.
    snapshot(&mut store, 22);
    assert_eq!(
        purge(&store, Some(Retention { since_ms: -1, bytes_max: u64::MAX, is_custom: true }), None),
        all
    );
    assert_eq!(purge(&store, None, Some(Zxid::NONE)), all, "a download is running");
    assert_eq!(purge(&store, None, None), "snapshot.4 log.1 log.5");

    perform(&mut store, appends(23..=23)).unwrap();
    snapshot(&mut store, 23);
    assert_eq!(store.snapshots().purgeable(3).unwrap().len(), 3);
    assert_eq!(
        purge(&store, Some(Retention { since_ms: 1, bytes_max: u64::MAX, is_custom: true }), None),
        ""
    );
    assert_eq!(past(&disk), [21, 22, 23]);
}

#[test]
fn archive_goes_oldest_first_when_space_is_short() {
    let (disk, store) = after_snap();
    let fit_archive = |tree_bytes| {
        let state = LogState { tree_bytes, ..LogState::default() };
        store.snapshots().keep_house(&Housekeeping { state, ..Housekeeping::default() }).unwrap().removals
    };
    leave_free(&disk, 8 * MIB);
    assert!(fit_archive(MIB).is_empty());

    // There is room for two such trees, but one byte too few for the archive.
    let archived = disk.files().into_iter().filter(|(path, _)| path.to_str().unwrap().contains("archive"));
    let volume = store.snapshots().volumes().unwrap().snapshots;
    let spare = volume.usable_bytes() - volume.reserve_bytes.max(MIB);
    let tree_bytes = (spare - archived.map(|(_, bytes)| bytes).sum::<u64>()) / 2 + 1;
    fit_archive(tree_bytes);
    assert_eq!(archive(&disk), ["snapshot.4", "log.1", "log.5"]);

    leave_free(&disk, MIB / 2);
    fit_archive(0);
    assert_eq!((archive(&disk).len(), past(&disk)), (0, vec![21, 22]));
}

#[test]
fn refill_that_fits_only_without_the_archive_succeeds() {
    let large = |zxid: i64, committed| {
        let body = SnapshotBody::new(|out| out.write_all(&vec![1; 2 * MIB as usize]));
        Write::Replace { zxid: Zxid(zxid), body, digest: 3, old: archived(committed) }
    };
    let (disk, mut store) = after_snap();
    perform(&mut store, [large(30, 22), large(40, 30)]).unwrap();

    leave_free(&disk, MIB / 2);
    perform(&mut store, [large(50, 40)]).unwrap();
    assert_eq!(archive(&disk), [""; 0], "without room, the old files are deleted");
}
