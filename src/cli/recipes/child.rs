//! Runs the user's command in a process group of its own, and stops it when its guard is lost.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};

use anyhow::Context as _;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};
use quorate_recipes::Guard;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout_at;

use super::context::{Context, SIGNALLED, Stop};
use super::reaper::ProcessGroup;

/// A command of the user.
pub(super) struct UserCommand<'a> {
    /// The program, and its arguments.
    pub words: &'a [OsString],
    /// A variable for its environment.
    pub variable: (&'static str, String),
    /// Its standard input; `None` for that of this process.
    pub input: Option<&'a [u8]>,
    pub guard: Option<&'a Guard>,
}

impl<'a> UserCommand<'a> {
    /// Returns a command that may run only while the guard is held.
    pub fn guarded(words: &'a [OsString], guard: &'a Guard) -> UserCommand<'a> {
        UserCommand {
            words,
            variable: ("QUORATE_TOKEN", guard.token().to_string()),
            input: None,
            guard: Some(guard),
        }
    }

    /// Runs the command, and returns its exit status. No process of its group is left afterwards.
    pub async fn run(self, context: &mut Context) -> anyhow::Result<u8> {
        context.clear_timeout();
        let mut lost = pin!(async {
            match self.guard {
                Some(guard) => guard.lost().await,
                None => std::future::pending().await,
            }
        });

        let group = ProcessGroup::create().context("cannot create a process group")?;
        let _terminal = TerminalLoan::lend_to(group.id());
        let (program, arguments) = self.words.split_first().context("no command given")?;
        let mut command = Command::new(program);
        command.args(arguments).env(self.variable.0, &self.variable.1).process_group(group.id().as_raw());
        command.stdin(self.input.map_or_else(Stdio::inherit, |_| Stdio::piped()));
        let spawned = command.spawn();
        let mut child =
            spawned.map_err(|reason| Stop::CannotRun { program: program.display().to_string(), reason })?;

        let stdin = child.stdin.take();
        // A command need not read its input.
        let mut feed = pin!(async { stdin?.write_all(self.input?).await.ok() });
        let mut is_fed = false;

        let loss = loop {
            tokio::select! {
                status = child.wait() => return Ok(code_of(status.context("cannot wait for the command")?)),
                loss = &mut lost => break loss,
                signal = context.signals.next() => group.signal(signal),
                _ = &mut feed, if !is_fed => is_fed = true,
            }
        };

        // A stopped process handles SIGTERM only after SIGCONT.
        group.signal(Signal::SIGTERM);
        group.signal(Signal::SIGCONT);
        let _ = timeout_at(loss.deadline, child.wait()).await;
        group.signal(Signal::SIGKILL);
        let _ = child.wait().await;
        Err(Stop::Lost(loss.reason).into())
    }
}

fn code_of(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| i32::from(SIGNALLED) + status.signal().unwrap_or_default()) as u8
}

/// The terminal in the hands of another process group, since only its foreground group may read it.
struct TerminalLoan {
    own_group: Pid,
}

impl TerminalLoan {
    fn lend_to(group: Pid) -> Option<TerminalLoan> {
        // In a pipeline, a later program such as a pager may need the terminal.
        let own_group = getpgrp();
        let is_own = io::stdout().is_terminal() && tcgetpgrp(io::stdin()) == Ok(own_group);
        (is_own && tcsetpgrp(io::stdin(), group).is_ok()).then(|| TerminalLoan { own_group })
    }
}

impl Drop for TerminalLoan {
    fn drop(&mut self) {
        // A process in the background that changes the terminal would be stopped by this signal.
        let _ = SigSet::from(Signal::SIGTTOU).thread_block();
        let _ = tcsetpgrp(io::stdin(), self.own_group);
    }
}
