//! Backups of a stopped server, of Quorate or Apache ZooKeeper: its newest snapshot, with the txns of its log.
//!
//! In: the data directories. Out: one snapshot file.
//!
//! Invariants:
//! * the directories are only read;
//! * of several servers' data none is chosen: the error names them.
//!
//! See also: backups of running servers (`backup`), what a start would read (`storage::inspect`).

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};

use crate::data_dirs::DataDirArgs;
use crate::output::say;
use quorate_core::tree::Tree;
use quorate_server::recovery::replay;
use quorate_storage::FileSystem;
use quorate_storage::copy::write_snapshot;
use quorate_storage::inspect::preview_recovery;

/// How deep the data is searched below the given directory. Charts and operators mount their volumes at different levels.
const DEPTH_MAX: usize = 4;

/// Writes the data of a stopped server to a file, compressed according to the file's name. A `--data-dir` without `version-2` is
/// searched.
pub fn save(directories: &DataDirArgs, target: &Path) -> anyhow::Result<()> {
    let (layout, options) = directories.clone().search(find)?.read()?;
    let tree = replay(preview_recovery(&FileSystem, &layout, &options, &Tree::contents())?);
    let image = tree.image();
    write_snapshot(&FileSystem, target, tree.zxid(), image.digest(), |out| image.write_body(out))?;
    Ok(())
}

/// Like [`save`], for the only server below this directory. Its log must be there, too.
pub fn save_volume(top: &Path, target: &Path) -> anyhow::Result<()> {
    let (data, log) = find(top)?;
    ensure!(
        log.is_some() || has_file(&data, "log."),
        "{} has snapshots but no log, so the last writes may be on another volume; to do without them, name a snapshot",
        data.display()
    );
    save(&DataDirArgs::of(data, log), target)
}

/// Returns the data directory and the log directory of the only server below this directory. They have `version-2`.
fn find(top: &Path) -> anyhow::Result<(PathBuf, Option<PathBuf>)> {
    let (mut found, mut unreadable) = (Vec::new(), Vec::new());
    collect(top, 0, &mut found, &mut unreadable);
    let (data, logs): (Vec<PathBuf>, Vec<PathBuf>) =
        found.into_iter().partition(|dir| has_file(dir, "snapshot."));
    match (&data[..], &logs[..]) {
        ([data], [] | [_]) => {
            let log = logs.first().map(|log| format!(", and its log in {}", log.display()));
            say!("found the data of a server in {}{}", data.display(), log.unwrap_or_default())?;
            Ok((data.clone(), logs.into_iter().next()))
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
