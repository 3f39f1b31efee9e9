//! Repacks a tree: moves nodes out of sparse memory, and shrinks the tables, so that the allocator can return pages.
//!
//! The allocator fills each of its pages with blocks of one size. A node that grows or is deleted leaves a hole, and
//! one remaining node keeps the whole page. So a repack groups the nodes by page, and empties one sparse page after
//! the other. The copies fill the holes of other pages.
//!
//! Invariants:
//! * neither the content nor the number of a node changes, so nothing but memory depends on addresses;
//! * the work of a step is bounded, and the tree may change or be replaced between steps;
//! * nothing moves while an image or a clone exists, which would keep the original as well.
//!
//! See also: when a server repacks (`server::memory`).

use rustc_hash::FxHashMap;

use super::data_tree::Tree;
use super::node::Node;
use super::tables::name_index::SHARDS;
use super::tables::slots::PAGE_SLOTS;

/// A repack is due once the freed nodes amount to the tree's size divided by this.
const FREED_DIVISOR: u64 = 16;
/// Less than this is never worth a repack.
const FREED_BYTES_MIN: u64 = 16 << 10;
/// The same during a replay, where no timer limits the number of repacks.
const REPLAY_FREED_BYTES_MIN: u64 = 2 << 20;

// The work of one step: each takes a fraction of a millisecond.
const STEP_SLOTS: u32 = 8 << 10;
const STEP_BYTES: usize = 256 << 10;
const STEP_SHARDS: usize = 16;

/// The largest block in each kind of mimalloc's pages, and the size of that page. Larger blocks share no page.
const HEAP_PAGE_SIZES: [(usize, usize); 2] = [(10 << 10, 64 << 10), (80 << 10, 512 << 10)];
/// A page that is fuller stays. The allocator does not use the holes of a page that is seven eighths full.
const SPARSE_PERCENT: usize = 85;

/// One pass over a tree.
#[derive(Debug, Default)]
pub struct Repack {
    next_number: u32,
    next_shard: usize,
    /// The pages that may still be emptied.
    usage: FxHashMap<HeapPage, PageUsage>,
    /// The pages that are not examined yet.
    queue: Vec<HeapPage>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepackProgress {
    /// Further steps are needed.
    Pending,
    /// The repack is complete, or an image has interrupted it, and then another one is due.
    Ended,
}

/// A page of the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct HeapPage {
    /// The address divided by `bytes`.
    index: usize,
    bytes: usize,
}

/// The tree's blocks in a page.
#[derive(Debug, Default)]
struct PageUsage {
    numbers: Vec<u32>,
    /// The first number of each page of `Slots`. These lie between nodes of about 1 KiB, and must move with them.
    slot_pages: Vec<u32>,
    bytes: usize,
}

impl Tree {
    /// Returns whether enough nodes were freed to make a repack worthwhile, and no image prevents it.
    pub fn is_repack_due(&self) -> bool {
        self.freed_bytes >= FREED_BYTES_MIN.max(self.image_bytes() / FREED_DIVISOR) && !self.nodes.is_shared()
    }

    /// Does a whole repack if one is due, so that a long log needs no more memory than its result.
    pub(super) fn repack_during_replay(&mut self) {
        if self.freed_bytes >= REPLAY_FREED_BYTES_MIN && self.is_repack_due() {
            let mut repack = Repack::default();
            while repack.step(self) == RepackProgress::Pending {}
        }
    }
}

impl Repack {
    pub(super) fn step(&mut self, tree: &mut Tree) -> RepackProgress {
        if tree.nodes.is_shared() {
            tree.freed_bytes = FREED_BYTES_MIN.max(tree.image_bytes());
            return RepackProgress::Ended;
        }

        if self.next_number < tree.nodes.end() {
            self.scan(tree);
        } else if !self.queue.is_empty() {
            self.empty_sparse_pages(tree);
        } else if self.next_shard < SHARDS {
            let count = tree.node_count();
            (self.next_shard..).take(STEP_SHARDS).for_each(|shard| tree.names.shrink(shard, count));
            self.next_shard += STEP_SHARDS;
        } else {
            return RepackProgress::Ended;
        }
        RepackProgress::Pending
    }

    /// Records the pages of the next nodes, and frees the unused parts of the tables on the way.
    fn scan(&mut self, tree: &mut Tree) {
        let start = self.next_number;
        if start == 0 {
            tree.freed_bytes = 0;
        }
        self.next_number = start.saturating_add(STEP_SLOTS);
        let end = self.next_number.min(tree.nodes.end());
        tree.links.release_empty(start..end);

        for first in (start..end).step_by(PAGE_SLOTS) {
            if tree.nodes.release_if_empty(first) {
                continue;
            }
            if let Some(usage) = tree.nodes.page_allocation(first).and_then(|block| self.record(block)) {
                usage.slot_pages.push(first);
            }
            for number in (first..end).take(PAGE_SLOTS) {
                if let Some(usage) = tree.nodes.at(number).and_then(|node| self.record(allocation(node))) {
                    usage.numbers.push(number);
                }
            }
        }
    }

    /// Counts an allocation, and returns the usage of its page.
    fn record(&mut self, (address, bytes): (usize, usize)) -> Option<&mut PageUsage> {
        let page = HeapPage::of((address, bytes))?;
        let usage = self.usage.entry(page).or_default();
        if usage.bytes == 0 {
            self.queue.push(page);
        }
        usage.bytes += block_bytes(bytes);
        Some(usage)
    }

    fn empty_sparse_pages(&mut self, tree: &mut Tree) {
        let mut work = 0;
        while work < STEP_BYTES
            && let Some(page) = self.queue.pop()
        {
            // Skipping a page costs about as much as moving one small node.
            work += 256;
            let is_sparse = |usage: &PageUsage| usage.bytes * 100 < page.bytes * SPARSE_PERCENT;
            let Some(usage) = self.usage.remove(&page).filter(is_sparse) else { continue };
            work += usage.bytes;
            self.empty_page(tree, page, usage);
        }
    }

    /// Moves the blocks that are still in `page`.
    fn empty_page(&mut self, tree: &mut Tree, page: HeapPage, usage: PageUsage) {
        // The originals are freed together, or each copy would take the place of the block before it.
        let (mut old_nodes, mut old_slot_pages) = (Vec::with_capacity(usage.numbers.len()), Vec::new());

        for number in usage.numbers {
            let Some(node) = tree.nodes.at_mut(number) else { continue };
            if HeapPage::of(allocation(node)) == Some(page) {
                old_nodes.push(std::mem::replace(node, node.to_copy()));
                self.keep(HeapPage::of(allocation(node)));
            }
        }
        for first in usage.slot_pages {
            let page_of = |tree: &Tree| tree.nodes.page_allocation(first).and_then(HeapPage::of);
            if page_of(tree) == Some(page) {
                old_slot_pages.push(tree.nodes.move_page(first));
                self.keep(page_of(tree));
            }
        }
        drop((old_nodes, old_slot_pages));
    }

    /// Excludes the page of a copy from this repack, since the allocator is filling it.
    fn keep(&mut self, target: Option<HeapPage>) {
        if let Some(target) = target {
            self.usage.remove(&target);
        }
    }
}

impl HeapPage {
    /// Returns the page of an allocation; `None` if that is too large to share one.
    fn of((address, allocated_bytes): (usize, usize)) -> Option<HeapPage> {
        let (_, bytes) = HEAP_PAGE_SIZES.into_iter().find(|(max, _)| allocated_bytes <= *max)?;
        Some(HeapPage { index: address >> bytes.ilog2(), bytes })
    }
}

fn allocation(node: &Node) -> (usize, usize) {
    (node.address(), node.allocated_bytes())
}

/// Returns the size of the block for `bytes`: the allocator has four sizes for each power of two, all multiples of 16.
fn block_bytes(bytes: usize) -> usize {
    let mask = (bytes.next_power_of_two() / 8).max(16) - 1;
    (bytes + mask) & !mask
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::StatPersisted;

    /// Returns a tree of which nine nodes in ten were deleted.
    fn sparse_tree() -> Tree {
        let mut tree = Tree::new();
        for index in 0..20_000 {
            let acl = tree.acls.acquire(&[]);
            tree.insert_at(&format!("/{index}"), acl, Some(&[7; 100]), &StatPersisted::default());
        }
        assert!(!tree.is_repack_due());
        for path in (0..20_000).filter(|index| index % 10 != 0).map(|index| format!("/{index}")) {
            tree.remove(&path, tree.find(&path).unwrap());
        }
        tree
    }

    fn addresses(tree: &Tree) -> Vec<usize> {
        tree.nodes.freeze().iter().map(|(_, node)| node.address()).collect()
    }

    #[test]
    fn repack_moves_nodes_and_keeps_the_content() {
        let mut tree = sparse_tree();
        let (body, before) = (tree.image().to_body(), addresses(&tree));
        let slot_pages = |tree: &Tree| Vec::from_iter((0..20_000).map(|at| tree.nodes.page_allocation(at)));
        let slot_pages_before = slot_pages(&tree);
        tree.repack_during_replay();
        assert_ne!(slot_pages(&tree), slot_pages_before);
        assert_ne!(addresses(&tree), before);
        assert_eq!(tree.image().to_body(), body);
        assert!((0..20_000).all(|index| tree.find(&format!("/{index}")).is_some() == (index % 10 == 0)));
        assert!(!tree.is_repack_due());
    }

    #[test]
    fn image_postpones_a_repack() {
        let (mut tree, mut repack) = (sparse_tree(), Repack::default());
        assert_eq!(repack.step(&mut tree), RepackProgress::Pending);
        let (image, before) = (tree.image(), addresses(&tree));
        while repack.step(&mut tree) == RepackProgress::Pending {}
        assert_eq!((addresses(&tree), tree.is_repack_due()), (before, false));
        drop(image);
        assert!(tree.is_repack_due());
    }

    #[test]
    fn tree_may_be_replaced_between_steps() {
        let (mut tree, mut repack) = (sparse_tree(), Repack::default());
        repack.step(&mut tree);
        tree = Tree::new();
        while repack.step(&mut tree) == RepackProgress::Pending {}
        assert_eq!(tree.image().to_body(), Tree::new().image().to_body());
    }
}
