//! Keeps a server's files and directories from other users: a log has all data, and a session's id is enough to take it over.
//!
//! Invariants:
//! * an existing `dataDir` or `dataLogDir` keeps its mode, and so do the files of others in it;
//! * the owner and the group get what the umask allows, and the setgid bit of a pod's `fsGroup` is inherited.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use super::parent;
use crate::error::Error;
use crate::layout::{ENSEMBLE_ID_FILE, LOCK_FILE, VERSION_DIR};

const SETGID: u32 = 0o2000;
/// The bits of a mode for users who are neither the owner nor in the group.
const OTHERS: u32 = 0o007;
/// The starts of the names that a server uses beside `version-2`.
const OWN_NAMES: [&str; 7] = [
    LOCK_FILE,
    ENSEMBLE_ID_FILE,
    "quorate.dynamic.",
    "quorate-identity",
    "quorate-running",
    "quorate-sessions",
    "quorate-source",
];

/// Creates a directory for data, unless it exists. Missing parents get the usual mode, since others may share them.
pub fn create_data_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    create_dir(dir).or_else(|error| if dir.is_dir() { Ok(()) } else { Err(error) })
}

/// Returns the options for writing `path`, with the mode that it gets if it is new.
pub fn file_options(path: &Path) -> OpenOptions {
    let is_own = parent(path).ends_with(VERSION_DIR) || has_own_name(path);
    let mut options = OpenOptions::new();
    options.write(true).mode(if is_own { 0o666 & !denied_in(parent(path)) } else { 0o666 });
    options
}

/// Takes the access of other users from what a server, of any version or product, has left in a data directory. Goes on after
/// an error, and returns the first.
pub fn close_to_others(dir: &Path) -> Result<(), Error> {
    if denied_in(dir) == 0 {
        return Ok(());
    }

    let is_set_aside = |path: &Path| name_of(path).starts_with("stale-") && path.join(VERSION_DIR).is_dir();
    let mut outcome = Ok(());
    for entry in fs::read_dir(dir).map_err(Error::io("list", dir))?.flatten() {
        let path = entry.path();
        if path.ends_with(VERSION_DIR) || is_set_aside(&path) || has_own_name(&path) {
            outcome = outcome.and(close(&path).map_err(Error::io("change the mode of", &path)));
        }
    }
    outcome
}

pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o777 & !denied_in(parent(dir))).create(dir)
}

/// Closes a file, or a directory and the files in it.
fn close(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    if metadata.mode() & OTHERS != 0 {
        fs::set_permissions(path, Permissions::from_mode(metadata.mode() & !OTHERS))?;
    }

    // The closed directory already protects a file of another owner. A link may lead to a file that is not the server's.
    if metadata.is_dir() {
        let is_file = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_file());
        fs::read_dir(path)?.flatten().filter(is_file).for_each(|entry| drop(close(&entry.path())));
    }
    Ok(())
}

/// Returns the bits that files in `dir` must not have.
fn denied_in(dir: &Path) -> u32 {
    // Some volumes, such as NFS and host paths, ignore `fsGroup`. A file there gets this container's own group, and would
    // lock out the pod's other containers and the jobs that mount the volume.
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let inherits_group = || fs::metadata(dir).is_ok_and(|dir| dir.mode() & SETGID != 0);
    if is_in_pod && !inherits_group() { 0 } else { OTHERS }
}

fn has_own_name(path: &Path) -> bool {
    OWN_NAMES.iter().any(|start| name_of(path).starts_with(start))
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
