//! The free space that a new or restored member needs.

use std::path::Path;

use anyhow::ensure;
use nix::sys::statvfs::statvfs;
use quorate_datadir::snapshot::{Loaded, nodes};

/// The free space that a new member needs for its first log, which is allocated in steps of 64 MiB.
pub const DATA_BYTES_MIN: u64 = 128 << 20;
/// The size of a node in a snapshot without its data: its stat, and a usual path.
const NODE_BYTES: u64 = 150;

/// Estimates the size of the snapshot that restoring a backup writes.
pub fn tree_bytes(backup: &Loaded) -> u64 {
    nodes(&backup.tree).map(|node| NODE_BYTES + node.data().map_or(0, <[u8]>::len) as u64).sum()
}

/// Fails unless the file system of `dir`, which may be missing, has so much free space.
pub fn check_space(dir: &Path, bytes_min: u64) -> anyhow::Result<()> {
    let found = statvfs(dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir))?;
    // The types of these numbers differ between platforms.
    let free = u128::from(found.blocks_free()) * u128::from(found.fragment_size());
    ensure!(free >= bytes_min.into(), "{} needs {} MiB of free space", dir.display(), bytes_min >> 20);
    Ok(())
}
