//! Writes the script that takes the machines' folders to their machines.
//!
//! See also: its steps on a machine (`service`).

use std::path::{Path, PathBuf};

use anyhow::Context as _;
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
    let original = read_script(&unedited)?;
    let is_edited = |found: &Vec<u8>| found != text.as_bytes() && Some(found) != original.as_ref();
    if let Some(edited) = read_script(&script)?.filter(is_edited) {
        if original.as_deref() == Some(text.as_bytes()) {
            return Ok(());
        }
        let copy = files::free_name(&script)?;
        files::write(&copy, edited)?;
        eprintln!("warning: replaced {}; only {} has your edits", script.display(), copy.display());
    }
    files::write_as(&script, text.as_bytes(), 0o700, None)?;
    files::write(&unedited, text)
}

/// Returns `None` for a missing file. Only the shell interprets a script, so it may have any bytes.
fn read_script(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}
