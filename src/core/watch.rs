//! Watches: registrations by path, and the queued events of each connection.
//!
//! In: registrations, and the changes made by a txn. Out: encoded events with the txn's zxid, in the mailboxes of the
//! connections that may read them.
//!
//! Invariants:
//! * a standard watch fires once, even if the ACL hides its event from the connection. A tenant's fence leaves the watch;
//! * one change of a path sends at most one event to a connection;
//! * the cost of registering, firing and removing a watch does not depend on the number of watches.
//!
//! Locking: a connection's task registers a watch while it holds the tree's read lock; the event loop fires watches
//! while it holds the write lock. So a read and its watch are atomic, and events are queued before any client can read
//! the change. A shard is locked before a connection's state.
//!
//! See also: what a txn changes (`tree`), writing events to a socket (`replica::conn`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

mod discard;
mod firing;
pub mod list;
mod mailbox;
pub mod meters;
mod shard;
mod slab;
pub mod usage;

use bytes::Bytes;
use rustc_hash::FxHashSet;

use self::meters::Meters;
use self::shard::{Entry, HashedPath, Shard};
use self::usage::UsageMeter;
use crate::memory_gauge::MemoryGauge;
use crate::proto::request::WatcherKind;
use crate::proto::response::encode_notification;
use crate::proto::{EventKind, Id, WatchedEvent};
use crate::tree::AclCheck;
use quorate_base::{ConnId, Zxid};

/// Number of locks that the paths are distributed over, to reduce contention between connections.
const SHARDS: usize = 64;
/// Number of watches of a closed connection that are removed at once: less than a millisecond of work.
const REMOVAL_PORTION: usize = 2048;
/// Watched paths above this size, in bytes, count as long. It is the limit of Linux for paths of files, and no client
/// is known to come near. Thousands of paths of a megabyte would fill the memory, so long ones must fit into the
/// connection's budget. Other watches are limited only by the memory (`usage`).
const LONG_PATH_BYTES: usize = 4 << 10;

/// The events that a watch gets, and its lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchKind {
    /// The next creation, deletion or change of the path itself.
    Data,
    /// The next change of the list of the path's children.
    Child,
    /// As `Data`, until the watch is removed.
    PersistentData,
    /// As `Child`, until the watch is removed.
    PersistentChild,
    /// As `PersistentData`, for all descendants of the path, too.
    Recursive,
}

impl WatchKind {
    /// Returns whether ZooKeeper counts and lists such a watch among the data watches.
    fn is_data(self) -> bool {
        match self {
            WatchKind::Data | WatchKind::PersistentData | WatchKind::Recursive => true,
            WatchKind::Child | WatchKind::PersistentChild => false,
        }
    }
}

/// Every watch of one server.
#[derive(Debug)]
pub struct Watches {
    watchers: Mutex<BTreeMap<ConnId, Arc<Watcher>>>,
    shards: Vec<Mutex<Shard>>,
    /// Shards that [`Watches::discard_all`] has replaced, until closing connections free them.
    discarded: Mutex<Vec<Shard>>,
    /// Number of entries in each shard, so that a change does not lock empty shards. The tree's lock, held while
    /// registering and firing, makes updates visible.
    entry_counts: Vec<AtomicUsize>,
    /// Number of entries in all shards. While it is 0, changes skip this module.
    entry_count: AtomicUsize,
    /// Number of recursive watches. While it is 0, changes skip the lookup of ancestors.
    recursive_count: AtomicUsize,
    meters: Meters,
    acl_check: AclCheck,
    /// Maximum size of the events queued for one connection, and of its long paths. Above it the connection is closed.
    mailbox_bytes_max: usize,
    memory: Arc<MemoryGauge>,
}

/// The shard of an entry and its number there, in four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct EntryId(u32);

impl EntryId {
    fn new(shard: usize, number: u32) -> EntryId {
        let id = u32::try_from(number as usize * SHARDS + shard);
        EntryId(id.expect("the watched path count fits in a u32"))
    }

    fn shard(self) -> usize {
        self.0 as usize % SHARDS
    }

    fn number(self) -> u32 {
        self.0 / SHARDS as u32
    }
}

/// The watches of a closed connection that are still in the table, where they get no events.
#[derive(Debug)]
#[must_use = "the watches stay until they are removed"]
pub struct ClosedWatches {
    watcher: Arc<Watcher>,
    entries: std::collections::hash_set::IntoIter<EntryId>,
}

/// The watches and queued events of one connection.
#[derive(Debug)]
pub struct Watcher {
    conn: ConnId,
    /// Number of events in the mailbox, so that an empty one is not locked. A reader of a change has taken the tree's
    /// lock after the event loop queued the change's events, and so sees this number, too.
    waiting: AtomicUsize,
    is_discarded: AtomicBool,
    mailbox_bytes_max: usize,
    state: Mutex<WatcherState>,
}

#[derive(Debug, Default)]
struct WatcherState {
    identities: Arc<Vec<Id>>,
    registered: FxHashSet<EntryId>,
    /// Number of data watches among them.
    data_count: usize,
    /// Size of the long paths among them, in bytes.
    long_paths_bytes: usize,
    meter: UsageMeter,
    mailbox: VecDeque<(Zxid, Bytes)>,
    mailbox_bytes: usize,
    phase: QueueState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum QueueState {
    #[default]
    Open,
    /// A limit was exceeded, and events or a watch were dropped: the connection must be closed.
    Overflowed(Overflow),
    Closed,
}

impl Watches {
    /// Creates an empty set of watches. `acl_check` determines whether events are hidden from connections without read
    /// permission.
    pub fn new(acl_check: AclCheck, mailbox_bytes_max: usize) -> Watches {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Watches {
            watchers: Mutex::default(),
            shards,
            discarded: Mutex::default(),
            entry_counts: (0..SHARDS).map(|_| AtomicUsize::new(0)).collect(),
            entry_count: AtomicUsize::new(0),
            recursive_count: AtomicUsize::new(0),
            meters: Meters::default(),
            acl_check,
            mailbox_bytes_max,
            memory: Arc::default(),
        }
    }

    /// Sets the gauge by which a connection with too many watches is evicted.
    pub fn with_memory(self, memory: Arc<MemoryGauge>) -> Watches {
        Watches { memory, ..self }
    }

    /// Adds a connection. Its identities are checked against the ACLs of changed nodes.
    pub fn open(&self, conn: ConnId, identities: Arc<Vec<Id>>) -> Arc<Watcher> {
        let state = Mutex::new(WatcherState { identities, ..WatcherState::default() });
        let watcher = Arc::new(Watcher {
            conn,
            waiting: AtomicUsize::new(0),
            is_discarded: AtomicBool::new(false),
            mailbox_bytes_max: self.mailbox_bytes_max,
            state,
        });
        lock(&self.watchers).insert(conn, Arc::clone(&watcher));
        watcher
    }

    /// Returns an open connection, or `None` if it is unknown.
    pub fn watcher(&self, conn: ConnId) -> Option<Arc<Watcher>> {
        lock(&self.watchers).get(&conn).cloned()
    }

    /// Registers a watch. Repeated registrations and closed connections are ignored.
    pub fn register(&self, watcher: &Arc<Watcher>, path: &str, kind: WatchKind) {
        let key = HashedPath::new(path);
        let (index, mut is_check_due) = (shard_of(key), false);
        self.change(index, |shard| {
            // A watch that is over the limit cannot be dropped silently, so the overflow closes the connection.
            let mut state = watcher.lock();
            if state.long_paths_bytes + long_bytes(path) > self.mailbox_bytes_max
                && !shard.find(key, kind).is_some_and(|(_, entry)| entry.watchers.contains(watcher))
            {
                watcher.overflow(&mut state, Overflow::Budget);
            }
            if state.phase != QueueState::Open {
                return;
            }

            let Some(number) = shard.insert(key, kind, watcher) else { return };
            state.registered.insert(EntryId::new(index, number));
            state.long_paths_bytes += long_bytes(path);
            state.data_count += usize::from(kind.is_data());
            state.meter.add(path, kind);
            is_check_due = state.meter.take_check();
            if kind == WatchKind::Recursive {
                self.recursive_count.fetch_add(1, Ordering::Relaxed);
            }
        });

        if is_check_due {
            self.check_memory(watcher);
        }
    }

    /// Returns whether this connection has a watch of the kind on exactly this path.
    pub fn has(&self, watcher: &Watcher, path: &str, kind: WatcherKind) -> bool {
        let key = HashedPath::new(path);
        let shard = lock(&self.shards[shard_of(key)]);
        let mut entries = kinds_of(kind).iter().filter_map(|kind| shard.find(key, *kind));
        entries.any(|(_, entry)| entry.watchers.contains(watcher))
    }

    /// Removes this connection's watches of the kind on exactly this path. Returns `false` if it had none.
    pub fn remove(&self, watcher: &Watcher, path: &str, kind: WatcherKind) -> bool {
        let key = HashedPath::new(path);
        let (index, mut removed) = (shard_of(key), false);
        for kind in kinds_of(kind) {
            self.change(index, |shard| {
                let Some((number, _)) = shard.find(key, *kind) else { return };
                if watcher.forget(EntryId::new(index, number), path, *kind) {
                    self.unlist(shard, number, watcher);
                    removed = true;
                }
            });
        }
        removed
    }

    /// Removes a connection and its events. Its watches are left for [`Watches::remove_portion`].
    pub fn close(&self, watcher: &Arc<Watcher>) -> ClosedWatches {
        lock(&self.watchers).remove(&watcher.conn);
        let closed = WatcherState { phase: QueueState::Closed, ..WatcherState::default() };
        let state = std::mem::replace(&mut *watcher.lock(), closed);
        let entries = if watcher.is_discarded() { FxHashSet::default() } else { state.registered };
        ClosedWatches { watcher: Arc::clone(watcher), entries: entries.into_iter() }
    }

    /// Removes some watches of a closed connection. Returns whether more are left.
    pub fn remove_portion(&self, closed: &mut ClosedWatches) -> bool {
        // An entry may have fired since, and its number may be that of another path. The connection is not in that one.
        for id in closed.entries.by_ref().take(REMOVAL_PORTION) {
            self.change(id.shard(), |shard| {
                self.unlist(shard, id.number(), &closed.watcher);
                shard.shrink_if_sparse();
            });
        }
        closed.entries.len() > 0 || (closed.watcher.is_discarded() && self.free_discarded_shard())
    }

    /// Returns the number of data watches: one for each pair of connection and path.
    pub fn data_count(&self) -> usize {
        self.shards.iter().map(|shard| lock(shard).data_watches).sum()
    }

    /// Removes a connection from an entry, if it is there.
    fn unlist(&self, shard: &mut Shard, number: u32, watcher: &Watcher) {
        let is_recursive =
            |entry: &Entry| entry.kind == WatchKind::Recursive && entry.watchers.contains(watcher);
        if shard.entry(number).is_some_and(is_recursive) {
            self.recursive_count.fetch_sub(1, Ordering::Relaxed);
        }
        shard.remove(number, watcher);
    }

    /// Changes a shard, and then updates the numbers of entries.
    fn change(&self, index: usize, change: impl FnOnce(&mut Shard)) {
        let mut shard = lock(&self.shards[index]);
        let previous = shard.count();
        change(&mut shard);
        if shard.count() != previous {
            self.entry_counts[index].store(shard.count(), Ordering::Relaxed);
            // The difference may be negative. Both operations wrap, so the sum is correct.
            self.entry_count.fetch_add(shard.count().wrapping_sub(previous), Ordering::Relaxed);
        }
    }
}

/// Returns the size of a long path, or 0 for others.
fn long_bytes(path: &str) -> usize {
    if path.len() > LONG_PATH_BYTES { path.len() } else { 0 }
}

fn shard_of(key: HashedPath<'_>) -> usize {
    // Uses the high bits, since the low ones select the bucket in the shard's hash table.
    (key.hash >> 32) as usize % SHARDS
}

impl Watcher {
    /// Replaces the connection's identities, which decide which later events it may read.
    pub fn set_identities(&self, identities: Arc<Vec<Id>>) {
        self.lock().identities = identities;
    }

    /// Removes a registration from the connection. Returns `false` if there was none.
    fn forget(&self, id: EntryId, path: &str, kind: WatchKind) -> bool {
        let mut state = self.lock();
        // The ids of discarded watches may be those of other paths by now.
        let was_registered = !self.is_discarded() && state.registered.remove(&id);
        if was_registered {
            state.long_paths_bytes -= long_bytes(path);
            state.data_count -= usize::from(kind.is_data());
            state.meter.subtract(path, kind);
        }
        was_registered
    }

    fn lock(&self) -> MutexGuard<'_, WatcherState> {
        lock(&self.state)
    }
}

/// Why a connection has lost events or watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Overflow {
    /// It has too many events in its queue, or watches too many long paths.
    #[error(
        "watch limit exceeded: unread events, or watched paths of more than {LONG_PATH_BYTES} bytes, take more than \
         twice quorate.clientOutstandingInKb"
    )]
    Budget,
    /// It is evicted.
    #[error("memory is short, and its watches take much of it")]
    Memory,
}

/// Returns the kinds of watches that a kind in `checkWatches` and `removeWatches` covers, as in Apache ZooKeeper.
fn kinds_of(kind: WatcherKind) -> &'static [WatchKind] {
    match kind {
        WatcherKind::Children => &[WatchKind::Child],
        WatcherKind::Data => &[WatchKind::Data],
        WatcherKind::Any => &[
            WatchKind::Data,
            WatchKind::Child,
            WatchKind::PersistentData,
            WatchKind::PersistentChild,
            WatchKind::Recursive,
        ],
        WatcherKind::Persistent => &[WatchKind::PersistentData, WatchKind::PersistentChild],
        WatcherKind::PersistentRecursive => &[WatchKind::Recursive],
    }
}

/// Returns the complete frame of a notification.
fn encode(kind: EventKind, path: &str, zxid: Zxid) -> Bytes {
    encode_notification(&WatchedEvent { kind, path: path.to_owned(), zxid })
}

/// Locks a mutex. It cannot be poisoned, since a panic aborts the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
