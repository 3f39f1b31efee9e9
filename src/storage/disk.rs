//! The few file operations that storage uses, and the real file system.
//!
//! Invariants:
//! * bytes written are durable only after [`DiskFile::sync`], a name (created, renamed, removed) only after
//!   [`Disk::sync_dir`] of its directory;
//! * no operation retries: an error goes to the caller once.
//!
//! See also: direct I/O (`direct`), the simulated disk (`sim_disk`).

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

use super::error::Error;

/// The block size of direct I/O, in bytes: disks and file systems use 512 or 4,096.
pub const BLOCK_BYTES: usize = 4_096;
/// The space of a file system that reports no size, such as ramfs: more than any rule waits for, and safe to add up.
const UNSIZED_BYTES: u64 = 1 << 50;

/// A file that is being written.
pub trait DiskFile: Debug + Send {
    /// Writes all of `bytes` at `offset`; a hole before it reads as zeros.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros that take no space.
    fn set_len(&mut self, len: u64) -> io::Result<()>;

    /// Makes content and length durable, not the name. After an error the file must not be used again.
    fn sync(&mut self) -> io::Result<()>;
}

/// A file lock, held until it is dropped.
pub trait DiskLock: Debug + Send {}

/// One file of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name without the directory.
    pub name: String,
    pub bytes: u64,
}

/// Free and total space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes that this process may still write.
    pub free_bytes: u64,
    /// Size of the file system in bytes.
    pub total_bytes: u64,
}

pub trait Disk: Debug + Send + Sync {
    /// Creates a file, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Like `create`, for a file written only in blocks: offset and length of every write are multiples of
    /// [`BLOCK_BYTES`]. Where the system supports it, writes bypass the page cache, which is fastest if the bytes are
    /// block-aligned in memory, too.
    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Opens a file for sequential reading from an offset.
    fn reader(&self, path: &Path, offset: u64) -> io::Result<Box<dyn io::Read>>;

    /// The next part of a file, from an offset on, that may have other bytes than zeros; `None` if only zeros follow.
    /// Unless the file system knows its holes, that is the whole file.
    fn next_data(&self, path: &Path, offset: u64) -> io::Result<Option<Range<u64>>>;

    /// Renames a file, replacing an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The files of a directory, by name; directories are left out.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    fn dir_exists(&self, dir: &Path) -> bool;

    /// Creates one directory in an existing one.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Like [`Disk::create_dir`], for a directory that other users must not read.
    fn create_private_dir(&self, dir: &Path) -> io::Result<()> {
        self.create_dir(dir)
    }

    /// Makes the names in this directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Runs two tasks on different files, side by side if that saves the time of a sync.
    fn join(&self, first: &mut dyn FnMut(), second: &mut (dyn FnMut() + Send)) {
        first();
        second();
    }

    /// Free and total space of the file system that holds this directory.
    fn space(&self, dir: &Path) -> io::Result<Space>;

    /// Locks a file against every other process, and creates it if it is missing. `WouldBlock` if another process holds
    /// the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;
}

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileSystem;

pub(crate) mod counting;
#[cfg(target_os = "linux")]
mod direct;
pub mod limited;
pub(crate) mod modes;
mod owner;

/// The lock lives as long as the file is open.
impl DiskLock for File {}

impl DiskFile for File {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

impl Disk for FileSystem {
    fn join(&self, first: &mut dyn FnMut(), second: &mut (dyn FnMut() + Send)) {
        let has_thread = std::thread::scope(|scope| {
            let thread =
                std::thread::Builder::new().name("sync".to_owned()).spawn_scoped(scope, &mut *second);
            first();
            thread.is_ok()
        });
        if !has_thread {
            second();
        }
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        owner::prepare_file(path);
        Ok(Box::new(modes::file_options(path).create(true).truncate(true).open(path)?))
    }

    #[cfg(target_os = "linux")]
    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        owner::prepare_file(path);
        direct::create(path)
    }

    #[cfg(not(target_os = "linux"))]
    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(OpenOptions::new().write(true).open(path)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn reader(&self, path: &Path, offset: u64) -> io::Result<Box<dyn io::Read>> {
        let mut file = File::open(path)?;
        file.seek(io::SeekFrom::Start(offset))?;
        Ok(Box::new(file))
    }

    fn next_data(&self, path: &Path, offset: u64) -> io::Result<Option<Range<u64>>> {
        let file = File::open(path)?;
        let seek = |from: u64, whence| lseek(&file, from.cast_signed(), whence).map(i64::cast_unsigned);

        // From an offset inside data, macOS may skip to the next part.
        let start =
            if cfg!(target_os = "linux") { seek(offset, Whence::SeekData) } else { Err(Errno::EINVAL) };
        match start {
            Ok(start) => Ok(Some(start..seek(start, Whence::SeekHole)?)),
            // Only a hole follows the offset.
            Err(Errno::ENXIO) => Ok(None),
            // The file system does not know its holes, so the whole rest counts as data.
            Err(Errno::EINVAL) => Ok(Some(offset..file.metadata()?.len()).filter(|part| !part.is_empty())),
            Err(error) => Err(error.into()),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;

            // A purge may remove the file after it was listed.
            let meta = match fs::metadata(entry.path()) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
                meta => meta?,
            };
            if let (true, Ok(name)) = (meta.is_file(), entry.file_name().into_string()) {
                entries.push(DirEntry { name, bytes: meta.len() });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn dir_exists(&self, dir: &Path) -> bool {
        dir.is_dir()
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir(dir).map(|()| owner::transfer_dir(dir))
    }

    fn create_private_dir(&self, dir: &Path) -> io::Result<()> {
        modes::create_dir(dir).map(|()| owner::transfer_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        if stat.blocks() == 0 {
            return Ok(Space { free_bytes: UNSIZED_BYTES, total_bytes: UNSIZED_BYTES });
        }

        #[allow(clippy::useless_conversion, reason = "block counts have 32 bits on macOS")]
        let bytes = |blocks| u64::from(blocks).saturating_mul(stat.fragment_size());
        Ok(Space { free_bytes: bytes(stat.blocks_available()), total_bytes: bytes(stat.blocks()) })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        owner::prepare_file(path);
        let file = modes::file_options(path).create(true).truncate(false).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(file)),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(err)) => Err(err),
        }
    }
}

/// Replaces a file atomically: after a crash it has the old content or the new one. Overwrites `<path>.tmp`.
pub fn replace_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let tmp = with_suffix(path, ".tmp");
    create_synced(disk, &tmp, bytes)?;
    disk.rename(&tmp, path)?;
    disk.sync_dir(parent(path))
}

/// Creates a file whose content is durable; its name is not. Removes the file if that fails, since a later sync of the
/// same file could succeed without writing it.
pub(super) fn create_synced(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = disk.create(path)?;
    let written = file.write_at(0, bytes).and_then(|()| file.sync());
    if written.is_err() {
        let _ = disk.remove(path);
    }
    written
}

/// Makes the names in a directory durable.
pub(super) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

/// Removes a file durably. A missing file is no error.
pub(super) fn remove_file(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match disk.remove(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(parent(path))).map_err(Error::io("remove", path)),
    }
}

/// The file's content, or `None` if there is no such file.
pub(super) fn read_file(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, Error> {
    unless_missing(path, disk.read(path))
}

pub(super) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    Ok(unless_missing(path, disk.reader(path, 0))?.is_some())
}

fn unless_missing<T>(path: &Path, read: io::Result<T>) -> Result<Option<T>, Error> {
    match read {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(Error::io("read", path)),
    }
}

/// The directory that holds `path`.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The path with a suffix added to the file name.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_file_system_meets_the_disk_contract() {
        let dir = std::env::temp_dir().join(format!("quorate-disk-{}", std::process::id()));
        let disk = FileSystem;
        disk.create_dir(&dir).unwrap();
        assert!(disk.dir_exists(&dir));
        let path = dir.join("a");
        assert_eq!(read_file(&disk, &path).unwrap(), None);

        replace_file(&disk, &path, b"one").unwrap();
        replace_file(&disk, &path, b"two").unwrap();
        assert_eq!(disk.list(&dir).unwrap(), [DirEntry { name: "a".into(), bytes: 3 }]);

        let mut file = disk.open(&path).unwrap();
        file.write_at(5, b"x").unwrap();
        file.set_len(7).unwrap();
        file.sync().unwrap();
        assert_eq!(disk.read(&path).unwrap(), b"two\0\0x\0");

        assert_eq!(disk.next_data(&path, 0).unwrap().map(|part| part.start), Some(0));
        assert_eq!(disk.next_data(&path, 7).unwrap(), None, "the file has 7 bytes");

        let space = disk.space(&dir).unwrap();
        assert!(0 < space.free_bytes && space.free_bytes <= space.total_bytes, "{space:?}");
        assert!(disk.space(&dir.join("no")).is_err());

        let lock = disk.lock(&dir.join("lock")).unwrap();
        assert_eq!(disk.lock(&dir.join("lock")).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        drop(disk.lock(&dir.join("lock")).unwrap());

        remove_file(&disk, &path).unwrap();
        remove_file(&disk, &path).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn file_system_without_a_size_is_not_full() {
        // Like ramfs, procfs reports no blocks.
        assert_eq!(FileSystem.space(Path::new("/proc")).unwrap().free_bytes, UNSIZED_BYTES);
    }
}
