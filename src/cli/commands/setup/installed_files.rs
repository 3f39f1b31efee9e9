//! Decides what an installation does with each file, and does it.
//!
//! Invariants:
//! * the original of each installed file is kept, which tells own files from foreign ones, and shows edits;
//! * a file is copied before it is replaced.

use std::path::{Path, PathBuf};

use anyhow::bail;

use super::files;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

pub const UNIT: &str = "quorate.service";
/// The settings in the `zoo.cfg` of every package so far. Only its comments have changed.
const PACKAGED_SETTINGS: [&str; 5] = [
    "dataDir=/var/lib/quorate",
    "autopurge.purgeInterval=1",
    "clientPort=2181",
    "clientPortAddress=127.0.0.1",
    "admin.serverAddress=127.0.0.1",
];

/// The installation of one file.
pub struct FileChange {
    name: String,
    text: String,
    target: PathBuf,
    original: PathBuf,
    action: FileAction,
}

enum FileAction {
    Create,
    /// The file has the wanted text.
    Confirm,
    /// Replaces this text.
    Replace(String),
    /// The user has edited the file, and the folder brings nothing new.
    KeepEdit,
    /// The user's settings stay, and the new ones go to `NAME.new`.
    WriteBeside,
}

impl FileChange {
    /// Plans to install `text` at `target`. Fails if a foreign file is in the way.
    pub fn plan(name: String, text: String, target: PathBuf, originals: &Path) -> anyhow::Result<FileChange> {
        let original = originals.join(&name);
        let action = match (files::read_optional(&target)?, files::read_optional(&original)?) {
            (None, _) => FileAction::Create,
            (Some(found), _) if found == text => FileAction::Confirm,
            (Some(_), Some(last)) if last == text => FileAction::KeepEdit,
            _ if target.is_symlink() => bail!("{} is a symbolic link; move it away", target.display()),
            (Some(found), Some(last)) if found == last => FileAction::Replace(found),
            _ if name == UNIT => FileAction::WriteBeside,
            (Some(_), Some(_)) if name == "zoo.cfg" => FileAction::WriteBeside,
            (Some(found), Some(_)) => FileAction::Replace(found),
            (Some(found), None) if is_packaged(&found) => FileAction::Replace(found),
            (Some(_), None) => {
                bail!("{} is not from quorate setup; move it away, if no server needs it", target.display())
            }
        };
        Ok(FileChange { name, text, target, original, action })
    }

    /// Returns whether the folder has a version of the file that the machine lacks.
    pub fn is_new(&self) -> bool {
        !matches!(self.action, FileAction::Confirm | FileAction::KeepEdit)
    }

    /// Installs the file, a secret with this `group`. The replaced file goes to the directory `copies`.
    pub fn apply(&self, group: Option<u32>, copies: &Path, form: OutputFormat) -> anyhow::Result<()> {
        let FileChange { name, text, target, original, action } = self;
        let is_public = !name.contains('/') && !name.ends_with(".pem") && name != "token";
        let (mode, group) = if is_public { (0o644, None) } else { (0o640, group) };
        let write = |path: &Path| files::write_as(path, text.as_bytes(), mode, group);

        // A reader that has closed the output must not leave the machine half installed.
        let shown = target.display();
        match action {
            FileAction::Create => {
                write(target)?;
                drop(explain!(form, "created {shown}"));
            }
            FileAction::Confirm if target.is_symlink() || name == UNIT => {}
            // A copy by hand may have another owner or mode.
            FileAction::Confirm => write(target)?,
            FileAction::Replace(old) => {
                files::write(&copies.join(name), old)?;
                write(target)?;
                drop(explain!(form, "replaced {shown}; the old one is in {}", copies.display()));
            }
            FileAction::KeepEdit => drop(explain!(form, "kept your edits in {shown}")),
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
}

fn is_packaged(config: &str) -> bool {
    config.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).eq(PACKAGED_SETTINGS)
}
