//! The question of commands that overwrite or delete.
//!
//! Invariants:
//! * only `y` or `yes` agrees; the end of the input does not.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{Context as _, ensure};
use quorate_api::recovery::Mode;

use crate::runtime::call;

/// Flags of a command that overwrites or deletes.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct ConfirmArgs {
    /// Only check and print what would be done.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}

impl ConfirmArgs {
    pub fn mode(self) -> Mode {
        match (self.dry_run, self.yes) {
            (true, _) => Mode::DryRun,
            (false, true) => Mode::Confirmed,
            (false, false) => Mode::Apply,
        }
    }

    /// Returns whether [`ConfirmArgs::confirm`] asks, so that a preview is needed first.
    pub fn is_interactive(self) -> bool {
        !self.dry_run && !self.yes && has_terminal()
    }

    /// Asks on a terminal, and fails unless the user agrees. A script or a dry run proceeds.
    pub fn confirm(self, question: &str) -> anyhow::Result<()> {
        if self.is_interactive() { call(self.confirm_async(question)) } else { Ok(()) }
    }

    /// Like [`ConfirmArgs::confirm`], inside a runtime.
    pub async fn confirm_async(self, question: &str) -> anyhow::Result<()> {
        let is_agreed = !self.is_interactive() || ask_async(question).await?;
        ensure!(is_agreed, "nothing was changed; answer yes, or pass --yes");
        Ok(())
    }
}

/// Returns whether a user can see a question and reply to it.
pub fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints a question to standard error or, if that is redirected, to the terminal on which the user replies.
pub fn show_question(question: &str) {
    let prompt = format!("{question} [y/N] ");
    let write_to_terminal = || File::options().write(true).open("/dev/tty")?.write_all(prompt.as_bytes());
    if io::stderr().is_terminal() || !io::stdin().is_terminal() || write_to_terminal().is_err() {
        eprint!("{prompt}");
    }
}

/// Asks a question, and reads the reply from standard input. The read runs under `call`: an earlier step may have
/// installed a handler for Ctrl-C, so that the signal no longer ends the process by itself.
pub fn ask(question: &str) -> anyhow::Result<bool> {
    call(ask_async(question))
}

/// Like [`ask`], inside a runtime.
pub async fn ask_async(question: &str) -> anyhow::Result<bool> {
    show_question(question);
    let reply = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await?;
    let reply = reply.transpose().context("cannot read standard input")?.unwrap_or_default();
    Ok(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"))
}
