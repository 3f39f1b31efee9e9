//! [`Reader`] and [`Writer`] for the primitive types of jute, the encoding of all protocols and files.
//!
//! Invariants:
//! * a length or count is checked against the remaining bytes before anything is allocated;
//! * null and empty remain distinct.
//!
//! See also: frames (`proto::frame`), records (`proto`, `tree`, `zab`).

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Why bytes could not be decoded.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("{field} needs {needed} bytes, {left} are left")]
    TooShort {
        field: &'static str,
        /// Size of the field in bytes.
        needed: usize,
        /// Remaining bytes.
        left: usize,
    },
    /// A length or count is negative, or larger than the remaining bytes allow.
    #[error("{field} has the length {len}, which is outside 0 to {max}")]
    Length {
        field: &'static str,
        /// The encoded length.
        len: i64,
        /// The maximum length here.
        max: usize,
    },
    /// A length above the limit that `jute.maxbuffer` sets.
    #[error("{field} has the length {len}, but jute.maxbuffer allows {max}")]
    OverLimit {
        field: &'static str,
        /// The encoded length.
        len: usize,
        /// The maximum length here.
        max: usize,
    },
    #[error("{field} has the value {value}, which is unknown")]
    Unknown { field: &'static str, value: i64 },
    /// A value that is not allowed in this place.
    #[error("{field} is invalid: {reason}")]
    Invalid { field: &'static str, reason: &'static str },
    /// A required field is null.
    #[error("{field} is null")]
    Null { field: &'static str },
}

impl DecodeError {
    /// Returns whether the same record may be valid with more bytes.
    #[inline]
    pub fn may_be_cut_off(&self) -> bool {
        matches!(self, DecodeError::TooShort { .. } | DecodeError::Length { .. })
    }
}

/// Reads consecutive fields from shared or borrowed bytes. Buffers are slices, not copies.
#[derive(Clone, Debug)]
pub struct Reader<B = Bytes> {
    bytes: B,
}

impl Reader {
    #[inline]
    pub fn rest(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Reads a buffer; `None` is null.
    #[inline]
    pub fn buffer(&mut self, field: &'static str) -> Result<Option<Bytes>, DecodeError> {
        Ok(self.size(field)?.map(|size| self.bytes.split_to(size)))
    }

    /// Reads a buffer, and then the fields after it with `behind`. If nothing follows these fields, the buffer takes
    /// over this reader's reference to the memory, which avoids contention on the reference count.
    #[inline]
    pub fn buffer_before<T>(
        &mut self,
        field: &'static str,
        behind: impl FnOnce(&mut Reader<&[u8]>) -> Result<T, DecodeError>,
    ) -> Result<(Option<Bytes>, T), DecodeError> {
        let size = self.size(field)?;
        let mut rest = Reader::new(&self.bytes[size.unwrap_or(0)..]);
        let value = behind(&mut rest)?;
        let left = rest.remaining();

        let buffer = match size {
            Some(size) if left == 0 => {
                let mut all = std::mem::take(&mut self.bytes);
                all.truncate(size);
                Some(all)
            }
            size => size.map(|size| self.bytes.split_to(size)),
        };
        self.bytes.advance(self.bytes.len() - left);
        Ok((buffer, value))
    }

    /// Reads `size` raw bytes.
    #[inline]
    pub fn raw(&mut self, field: &'static str, size: usize) -> Result<Bytes, DecodeError> {
        self.need(field, size)?;
        Ok(self.bytes.split_to(size))
    }
}

/// Decodes a client's string. Malformed UTF-8 is replaced with the same number of U+FFFD as in Java.
#[inline]
pub fn decode_string(bytes: &[u8]) -> String {
    // A fast path for valid UTF-8, since `utf8_chunks` examines each byte separately.
    std::str::from_utf8(bytes).map_or_else(|_| replace_malformed(bytes), str::to_owned)
}

/// Replaces malformed parts. Java replaces an encoded surrogate, or its first two bytes, by one character, but Rust
/// each of its bytes. So after the first byte of a surrogate, the next ones are skipped.
#[inline]
fn replace_malformed(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut before: &[u8] = &[];
    for chunk in bytes.utf8_chunks() {
        if !chunk.valid().is_empty() {
            text.push_str(chunk.valid());
            before = &[];
        }
        before = match (before, chunk.invalid()) {
            ([0xed], [0xa0..=0xbf]) => &[0xed, 0xa0],
            ([0xed, 0xa0], [0x80..=0xbf]) | (_, []) => &[],
            (_, part) => {
                text.push(char::REPLACEMENT_CHARACTER);
                part
            }
        };
    }
    text
}

impl<'a> Reader<&'a [u8]> {
    /// Reads a buffer; `None` is null.
    #[inline]
    pub fn slice(&mut self, field: &'static str) -> Result<Option<&'a [u8]>, DecodeError> {
        let Some(size) = self.size(field)? else { return Ok(None) };
        let (slice, rest) = self.bytes.split_at(size);
        self.bytes = rest;
        Ok(Some(slice))
    }
}

impl<B: Buf + AsRef<[u8]>> Reader<B> {
    /// Reads from the start of `bytes`.
    #[inline]
    pub fn new(bytes: B) -> Reader<B> {
        Reader { bytes }
    }

    /// Returns the number of unread bytes.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    /// Reads one boolean: any byte but 0 is true.
    #[inline]
    pub fn bool(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        Ok(self.u8(field)? != 0)
    }

    #[inline]
    pub fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        self.need(field, 1)?;
        Ok(self.bytes.get_u8())
    }

    #[inline]
    pub fn i32(&mut self, field: &'static str) -> Result<i32, DecodeError> {
        self.need(field, 4)?;
        Ok(self.bytes.get_i32())
    }

    #[inline]
    pub fn i64(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        self.need(field, 8)?;
        Ok(self.bytes.get_i64())
    }

    /// Reads a number, and converts it with `parse`, which returns `None` for unknown ones.
    #[inline]
    pub fn known<T>(
        &mut self,
        field: &'static str,
        parse: impl FnOnce(i32) -> Option<T>,
    ) -> Result<T, DecodeError> {
        let value = self.i32(field)?;
        parse(value).ok_or(DecodeError::Unknown { field, value: i64::from(value) })
    }

    /// Skips `size` bytes.
    #[inline]
    pub fn skip(&mut self, field: &'static str, size: usize) -> Result<(), DecodeError> {
        self.need(field, size)?;
        self.bytes.advance(size);
        Ok(())
    }

    /// Reads a string; `None` is null, malformed UTF-8 becomes U+FFFD.
    #[inline]
    pub fn string(&mut self, field: &'static str) -> Result<Option<String>, DecodeError> {
        let Some(size) = self.size(field)? else { return Ok(None) };
        let text = decode_string(&self.bytes.as_ref()[..size]);
        self.bytes.advance(size);
        Ok(Some(text))
    }

    /// Reads a string as [`string`](Self::string) does, but without an allocation if it equals `usual`.
    #[inline]
    pub fn string_or(
        &mut self,
        field: &'static str,
        usual: &'static str,
    ) -> Result<Option<Cow<'static, str>>, DecodeError> {
        let Some(size) = self.size(field)? else { return Ok(None) };
        let text = match &self.bytes.as_ref()[..size] {
            bytes if bytes == usual.as_bytes() => Cow::Borrowed(usual),
            bytes => Cow::Owned(decode_string(bytes)),
        };
        self.bytes.advance(size);
        Ok(Some(text))
    }

    /// Reads the length of a field, and checks that all of it follows; `None` is null.
    #[inline]
    fn size(&mut self, field: &'static str) -> Result<Option<usize>, DecodeError> {
        let len = self.i32(field)?;
        if len == -1 {
            return Ok(None);
        }
        let max = self.bytes.remaining();
        let size = usize::try_from(len).ok().filter(|size| *size <= max);
        size.map(Some).ok_or(DecodeError::Length { field, len: i64::from(len), max })
    }

    /// Reads the count of a vector whose elements take at least `element_bytes_min` bytes each.
    /// `None` is null; another negative count is an empty vector.
    #[inline]
    pub fn count(
        &mut self,
        field: &'static str,
        element_bytes_min: usize,
    ) -> Result<Option<usize>, DecodeError> {
        let count = self.i32(field)?;
        if count == -1 {
            return Ok(None);
        }
        let max = self.bytes.remaining() / element_bytes_min.max(1);
        match usize::try_from(count) {
            Err(_) => Ok(Some(0)),
            Ok(count) if count <= max => Ok(Some(count)),
            Ok(_) => Err(DecodeError::Length { field, len: i64::from(count), max }),
        }
    }

    #[inline]
    fn need(&self, field: &'static str, needed: usize) -> Result<(), DecodeError> {
        let left = self.bytes.remaining();
        if left < needed { Err(DecodeError::TooShort { field, needed, left }) } else { Ok(()) }
    }
}

/// A record of numbers with a total of `N` bytes, built in place and appended at once.
#[derive(Clone, Copy, Debug)]
pub struct FixedRecord<const N: usize> {
    bytes: [u8; N],
    end: usize,
}

impl<const N: usize> Default for FixedRecord<N> {
    /// Creates a record without fields.
    #[inline]
    fn default() -> FixedRecord<N> {
        FixedRecord { bytes: [0; N], end: 0 }
    }
}

impl<const N: usize> FixedRecord<N> {
    #[inline]
    pub fn i32(&mut self, value: i32) -> &mut FixedRecord<N> {
        self.add(value.to_be_bytes())
    }

    #[inline]
    pub fn i64(&mut self, value: i64) -> &mut FixedRecord<N> {
        self.add(value.to_be_bytes())
    }

    /// Returns the whole record.
    #[inline]
    pub fn bytes(&self) -> &[u8; N] {
        assert!(self.end == N, "the record is complete");
        &self.bytes
    }

    #[inline]
    fn add<const M: usize>(&mut self, value: [u8; M]) -> &mut FixedRecord<N> {
        self.bytes[self.end..self.end + M].copy_from_slice(&value);
        self.end += M;
        self
    }
}

/// Appends fields to a growing buffer.
#[derive(Debug, Default)]
pub struct Writer {
    /// The bytes written so far.
    pub bytes: BytesMut,
}

impl Writer {
    /// Creates an empty buffer.
    #[inline]
    pub fn new() -> Writer {
        Writer::default()
    }

    /// Creates an empty buffer with this capacity, which grows if needed.
    #[inline]
    pub fn with_capacity(bytes: usize) -> Writer {
        Writer { bytes: BytesMut::with_capacity(bytes) }
    }

    /// Writes a boolean as 0 or 1.
    #[inline]
    pub fn bool(&mut self, value: bool) -> &mut Writer {
        self.bytes.put_u8(u8::from(value));
        self
    }

    #[inline]
    pub fn u8(&mut self, value: u8) -> &mut Writer {
        self.bytes.put_u8(value);
        self
    }

    #[inline]
    pub fn i32(&mut self, value: i32) -> &mut Writer {
        self.bytes.put_i32(value);
        self
    }

    #[inline]
    pub fn i64(&mut self, value: i64) -> &mut Writer {
        self.bytes.put_i64(value);
        self
    }

    /// Writes a buffer; `None` is null.
    #[inline]
    pub fn buffer(&mut self, value: Option<&[u8]>) -> &mut Writer {
        match value {
            None => self.i32(-1),
            Some(value) => {
                self.count(value.len());
                self.bytes.put_slice(value);
                self
            }
        }
    }

    #[inline]
    pub fn string(&mut self, value: &str) -> &mut Writer {
        self.buffer(Some(value.as_bytes()))
    }

    /// Writes the count of a vector, or a length.
    #[inline]
    pub fn count(&mut self, count: usize) -> &mut Writer {
        self.i32(i32::try_from(count).expect("everything written was read with a 32-bit length"))
    }

    /// Writes bytes as they are.
    #[inline]
    pub fn raw(&mut self, value: &[u8]) -> &mut Writer {
        self.bytes.put_slice(value);
        self
    }

    /// Reserves capacity for this many more bytes.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) -> &mut Writer {
        self.bytes.reserve(bytes);
        self
    }

    /// Returns the bytes written so far. Later writes may use the same allocation, which is freed once all parts are
    /// dropped.
    #[inline]
    pub fn take(&mut self) -> Bytes {
        self.bytes.split().freeze()
    }

    /// Returns the bytes written, as shared bytes.
    #[inline]
    pub fn finish(self) -> Bytes {
        self.bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_utf8_decodes_as_in_java() {
        // Observed: how many U+FFFD stand for these.
        for (bytes, count) in [
            (&b"\xed\xa0\x80"[..], 1),
            (b"\xed\xbf\xbf\xed\xa0\x80", 2),
            (b"\xed\xa0", 1),
            (b"\xed\xa0\xed\xa0\x80\x80", 3),
            (b"\xed", 1),
            (b"\xa0\x80", 2),
            (b"\xe2\x82", 1),
            (b"\xe0\x80\x80", 3),
            (b"\xf0\x9f\x98", 1),
            (b"\xf4\x90\x80\x80", 4),
            (b"\xc0\x80", 2),
        ] {
            assert_eq!(decode_string(bytes), "\u{fffd}".repeat(count), "{bytes:x?}");
            let within = [b"a", bytes, b"\xc3\xa9"].concat();
            assert_eq!(decode_string(&within), format!("a{}\u{e9}", "\u{fffd}".repeat(count)), "{bytes:x?}");
        }
    }

    #[test]
    fn buffer_decodes_the_same_with_trailing_bytes() {
        let written = |buffer: Option<&[u8]>, behind: &[u8]| {
            let mut writer = Writer::new();
            writer.buffer(buffer).i32(7).raw(behind);
            writer.finish()
        };
        for buffer in [Some(&b"data"[..]), Some(b""), None] {
            for behind in [&b""[..], b"more"] {
                let mut reader = Reader::new(written(buffer, behind));
                let read = reader.buffer_before("data", |reader| reader.i32("version"));
                assert_eq!(read, Ok((buffer.map(Bytes::copy_from_slice), 7)));
                assert_eq!(reader.rest(), behind);
            }
        }
        let mut cut = Reader::new(written(Some(b"data"), b"").slice(..10));
        let read = cut.buffer_before("data", |reader| reader.i32("version"));
        assert!(matches!(read, Err(DecodeError::TooShort { field: "version", .. })), "{read:?}");
    }
}
