//! Numbered values in small chunks.
//!
//! Invariants:
//! * growth moves no value, so the memory never jumps as that of a vector which doubles;
//! * a chunk without values is freed, so the memory of a client's watches returns while those of others stay.

/// Number of slots in a chunk: one for each bit of its mask.
const CHUNK_SLOTS: usize = u64::BITS as usize;

type Slots<T> = Box<[Option<T>; CHUNK_SLOTS]>;

#[derive(Debug)]
pub(super) struct Slab<T> {
    chunks: Vec<Chunk<T>>,
    /// The indexes of the chunks with a free slot.
    open: Vec<usize>,
    /// The slots of a freed chunk, so that a watch that fires and returns allocates none.
    spare: Option<Slots<T>>,
}

#[derive(Debug)]
struct Chunk<T> {
    /// One bit for each slot with a value.
    used: u64,
    /// `None` while no slot has one.
    slots: Option<Slots<T>>,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { chunks: Vec::new(), open: Vec::new(), spare: None }
    }
}

impl<T> Slab<T> {
    #[inline]
    pub(super) fn at(&self, number: u32) -> Option<&T> {
        let (index, slot) = split(number);
        self.chunks.get(index)?.slots.as_ref()?[slot].as_ref()
    }

    #[inline]
    pub(super) fn at_mut(&mut self, number: u32) -> Option<&mut T> {
        let (index, slot) = split(number);
        self.chunks.get_mut(index)?.slots.as_mut()?[slot].as_mut()
    }

    /// Adds a value, and returns its number, which may be that of a removed one.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        let index = self.open.pop().unwrap_or_else(|| {
            self.chunks.push(Chunk { used: 0, slots: None });
            self.chunks.len() - 1
        });

        let chunk = &mut self.chunks[index];
        let slot = chunk.used.trailing_ones() as usize;
        let allocate = || self.spare.take().unwrap_or_else(|| Box::new([const { None }; CHUNK_SLOTS]));
        chunk.slots.get_or_insert_with(allocate)[slot] = Some(value);
        chunk.used |= 1 << slot;
        if chunk.used != u64::MAX {
            self.open.push(index);
        }
        u32::try_from(index * CHUNK_SLOTS + slot).expect("the watched path count fits in a u32")
    }

    pub(super) fn remove(&mut self, number: u32) -> Option<T> {
        let (index, slot) = split(number);
        let chunk = self.chunks.get_mut(index)?;
        let value = chunk.slots.as_mut()?[slot].take()?;

        if chunk.used == u64::MAX {
            self.open.push(index);
        }
        chunk.used &= !(1 << slot);
        if chunk.used == 0 {
            self.spare = chunk.slots.take();
        }
        Some(value)
    }

    /// Returns the number of allocated slots.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.chunks.iter().flat_map(|chunk| &chunk.slots).chain(&self.spare).count() * CHUNK_SLOTS
    }
}

/// Returns the index of a number's chunk, and its slot there.
#[inline]
fn split(number: u32) -> (usize, usize) {
    (number as usize / CHUNK_SLOTS, number as usize % CHUNK_SLOTS)
}
