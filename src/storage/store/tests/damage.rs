//! Unsynced, damaged and missing files, which a start makes durable, refuses or sets aside.
//!
//! In: disks as a killed process, a failed sync, a power failure or a defect leaves them. Out: the recovered state.
//!
//! Invariants:
//! * a member of an ensemble starts with each of them, and records whether acknowledged txns may be missing.
//!
//! See also: crashes during the recovery (`crash`).

use super::*;
use crate::sim_disk::CrashLoss;

fn member() -> Options {
    Options { damage: OnDamage::SetAside, ..options() }
}

/// A txn that fills about a third of a block.
fn long(zxid: i64) -> Write {
    let mut txn = vec![7; 1_500];
    txn[12..20].copy_from_slice(&zxid.to_be_bytes());
    Write::Append { zxid: Zxid(zxid), txn: txn.into() }
}

/// A server with txns 1 to 8 in two files, and snapshots 0 and 4.
fn written() -> SimDisk {
    let disk = SimDisk::new(1);
    let (mut store, _) = open(&disk);
    perform(&mut store, appends(1..=4)).unwrap();
    store.roll().unwrap();
    store.snapshots().write(Zxid(4), 8, |out| out.write_all(OTHER)).unwrap();
    perform(&mut store, appends(5..=8)).unwrap();
    disk
}

/// Starts a member. Returns the snapshot, the txns after it, and the files that were set aside.
fn found_by_member(disk: &SimDisk) -> (Option<i64>, Vec<i64>, Vec<String>) {
    let (store, recovered) = open_with(disk, member()).unwrap();
    assert_eq!(recovered.incomplete, Some(IncompleteHistory::LOST));
    drop(store);
    disk.crash();
    let (_, again) = open_with(disk, member()).unwrap();
    assert_eq!(again, recovered, "a second start finds the same");
    let aside = names(disk).into_iter().filter(|path| path.contains("damaged-")).collect();
    (recovered.snapshot.as_ref().map(|it| it.zxid.0), zxids(&recovered), aside)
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
        assert_eq!(zxids(&recovered), expected, "killed: {is_killed}, preallocated: {prealloc_bytes}");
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
        assert_eq!(zxids(&open(&disk).1), [1, 2, 3], "seed {seed}");
    }
    assert!(retried > 10, "only {retried} starts failed");
}

#[test]
fn member_starts_whichever_block_of_the_last_batch_is_missing() {
    let (mut incomplete, mut whole) = (0, 0);
    for missing in 0..6 {
        let disk = SimDisk::new(1);
        let options = |damage| Options { prealloc_bytes: 1 << 16, damage, ..Options::default() };
        let (mut store, _) = open_with(&disk, options(OnDamage::SetAside)).unwrap();
        perform(&mut store, (1..=4).map(long)).unwrap();
        let path = Path::new("/log/version-2/log.1");
        let before = disk.read(path).unwrap();
        perform(&mut store, (5..=16).map(long)).unwrap();
        let mut after = disk.read(path).unwrap();
        drop(store);
        let block = (4 * 1_513 / 4_096 + missing) * 4_096;
        after[block..block + 4_096].copy_from_slice(&before[block..block + 4_096]);
        disk.put(path, &after);
        let refused = open_with(&disk.copy(1), options(OnDamage::Refuse)).err();
        let (_, found) = open_with(&disk, options(OnDamage::SetAside)).unwrap();
        assert!(zxids(&found).starts_with(&[1, 2, 3, 4]), "block {missing}");
        assert_eq!(found.incomplete, refused.is_some().then_some(IncompleteHistory::LOST), "block {missing}");
        match refused {
            Some(error) => {
                incomplete += 1;
                let remedy =
                    "with `quorate log cut --at-damage --in-place /log/version-2/log.1`, or restore a backup";
                assert!(error.to_string().contains(remedy), "{error}");
                assert!(disk.read(Path::new("/log/damaged-1/log.1")).unwrap() == after, "no byte is lost");
            }
            None => whole += 1,
        }
    }
    assert!(incomplete > 3 && whole > 0, "{incomplete} {whole}");
}

#[test]
fn member_keeps_the_txns_before_damage_and_sets_later_files_aside() {
    let disk = written();
    disk.flip_bit(Path::new("/log/version-2/log.5"), 16 + 2 * 53 + 20, 0);
    let aside = ["/log/damaged-1/log.5"].map(str::to_owned);
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6], aside.to_vec()));

    // The snapshot at 4 cannot be used, and without it the history ends in the first log.
    let disk = written();
    disk.flip_bit(Path::new("/data/version-2/snapshot.4"), 20, 0);
    disk.flip_bit(Path::new("/log/version-2/log.1"), 16 + 2 * 53 + 20, 0);
    let aside = ["/data/damaged-1/snapshot.4", "/log/damaged-1/log.1", "/log/damaged-1/log.5"];
    assert_eq!(found_by_member(&disk), (Some(0), vec![1, 2], aside.map(str::to_owned).to_vec()));
}

#[test]
fn member_whose_log_ends_before_a_snapshot_keeps_that_snapshot() {
    for lost in [&["log.1", "log.5"][..], &["log.5"]] {
        let disk = written();
        let log = Path::new("/log/version-2/log.1");
        disk.put(log, &disk.read(log).unwrap()[..16 + 3 * 53]);
        for name in lost {
            disk.remove(&Path::new("/log/version-2").join(name)).unwrap();
        }
        let (snapshot, txns, aside) = found_by_member(&disk);
        assert_eq!((snapshot, txns), (Some(4), vec![]));
        assert!(aside.contains(&"/data/damaged-1/snapshot.0".to_owned()), "{aside:?}");
        assert!(names(&disk).iter().all(|path| !path.contains("version-2/log.")));
    }
}

#[test]
fn member_missing_txns_of_a_fuzzy_snapshot_falls_back_to_an_older_one() {
    let disk = written();
    // A fuzzy snapshot of Apache ZooKeeper: begun at txn 6, and complete at txn 12.
    let head = SnapshotMeta { zxid: Zxid(12), digest: 7, compression: Compression::None };
    let path = Path::new("/data/version-2/snapshot.6");
    write_file(&disk, path, head, |out| out.write_all(OTHER)).unwrap();
    let aside = vec!["/data/damaged-1/snapshot.6".to_owned()];
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], aside));
}

#[test]
fn member_without_a_usable_snapshot_starts_empty_and_without_a_vote() {
    for missing in ["snapshot.0", "snapshot.4"] {
        let disk = written();
        for snapshot in ["snapshot.0", "snapshot.4"] {
            let path = Path::new("/data/version-2").join(snapshot);
            if snapshot == missing { disk.remove(&path).unwrap() } else { disk.flip_bit(&path, 20, 0) }
        }
        let (snapshot, txns, aside) = found_by_member(&disk);
        assert_eq!((snapshot, txns, aside.len()), (None, vec![], 3), "{aside:?}");
        let trusting = Options { trust_empty: true, ..member() };
        assert!(!open_with(&disk, trusting).unwrap().1.may_vote);
    }
}

#[test]
fn member_sets_unreadable_epochs_and_markers_aside() {
    let disk = written();
    disk.put(Path::new("/data/version-2/acceptedEpoch"), b"x");
    let aside = vec!["/data/damaged-1/acceptedEpoch".to_owned()];
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], aside));

    let disk = written();
    disk.put(Path::new("/data/version-2/quorate-refusal"), b"x");
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], vec![]));

    let disk = written();
    disk.put(Path::new("/data/version-2/currentEpoch"), b"x");
    disk.put(Path::new("/data/version-2/quorate-refusal"), b"x");
    disk.put(Path::new("/log/version-2/quorate-marker"), b"x");
    let aside = ["/data/damaged-1/currentEpoch", "/log/damaged-1/quorate-marker"];
    assert_eq!(found_by_member(&disk), (Some(4), vec![5, 6, 7, 8], aside.map(str::to_owned).to_vec()));
}

#[test]
fn standalone_server_replaces_unreadable_epochs() {
    let disk = written();
    for text in ["", "x"] {
        disk.put(Path::new("/data/version-2/currentEpoch"), text.as_bytes());
        let (_, recovered) = open_with(&disk, Options::default()).unwrap();
        assert_eq!((recovered.last_zxid(), recovered.may_vote), (Zxid(8), true));
        assert_eq!(disk.read(Path::new("/data/version-2/currentEpoch")).unwrap(), b"0");
    }
}

#[test]
fn member_on_a_full_disk_starts_with_damage() {
    let disk = written();
    disk.flip_bit(Path::new("/log/version-2/log.5"), 16 + 2 * 53 + 20, 0);
    disk.set_faults(DiskFaults { capacity_bytes: Some(0), ..DiskFaults::default() });
    let (_, recovered) = open_with(&disk, member()).unwrap();
    assert_eq!((recovered.last_zxid(), recovered.incomplete), (Zxid(4), Some(IncompleteHistory::LOST)));
}

#[test]
fn disk_after_snapshot_sync_or_crash_is_complete() {
    let disk = written();
    let (mut store, _) = open_with(&disk, member()).unwrap();
    let body = Bytes::from_static(OTHER);
    perform(&mut store, [Write::Replace { zxid: Zxid(50), body, digest: 3 }]).unwrap();
    drop(store);
    disk.crash();
    let (mut store, recovered) = open_with(&disk, member()).unwrap();
    assert_eq!((recovered.last_zxid(), recovered.incomplete), (Zxid(50), None));
    perform(&mut store, appends(51..=52)).unwrap();
    store.snapshots().write(Zxid(52), 8, |out| out.write_all(OTHER)).unwrap();
    drop(store);
    let (_, recovered) = open_with(&disk, member()).unwrap();
    assert_eq!((recovered.last_zxid(), recovered.incomplete), (Zxid(52), None));
}
