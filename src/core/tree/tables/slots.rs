//! `Slots`: a table of values by number, with immutable views.
//!
//! Invariants:
//! * creating a view copies one pointer per 16,384 slots; a later change copies a page of 64 slots, at most once per
//!   page;
//! * freed numbers are reused before the table grows.

use std::sync::Arc;

use quorate_base::prefetch::prefetch;

/// Number of slots in a page, which is copied by the first change after a view: 1 KiB of nodes.
pub(crate) const PAGE_SLOTS: usize = 64;
/// Number of pages in a block, for which a view stores one pointer.
const BLOCK_PAGES: usize = 256;
const BLOCK_SLOTS: usize = PAGE_SLOTS * BLOCK_PAGES;

/// Values by number.
#[derive(Clone, Debug)]
pub(crate) struct Slots<T> {
    blocks: Vec<Arc<Block<T>>>,
    /// One above the highest number ever used.
    end: u32,
    free: Vec<u32>,
    /// Stands in for every page that was released.
    empty_page: Arc<Page<T>>,
    /// Counts this table, its clones and their views.
    owners: Arc<()>,
}

/// All values at the time of the view's creation.
#[derive(Debug, Clone)]
pub(crate) struct Frozen<T> {
    blocks: Vec<Arc<Block<T>>>,
    end: u32,
    _owners: Arc<()>,
}

#[derive(Debug)]
struct Block<T> {
    pages: Vec<Arc<Page<T>>>,
}

#[derive(Debug, Clone)]
struct Page<T> {
    slots: [Option<T>; PAGE_SLOTS],
}

// A derived `Clone` would require `T: Clone`, although a block only contains pointers.
impl<T> Clone for Block<T> {
    fn clone(&self) -> Block<T> {
        Block { pages: self.pages.clone() }
    }
}

impl<T: Clone> Slots<T> {
    pub fn new() -> Slots<T> {
        let empty_page = Arc::new(Page { slots: [const { None }; PAGE_SLOTS] });
        Slots { blocks: Vec::new(), end: 0, free: Vec::new(), empty_page, owners: Arc::default() }
    }

    pub fn count(&self) -> usize {
        self.end as usize - self.free.len()
    }

    /// Returns the highest number that was ever used, plus one.
    pub fn end(&self) -> u32 {
        self.end
    }

    /// Returns the value of a number; `None` if it is not in use.
    pub fn at(&self, number: u32) -> Option<&T> {
        at(&self.blocks, number)
    }

    /// Prefetches the slot of a number.
    pub fn fetch(&self, number: u32) {
        let (block, page, slot) = place(number);
        if let Some(page) = self.blocks.get(block).and_then(|block| block.pages.get(page)) {
            prefetch(&page.slots[slot]);
        }
    }

    /// Returns the value of a number for changing it; `None` if it is not in use.
    pub fn at_mut(&mut self, number: u32) -> Option<&mut T> {
        if number >= self.end {
            return None;
        }
        self.slot(number).as_mut()
    }

    /// Stores a value, and returns its number.
    pub fn insert(&mut self, value: T) -> u32 {
        let number = self.free.pop().unwrap_or_else(|| self.grow());
        *self.slot(number) = Some(value);
        number
    }

    /// Stores a value under `number` if that is in use, and otherwise like `insert`. An equal value is kept, so that it
    /// stays shared with views and clones.
    pub fn replace_or_insert(&mut self, number: Option<u32>, value: T) -> u32
    where
        T: PartialEq,
    {
        let Some((number, old)) = number.and_then(|number| Some((number, self.at(number)?))) else {
            return self.insert(value);
        };
        if *old != value {
            *self.slot(number) = Some(value);
        }
        number
    }

    /// Frees a number and returns its value; `None` if it is not in use.
    pub fn remove(&mut self, number: u32) -> Option<T> {
        self.at(number)?; // a page that is shared is not copied for nothing
        let value = self.slot(number).take()?;
        self.free.push(number);
        Some(value)
    }

    /// Creates an immutable view of all values.
    pub fn freeze(&self) -> Frozen<T> {
        Frozen { blocks: self.blocks.clone(), end: self.end, _owners: Arc::clone(&self.owners) }
    }

    /// Returns whether a view or a clone exists, which keeps replaced values in memory.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.owners) > 1
    }

    /// Returns the address and the size of a number's page; `None` if it has none of its own.
    pub fn page_allocation(&self, number: u32) -> Option<(usize, usize)> {
        let (block, page, _) = place(number);
        let page = self.blocks.get(block)?.pages.get(page)?;
        let bytes = size_of::<Page<T>>() + 2 * size_of::<usize>();
        (!Arc::ptr_eq(page, &self.empty_page)).then(|| (Arc::as_ptr(page).addr(), bytes))
    }

    /// Moves the page of a number below `end` to a new allocation, and returns the old one, which is empty.
    pub fn move_page(&mut self, number: u32) -> impl Sized + use<T> {
        let (block, page, _) = place(number);
        let page = &mut Arc::make_mut(&mut self.blocks[block]).pages[page];
        let slots = std::mem::replace(&mut Arc::make_mut(page).slots, [const { None }; PAGE_SLOTS]);
        std::mem::replace(page, Arc::new(Page { slots }))
    }

    /// Frees the page of a number below `end` if it has no value. Returns whether it has none.
    pub fn release_if_empty(&mut self, number: u32) -> bool {
        let (block, page, _) = place(number);
        let page = &mut Arc::make_mut(&mut self.blocks[block]).pages[page];
        let is_empty = page.slots.iter().all(Option::is_none);
        if is_empty {
            *page = Arc::clone(&self.empty_page);
        }
        is_empty
    }

    fn slot(&mut self, number: u32) -> &mut Option<T> {
        let (block, page, slot) = place(number);
        // Copies the block's pointers and the page only if a view shares them.
        let block = Arc::make_mut(&mut self.blocks[block]);
        let page = Arc::make_mut(&mut block.pages[page]);
        &mut page.slots[slot]
    }

    fn grow(&mut self) -> u32 {
        let number = self.end;

        // `end` is one above the highest number, and must not overflow.
        assert!(number < u32::MAX - 1, "the node count must fit in a u32");

        let (block, page, slot) = place(number);
        if block == self.blocks.len() {
            self.blocks.push(Arc::new(Block { pages: Vec::with_capacity(BLOCK_PAGES) }));
        }
        if slot == 0 {
            let block = Arc::make_mut(&mut self.blocks[block]);
            assert!(page == block.pages.len(), "pages are filled in order");
            block.pages.push(Arc::clone(&self.empty_page));
        }

        self.end += 1;
        number
    }
}

impl<T> Frozen<T> {
    /// Returns the value of a number; `None` if it was not in use.
    pub fn at(&self, number: u32) -> Option<&T> {
        at(&self.blocks, number)
    }

    /// Returns the highest number that was ever used, plus one.
    pub fn end(&self) -> u32 {
        self.end
    }

    /// Returns all numbers that were in use with their values, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..self.end).filter_map(|number| self.at(number).map(|value| (number, value)))
    }
}

fn at<T>(blocks: &[Arc<Block<T>>], number: u32) -> Option<&T> {
    let (block, page, slot) = place(number);
    blocks.get(block)?.pages.get(page)?.slots[slot].as_ref()
}

fn place(number: u32) -> (usize, usize, usize) {
    let number = number as usize;
    (number / BLOCK_SLOTS, number % BLOCK_SLOTS / PAGE_SLOTS, number % PAGE_SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_pages_are_used_again_independently() {
        let mut slots = Slots::new();
        (0..192_u32).for_each(|value| assert_eq!(slots.insert(value), value));
        (1..192).for_each(|number| assert_eq!(slots.remove(number), Some(number)));
        assert_eq!([0, 64, 128].map(|number| slots.release_if_empty(number)), [false, true, true]);
        assert_eq!(Arc::strong_count(&slots.empty_page), 3);
        assert_eq!(slots.insert(7), 191);
        assert_eq!(Vec::from_iter(slots.freeze().iter()), [(0, &0), (191, &7)]);
    }

    #[test]
    fn frozen_view_is_unaffected_by_later_changes() {
        let mut slots = Slots::new();
        for value in 0..40_000_u32 {
            assert_eq!(slots.insert(value), value);
        }
        let view = slots.freeze();
        *slots.at_mut(7).expect("in use") = 70;
        assert_eq!(slots.remove(39_999), Some(39_999));
        assert_eq!(slots.remove(39_999), None);
        assert_eq!(slots.insert(1), 39_999);
        assert_eq!(slots.insert(2), 40_000);
        assert_eq!((view.at(7), view.at(39_999), view.at(40_000)), (Some(&7), Some(&39_999), None));
        assert_eq!((slots.at(7), slots.at(39_999), slots.at(40_000)), (Some(&70), Some(&1), Some(&2)));
        assert_eq!((view.iter().count(), slots.count()), (40_000, 40_001));
    }
}
