//! Lists data watches, for admin commands.
//!
//! Listing holds the lock of only one connection at a time.
//!
//! See also: the sessions of the connections, and formatting (`net`).

use std::sync::Arc;

use super::meters::Meters;
use super::{Watcher, Watches, lock};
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
            for on_path in lock(shard).values() {
                let count = on_path.data.count() as u64;
                summary.paths += u64::from(count > 0);
                summary.watches += count;
            }
        }
        let watchers: Vec<Arc<Watcher>> = lock(&self.watchers).values().cloned().collect();
        summary.connections = watchers.iter().filter(|watcher| watcher.has_data_watch()).count() as u64;
        summary
    }

    pub fn meters(&self) -> &Meters {
        &self.meters
    }

    /// Returns the paths that a connection watches in the data table, sorted, at most `limit` of them.
    pub fn data_paths(&self, conn: ConnId, limit: usize) -> Vec<Arc<str>> {
        let Some(watcher) = self.watcher(conn) else { return Vec::new() };
        let mut paths: Vec<Arc<str>> = {
            let state = watcher.lock();
            let registered = state.registered.iter().filter(|(_, modes)| !modes.data.is_empty());
            registered.map(|(path, _)| Arc::clone(path)).take(limit).collect()
        };
        paths.sort_unstable();
        paths
    }
}

impl Watcher {
    fn has_data_watch(&self) -> bool {
        self.lock().registered.values().any(|modes| !modes.data.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{WatchTable, WatcherMode};
    use super::*;
    use crate::tree::AclCheck;

    #[test]
    fn data_watch_listing_excludes_child_watches() {
        let watches = Watches::new(AclCheck::Skipped);
        let [one, two, idle] = [1, 2, 3].map(|id| watches.open(ConnId(id), Arc::new(Vec::new())));
        watches.register(&one, WatchTable::Data, "/b", WatcherMode::Standard);
        watches.register(&one, WatchTable::Data, "/a", WatcherMode::Recursive);
        watches.register(&two, WatchTable::Data, "/a", WatcherMode::Persistent);
        watches.register(&idle, WatchTable::Child, "/c", WatcherMode::Standard);
        assert_eq!(watches.summary(), WatchSummary { connections: 2, paths: 2, watches: 3 });
        let listed = |most| watches.data_paths(ConnId(1), most).len();
        assert_eq!(watches.data_paths(ConnId(1), 9), [Arc::from("/a"), Arc::from("/b")]);
        assert_eq!((listed(1), watches.data_paths(ConnId(3), 9).len()), (1, 0));
    }
}
