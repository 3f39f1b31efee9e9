//! The watches that a connection has on its member.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;

use crate::frames::{EventFrame, OWN_XID};
use quorate_base::Zxid;
use quorate_proto::request::{SetWatchesRequest, WatcherKind};
use quorate_proto::{EventKind, Request, WatchedEvent};

/// Size from which the paths of a `setWatches2` are continued in another request, as by ZooKeeper's Java client.
const REQUEST_BYTES: usize = 128 << 10;

/// The kind of a watch, in the order of the lists of `setWatches2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKind {
    Data,
    /// Set by `exists` on a missing node.
    Exist,
    Child,
    Persistent,
    Recursive,
}

impl WatchKind {
    pub const ALL: [WatchKind; 5] =
        [WatchKind::Data, WatchKind::Exist, WatchKind::Child, WatchKind::Persistent, WatchKind::Recursive];

    /// Returns the one-shot watches that an event uses up.
    fn fired_by(event: EventKind) -> &'static [WatchKind] {
        match event {
            EventKind::Created | EventKind::DataChanged => &[WatchKind::Data, WatchKind::Exist],
            EventKind::Deleted => &[WatchKind::Data, WatchKind::Exist, WatchKind::Child],
            EventKind::ChildrenChanged => &[WatchKind::Child],
        }
    }
}

/// The watched paths of each kind.
#[derive(Debug, Default)]
pub struct Watches([BTreeSet<String>; 5]);

impl Watches {
    pub fn count(&self) -> usize {
        self.0.iter().map(BTreeSet::len).sum()
    }

    pub fn add(&mut self, kind: WatchKind, path: String) {
        self.0[kind as usize].insert(path);
    }

    /// Handles a successful `removeWatches`.
    pub fn remove(&mut self, kind: WatcherKind, path: &str) {
        let kinds: &[WatchKind] = match kind {
            WatcherKind::Children => &[WatchKind::Child],
            WatcherKind::Data => &[WatchKind::Data, WatchKind::Exist],
            WatcherKind::Any => &WatchKind::ALL,
            WatcherKind::Persistent => &[WatchKind::Persistent],
            WatcherKind::PersistentRecursive => &[WatchKind::Recursive],
        };
        kinds.iter().for_each(|kind| _ = self.0[*kind as usize].remove(path));
    }

    /// Returns whether a persistent or recursive watch reports the changes of a node.
    pub fn covers(&self, path: &str) -> bool {
        let is_ancestor = |above: &String| Path::new(path).starts_with(above);
        self.0[WatchKind::Persistent as usize].contains(path)
            || self.0[WatchKind::Recursive as usize].iter().any(is_ancestor)
    }

    pub fn on_event(&mut self, event: &WatchedEvent) {
        WatchKind::fired_by(event.kind)
            .iter()
            .for_each(|kind| _ = self.0[*kind as usize].remove(&event.path));
    }

    /// Returns the one-shot watches that these events would use up.
    pub fn fired_by<'a>(&self, events: &'a [EventFrame]) -> BTreeSet<(WatchKind, &'a str)> {
        let fired = events.iter().flat_map(|EventFrame { event, .. }| {
            WatchKind::fired_by(event.kind).iter().map(|kind| (*kind, event.path.as_str()))
        });
        fired.filter(|(kind, path)| self.0[*kind as usize].contains(*path)).collect()
    }

    /// Returns the requests that set these watches on another member, as of `zxid`. There is at least one.
    pub fn to_requests(&self, zxid: Zxid) -> Vec<Bytes> {
        let encode = |lists: [Vec<String>; 5]| {
            let [data, exist, child, persistent, recursive] = lists.map(Some);
            let set = SetWatchesRequest { relative_zxid: zxid, data, exist, child, persistent, recursive };
            Request::SetWatches2(Box::new(set)).to_frame(OWN_XID)
        };

        let (mut requests, mut lists, mut bytes) = (Vec::new(), <[Vec<String>; 5]>::default(), 0);
        for (index, paths) in self.0.iter().enumerate() {
            for path in paths {
                if bytes >= REQUEST_BYTES {
                    requests.push(encode(std::mem::take(&mut lists)));
                    bytes = 0;
                }
                lists[index].push(path.clone());
                bytes += 4 + path.len();
            }
        }
        requests.push(encode(lists));
        requests
    }
}
