//! The question of commands that cannot be undone.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, ensure};

use super::output::print_stderr;

/// The flags of such a command.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct ConfirmFlags {
    /// Show what would happen and run every check, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
}

impl ConfirmFlags {
    /// Asks on a terminal, and fails unless the user agrees. A script or a dry run proceeds.
    pub(super) fn ask(self, question: &str) -> anyhow::Result<()> {
        if self.dry_run || self.yes || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(());
        }

        print_stderr(&format!("{question} [y/N] "));
        let mut reply = String::new();
        io::stdin().read_line(&mut reply).context("cannot read the confirmation")?;
        let agrees = matches!(reply.trim().to_lowercase().as_str(), "y" | "yes");
        ensure!(agrees, "nothing was changed; answer yes, or pass --yes");
        Ok(())
    }
}
