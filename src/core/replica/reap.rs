//! Deletes empty containers, and nodes whose time to live has passed.
//!
//! Invariants:
//! * a node is checked again right before its deletion, since it may have been used after the round began.
//!
//! See also: whether the deletion is allowed (`prepare`).

use std::collections::VecDeque;

use super::settings::Reaping;
use crate::tree::{NodeKind, NodeRef, SharedTree};
use quorate_base::{Millis, Now};

/// Maximum number of nodes of one round. The next round finds the others.
const PER_ROUND_MAX: usize = 10_000;

/// Containers and TTL nodes that are due for deletion.
#[derive(Debug)]
pub(super) struct Reaper {
    reaping: Reaping,
    /// When the next round begins, unless the current one takes longer.
    round_at: Millis,
    due: VecDeque<String>,
    /// When the next node may be deleted.
    next_reap: Millis,
}

impl Reaper {
    /// Creates a reaper whose first round begins one interval after `now`.
    pub fn new(reaping: Reaping, now: Millis) -> Reaper {
        let round_at = now + reaping.every;
        Reaper { reaping, round_at, due: VecDeque::new(), next_reap: round_at }
    }

    /// Returns the nodes to delete now, within the limit per minute.
    pub fn poll(&mut self, now: Now, tree: &SharedTree) -> Vec<String> {
        let reaping = self.reaping;
        if self.due.is_empty() && now.mono >= self.round_at {
            self.round_at = now.mono + reaping.every;
            self.next_reap = now.mono;
            self.due = tree.read(|tree| {
                let nodes = tree.containers().chain(tree.ttls());
                let due = nodes.filter(|node| is_over(node, reaping, now.wall_ms));
                due.take(PER_ROUND_MAX).map(|node| node.path()).collect()
            });
        }

        let interval = Millis(60_000 / u64::from(reaping.per_minute_max.max(1)));
        let mut paths = Vec::new();
        while now.mono >= self.next_reap
            && let Some(path) = self.due.pop_front()
        {
            // Counts from the planned time, so that late ticks do not reduce the rate.
            self.next_reap = self.next_reap + interval;

            // The node may have been used since the round began, so it is checked again.
            if tree.read(|tree| tree.node(&path).is_some_and(|node| is_over(&node, reaping, now.wall_ms))) {
                paths.push(path);
            }
        }
        paths
    }
}

/// Returns whether a node is an empty container or an expired TTL node. A container that never had a child counts only
/// from the age `unused_after`.
fn is_over(node: &NodeRef<'_>, reaping: Reaping, wall_ms: i64) -> bool {
    let stat = node.stat_persisted();
    let age_ms = wall_ms.saturating_sub(stat.mtime);
    let is_older = |limit: Millis| age_ms > i64::try_from(limit.0).unwrap_or(i64::MAX);
    match node.kind() {
        NodeKind::Container => {
            let had_children = stat.cversion > 0;
            node.child_count() == 0 && (had_children || reaping.unused_after.is_some_and(is_older))
        }
        NodeKind::Ttl(ttl_ms) => node.child_count() == 0 && age_ms > ttl_ms,
        NodeKind::Persistent | NodeKind::Ephemeral(_) => false,
    }
}
