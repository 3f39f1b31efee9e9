//! Plans on a simulated disk, with the executor and real files.

mod properties;

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::layout::{list_logs, list_snapshots};
use crate::sim_disk::{DiskFaults, SimDisk};
use crate::{Disk, Error, Layout, OnDamage, Options, Snapshots, Store};
use quorate_base::{
    Compression, OldFiles, Recovered, ServerId, SnapshotBody, StateDecoder, Write, WriteSeq, Zxid,
};

const EMPTY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/'];
/// The size of each txn, and of the trees that are not empty.
const UNIT: u64 = 100_000;

fn open_with(disk: &SimDisk, compression: Compression) -> (Store, Recovered) {
    let options = Options {
        prealloc_bytes: 0,
        reserve_bytes: 0,
        damage: OnDamage::Report,
        compression,
        ..Options::default()
    };
    let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
    Store::open(Arc::new(disk.clone()), layout, options, &StateDecoder::unread(EMPTY)).unwrap()
}

fn open(disk: &SimDisk) -> (Store, Recovered) {
    open_with(disk, Compression::None)
}

/// Returns a txn whose time is ten times its zxid.
fn append(zxid: i64, bytes: u64) -> (WriteSeq, Write) {
    let mut txn = vec![1; bytes as usize];
    txn[12..20].copy_from_slice(&zxid.to_be_bytes());
    txn[20..28].copy_from_slice(&(zxid * 10).to_be_bytes());
    (WriteSeq(zxid as u64), Write::Append { zxid: Zxid(zxid), txn: txn.into() })
}

fn body(bytes: u64) -> impl Fn(&mut dyn std::io::Write) -> std::io::Result<()> + Send + Sync {
    move |out| out.write_all(&vec![0; bytes as usize]).and_then(|()| out.write_all(EMPTY))
}

/// Performs a script: `a` appends a txn, `r` rolls the log, `s` writes an empty snapshot, and `S` a large one.
fn store_after(disk: &SimDisk, script: &str) -> Store {
    let (mut store, mut zxid) = (open(disk).0, 0);
    for step in script.chars() {
        match step {
            'a' => {
                zxid += 1;
                store.perform(&[append(zxid, UNIT)]).unwrap();
            }
            'r' => store.roll().unwrap(),
            _ => store.snapshots().write(Zxid(zxid), 1, body(if step == 'S' { UNIT } else { 0 })).unwrap(),
        }
    }
    store
}

fn logs(files: &Snapshots) -> Vec<i64> {
    list_logs(&*files.disk, &files.log_dir).unwrap().iter().map(|log| log.zxid.0).collect()
}

fn snapshots(files: &Snapshots) -> Vec<i64> {
    list_snapshots(&*files.disk, &files.dir).unwrap().iter().map(|file| file.zxid.0).collect()
}

fn leave_free(disk: &SimDisk, bytes: u64) {
    disk.set_faults(DiskFaults::default());
    let used = u64::MAX - disk.space(Path::new("/")).unwrap().free_bytes;
    disk.set_faults(DiskFaults { capacity_bytes: Some(used + bytes), ..DiskFaults::default() });
}

fn purging() -> Housekeeping {
    let state = LogState { scope: PurgeScope::Redundant, ..LogState::default() };
    Housekeeping { is_purging: true, snapshots_kept: 3, is_purge_due: true, state, ..Housekeeping::default() }
}

/// Asks for a snapshot that fits only if nearly every file goes, and returns the result.
fn write_large(disk: &SimDisk, files: &Snapshots, zxid: i64, bytes: u64) -> Result<(), Error> {
    leave_free(disk, 1_000);
    files.set_housekeeping(purging());
    files.write_final(Zxid(zxid), 1, body(bytes))
}

#[test]
fn history_is_retained_for_its_time_within_its_space() {
    let retained = |since_ms, bytes_max| {
        let files = store_after(&SimDisk::new(1), &"ars".repeat(10)).snapshots();
        files
            .keep_house(&Housekeeping {
                history: Some(Retention { since_ms, bytes_max, is_custom: false }),
                ..purging()
            })
            .unwrap();
        snapshots(&files)
    };
    assert_eq!(retained(55, u64::MAX), [4, 5, 6, 7, 8, 9, 10]);
    assert_eq!(retained(500, u64::MAX), [8, 9, 10]);
    assert_eq!(retained(0, 0), [8, 9, 10]);
    assert_eq!(retained(0, 5 * UNIT / 2), [6, 7, 8, 9, 10]);
}

#[test]
fn default_history_is_given_up_silently_on_a_tight_volume() {
    let purge = |history: Option<Retention>| {
        let disk = SimDisk::new(1);
        let files = store_after(&disk, &"ars".repeat(10)).snapshots();
        leave_free(&disk, 4 * UNIT);
        let purged = files.keep_house(&Housekeeping { history, ..purging() }).unwrap();
        (snapshots(&files), purged.removals[0].sacrifice)
    };
    let history = |is_custom| Some(Retention { since_ms: 0, bytes_max: u64::MAX, is_custom });
    assert_eq!(purge(None), (vec![8, 9, 10], Sacrifice::Expired));
    assert_eq!(purge(history(false)), purge(None));

    let (kept, sacrifice) = purge(history(true));
    assert!(kept.len() > 3 && sacrifice == Sacrifice::Retained, "{kept:?} {sacrifice:?}");
}

#[test]
fn purge_does_not_count_corrupt_snapshots_as_retained() {
    let disk = SimDisk::new(1);
    let files = store_after(&disk, &"ars".repeat(5)).snapshots();
    disk.flip_bit(&files.path(Zxid(3)), 20, 1);
    files.purge(1).unwrap();
    assert_eq!((snapshots(&files), logs(&files)), (vec![2, 3, 4, 5], vec![2, 3, 4, 5]));
}

#[test]
fn snapshot_in_two_formats_counts_once() {
    let disk = SimDisk::new(1);
    let open = |compression| Snapshots::new(Arc::new(disk.clone()), "/".into(), "/".into(), compression);
    for files in [Compression::None, Compression::Gzip, Compression::Snappy].map(open) {
        (3..5).for_each(|zxid| files.write(Zxid(zxid), 1, body(0)).unwrap());
        assert!(files.purge(3).unwrap().is_empty());
    }
    let files = open(Compression::None);
    (5..7).for_each(|zxid| files.write(Zxid(zxid), 1, body(0)).unwrap());
    assert_eq!(files.purge(3).unwrap().len(), 3, "every form of the oldest");
}

#[test]
fn purge_reads_each_snapshot_once() {
    let disk = SimDisk::new(1);
    let files = store_after(&disk, "arsarsars").snapshots();
    files.purge(3).unwrap();
    for zxid in 4..20 {
        disk.set_unreadable(&files.path(Zxid(zxid - 1)));
        files.write(Zxid(zxid), 1, body(0)).unwrap();
        files.keep_house(&purging()).unwrap();
        assert_eq!(snapshots(&files), [zxid - 2, zxid - 1, zxid]);
    }
    assert_eq!(files.read_backs().len(), 4, "results do not accumulate");
}

#[test]
fn snapshot_is_read_again_after_a_restart_or_a_change() {
    let changes: [fn(&SimDisk, &mut Snapshots); 4] = [
        |_, files| files.shared = Arc::default(),
        |_, files| files.write(Zxid(3), 1, body(0)).unwrap(),
        |_, files| *files.lock_generation() += 1,
        |disk, files| disk.put(&files.path(Zxid(3)), &[0; 30]),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let disk = SimDisk::new(1);
        let mut files = store_after(&disk, "arsarsars").snapshots();
        files.purge(3).unwrap();
        change(&disk, &mut files);
        disk.flip_bit(&files.path(Zxid(3)), 20, 1);
        files.write(Zxid(4), 1, body(0)).unwrap();
        assert!(files.purge(3).unwrap().is_empty(), "change {index}");
    }
}

#[test]
fn purge_keeps_what_fits_but_two_snapshots_and_the_txns_of_a_learner() {
    for (rounds, capacity, needed_after, oldest, sacrifice) in [
        (6, 9_000_000, None, 2, Sacrifice::Expired),
        (6, 700_000, None, 4, Sacrifice::Retained),
        (6, 700_000, Some(Zxid(3)), 3, Sacrifice::Retained),
        (3, 350_000, None, 2, Sacrifice::Retained),
    ] {
        let disk = SimDisk::new(1);
        let files = store_after(&disk, &"ars".repeat(rounds)).snapshots();
        disk.set_faults(DiskFaults { capacity_bytes: Some(capacity), ..DiskFaults::default() });
        let state = LogState { needed_after, ..purging().state };
        let purged = files.keep_house(&Housekeeping { snapshots_kept: 5, state, ..purging() }).unwrap();
        assert_eq!(
            (logs(&files)[0], purged.removals[0].sacrifice),
            (oldest, sacrifice),
            "{capacity} {needed_after:?}"
        );
    }
}

#[test]
fn last_resort_removes_a_log_only_if_it_is_closed_and_covered() {
    for (script, kept) in [
        ("aars", &[][..]),
        ("aarsa", &[3]),
        ("as", &[1]),
        ("asa", &[1]),
        ("asar", &[1]),
        ("asara", &[1, 3]),
        ("arsarsa", &[3]),
    ] {
        let disk = SimDisk::new(1);
        let store = store_after(&disk, script);
        let last = script.matches('a').count() as i64;
        leave_free(&disk, 0);
        let room = plan::Room { needed_bytes: 0, wanted_bytes: u64::MAX, scope: PurgeScope::Redundant };
        store.snapshots().execute(&plan::Goal::Room(room), executor::Requester::Other).unwrap();
        assert_eq!(logs(&store.snapshots()), kept, "{script}");

        drop(store);
        disk.set_faults(DiskFaults::default());
        let recovered = open(&disk).1;
        assert!(recovered.state.condition.is_complete() && recovered.last_zxid() == Zxid(last), "{script}");
    }
}

#[test]
fn snapshot_takes_the_space_of_the_oldest_files_but_not_in_vain() {
    for (bytes, expected) in [(UNIT / 2, &[2, 3, 4][..]), (4 * UNIT, &[3, 4]), (6 * UNIT, &[0, 1, 2, 3])] {
        let disk = SimDisk::new(1);
        let files = store_after(&disk, "arSarSarSa").snapshots();
        let written = write_large(&disk, &files, 4, bytes);
        assert_eq!(snapshots(&files), expected, "{bytes} bytes");
        assert_eq!(written.is_ok(), expected.contains(&4));
    }
}

#[test]
fn compressed_snapshot_makes_room_for_its_real_size() {
    let disk = SimDisk::new(1);
    drop(store_after(&disk, "arSarSarSa"));
    let (store, _) = open_with(&disk, Compression::Gzip);
    let files = store.snapshots();
    leave_free(&disk, UNIT);
    files.set_housekeeping(Housekeeping {
        state: LogState { tree_bytes: 4 * UNIT, ..purging().state },
        ..purging()
    });
    files.write(Zxid(4), 1, body(4 * UNIT)).unwrap();
    assert_eq!(snapshots(&files), [0, 1, 2, 3, 4]);
}

#[test]
fn damaged_snapshot_goes_first_only_if_the_log_covers_it() {
    for has_log in [true, false] {
        let disk = SimDisk::new(1);
        let files = store_after(&disk, "arSararSa").snapshots();
        disk.flip_bit(&files.path(Zxid(3)), 20, 1);
        if !has_log {
            disk.flip_bit(&files.log_dir.join("log.2"), 500, 1);
        }
        write_large(&disk, &files, 4, UNIT / 2).unwrap();
        assert_eq!(snapshots(&files), if has_log { [0, 1, 4] } else { [1, 3, 4] });
    }
}

#[test]
fn purge_reverifies_the_last_snapshot_before_deleting_older_ones() {
    let disk = SimDisk::new(1);
    let files = store_after(&disk, "arSarSarSa").snapshots();
    files.purge(3).unwrap();
    disk.flip_bit(&files.path(Zxid(3)), 20, 1);
    write_large(&disk, &files, 4, 7 * UNIT / 2).unwrap();
    assert_eq!((snapshots(&files), logs(&files)), (vec![2, 4], vec![3, 4]));
}

#[test]
fn purge_keeps_foreign_and_set_aside_files() {
    let disk = SimDisk::new(1);
    let files = store_after(&disk, "arSarSarSa").snapshots();
    let others =
        ["replaced-1.log.1", "superseded-1.snapshot.0", "log.1.fixed", "snapshot.1.bak", "log.01", "notes"];
    others.iter().for_each(|name| disk.put(&files.dir.join(name), &[1; 1_000]));

    write_large(&disk, &files, 4, 4 * UNIT).unwrap();
    files.keep_house(&Housekeeping { is_refusing: true, ..purging() }).unwrap();
    assert!(others.iter().all(|name| disk.read(&files.dir.join(name)).is_ok()));
}

#[test]
fn leaders_snapshot_takes_the_space_only_of_files_that_it_continues() {
    for (old, is_purging) in [
        (OldFiles::Deleted, true),
        (OldFiles::Deleted, false),
        (OldFiles::Superseded, true),
        (OldFiles::Replaced, true),
        (OldFiles::Damaged, true),
    ] {
        let disk = SimDisk::new(1);
        let mut store = store_after(&disk, &"arS".repeat(4));
        let files = store.snapshots();
        files.set_housekeeping(Housekeeping { is_purging, ..purging() });
        leave_free(&disk, UNIT + UNIT / 2);

        let replace =
            Write::Replace { zxid: Zxid(9), body: SnapshotBody::new(body(3 * UNIT)), digest: 1, old };
        let batch = [append(5, UNIT), (WriteSeq(9), replace), append(10, 100)];
        let performed = store.perform(&batch);
        if old == OldFiles::Deleted && is_purging {
            performed.unwrap();
            continue;
        }

        // No purge touches the old files while the snapshot waits, and the batch continues where it has stopped.
        let Err(Error::NoRoom { missing_bytes, .. }) = performed else { panic!("{old:?}: {performed:?}") };
        assert!(files.purge(3).is_err() && store.is_blocked());
        assert_eq!(snapshots(&files), [0, 1, 2, 3, 4]);
        let free_bytes = files.volumes().unwrap().snapshots.free_bytes;
        assert!(free_bytes + missing_bytes > 6 * UNIT, "the advice leaves no room for the next snapshot");
        leave_free(&disk, 3 * UNIT);
        assert!(matches!(store.perform(&batch), Err(Error::NoRoom { .. })));
        leave_free(&disk, free_bytes + missing_bytes);
        assert_eq!(store.perform(&batch).unwrap(), WriteSeq(10));

        drop(store);
        disk.set_faults(DiskFaults::default());
        assert_eq!(open(&disk).1.last_zxid(), Zxid(10));
    }
}

#[test]
fn snapshot_is_due_by_the_log_relative_to_tree_and_volume() {
    let volume = VolumeSpace { free_bytes: 1_024 << 20, total_bytes: 2_048 << 20, reserve_bytes: 64 << 20 };
    let due_mib = |tree_mib: u64| {
        (1..2_000).find(|log_mib: &u64| {
            let state = LogState { log_bytes: log_mib << 20, tree_bytes: tree_mib << 20, ..purging().state };
            Housekeeping { state, ..purging() }.is_snapshot_due(Volumes::new(volume, volume))
        })
    };
    assert_eq!([1, 100, 500].map(due_mib), [Some(60), Some(100), Some(320)]);
}
