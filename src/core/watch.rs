//! Watches: registrations by path, and the queued events of each connection.
//!
//! In: registrations, and the changes made by a txn. Out: encoded events with the txn's zxid, in the mailboxes of the
//! connections that may read them.
//!
//! Invariants:
//! * a standard watch fires once, even if the ACL hides its event from the connection;
//! * one change of a path sends at most one event to a connection;
//! * the cost of registering, firing and removing a watch does not depend on the number of watches.
//!
//! Locking: a connection's task registers a watch while it holds the tree's read lock; the event loop fires watches
//! while it holds the write lock. So a read and its watch are atomic, and events are queued before any client can read
//! the change.
//!
//! See also: what a txn changes (`tree`), writing events to a socket (`replica::conn`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub mod list;
pub mod meters;
mod path_watchers;

use bytes::{Bytes, BytesMut};
use rustc_hash::{FxBuildHasher, FxHashMap};

use self::meters::Meters;
use self::path_watchers::{PathWatchers, TriggeredWatchers, WatchModes};
use crate::proto::request::WatcherKind;
use crate::proto::response::encode_notification;
use crate::proto::{Acl, EventKind, Id, WatchedEvent, perms};
use crate::tree::{AclCheck, NodeChange, acl};
use quorate_base::path::parent_of;
use quorate_base::wire::Writer;
use quorate_base::{ConnId, Zxid};

/// Number of locks that the paths are distributed over, to reduce contention between connections.
const SHARDS: usize = 64;
/// Maximum size of the events queued for one connection, in bytes. A slower client is disconnected.
const MAILBOX_BYTES_MAX: usize = 16 << 20;
/// Watched paths above this size, in bytes, count as long. It is the limit of Linux for paths of files, and no client
/// is known to come near.
const LONG_PATH_BYTES: usize = 4 << 10;
/// Maximum size of the long paths that one connection watches, in bytes. A request may have a path of a megabyte, and
/// thousands of them would fill the memory. Other watches have no limit, as in ZooKeeper.
const LONG_PATHS_BYTES_MAX: usize = 4 << 20;

/// The table of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchTable {
    /// Creation, deletion and data of the path itself.
    Data,
    /// The list of the path's children.
    Child,
}

/// The lifetime of a watch, and the paths that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatcherMode {
    /// One-shot: removed when it fires.
    Standard,
    /// Until it is removed, for this path only.
    Persistent,
    /// Until it is removed, for this path and all of its descendants.
    Recursive,
}

/// Every watch of one server.
#[derive(Debug)]
pub struct Watches {
    watchers: Mutex<BTreeMap<ConnId, Arc<Watcher>>>,
    shards: Vec<Mutex<Shard>>,
    /// Number of watched paths in each shard, so that a change does not lock empty shards. The tree's lock, held while
    /// registering and firing, makes updates visible.
    path_counts: Vec<AtomicUsize>,
    /// Number of watched paths in all shards. While it is 0, changes skip this module.
    path_count: AtomicUsize,
    /// Number of recursive watches. While it is 0, changes skip the lookup of ancestors.
    recursive_count: AtomicUsize,
    meters: Meters,
    acl_check: AclCheck,
}

type Shard = FxHashMap<Arc<str>, PathWatchers>;

/// The watches and queued events of one connection.
#[derive(Debug)]
pub struct Watcher {
    conn: ConnId,
    /// Number of events in the mailbox, so that an empty one is not locked. A reader of a change has taken the tree's
    /// lock after the event loop queued the change's events, and so sees this number, too.
    waiting: AtomicUsize,
    state: Mutex<WatcherState>,
}

#[derive(Debug, Default)]
struct WatcherState {
    identities: Arc<Vec<Id>>,
    registered: FxHashMap<Arc<str>, WatchModes>,
    /// Size of the long paths among them, in bytes.
    long_paths_bytes: usize,
    mailbox: VecDeque<(Zxid, Bytes)>,
    mailbox_bytes: usize,
    phase: QueueState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum QueueState {
    #[default]
    Open,
    /// A limit was exceeded, and events or a watch were dropped: the connection must be closed.
    Overflowed,
    Closed,
}

impl Watches {
    /// Creates an empty set of watches. `acl_check` determines whether events are hidden from connections without read
    /// permission.
    pub fn new(acl_check: AclCheck) -> Watches {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Watches {
            watchers: Mutex::default(),
            shards,
            path_counts: (0..SHARDS).map(|_| AtomicUsize::new(0)).collect(),
            path_count: AtomicUsize::new(0),
            recursive_count: AtomicUsize::new(0),
            meters: Meters::default(),
            acl_check,
        }
    }

    /// Adds a connection. Its identities are checked against the ACLs of changed nodes.
    pub fn open(&self, conn: ConnId, identities: Arc<Vec<Id>>) -> Arc<Watcher> {
        let state = Mutex::new(WatcherState { identities, ..WatcherState::default() });
        let watcher = Arc::new(Watcher { conn, waiting: AtomicUsize::new(0), state });
        lock(&self.watchers).insert(conn, Arc::clone(&watcher));
        watcher
    }

    /// Returns an open connection, or `None` if it is unknown.
    pub fn watcher(&self, conn: ConnId) -> Option<Arc<Watcher>> {
        lock(&self.watchers).get(&conn).cloned()
    }

    /// Registers a watch. Repeated registrations and closed connections are ignored.
    pub fn register(&self, watcher: &Arc<Watcher>, table: WatchTable, path: &str, mode: WatcherMode) {
        let Some(path) = watcher.add_registration(table, path, mode) else { return };
        if mode == WatcherMode::Recursive {
            self.recursive_count.fetch_add(1, Ordering::Relaxed);
        }
        let index = shard_of(&path);
        self.change(index, |shard| shard.entry(path).or_default().table_mut(table).insert(watcher, mode));
    }

    /// Returns whether this connection has a watch of the kind on exactly this path.
    pub fn has(&self, watcher: &Watcher, path: &str, kind: WatcherKind) -> bool {
        let modes = watcher.lock().registered.get(path).copied().unwrap_or_default();
        tables_and_modes(kind, WatchOp::Check).iter().any(|(table, mode)| modes.table(*table).has(*mode))
    }

    /// Removes this connection's watches of the kind on exactly this path. Returns `false` if it had none.
    pub fn remove(&self, watcher: &Watcher, path: &str, kind: WatcherKind) -> bool {
        let mut removed = false;
        for (table, mode) in tables_and_modes(kind, WatchOp::Remove) {
            if watcher.forget(*table, path, *mode) {
                removed = true;
                self.unlist(watcher.conn, *table, path, *mode);
            }
        }
        removed
    }

    /// Removes a connection with all of its watches and events.
    pub fn close(&self, watcher: &Watcher) {
        lock(&self.watchers).remove(&watcher.conn);

        // The connection's lock is released before the shards are locked.
        let registered = {
            let mut state = watcher.lock();
            state.phase = QueueState::Closed;
            state.mailbox.clear();
            state.mailbox_bytes = 0;
            std::mem::take(&mut state.registered)
        };

        for (path, modes) in registered {
            for table in [WatchTable::Data, WatchTable::Child] {
                for mode in [WatcherMode::Standard, WatcherMode::Persistent, WatcherMode::Recursive] {
                    if modes.table(table).has(mode) {
                        self.unlist(watcher.conn, table, &path, mode);
                    }
                }
            }
        }
    }

    /// Queues the events of a change, in ZooKeeper's order, and adds the connections that get one to `notified`.
    pub fn fire(&self, zxid: Zxid, change: NodeChange<'_>, notified: &mut BTreeSet<ConnId>) {
        if self.path_count.load(Ordering::Relaxed) == 0 {
            return;
        }

        let no_watchers = TriggeredWatchers::new();
        let mut post = |table, kind, path: &str, acl: &[Acl], excluded: &TriggeredWatchers| {
            let fired = self.collect(table, path);
            if !fired.is_empty() {
                self.meters.of(kind).observe(fired.len() as u64);
            }
            let mut frame = None; // encoded once for all connections, if any of them gets the event
            for (conn, watcher) in fired.iter().filter(|(conn, _)| !excluded.contains_key(conn)) {
                let frame = frame.get_or_insert_with(|| encode(kind, path, zxid));
                if watcher.may_read(self.acl_check, acl) && watcher.deliver(zxid, frame) {
                    self.meters.bytes.add(frame.len() as u64);
                    notified.insert(*conn);
                }
            }
            fired
        };

        match change {
            NodeChange::Created { path, acl, .. } => {
                post(WatchTable::Data, EventKind::Created, path, acl, &no_watchers);
            }
            NodeChange::Deleted { path, acl, .. } => {
                // A connection with a data watch and a child watch on the deleted path gets only one event.
                let fired = post(WatchTable::Data, EventKind::Deleted, path, acl, &no_watchers);
                post(WatchTable::Child, EventKind::Deleted, path, acl, &fired);
            }
            NodeChange::DataChanged { path, acl } => {
                post(WatchTable::Data, EventKind::DataChanged, path, acl, &no_watchers);
            }
        }

        // The event for the parent comes after that for the node itself.
        if let NodeChange::Created { path, parent_acl, .. } | NodeChange::Deleted { path, parent_acl, .. } =
            change
        {
            post(WatchTable::Child, EventKind::ChildrenChanged, parent_of(path), parent_acl, &no_watchers);
        }
    }

    /// Returns the number of watches in the data table: one for each pair of connection and path.
    pub fn data_count(&self) -> usize {
        let count =
            |shard: &Mutex<Shard>| lock(shard).values().map(|watchers| watchers.data.count()).sum::<usize>();
        self.shards.iter().map(count).sum()
    }

    /// Collects the connections that watch a path, and removes its standard watches. The caller holds the tree's write lock,
    /// so no connection can register a watch between the two removals.
    fn collect(&self, table: WatchTable, path: &str) -> TriggeredWatchers {
        let mut fired = TriggeredWatchers::new();
        let index = shard_of(path);
        if self.path_counts[index].load(Ordering::Relaxed) > 0 {
            self.change(index, |shard| {
                let Some(on_path) = shard.get_mut(path) else { return };
                on_path.table_mut(table).take_triggered(&mut fired);
                if on_path.is_empty() {
                    shard.remove(path);
                }
            });
        }

        // Standard watches are one-shot, so they also leave each connection's own list.
        for watcher in fired.values() {
            watcher.forget(table, path, WatcherMode::Standard);
        }

        // As in ZooKeeper, recursive watches get no event for a changed list of children: they get that of the child itself.
        if table == WatchTable::Data && self.recursive_count.load(Ordering::Relaxed) > 0 {
            for ancestor in ancestors(path) {
                if let Some(on_path) = lock(&self.shards[shard_of(ancestor)]).get(ancestor) {
                    on_path.data.list_recursive(&mut fired);
                }
            }
        }

        fired
    }

    /// Removes a watch from the table of its path.
    fn unlist(&self, conn: ConnId, table: WatchTable, path: &str, mode: WatcherMode) {
        self.change(shard_of(path), |shard| {
            let Some(on_path) = shard.get_mut(path) else { return };
            on_path.table_mut(table).remove(conn, mode);
            if on_path.is_empty() {
                shard.remove(path);
            }
            if mode == WatcherMode::Recursive {
                self.recursive_count.fetch_sub(1, Ordering::Relaxed);
            }
        });
    }

    /// Changes a shard, and then updates the numbers of watched paths.
    fn change(&self, index: usize, change: impl FnOnce(&mut Shard)) {
        let mut shard = lock(&self.shards[index]);
        change(&mut shard);
        // The difference may be negative. Both operations wrap, so the sum is correct.
        let previous = self.path_counts[index].swap(shard.len(), Ordering::Relaxed);
        self.path_count.fetch_add(shard.len().wrapping_sub(previous), Ordering::Relaxed);
    }
}

/// Returns the size of a long path, or 0 for others.
fn long_bytes(path: &str) -> usize {
    if path.len() > LONG_PATH_BYTES { path.len() } else { 0 }
}

fn shard_of(path: &str) -> usize {
    // Uses the high bits, since the low ones select the bucket in the shard's hash table.
    (FxBuildHasher.hash_one(path) >> 32) as usize % SHARDS
}

impl Watcher {
    /// Replaces the connection's identities, which decide which later events it may read.
    pub fn set_identities(&self, identities: Arc<Vec<Id>>) {
        self.lock().identities = identities;
    }

    /// Queues an event for a change that a client missed while it was disconnected. The event has no zxid. It is ordered
    /// after the events of txns up to `zxid`, and no ACL hides it.
    pub fn queue_missed_event(&self, zxid: Zxid, kind: EventKind, path: &str) {
        self.deliver(zxid, &encode(kind, path, Zxid::NONE));
    }

    /// Moves the events of txns up to `zxid` from the mailbox to the end of `output`, and returns their number. Returns an
    /// error if events or a watch were dropped because of a limit: then the connection must be closed.
    pub fn drain(&self, zxid: Zxid, output: &mut BytesMut) -> Result<u64, Overflow> {
        if self.waiting.load(Ordering::Acquire) == 0 {
            return Ok(0);
        }

        let (mut state, mut count) = (self.lock(), 0);
        while let Some((_, frame)) = state.mailbox.pop_front_if(|(of_event, _)| *of_event <= zxid) {
            state.mailbox_bytes -= frame.len();
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            output.extend_from_slice(&frame);
            count += 1;
        }
        if state.phase == QueueState::Overflowed { Err(Overflow) } else { Ok(count) }
    }

    /// Records a registration for the connection, and returns its path for the shard. Returns `None` if the registration
    /// already exists, or exceeds the limit.
    fn add_registration(&self, table: WatchTable, path: &str, mode: WatcherMode) -> Option<Arc<str>> {
        let mut state = self.lock();
        if state.phase != QueueState::Open {
            return None;
        }

        let key = match state.registered.get_key_value(path) {
            Some((key, places)) if places.table(table).has(mode) => {
                debug_assert_eq!(&**key, path);
                return None;
            }
            Some((key, _)) => Arc::clone(key),
            None => {
                let bytes = state.long_paths_bytes + long_bytes(path);
                if bytes > LONG_PATHS_BYTES_MAX {
                    state.phase = QueueState::Overflowed;

                    // Without this `drain` would return early, and not report the overflow.
                    self.waiting.fetch_add(1, Ordering::Release);
                    return None;
                }
                state.long_paths_bytes = bytes;
                Arc::from(path)
            }
        };

        state.registered.entry(Arc::clone(&key)).or_default().table_mut(table).add(mode);
        Some(key)
    }

    /// Removes a registration from the connection. Returns `false` if there was none.
    fn forget(&self, table: WatchTable, path: &str, mode: WatcherMode) -> bool {
        let mut state = self.lock();
        let Some(modes) = state.registered.get_mut(path) else { return false };
        let was_registered = modes.table_mut(table).remove(mode);
        if *modes == WatchModes::default() {
            state.registered.remove(path);
            state.long_paths_bytes -= long_bytes(path);
        }
        was_registered
    }

    fn may_read(&self, check: AclCheck, acl: &[Acl]) -> bool {
        acl::allows(check, acl, perms::READ, &self.lock().identities)
    }

    /// Queues an event. Returns whether the connection must be notified, which also applies to an overflow: its task then
    /// closes it.
    fn deliver(&self, zxid: Zxid, frame: &Bytes) -> bool {
        let mut state = self.lock();
        if state.phase != QueueState::Open {
            return false;
        }

        if state.mailbox_bytes + frame.len() > MAILBOX_BYTES_MAX {
            state.phase = QueueState::Overflowed;
            self.waiting.fetch_add(1, Ordering::Release);
            return true;
        }

        state.mailbox_bytes += frame.len();
        state.mailbox.push_back((zxid, frame.clone()));
        self.waiting.fetch_add(1, Ordering::Release);
        true
    }

    fn lock(&self) -> MutexGuard<'_, WatcherState> {
        lock(&self.state)
    }
}

/// A connection has too many events in its queue, or watches too many long paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "over a limit of watches: {MAILBOX_BYTES_MAX} bytes of events that the client does not read, or {LONG_PATHS_BYTES_MAX} \
     bytes of paths that are longer than {LONG_PATH_BYTES}"
)]
pub struct Overflow;

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchOp {
    Check,
    Remove,
}

/// Returns the tables and modes that `checkWatches` and `removeWatches` mean by a kind of watch, as in Apache
/// ZooKeeper.
fn tables_and_modes(kind: WatcherKind, op: WatchOp) -> &'static [(WatchTable, WatcherMode)] {
    const PERSISTENT: [(WatchTable, WatcherMode); 2] =
        [(WatchTable::Data, WatcherMode::Persistent), (WatchTable::Child, WatcherMode::Persistent)];
    match kind {
        WatcherKind::Children => &[(WatchTable::Child, WatcherMode::Standard)],
        WatcherKind::Data => &[(WatchTable::Data, WatcherMode::Standard)],
        WatcherKind::Any => &[
            (WatchTable::Data, WatcherMode::Standard),
            (WatchTable::Data, WatcherMode::Persistent),
            (WatchTable::Data, WatcherMode::Recursive),
            (WatchTable::Child, WatcherMode::Standard),
            (WatchTable::Child, WatcherMode::Persistent),
        ],
        WatcherKind::Persistent if op == WatchOp::Check => &PERSISTENT[..1],
        WatcherKind::Persistent => &PERSISTENT,
        WatcherKind::PersistentRecursive => &[(WatchTable::Data, WatcherMode::Recursive)],
    }
}

/// Returns the complete frame of a notification.
fn encode(kind: EventKind, path: &str, zxid: Zxid) -> Bytes {
    let mut writer = Writer::new();
    encode_notification(&WatchedEvent { kind, path: path.to_owned(), zxid }, &mut writer);
    writer.finish()
}

/// Returns the path itself, then its ancestors up to `/`.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |below| (*below != "/").then(|| parent_of(below)))
}

/// Locks a mutex. It cannot be poisoned, since a panic aborts the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
