//! The size of the tree that a memory limit allows. Servers enforce it, and the operator checks a new limit by it.

/// Memory of a server without data or load.
const PROGRAM_BYTES: u64 = 30 << 20;

/// Returns the largest tree for a memory limit. Buffers take a quarter of the limit, and a tree that is rewritten during
/// a snapshot or a refill exists twice. Even a tiny limit leaves some room, or no node could ever be created.
pub fn tree_limit_bytes(limit_bytes: u64) -> u64 {
    ((limit_bytes / 4 * 3).saturating_sub(PROGRAM_BYTES) / 2).max(limit_bytes / 8)
}

/// Returns a memory limit that allows a tree of this size.
pub fn limit_bytes_for(tree_bytes: u64) -> u64 {
    tree_bytes.saturating_mul(2).saturating_add(PROGRAM_BYTES).div_ceil(3).saturating_mul(4)
}
