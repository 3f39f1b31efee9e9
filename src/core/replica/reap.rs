//! Deletes empty containers, and nodes whose time to live has passed.
//!
//! Invariants:
//! * a node is checked again right before its deletion, since it may have been used after the round began.
//!
//! See also: whether the deletion is allowed (`prepare`).

use std::collections::VecDeque;

use super::lead::PendingProposal;
use super::machine::{Replica, ServingRole};
use super::settings::Reaping;
use crate::tree::{NodeKind, NodeRef};
use quorate_base::{Millis, Now};

/// Maximum number of nodes of one round. The next round finds the others.
const PER_ROUND_MAX: usize = 10_000;

/// Containers and TTL nodes that are due for deletion.
#[derive(Debug)]
pub(super) struct Reaper {
    /// When the next round begins, unless the current one takes longer.
    round_at: Millis,
    due: VecDeque<String>,
    /// When the next node may be deleted.
    next_reap: Millis,
}

impl Reaper {
    /// Creates a reaper that searches for the first time at `round_at`.
    pub fn new(round_at: Millis) -> Reaper {
        Reaper { round_at, due: VecDeque::new(), next_reap: round_at }
    }
}

impl Replica {
    /// Proposes the deletion of the nodes that are due.
    pub(super) fn reap(&mut self, now: Now) {
        let reaping = self.settings.reaping;
        let ServingRole::Leading(leading) = &mut self.role else { return };
        let reaper = &mut leading.reaper;

        if reaper.due.is_empty() && now.mono >= reaper.round_at {
            reaper.round_at = now.mono + reaping.every;
            reaper.next_reap = now.mono;
            reaper.due = self.service.tree.read(|tree| {
                let nodes = tree.containers().chain(tree.ttls());
                let due = nodes.filter(|node| is_over(node, reaping, now.wall_ms));
                due.take(PER_ROUND_MAX).map(|node| node.path()).collect()
            });
        }

        // The node may have been used since the round began, so it is checked again.
        while let Some(path) = self.next_to_reap(now) {
            let is_over = |node: NodeRef<'_>| is_over(&node, reaping, now.wall_ms);
            if self.service.tree.read(|tree| tree.node(&path).is_some_and(is_over)) {
                self.submit(now, PendingProposal::DeleteExpired(path));
            }
        }
    }

    fn next_to_reap(&mut self, now: Now) -> Option<String> {
        let pause = Millis(60_000 / u64::from(self.settings.reaping.per_minute_max.max(1)));
        let ServingRole::Leading(leading) = &mut self.role else { return None };
        let reaper = &mut leading.reaper;
        if now.mono < reaper.next_reap {
            return None;
        }
        let path = reaper.due.pop_front()?;
        // Counts from the planned time, so that late ticks do not reduce the rate.
        reaper.next_reap = reaper.next_reap + pause;
        Some(path)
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
