//! `ChildLists`: the list of children of each node.
//!
//! Invariants:
//! * the cost of adding and removing a child does not depend on the number of children;
//! * the lists are rebuilt from the nodes, and not part of images or snapshots.

use quorate_base::prefetch::prefetch;

/// Marks the end of a list. This is the root's number, which is never a child.
const NONE: u32 = 0;

/// The lists of children, by node number.
#[derive(Debug, Default)]
pub(super) struct ChildLists {
    of: Vec<Link>,
}

impl Clone for ChildLists {
    /// Keeps the spare capacity, which takes no memory until it is used. Otherwise the next node would move all links.
    fn clone(&self) -> ChildLists {
        let mut of = Vec::with_capacity(self.of.capacity());
        of.extend_from_slice(&self.of);
        ChildLists { of }
    }
}

/// The start of a node's list of children, and the node's position in the list of its parent.
#[derive(Debug, Default, Clone, Copy)]
struct Link {
    first_child: u32,
    child_count: u32,
    next: u32,
    previous: u32,
}

impl ChildLists {
    /// Reserves space for this many additional nodes.
    pub fn reserve(&mut self, count: usize) {
        self.of.reserve(count);
    }

    /// Inserts a node without children at the front of its parent's list.
    pub fn add(&mut self, parent: u32, child: u32) {
        let needed = parent.max(child) as usize + 1;
        if self.of.len() < needed {
            self.of.resize(needed, Link::default());
        }

        let next = self.of[parent as usize].first_child;
        self.of[child as usize] = Link { next, ..Link::default() };
        if next != NONE {
            self.of[next as usize].previous = child;
        }

        let parent = &mut self.of[parent as usize];
        parent.first_child = child;
        parent.child_count += 1;
    }

    /// Removes a node from its parent's list.
    pub fn remove(&mut self, parent: u32, child: u32) {
        let Link { next, previous, .. } = self.of[child as usize];
        if next != NONE {
            self.of[next as usize].previous = previous;
        }

        if previous == NONE {
            self.of[parent as usize].first_child = next;
        } else {
            self.of[previous as usize].next = next;
        }
        self.of[parent as usize].child_count -= 1;
    }

    /// Prefetches the entry of a node.
    pub fn fetch(&self, node: u32) {
        if let Some(link) = self.of.get(node as usize) {
            prefetch(link);
        }
    }

    /// Returns the number of children of a node.
    pub fn child_count(&self, node: u32) -> u32 {
        self.of.get(node as usize).map_or(0, |link| link.child_count)
    }

    /// Returns the children of a node.
    pub fn children(&self, node: u32) -> impl Iterator<Item = u32> + '_ {
        let first = self.of.get(node as usize).map_or(NONE, |link| link.first_child);
        let after = |child: &u32| Some(self.of[*child as usize].next).filter(|next| *next != NONE);
        std::iter::successors(Some(first).filter(|first| *first != NONE), after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
