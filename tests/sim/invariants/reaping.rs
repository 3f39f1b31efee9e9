//! Reaping: containers and nodes with a time to live are deleted when they are due, and not before.
//!
//! In: each node that a leader reaped, the model, and a leader's wall clock. Out: a panic if a node was reaped too
//! early; nodes that are overdue.
//!
//! Invariants:
//! * a node has no children when it is reaped;
//! * a container has had a child, or was unused for long; a time to live is over by the clock of the leader. As in
//!   Apache ZooKeeper, the leader decides by what it has applied, without txns in flight.
//!
//! See also: ephemeral nodes (`ephemerals`).

use quorate_base::Zxid;
use quorate_core::replica::Reaping;

use crate::model::{Model, Node};
use crate::wire::NodeKind;

/// Checks a reaped node, whose leader had applied everything up to a zxid between these two.
pub fn check(model: &Model, reaping: Reaping, txn: (Zxid, i64, &str), applied: (Zxid, Zxid)) {
    let (zxid, time, path) = txn;
    let node = model
        .before(path, zxid)
        .unwrap_or_else(|| panic!("reaping: {zxid} reaps {path}, which is not there"));
    assert!(
        node.stat.children == 0 && matches!(node.kind, NodeKind::Container | NodeKind::Ttl(_)),
        "reaping: {zxid} reaps {path}, which is {node:?}"
    );
    let (first, last) = applied;
    let between = model.changes.iter().rev().take_while(|change| change.zxid > first);
    let mut states = between.map(|change| change.zxid).filter(|state| *state <= last).chain([first]);
    assert!(
        states.any(|state| model.at(path, state).is_some_and(|node| is_expired(node, reaping, time))),
        "reaping: {zxid} reaps {path} at {time}, before it is due: {node:?}"
    );
}

/// Returns an existing node that is due by this wall clock.
pub fn overdue_node(model: &Model, reaping: Reaping, wall_ms: i64) -> Option<&str> {
    model.nodes().find(|(_, node)| is_expired(node, reaping, wall_ms)).map(|(path, _)| path)
}

fn is_expired(node: &Node, reaping: Reaping, wall_ms: i64) -> bool {
    let age = wall_ms - node.stat.mtime;
    let is_unused = || reaping.unused_after.is_some_and(|limit| age > limit.0 as i64);
    node.stat.children == 0
        && match node.kind {
            NodeKind::Container => node.created > 0 || is_unused(),
            NodeKind::Ttl(ttl_ms) => age > ttl_ms,
            NodeKind::Persistent | NodeKind::Ephemeral => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::AclKind;
    use crate::wire::{Change, Txn};
    use bytes::Bytes;
    use quorate_base::{Millis, SessionId};

    fn reap_at(time: i64) {
        let mut model = Model::new();
        let (acl, kind) = (AclKind::Open.entries(), NodeKind::Ttl(1_000));
        let change = Change::Create { path: "/t".into(), data: Bytes::new(), acl, kind };
        model.apply(&Txn { session: SessionId(1), cxid: 1, zxid: Zxid(1), time: 500, change });
        let reaping = Reaping { every: Millis(1), per_minute_max: 1, unused_after: None };
        assert_eq!(overdue_node(&model, reaping, 1_500), None);
        assert_eq!(overdue_node(&model, reaping, 1_501), Some("/t"));
        check(&model, reaping, (Zxid(2), time, "/t"), (Zxid(1), Zxid(1)));
    }

    #[test]
    fn reaping_after_ttl_is_accepted() {
        reap_at(1_501);
    }

    #[test]
    #[should_panic(expected = "before it is due")]
    fn reaping_before_ttl_is_detected() {
        reap_at(1_500);
    }
}
