//! A temporary directory for the data of servers.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cannot;

/// A directory that only this user can enter. Dropping it deletes it.
#[derive(Debug)]
pub struct TempDir(tempfile::TempDir);

impl TempDir {
    /// Creates a directory in `$TMPDIR`.
    pub fn create() -> io::Result<TempDir> {
        let created =
            tempfile::Builder::new().prefix("quorate-").permissions(Permissions::from_mode(0o700)).tempdir();
        created.map(TempDir).map_err(cannot("create", "a temporary directory"))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
