//! Decides what an installation does with each file, and does it.
//!
//! Invariants:
//! * the original of each installed file is kept, which tells own files from foreign ones, and shows edits;
//! * a file is copied before it is replaced;
//! * a file that is as wanted is not written;
//! * a change that is left out is not recorded as installed, so the next installation meets it again.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use quorate_base::settings::keys;

use super::backups::variables;
use super::files;
use super::folders::CONFIG;
use super::merge::{Merge, listed};
use super::rotations::MEMBER_FILE;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

pub const UNIT: &str = "quorate.service";
/// The addition to the unit that has the memory limit.
pub const MEMORY_LIMIT: &str = "quorate-memory.conf";
/// The settings in the `zoo.cfg` of every package so far. Only its comments have changed.
const PACKAGED_SETTINGS: [&str; 5] = [
    "dataDir=/var/lib/quorate",
    "autopurge.purgeInterval=1",
    "clientPort=2181",
    "clientPortAddress=127.0.0.1",
    "admin.serverAddress=127.0.0.1",
];

/// The installation of one file.
#[derive(Clone)]
pub struct FileChange {
    name: String,
    text: String,
    target: PathBuf,
    original: PathBuf,
    action: FileAction,
}

#[derive(Clone)]
enum FileAction {
    Create,
    /// The file has the wanted text.
    Confirm,
    /// Replaces this text.
    Replace(String),
    /// The user has edited the file, and the folder brings nothing new.
    KeepEdit,
    /// The user's unit stays, and the new one goes to `NAME.new`.
    WriteBeside,
    /// Updates the settings in the text `found`.
    Merge {
        found: String,
        merge: Merge,
        changed: BTreeSet<String>,
        /// The directories that the folder changes, and that stay as they are.
        left_out: BTreeSet<String>,
    },
    /// Removes the file, which has this text.
    Remove(String),
}

impl FileChange {
    /// Plans to install `text` at `target`. Fails if a foreign file is in the way.
    pub fn plan(
        name: String,
        mut text: String,
        target: PathBuf,
        originals: &Path,
    ) -> anyhow::Result<FileChange> {
        let original = originals.join(&name);
        let action = match (files::read_optional(&target)?, files::read_optional(&original)?) {
            (None, _) => FileAction::Create,
            (Some(found), _) if found == text => FileAction::Confirm,
            // Only setup writes this file, so a difference from its original is no edit, but an interrupted run.
            (Some(found), _) if name == MEMBER_FILE && !target.is_symlink() => FileAction::Replace(found),
            (Some(found), Some(last)) if name == CONFIG && !target.is_symlink() => {
                plan_merge(&last, found, &mut text, &target)?
            }
            (Some(_), Some(last)) if last == text => FileAction::KeepEdit,
            _ if target.is_symlink() => {
                bail!("{} is a symbolic link; replace it by a copy of its target", target.display())
            }
            (Some(found), Some(last)) if found == last => FileAction::Replace(found),
            _ if name == UNIT => FileAction::WriteBeside,
            (Some(found), Some(_)) => FileAction::Replace(found),
            (Some(found), None) if is_packaged(&found) => FileAction::Replace(found),
            (Some(_), None) => {
                bail!("{} is not from quorate setup; rename it, if no server needs it", target.display())
            }
        };
        Ok(FileChange { name, text, target, original, action })
    }

    /// Plans to remove the file at `target`; `None` if it is missing.
    pub fn plan_removal(
        name: String,
        target: PathBuf,
        originals: &Path,
    ) -> anyhow::Result<Option<FileChange>> {
        let (original, found) = (originals.join(&name), files::read_optional(&target)?);
        Ok(found.map(|found| FileChange {
            name,
            text: String::new(),
            target,
            original,
            action: FileAction::Remove(found),
        }))
    }

    /// Plans to install another text in this file.
    pub fn with_text(&self, text: String) -> anyhow::Result<FileChange> {
        self.of_sibling(&self.name, text)
    }

    /// Plans to install the file `name` of the same folder. This file must be directly in that folder.
    pub fn of_sibling(&self, name: &str, text: String) -> anyhow::Result<FileChange> {
        FileChange::plan(
            name.to_owned(),
            text,
            self.target.with_file_name(name),
            &self.original.with_file_name(""),
        )
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the text in the folder.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn replaced_text(&self) -> Option<&str> {
        if let FileAction::Replace(old) = &self.action { Some(old) } else { None }
    }

    pub fn removed_text(&self) -> Option<&str> {
        if let FileAction::Remove(old) = &self.action { Some(old) } else { None }
    }

    /// Returns the files that the change may write: the installed one, and its original.
    pub fn paths(&self) -> [PathBuf; 2] {
        [self.target.clone(), self.original.clone()]
    }

    /// Returns what changes, for people: the keys of `zoo.cfg`, or else the name of the file.
    pub fn subjects(&self) -> Vec<String> {
        let keys = Vec::from_iter(self.changed_keys().cloned());
        if keys.is_empty() { vec![self.name.clone()] } else { keys }
    }

    /// Returns whether [`FileChange::apply`] has work to do, if secrets belong to this `group`.
    pub fn is_pending(&self, group: Option<u32>) -> bool {
        let is_closed = |file: std::fs::Metadata| {
            file.is_symlink() || (file.mode() & 0o7777, file.uid(), Some(file.gid())) == (0o640, 0, group)
        };
        let needs_repair = matches!(self.action, FileAction::Confirm)
            && !self.is_public()
            && !self.target.symlink_metadata().is_ok_and(is_closed);
        self.is_new() || needs_repair || files::read(&self.original).ok().as_ref() != Some(&self.text)
    }

    fn is_public(&self) -> bool {
        !self.name.contains('/')
            && !self.name.ends_with(".pem")
            && !["token", variables::FILE].contains(&self.name())
    }

    /// Returns the keys of `zoo.cfg` whose values change.
    pub fn changed_keys(&self) -> impl Iterator<Item = &String> {
        let changed = if let FileAction::Merge { changed, .. } = &self.action { Some(changed) } else { None };
        changed.into_iter().flatten()
    }

    /// Returns `dataDir` and `dataLogDir`, as far as the folder changes them and the installed file does not.
    pub fn left_out(&self) -> Option<&BTreeSet<String>> {
        let keys = if let FileAction::Merge { left_out, .. } = &self.action { Some(left_out) } else { None };
        keys.filter(|keys| !keys.is_empty())
    }

    pub fn is_config(&self) -> bool {
        self.name == CONFIG
    }

    /// Returns the text that the file will have.
    pub fn result(&self) -> anyhow::Result<String> {
        match &self.action {
            FileAction::Merge { merge, .. } => Ok(merge.result.to_string()),
            FileAction::KeepEdit | FileAction::WriteBeside => files::read(&self.target),
            FileAction::Create | FileAction::Confirm | FileAction::Replace(_) | FileAction::Remove(_) => {
                Ok(self.text.clone())
            }
        }
    }

    /// Returns whether this creates, replaces or removes the file `name`.
    pub fn changes(&self, name: &str) -> bool {
        self.name == name && self.is_new()
    }

    pub fn changes_unit(&self) -> bool {
        self.name == UNIT && self.is_new()
    }

    pub fn changes_memory_limit(&self) -> bool {
        self.name == MEMORY_LIMIT && self.is_new()
    }

    /// Returns whether the folder has a version of the file that the machine lacks.
    pub fn is_new(&self) -> bool {
        !matches!(self.action, FileAction::Confirm | FileAction::KeepEdit)
            && !matches!(&self.action, FileAction::Merge { changed, .. } if changed.is_empty())
    }

    /// Installs the file, a secret with this `group`. The replaced file goes to the directory `copies`. Returns whether
    /// anything has changed.
    pub fn apply(&self, group: Option<u32>, copies: &Path, form: OutputFormat) -> anyhow::Result<bool> {
        let versions = || [&self.target, &self.original].map(|path| version_of(path));
        let before = versions();
        self.write(group, copies, form)?;
        Ok(versions() != before)
    }

    fn write(&self, group: Option<u32>, copies: &Path, form: OutputFormat) -> anyhow::Result<()> {
        let FileChange { name, text, target, original, action } = self;
        let (mode, group) =
            if self.is_public() && !self.is_private_config(group) { (0o644, None) } else { (0o640, group) };
        let write = |path: &Path| files::write_as(path, text.as_bytes(), mode, group);

        // A reader that has closed the output must not leave the machine half installed.
        let shown = target.display();
        match action {
            FileAction::Create => {
                write(target)?;
                drop(explain!(form, "created {shown}"));
            }
            // After a rewrite, systemctl would warn that the unit has changed on disk.
            FileAction::Confirm if target.is_symlink() || name == UNIT || name == MEMORY_LIMIT => {}
            FileAction::Confirm => self.repair(|| write(target), form)?,
            FileAction::Replace(old) => {
                files::write(&copies.join(name), old)?;
                write(target)?;
                drop(explain!(form, "replaced {shown}; the old one is in {}", copies.display()));
                if files::read_optional(original)?.is_some_and(|last| last != *old) {
                    eprintln!("warning: only that old file has your edits of {shown}");
                }
            }
            FileAction::KeepEdit => drop(explain!(form, "kept your edits in {shown}")),
            FileAction::Merge { found, merge, changed, left_out } => {
                if merge.result.to_string() != *found {
                    let copy = copies.join(name);
                    files::write(&copy, found)?;
                    files::rewrite(target, &merge.result.to_string())?;
                    report_merge(merge, changed, (target, &copy), form);
                }
                let kept = &merge.kept - left_out;
                if !kept.is_empty() {
                    drop(explain!(form, "kept your edits in {shown}: {}", listed(&kept)));
                }
            }
            FileAction::Remove(old) => {
                files::write(&copies.join(name), old)?;
                files::remove(target)?;
                drop(explain!(form, "removed {shown}"));
                return files::remove(original);
            }
            FileAction::WriteBeside => {
                let beside = target.with_added_extension("new");
                if let Some(old) = files::read_optional(&beside)? {
                    files::write(&copies.join(format!("{name}.new")), old)?;
                }
                write(&beside)?;
                eprintln!("warning: kept your {shown}; merge the changes of {shown}.new into it");
            }
        }
        if name == UNIT && matches!(action, FileAction::Replace(_)) {
            drop(explain!(form, "to apply the new unit: sudo systemctl daemon-reload"));
        }
        files::write(original, text)
    }

    /// Returns whether this is a `zoo.cfg` that has been given the permissions of a secret, since it may have passwords.
    fn is_private_config(&self, group: Option<u32>) -> bool {
        let is_private = |found: std::fs::Metadata| {
            found.mode() & 0o777 == 0o640 && group.is_none_or(|group| group == found.gid())
        };
        self.is_config() && self.target.metadata().is_ok_and(is_private)
    }

    /// Corrects the owner and mode of a file with the wanted text, such as a copy by hand. `write` corrects all but the user.
    fn repair(&self, write: impl Fn() -> anyhow::Result<()>, form: OutputFormat) -> anyhow::Result<()> {
        let (target, shown) = (&self.target, self.target.display());
        let before = version_of(target);
        write()?;

        // A new file would get the user and the group of this process, which /proc/self has, too.
        if let Ok(own) = Path::new("/proc/self").metadata()
            && let found = target.metadata()?
            && found.uid() != own.uid()
        {
            let group = (found.mode() & 0o004 != 0).then(|| own.gid());
            lchown(target, Some(own.uid()), group)
                .with_context(|| format!("cannot change the owner of {shown}"))?;
        }
        if version_of(target) != before {
            drop(explain!(form, "corrected the owner or mode of {shown}"));
        }
        Ok(())
    }
}

/// Returns a value that changes when the file is replaced or removed, or gets another owner.
pub fn version_of(path: &Path) -> Option<(u64, u32)> {
    path.symlink_metadata().ok().map(|found| (found.ino(), found.uid()))
}

/// Plans to apply the folder's `text` to the file `found`. Afterwards `text` lacks the changes that are left out.
fn plan_merge(original: &str, found: String, text: &mut String, target: &Path) -> anyhow::Result<FileAction> {
    let [original, before, update] = [original, &found, text].map(|text| files::parse_config(text, target));
    let (original, before, mut update) = (original?, before?, update?);

    // With another directory, the member would start without its data.
    let mut left_out = BTreeSet::new();
    for key in [keys::DATA_DIR, keys::DATA_LOG_DIR] {
        if update.value(key) != original.value(key) && update.value(key) != before.value(key) {
            update.copy_from(&original, key.name);
            left_out.insert(key.name.to_owned());
            *text = update.to_string();
        }
    }
    let merge = Merge::new(&original, &before, &update);
    Ok(FileAction::Merge { changed: before.differences(&merge.result), found, merge, left_out })
}

fn report_merge(
    merge: &Merge,
    changed: &BTreeSet<String>,
    (target, copy): (&Path, &Path),
    form: OutputFormat,
) {
    let (shown, old) = (target.display(), copy.display());
    let keys = if changed.is_empty() { "the form".to_owned() } else { listed(changed) };
    drop(explain!(form, "changed {keys} in {shown}; the old file is {old}"));
    merge.warn_of_overwritten(target, copy);

    // An old copy of the administrator's folder lacks the later settings.
    let is_removed = |key: &&String| merge.result.value(key).is_none() && !keys::SERVER.matches(key);
    let removed = BTreeSet::from_iter(changed.iter().filter(is_removed).cloned());
    if !removed.is_empty() {
        eprintln!(
            "warning: this folder removes {}; `quorate setup set` brings a setting back",
            listed(&removed)
        );
    }
}

fn is_packaged(config: &str) -> bool {
    config.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).eq(PACKAGED_SETTINGS)
}
