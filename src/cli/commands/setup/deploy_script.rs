//! Writes `admin/deploy`, which calls `quorate deploy` for its folder.

use std::path::Path;

use anyhow::Context as _;

use super::files;
use super::folders::EnsembleFolders;

const TEXT: &str = include_str!("deploy.sh");
/// Beside the script: its text without the user's edits.
const UNEDITED: &str = ".deploy";

/// Writes the script. An edited one stays until there is a new text, and is then copied.
pub fn write(folders: &EnsembleFolders) -> anyhow::Result<()> {
    let script = folders.credentials.dir.join("deploy");
    let unedited = script.with_file_name(UNEDITED);
    let original = read_script(&unedited)?;
    let is_edited = |found: &Vec<u8>| found != TEXT.as_bytes() && Some(found) != original.as_ref();
    if let Some(edited) = read_script(&script)?.filter(is_edited) {
        if original.as_deref() == Some(TEXT.as_bytes()) {
            return Ok(());
        }
        let copy = files::free_name(&script)?;
        files::write(&copy, edited)?;
        eprintln!("warning: replaced {}; only {} has your edits", script.display(), copy.display());
    }
    files::write_as(&script, TEXT.as_bytes(), 0o700, None)?;
    files::write(&unedited, TEXT)
}

/// Returns `None` for a missing file. Only the shell interprets a script, so it may have any bytes.
fn read_script(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}
