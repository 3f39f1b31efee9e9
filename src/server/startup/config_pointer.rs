//! The path of a server's configuration, which it leaves in the lock files of its directories.
//!
//! A tool that is given only one directory or one log file finds the other directory and the other members with it.
//! The path is only a hint: the directory may be a copy, so a reader checks that the configuration names it.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use crate::config::Config;
use crate::startup::load::absolute;
use quorate_storage::LOCK_FILE;

/// Writes the path. The caller has the locks.
pub(crate) fn write(config: &Config) {
    let has_file = !config.file.as_os_str().is_empty();
    let file = has_file.then(|| absolute(&config.file));
    for dir in [&config.data_dir, &config.data_log_dir].into_iter().filter(|dir| read(dir) != file) {
        // A server with a full disk must start without it.
        drop(fs::write(dir.join(LOCK_FILE), file.clone().unwrap_or_default().as_os_str().as_bytes()));
    }
}

/// Returns the configuration file of the last server that has used this directory; `None` if it is unknown.
pub fn read(dir: &Path) -> Option<PathBuf> {
    let bytes = fs::read(dir.join(LOCK_FILE)).ok().filter(|bytes| !bytes.is_empty())?;
    Some(OsString::from_vec(bytes).into())
}
