//! What the stored state proves: missing files, older copies, gaps between epochs, and when it is stale.
//!
//! See also: damage that the files show by themselves (`damage`).

use super::*;
use crate::offline::stopped::{
    accept_epoch, has_recorded_peers, has_run_standalone, is_member_disk, stored_membership,
};
use crate::offline::{TruncateAt, plan_truncation, truncate_in_place};
use DiskCondition::{Complete, Damaged, Empty, Incomplete, LogLost, Restored, WrongTree};
use quorate_base::{Lineage, LineageId, Origin};

const LINEAGE: Option<Lineage> = Some(Lineage { id: LineageId(7), epoch: Epoch(0), origin: Origin::Empty });

fn epochs(epoch: u32) -> Write {
    Write::Epochs(Epochs { accepted: Epoch(epoch), current: Epoch(epoch) })
}

/// A member with a lineage that has had three runs, each with an epoch and a log file of two txns.
fn three_epochs() -> SimDisk {
    let disk = SimDisk::new(1);
    for epoch in 1..=3 {
        let state = Write::State(DiskState::new(Complete, LINEAGE).into());
        let txns = [1, 2].map(|counter| append(Zxid::new(Epoch(epoch), counter)));
        perform(&mut open(&disk).0, [epochs(epoch), state].into_iter().chain(txns)).unwrap();
    }
    disk
}

fn state(disk: &SimDisk) -> DiskState {
    open_with(disk, member()).unwrap().1.state
}

fn cut(disk: &SimDisk, name: &str, bytes: usize) {
    disk.put(&log(name), &disk.read(&log(name)).unwrap()[..bytes]);
}

#[test]
fn missing_or_shorter_log_file_is_damage_until_it_is_put_back() {
    for name in ["log.100000001", "log.200000001", "log.300000001"] {
        for bytes in [None, Some(0), Some(16 + 53)] {
            let disk = three_epochs();
            let whole = disk.read(&log(name)).unwrap();
            bytes.map_or_else(|| disk.remove(&log(name)).unwrap(), |bytes| cut(&disk, name, bytes));
            let (_, found) = open_with(&disk, member()).unwrap();
            assert_eq!(
                (found.state.condition, found.reached),
                (Damaged, Zxid(0x3_0000_0002)),
                "{name} {bytes:?}"
            );
            assert!(refusal(&disk).contains("`quorate recover CONFIG`"), "{name} {bytes:?}");

            disk.put(&log(name), &whole);
            assert_eq!(state(&disk), DiskState::new(Complete, LINEAGE));
        }
    }
}

/// Returns a disk with the snapshot of the empty tree as ZooKeeper leaves it, and nothing of `dataLogDir`.
fn without_log_volume() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.put(&data("snapshot.0"), &written().read(&data("snapshot.0")).unwrap());
    disk
}

#[test]
fn missing_log_directory_is_damage_until_its_volume_is_mounted() {
    let disk = without_log_volume();
    assert!(refusal(&disk).contains("mount the volume of dataLogDir"));
    assert!(!disk.dir_exists(Path::new("/log")));
    for _ in 0..2 {
        assert_eq!(condition(&disk), Damaged);
    }

    disk.put(&log("log.1"), &written().read(&log("log.1")).unwrap());
    let (_, found) = open_with(&disk, member()).unwrap();
    assert_eq!((found.state.condition, zxids(&found)), (Complete, vec![1, 2, 3, 4]));
}

#[test]
fn member_without_a_log_directory_has_no_vote_until_it_is_refilled() {
    for ops in 0.. {
        let disk = without_log_volume();
        let (mut store, _) = open_with(&disk, member()).unwrap();
        store.free_space().unwrap();
        disk.power_off_after(ops);
        let done = perform(&mut store, [replace(8, OldFiles::Damaged), append(Zxid(9))]);
        drop(store);
        disk.crash();
        assert_eq!(condition(&disk), Damaged, "{ops}");
        if done.is_ok() {
            break;
        }
    }
}

#[test]
fn first_start_derives_the_links_of_existing_files() {
    let disk = without_state(three_epochs());
    assert_eq!(state(&disk), DiskState::default());
    disk.remove(&log("log.200000001")).unwrap();
    assert_eq!(condition(&disk), Damaged);
}

#[test]
fn files_before_the_newest_snapshot_may_be_missing() {
    let disk = three_epochs();
    let (store, _) = open(&disk);
    store.snapshots().write(Zxid(0x3_0000_0002), 8, |out| out.write_all(OTHER)).unwrap();
    drop(store);
    for path in [data("snapshot.0"), log("log.100000001"), log("log.200000001"), log("log.300000001")] {
        disk.remove(&path).unwrap();
        assert_eq!(condition(&disk), Complete, "{path:?}");
    }
}

#[test]
fn verdict_is_stored_before_the_first_write() {
    let disk = three_epochs();
    let whole = disk.read(&log("log.300000001")).unwrap();
    disk.remove(&log("log.300000001")).unwrap();
    let promise = Write::Epochs(Epochs { accepted: Epoch(4), current: Epoch(3) });
    perform(&mut open_with(&disk, member()).unwrap().0, [promise]).unwrap();
    disk.put(&log("log.300000001"), &whole);
    assert_eq!(state(&disk), DiskState::new(Damaged, LINEAGE));
    assert!(
        disk.read(&data("quorate-refusal")).is_ok() && refusal(&disk).contains("`quorate recover CONFIG`")
    );
}

#[test]
fn epoch_without_any_history_is_damage() {
    for prepare in [std::convert::identity, without_state] {
        let disk = prepare(three_epochs());
        let is_history = |path: &&String| path.contains("/log.") || path.contains("/snapshot.");
        names(&disk).iter().filter(is_history).for_each(|path| disk.remove(Path::new(path)).unwrap());
        assert_eq!(condition(&disk), Damaged);
    }
}

#[test]
fn epoch_files_are_rewritten_from_the_state() {
    for (name, text) in
        [("currentEpoch", "1"), ("currentEpoch", "7"), ("acceptedEpoch", ""), ("acceptedEpoch", "2")]
    {
        let disk = three_epochs();
        disk.put(&data(name), text.as_bytes());
        assert_eq!(state(&disk), DiskState::new(Complete, LINEAGE), "{name} {text}");
        assert_eq!(disk.read(&data(name)).unwrap(), b"3");
    }
}

#[test]
fn state_that_another_server_has_left_stale_is_ignored() {
    let of_other = |act: fn(&mut Store)| {
        let (disk, files) = (three_epochs(), [data("quorate-state"), data("quorate-synced")]);
        let old = files.clone().map(|path| disk.read(&path).unwrap());
        act(&mut open(&disk).0);
        files.iter().zip(old).for_each(|(path, bytes)| disk.put(path, &bytes));
        state(&disk)
    };
    let acts: [fn(&mut Store); 3] = [
        |store| drop(perform(store, [Write::Truncate(Zxid(0x2_0000_0001)), epochs(4)])),
        |store| drop(perform(store, [replace(0x3_0000_0009, OldFiles::Deleted)])),
        |store| drop(perform(store, [append(Zxid(0x3_0000_0003))])),
    ];
    assert_eq!(acts.map(of_other), [(); 3].map(|()| DiskState::default()));
}

#[test]
fn legacy_refusal_marker_makes_the_disk_incomplete() {
    for prepare in [std::convert::identity, without_state] {
        let disk = prepare(three_epochs());
        disk.put(&data("quorate-refusal"), b"");
        assert_eq!(condition(&disk), Incomplete);
    }
}

#[test]
fn damaged_state_takes_the_vote_only_of_a_member() {
    let disk = three_epochs();
    disk.flip_bit(&data("quorate-state"), 3, 0);
    assert_eq!(condition(&disk), Damaged);
    assert_eq!(open(&disk).1.state.condition, Complete);
}

#[test]
fn only_a_server_without_peers_tolerates_that_its_last_synced_txn_is_torn() {
    let disk = written();
    cut(&disk, "log.5", 16 + 3 * 53 + 20);
    assert_eq!(condition(&disk), Damaged);
    for _ in 0..2 {
        assert_eq!(zxids(&open(&disk).1), [5, 6, 7]);
    }

    let disk = written();
    cut(&disk, "log.5", 16 + 2 * 53 + 20);
    assert!(refusal(&disk).contains("the history ends with 0x6, but it had txns up to 0x8"));
}

#[test]
fn truncated_log_is_not_damage_without_force_sync() {
    let disk = SimDisk::new(1);
    let (mut store, _) = open_with(&disk, Options { force_sync: false, ..member() }).unwrap();
    perform(&mut store, appends(1..=4).chain([epochs(1)])).unwrap();
    drop(store);
    cut(&disk, "log.1", 16 + 53);
    assert!(disk.read(&data("quorate-synced")).is_err());
    assert_eq!(condition(&disk), Complete);
}

#[test]
fn wrong_tree_is_reported_or_refused() {
    let disk = written();
    let contents =
        StateDecoder { verify: |_, _, _| Err("mismatch".to_owned()), ..StateDecoder::unread(EMPTY) };
    let open = |options| Store::open(Arc::new(disk.clone()), layout(), options, &contents);
    assert_eq!(open(member()).unwrap().1.state.condition, WrongTree);
    let error = open(options()).unwrap_err().to_string();
    assert!(error.contains("wrong tree: mismatch") && error.contains("`quorate recover CONFIG`"), "{error}");

    perform(&mut open(member()).unwrap().0, [epochs(1)]).unwrap();
    assert_eq!(condition(&disk), WrongTree);
}

#[test]
fn snapshot_that_contradicts_its_digest_is_skipped_unless_zookeeper_may_have_written_it() {
    let base = |disk: SimDisk| {
        let contents = StateDecoder {
            empty: Bytes::new(),
            read: |snapshot| Ok(snapshot.zxid),
            check: |_, _| Ok(()),
            apply: |_, _, _, _| Ok(()),
            verify: |_, _, _| Ok(()),
            contradicts_digest: |zxid| *zxid == Zxid(4),
        };
        Store::open(Arc::new(disk), layout(), options(), &contents).unwrap().1.snapshot.unwrap().zxid
    };
    assert_eq!(base(written()), Zxid::ZERO);
    assert_eq!(base(without_state(written())), Zxid(4));
}

#[test]
fn digests_are_strict_for_txns_that_quorate_has_logged_and_after_a_fix() {
    let is_refused = |disk: &SimDisk| {
        let verify = |_: Option<&_>, txns: &[(Zxid, Bytes)], rule: quorate_base::DigestRule| {
            if txns.iter().any(|(zxid, _)| rule.is_proof(*zxid, None)) { Err(String::new()) } else { Ok(()) }
        };
        let contents = StateDecoder { verify, ..StateDecoder::unread(EMPTY) };
        Store::open(Arc::new(disk.clone()), layout(), options(), &contents).is_err()
    };
    assert!(is_refused(&written()));

    let disk = without_state(written());
    assert!(!is_refused(&disk) && !is_refused(&disk), "ZooKeeper may have written these txns");

    // The bit is in the checksum of the first entry.
    let (damaged, fixed) = (log("log.5"), log("log.5.fixed"));
    disk.flip_bit(&damaged, 23, 1);
    crate::offline::copy_repaired(&disk, &damaged, &fixed, |_, _| Ok(())).unwrap();
    disk.rename(&fixed, &damaged).unwrap();
    assert!(is_refused(&disk));
    drop(open(&disk));
    assert!(!is_refused(&disk), "a start that has passed the check ends it");
}

#[test]
fn member_learns_where_its_disk_began_to_run_standalone() {
    let disk = written();
    disk.put(&data("quorate-standalone"), b"6\n");

    // The record keeps it after the mark has gone.
    for zxid in [9, 10] {
        let (mut store, found) = open_with(&disk, member()).unwrap();
        assert_eq!(found.state.standalone_after, Some(Zxid(6)));
        store.begin_member(&voters(3, 0)).unwrap();
        perform(&mut store, appends(zxid..=zxid)).unwrap();
        assert!(!has_run_standalone(&disk, &layout()).unwrap());
    }
}

fn voters(count: i64, version: u32) -> EnsembleConfig {
    let lines = String::from_iter((1..=count).map(|id| format!("server.{id}=zk{id}:1:2\n")));
    EnsembleConfig::parse(&format!("{lines}version={version:x}")).unwrap()
}

/// Starts a member with these voters, and performs the writes.
fn run_member(disk: &SimDisk, members: &EnsembleConfig, writes: Vec<Write>) -> Result<WriteSeq, Error> {
    let (mut store, _) = open_with(disk, member())?;
    store.begin_member(members)?;
    perform(&mut store, writes)
}

fn is_member(disk: &SimDisk) -> bool {
    is_member_disk(disk, &layout()).unwrap()
}

#[test]
fn peers_are_recorded_with_an_adopted_epoch_but_not_with_a_promise() {
    let (disk, three) = (written(), voters(3, 0));
    run_member(&disk, &three, vec![Write::Epochs(Epochs { accepted: Epoch(1), current: Epoch(0) })]).unwrap();
    assert!(!is_member(&disk));

    run_member(&disk, &three, vec![epochs(1)]).unwrap();
    mark_condition(&disk, &layout(), LogLost).unwrap();
    drop(open_with(&disk, member()));
    assert!(is_member(&disk) && has_recorded_peers(&disk, &layout(), Zxid::ZERO).unwrap());
}

#[test]
fn reconfig_to_one_voter_leaves_a_disk_that_starts_after_power_loss_at_any_point() {
    let (three, one) = (voters(3, 5), voters(1, 9));
    let reconfig = |to: &EnsembleConfig| Write::Ensemble { current: to.to_string(), proposed: None };
    let whole = written();
    run_member(&whole, &three, vec![reconfig(&three), epochs(1)]).unwrap();

    for ops in 0.. {
        let disk = whole.copy(ops);
        disk.power_off_after(ops);
        let done = run_member(&disk, &three, vec![reconfig(&one)]);
        disk.crash();
        let stored = stored_membership(&disk, &layout()).unwrap().current.unwrap().0;
        let stored = EnsembleConfig::parse(&stored).unwrap();
        assert_eq!(has_recorded_peers(&disk, &layout(), stored.version).unwrap(), stored == three, "{ops}");
        if done.is_ok() {
            assert!(!is_member(&disk));
            break;
        }
    }
}

#[test]
fn zookeepers_member_stays_one_after_a_start_without_a_leader() {
    let disk = without_state(three_epochs());
    disk.put(Path::new("/data/myid"), b"1");
    assert!(is_member(&disk));

    let (mut store, _) = open_with(&disk, member()).unwrap();
    store.begin_member(&voters(3, 0)).unwrap();
    store.confirm_member().unwrap();
    assert!(is_member(&disk));
}

#[test]
fn standalone_server_with_an_epoch_is_no_member_after_zookeeper_has_continued_its_log() {
    let disk = written();
    disk.put(Path::new("/data/myid"), b"1");
    let (mut store, _) = open(&disk);
    store.begin_standalone();
    perform(&mut store, [append(Zxid::new(Epoch(1), 1))]).unwrap();
    drop(store);
    drop(open(&disk));

    disk.put(&log("log.100000007"), b"");
    assert!(!is_member(&disk));
    assert!(is_member(&without_state(disk)), "only the record shows it");
}

#[test]
fn cut_log_is_incomplete_and_not_damaged() {
    let disk = three_epochs();
    let order =
        plan_truncation(&disk, &log("log.300000001"), TruncateAt::After(Zxid(0x3_0000_0001))).unwrap();
    truncate_in_place(&disk, &order).unwrap();
    for _ in 0..2 {
        assert_eq!(state(&disk), DiskState::new(Incomplete, LINEAGE));
    }
    perform(&mut open(&disk).0, [set_condition(Complete)]).unwrap();
    assert_eq!(condition(&disk), Complete);
}

#[test]
fn offline_changes_keep_the_lineage_and_an_earlier_condition() {
    let disk = three_epochs();
    accept_epoch(&disk, &layout(), Epoch(9)).unwrap();
    mark_condition(&disk, &layout(), Restored).unwrap();
    mark_condition(&disk, &layout(), LogLost).unwrap();
    let (_, found) = open_with(&disk, member()).unwrap();
    assert_eq!((found.state, found.epochs.accepted), (DiskState::new(Restored, LINEAGE), Epoch(9)));
}

#[test]
fn empty_disk_stays_empty_after_it_has_accepted_an_epoch() {
    let (disk, careful) = (SimDisk::new(1), || Options { db_autocreate: false, ..member() });
    let promise = Write::Epochs(Epochs { accepted: Epoch(4), current: Epoch(0) });
    perform(&mut open_with(&disk, careful()).unwrap().0, [promise]).unwrap();
    let (_, found) = open_with(&disk, careful()).unwrap();
    assert_eq!((found.state.condition, found.epochs.accepted), (Empty, Epoch(4)));
}

#[test]
fn damaged_membership_is_read_from_its_copy_or_reported_as_lost() {
    const MEMBERS: &str = "server.1=a:1:2\nserver.2=b:1:2\nversion=5";
    for damaged in [None, Some(""), Some("server.1=a:1:2"), Some("server.1=a:1:2\nserver.2=c:1:2")] {
        let disk = written();
        let next = Some("server.1=a:1:2\nversion=6".to_owned());
        perform(&mut open(&disk).0, [Write::Ensemble { current: MEMBERS.to_owned(), proposed: next }])
            .unwrap();
        // Stored data up to 0.6.0 has this copy.
        disk.put(Path::new("/data/zoo.cfg.dynamic.5"), b"server.1=a:1:2\nserver.2=b:1:2");
        let found_after = |name: &str| {
            let path = Path::new("/data").join(name);
            damaged.map_or_else(|| disk.remove(&path).unwrap(), |text| disk.put(&path, text.as_bytes()));
            let (_, found) = open(&disk);
            (found.ensemble_current, found.ensemble_lost)
        };
        assert_eq!(found_after("quorate.dynamic.next"), (Some(MEMBERS.to_owned()), None), "{damaged:?}");
        assert_eq!(found_after("quorate.dynamic.5"), (Some(MEMBERS.to_owned()), None), "{damaged:?}");
        assert_eq!(found_after("zoo.cfg.dynamic.5"), (None, Some(Zxid(5))), "{damaged:?}");
        assert_eq!(open(&disk).1.ensemble_lost, Some(Zxid(5)), "{damaged:?}");

        open(&disk).0.mark_membership_unused().unwrap();
        assert_eq!(open(&disk).1.ensemble_lost, None);
    }
}

#[test]
fn committed_mark_covers_only_durable_txns_of_the_present_history() {
    let marked = |zxid, writes: Vec<Write>| {
        let disk = written();
        let (mut store, _) = open(&disk);
        store.snapshots().mark_committed(Zxid(zxid));
        perform(&mut store, appends(9..=9)).unwrap();
        perform(&mut store, writes).unwrap();
        drop(store);

        // A later run logs txns that it does not apply.
        let (mut store, found) = open(&disk);
        perform(&mut store, appends(found.last_zxid().0 + 1..=20)).unwrap();
        disk
    };
    let last_applied = |disk: SimDisk| open(&disk).1.last_applied;

    assert_eq!(last_applied(marked(7, vec![])), Zxid(7));
    assert_eq!(last_applied(marked(15, vec![])), Zxid(9));
    assert_eq!(last_applied(marked(9, vec![replace(6, OldFiles::Replaced), append(Zxid(7))])), Zxid(6));
    assert_eq!(last_applied(without_state(marked(7, vec![]))), Zxid::ZERO);
}

#[test]
fn older_snapshot_under_the_name_of_the_last_txn_is_skipped() {
    let disk = written();
    disk.put(&data("snapshot.8"), &disk.read(&data("snapshot.4")).unwrap());
    assert_eq!(zxids(&open(&disk).1), [5, 6, 7, 8]);
}
