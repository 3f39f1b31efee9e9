//! What a snapshot from a leader does with the files that it replaces.

use super::*;

/// The files whose path has this part.
fn kept(disk: &SimDisk, part: &str) -> Vec<String> {
    names(disk).into_iter().filter(|path| path.contains(part)).collect()
}

#[test]
fn old_files_are_kept_unchanged_even_with_the_name_of_the_new_snapshot() {
    for (old, prefix) in [
        (OldFiles::Superseded, "version-2/superseded-1."),
        (OldFiles::Replaced, "version-2/replaced-1."),
        (OldFiles::Damaged, "damaged-1/"),
    ] {
        let disk = written();
        let before = contents(&disk);
        perform(&mut open(&disk).0, [replace(4, old)]).unwrap();
        disk.crash();
        for path in [data("snapshot.0"), data("snapshot.4"), log("log.1"), log("log.5")] {
            let moved = path.to_str().unwrap().replace("version-2/", prefix);
            assert!(before.contains(&(path, disk.read(Path::new(&moved)).unwrap())), "{moved}");
        }
        let (_, found) = open_with(&disk, member()).unwrap();
        assert_eq!((found.last_zxid(), found.state.condition), (Zxid(4), DiskCondition::Complete));
    }
}

#[test]
fn deleted_files_and_the_empty_tree_leave_no_copy() {
    for (disk, old) in [(written(), OldFiles::Deleted), (SimDisk::new(1), OldFiles::Replaced)] {
        perform(&mut open(&disk).0, [replace(9, old)]).unwrap();
        assert_eq!([kept(&disk, "snapshot."), kept(&disk, "log.")].concat(), ["/data/version-2/snapshot.9"]);
    }
}

#[test]
fn repeated_repairs_of_a_wrong_tree_keep_three_copies_across_restarts() {
    let disk = written();
    for zxid in [100, 200, 300, 400, 500] {
        let (mut store, _) = open_with(&disk, member()).unwrap();
        let (wrong, complete) =
            (set_condition(DiskCondition::WrongTree), set_condition(DiskCondition::Complete));
        perform(&mut store, [wrong, replace(zxid, OldFiles::Superseded), complete]).unwrap();
    }
    assert_eq!(kept(&disk, "replaced-1.log").len(), 2, "the first copy has the original files");
    assert_eq!((kept(&disk, "replaced-2").len(), kept(&disk, "superseded-").len()), (0, 2));
}

#[test]
fn two_superseded_copies_with_the_most_data_stay() {
    let disk = written();
    let (mut store, _) = open(&disk);
    let mut numbers_after = |zxid: i64, txns: i64| {
        perform(
            &mut store,
            [replace(zxid, OldFiles::Superseded)].into_iter().chain(appends(zxid + 1..=zxid + txns)),
        )
        .unwrap();
        let number = |path: &String| path.split(['-', '.']).nth(2).unwrap().parse::<u32>().unwrap();
        Vec::from_iter(
            kept(&disk, "superseded-").iter().map(number).collect::<std::collections::BTreeSet<_>>(),
        )
    };
    assert_eq!(numbers_after(100, 1), [1]);
    assert_eq!(numbers_after(200, 1), [1, 2]);
    assert_eq!(numbers_after(300, 0), [1, 3], "of equal ones the newer");
    assert_eq!(numbers_after(400, 9), [1, 3], "never one with less data");
    assert_eq!(numbers_after(500, 0), [1, 4]);
}

#[test]
fn replacement_without_space_changes_nothing() {
    let disk = written();
    let (mut store, _) = open(&disk);
    let before = contents(&disk);
    disk.set_faults(DiskFaults { capacity_bytes: Some(0), ..DiskFaults::default() });
    assert!(perform(&mut store, [replace(9, OldFiles::Replaced)]).unwrap_err().is_full());
    assert!(contents(&disk) == before);
}
