//! Damage to the files and directories of a stopped server.
//!
//! In: a disk, a file or directory, and a kind of damage. Out: the damaged disk.
//!
//! Invariants:
//! * no code here depends on a file format, except that the names of logs and snapshots end with a zxid.
//!
//! See also: every combination (`matrix`), damage at random moments (`nemesis`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_storage::{Disk, SimDisk};

/// The directories of a server with a `dataLogDir`.
pub const DIRECTORIES: [&str; 4] = ["/data", "/data/version-2", "/log", "/log/version-2"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Missing,
    Empty,
    /// The second half of its data is gone.
    Cut,
    FlippedBit,
    /// An earlier version; for a file that was written only once, the one before it.
    OlderCopy,
    /// Every read fails.
    Unreadable,
}

pub const FILE_DAMAGE: [Damage; 6] =
    [Damage::Missing, Damage::Empty, Damage::Cut, Damage::FlippedBit, Damage::OlderCopy, Damage::Unreadable];

/// A file or directory, named so that it exists on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The path without its zxid, and the number of later files with that path.
    File(String, usize),
    Directory(&'static str),
}

/// The content of every readable file of a disk.
pub type Contents = BTreeMap<PathBuf, Vec<u8>>;

pub fn contents(disk: &SimDisk) -> Contents {
    disk.files().into_iter().filter_map(|(path, _)| Some((path.clone(), disk.read(&path).ok()?))).collect()
}

/// Returns the files of a disk with their paths.
pub fn files(disk: &SimDisk) -> Vec<(Target, PathBuf)> {
    let split = |(path, _): (PathBuf, u64)| {
        let text = path.to_string_lossy().into_owned();
        let named =
            text.rsplit_once('.').and_then(|(stem, zxid)| Some((stem, u64::from_str_radix(zxid, 16).ok()?)));
        let (stem, zxid) = named.unwrap_or((&text, 0));
        (stem.to_owned(), zxid, path)
    };
    let files: Vec<(String, u64, PathBuf)> = disk.files().into_iter().map(split).collect();
    let later =
        |stem: &String, zxid: u64| files.iter().filter(|other| other.0 == *stem && other.1 > zxid).count();
    files
        .iter()
        .map(|(stem, zxid, path)| (Target::File(stem.clone(), later(stem, *zxid)), path.clone()))
        .collect()
}

/// Returns a copy of a disk with this damage; `None` if it would change nothing. `earlier` has its former contents, the
/// latest last.
pub fn apply(disk: &SimDisk, earlier: &[Contents], target: &Target, damage: Damage) -> Option<SimDisk> {
    let mut found = contents(disk);
    let (stem, later) = match target {
        Target::File(stem, later) => (stem, *later),
        Target::Directory(dir) => {
            found.retain(|path, _| !path.starts_with(dir));
            let dir = Path::new(dir);
            return Some(disk_with(&found, if damage == Damage::Empty { dir } else { dir.parent()? }));
        }
    };

    let files = files(disk);
    let path_of =
        |later| files.iter().find(|(other, _)| *other == Target::File(stem.clone(), later)).map(|it| &it.1);
    let path = path_of(later)?;
    let bytes = found.remove(path)?;
    // A preallocated log ends with zeros.
    let middle = bytes.iter().rposition(|byte| *byte != 0).map(|last| last.div_ceil(2));
    let damaged = match damage {
        Damage::Missing => None,
        Damage::Empty => Some(middle.map(|_| Vec::new())?),
        Damage::Cut => Some(bytes[..middle?].to_vec()),
        Damage::FlippedBit => {
            let mut bytes = bytes;
            bytes[middle?] ^= 1;
            Some(bytes)
        }
        Damage::OlderCopy => {
            let version =
                earlier.iter().rev().filter_map(|files| files.get(path)).find(|older| **older != bytes);
            Some(version.or_else(|| found.get(path_of(later + 1)?))?.clone())
        }
        Damage::Unreadable => Some(bytes),
    };

    found.extend(damaged.map(|bytes| (path.clone(), bytes)));
    let disk = disk_with(&found, path.parent()?);
    if damage == Damage::Unreadable {
        disk.set_unreadable(path);
    }
    Some(disk)
}

/// Returns a disk with these files, on which `dir` exists.
fn disk_with(files: &Contents, dir: &Path) -> SimDisk {
    let (disk, placeholder) = (SimDisk::new(1), dir.join("placeholder"));
    files.iter().for_each(|(path, bytes)| disk.put(path, bytes));
    disk.put(&placeholder, b"");
    remove(&disk, &placeholder);
    disk
}

/// Removes a file durably, like another process.
pub fn remove(disk: &SimDisk, path: &Path) {
    let dir = path.parent().expect("a file is in a directory");
    disk.remove(path).and_then(|()| disk.sync_dir(dir)).expect("the disk has no faults");
}
