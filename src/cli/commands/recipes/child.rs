//! Runs the user's command, and stops it with all its descendants when its guard is lost.

use std::cell::Cell;
use std::convert::Infallible;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;
use quorate_recipes::{Error, Guard};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::{Context, SIGNALLED, Stop, warn};
use super::job::Job;
use super::reaper::{Exit, POLL_INTERVAL};
use super::terminal::own_foreground_group;

/// The time for which a command is continued after Ctrl-Z: `top` first restores the screen, and then stops itself.
const RESUME_PERIOD: Duration = Duration::from_secs(2);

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

    /// Runs the command, and returns its exit status. Only after a normal end can one of its daemons be left.
    pub async fn run(self, context: &mut Context) -> anyhow::Result<u8> {
        // `--timeout` limits only the waiting, not the command.
        context.clear_timeout();

        // The terminal must not stop this process, whose session would expire.
        let listen = |signal: Signal| {
            unix::signal(SignalKind::from_raw(signal as i32))
                .with_context(|| format!("cannot listen for {signal}"))
        };
        let suspensions = listen(Signal::SIGTSTP)?;
        let _background_access = (listen(Signal::SIGTTIN)?, listen(Signal::SIGTTOU)?);

        // In a shared group, Ctrl-\ is meant for the command, which may survive it: Java only dumps its threads.
        let _quit_key = own_foreground_group().map(|_| listen(Signal::SIGQUIT)).transpose()?;

        let mut variables = vec![self.variable];
        variables.extend(context.connection_context.clone().map(|name| ("QUORATE_CONTEXT", name)));
        let job = Job::prepare(variables, self.input.map(<[u8]>::to_vec))
            .context("cannot start the process that supervises the command")?;

        // The reaper gets its first deadline together with the command.
        let last_deadline = Cell::new(None);
        let on_deadline = |deadline: Instant| {
            if last_deadline.replace(Some(deadline)).is_some() {
                job.kill_after(deadline - Instant::now());
            }
        };
        let mut lost = pin!(async {
            match self.guard {
                Some(guard) => guard.lost_with_deadlines(on_deadline).await,
                None => std::future::pending().await,
            }
        });
        tokio::select! {
            biased;
            loss = &mut lost => return Err(Stop::Lost(loss.reason, "did not start the command".to_owned()).into()),
            () = async {} => {}
        }

        let program = self.words.first().context("no command given")?.display().to_string();
        let limit = last_deadline.get().map_or(Duration::MAX, |deadline| deadline - Instant::now());
        job.launch(self.words, limit).await.map_err(|reason| Stop::CannotRun { program, reason })?;

        let reason = tokio::select! {
            biased;
            loss = &mut lost => {
                // The command gets time to clean up, but must be gone before the session can expire.
                job.signal(Signal::SIGTERM);
                let _ = timeout_at(loss.deadline, job.emptied()).await;
                loss.reason
            }
            exit = run_to_end(&job, context) => match job.is_overdue() {
                true => Error::NoContact,
                false => return Ok(status_of(exit, &job, context)),
            },
            never = undo_suspensions(&job, suspensions) => match never {},
        };
        let outcome =
            job.kill().await.map_or_else(|error| error.to_string(), |()| "stopped the command".to_owned());
        Err(Stop::Lost(reason, outcome).into())
    }
}

/// Continues the command after each Ctrl-Z. The user's shell could not, since it sees `quorate` running.
async fn undo_suspensions(job: &Job, mut suspensions: unix::Signal) -> Infallible {
    loop {
        suspensions.recv().await;
        let end = Instant::now() + RESUME_PERIOD;
        while Instant::now() < end {
            sleep(POLL_INTERVAL).await;
            job.signal(Signal::SIGCONT);
        }
    }
}

/// Waits until the guard can be released, and passes signals on meanwhile.
async fn run_to_end(job: &Job, context: &mut Context) -> Exit {
    let grace = context.session.client().session_timeout() / 4;
    let exit = forwarding_signals(job, context, job.exit()).await;
    // The report of the end may overtake the signal that has caused it.
    context.is_interrupted |= job.take_ctrl_c();

    // Children may still write, as `gzip` does after `exec > >(gzip)`.
    if let Some(exit @ Exit::Code(_)) = exit
        && !context.is_interrupted
    {
        let drained = forwarding_signals(job, context, timeout(grace, job.drained())).await;
        if !context.is_interrupted {
            if drained.is_err() {
                let fate = if job.has_group_members() { "killing" } else { "no longer guarding" };
                warn(format_args!(
                    "{fate} the children that still run {grace:?} after the command; let it wait for them"
                ));
            }
            return exit;
        }
    }

    // A shell dies of a signal at once, while its child may still clean up. Without the reaper, waiting is not safe.
    if exit.is_some() {
        let _ = forwarding_signals(job, context, timeout(grace, job.emptied())).await;
    }
    if let Err(survivors) = job.kill().await {
        warn(format_args!("{survivors}; waiting for its end"));
        forwarding_signals(job, context, job.emptied()).await;
    }
    exit.unwrap_or(Exit::Signal(Signal::SIGKILL as i32))
}

async fn forwarding_signals<T>(job: &Job, context: &mut Context, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        tokio::select! {
            biased;
            signal = context.signals.next() => {
                job.signal(signal);
                context.is_interrupted = true;
            }
            output = &mut future => return output,
        }
    }
}

fn status_of(exit: Exit, job: &Job, context: &mut Context) -> u8 {
    // Ctrl-C has reached only the group with the terminal.
    if job.reclaim_terminal() && exit == Exit::Signal(Signal::SIGINT as i32) {
        let _ = killpg(getpgrp(), Signal::SIGINT);
        context.is_interrupted = true;
    }
    match exit {
        Exit::Code(code) => code as u8,
        Exit::Signal(number) => SIGNALLED + number as u8,
    }
}
