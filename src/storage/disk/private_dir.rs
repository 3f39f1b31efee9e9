//! Creates the directories for data, which other users must not read.
//!
//! Invariants:
//! * an existing directory keeps its mode;
//! * the owner and the group get what the umask allows, and the setgid bit of a pod's `fsGroup` is inherited.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

const SETGID: u32 = 0o2000;

/// Creates a directory for data, unless it exists. Missing parents get the usual mode, since others may share them.
pub fn create_data_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    create(dir).or_else(|error| if dir.is_dir() { Ok(()) } else { Err(error) })
}

pub(super) fn create(dir: &Path) -> io::Result<()> {
    // Some volumes, such as NFS and host paths, ignore `fsGroup`. A directory there gets this container's own group,
    // and would lock out the pod's other containers and the jobs that mount the volume.
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let inherits_group =
        fs::metadata(dir.with_file_name(".")).is_ok_and(|parent| parent.mode() & SETGID != 0);
    DirBuilder::new().mode(if is_in_pod && !inherits_group { 0o777 } else { 0o770 }).create(dir)
}
