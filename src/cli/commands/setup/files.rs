//! Reads and writes the files of `quorate setup`.
//!
//! Invariants:
//! * a reader sees the old file or the whole new one, which has its mode and group from the start;
//! * a file that already has the wanted content, mode and group keeps its inode and its time.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use quorate_base::settings::ZooCfg;
use quorate_base::{properties, text};
use quorate_security::certificate::decode_pem;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The inode and the time of each file. Every write changes them.
pub type Versions = BTreeMap<PathBuf, (u64, Option<SystemTime>)>;

/// Reads a text as the server does. The name of the file shows which of its lines are comments.
pub fn read(path: &Path) -> anyhow::Result<String> {
    // A login may have any name.
    let is_login = path.parent().is_some_and(|dir| dir.ends_with("apps"));
    let name = path.file_name().filter(|_| !is_login).unwrap_or_default().to_string_lossy();
    read_with(path, |bytes| match name.trim_end_matches(".new").rsplit('.').next().unwrap_or_default() {
        "cfg" => properties::decode(bytes),
        "pem" | "crt" | "key" => decode_pem(bytes),
        "service" | "conf" => text::decode_commented(bytes, |line| line.starts_with(['#', ';'])),
        _ => text::decode_strict(bytes),
    })
}

/// Reads a properties file with any name.
pub fn read_properties(path: &Path) -> anyhow::Result<String> {
    read_with(path, properties::decode)
}

fn read_with(path: &Path, decode: impl FnOnce(Vec<u8>) -> io::Result<String>) -> anyhow::Result<String> {
    ensure!(path.is_file() || !path.exists(), "{} is not a regular file", path.display());
    read_given(path, decode)
}

/// Reads a file that an option names. It may be a pipe, so that a secret need not be on a disk.
pub fn read_given(path: &Path, decode: impl FnOnce(Vec<u8>) -> io::Result<String>) -> anyhow::Result<String> {
    fs::File::open(path)
        .and_then(text::read)
        .and_then(decode)
        .with_context(|| format!("cannot read {}", path.display()))
}

/// Returns `None` for a missing file. A broken link is an error.
pub fn read_optional(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        _ => read(path).map(Some),
    }
}

pub fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    serde_json::from_str(&read(path)?).with_context(|| format!("cannot parse {}", path.display()))
}

/// Returns `None` for a missing file.
pub fn read_config(path: &Path) -> anyhow::Result<Option<ZooCfg>> {
    read_optional(path)?.map(|text| parse_config(&text, path)).transpose()
}

/// Parses a `zoo.cfg`, and adds the escapes with which ZooKeeper reads the same values when it is written again.
pub fn parse_config(text: &str, path: &Path) -> anyhow::Result<ZooCfg> {
    let file = ZooCfg::parse(text).with_context(|| format!("cannot parse {}", path.display()))?;
    Ok(file.with_escapes())
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Makes the name of a file durable, or its removal.
pub fn sync_parent(path: &Path) -> anyhow::Result<()> {
    let dir = path.ancestors().skip(1).find(|dir| dir.exists()).unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))
}

/// Returns the sorted names in a directory, without hidden ones; none if the directory is missing.
pub fn list(dir: &Path) -> anyhow::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = match fs::read_dir(dir).and_then(|entries| entries.map(name).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names.with_context(|| format!("cannot list {}", dir.display()))?,
    };
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

/// Returns the versions of the readable files below these directories.
pub fn versions(mut dirs: Vec<PathBuf>) -> Versions {
    let mut versions = Versions::new();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => dirs.push(entry.path()),
                Ok(found) => drop(versions.insert(entry.path(), (found.ino(), found.modified().ok()))),
                Err(_) => {}
            }
        }
    }
    versions
}

/// Creates a private directory if it is missing, and locks it against other runs until the result is dropped.
pub fn lock(dir: &Path) -> anyhow::Result<File> {
    let open = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let file = File::options().create(true).append(true).open(dir.join(".lock"))?;
        file.lock().map(|()| file)
    };
    open().with_context(|| format!("cannot lock {}", dir.display()))
}

/// Writes a file that only its owner can read.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    write_as(path, content.as_ref(), 0o600, None)
}

/// Writes a file that is made from others. If the old one has more lines, somebody has added them, and it is kept.
pub fn write_derived(path: &Path, text: &str) -> anyhow::Result<()> {
    let length = |text: &str| text.lines().filter(|line| !line.trim().is_empty()).count();
    if let Some(old) = read_optional(path)?.filter(|old| length(old) > length(text)) {
        keep_copy(path, &old)?;
    }
    write(path, text)
}

/// Saves the text `old` of a file that is about to lose somebody's lines, and warns of that.
pub fn keep_copy(path: &Path, old: &str) -> anyhow::Result<()> {
    let copy = free_name(path)?;
    write(&copy, old)?;
    eprintln!("warning: {} loses lines; the old file is {}", path.display(), copy.display());
    Ok(())
}

/// Returns an unused name for a copy of a file.
pub fn free_name(path: &Path) -> anyhow::Result<PathBuf> {
    let mut names = (1..u32::MAX).map(|number| path.with_added_extension(format!("old-{number}")));
    names.find(|name| !name.exists()).context("no free name for a copy")
}

pub fn write_json(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    write(path, to_json(value)?)
}

pub fn to_json(value: &impl Serialize) -> anyhow::Result<String> {
    Ok(serde_json::to_string_pretty(value)? + "\n")
}

/// Replaces the text of a file, which keeps its owner, group and mode.
pub fn rewrite(path: &Path, text: &str) -> anyhow::Result<()> {
    let old = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    replace(path, text.as_bytes(), old.mode() & 0o777, (Some(old.uid()), Some(old.gid())))
}

pub fn write_as(path: &Path, content: &[u8], mode: u32, group: Option<u32>) -> anyhow::Result<()> {
    replace(path, content, mode, (None, group))
}

/// Writes a file durably, unless it is as wanted. Missing directories are created as private ones.
fn replace(
    path: &Path,
    content: &[u8],
    mode: u32,
    (user, group): (Option<u32>, Option<u32>),
) -> anyhow::Result<()> {
    let is_as_wanted = |old: fs::Metadata| {
        old.is_file()
            && old.mode() & 0o7777 == mode
            && user.is_none_or(|user| user == old.uid())
            && group.is_none_or(|group| group == old.gid())
            && fs::read(path).is_ok_and(|found| found == content)
    };
    if fs::symlink_metadata(path).is_ok_and(is_as_wanted) {
        return Ok(());
    }

    let write = || {
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

        // Without two dots, a server would take the file for a user's password, and fail to read it.
        let mut new = tempfile::NamedTempFile::with_prefix_in("..", dir)?;
        new.write_all(content)?;
        fchown(new.as_file(), user, group)?;
        new.as_file().set_permissions(Permissions::from_mode(mode))?;
        new.as_file().sync_all()?;
        new.persist(path)?;
        File::open(dir)?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
