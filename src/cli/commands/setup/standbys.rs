//! The steps that take a change to the standbys of an ensemble.
//!
//! Standbys check their clients against their own copies of the passwords, and forward the writes. So a password is
//! revoked only once they have the change, too. No folder records whether there are any.

use quorate_tools::shell_word::shell_word;

use super::folders::EnsembleFolders;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

/// The standbys' administrator's folder, as the manual names it.
const ADMIN: &str = "standby/admin";

/// Prints the step for a change that has made the new secrets `files`. Repeating its command would make other ones.
pub fn print_copy_step(folders: &EnsembleFolders, files: &[&str], form: OutputFormat) -> anyhow::Result<()> {
    let paths = Vec::from_iter(files.iter().map(|name| shell_word(&folders.credentials.dir.join(name))));
    print_step(&format!("cp -r {} {ADMIN}\n  quorate setup renew {ADMIN}", paths.join(" ")), form)
}

/// Prints the step for a change that makes no secret: the same `subcommand`, with `args` after the folder.
pub fn print_repeat_step(subcommand: &str, args: &str, form: OutputFormat) -> anyhow::Result<()> {
    print_step(&format!("quorate setup {subcommand} {ADMIN} {args}"), form)
}

fn print_step(commands: &str, form: OutputFormat) -> anyhow::Result<()> {
    Ok(explain!(
        form,
        "\nIf you have standbys, here in {ADMIN}, they need the change, too:\n  {commands}\n  quorate deploy --folder {ADMIN}"
    )?)
}

/// Prints a command of `quorate` for the members, and again for the standbys, which the members do not report on.
pub fn print_for_both(folders: &EnsembleFolders, command: &str, form: OutputFormat) -> anyhow::Result<()> {
    explain!(form, "  quorate {command} --context {}", folders.roster.name)?;
    Ok(explain!(
        form,
        "With standbys, also:\n  QUORATE_CONTEXTS_FILE={ADMIN}/contexts.json quorate {command}"
    )?)
}
