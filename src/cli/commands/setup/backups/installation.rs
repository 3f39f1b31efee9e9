//! What `quorate setup install` does for the scheduled backups.
//!
//! Invariants:
//! * the directory of the backups is created only when the schedule first names it. Later, a missing one is on a volume
//!   that is not mounted;
//! * an existing directory keeps its owner and mode;
//! * a problem with that directory is a warning, since it must not block a revocation. The server reports it, too.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use quorate_api::backup_schedule::{BackupSchedule, SCHEDULE_FILE};
use quorate_tools::backup::is_url;
use quorate_tools::shell_word::shell_word;

use super::timer::{self, SERVICE, TIMER, UNIT_DIR};
use super::variables::{self, Variables};
use crate::commands::setup::files;
use crate::commands::setup::installed_files::FileChange;
use crate::commands::setup::member_dirs::{below, check_mounted, create_dir, is_read_only};
use crate::commands::setup::roster::{MemberLabel, Roster};
use crate::commands::setup::settings::CONFIG_DIR;

/// Returns the changes that install the schedule of `folder` below `root`, or that remove an earlier one.
pub fn plan(
    folder: &Path,
    label: &MemberLabel,
    root: &Path,
    originals: &Path,
) -> anyhow::Result<Vec<FileChange>> {
    let mut texts = Vec::new();
    if let Some(text) = variables::read(&label.ensemble, folder).context("copy the folder again")? {
        let path = folder.join(variables::FILE);
        let variables = Variables::parse(&text).with_context(|| format!("cannot use {}", path.display()))?;
        ensure!(!variables.0.is_empty(), "{} is empty; copy the folder again", path.display());
        texts.push((variables::FILE, text));
    }
    if let Some(schedule) = &label.ensemble.backup {
        texts.extend(timer::units(schedule, label.member.id));
        texts.push((SCHEDULE_FILE, files::to_json(schedule)?));
    }

    // The schedule comes last and goes first, so that it never lacks the other files.
    let target = |name: &str| {
        below(root, if [SERVICE, TIMER].contains(&name) { UNIT_DIR } else { CONFIG_DIR }).join(name)
    };
    let mut changes = Vec::new();
    for name in [SCHEDULE_FILE, TIMER, SERVICE, variables::FILE] {
        // Without an original, a file of that name is the user's own.
        if originals.join(name).exists() && !texts.iter().any(|(wanted, _)| *wanted == name) {
            changes.extend(FileChange::plan_removal(name.to_owned(), target(name), originals)?);
        }
    }
    for (name, text) in texts {
        changes.push(FileChange::plan(name.to_owned(), text, target(name), originals)?);
    }
    Ok(changes)
}

/// Creates the directories of the units and the backups, the latter for the user and group `ids`. Call this before the
/// changes are applied. Returns whether a directory was missing.
pub fn prepare(roster: &Roster, root: &Path, ids: Option<(u32, u32)>) -> anyhow::Result<bool> {
    let Some(schedule) = &roster.backup else { return Ok(false) };
    let mut is_changed = create_dir(&below(root, UNIT_DIR), 0o755, None, None)?;
    let Some(dir) = directory(schedule, root) else { return Ok(is_changed) };

    let installed = files::read_json::<BackupSchedule>(&below(root, CONFIG_DIR).join(SCHEDULE_FILE));
    let is_new = !installed.is_ok_and(|installed| installed.destination == schedule.destination);
    if is_new && can_create(&dir, root) {
        let (user, group) = ids.unzip();
        match create_dir(&dir, 0o750, user, group) {
            Ok(is_created) => is_changed |= is_created,
            // A file server may not let root create directories.
            Err(error) => eprintln!("warning: {error:#}"),
        }
    }

    if let Err(error) = check_directory(&dir, root) {
        eprintln!("warning: backups will fail: {error:#}");
    } else if ids.is_some_and(|(user, group)| is_read_only(&dir, user, group)) {
        let dir = shell_word(&dir);
        eprintln!(
            "warning: backups may fail, since the user quorate cannot write in {dir}; run `sudo chown quorate: {dir}`"
        );
    }
    Ok(is_changed)
}

/// Returns what a person must do after these changes, for systemd to learn of them.
pub fn next_step(roster: &Roster, changes: &[FileChange]) -> Option<String> {
    let has_new_unit = changes.iter().any(|change| change.changes(TIMER) || change.changes(SERVICE));
    has_new_unit.then(|| if roster.backup.is_some() { timer::start_step() } else { timer::stop_step() })
}

/// Returns the directory of the backups below `root`; `None` for a bucket.
pub fn directory(schedule: &BackupSchedule, root: &Path) -> Option<PathBuf> {
    (!is_url(Path::new(&schedule.destination))).then(|| below(root, &schedule.destination))
}

/// Fails unless the directory exists, on the volume that is meant for it.
pub fn check_directory(dir: &Path, root: &Path) -> anyhow::Result<()> {
    check_mounted(dir, root)?;
    ensure!(
        dir.is_dir(),
        "{} is missing; mount its volume, or create it for the user quorate",
        dir.display()
    );
    Ok(())
}

/// Returns whether the parent of `dir` exists, and does not look like a mount point without its volume.
fn can_create(dir: &Path, root: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let parent = dir.parent().and_then(device);
    let is_for_volumes = ["mnt", "media"].iter().any(|name| dir.starts_with(root.join(name)));
    parent.is_some() && !(is_for_volumes && parent == device(root)) && check_mounted(dir, root).is_ok()
}
