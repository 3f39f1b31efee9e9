//! Reports the data that this server has set aside, in the log and as metrics, until an administrator deletes it.
//!
//! See also: which files are kept (`docs/internals/disks.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirEntry};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use quorate_storage::Layout;

const INTERVAL: Duration = Duration::from_secs(2);
/// The starts of the names of files and directories that no server reads.
const PREFIXES: [&str; 4] = ["replaced-", "superseded-", "damaged-", "stale-"];

/// Lists the copies at an interval. Never returns.
pub async fn run(layout: Layout, server: Arc<ServerHandle>) {
    let mut known = BTreeMap::new();
    loop {
        let layout = layout.clone();
        let Some(copies) = beat::check(move || copies(&layout)).await else { return };
        for (name, bytes) in copies.iter().filter(|(name, _)| !known.contains_key(*name)) {
            info!(name, bytes, "this disk keeps data that was set aside; delete it once it is not needed");
        }

        let stats = &server.stats;
        stats.set_aside_copies.set(copies.len() as u64);
        stats.set_aside_bytes.set(copies.values().sum());
        known = copies;
        beat::next(INTERVAL).await;
    }
}

/// Returns the size of each copy, by the start of its files' names, such as `replaced-1`.
fn copies(layout: &Layout) -> BTreeMap<String, u64> {
    let roots = BTreeSet::from([&layout.data_dir, &layout.log_dir]);
    let mut copies = BTreeMap::new();
    for entry in roots.into_iter().flat_map(|root| entries(root).chain(entries(&root.join("version-2")))) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let copy = name.split('.').next().unwrap_or_default();
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        if PREFIXES.iter().any(|prefix| copy.strip_prefix(prefix).is_some_and(is_number)) {
            *copies.entry(copy.to_owned()).or_default() += size(&entry);
        }
    }
    copies
}

/// Lists a directory. Errors are ignored, since the disk thread reports a disk that cannot be read.
fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

fn size(entry: &DirEntry) -> u64 {
    match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => entries(&entry.path()).map(|entry| size(&entry)).sum(),
        // The padding of a log file may be a hole.
        Ok(metadata) => metadata.len().min(metadata.blocks() * 512),
        Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::ServerId;

    #[test]
    fn copies_are_counted_across_files_and_directories() {
        let dir = std::env::temp_dir().join(format!("quorate-set-aside-{}", std::process::id()));
        for name in [
            "version-2/replaced-1.log.1",
            "version-2/replaced-1.snapshot.0",
            "version-2/log.5",
            "stale-17/version-2/log.1",
            "damaged-notes.txt",
        ] {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, "abc").expect("a file");
        }
        let expected = BTreeMap::from([("replaced-1".to_owned(), 6), ("stale-17".to_owned(), 3)]);
        assert_eq!(copies(&Layout::in_dir(&dir, ServerId(1))), expected);
        fs::remove_dir_all(&dir).expect("it was created above");
    }
}
