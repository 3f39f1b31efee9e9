//! `setWatches`: restores the watches of a client that has reconnected, and sends the events that it has missed.

use super::ReadContext;
use crate::proto::request::{AddWatchMode, SetWatchesRequest};
use crate::proto::{ErrorCode, EventKind, perms};
use crate::tree::{HINTS_MAX, Hints, NodeRef, PrefetchDepth, Tree};
use crate::watch::WatchKind;

/// Maximum number of watches that a connection restores under one read lock of the tree.
const WATCHES_PER_HOLD: usize = 512;

/// Removes the watches for one hold of the lock from a request; `None` if it has no more than that.
pub(super) fn take_first_watches(set: &mut SetWatchesRequest) -> Option<SetWatchesRequest> {
    // Lists after a null list are not handled.
    let lists = [&mut set.data, &mut set.exist, &mut set.child, &mut set.persistent, &mut set.recursive];
    let lists: Vec<&mut Vec<String>> = lists.into_iter().map_while(Option::as_mut).collect();
    if lists.iter().map(|list| list.len()).sum::<usize>() <= WATCHES_PER_HOLD {
        return None;
    }

    // The lists are drained in the order in which `set_watches` handles them.
    let (mut lists, mut room) = (lists.into_iter(), WATCHES_PER_HOLD);
    let [data, exist, child, persistent, recursive] = std::array::from_fn(|_| {
        let taken: Vec<String> = lists.next().map(|list| list.drain(..room.min(list.len())).collect())?;
        room -= taken.len();
        Some(taken)
    });
    Some(SetWatchesRequest { relative_zxid: set.relative_zxid, data, exist, child, persistent, recursive })
}

/// Registers the watches. A watch whose event the client missed is triggered at once.
/// As in ZooKeeper, a null list fails the request after the lists before it are handled.
pub(super) fn set_watches(
    tree: &Tree,
    context: &ReadContext<'_>,
    set: &SetWatchesRequest,
) -> Result<(), ErrorCode> {
    let notify = |kind, path: &str| context.watcher.queue_missed_event(tree.zxid(), kind, path);
    let register = |path: &str, kind| context.service.watches.register(context.watcher, path, kind);

    // Like any other event, a missed one uses up its watch even if the client may not read the node.
    let notify_reader = |kind, path: &str, node: &NodeRef<'_>| {
        if context.has_permission(node, perms::READ) {
            notify(kind, path);
        }
    };

    // A watch behind a fence is registered whatever its node is, since the client's credential may still follow. Each
    // later event is checked by itself.
    let is_hidden = |path: &str| context.check_fence(tree, path).is_err();

    // `relative_zxid` is the last zxid that the client has seen, so a later `mzxid` or `pzxid` is a change that it
    // missed.
    for (path, node) in find_all(tree, require_list(&set.data)?) {
        match node {
            _ if is_hidden(path) => register(path, WatchKind::Data),
            None => notify(EventKind::Deleted, path),
            Some(node) if node.stat().mzxid > set.relative_zxid => {
                notify_reader(EventKind::DataChanged, path, &node)
            }
            Some(_) => register(path, WatchKind::Data),
        }
    }

    // The client holds an exist watch only for a node that was missing.
    for (path, node) in find_all(tree, require_list(&set.exist)?) {
        match node {
            _ if is_hidden(path) => register(path, WatchKind::Data),
            None => register(path, WatchKind::Data),
            Some(node) => notify_reader(EventKind::Created, path, &node),
        }
    }

    for (path, node) in find_all(tree, require_list(&set.child)?) {
        match node {
            _ if is_hidden(path) => register(path, WatchKind::Child),
            None => notify(EventKind::Deleted, path),
            Some(node) if node.stat().pzxid > set.relative_zxid => {
                notify_reader(EventKind::ChildrenChanged, path, &node)
            }
            Some(_) => register(path, WatchKind::Child),
        }
    }

    // As in ZooKeeper, persistent watches get no events for the time without a connection.
    require_list(&set.persistent)?.iter().for_each(|path| context.add_watch(path, AddWatchMode::Persistent));
    require_list(&set.recursive)?
        .iter()
        .for_each(|path| context.add_watch(path, AddWatchMode::PersistentRecursive));
    Ok(())
}

/// Looks up the nodes in batches, so that their cache misses overlap.
fn find_all<'a>(tree: &'a Tree, paths: &'a [String]) -> impl Iterator<Item = (&'a str, Option<NodeRef<'a>>)> {
    paths.chunks(HINTS_MAX).flat_map(move |batch| {
        let hints = Hints::new(tree, PrefetchDepth::Node, batch.iter().map(|path| Some(path.as_str())));
        batch.iter().enumerate().map(move |(at, path)| (path.as_str(), tree.node_by(path, hints.at(at))))
    })
}

fn require_list(list: &Option<Vec<String>>) -> Result<&[String], ErrorCode> {
    list.as_deref().ok_or(ErrorCode::MarshallingError)
}
