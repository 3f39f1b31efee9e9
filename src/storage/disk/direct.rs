//! Files written with `O_DIRECT`, bypassing the page cache.
//!
//! Invariants:
//! * on a file system without `O_DIRECT` the writes go through the page cache, without an error.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use bytes::BufMut;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::{BLOCK_BYTES, Disk, DiskFile, FileSystem};
use crate::log::aligned::AlignedBuffer;

#[derive(Debug)]
struct DirectFile {
    file: File,
    mode: IoMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IoMode {
    Direct,
    Buffered,
}

/// Creates a file, or truncates an existing one.
pub(super) fn create(path: &Path) -> io::Result<Box<dyn DiskFile>> {
    let mut options = super::modes::file_options(path);
    options.create(true).truncate(true).custom_flags(OFlag::O_DIRECT.bits());
    match options.open(path) {
        Err(err) if is_refusal(&err) => {
            tracing::debug!(file = %path.display(), "no direct I/O: the file system does not support O_DIRECT");
            FileSystem.create(path)
        }
        Err(err) => Err(err),
        Ok(file) => Ok(Box::new(DirectFile { file, mode: IoMode::Direct })),
    }
}

/// Whether the error means that the file system does not support direct I/O, or not with this block size.
fn is_refusal(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

impl DiskFile for DirectFile {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.mode == IoMode::Buffered {
            return self.file.write_all_at(bytes, offset);
        }

        // `O_DIRECT` needs the memory to be aligned, too.
        let written = if bytes.as_ptr().align_offset(BLOCK_BYTES) == 0 {
            self.file.write_all_at(bytes, offset)
        } else {
            let mut aligned = AlignedBuffer::new();
            aligned.append_with(bytes.len(), |out| out.put_slice(bytes));
            self.file.write_all_at(&aligned, offset)
        };

        // Some file systems accept the flag when the file is opened, and refuse only the write.
        match written {
            Err(err) if is_refusal(&err) => {
                tracing::debug!(%err, "no direct I/O: the file system refused the write, using the page cache");
                let flags = OFlag::from_bits_retain(fcntl(&self.file, FcntlArg::F_GETFL)?);
                fcntl(&self.file, FcntlArg::F_SETFL(flags - OFlag::O_DIRECT))?;
                self.mode = IoMode::Buffered;
                self.file.write_all_at(bytes, offset)
            }
            written => written,
        }
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_write_falls_back_to_buffered_io() {
        let path = std::env::temp_dir().join(format!("quorate-direct-{}", std::process::id()));
        let mut file = create(&path).unwrap();
        let mut blocks = AlignedBuffer::new();
        blocks.append_with(2 * BLOCK_BYTES, |out| out.put_bytes(b'a', 2 * BLOCK_BYTES));
        file.write_at(0, &blocks).unwrap();
        file.write_at(BLOCK_BYTES as u64, &vec![b'b'; 2 * BLOCK_BYTES]).unwrap();
        file.set_len(4 * BLOCK_BYTES as u64 + 16).unwrap();
        // Not aligned to blocks: some file systems refuse this as direct I/O.
        file.write_at(3 * BLOCK_BYTES as u64 + 1, b"c").unwrap();
        file.write_at(0, &blocks[..BLOCK_BYTES]).unwrap();
        file.sync().unwrap();
        let mut expected = vec![0; 4 * BLOCK_BYTES + 16];
        expected[..BLOCK_BYTES].fill(b'a');
        expected[BLOCK_BYTES..3 * BLOCK_BYTES].fill(b'b');
        expected[3 * BLOCK_BYTES + 1] = b'c';
        assert!(std::fs::read(&path).unwrap() == expected);
        std::fs::remove_file(&path).unwrap();
    }
}
