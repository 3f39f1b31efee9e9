//! Reads snapshot files, and checks their seals.

use std::io::{self, Read};

use bytes::Bytes;
use simd_adler32::Adler32;

use super::compress::{Decoder, is_damage};
use super::{
    BODY_START, DIGEST_BYTES, DIGEST_VERSION, END_MARK, HEADER, LAST_BYTES, PIECE_BYTES, SEAL_BYTES,
    Sections, SnapshotDamage,
};
use crate::disk::Disk;
use crate::error::Error;
use crate::layout::NamedFile;
use crate::startup::mapped_buffer::TeeReader;
use quorate_base::{BodyStream, ByteChunks, Compression, Zxid};

/// Maximum length of a digest of version 1, which is hexadecimal text.
const TEXT_DIGEST_BYTES_MAX: usize = 16;
/// All sections after the nodes, and the end marker before them, are within this many bytes of the end of the file.
const WINDOW_BYTES: usize = 128;
/// Length of the smallest body: no sessions, an empty ACL table, the end marker.
const BODY_BYTES_MIN: usize = 13;

/// Validates a file in bounded memory, and returns its sections or the damage.
pub(crate) fn check_file(
    disk: &dyn Disk,
    file: &NamedFile,
) -> Result<Result<Sections, SnapshotDamage>, Error> {
    let mut decoder = open(disk, file)?;
    let checked = check(&mut decoder);
    separate_damage(file, &decoder, checked)
}

/// Reads the uncompressed body of a file and its sections, or returns the damage.
pub(crate) fn read_file(
    disk: &dyn Disk,
    file: &NamedFile,
) -> Result<Result<(ByteChunks, Sections), SnapshotDamage>, Error> {
    let mut reader = TeeReader::new(open(disk, file)?, file.bytes).map_err(Error::io("read", &file.path))?;
    let checked = check(&mut reader);
    let (decoder, content) = reader.finish();
    Ok(separate_damage(file, &decoder, checked)?.map(|sections| {
        let body_end = usize::try_from(sections.body_end).expect("the body is in memory");
        (content.slice(BODY_START..body_end), sections)
    }))
}

/// Passes the body of a valid file to `decode`, in bounded memory.
pub(crate) fn stream_body<T>(
    disk: &dyn Disk,
    file: &NamedFile,
    sections: &Sections,
    decode: impl FnOnce(BodyStream<'_>) -> T,
) -> Result<T, Error> {
    let (input, byte_count) = (open(disk, file)?, sections.body_end - BODY_START as u64);
    let mut body = BodyReader { input, adler: Adler32::new(), remaining: byte_count, failure: None };
    let stream = || {
        body.read(BODY_START)?;
        let decoded = decode(BodyStream { byte_count, pieces: &mut body });
        body.finish().map(|()| decoded)
    };
    stream().map_err(Error::io("read", &file.path))
}

/// Reads the body of a file in pieces.
struct BodyReader {
    input: Decoder,
    adler: Adler32,
    /// Number of the body's bytes that are not read yet.
    remaining: u64,
    /// The error that has ended the pieces.
    failure: Option<io::Error>,
}

impl BodyReader {
    fn read(&mut self, size: usize) -> io::Result<Bytes> {
        let mut piece = vec![0; size];
        self.input.read_exact(&mut piece)?;
        self.adler.write(&piece);
        Ok(Bytes::from(piece))
    }

    /// Checks the seal after the body again, since a failing disk may return other bytes for a second read.
    fn finish(&mut self) -> io::Result<()> {
        self.by_ref().for_each(drop);
        self.failure.take().map_or(Ok(()), Err)?;
        let checksum = u64::from(self.adler.finish()).to_be_bytes();
        let is_same = self.read(checksum.len())? == checksum[..];
        is_same.then_some(()).ok_or_else(|| io::Error::other("the file changed between two reads"))
    }
}

impl Iterator for BodyReader {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.remaining == 0 || self.failure.is_some() {
            return None;
        }
        let size = self.remaining.min(PIECE_BYTES as u64);
        self.remaining -= size;
        self.read(size as usize).map_err(|error| self.failure = Some(error)).ok()
    }
}

fn open(disk: &dyn Disk, file: &NamedFile) -> Result<Decoder, Error> {
    let reader = disk.reader(&file.path, 0).map_err(Error::io("read", &file.path))?;
    Ok(Decoder::new(file.compression, reader))
}

/// Separates damage of a compressed file from I/O errors.
fn separate_damage<T>(
    file: &NamedFile,
    decoder: &Decoder,
    outcome: io::Result<Result<T, SnapshotDamage>>,
) -> Result<Result<T, SnapshotDamage>, Error> {
    let is_compressed = file.compression != Compression::None;
    match outcome {
        Ok(Err(fault)) if is_compressed => {
            let what = format!("{} in the uncompressed content,", fault.what);
            Ok(Err(SnapshotDamage { what, ..fault }))
        }
        Ok(checked) => Ok(checked),
        Err(err) if is_compressed && is_damage(&err) => {
            let what = format!("the compressed stream cannot be read ({err})");
            Ok(Err(SnapshotDamage { offset: decoder.file_offset(), what }))
        }
        Err(err) => Err(Error::io("read", &file.path)(err)),
    }
}

/// Checks every seal of a stream, and returns its sections.
pub(crate) fn check(reader: &mut dyn Read) -> io::Result<Result<Sections, SnapshotDamage>> {
    let mut buffer = vec![0; WINDOW_BYTES + PIECE_BYTES];
    let (mut size, mut start, mut adler) = (0, 0, Adler32::new());

    loop {
        match reader.read(&mut buffer[size..]) {
            Ok(0) => break,
            Ok(more) => size += more,
            Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
            Err(err) => return Err(err),
        }

        // The end of the file is not known yet, and its last bytes have the seals. They stay in the buffer, and the
        // checksum covers only what is before them.
        let Some(checked) = size.checked_sub(WINDOW_BYTES) else { continue };

        // A file with another header is not worth reading to its end.
        if start == 0 && buffer[..8] != HEADER[..8] {
            break;
        }
        adler.write(&buffer[..checked]);
        buffer.copy_within(checked..size, 0);
        start += checked as u64;
        size = WINDOW_BYTES;
    }

    // `start` is still 0 if the header was wrong, or the whole file fits into the window.
    let window = &buffer[..size];
    if start == 0 && (size < 8 || window[..8] != HEADER[..8]) {
        let what = "invalid snapshot header".to_owned();
        return Ok(Err(SnapshotDamage { offset: 0, what }));
    }
    if start == 0 && size < HEADER.len() + BODY_BYTES_MIN + SEAL_BYTES {
        return Ok(Err(SnapshotDamage { offset: size as u64, what: "unexpected end of file".to_owned() }));
    }

    Ok(parse_sections(&FileTail { bytes: window, start, adler }))
}

/// The end of a file, and the checksum of everything before it.
struct FileTail<'a> {
    bytes: &'a [u8],
    /// Offset of the window in the file.
    start: u64,
    adler: Adler32,
}

/// A possible set of sections after the first seal.
#[derive(Clone, Copy)]
struct TrailerLayout {
    /// Length of the digest section, including its seal; 0 if there is none.
    digest_bytes: usize,
    /// Whether the lastProcessedZxid section follows.
    has_last: bool,
}

/// Finds the end of the nodes, and the sections after it.
fn parse_sections(window: &FileTail<'_>) -> Result<Sections, SnapshotDamage> {
    // The file does not say which sections it has: that depends on the release and the settings that wrote it.
    let of_text = (1..=TEXT_DIGEST_BYTES_MAX).map(|text| 12 + 4 + text + SEAL_BYTES);
    let digests = [DIGEST_BYTES].into_iter().chain(of_text.filter(|bytes| *bytes != DIGEST_BYTES)).chain([0]);

    // The last bytes of a section may look like the end of the nodes, as those of lastProcessedZxid 0x12f do, with a
    // valid seal after them. So shapes with more sections are tried first.
    let shapes = digests
        .flat_map(|digest_bytes| [true, false].map(|has_last| TrailerLayout { digest_bytes, has_last }));

    // A shape fits if its body ends with the end marker and a valid seal. If a later seal fails, that error says more
    // than the general one.
    let mut fault = None;
    for shape in shapes {
        let trailer_bytes = shape.digest_bytes + if shape.has_last { LAST_BYTES } else { 0 };
        let Some(body_end) = window.bytes.len().checked_sub(SEAL_BYTES + trailer_bytes) else { continue };
        let has_mark = body_end >= END_MARK.len() && window.bytes[..body_end].ends_with(&END_MARK);
        if has_mark && window.check_seal(body_end).is_ok() {
            match sections(window, shape, body_end) {
                Ok(sections) => return Ok(sections),
                Err(found) => fault = fault.or(Some(found)),
            }
        }
    }

    let offset = window.start + window.bytes.len() as u64;
    let no_end =
        SnapshotDamage { offset, what: "cannot find an end marker with a valid checksum".to_owned() };
    Err(fault.unwrap_or(no_end))
}

fn sections(
    window: &FileTail<'_>,
    shape: TrailerLayout,
    body_end: usize,
) -> Result<Sections, SnapshotDamage> {
    let i64_at = |at: usize| i64::from_be_bytes(window.bytes[at..at + 8].try_into().expect("eight bytes"));
    let mut at = body_end + SEAL_BYTES;
    let mut digest = None;

    if shape.digest_bytes > 0 {
        let version = &window.bytes[at + 8..at + 12];

        // Only digests of the current version can be compared with the tree's. Zxid 0 with digest 0 means that none was
        // computed.
        if shape.digest_bytes == DIGEST_BYTES && version == DIGEST_VERSION.to_be_bytes() {
            digest = Some((Zxid(i64_at(at)), i64_at(at + 12) as u64))
                .filter(|section| *section != (Zxid::ZERO, 0));
        }
        window.check_seal(at + shape.digest_bytes - SEAL_BYTES)?;
        at += shape.digest_bytes;
    }

    let mut last_processed = None;
    if shape.has_last {
        last_processed = Some(Zxid(i64_at(at)));
        window.check_seal(at + 8)?;
    }

    Ok(Sections { body_end: window.start + body_end as u64, digest, last_processed })
}

impl FileTail<'_> {
    /// Checks the seal at `at`, which covers everything before it.
    fn check_seal(&self, at: usize) -> Result<(), SnapshotDamage> {
        let mut adler = self.adler.clone();
        adler.write(&self.bytes[..at]);
        let mut seal = [0; SEAL_BYTES];
        seal[..8].copy_from_slice(&u64::from(adler.finish()).to_be_bytes());
        seal[8..].copy_from_slice(&END_MARK);
        let offset = self.start + at as u64;
        let what = "checksum mismatch".to_owned();
        if self.bytes[at..at + SEAL_BYTES] == seal { Ok(()) } else { Err(SnapshotDamage { offset, what }) }
    }
}
