//! Quotes paths in the commands that the tools print.

use std::path::Path;

/// Returns a path as one word of a shell's command.
pub fn shell_word(path: &Path) -> String {
    // No path has a NUL, which is all that the default refuses.
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(&path.to_string_lossy()).expect("every character is allowed").into_owned()
}
