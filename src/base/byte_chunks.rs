//! [`ByteChunks`]: a byte sequence in several buffers, from which records are read.
//!
//! Invariants:
//! * a piece is dropped once it is read, so that its memory is free for the decoded records;
//! * only records that span several pieces are copied.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Buf, Bytes};

use super::wire::{DecodeError, Reader};

/// Minimum number of bytes that are copied from the next pieces to complete a record.
const JOINED_BYTES_MIN: usize = 1 << 10;

/// A byte sequence in pieces, none of which is empty.
#[derive(Clone, Debug, Default)]
pub struct ByteChunks {
    pieces: VecDeque<Bytes>,
}

impl ByteChunks {
    #[inline]
    pub fn byte_count(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    /// Returns whether there are no bytes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Appends a piece.
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    #[inline]
    pub fn slice(mut self, range: Range<usize>) -> ByteChunks {
        // Cut the end first, while offsets still count from the original start.
        let mut beyond = self.byte_count().checked_sub(range.end).expect("the range is within the bytes");
        while let Some(last) = self.pieces.back_mut().filter(|_| beyond > 0) {
            let cut = beyond.min(last.len());
            last.truncate(last.len() - cut);
            beyond -= cut;
            self.pieces.pop_back_if(|last| last.is_empty());
        }
        self.advance(range.start);
        self
    }

    /// Reads one record. If a record spans several pieces, `read` fails and is called again with more bytes, so it must
    /// not have side effects before it succeeds.
    #[inline]
    pub fn record<T>(
        &mut self,
        mut read: impl FnMut(&mut Reader<&[u8]>) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let front_bytes = self.pieces.front().map_or(0, Bytes::len);
        let mut len = front_bytes;
        loop {
            // Most records are within the first piece, and are read without a copy.
            let bytes = match self.pieces.front() {
                Some(front) if len == front_bytes => Cow::Borrowed(&front[..]),
                Some(_) | None => Cow::Owned(self.copy_of_first(len)),
            };

            let mut reader = Reader::new(&bytes[..]);
            let record = read(&mut reader);
            let used = bytes.len() - reader.remaining();
            drop(bytes);

            match record {
                // Doubling the length keeps the cost of repeated copies linear in the size of the record.
                Err(error) if error.may_be_cut_off() && len < self.byte_count() => {
                    len = 2 * len + JOINED_BYTES_MIN
                }
                Err(error) => return Err(error),
                Ok(record) => {
                    self.advance(used);
                    return Ok(record);
                }
            }
        }
    }

    #[inline]
    fn advance(&mut self, mut count: usize) {
        while let Some(front) = self.pieces.front_mut() {
            let read = count.min(front.len());
            front.advance(read);
            count -= read;
            if !front.is_empty() {
                return;
            }
            self.pieces.pop_front();
        }
    }

    #[inline]
    fn copy_of_first(&self, len: usize) -> Vec<u8> {
        let mut copy = Vec::with_capacity(len);
        for piece in &self.pieces {
            copy.extend_from_slice(&piece[..piece.len().min(len - copy.len())]);
        }
        copy
    }
}

impl From<Vec<Bytes>> for ByteChunks {
    #[inline]
    fn from(pieces: Vec<Bytes>) -> ByteChunks {
        ByteChunks { pieces: pieces.into_iter().filter(|piece| !piece.is_empty()).collect() }
    }
}

impl From<Bytes> for ByteChunks {
    #[inline]
    fn from(bytes: Bytes) -> ByteChunks {
        ByteChunks::from(vec![bytes])
    }
}

/// Compares the bytes, regardless of the boundaries of the pieces.
impl PartialEq for ByteChunks {
    #[inline]
    fn eq(&self, other: &ByteChunks) -> bool {
        self.pieces.iter().flatten().eq(other.pieces.iter().flatten())
    }
}

impl Eq for ByteChunks {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::Writer;

    /// The bytes, cut at these places.
    fn cut(mut bytes: Bytes, places: &[usize]) -> ByteChunks {
        let mut pieces: Vec<Bytes> =
            places.iter().map(|place| bytes.split_to(place % (bytes.len() + 1))).collect();
        pieces.push(bytes);
        ByteChunks::from(pieces)
    }

    proptest! {
        #[test]
        fn records_decode_the_same_at_any_chunk_boundaries(
            records in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..3_000), 0..9),
            places in prop::collection::vec(any::<usize>(), 0..9),
            tail in prop::collection::vec(any::<u8>(), 0..3),
        ) {
            let mut writer = Writer::new();
            for record in &records {
                writer.buffer(Some(record));
            }
            writer.raw(&tail);
            let mut pieces = cut(writer.finish(), &places);
            let mut read = || pieces.record(|reader| Ok(reader.slice("record")?.map(<[u8]>::to_vec)));
            for record in &records {
                prop_assert_eq!(read(), Ok(Some(record.clone())));
            }
            let too_short = DecodeError::TooShort { field: "record", needed: 4, left: tail.len() };
            prop_assert_eq!(read(), Err(too_short));
            prop_assert_eq!(pieces.byte_count(), tail.len(), "what cannot be read stays");
        }

        #[test]
        fn slice_matches_the_contiguous_slice(
            bytes in prop::collection::vec(any::<u8>(), 0..60),
            places in prop::collection::vec(any::<usize>(), 0..5),
            (start, end) in any::<(usize, usize)>(),
        ) {
            let (start, end) = (start % (bytes.len() + 1), end % (bytes.len() + 1));
            let (range, bytes) = (start.min(end)..start.max(end), Bytes::from(bytes));
            let part = cut(bytes.clone(), &places).slice(range.clone());
            prop_assert_eq!(part.is_empty(), range.is_empty());
            prop_assert_eq!(part, ByteChunks::from(bytes.slice(range)));
        }
    }

    #[test]
    fn chunk_is_released_once_read() {
        let (first, second) = (Bytes::from(vec![0, 0, 0]), Bytes::from(vec![1, 7]));
        let mut pieces = ByteChunks::from(vec![first.clone(), second.clone()]);
        assert!(!first.is_unique() && !second.is_unique());
        assert_eq!(pieces.record(|reader| reader.i32("number")), Ok(1));
        assert!(first.is_unique() && !second.is_unique());
        assert_eq!(pieces.record(|reader| reader.u8("number")), Ok(7));
        assert!(second.is_unique());
    }
}
