//! Runs the user's command in a process group of its own, and stops it when its guard is lost.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;
use quorate_recipes::Guard;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout, timeout_at};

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
        // `--timeout` limits only the waiting, not the command.
        context.clear_timeout();

        // Ctrl-Z would stop this process, but not the command.
        let _suspend =
            signal(SignalKind::from_raw(Signal::SIGTSTP as i32)).context("cannot listen for SIGTSTP")?;
        let group = ProcessGroup::create().context("cannot create a process group")?;
        let mut lost = pin!(async {
            match self.guard {
                Some(guard) => {
                    guard.lost_with_deadlines(|deadline| group.kill_after(deadline - Instant::now())).await
                }
                None => std::future::pending().await,
            }
        });

        // The reaper gets its first deadline before the command starts.
        if let Ok(loss) = timeout(Duration::ZERO, &mut lost).await {
            return Err(Stop::Lost(loss.reason).into());
        }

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
        let (mut is_fed, mut is_signalled) = (false, false);

        let ended = loop {
            tokio::select! {
                // First, so that a command that the reaper has killed counts as lost.
                biased;
                loss = &mut lost => break Err(loss),
                status = child.wait() => break Ok(status.context("cannot wait for the command")?),
                signal = context.signals.next() => {
                    group.signal(signal);
                    is_signalled = true;
                }
                _ = &mut feed, if !is_fed => is_fed = true,
            }
        };

        match ended {
            Ok(status) => {
                // A shell dies of the signal at once, while its child may still clean up.
                if is_signalled {
                    let grace = timeout(context.session.client().session_timeout() / 4, group.emptied());
                    tokio::select! {
                        _ = grace => {}
                        _ = &mut lost => {}
                    }
                }
                // Ctrl-C has reached only the group with the terminal.
                if group.reclaim_terminal() && status.signal() == Some(Signal::SIGINT as i32) {
                    let _ = killpg(getpgrp(), Signal::SIGINT);
                }
                Ok(code_of(status))
            }
            Err(loss) => {
                // The command gets time to clean up, but must be gone before the session can expire.
                group.signal(Signal::SIGTERM);
                let _ =
                    timeout_at(loss.deadline, async { tokio::join!(child.wait(), group.emptied()) }).await;
                group.signal(Signal::SIGKILL);
                let _ = child.wait().await;
                Err(Stop::Lost(loss.reason).into())
            }
        }
    }
}

fn code_of(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| i32::from(SIGNALLED) + status.signal().unwrap_or_default()) as u8
}
