//! Finds the watches that a change triggers, and queues their events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::shard::HashedPath;
use super::{EntryId, WatchKind, Watcher, Watches, encode, shard_of};
use crate::proto::{Acl, EventKind, perms};
use crate::tree::tenant::{Access, Tenants};
use crate::tree::{NodeChange, acl};
use quorate_base::path::parent_of;
use quorate_base::{ConnId, Millis, Zxid};

impl Watches {
    /// Queues the events of a change, in ZooKeeper's order, and adds the connections that get one to `notified`.
    /// `tenants` is `None` while tenants are off.
    pub fn fire(
        &self,
        now: Millis,
        zxid: Zxid,
        change: NodeChange<'_>,
        tenants: Option<&Tenants>,
        notified: &mut BTreeSet<ConnId>,
    ) {
        if self.entry_count.load(Ordering::Relaxed) == 0 {
            return;
        }

        let mut post = |fired: &[Arc<Watcher>], kind, path: &str, acl: &[Acl], excluded: &[Arc<Watcher>]| {
            if fired.is_empty() {
                return;
            }
            self.meters.of(kind).observe(fired.len() as u64);
            let frame = encode(kind, path, zxid); // once for all connections
            let may_read = |watcher: &Watcher| {
                let identities = &watcher.lock().identities;
                acl::allows(self.acl_check, acl, perms::READ, identities)
                    && tenants.is_none_or(|tenants| tenants.admit_read(now, path, identities))
            };
            for watcher in fired {
                let is_excluded = excluded.binary_search_by_key(&watcher.conn, |other| other.conn).is_ok();
                if !is_excluded && may_read(watcher) && watcher.deliver(zxid, &frame) {
                    self.meters.bytes.add(frame.len() as u64);
                    notified.insert(watcher.conn);
                }
            }
        };

        let (kind, path, acl) = match change {
            NodeChange::Created { path, acl, .. } => (EventKind::Created, path, acl),
            NodeChange::Deleted { path, acl, .. } => (EventKind::Deleted, path, acl),
            NodeChange::DataChanged { path, acl } => (EventKind::DataChanged, path, acl),
        };
        let of_data = self.trigger_data(path, tenants);
        post(&of_data, kind, path, acl, &[]);

        // A connection with a data watch and a child watch on a deleted path gets only one event.
        if kind == EventKind::Deleted {
            post(&self.trigger_children(path, tenants), kind, path, acl, &of_data);
        }

        // The event for the parent comes after that for the node itself.
        if let NodeChange::Created { parent_acl, .. } | NodeChange::Deleted { parent_acl, .. } = change {
            let parent = parent_of(path);
            post(
                &self.trigger_children(parent, tenants),
                EventKind::ChildrenChanged,
                parent,
                parent_acl,
                &[],
            );
        }
    }

    /// Returns the connections to notify of a change of a node, ordered by id, and removes their one-shot watches.
    fn trigger_data(&self, path: &str, tenants: Option<&Tenants>) -> Vec<Arc<Watcher>> {
        let mut fired = Vec::new();
        self.collect(path, Some(WatchKind::Data), WatchKind::PersistentData, tenants, &mut fired);
        if self.recursive_count.load(Ordering::Relaxed) > 0 {
            ancestors(path)
                .for_each(|path| self.collect(path, None, WatchKind::Recursive, tenants, &mut fired));
        }
        distinct(fired)
    }

    /// Like `trigger_data`, for a change of a list of children. As in ZooKeeper, recursive watches get no event for it:
    /// they get that of the child itself.
    fn trigger_children(&self, path: &str, tenants: Option<&Tenants>) -> Vec<Arc<Watcher>> {
        let mut fired = Vec::new();
        self.collect(path, Some(WatchKind::Child), WatchKind::PersistentChild, tenants, &mut fired);
        distinct(fired)
    }

    /// Adds the watchers of two kinds on a path to `fired`, and removes the watches of the kind `one_shot`.
    fn collect(
        &self,
        path: &str,
        one_shot: Option<WatchKind>,
        lasting: WatchKind,
        tenants: Option<&Tenants>,
        fired: &mut Vec<Arc<Watcher>>,
    ) {
        let key = HashedPath::new(path);
        let index = shard_of(key);
        if self.entry_counts[index].load(Ordering::Relaxed) == 0 {
            return;
        }

        self.change(index, |shard| {
            if let Some((_, entry)) = shard.find(key, lasting) {
                fired.extend(entry.watchers.iter().cloned());
            }
            let Some(kind) = one_shot else { return };
            let Some((number, entry)) = shard.find(key, kind) else { return };
            let (id, first) = (EntryId::new(index, number), fired.len());
            fired.extend(entry.watchers.iter().cloned());

            // A client behind a fence keeps its watch, which it still relies on once it is admitted.
            let passes = |watcher: &Arc<Watcher>| {
                tenants.is_none_or(|tenants| tenants.admits(path, Access::Read, &watcher.lock().identities))
            };
            if fired[first..].iter().all(passes) {
                shard.take(number).iter().for_each(|watcher| _ = watcher.forget(id, path, kind));
            } else {
                for watcher in fired[first..].iter().filter(|watcher| passes(watcher)) {
                    watcher.forget(id, path, kind);
                    shard.remove(number, watcher);
                }
            }
        });
    }
}

/// Orders connections by id, and removes repetitions.
fn distinct(mut watchers: Vec<Arc<Watcher>>) -> Vec<Arc<Watcher>> {
    watchers.sort_unstable_by_key(|watcher| watcher.conn);
    watchers.dedup_by_key(|watcher| watcher.conn);
    watchers
}

/// Returns the path itself, then its ancestors up to `/`.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |below| (*below != "/").then(|| parent_of(below)))
}
