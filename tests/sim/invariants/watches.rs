//! Checks watch events: a watch fires for every change that it covers, in the order of the changes, and before any
//! reply that shows the change. Changes while the client has no connection are reported when the watches are registered
//! again (setWatches), if ZooKeeper reports them, too.
//!
//! In: registrations, events and replies of one client, in the order of their arrival. Out: a panic if an event is
//! missing, repeated, late, out of order or unexpected.
//!
//! Invariants:
//! * a one-shot watch fires once, for the first change after the read that set it; a persistent watch fires
//!   for every change until it is removed or the connection ends, and again from the zxid at which it is
//!   registered again;
//! * a connection gets one event for a change, however many of its watches cover it;
//! * no reply shows a change whose event has not arrived;
//! * before the reply to setWatches, exactly those events arrive that the state at its zxid requires, list by
//!   list; the other watches stay set.
//!
//! See also: the events of a change (`watch_events`), requests that set a watch (`client`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_base::Zxid;

use super::watch_events::{self, WatchEvent, event};
use crate::model::{CONFIG, Model, NodeChange, covers};
use crate::request::{AddMode, WatchKind};

/// The lists of setWatches, in their order. Each belongs to a kind of request that sets watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchList {
    /// Reads of existing nodes.
    Data,
    /// `exists` for missing nodes.
    Exist,
    /// Lists of children.
    Children,
}

/// Every list.
const LISTS: [WatchList; 3] = [WatchList::Data, WatchList::Exist, WatchList::Children];

/// The two tables of one-shot watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Creation, deletion and new data of the node itself.
    Data,
    /// Creation and deletion of children, and deletion of the node itself.
    Children,
}

impl WatchList {
    fn table(self) -> Table {
        match self {
            WatchList::Data | WatchList::Exist => Table::Data,
            WatchList::Children => Table::Children,
        }
    }
}

/// The watches of one client.
#[derive(Clone, Debug, Default)]
pub struct Watches {
    /// One-shot watches that have not fired.
    one_shot: BTreeMap<(String, Table), WatchList>,
    /// Paths with persistent watches.
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
    /// Whether the watches are registered on the current connection.
    is_registered: bool,
    /// Number of changes whose events have arrived, or are in `due`, or were not necessary.
    replayed: usize,
    /// The next events that must arrive.
    due: VecDeque<WatchEvent>,
    /// Events since the last setWatches, until its reply.
    missed: Option<Vec<(i32, String)>>,
    /// Number of events.
    pub fired: u64,
    /// Number of events of persistent watches.
    pub persistent_fired: u64,
    /// Number of watches that stayed set on another connection.
    pub rearmed: u64,
    /// Number of watches that fired when they were registered again.
    pub fired_on_rearm: u64,
}

impl Watches {
    /// Adds a one-shot watch.
    pub fn on_registered(&mut self, path: &str, list: WatchList) {
        self.one_shot.insert((path.to_owned(), list.table()), list);
    }

    /// Adds a persistent watch.
    pub fn on_added(&mut self, path: &str, mode: AddMode) {
        match mode {
            AddMode::Persistent => self.persistent.insert(path.to_owned()),
            AddMode::Recursive => self.recursive.insert(path.to_owned()),
        };
    }

    /// Returns whether there is a watch of this kind on exactly this path.
    pub fn has(&self, path: &str, kind: WatchKind) -> bool {
        let has_one_shot = |table| self.one_shot.contains_key(&(path.to_owned(), table));
        match kind {
            WatchKind::Children => has_one_shot(Table::Children),
            WatchKind::Data => has_one_shot(Table::Data),
            WatchKind::Persistent => self.persistent.contains(path),
            WatchKind::Recursive => self.recursive.contains(path),
            WatchKind::Any => {
                has_one_shot(Table::Children)
                    || has_one_shot(Table::Data)
                    || self.persistent.contains(path)
                    || self.recursive.contains(path)
            }
        }
    }

    /// Removes watches of this kind.
    pub fn on_removed(&mut self, path: &str, kind: WatchKind) {
        let any = kind == WatchKind::Any;
        if any || kind == WatchKind::Children {
            self.one_shot.remove(&(path.to_owned(), Table::Children));
        }
        if any || kind == WatchKind::Data {
            self.one_shot.remove(&(path.to_owned(), Table::Data));
        }
        if any || kind == WatchKind::Persistent {
            self.persistent.remove(path);
        }
        if any || kind == WatchKind::Recursive {
            self.recursive.remove(path);
        }
    }

    /// Returns the number of one-shot watches.
    pub fn one_shot_count(&self) -> usize {
        self.one_shot.len()
    }

    pub fn count(&self) -> usize {
        self.one_shot.len() + self.persistent.len() + self.recursive.len()
    }

    /// Removes all watches, at the end of their session.
    pub fn clear(&mut self) {
        self.one_shot.clear();
        self.persistent.clear();
        self.recursive.clear();
        self.missed = None;
        self.on_disconnected();
    }

    /// Handles the end of a connection. Watches whose event has arrived are used up; the others must be
    /// registered again.
    pub fn on_disconnected(&mut self) {
        self.is_registered = false;
        self.due.clear();
        for (kind, path) in self.missed.take().unwrap_or_default() {
            let is_used = |of: Table| match kind {
                event::CREATED | event::DATA_CHANGED => of == Table::Data,
                event::CHILDREN_CHANGED => of == Table::Children,
                _ => true,
            };
            self.one_shot.retain(|(at, of), _| *at != path || !is_used(*of));
        }
    }

    /// Returns the paths of each list for setWatches.
    pub fn on_registering(&mut self) -> [Vec<String>; 5] {
        self.missed = Some(Vec::new());
        let [data, exist, children] = LISTS.map(|list| {
            let of_list = self.one_shot.iter().filter(|(_, of)| **of == list);
            of_list.map(|((path, _), _)| path.clone()).collect()
        });
        let whole = |paths: &BTreeSet<String>| paths.iter().cloned().collect();
        [data, exist, children, whole(&self.persistent), whole(&self.recursive)]
    }

    /// Checks the events before the reply to setWatches, for a client that had seen `seen`, in the state at
    /// `zxid`.
    pub fn on_registered_again(&mut self, model: &Model, seen: Zxid, zxid: Zxid) {
        let arrived = self.missed.take().expect("they were registered");

        // A server that lost its disk knows the effective membership before it has any history.
        let is_ahead = |path: &str| {
            let changed = (event::DATA_CHANGED, path.to_owned());
            path == CONFIG && zxid == Zxid::ZERO && arrived.contains(&changed)
        };
        let due = |path: &str, list: WatchList| match (list, model.at(path, zxid)) {
            (WatchList::Data | WatchList::Children, None) => Some(event::DELETED),
            (WatchList::Data, Some(node)) => {
                (node.stat.mzxid > seen.0 || is_ahead(path)).then_some(event::DATA_CHANGED)
            }
            (WatchList::Children, Some(node)) => {
                (node.stat.pzxid > seen.0).then_some(event::CHILDREN_CHANGED)
            }
            (WatchList::Exist, node) => node.map(|_| event::CREATED),
        };

        let mut expected = Vec::new();
        for list in LISTS {
            let of_list = self.one_shot.iter().filter(|(_, of)| **of == list);
            expected.extend(of_list.filter_map(|((path, _), _)| Some((due(path, list)?, path.clone()))));
        }
        assert!(
            arrived == expected,
            "watches: a client that had seen {seen} registers them again at {zxid} and gets {arrived:?}, due are {expected:?}"
        );

        self.fired_on_rearm += expected.len() as u64;
        self.one_shot.retain(|(path, _), list| due(path, *list).is_none());
        self.rearmed += self.count() as u64;
        self.resume_from(model, zxid);
    }

    /// Checks an event.
    pub fn on_event(&mut self, model: &Model, zxid: Zxid, kind: i32, path: &str) {
        self.fired += 1;
        if zxid == Zxid::NONE {
            let missed = self.missed.as_mut();
            missed
                .expect("watches: an event of no txn, and none are being registered")
                .push((kind, path.to_owned()));
            return;
        }

        assert!(
            self.is_registered,
            "watches: event {kind} of {zxid} for {path} came to a connection without any"
        );

        // Replay the model's changes up to the next one that fires a watch.
        while self.due.is_empty() {
            let next = model.changes.get(self.replayed);
            let next = next.unwrap_or_else(|| {
                panic!("watches: event {kind} of {zxid} for {path} came without a watch that waits for it")
            });
            self.fire(next);
        }
        let due = self.due.pop_front().expect("an event is due");
        assert!(
            (due.zxid, due.kind, due.path.as_str()) == (zxid, kind, path),
            "watches: event {kind} of {zxid} for {path} arrived instead of {due:?}"
        );
    }

    /// Checks that all events up to `zxid` have arrived before a reply that shows the state at `zxid`.
    pub fn on_reply(&mut self, model: &Model, zxid: Zxid) {
        if !self.is_registered || (self.count() == 0 && self.due.is_empty()) {
            return self.resume_from(model, zxid);
        }
        while let Some(next) = model.changes.get(self.replayed).filter(|next| next.zxid <= zxid) {
            self.fire(next);
        }
        if let Some(due) = self.due.front() {
            panic!("watches: a reply of {zxid} came before the event {due:?}");
        }
    }

    fn resume_from(&mut self, model: &Model, zxid: Zxid) {
        self.is_registered = true;
        self.replayed = model.changes.partition_point(|change| change.zxid <= zxid);
    }

    /// Appends the events of a change to those that are due, and removes the one-shot watches that fire.
    fn fire(&mut self, change: &NodeChange) {
        self.replayed += 1;
        let before = self.due.len();
        let (persistent, recursive) = (&self.persistent, &self.recursive);
        let one_shot = &mut self.one_shot;

        let mut persistent_count = 0;
        let covered = |path: &str, table: Table| {
            let is_one_shot = one_shot.remove(&(path.to_owned(), table)).is_some();
            let is_below = || recursive.iter().any(|above| covers(above, path));
            let is_persistent = persistent.contains(path) || (table == Table::Data && is_below());
            persistent_count += u64::from(is_persistent);
            is_one_shot || is_persistent
        };
        watch_events::fire(change, covered, &mut self.due);
        self.persistent_fired += persistent_count.min((self.due.len() - before) as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Change, NodeKind, Txn};
    use bytes::Bytes;
    use quorate_base::SessionId;

    fn model() -> Model {
        let mut model = Model::new();
        let mut apply = |zxid, change| {
            model.apply(&Txn { session: SessionId(1), cxid: 1, zxid: Zxid(zxid), time: 1, change });
        };
        let acl = crate::acl::AclKind::Open.entries();
        apply(1, Change::Create { path: "/a".into(), data: Bytes::new(), acl, kind: NodeKind::Persistent });
        apply(2, Change::SetData { path: "/a".into(), data: Bytes::new(), version: 1 });
        apply(3, Change::SetData { path: "/a".into(), data: Bytes::new(), version: 2 });
        model
    }

    fn watching() -> Watches {
        let mut watches = Watches::default();
        watches.on_reply(&model(), Zxid(1));
        watches.on_registered("/a", WatchList::Data);
        watches
    }

    #[test]
    fn one_shot_watch_fires_on_first_change() {
        let mut watches = watching();
        watches.on_reply(&model(), Zxid(1));
        watches.on_event(&model(), Zxid(2), event::DATA_CHANGED, "/a");
        watches.on_reply(&model(), Zxid(3));
        assert_eq!((watches.count(), watches.fired), (0, 1));
    }

    #[test]
    #[should_panic(expected = "came before the event")]
    fn reply_before_its_event_is_detected() {
        watching().on_reply(&model(), Zxid(2));
    }

    #[test]
    #[should_panic(expected = "without a watch")]
    fn second_event_of_one_shot_watch_is_detected() {
        let mut watches = watching();
        watches.on_event(&model(), Zxid(2), event::DATA_CHANGED, "/a");
        watches.on_event(&model(), Zxid(3), event::DATA_CHANGED, "/a");
    }

    fn watching_persistently(mode: AddMode, path: &str) -> Watches {
        let mut watches = Watches::default();
        watches.on_reply(&model(), Zxid::ZERO);
        watches.on_added(path, mode);
        watches
    }

    #[test]
    fn persistent_watch_fires_once_per_change() {
        for (mode, path) in [(AddMode::Persistent, "/a"), (AddMode::Recursive, "/")] {
            let mut watches = watching_persistently(mode, path);
            watches.on_registered("/a", WatchList::Exist);
            watches.on_event(&model(), Zxid(1), event::CREATED, "/a");
            watches.on_event(&model(), Zxid(2), event::DATA_CHANGED, "/a");
            watches.on_event(&model(), Zxid(3), event::DATA_CHANGED, "/a");
            watches.on_reply(&model(), Zxid(3));
            assert_eq!((watches.count(), watches.persistent_fired), (1, 3));
        }
    }

    #[test]
    #[should_panic(expected = "instead of WatchEvent { zxid: 0x2")]
    fn missing_event_is_detected() {
        let mut watches = watching_persistently(AddMode::Persistent, "/a");
        watches.on_event(&model(), Zxid(1), event::CREATED, "/a");
        watches.on_event(&model(), Zxid(3), event::DATA_CHANGED, "/a");
    }

    #[test]
    fn persistent_watch_misses_changes_while_disconnected() {
        let mut watches = watching_persistently(AddMode::Recursive, "/a");
        watches.on_disconnected();
        assert_eq!(watches.on_registering()[4], ["/a".to_owned()]);
        watches.on_registered_again(&model(), Zxid::ZERO, Zxid(2));
        watches.on_event(&model(), Zxid(3), event::DATA_CHANGED, "/a");
        watches.on_reply(&model(), Zxid(3));
    }

    /// Watches of every list at 1, registered again at 3. These events arrive before the reply.
    fn registered_again(events: &[(i32, &str)]) -> Watches {
        let mut watches = watching();
        watches.on_registered("/", WatchList::Children);
        watches.on_registered("/b", WatchList::Exist);
        watches.on_disconnected();
        assert_eq!(
            watches.on_registering()[..3],
            [vec!["/a".to_owned()], vec!["/b".into()], vec!["/".into()]]
        );
        events.iter().for_each(|(kind, path)| watches.on_event(&model(), Zxid::NONE, *kind, path));
        watches
    }

    #[test]
    fn set_watches_fires_missed_changes_and_rearms_the_rest() {
        let mut watches = registered_again(&[(event::DATA_CHANGED, "/a")]);
        watches.on_registered_again(&model(), Zxid(1), Zxid(3));
        assert_eq!((watches.count(), watches.fired_on_rearm, watches.rearmed), (2, 1, 2));
    }

    #[test]
    fn event_during_interrupted_set_watches_consumes_its_watch() {
        let mut watches = registered_again(&[(event::DATA_CHANGED, "/a")]);
        watches.on_disconnected();
        assert_eq!(watches.count(), 2);
    }

    /// A watch of the membership that is registered again and fires at once, though the history has no change of it.
    fn config_event_at(zxid: Zxid) {
        let mut watches = Watches::default();
        watches.on_registered(CONFIG, WatchList::Data);
        watches.on_disconnected();
        watches.on_registering();
        watches.on_event(&model(), Zxid::NONE, event::DATA_CHANGED, CONFIG);
        watches.on_registered_again(&model(), Zxid::ZERO, zxid);
    }

    #[test]
    fn config_event_from_server_without_history_is_accepted() {
        config_event_at(Zxid::ZERO);
    }

    #[test]
    #[should_panic(expected = "due are []")]
    fn config_event_ahead_of_history_is_detected() {
        config_event_at(Zxid(1));
    }

    #[test]
    #[should_panic(expected = "due are [(3, \"/a\")]")]
    fn event_missing_from_set_watches_is_detected() {
        registered_again(&[]).on_registered_again(&model(), Zxid(1), Zxid(3));
    }

    #[test]
    #[should_panic(expected = "due are []")]
    fn event_repeated_by_set_watches_is_detected() {
        registered_again(&[(event::DATA_CHANGED, "/a")]).on_registered_again(&model(), Zxid(3), Zxid(3));
    }
}
