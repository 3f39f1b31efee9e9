//! The watchers of one path, and the watches of one connection.
//!
//! Invariants:
//! * a path or connection without watches uses no memory.
//!
//! See also: locks, and the paths affected by a change (`watch`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::{WatchTable, Watcher, WatcherMode};
use quorate_base::ConnId;

/// The connections to notify of one change.
pub(super) type TriggeredWatchers = BTreeMap<ConnId, Arc<Watcher>>;

/// The modes in which one connection watches one path in one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) struct ModeSet(u8);

/// A value for each table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) struct PerTable<T> {
    pub(super) data: T,
    pub(super) child: T,
}

/// The modes of one connection on one path.
pub(super) type WatchModes = PerTable<ModeSet>;

/// The connections that watch one path.
pub(super) type PathWatchers = PerTable<Watchers>;

/// The watchers of a path, optimized for a single one, which most paths have.
#[derive(Debug, Default)]
pub(super) enum Watchers {
    #[default]
    None,
    One(Arc<Watcher>, ModeSet),
    Many(BTreeMap<ConnId, (Arc<Watcher>, ModeSet)>),
}

impl ModeSet {
    pub(super) fn has(self, mode: WatcherMode) -> bool {
        self.0 & mode.bit() != 0
    }

    pub(super) fn add(&mut self, mode: WatcherMode) {
        self.0 |= mode.bit();
    }

    pub(super) fn remove(&mut self, mode: WatcherMode) -> bool {
        let was_registered = self.has(mode);
        self.0 &= !mode.bit();
        was_registered
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl WatcherMode {
    pub(super) fn bit(self) -> u8 {
        match self {
            WatcherMode::Standard => 1,
            WatcherMode::Persistent => 2,
            WatcherMode::Recursive => 4,
        }
    }
}

impl<T> PerTable<T> {
    pub(super) fn table(&self, table: WatchTable) -> &T {
        match table {
            WatchTable::Data => &self.data,
            WatchTable::Child => &self.child,
        }
    }

    pub(super) fn table_mut(&mut self, table: WatchTable) -> &mut T {
        match table {
            WatchTable::Data => &mut self.data,
            WatchTable::Child => &mut self.child,
        }
    }
}

impl PathWatchers {
    pub(super) fn is_empty(&self) -> bool {
        matches!((&self.data, &self.child), (Watchers::None, Watchers::None))
    }
}

impl Watchers {
    pub(super) fn insert(&mut self, watcher: &Arc<Watcher>, mode: WatcherMode) {
        match self {
            Watchers::None => {
                let mut modes = ModeSet::default();
                modes.add(mode);
                *self = Watchers::One(Arc::clone(watcher), modes);
            }
            Watchers::One(one, modes) if one.conn == watcher.conn => modes.add(mode),
            Watchers::One(one, modes) => {
                let first = (one.conn, (Arc::clone(one), *modes));
                *self = Watchers::Many(BTreeMap::from([first]));
                self.insert(watcher, mode);
            }
            Watchers::Many(many) => {
                let new = || (Arc::clone(watcher), ModeSet::default());
                many.entry(watcher.conn).or_insert_with(new).1.add(mode);
            }
        }
    }

    pub(super) fn remove(&mut self, conn: ConnId, mode: WatcherMode) {
        match self {
            Watchers::One(one, modes) if one.conn == conn => {
                modes.remove(mode);
                if modes.is_empty() {
                    *self = Watchers::None;
                }
            }
            Watchers::None | Watchers::One(..) => {}
            Watchers::Many(many) => {
                if let Entry::Occupied(mut entry) = many.entry(conn) {
                    entry.get_mut().1.remove(mode);
                    if entry.get().1.is_empty() {
                        entry.remove();
                    }
                }

                if many.is_empty() {
                    *self = Watchers::None;
                }
            }
        }
    }

    /// Adds all watchers to `fired`, and removes their standard watches.
    pub(super) fn take_triggered(&mut self, fired: &mut TriggeredWatchers) {
        match self {
            Watchers::None => {}
            Watchers::One(one, modes) => {
                fired.insert(one.conn, Arc::clone(one));
                modes.remove(WatcherMode::Standard);
                if modes.is_empty() {
                    *self = Watchers::None;
                }
            }
            Watchers::Many(many) => {
                fired.extend(many.iter().map(|(conn, (watcher, _))| (*conn, Arc::clone(watcher))));
                many.retain(|_, (_, modes)| {
                    modes.remove(WatcherMode::Standard);
                    !modes.is_empty()
                });

                if many.is_empty() {
                    *self = Watchers::None;
                }
            }
        }
    }

    /// Adds the connections with a recursive watch to `fired`. The watches stay.
    pub(super) fn list_recursive(&self, fired: &mut TriggeredWatchers) {
        let mut list = |watcher: &Arc<Watcher>, modes: &ModeSet| {
            if modes.has(WatcherMode::Recursive) {
                fired.insert(watcher.conn, Arc::clone(watcher));
            }
        };
        match self {
            Watchers::None => {}
            Watchers::One(one, modes) => list(one, modes),
            Watchers::Many(many) => many.values().for_each(|(watcher, modes)| list(watcher, modes)),
        }
    }

    pub(super) fn count(&self) -> usize {
        match self {
            Watchers::None => 0,
            Watchers::One(..) => 1,
            Watchers::Many(many) => many.len(),
        }
    }
}
