//! Decodes what other programs make of data and files: gzip, byte order marks and UTF-16.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Cursor, Read, Seek, Write};

use flate2::read::MultiGzDecoder;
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
        let is_text = self.utf16_decoder().is_some() || !self.start.contains(&0);
        is_text && self.start.iter().any(|byte| b"{#".contains(byte))
    }

    /// Windows PowerShell writes UTF-16 for `>`.
    fn utf16_decoder(&self) -> Option<fn([u8; 2]) -> u16> {
        match self.start[..] {
            [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
            _ => None,
        }
    }

    /// Returns the content as UTF-8, at an unspecified position.
    pub(super) fn into_text(self) -> io::Result<Box<dyn SeekableText>> {
        let decoder = self.utf16_decoder();
        if let (Some(file), None) = (self.plain, decoder) {
            return Ok(Box::new(file));
        }

        let mut input = BufReader::new(Cursor::new(self.start).chain(self.rest));
        let mut copy = BufWriter::new(SpooledTempFile::new(UNPACKED_BYTES_MAX));
        match decoder {
            Some(decode) => copy_utf16(input, decode, &mut copy)?,
            None => _ = io::copy(&mut input, &mut copy)?,
        }
        Ok(Box::new(copy.into_inner()?))
    }
}

fn read_start(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    input.take(START_BYTES).read_to_end(&mut start).map(|_| start)
}

fn copy_utf16(input: impl io::BufRead, decode: fn([u8; 2]) -> u16, out: &mut impl Write) -> io::Result<()> {
    let mut outcome = Ok(());
    let mut bytes = input.bytes().map_while(|byte| byte.map_err(|error| outcome = Err(error)).ok());
    for character in char::decode_utf16(std::iter::from_fn(|| Some(decode([bytes.next()?, bytes.next()?])))) {
        out.write_all(character.map_err(io::Error::other)?.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    drop(bytes);
    outcome
}
