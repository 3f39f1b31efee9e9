//! `ChildLists`: the list of children of each node.
//!
//! Invariants:
//! * the cost of adding and removing a child does not depend on the number of children;
//! * the lists are rebuilt from the nodes, and not part of images or snapshots.

use std::ops::Range;
use std::sync::Arc;

use quorate_base::prefetch::prefetch;

/// Marks the end of a list. This is the root's number, which is never a child.
const NONE: u32 = 0;
/// Number of links in a page, which takes 16 KiB with its reference counts.
const PAGE_LINKS: usize = 1_023;

/// The lists of children, by node number. Clones share unchanged pages.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChildLists {
    /// A missing page has only default links.
    pages: Vec<Option<Arc<[Link; PAGE_LINKS]>>>,
}

/// The start of a node's list of children, and the node's position in the list of its parent.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Link {
    first_child: u32,
    child_count: u32,
    next: u32,
    previous: u32,
}

impl ChildLists {
    /// Inserts a node without children at the front of its parent's list.
    pub fn add(&mut self, parent: u32, child: u32) {
        let parent = self.link_mut(parent);
        let next = std::mem::replace(&mut parent.first_child, child);
        parent.child_count += 1;

        *self.link_mut(child) = Link { next, ..Link::default() };
        if next != NONE {
            self.link_mut(next).previous = child;
        }
    }

    /// Removes a node without children from its parent's list.
    pub fn remove(&mut self, parent: u32, child: u32) {
        let Link { next, previous, .. } = std::mem::take(self.link_mut(child));
        if next != NONE {
            self.link_mut(next).previous = previous;
        }

        let parent = self.link_mut(parent);
        parent.child_count -= 1;
        if previous == NONE {
            parent.first_child = next;
        } else {
            self.link_mut(previous).next = next;
        }
    }

    /// Frees the unused ones among the pages that begin within `nodes`.
    pub fn release_empty(&mut self, nodes: Range<u32>) {
        let [start, end] = [nodes.start, nodes.end].map(|node| (node as usize).div_ceil(PAGE_LINKS));
        for page in self.pages.iter_mut().take(end).skip(start) {
            page.take_if(|links| links.iter().all(|link| *link == Link::default()));
        }
    }

    /// Prefetches the entry of a node.
    pub fn fetch(&self, node: u32) {
        if let Some(link) = self.link(node) {
            prefetch(link);
        }
    }

    /// Returns the number of children of a node.
    pub fn child_count(&self, node: u32) -> u32 {
        self.link(node).map_or(0, |link| link.child_count)
    }

    /// Returns the children of a node.
    pub fn children(&self, node: u32) -> impl Iterator<Item = u32> + '_ {
        let first = self.link(node).map(|link| link.first_child);
        let after = |child: &u32| self.link(*child).map(|link| link.next).filter(|next| *next != NONE);
        std::iter::successors(first.filter(|first| *first != NONE), after)
    }

    fn link(&self, node: u32) -> Option<&Link> {
        let page = self.pages.get(node as usize / PAGE_LINKS)?.as_ref()?;
        Some(&page[node as usize % PAGE_LINKS])
    }

    fn link_mut(&mut self, node: u32) -> &mut Link {
        let page = node as usize / PAGE_LINKS;
        if self.pages.len() <= page {
            self.pages.resize(page + 1, None);
        }
        let links = self.pages[page].get_or_insert_with(empty_page);
        &mut Arc::make_mut(links)[node as usize % PAGE_LINKS]
    }
}

#[cold]
fn empty_page() -> Arc<[Link; PAGE_LINKS]> {
    Arc::new([Link::default(); PAGE_LINKS])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_child_survives_the_release_of_its_page() {
        let mut links = ChildLists::default();
        (1..5_000).for_each(|child| links.add(0, child));
        (1..4_999).for_each(|child| links.remove(0, child));
        links.release_empty(0..5_000);
        assert_eq!(links.pages.iter().flatten().count(), 1);
        links.add(0, 2_000);
        assert_eq!(Vec::from_iter(links.children(0)), [2_000, 4_999]);
    }

    #[test]
    fn children_are_removed_from_front_back_and_middle() {
        let mut links = ChildLists::default();
        for child in [3, 5, 9, 4] {
            links.add(0, child);
        }
        let children = |links: &ChildLists| links.children(0).collect::<Vec<_>>();
        assert_eq!(children(&links), [4, 9, 5, 3]);
        links.remove(0, 9);
        assert_eq!(children(&links), [4, 5, 3]);
        links.remove(0, 4);
        links.remove(0, 3);
        assert_eq!((children(&links), links.child_count(0)), (vec![5], 1));
        links.add(5, 9);
        links.remove(0, 5);
        assert_eq!((children(&links), links.child_count(0), links.child_count(77)), (vec![], 0, 0));
    }
}
