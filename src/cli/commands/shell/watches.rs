//! The watches of one session, and their events, each shown once and in order.
//!
//! Invariants:
//! * an event that several watches receive is shown once;
//! * events are shown in the order of their txns, and before the result of a command that arrived after them;
//! * a watch is registered once for each path and kind, as servers count them.
//!
//! See also: registering them with a server (`execute`).

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::task::JoinSet;
use zookeeper_client::{Client, EventType, OneshotWatcher, PersistentWatcher, WatchedEvent};

use super::screen::Screen;
use super::zkcli_format::Event;

/// The kind of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKind {
    /// Data or existence, once.
    Data,
    /// Children, once.
    Child,
    /// A node and its children, until the watch is removed.
    Persistent,
    /// A node and all of its descendants, until the watch is removed.
    Recursive,
}

/// The watches of a session, and the task that receives their events.
pub struct Watches {
    board: Arc<SharedWatches>,
    /// The tasks that wait for events and for the end of the session. They end when this is dropped.
    _tasks: JoinSet<()>,
}

/// A watcher of either lifetime.
pub enum Watcher {
    /// The event of a one-shot watch.
    Once(Pin<Box<dyn Future<Output = WatchedEvent> + Send>>),
    /// A persistent watch.
    Always(PersistentWatcher),
}

struct Watch {
    id: u64,
    kind: WatchKind,
    path: String,
    watcher: Watcher,
}

/// The state of the watches, shared by the tasks and the shell.
struct SharedWatches(Mutex<State>);

struct State {
    watches: Vec<Watch>,
    next_id: u64,
    /// Wakes the task that waits for events.
    waker: Waker,
    shown: ShownEvents,
    screen: Screen,
}

/// The events shown for the newest txn: several watches may receive one event at different times.
#[derive(Default)]
struct ShownEvents {
    zxid: i64,
    /// How often each watch received an event.
    events: BTreeMap<(&'static str, String), BTreeMap<u64, u32>>,
}

impl Watches {
    /// Creates the watches of a new session. Must be called within a runtime.
    pub fn new(client: &Client, screen: Screen) -> Watches {
        let (shown, waker) = (ShownEvents::default(), Waker::noop().clone());
        let state = State { watches: Vec::new(), next_id: 0, waker, shown, screen: screen.clone() };
        let board = Arc::new(SharedWatches(Mutex::new(state)));
        let mut tasks = JoinSet::new();
        let waiting = Arc::clone(&board);

        // Each poll registers this task's waker with all watches, so that events are printed while the shell is idle.
        tasks.spawn(poll_fn(move |context| {
            let mut board = waiting.lock();
            board.waker = context.waker().clone();
            board.print_events();
            Poll::Pending
        }));

        let mut states = client.state_watcher();
        tasks.spawn(async move {
            loop {
                let state = states.changed().await;
                screen.print_event(&Event::session(state));
                if state.is_terminated() {
                    return;
                }
            }
        });

        Watches { board, _tasks: tasks }
    }

    /// Adds a registered watch. A second one with the same path and kind is ignored.
    pub fn add(&self, kind: WatchKind, path: &str, watcher: Watcher) {
        let mut board = self.board.lock();
        // First removes watches that have fired.
        board.print_events();
        if board.watches.iter().any(|watch| watch.kind == kind && watch.path == path) {
            return;
        }
        let id = board.next_id;
        board.next_id += 1;
        board.watches.push(Watch { id, kind, path: path.to_owned(), watcher });
        board.print_events();
    }

    /// Removes watches on a path. Returns the kinds that existed.
    pub fn remove(&self, path: &str, kinds: &[WatchKind]) -> Vec<WatchKind> {
        let mut board = self.board.lock();
        board.print_events();
        let is_meant = |watch: &Watch| watch.path == path && kinds.contains(&watch.kind);
        let mut removed: Vec<WatchKind> =
            board.watches.iter().filter(|watch| is_meant(watch)).map(|watch| watch.kind).collect();
        removed.sort();
        board.watches.retain(|watch| !is_meant(watch));
        removed
    }

    /// Shows the events that have arrived.
    pub fn flush(&self) {
        self.board.lock().print_events();
    }
}

impl SharedWatches {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Shows new events in order.
    fn print_events(&mut self) {
        let mut found = self.collect();
        // The library delivers an event to each watch separately, which loses the order between watches. Servers send
        // the events of one txn with the change of the children last.
        found.sort_by_key(|(_, event)| (event.zxid, event.kind == Some("NodeChildrenChanged")));
        for (watch, event) in found {
            if self.shown.is_new(watch, &event) {
                self.screen.print_event(&event);
            }
        }
    }

    /// Returns all events since the last call.
    fn collect(&mut self) -> Vec<(u64, Event)> {
        let waker = self.waker.clone();
        let mut context = Context::from_waker(&waker);
        let mut found: Vec<(u64, Event)> = Vec::new();

        loop {
            let before = found.len();
            self.watches.retain_mut(|watch| {
                while let Poll::Ready(event) = watch.watcher.poll(&mut context) {
                    found.extend(Event::of(&event).map(|event| (watch.id, event)));
                    let ended = matches!(watch.watcher, Watcher::Once(_)) || has_ended(&event);
                    if ended {
                        return false;
                    }
                }
                true
            });

            // Repeats until nothing new is found: an earlier watch may have received an event while later ones were
            // polled.
            if found.len() == before {
                return found;
            }
        }
    }
}

/// Returns whether this is the last event of a watch.
fn has_ended(event: &WatchedEvent) -> bool {
    event.event_type == EventType::Session && event.session_state.is_terminated()
}

impl Watcher {
    /// Creates the watcher of a one-shot watch.
    pub fn once(watcher: OneshotWatcher) -> Watcher {
        Watcher::Once(Box::pin(watcher.changed()))
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<WatchedEvent> {
        match self {
            Watcher::Once(event) => event.as_mut().poll(context),
            Watcher::Always(watcher) => pin!(watcher.changed()).poll(context),
        }
    }
}

impl ShownEvents {
    /// Returns whether this event has not been shown yet because of another watch.
    fn is_new(&mut self, watch: u64, event: &Event) -> bool {
        if event.zxid != self.zxid || event.zxid < 0 {
            // Servers before 3.9 send no zxid. The watches of one event receive it together.
            self.zxid = event.zxid;
            self.events.clear();
        }
        let kind = event.kind.unwrap_or("None");
        let received = self.events.entry((kind, event.path.clone())).or_default();
        let shown = received.values().copied().max().unwrap_or(0);
        let count = received.entry(watch).or_default();
        *count += 1;
        *count > shown
    }
}

#[cfg(test)]
mod tests {
    use zookeeper_client::SessionState;

    use super::*;

    fn event(kind: &'static str, path: &str, zxid: i64) -> Event {
        Event { state: SessionState::SyncConnected, kind: Some(kind), path: path.to_owned(), zxid }
    }

    #[test]
    fn event_of_several_watches_is_printed_once() {
        let mut shown = ShownEvents::default();
        let changed = event("NodeDataChanged", "/a", 7);
        assert!(shown.is_new(1, &changed));
        assert!(!shown.is_new(2, &changed));
        assert!(shown.is_new(1, &event("NodeDataChanged", "/b", 7)));
        assert!(shown.is_new(2, &event("NodeDataChanged", "/a", 8)));
    }

    #[test]
    fn identical_events_of_one_txn_are_all_printed() {
        let mut shown = ShownEvents::default();
        let changed = event("NodeChildrenChanged", "/a", 7);
        let new = [1, 1, 2, 2, 2].map(|watch| shown.is_new(watch, &changed));
        assert_eq!(new, [true, true, false, false, true]);
    }

    #[test]
    fn events_without_a_zxid_are_all_printed() {
        let mut shown = ShownEvents::default();
        let changed = event("NodeDataChanged", "/a", -1);
        assert!(shown.is_new(1, &changed) && shown.is_new(1, &changed));
    }
}
