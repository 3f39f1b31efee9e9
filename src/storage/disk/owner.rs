//! Gives what root creates in a data directory to the owner of that directory, so that a server can use what a command
//! under `sudo` has written.
//!
//! Invariants:
//! * nothing that existed before changes its owner, and no link is followed;
//! * a file has its owner before it has content, so an interrupted command leaves usable files, too.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use nix::fcntl::OFlag;
use nix::unistd::{AccessFlags, access};

use super::parent;
use crate::layout::{LOCK_FILE, VERSION_DIR};

const ROOT: u32 = 0;

/// Creates a missing file of a data directory with the right owner. The caller opens it next, which reports any error.
pub(super) fn prepare_file(path: &Path) {
    let dir = parent(path);
    if let Some(owner) = users_parent(path)
        && (path.ends_with(LOCK_FILE) || dir.ends_with(VERSION_DIR) || dir.join(LOCK_FILE).exists())
        && let Ok(file) = super::modes::file_options(path).create_new(true).open(path)
    {
        transfer(&file, path, &owner);
    }
}

/// Sets the owner of a directory that was just created.
pub(super) fn transfer_dir(path: &Path) {
    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
    if let Some(owner) = users_parent(path)
        && let Ok(dir) = File::options().read(true).custom_flags(flags.bits()).open(path)
    {
        transfer(&dir, path, &owner);
    }
}

/// Returns the directory that holds `path`, unless it belongs to root.
fn users_parent(path: &Path) -> Option<Metadata> {
    fs::metadata(parent(path)).ok().filter(|dir| dir.uid() != ROOT)
}

fn transfer(file: &File, path: &Path, owner: &Metadata) {
    let Some(created) = file.metadata().ok().filter(|created| created.uid() == ROOT) else { return };

    // Root in a container may lack the capability to change owners, or to write to the files of others. It then keeps
    // the file.
    if fchown(file, Some(owner.uid()), Some(owner.gid())).is_ok() && access(path, AccessFlags::W_OK).is_err()
    {
        let _ = fchown(file, Some(ROOT), Some(created.gid()));
    }
}
