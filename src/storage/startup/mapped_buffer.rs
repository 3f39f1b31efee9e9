//! Memory for files that a start reads and soon drops.
//!
//! Invariants:
//! * the memory returns to the system as soon as the bytes are dropped. An allocator would keep it, and an idle server
//!   would use several times the memory of its tree;
//! * long runs of zeros use no memory, and the padding of a log file no time either: a start may read dozens of files
//!   that have 64 MiB of it.

use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use memmap2::MmapMut;

use crate::disk::Disk;
use quorate_base::ByteChunks;

/// Content is kept in pieces of this size, which can be dropped one by one.
const PIECE_BYTES: usize = 4 << 20;
/// Size of one read. If all of its bytes are zero, they use no memory.
const READ_BYTES: usize = 64 << 10;

/// Reads the first `bytes` bytes of a file into one piece, without most of the zeros at their end.
pub(crate) fn read_padded(disk: &dyn Disk, path: &Path, bytes: u64) -> io::Result<Bytes> {
    read_padded_range(disk, path, 0..bytes)
}

/// Like [`read_padded`], but the bytes before `range` are not read. Zeros take their place, so that offsets stay the
/// same.
pub(crate) fn read_padded_range(disk: &dyn Disk, path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let bytes = range.end.max(range.start);
    let mut memory = MappedBuffer::new(usize::try_from(bytes).unwrap_or(usize::MAX))?;
    memory.len = usize::try_from(range.start).expect("the range begins inside the mapped memory");
    let mut used = memory.len;
    let mut chunk = vec![0; READ_BYTES];
    let is_inside = |part: &Range<u64>| part.start < bytes;

    // Holes are skipped without reading them. The mapped memory is zero there already.
    while let Some(part) = disk.next_data(path, memory.len as u64)?.filter(is_inside) {
        memory.len = usize::try_from(part.start).expect("the part begins inside the mapped memory");
        let mut source = disk.reader(path, part.start)?.take(part.end.min(bytes) - part.start);

        loop {
            match source.read(&mut chunk) {
                Ok(0) => break,
                Ok(size) => {
                    memory.fill(&chunk[..size]);
                    used = if is_zero(&chunk[..size]) { used } else { memory.len };
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if source.limit() > 0 {
            break; // the file has become shorter
        }
    }

    Ok(memory.finish().slice(..used))
}

/// Whether all bytes are zero. Blocks are compared as a whole, which the compiler turns into vector instructions.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(1 << 10).all(|block| block.iter().fold(0, |all, byte| all | byte) == 0)
}

/// A reader that keeps everything read through it.
#[derive(Debug)]
pub(crate) struct TeeReader<R> {
    source: R,
    buffers: Vec<Bytes>,
    last: MappedBuffer,
}

impl<R> TeeReader<R> {
    /// Wraps a reader. `bytes` is its estimated size.
    pub(crate) fn new(source: R, bytes: u64) -> io::Result<TeeReader<R>> {
        let first = usize::try_from(bytes).map_or(PIECE_BYTES, |bytes| bytes.min(PIECE_BYTES));
        Ok(TeeReader { source, buffers: Vec::new(), last: MappedBuffer::new(first)? })
    }

    /// Returns the source, and everything that was read.
    pub(crate) fn finish(mut self) -> (R, ByteChunks) {
        self.buffers.push(self.last.finish());
        (self.source, ByteChunks::from(self.buffers))
    }
}

impl<R: Read> Read for TeeReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let size = self.source.read(out)?;
        let mut unread = &out[..size];
        loop {
            unread = self.last.fill(unread);
            if unread.is_empty() {
                return Ok(size);
            }
            let full = std::mem::replace(&mut self.last, MappedBuffer::new(PIECE_BYTES)?);
            self.buffers.push(full.finish());
        }
    }
}

/// Zeroed memory from the system, and how much of it is filled.
#[derive(Debug)]
struct MappedBuffer {
    map: MmapMut,
    len: usize,
}

impl MappedBuffer {
    fn new(bytes: usize) -> io::Result<MappedBuffer> {
        let map = MmapMut::map_anon(bytes.max(1))?;
        // With huge pages the system provides the memory in a quarter of the time. Without them, ordinary pages work,
        // too.
        #[cfg(target_os = "linux")]
        drop(map.advise(memmap2::Advice::HugePage));
        Ok(MappedBuffer { map, len: 0 })
    }

    /// Copies as much as fits, and returns the rest.
    fn fill<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let (fitting, rest) = bytes.split_at(bytes.len().min(self.map.len() - self.len));
        // Pages that are never written use no memory, and read as zeros.
        if !is_zero(fitting) {
            self.map[self.len..self.len + fitting.len()].copy_from_slice(fitting);
        }
        self.len += fitting.len();
        rest
    }

    fn finish(self) -> Bytes {
        Bytes::from_owner(self.map).slice(..self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileSystem;

    #[test]
    fn content_is_kept_in_one_or_several_chunks() {
        let mut bytes: Vec<u8> = (0..2 * PIECE_BYTES + 5).map(|at| (at / 1_000) as u8).collect();
        bytes[PIECE_BYTES - 9..][..3 * READ_BYTES].fill(0);
        for expected in [0, 1, bytes.len() as u64, u64::MAX] {
            let mut reader = TeeReader::new(&bytes[..], expected).unwrap();
            let mut read = Vec::new();
            assert_eq!(reader.read_to_end(&mut read).unwrap(), bytes.len());
            let (source, kept) = reader.finish();
            assert!(read == bytes && source.is_empty());
            assert!(kept == ByteChunks::from(Bytes::from(bytes.clone())));
        }
        assert!(TeeReader::new(io::empty(), 0).unwrap().finish().1.is_empty());
    }

    #[test]
    fn padding_of_a_file_is_neither_read_nor_kept() {
        let path = std::env::temp_dir().join(format!("quorate-padded-{}", std::process::id()));
        let (txns, len) = (vec![7; READ_BYTES + 5], 64 << 20);
        let mut file = FileSystem.create(&path).unwrap();
        file.write_at(0, &txns).unwrap();
        // Apache ZooKeeper preallocates a file by writing its last byte.
        file.write_at(len - 1, &[0]).unwrap();
        let parts: Vec<Range<u64>> = std::iter::successors(FileSystem.next_data(&path, 0).unwrap(), |part| {
            FileSystem.next_data(&path, part.end).unwrap()
        })
        .collect();
        assert!(parts.iter().map(|part| part.end - part.start).sum::<u64>() < len / 16, "{parts:?}");
        let read = |bytes| read_padded(&FileSystem, &path, bytes).unwrap();
        assert!(read(len).starts_with(&txns) && read(len).len() <= 2 * READ_BYTES);
        assert!(read(9) == txns[..9] && read(0).is_empty());
        // Bytes after the padding are damage, which must not be skipped.
        file.write_at(len - 1, &[9]).unwrap();
        assert!(read(len).len() as u64 == len && read(len).ends_with(&[0, 9]));
        std::fs::remove_file(&path).unwrap();
    }
}
