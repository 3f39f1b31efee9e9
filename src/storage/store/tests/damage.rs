//! Unsynced, damaged and missing files, which a start makes durable, refuses or reports.
//!
//! In: disks as a killed process, a failed sync, a power failure or a defect leaves them. Out: the recovered state.
//!
//! Invariants:
//! * a member of an ensemble starts with each of them, and changes no file of a damaged disk.
//!
//! See also: crashes during the recovery (`crash`).

use super::*;
use crate::sim_disk::CrashLoss;
use crate::state::synced_mark::SyncedMark;

/// A txn that fills about a third of a block.
fn long(zxid: i64) -> Write {
    let mut txn = vec![7; 1_500];
    txn[12..20].copy_from_slice(&zxid.to_be_bytes());
    Write::Append { zxid: Zxid(zxid), txn: txn.into() }
}

/// Starts a member with a damaged disk. Returns the snapshot, the txns after it, and the last txn that it has had.
fn found_by_member(disk: &SimDisk) -> (Option<i64>, Vec<i64>, i64) {
    let history = || {
        let mut files = contents(disk);
        files.retain(|(path, _)| *path != data("quorate-state"));
        files
    };
    let before = history();
    let (_, recovered) = open_with(disk, member()).unwrap();
    assert_eq!(recovered.state.condition, DiskCondition::Damaged);
    assert!(history() == before, "no file changes");
    let (_, again) = open_with(disk, member()).unwrap();
    assert_eq!(again, recovered, "a second start finds the same");
    (recovered.snapshot.as_ref().map(|it| it.zxid.0), zxids(&recovered), recovered.reached.0)
}

#[test]
fn unsynced_tail_is_made_durable_at_startup() {
    let at = |epoch: u32, counter: u32| Zxid::new(Epoch(epoch), counter);
    let epochs = |epoch| Write::Epochs(Epochs { accepted: Epoch(epoch), current: Epoch(epoch) });
    for (is_killed, prealloc_bytes) in [(true, 0), (true, 1 << 16), (false, 0), (false, 1 << 16)] {
        let options = || Options { prealloc_bytes, ..Options::default() };
        let disk = SimDisk::new(1);
        let (mut store, _) = open_with(&disk, options()).unwrap();
        perform(&mut store, [epochs(1), append(at(1, 1)), append(at(1, 2))]).unwrap();
        if is_killed {
            // A buffer of this size is written at once, before the sync.
            let mut txn = vec![7; 1 << 20];
            txn[12..20].copy_from_slice(&at(1, 3).0.to_be_bytes());
            store.log.append(at(1, 3), &txn).unwrap();
        } else {
            disk.set_faults(DiskFaults { sync_per_mille: 1_000, ..DiskFaults::default() });
            perform(&mut store, [append(at(1, 3))]).unwrap_err();
            // The syncs of the next start fail, too.
            drop(store);
            open_with(&disk, options()).unwrap_err();
            disk.set_faults(DiskFaults::default());
            store = open_with(&disk, options()).unwrap().0;
        }
        drop(store); // the page cache survives the end of the process

        let (mut store, recovered) = open_with(&disk, options()).unwrap();
        assert_eq!(recovered.last_zxid(), at(1, 3));
        // The server votes with this txn, and joins epoch 2.
        perform(&mut store, [epochs(2), append(at(2, 1)), append(at(2, 2))]).unwrap();
        drop(store);
        disk.crash_with(CrashLoss::All);
        let (_, recovered) = open_with(&disk, options()).unwrap();
        let expected = [at(1, 1), at(1, 2), at(1, 3), at(2, 1), at(2, 2)].map(|zxid| zxid.0);
        let held = &expected[recovered.applied_count..];
        assert_eq!(zxids(&recovered), held, "killed: {is_killed}, preallocated: {prealloc_bytes}");
        assert!(names(&disk).iter().all(|path| !path.contains("unsynced") && !path.contains("quorate-log")));
    }
}

#[test]
fn startup_rewrites_the_tail_if_its_sync_fails() {
    let mut retried = 0;
    for seed in 0..60 {
        let disk = SimDisk::new(seed);
        let (mut store, _) = open(&disk);
        perform(&mut store, appends(1..=2)).unwrap();
        store
            .log
            .append(Zxid(3), &{
                let mut txn = vec![7; 1 << 20];
                txn[12..20].copy_from_slice(&3i64.to_be_bytes());
                txn
            })
            .unwrap();
        drop(store);
        disk.set_faults(DiskFaults { sync_per_mille: 500, ..DiskFaults::default() });
        while open_with(&disk, options()).is_err() {
            retried += 1;
        }
        disk.set_faults(DiskFaults::default());
        disk.crash_with(CrashLoss::All);
        let recovered = open(&disk).1;
        assert_eq!((recovered.applied_count, zxids(&recovered)), (2, vec![3]), "seed {seed}");
    }
    assert!(retried > 10, "only {retried} starts failed");
}

/// A server that has synced txns 1 to 4, and of whose next batch, up to 16, one block is missing. Its mark is at `marked`.
fn with_hole(missing: usize, marked: i64) -> SimDisk {
    let disk = SimDisk::new(1);
    let (mut store, _) = open_with(&disk, Options { prealloc_bytes: 1 << 16, ..options() }).unwrap();
    perform(&mut store, (1..=4).map(long)).unwrap();
    let before = disk.read(&log("log.1")).unwrap();
    perform(&mut store, (5..=16).map(long)).unwrap();
    drop(store);

    let mut after = disk.read(&log("log.1")).unwrap();
    let block = (4 * 1_513 / 4_096 + missing) * 4_096;
    after[block..block + 4_096].copy_from_slice(&before[block..block + 4_096]);
    disk.put(&log("log.1"), &after);
    SyncedMark::create(&disk, &layout().snapshots(), Zxid(marked)).unwrap();
    disk
}

#[test]
fn hole_in_an_unsynced_batch_is_complete_and_leaves_a_copy() {
    for (missing, options) in (0..4).flat_map(|missing| [(missing, member()), (missing, options())]) {
        let disk = with_hole(missing, 4);
        let torn = disk.read(&log("log.1")).unwrap();
        for _ in 0..2 {
            let (_, found) = open_with(&disk, options.clone()).unwrap();
            assert!(
                found.state.condition.is_complete() && zxids(&found).starts_with(&[1, 2, 3, 4]),
                "{missing}"
            );
        }
        assert!(
            disk.read(Path::new("/log/damaged-1/log.1")).unwrap() == torn[..16 + 16 * 1_513],
            "{missing}"
        );
    }
}

#[test]
fn hole_is_damage_before_the_mark_or_without_a_state() {
    for disk in (0..4).flat_map(|missing| [with_hole(missing, 16), without_state(with_hole(missing, 4))]) {
        let remedy = "`quorate log cut --at-damage --in-place /log/version-2/log.1`, restore a backup";
        assert!(refusal(&disk).contains(remedy), "{}", refusal(&disk));
        let (_, txns, reached) = found_by_member(&disk);
        assert!(txns.starts_with(&[1, 2, 3, 4]) && reached == 16, "{txns:?} {reached}");
    }
}

#[test]
fn member_loads_the_txns_before_damage_and_knows_how_far_they_reached() {
    for prepare in [std::convert::identity, without_state] {
        let disk = prepare(written());
        disk.flip_bit(&log("log.5"), 16 + 2 * 53 + 20, 0);
        assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6], 8));

        // Deleting the damaged file does not hide the loss.
        disk.remove(&log("log.5")).unwrap();
        assert_eq!(found_by_member(&disk), (Some(4), vec![], 8));

        // The snapshot at 4 cannot be used, and without it the history ends in the first log.
        let disk = prepare(written());
        disk.flip_bit(&data("snapshot.4"), 20, 0);
        disk.flip_bit(&log("log.1"), 16 + 2 * 53 + 20, 0);
        assert_eq!(found_by_member(&disk), (Some(0), vec![1, 2], 8));
    }
}

#[test]
fn log_that_ends_before_a_snapshot_is_damage_without_a_state() {
    for lost in [&["log.1", "log.5"][..], &["log.5"]] {
        let disk = without_state(written());
        disk.put(&log("log.1"), &disk.read(&log("log.1")).unwrap()[..16 + 3 * 53]);
        lost.iter().for_each(|name| disk.remove(&log(name)).unwrap());
        assert_eq!(found_by_member(&disk), (Some(4), vec![], 4));
    }
}

#[test]
fn member_missing_txns_of_a_fuzzy_snapshot_falls_back_to_an_older_one() {
    let disk = written();
    // A fuzzy snapshot of Apache ZooKeeper: begun at txn 6, and complete at txn 12.
    let head = SnapshotMeta { zxid: Zxid(12), digest: 7, compression: Compression::None };
    write_file(&disk, &data("snapshot.6"), head, |out| out.write_all(OTHER)).unwrap();
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], 8));
}

#[test]
fn member_without_a_usable_snapshot_starts_empty_and_without_a_vote() {
    for missing in ["snapshot.0", "snapshot.4"] {
        let disk = written();
        for snapshot in ["snapshot.0", "snapshot.4"] {
            let path = data(snapshot);
            if snapshot == missing { disk.remove(&path).unwrap() } else { disk.flip_bit(&path, 20, 0) }
        }
        assert_eq!(found_by_member(&disk), (None, vec![], 8));
        let trusting = Options { trust_empty: true, ..member() };
        assert_eq!(open_with(&disk, trusting).unwrap().1.state.condition, DiskCondition::Damaged);
    }
}

#[test]
fn invalid_small_file_is_damage_until_the_history_is_replaced() {
    let source = PathBuf::from("/data/quorate-source");
    for path in [data("acceptedEpoch"), data("quorate-state"), log("quorate-marker"), source] {
        let disk = without_state(written());
        disk.put(&path, b"x");
        assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], 8), "{path:?}");

        let (mut store, _) = open_with(&disk, member()).unwrap();
        perform(&mut store, [replace(9, OldFiles::Damaged), set_condition(DiskCondition::Complete)]).unwrap();
        drop(store);
        assert_eq!(condition(&disk), DiskCondition::Complete, "{path:?}");
    }
}

#[test]
fn standalone_server_replaces_unreadable_epochs() {
    for text in ["", "x"] {
        let disk = without_state(written());
        disk.put(Path::new("/data/version-2/currentEpoch"), text.as_bytes());
        let (_, recovered) = open_with(&disk, Options::default()).unwrap();
        assert_eq!((recovered.last_zxid(), recovered.state.condition.is_complete()), (Zxid(8), true));
        assert_eq!(disk.read(Path::new("/data/version-2/currentEpoch")).unwrap(), b"0");
    }
}

#[test]
fn member_on_a_full_disk_starts_with_and_without_damage() {
    for prepare in [std::convert::identity, without_state] {
        let disk = prepare(written());
        disk.set_faults(DiskFaults { capacity_bytes: Some(0), ..DiskFaults::default() });
        assert_eq!(condition(&disk), DiskCondition::Complete);
        disk.flip_bit(&log("log.5"), 16 + 2 * 53 + 20, 0);
        let (_, recovered) = open_with(&disk, member()).unwrap();
        assert_eq!((recovered.last_zxid(), recovered.state.condition), (Zxid(6), DiskCondition::Damaged));
    }
}
