//! Deletes empty containers, and nodes whose time to live has passed.
//!
//! Invariants:
//! * a node is checked again right before its deletion, since it may have been used after the round began.
//!
//! See also: whether the deletion is allowed (`prepare`).

use std::collections::VecDeque;

use crate::replica::settings::Reaping;
use crate::tree::{NodeIndex, NodeKind, NodeRef, SharedTree};
use quorate_base::{Millis, Now};

/// Number of due nodes at which the scan of a round pauses.
const DUE_MAX: usize = 10_000;
/// Number of nodes that are deleted at one tick, so that clients' writes wait behind no more than these.
const DELETE_PORTION: usize = 256;
const MINUTE_MICROS: u64 = 60_000_000;
/// Number of positions in the tree that a round scans at one tick.
const SCAN_PORTION: u32 = 16 << 10;

/// Containers and TTL nodes that are due for deletion.
#[derive(Debug)]
pub(crate) struct Reaper {
    reaping: Reaping,
    /// When the next round begins, unless the current one takes longer.
    round_at: Millis,
    /// Where the scan of the current round continues; `None` once it has ended.
    cursor: Option<NodeIndex>,
    due: VecDeque<String>,
    /// When the next node may be deleted, in µs of the monotonic clock.
    next_reap_micros: u64,
}

impl Reaper {
    /// Creates a reaper whose first round begins one interval after `now`.
    pub fn new(reaping: Reaping, now: Millis) -> Reaper {
        let round_at = now + reaping.every;
        Reaper { reaping, round_at, cursor: None, due: VecDeque::new(), next_reap_micros: 0 }
    }

    /// Returns the time from which [`Reaper::poll`] has work.
    pub fn next_due(&self) -> Millis {
        match self.cursor {
            Some(_) if self.due.len() < DUE_MAX => Millis(0),
            _ if self.due.is_empty() => self.round_at,
            _ => Millis(self.next_reap_micros.div_ceil(1_000)),
        }
    }

    /// Returns the nodes to delete now, within the limit per minute.
    pub fn poll(&mut self, now: Now, tree: &SharedTree) -> Vec<String> {
        let reaping = self.reaping;

        // A round begins only once the previous one has scanned the tree and handled all of its nodes.
        if self.cursor.is_none() && self.due.is_empty() && now.mono >= self.round_at {
            self.round_at = now.mono + reaping.every;
            self.cursor = Some(NodeIndex::FIRST);
        }

        // One portion of the scan for each tick, so that a large tree does not stall the event loop.
        let now_micros = now.mono.0 * 1_000;
        if let Some(start) = self.cursor.filter(|_| self.due.len() < DUE_MAX) {
            if self.due.is_empty() {
                self.next_reap_micros = self.next_reap_micros.max(now_micros); // time without a due node saves up no deletions
            }
            tree.read(|tree| {
                let (nodes, next) = tree.reapable(start, SCAN_PORTION);
                let due = nodes.filter(|node| is_over(node, reaping, now.wall_ms));
                self.due.extend(due.map(|node| node.path()));
                self.cursor = next;
            });
        }

        // As in ZooKeeper, the deletions are spread evenly over the minute.
        let interval_micros = MINUTE_MICROS / u64::from(reaping.per_minute_max.max(1));
        let mut paths = Vec::new();
        while now_micros >= self.next_reap_micros
            && paths.len() < DELETE_PORTION
            && let Some(path) = self.due.pop_front()
        {
            // Counts from the planned time, so that late ticks do not reduce the rate.
            self.next_reap_micros += interval_micros;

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
