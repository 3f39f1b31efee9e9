//! Reads and writes the files of `quorate setup`.
//!
//! Invariants:
//! * a reader sees the old file or the whole new one, which has its mode and group from the start.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub fn read(path: &Path) -> anyhow::Result<String> {
    ensure!(path.is_file() || !path.exists(), "{} is not a regular file", path.display());
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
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

pub fn write_json(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    write(path, serde_json::to_string_pretty(value)? + "\n")
}

/// Writes a file durably. Missing directories are created as private ones.
pub fn write_as(path: &Path, content: &[u8], mode: u32, group: Option<u32>) -> anyhow::Result<()> {
    let replace = || {
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

        // Without two dots, a server would take the file for a user's password, and fail to read it.
        let mut new = tempfile::NamedTempFile::with_prefix_in("..", dir)?;
        new.write_all(content)?;
        fchown(new.as_file(), None, group)?;
        new.as_file().set_permissions(Permissions::from_mode(mode))?;
        new.as_file().sync_all()?;
        new.persist(path)?;
        File::open(dir)?.sync_all()
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}
