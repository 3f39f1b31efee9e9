//! Starts with a log that is longer than the txns that are held back.

use super::*;
use crate::startup::log_window::HELD_BYTES;
use quorate_base::SourceRecord;

const TXN_BYTES: usize = HELD_BYTES / 4;
const SET_DATA: i32 = 5;
const RECONFIG: i32 = 16;

/// Returns a disk with these writes, and then txns 1 to 7, of which txn 2 has the type `second`.
fn long_log(before: Vec<Write>, second: i32) -> SimDisk {
    let append = |zxid: i64| {
        let mut txn = vec![1; TXN_BYTES];
        txn[12..20].copy_from_slice(&zxid.to_be_bytes());
        txn[28..32].copy_from_slice(&if zxid == 2 { second } else { SET_DATA }.to_be_bytes());
        Write::Append { zxid: Zxid(zxid), txn: txn.into() }
    };
    let disk = SimDisk::new(1);
    perform(&mut open(&disk).0, before.into_iter().chain((1..=7).map(append))).unwrap();
    disk
}

/// Returns a decoder whose tree is the list of the applied zxids.
fn contents() -> StateDecoder<Vec<i64>> {
    StateDecoder {
        empty: Bytes::from_static(EMPTY),
        read: |_| Ok(Vec::new()),
        check: |_, _| Ok(()),
        apply: |tree, zxid, _, _| {
            tree.push(zxid.0);
            Ok(())
        },
        verify: |_, _, _| Ok(()),
        contradicts_digest: |_| false,
    }
}

/// Returns the txns that a start applies, and checks that it holds all others.
fn applied(disk: SimDisk, options: Options) -> Vec<i64> {
    let recovered = Store::open(Arc::new(disk), layout(), options, &contents()).unwrap().1;
    let applied = recovered.snapshot.unwrap().body;
    let held = recovered.txns.iter().map(|(zxid, _)| zxid.0);
    assert!(applied.iter().copied().chain(held).eq(1..=7));
    assert_eq!(recovered.applied_count, applied.len());
    applied
}

/// Returns the disk with a mark that its txns are committed up to this one.
fn committed(disk: SimDisk, zxid: i64) -> SimDisk {
    let (mut store, _) = open(&disk);
    store.snapshots().mark_committed(Zxid(zxid));
    store.raise_committed_mark();
    disk
}

#[test]
fn standalone_server_holds_only_the_end_of_a_long_log() {
    assert_eq!(applied(long_log(vec![], SET_DATA), options()), [1, 2, 3]);
}

#[test]
fn member_applies_only_txns_that_are_marked_as_committed() {
    assert_eq!(applied(long_log(vec![], SET_DATA), member()), [0; 0]);
    assert_eq!(applied(committed(long_log(vec![], SET_DATA), 2), member()), [1, 2]);
    assert_eq!(applied(committed(committed(long_log(vec![], SET_DATA), 2), 7), member()), [1, 2, 3]);
}

#[test]
fn reconfig_is_held_unless_its_membership_is_stored() {
    assert_eq!(applied(long_log(vec![], RECONFIG), options()), [1]);

    let current = "server.1=a:1:2:participant\nversion=2".to_owned();
    let stored = vec![Write::Ensemble { current, proposed: None }];
    assert_eq!(applied(long_log(stored, RECONFIG), options()), [1, 2, 3]);
}

#[test]
fn standby_holds_its_whole_log_during_a_promotion() {
    let following = |promotions| vec![Write::Source(Box::new(SourceRecord::Following { promotions }))];
    assert_eq!(applied(long_log(following(vec![]), SET_DATA), options()), [1, 2, 3]);
    assert_eq!(applied(long_log(following(vec!["id".to_owned()]), SET_DATA), options()), [0; 0]);
}

#[test]
fn digest_mismatch_among_applied_txns_makes_the_tree_wrong() {
    let contents = StateDecoder { apply: |_, _, _, _| Err("mismatch".to_owned()), ..contents() };
    let recovered =
        Store::open(Arc::new(committed(long_log(vec![], SET_DATA), 7)), layout(), member(), &contents)
            .unwrap()
            .1;
    assert_eq!((recovered.state.condition, recovered.last_zxid()), (DiskCondition::WrongTree, Zxid(7)));
}
