//! Lists watches, for admin commands.
//!
//! Listing holds the lock of only one connection or shard at a time.
//!
//! See also: the sessions of the connections, and formatting (`net`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::meters::Meters;
use super::{EntryId, WatchKind, Watcher, Watches, lock};
use crate::proto::Id;
use quorate_base::ConnId;

/// Counts of data watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct WatchSummary {
    /// Connections with at least one watch.
    pub connections: u64,
    /// Paths with at least one watch.
    pub paths: u64,
    /// Pairs of connection and path.
    pub watches: u64,
}

impl Watches {
    /// Counts the data watches.
    pub fn summary(&self) -> WatchSummary {
        let mut summary = WatchSummary::default();
        for shard in &self.shards {
            let shard = lock(shard);
            summary.paths += shard.data_paths as u64;
            summary.watches += shard.data_watches as u64;
        }
        let watchers: Vec<Arc<Watcher>> = lock(&self.watchers).values().cloned().collect();
        summary.connections = watchers.iter().filter(|watcher| watcher.lock().data_count > 0).count() as u64;
        summary
    }

    /// Visits every watch, also those of closed connections, while its shard is locked.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(ConnId, &str, WatchKind)) {
        for shard in &self.shards {
            for entry in lock(shard).entries() {
                entry.watchers.iter().for_each(|watcher| visit(watcher.conn, &entry.path, entry.kind));
            }
        }
    }

    /// Returns the identities of a connection; `None` if it is closed.
    pub(crate) fn identities(&self, conn: ConnId) -> Option<Arc<Vec<Id>>> {
        self.watcher(conn).map(|watcher| Arc::clone(&watcher.lock().identities))
    }

    pub fn meters(&self) -> &Meters {
        &self.meters
    }

    /// Returns the paths on which a connection has data watches, sorted, at most `limit` of them.
    pub fn data_paths(&self, conn: ConnId, limit: usize) -> Vec<Arc<str>> {
        let Some(watcher) = self.watcher(conn) else { return Vec::new() };
        // The ids are copied, since a shard must not be locked while the connection's state is.
        let ids: Vec<EntryId> = watcher.lock().registered.iter().copied().collect();

        let mut paths = BTreeSet::new();
        for id in ids {
            if paths.len() == limit {
                break;
            }

            // The watch may have fired since, and its number may be that of another path.
            let shard = lock(&self.shards[id.shard()]);
            let entry = shard
                .entry(id.number())
                .filter(|entry| entry.kind.is_data() && entry.watchers.contains(&watcher));
            paths.extend(entry.map(|entry| Arc::from(&*entry.path)));
        }
        paths.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::AclCheck;

    #[test]
    fn data_watch_listing_excludes_child_watches() {
        let watches = Watches::new(AclCheck::Skipped, usize::MAX);
        let [one, two, idle] = [1, 2, 3].map(|id| watches.open(ConnId(id), Arc::new(Vec::new())));
        watches.register(&one, "/b", WatchKind::Data);
        watches.register(&one, "/a", WatchKind::Recursive);
        watches.register(&two, "/a", WatchKind::PersistentData);
        watches.register(&idle, "/c", WatchKind::Child);
        watches.register(&two, "/a", WatchKind::Data);
        assert_eq!(watches.summary(), WatchSummary { connections: 2, paths: 2, watches: 3 });
        let listed = |most| watches.data_paths(ConnId(1), most).len();
        assert_eq!(watches.data_paths(ConnId(1), 9), [Arc::from("/a"), Arc::from("/b")]);
        assert_eq!((listed(1), watches.data_paths(ConnId(3), 9).len()), (1, 0));
    }
}
