//! The memory of each connection's watches, and the eviction of a connection whose watches would fill the server's.
//!
//! Invariants:
//! * a connection checks the memory itself as its watches grow. A client restores millions in a second, which is too
//!   fast for a periodic check;
//! * an evicted connection gets no further watch, and is closed.
//!
//! See also: what counts as a leak (`memory_gauge`), connections whose watches no longer grow (`quorate-server`).

use std::sync::Arc;

use super::{Overflow, QueueState, WatchKind, Watcher, Watches, lock};
use crate::memory_gauge::Shortage;
use quorate_base::ConnId;

/// Memory of a watch besides its path, if no other connection shares it: its entry, and its places in two hash tables.
const WATCH_BYTES: u64 = 80;
/// Growth of a connection's watches between two checks of the memory: about 2,000 watches for one measurement.
const CHECK_BYTES: u64 = 256 << 10;

/// The watches of one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchUsage {
    /// Their number, as the client counts them.
    pub count: u64,
    /// An estimate of their memory. A path that several connections watch counts for each.
    pub bytes: u64,
}

/// A connection's [`WatchUsage`], and its growth.
#[derive(Debug, Default)]
pub(super) struct UsageMeter {
    usage: WatchUsage,
    /// Growth since the last check, or since the lowest point after it. Watches that fire and return add nothing.
    unchecked_bytes: u64,
}

impl UsageMeter {
    #[inline]
    pub(super) fn add(&mut self, path: &str, kind: WatchKind) {
        let WatchUsage { count, bytes } = usage_of(path, kind);
        self.usage.count += count;
        self.usage.bytes += bytes;
        self.unchecked_bytes += bytes;
    }

    #[inline]
    pub(super) fn subtract(&mut self, path: &str, kind: WatchKind) {
        let WatchUsage { count, bytes } = usage_of(path, kind);
        self.usage.count -= count;
        self.usage.bytes -= bytes;
        self.unchecked_bytes = self.unchecked_bytes.saturating_sub(bytes);
    }

    /// Returns `true` once for each [`CHECK_BYTES`] of growth.
    #[inline]
    pub(super) fn take_check(&mut self) -> bool {
        let is_due = self.unchecked_bytes >= CHECK_BYTES;
        if is_due {
            self.unchecked_bytes = 0;
        }
        is_due
    }
}

#[inline]
fn usage_of(path: &str, kind: WatchKind) -> WatchUsage {
    // One persistent watch of a client is two kinds here.
    WatchUsage {
        count: u64::from(kind != WatchKind::PersistentChild),
        bytes: WATCH_BYTES + path.len() as u64,
    }
}

impl Watches {
    /// Returns the usage of a connection, which is nothing if it is unknown.
    pub fn usage(&self, conn: ConnId) -> WatchUsage {
        self.watcher(conn).map(|watcher| watcher.usage()).unwrap_or_default()
    }

    /// Returns the connection whose watches take the most memory.
    pub fn largest(&self) -> Option<Arc<Watcher>> {
        let watchers: Vec<Arc<Watcher>> = lock(&self.watchers).values().cloned().collect();
        watchers.into_iter().max_by_key(|watcher| watcher.usage().bytes)
    }

    #[cold]
    pub(super) fn check_memory(&self, watcher: &Watcher) {
        if let Some(shortage) = self.memory.shortage() {
            watcher.evict_if_cause_of(shortage);
        }
    }
}

impl Watcher {
    pub fn conn(&self) -> ConnId {
        self.conn
    }

    pub fn usage(&self) -> WatchUsage {
        self.lock().meter.usage
    }

    /// Evicts this connection if its watches count as a leak. Its task closes it before the next reply.
    pub fn evict_if_cause_of(&self, shortage: Shortage) {
        let mut state = self.lock();
        if shortage.is_caused_by(state.meter.usage.bytes) {
            self.overflow(&mut state, Overflow::Memory);
        }
    }

    pub fn is_evicted(&self) -> bool {
        self.lock().phase == QueueState::Overflowed(Overflow::Memory)
    }
}
