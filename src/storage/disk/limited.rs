//! The real file system, on which a directory with a limit looks like a volume of that size.
//!
//! An `emptyDir` of Kubernetes shows the free space of its node, and its pod is evicted once it exceeds its `sizeLimit`.
//! No write fails at the limit: the rules for a small volume keep the server below it (`docs/internals/space.md`).

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{DirEntry, Disk, DiskFile, DiskLock, FileSystem, Space};

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// The file system of this machine, with limits for some directories.
#[derive(Debug, Default)]
pub struct LimitedFileSystem {
    limits: Vec<(PathBuf, u64)>,
}

impl LimitedFileSystem {
    /// Limits the space of a directory with everything below it. `None` changes nothing.
    pub fn with_limit(mut self, dir: &Path, bytes_max: Option<u64>) -> LimitedFileSystem {
        self.limits.extend(bytes_max.map(|bytes| (dir.to_owned(), bytes)));
        self
    }
}

impl Disk for LimitedFileSystem {
    fn space(&self, dir: &Path) -> io::Result<Space> {
        let mut space = FileSystem.space(dir)?;
        for (root, bytes_max) in self.limits.iter().filter(|(root, _)| dir.starts_with(root)) {
            space.total_bytes = space.total_bytes.min(*bytes_max);
            space.free_bytes = space.free_bytes.min(bytes_max.saturating_sub(used_bytes(root)?));
        }
        Ok(space)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        FileSystem.create(path)
    }

    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        FileSystem.create_in_blocks(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        FileSystem.open(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        FileSystem.read(path)
    }

    fn reader(&self, path: &Path, offset: u64) -> io::Result<Box<dyn io::Read>> {
        FileSystem.reader(path, offset)
    }

    fn next_data(&self, path: &Path, offset: u64) -> io::Result<Option<Range<u64>>> {
        FileSystem.next_data(path, offset)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        FileSystem.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        FileSystem.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        FileSystem.list(dir)
    }

    fn dir_exists(&self, dir: &Path) -> bool {
        FileSystem.dir_exists(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        FileSystem.create_dir(dir)
    }

    fn create_private_dir(&self, dir: &Path) -> io::Result<()> {
        FileSystem.create_private_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        FileSystem.sync_dir(dir)
    }

    fn join(&self, first: &mut dyn FnMut(), second: &mut (dyn FnMut() + Send)) {
        FileSystem.join(first, second);
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        FileSystem.lock(path)
    }
}

/// Adds up the blocks below a directory, like `du`: the hole of a preallocated log takes none.
fn used_bytes(dir: &Path) -> io::Result<u64> {
    let of_entry = |entry: fs::DirEntry| {
        let meta = entry.metadata()?;
        let below = if meta.is_dir() { used_bytes(&entry.path())? } else { 0 };
        io::Result::Ok(meta.blocks() * STAT_BLOCK_BYTES + below)
    };

    let mut total = 0;
    for entry in fs::read_dir(dir)? {
        total += match of_entry(entry?) {
            // A purge may remove the file after it was listed, and only root can read `lost+found`.
            Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => 0,
            bytes => bytes?,
        };
    }
    Ok(total)
}
