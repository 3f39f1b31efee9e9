//! A temporary directory for the data of servers.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// A directory that only this user can enter. Dropping it deletes it.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory in `$TMPDIR`.
    pub fn create() -> io::Result<TempDir> {
        let path = std::path::absolute(std::env::temp_dir())?.join(format!("quorate-{}", crate::random_id()));
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create {}: {error}", path.display()))
        })?;
        Ok(TempDir(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
