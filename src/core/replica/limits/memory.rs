//! How large a tree may become under a memory limit, and the leader's refusal of further growth.
//!
//! Invariants:
//! * only the tree's own size decides, so deleting ends a refusal whatever the allocator keeps;
//! * a request that does not enlarge the tree as a whole is never refused.
//!
//! See also: the limits of the other voters (`zab`), a full disk, which refuses deletes too (`space`).

use std::collections::VecDeque;

use super::lock_writes::room_in_reserve;
use crate::tree::Tree;
use quorate_base::Zxid;
use quorate_base::memory::tree_limit_bytes;
use quorate_zab::WriteRoom;

/// Memory of a node besides its name and data: its stat, and its entries in the tree's indexes.
const NODE_BYTES: u64 = 100;
/// The nodes of locks may exceed the limit by one part in this many. The client that could delete data often needs one
/// first: a lock, or the claim of a queue's element.
const LOCK_RESERVE_DIVISOR: u64 = 16;

/// A server's memory limit, and whether it enforces the limits when it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryPolicy {
    /// The limit of the process; `None` if there is none, or if it is unknown.
    pub limit_bytes: Option<u64>,
    /// The memory above which the process is only slowed down. It causes warnings, and no refusal.
    pub high_bytes: Option<u64>,
    /// `quorate.refuseGrowth`.
    pub refuses_growth: bool,
}

/// The size of a server's tree in relation to its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryStatus {
    pub tree_bytes: u64,
    /// The largest tree that this server's memory limit allows.
    pub tree_limit_bytes: Option<u64>,
    /// Whether this server leads, and refuses growth.
    pub is_growth_refused: bool,
    /// Whether it should refuse growth, but has no limit at which to do so.
    pub lacks_limit: bool,
}

/// A leader's limit for the tree, with the growth that it has proposed but not applied.
#[derive(Debug, Default)]
pub struct GrowthLimit {
    tree_limit_bytes: Option<u64>,
    /// The proposals that change the size of the tree, oldest first.
    outstanding: VecDeque<(Zxid, i64)>,
    outstanding_bytes: i64,
}

impl GrowthLimit {
    pub fn set_memory_limit(&mut self, limit_bytes: Option<u64>) {
        self.tree_limit_bytes = limit_bytes.map(tree_limit_bytes);
    }

    pub fn on_proposed(&mut self, zxid: Zxid, growth_bytes: i64) {
        if growth_bytes != 0 && self.tree_limit_bytes.is_some() {
            self.outstanding.push_back((zxid, growth_bytes));
            self.outstanding_bytes += growth_bytes;
        }
    }

    pub fn on_applied(&mut self, zxid: Zxid) {
        while let Some((_, bytes)) = self.outstanding.pop_front_if(|(proposed, _)| *proposed <= zxid) {
            self.outstanding_bytes -= bytes;
        }
    }

    pub fn is_reached(&self, tree: &Tree) -> bool {
        self.tree_limit_bytes.is_some_and(|limit| self.expected_bytes(tree) >= limit)
    }

    /// Returns the writes that may enlarge the tree. The one that crosses the limit may, so that small and large writes
    /// are refused from the same moment on.
    pub fn room(&self, tree: &Tree) -> WriteRoom {
        let Some(limit) = self.tree_limit_bytes else { return WriteRoom::All };
        let excess = self.expected_bytes(tree).checked_sub(limit);
        excess.map_or(WriteRoom::All, |excess| room_in_reserve(excess, limit / LOCK_RESERVE_DIVISOR))
    }

    fn expected_bytes(&self, tree: &Tree) -> u64 {
        tree_bytes(tree).saturating_add_signed(self.outstanding_bytes)
    }
}

/// Estimates the memory of a tree. Whole paths count, although a node stores only its name.
pub(crate) fn tree_bytes(tree: &Tree) -> u64 {
    tree.size_bytes() + tree.node_count() as u64 * NODE_BYTES
}

/// Returns one node's part of [`tree_bytes`].
pub(crate) fn node_bytes(path: &str, data_bytes: u32) -> i64 {
    (NODE_BYTES + path.len() as u64 + u64::from(data_bytes)).cast_signed()
}
