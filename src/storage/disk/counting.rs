//! A disk that counts the syncs with which files are created, replaced and removed.
//!
//! A new log file or an epoch takes several such syncs in a row. The count shows that a slow disk still works on them.
//! Further syncs of an open file do not count, so appending to the log leaves it unchanged.
//!
//! See also: the time limits that depend on it (`docs/internals/replication.md`).

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{DirEntry, Disk, DiskFile, DiskLock, Space};

#[derive(Debug)]
pub(crate) struct CountingDisk {
    pub disk: Arc<dyn Disk>,
    /// Number of completed syncs of a directory, and of first syncs of a created file.
    pub syncs: Arc<AtomicU64>,
}

#[derive(Debug)]
struct CreatedFile {
    file: Box<dyn DiskFile>,
    /// `None` after the first sync.
    syncs: Option<Arc<AtomicU64>>,
}

impl CountingDisk {
    fn count_first_sync(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(CreatedFile { file, syncs: Some(Arc::clone(&self.syncs)) })
    }
}

impl Disk for CountingDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.count_first_sync(self.disk.create(path)?))
    }

    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.count_first_sync(self.disk.create_in_blocks(path)?))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)?;
        self.syncs.fetch_add(1, Relaxed);
        Ok(())
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }

    fn reader(&self, path: &Path, offset: u64) -> io::Result<Box<dyn io::Read>> {
        self.disk.reader(path, offset)
    }

    fn next_data(&self, path: &Path, offset: u64) -> io::Result<Option<Range<u64>>> {
        self.disk.next_data(path, offset)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn dir_exists(&self, dir: &Path) -> bool {
        self.disk.dir_exists(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.disk.space(dir)
    }

    fn join(&self, first: &mut dyn FnMut(), second: &mut (dyn FnMut() + Send)) {
        self.disk.join(first, second);
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }
}

impl DiskFile for CreatedFile {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()?;
        if let Some(syncs) = self.syncs.take() {
            syncs.fetch_add(1, Relaxed);
        }
        Ok(())
    }
}
