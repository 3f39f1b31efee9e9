//! The events of a change for one connection, in their order.
//!
//! In: a change, and the watches of the connection. Out: its events.
//!
//! Invariants:
//! * the order is ZooKeeper's: the node itself, then its list of children, then its parent's;
//! * a connection gets each event once: a deletion that a watch on the node's data reports is not reported by one on
//!   its children.
//!
//! See also: registered watches (`watches`).

use std::collections::VecDeque;

use quorate_base::Zxid;

use super::watches::Table;
use crate::model::{ChangeKind, NodeChange, parent_of};

/// Event types on the wire.
pub mod event {
    /// A node was created.
    pub const CREATED: i32 = 1;
    /// A node was deleted.
    pub const DELETED: i32 = 2;
    /// A node's data was replaced.
    pub const DATA_CHANGED: i32 = 3;
    /// A child was created or deleted.
    pub const CHILDREN_CHANGED: i32 = 4;
}

/// An event that a client must get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub zxid: Zxid,
    pub kind: i32,
    pub path: String,
}

/// Appends the events of a change to `due`. `covered` returns whether a watch in this table covers a path, and removes
/// the watch if it is a one-shot watch.
pub fn fire(
    change: &NodeChange,
    mut covered: impl FnMut(&str, Table) -> bool,
    due: &mut VecDeque<WatchEvent>,
) {
    let (path, parent) = (change.path.as_str(), parent_of(&change.path));
    let mut push = |kind: i32, path: &str| {
        due.push_back(WatchEvent { zxid: change.zxid, kind, path: path.to_owned() });
    };

    let is_notified = covered(path, Table::Data);
    let kind = match change.kind {
        ChangeKind::Created => event::CREATED,
        ChangeKind::Deleted => event::DELETED,
        ChangeKind::Set => event::DATA_CHANGED,
    };
    if is_notified {
        push(kind, path);
    }

    if change.kind == ChangeKind::Set {
        return;
    }
    let of_children = change.kind == ChangeKind::Deleted && covered(path, Table::Children);
    if of_children && !is_notified {
        push(event::DELETED, path);
    }
    if covered(parent, Table::Children) {
        push(event::CHILDREN_CHANGED, parent);
    }
}
