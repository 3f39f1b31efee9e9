//! Tests of costs, limits and many watchers of one path, which clients cannot observe.

use std::collections::BTreeSet;

use bytes::BytesMut;

use super::*;
use crate::memory_gauge::Capacity;
use crate::proto::Acl;
use crate::tree::NodeChange;
use quorate_base::Millis;

const MAILBOX_BYTES_MAX: usize = 16 << 20;

fn watcher(watches: &Watches, conn: u64) -> Arc<Watcher> {
    watches.open(ConnId(conn), Arc::new(vec![Id::new("ip", "127.0.0.1")]))
}

fn fire(watches: &Watches, zxid: i64, path: &str) -> Vec<ConnId> {
    let mut notified = BTreeSet::new();
    watches.fire(
        Millis(0),
        Zxid(zxid),
        NodeChange::DataChanged { path, acl: &Acl::open() },
        None,
        &mut notified,
    );
    notified.into_iter().collect()
}

fn close(watches: &Watches, watcher: &Arc<Watcher>) {
    let mut closed = watches.close(watcher);
    while watches.remove_portion(&mut closed) {}
}

fn registered(watcher: &Watcher) -> usize {
    watcher.lock().registered.len()
}

#[test]
fn events_leave_the_mailbox_up_to_a_zxid() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    watches.register(&one, "/a", WatchKind::PersistentData);
    for zxid in 5..8 {
        assert_eq!(fire(&watches, zxid, "/a"), [ConnId(1)]);
    }
    let mut out = BytesMut::new();
    assert_eq!(one.drain(Zxid(4), &mut out), Ok(0));
    assert_eq!(out.len(), 0);
    assert_eq!(one.drain(Zxid(6), &mut out), Ok(2));
    assert_eq!(out.len(), 2 * (4 + 16 + 8 + 6));
    assert_eq!(one.drain(Zxid(9), &mut out), Ok(1));
    assert_eq!(out.len(), 3 * (4 + 16 + 8 + 6));
}

#[test]
fn all_watchers_of_a_path_are_notified_and_removed() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let watchers: Vec<_> = (0..1_000).map(|conn| watcher(&watches, conn)).collect();
    for watcher in &watchers {
        watches.register(watcher, "/a", WatchKind::Data);
        watches.register(watcher, "/a", WatchKind::Child);
    }
    assert_eq!(watches.data_count(), 1_000);
    assert_eq!(fire(&watches, 1, "/a").len(), 1_000);
    assert_eq!(fire(&watches, 2, "/a").len(), 0);
    assert!(watchers.iter().all(|watcher| registered(watcher) == 1), "the watch on children stays");
    watchers.iter().for_each(|watcher| close(&watches, watcher));
    assert!(watches.shards.iter().all(|shard| lock(shard).count() == 0), "nothing is left behind");
}

#[test]
fn fired_or_closed_watches_leak_no_memory() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let watchers: Vec<_> = (0..20).map(|conn| watcher(&watches, conn)).collect();
    for (number, watcher) in watchers.iter().cycle().take(200_000).enumerate() {
        watches.register(watcher, &format!("/n/{number}"), WatchKind::Data);
    }
    assert_eq!(watches.data_count(), 200_000);
    for number in 0..100_000 {
        assert_eq!(fire(&watches, number, &format!("/n/{number}")).len(), 1);
    }
    assert_eq!(watches.data_count(), 100_000);
    watchers.iter().for_each(|watcher| close(&watches, watcher));
    assert!(watches.shards.iter().all(|shard| lock(shard).count() == 0));
    assert!(watchers.iter().all(|watcher| registered(watcher) == 0));
}

#[test]
fn watches_of_a_closed_connection_are_removed_in_portions() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let (one, other) = (watcher(&watches, 1), watcher(&watches, 2));
    let count = 3 * REMOVAL_PORTION;
    (0..count).for_each(|number| watches.register(&one, &format!("/{number}"), WatchKind::Data));

    let mut closed = watches.close(&one);
    assert!(watches.remove_portion(&mut closed));
    assert_eq!(watches.data_count(), count - REMOVAL_PORTION);

    // The other connection gets the numbers of entries that the closed one still refers to.
    for number in 0..count {
        assert_eq!(fire(&watches, 1, &format!("/{number}")), [], "a closed connection gets no event");
        watches.register(&other, &format!("/{number}"), WatchKind::Data);
    }
    while watches.remove_portion(&mut closed) {}
    assert_eq!((watches.data_count(), registered(&other)), (count, count));
}

#[test]
fn connection_with_several_kinds_on_a_path_counts_once_and_gets_one_event() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    for kind in [WatchKind::Data, WatchKind::PersistentData, WatchKind::Recursive] {
        watches.register(&one, "/a", kind);
    }
    assert_eq!(watches.data_count(), 1);

    fire(&watches, 1, "/a");
    assert_eq!((one.drain(Zxid(1), &mut BytesMut::new()), watches.data_count()), (Ok(1), 1));
    assert!(watches.remove(&one, "/a", WatcherKind::Persistent));
    assert_eq!(watches.data_count(), 1);
    assert!(watches.remove(&one, "/a", WatcherKind::Any));
    assert_eq!(watches.summary(), list::WatchSummary::default());
}

#[test]
fn ancestors_are_checked_only_while_recursive_watches_exist() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    watches.register(&one, "/a", WatchKind::Recursive);
    watches.register(&one, "/a", WatchKind::Recursive);
    assert_eq!(watches.recursive_count.load(Ordering::Relaxed), 1);
    assert_eq!(fire(&watches, 1, "/a/b/c"), [ConnId(1)]);
    assert_eq!(fire(&watches, 1, "/ab"), []);
    assert!(watches.remove(&one, "/a", WatcherKind::Any));
    assert_eq!(watches.recursive_count.load(Ordering::Relaxed), 0);
    watches.register(&one, "/", WatchKind::Recursive);
    assert_eq!(fire(&watches, 2, "/"), [ConnId(1)]);
    assert_eq!(fire(&watches, 3, "/a/b/c"), [ConnId(1)]);
    close(&watches, &one);
    assert_eq!(watches.recursive_count.load(Ordering::Relaxed), 0);
}

#[test]
fn connection_that_never_reads_overflows_its_mailbox() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    let path = format!("/{}", "x".repeat(100_000));
    watches.register(&one, &path, WatchKind::PersistentData);
    (0..400).for_each(|zxid| drop(fire(&watches, zxid, &path)));
    let mut out = BytesMut::new();
    assert_eq!(one.drain(Zxid(400), &mut out), Err(Overflow::Budget));
    assert!(out.len() <= MAILBOX_BYTES_MAX);
    assert!(one.lock().mailbox.is_empty());
}

#[test]
fn long_watched_paths_cost_a_connection_bounded_memory() {
    let watches = Watches::new(AclCheck::Enforced, 6 << 20);
    let (one, other) = (watcher(&watches, 1), watcher(&watches, 2));
    let path = |number: usize| format!("/{number}{}", "x".repeat(1_000_000));
    let watch = |watcher: &Arc<Watcher>, path: &str| {
        watches.register(watcher, path, WatchKind::Data);
        watcher.drain(Zxid(0), &mut BytesMut::new())
    };
    for number in 0..100 {
        assert_eq!(watch(&one, &path(number)), Ok(0), "watches that fire make room");
        assert_eq!(fire(&watches, 1, &path(number)).len(), 1);
        assert_eq!(one.drain(Zxid(1), &mut BytesMut::new()), Ok(1));
    }
    assert!((0..6).all(|number| watch(&one, &path(number)).is_ok()));
    assert_eq!(watch(&one, &path(3)), Ok(0), "a watch that exists needs no room");
    let refused = (6..200).find(|number| watch(&one, &path(*number)).is_err());
    assert_eq!((refused, registered(&one)), (Some(6), 6));
    assert_eq!(watch(&one, "/a"), Err(Overflow::Budget), "the connection must be closed");
    assert!((0..10_000).all(|number| watch(&other, &format!("/{number}{}", "x".repeat(900))).is_ok()));
}

#[test]
fn closed_connection_registers_and_gets_nothing() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    assert!(watches.watcher(ConnId(1)).is_some());
    close(&watches, &one);
    watches.register(&one, "/a", WatchKind::Data);
    one.queue_missed_event(Zxid(1), EventKind::Created, "/a");
    assert_eq!((watches.data_count(), one.lock().mailbox.len()), (0, 0));
    assert!(watches.watcher(ConnId(1)).is_none());
}

#[test]
fn discarded_table_is_freed_by_its_connections_and_spares_later_watches() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let [old, closing, new] = [1, 2, 3].map(|conn| watcher(&watches, conn));
    watches.register(&old, "/a", WatchKind::Recursive);
    watches.register(&closing, "/a", WatchKind::Recursive);
    let mut closed = watches.close(&closing);

    watches.discard_all();
    watches.register(&old, "/b", WatchKind::Data);
    assert_eq!(watches.summary(), list::WatchSummary::default());
    assert!(old.is_discarded() && !new.is_discarded());
    assert_eq!(lock(&watches.discarded).len(), SHARDS, "the event loop frees nothing");

    // The new entry has the id that the other two connections still refer to.
    watches.register(&new, "/a", WatchKind::Recursive);
    assert!(!watches.remove(&old, "/a", WatcherKind::Any));
    assert!(!watches.remove_portion(&mut closed));
    close(&watches, &old);
    assert_eq!(Arc::strong_count(&old), 1, "the old table is freed");
    assert_eq!(fire(&watches, 1, "/a/b"), [ConnId(3)]);
    assert_eq!(watches.recursive_count.load(Ordering::Relaxed), 1);
}

#[test]
fn memory_of_a_closed_connection_returns_while_other_watches_stay() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let (leaker, other) = (watcher(&watches, 1), watcher(&watches, 2));
    for number in 1..=200_000 {
        let owner = if number % 2_000 == 0 { &other } else { &leaker };
        watches.register(owner, &format!("/{number}"), WatchKind::Data);
    }

    close(&watches, &leaker);
    let capacity =
        |part: usize| watches.shards.iter().map(|shard| lock(shard).capacities()[part]).sum::<usize>();
    assert!(
        capacity(0) < 20_000 && capacity(1) <= 65_536,
        "{} entries, {} indexed",
        capacity(0),
        capacity(1)
    );
    assert!((1..=100).all(|number| fire(&watches, 1, &format!("/{}", number * 2_000)) == [ConnId(2)]));
}

#[test]
fn usage_counts_the_watches_that_a_client_holds() {
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX);
    let one = watcher(&watches, 1);
    for kind in [
        WatchKind::Data,
        WatchKind::Data,
        WatchKind::Child,
        WatchKind::PersistentData,
        WatchKind::PersistentChild,
    ] {
        watches.register(&one, "/a", kind);
    }
    assert_eq!(one.usage().count, 3);
    fire(&watches, 1, "/a");
    assert_eq!(one.usage().count, 2);
    assert!(watches.remove(&one, "/a", WatcherKind::Any));
    assert_eq!(one.usage(), usage::WatchUsage::default());
}

#[test]
fn only_a_large_connection_that_grows_in_a_shortage_is_evicted() {
    let (memory, free) = (Arc::new(MemoryGauge::default()), Arc::new(AtomicUsize::new(4 << 20)));
    let measured = Arc::clone(&free);
    memory.attach(Capacity::Limit(16 << 20), move |_| measured.load(Ordering::Relaxed) as u64);
    let watches = Watches::new(AclCheck::Enforced, MAILBOX_BYTES_MAX).with_memory(memory);
    let [leaker, cache, small] = [1, 2, 3].map(|conn| watcher(&watches, conn));
    let watch = |watcher: &Arc<Watcher>, numbers: std::ops::Range<usize>| {
        numbers.for_each(|number| {
            watches.register(watcher, &format!("/{}/{number:900}", watcher.conn), WatchKind::Data)
        });
        watcher.drain(Zxid(0), &mut BytesMut::new())
    };
    assert_eq!([watch(&leaker, 0..6_000), watch(&cache, 0..4_000)], [Ok(0); 2], "there is room to spare");

    free.store(2 << 20, Ordering::Relaxed);
    assert_eq!(watch(&small, 0..1_500), Ok(0));
    for number in 0..1_000 {
        fire(&watches, 1, &format!("/{}/{number:900}", cache.conn));
        assert_eq!(watch(&cache, number..number + 1), Ok(0), "a watch that fires and returns is no growth");
    }

    assert_eq!(watch(&leaker, 6_000..9_000), Err(Overflow::Memory));
    assert!(leaker.is_evicted() && leaker.usage().count < 6_300, "{:?}", leaker.usage());
}
