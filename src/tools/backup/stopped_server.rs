//! Backups of a stopped server, of Quorate or Apache ZooKeeper: its newest snapshot, with the txns of its log.
//!
//! Invariants:
//! * the directories are only read;
//! * of several servers' data none is chosen: the error names them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use quorate_base::{Lineage, ServerId};
use quorate_core::tree::Tree;
use quorate_storage::inspect::preview_recovery;
use quorate_storage::restore::{misplaced_snapshots, misplaced_warning};
use quorate_storage::{FileSystem, Layout, Options};

use crate::environment::Console;
use quorate_datadir::snapshot::{replay, write_tree};

/// How deep the data is searched below the given directory. Charts and operators mount their volumes at different levels.
const DEPTH_MAX: usize = 4;

/// The directories of a stopped server.
pub struct DataDirs {
    pub data: PathBuf,
    /// `None` if the log is in `data`.
    pub log: Option<PathBuf>,
}

impl DataDirs {
    /// Returns the layout of the directories. Warns of snapshots that are where no server reads them.
    pub fn layout(&self, console: &dyn Console) -> Layout {
        let log_dir = self.log.as_ref().unwrap_or(&self.data).clone();
        let layout = Layout { log_dir, ..Layout::in_dir(&self.data, ServerId(0)) };
        for file in misplaced_snapshots(&FileSystem, &layout) {
            console.warn(&misplaced_warning(&layout, &file));
        }
        layout
    }

    /// Returns whether there are snapshots, but no log.
    pub fn lacks_log(&self) -> bool {
        has_file(&self.data, "snapshot.") && !has_file(self.log.as_ref().unwrap_or(&self.data), "log.")
    }

    /// Fails if the log may be in a directory that nobody has named. The snapshots alone lack the newest writes.
    pub fn require_log(&self, remedy: &str) -> anyhow::Result<()> {
        let is_log_dir_known = self.log.as_ref().is_some_and(|log| log.join("version-2").is_dir());
        let place = self.log.as_ref().map(|log| format!(" in {}", log.display())).unwrap_or_default();
        ensure!(
            is_log_dir_known || !self.lacks_log(),
            "{} has snapshots but no log{place}, so the last writes may be on another volume; {remedy}",
            self.data.display()
        );
        Ok(())
    }

    /// Like [`save`], for directories that were found on a volume. The log must be there, too.
    pub(super) fn save(&self, target: &Path, console: &dyn Console) -> anyhow::Result<()> {
        self.require_log("to do without them, name a snapshot")?;
        save(&self.layout(console), &Options::default(), target).map(drop)
    }

    /// Returns the line that says where the data was found.
    pub fn origin(&self) -> String {
        let log = self.log.as_ref().map(|log| format!(", and its log in {}", log.display()));
        format!("found the data of a server in {}{}", self.data.display(), log.unwrap_or_default())
    }
}

/// Writes the data of a stopped server to a file, compressed according to the file's name. Returns its history.
pub(super) fn save(layout: &Layout, options: &Options, target: &Path) -> anyhow::Result<Option<Lineage>> {
    let found = preview_recovery(&FileSystem, layout, options, &Tree::contents())?;
    let lineage = found.state.lineage;
    write_tree(replay(found), target)?;
    Ok(lineage)
}

/// Returns the directories of the only server below this directory. They have `version-2`.
pub fn find(top: &Path, console: &dyn Console) -> anyhow::Result<DataDirs> {
    let (mut found, mut unreadable) = (Vec::new(), Vec::new());
    collect(top, 0, &mut found, &mut unreadable);
    let (data, logs): (Vec<PathBuf>, Vec<PathBuf>) =
        found.into_iter().partition(|dir| has_file(dir, "snapshot."));

    match (&data[..], &logs[..]) {
        ([data], [] | [_]) => {
            let found = DataDirs { data: data.clone(), log: logs.first().cloned() };
            console.print(&found.origin())?;
            Ok(found)
        }
        ([], _) => {
            bail!("no backup and no version-2 with a snapshot below {}{}", top.display(), unreadable.concat())
        }
        _ => {
            let names: Vec<String> = data.iter().chain(&logs).map(|dir| dir.display().to_string()).collect();
            bail!("several servers' data below {}: name one of {}", top.display(), names.join(", "))
        }
    }
}

/// Returns a directory below this one that has the data of a server, unless this one has `version-2` itself. Data that a
/// server has set aside does not count.
pub fn find_below(top: &Path) -> Option<PathBuf> {
    let mut found = Vec::new();
    collect(top, 0, &mut found, &mut Vec::new());
    let is_set_aside =
        |dir: &Path| dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with("stale-"));
    found.into_iter().find(|dir| dir != top && !is_set_aside(dir) && has_file(dir, "snapshot."))
}

/// Collects the directories that have `version-2`, and a clause for each one that cannot be read.
fn collect(dir: &Path, depth: usize, found: &mut Vec<PathBuf>, unreadable: &mut Vec<String>) {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries.flatten(),
        Err(error) => return unreadable.push(format!("; cannot read {}: {error}", dir.display())),
    };
    if fs::read_dir(dir.join("version-2")).is_ok() {
        return found.push(dir.to_owned());
    }

    let mut below: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    below.sort();
    if depth < DEPTH_MAX {
        below.iter().for_each(|dir| collect(dir, depth + 1, found, unreadable));
    }
}

/// Returns whether the `version-2` in this directory has a file whose name begins like this.
fn has_file(dir: &Path, prefix: &str) -> bool {
    let entries = fs::read_dir(dir.join("version-2")).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
}
