//! Writes the script that takes the machines' folders to their machines.
//!
//! See also: its steps on a machine (`service`).

use std::path::{Path, PathBuf};

use quorate_tools::shell_word::shell_word;

use super::files;
use super::folders::EnsembleFolders;

const TEMPLATE: &str = include_str!("deploy.sh");
/// Beside the script: its text without the user's edits.
const UNEDITED: &str = ".deploy";

/// Returns the path of the script.
pub fn path(folders: &EnsembleFolders) -> PathBuf {
    folders.credentials.dir.join("deploy")
}

/// Writes the script for the current members. An edited one stays until there is a new text, and is then copied.
pub fn write(folders: &EnsembleFolders) -> anyhow::Result<()> {
    // Hosts are names or addresses, which contain no quote or space.
    let hosts = Vec::from_iter(folders.roster.members.iter().map(|member| member.host.as_str()));
    let context = shell_word(Path::new(&folders.roster.name));
    let text = TEMPLATE.replace("@MEMBERS@", &hosts.join(" ")).replace("@CONTEXT@", &context);

    let script = path(folders);
    let unedited = script.with_file_name(UNEDITED);
    let original = files::read_optional(&unedited)?;
    let is_edited = |found: &String| *found != text && Some(found) != original.as_ref();
    if let Some(edited) = files::read_optional(&script)?.filter(is_edited) {
        if original.as_ref() == Some(&text) {
            return Ok(());
        }
        let copy = files::free_name(&script)?;
        files::write(&copy, edited)?;
        eprintln!("warning: replaced {}; only {} has your edits", script.display(), copy.display());
    }
    files::write_as(&script, text.as_bytes(), 0o700, None)?;
    files::write(&unedited, text)
}
