//! A buffer for direct I/O: aligned to a disk block, and in as few physical pieces of memory as possible.
//!
//! Invariants:
//! * the slice begins at a multiple of [`BLOCK_BYTES`], however much it has grown.
//!
//! A disk gets a descriptor for every physically contiguous piece of memory in a write. Pages of 4 KiB are scattered; a
//! huge page is one piece, which makes a write of 88 KiB a third faster and saves two fifths of its CPU time.

use std::ops::Deref;

use memmap2::MmapMut;

use crate::disk::BLOCK_BYTES;

/// The size of a huge page on x86-64 and on arm64 with 4 KiB pages. With other sizes it is only the step by which the
/// buffer grows.
const HUGE_PAGE_BYTES: usize = 2 << 20;
const _: () = assert!(HUGE_PAGE_BYTES.is_multiple_of(BLOCK_BYTES));
/// A buffer up to this size has ordinary pages.
const SMALL_BYTES: usize = 32 << 10;

/// A growing buffer that stays aligned. A large one uses huge pages if the system provides them.
#[derive(Debug)]
pub(crate) struct AlignedBuffer {
    memory: MmapMut,
    /// Offset of the first huge page in the mapping, at which the content begins.
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    pub(crate) fn new() -> AlignedBuffer {
        AlignedBuffer::with_capacity(0)
    }

    fn with_capacity(capacity: usize) -> AlignedBuffer {
        let map = |bytes| MmapMut::map_anon(bytes).expect("the system has memory for the write buffer");
        if capacity <= SMALL_BYTES {
            return AlignedBuffer { memory: map(SMALL_BYTES), start: 0, len: 0 };
        }
        let capacity = capacity.next_multiple_of(HUGE_PAGE_BYTES);

        // The mapping is only aligned to ordinary pages, so it gets one huge page more, and the content begins at a
        // boundary inside it.
        let memory = map(capacity + HUGE_PAGE_BYTES);
        let start = memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        // A system without huge pages refuses the advice, and ordinary pages work, too.
        #[cfg(target_os = "linux")]
        drop(memory.advise_range(memmap2::Advice::HugePage, start, capacity));
        AlignedBuffer { memory, start, len: 0 }
    }

    /// Appends `count` bytes, all of which `fill` must write.
    pub(crate) fn append_with(&mut self, count: usize, fill: impl FnOnce(&mut &mut [u8])) {
        self.reserve(count);
        let end = self.start + self.len;
        let mut unwritten = &mut self.memory[end..end + count];
        fill(&mut unwritten);
        assert!(unwritten.is_empty(), "{count} bytes were announced, and {} are missing", unwritten.len());
        self.len += count;
    }

    /// Extends the content with zeros, or truncates it.
    pub(crate) fn resize(&mut self, len: usize) {
        if let Some(added @ 1..) = len.checked_sub(self.len) {
            self.append_with(added, |out| std::mem::take(out).fill(0));
        }
        self.len = len;
    }

    /// Removes the first `count` bytes, and moves the rest to the aligned start.
    pub(crate) fn drop_front(&mut self, count: usize) {
        self.memory.copy_within(self.start + count..self.start + self.len, self.start);
        self.len -= count;
    }

    /// Frees the huge pages, if the content fits into a small buffer.
    pub(crate) fn shrink(&mut self) {
        if self.len <= SMALL_BYTES && self.memory.len() > SMALL_BYTES {
            self.reallocate(self.len);
        }
    }

    fn reserve(&mut self, added: usize) {
        if self.memory.len() - self.start - self.len < added {
            self.reallocate((self.len + added).max(2 * self.len));
        }
    }

    fn reallocate(&mut self, capacity: usize) {
        let mut new = AlignedBuffer::with_capacity(capacity);
        new.append_with(self.len, |out| std::mem::take(out).copy_from_slice(self));
        *self = new;
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.len]
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    #[test]
    fn buffer_stays_aligned_while_it_grows_and_shrinks() {
        let mut buffer = AlignedBuffer::new();
        let mut expected = Vec::new();
        for round in 1..2_000usize {
            let piece = vec![round as u8; round * 97 % 20_011];
            buffer.append_with(piece.len(), |out| out.put_slice(&piece));
            expected.extend_from_slice(&piece);
            if round.is_multiple_of(397) {
                buffer.resize(expected.len() + 5_000);
                expected.resize(expected.len() + 5_000, 0);
                assert!(buffer[..] == expected[..], "round {round}");
                buffer.resize(expected.len() - 7_000);
                expected.truncate(expected.len() - 7_000);
                buffer.drop_front(expected.len() / 3);
                expected.drain(..expected.len() / 3);
            }
            assert_eq!(buffer.as_ptr().align_offset(BLOCK_BYTES), 0, "round {round}");
        }
        assert!(buffer[..] == expected[..] && expected.len() > HUGE_PAGE_BYTES);

        buffer.drop_front(expected.len() - 100);
        buffer.shrink();
        assert_eq!(buffer[..], expected[expected.len() - 100..]);
        assert_eq!((buffer.memory.len(), buffer.as_ptr().align_offset(BLOCK_BYTES)), (SMALL_BYTES, 0));
    }

    #[test]
    #[should_panic(expected = "3 bytes were announced, and 2 are missing")]
    fn short_append_panics() {
        AlignedBuffer::new().append_with(3, |out| out.put_u8(1));
    }
}
