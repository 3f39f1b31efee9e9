//! Decodes what other programs make of data and files: gzip, byte order marks and UTF-16.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Cursor, Read, Seek, Write};

use flate2::read::MultiGzDecoder;
use quorate_base::text::{self, LINE_BYTES_MAX};
use tempfile::SpooledTempFile;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
pub(super) const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// Limit of unpacked data in memory. A node of 1 MiB could otherwise become 1 GiB.
const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// Bytes at the start of a file that tell its kind.
const START_BYTES: u64 = 4_096;

/// The data of a node after gzip.
pub struct Unpacked {
    pub data: Vec<u8>,
    /// False if `data` is only the first 16 MiB.
    pub is_complete: bool,
}

/// Unpacks the data of a node; `None` unless it is valid gzip.
pub fn unpack_gzip(packed: &[u8]) -> Option<Unpacked> {
    if !packed.starts_with(GZIP_MAGIC) {
        return None;
    }
    let mut data = Vec::new();
    MultiGzDecoder::new(packed).take(UNPACKED_BYTES_MAX as u64 + 1).read_to_end(&mut data).ok()?;
    let is_complete = data.len() <= UNPACKED_BYTES_MAX;
    data.truncate(UNPACKED_BYTES_MAX);
    Some(Unpacked { data, is_complete })
}

pub(super) trait SeekableText: Read + Seek + Send {}
impl<T: Read + Seek + Send> SeekableText for T {}

/// A file or a pipe, unpacked if it is gzip, whose first bytes have been read.
pub struct InputFile {
    start: Vec<u8>,
    rest: Box<dyn Read + Send>,
    /// The file, if it is a regular one and not packed, so that it needs no temporary copy.
    plain: Option<File>,
}

impl InputFile {
    pub fn new(mut file: File) -> io::Result<InputFile> {
        let is_seekable = file.metadata()?.is_file() && file.stream_position()? == 0;
        let start = read_start(&mut file)?;
        if start.starts_with(GZIP_MAGIC) {
            let mut rest = Box::new(MultiGzDecoder::new(Cursor::new(start).chain(file)));
            return Ok(InputFile { start: read_start(&mut rest)?, rest, plain: None });
        }
        let plain = is_seekable.then(|| file.try_clone()).transpose()?;
        Ok(InputFile { start, rest: Box::new(file), plain })
    }

    /// Returns whether the file begins like a snapshot: a plain one, or one packed by Snappy.
    pub fn is_backup(&self) -> bool {
        self.start.starts_with(b"ZKSN") || self.start.starts_with(b"\x82SNAPPY")
    }

    /// Returns whether the file begins with text that has JSON or a comment.
    pub fn is_export(&self) -> bool {
        // A comment may hold any bytes, and others get an error with their line.
        let start = text::with_placeholders(&text::decode(&self.start));
        let first = start.chars().find(|c| !c.is_whitespace() && *c != char::REPLACEMENT_CHARACTER);
        let is_text = self.is_utf16() || !self.start.contains(&0) || matches!(first, Some('{' | '#' | '/'));
        is_text && start.contains(['{', '#'])
    }

    /// Windows PowerShell writes UTF-16 for `>`. UTF-8 needs no decoder, so a large export is read where it is.
    fn is_utf16(&self) -> bool {
        matches!(self.start[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
    }

    /// Returns the content as UTF-8, at an unspecified position.
    pub(super) fn into_text(self) -> io::Result<Box<dyn SeekableText>> {
        let is_utf16 = self.is_utf16();
        if let (Some(file), false) = (self.plain, is_utf16) {
            return Ok(Box::new(file));
        }

        let mut input = BufReader::new(Cursor::new(self.start).chain(self.rest));
        let mut copy = BufWriter::new(SpooledTempFile::new(UNPACKED_BYTES_MAX));
        if is_utf16 {
            // A file that ends within a character counts as truncated.
            for line in text::decode_lines(input) {
                copy.write_all(line?.trim_end_matches('\0').as_bytes())?;
            }
        } else {
            // An endless line must not fill the disk.
            let mut line = Vec::new();
            while (&mut input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)? > 0 {
                if line.len() == LINE_BYTES_MAX {
                    return Err(text::too_large("a line", LINE_BYTES_MAX));
                }
                copy.write_all(&line)?;
                line.clear();
            }
        }
        Ok(Box::new(copy.into_inner()?))
    }
}

fn read_start(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    input.take(START_BYTES).read_to_end(&mut start).map(|_| start)
}
