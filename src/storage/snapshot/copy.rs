//! Snapshots under arbitrary file names, whose compression is detected from their first bytes.
//!
//! Invariants:
//! * uncompressed content has a size limit, however small the compressed file is.

use std::io::{self, Read as _};
use std::path::Path;

use bytes::Bytes;

use crate::disk::Disk;
use crate::error::Error;
use crate::snapshot::compress::{Decoder, Encoder, detect, split_suffix};
use crate::snapshot::{SnapshotMeta, SyncedWriter, write_file};
use quorate_base::{Compression, Zxid};

/// Maximum uncompressed size of a snapshot held in memory, in bytes.
pub const UNCOMPRESSED_BYTES_MAX: u64 = 4 << 30;
/// Number of first bytes that identify the compression.
const START_BYTES: u64 = 8;

/// The uncompressed content of a snapshot.
pub fn uncompressed(content: &Bytes) -> io::Result<Bytes> {
    let compression = detect(content);
    if compression == Compression::None {
        return Ok(content.clone());
    }

    // One byte more than the limit is read, to tell content of exactly that size from a larger one.
    let mut plain = Vec::new();
    let decoder = Decoder::new(compression, Box::new(io::Cursor::new(content.clone())));
    if decoder.take(UNCOMPRESSED_BYTES_MAX + 1).read_to_end(&mut plain)? as u64 > UNCOMPRESSED_BYTES_MAX {
        let reason = format!("uncompressed size is over the limit of {UNCOMPRESSED_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(plain.into())
}

/// Writes a tree to a file as a snapshot, compressed according to the file's name. `body` writes sessions, ACL table,
/// nodes and end marker. The content is durable, the name is not.
pub fn write_snapshot(
    disk: &dyn Disk,
    path: &Path,
    zxid: Zxid,
    digest: u64,
    body: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> Result<(), Error> {
    let (_, compression) = split_suffix(path.to_str().unwrap_or_default());
    write_file(disk, path, SnapshotMeta { zxid, digest, compression }, body)
}

/// Copies a snapshot to a file, compressed according to the file's name. The content is durable, the name is not.
pub fn copy_snapshot(disk: &dyn Disk, source_path: &Path, target_path: &Path) -> Result<(), Error> {
    let reader = || disk.reader(source_path, 0).map_err(Error::io("read", source_path));
    let mut start = Vec::new();
    reader()?.take(START_BYTES).read_to_end(&mut start).map_err(Error::io("read", source_path))?;

    // The source is decoded according to its first bytes, and the copy is encoded according to its name.
    let (_, compression) = split_suffix(target_path.to_str().unwrap_or_default());
    let mut source = Decoder::new(detect(&start), reader()?);
    let file = SyncedWriter::create(disk, target_path).map_err(Error::io("create", target_path))?;
    let mut out = Encoder::new(compression, file);
    io::copy(&mut source, &mut out)
        .and_then(|_| out.finish()?.finish())
        .map_err(Error::io("copy a snapshot to", target_path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;

    #[test]
    fn copy_is_compressed_according_to_its_suffix() {
        let disk = SimDisk::new(1);
        let content = Bytes::from(b"ZKSN".repeat(50_000));
        disk.put(Path::new("/sent"), &content);
        for (from, to) in [("/sent", "/a"), ("/a", "/b.gz"), ("/b.gz", "/c.snappy"), ("/c.snappy", "/d")] {
            copy_snapshot(&disk, Path::new(from), Path::new(to)).unwrap();
            let bytes = Bytes::from(disk.read(Path::new(to)).unwrap());
            assert_eq!(uncompressed(&bytes).unwrap(), content, "{to}");
            assert_eq!(bytes.len() < content.len() / 2, to.contains('.'), "{to}");
        }
        let cut = disk.read(Path::new("/b.gz")).unwrap()[..30].to_vec();
        assert!(uncompressed(&cut.into()).is_err());
        disk.crash_with(crate::sim_disk::CrashLoss::All);
        assert_eq!(disk.files(), [("/sent".into(), content.len() as u64)], "names are the caller's");
    }
}
