//! The process that starts a command and adopts its orphans. It kills all of them if `quorate` exits or hangs. The
//! command joins the reaper's process group, unless it shares that of `quorate` (`terminal`).
//!
//! The standard streams are the command's, so `quorate` and the reaper have two more pipes, with JSON in each line.
//! `quorate` sends a [`Launch`], and then each new time limit. The reaper sends [`Report`]s.
//!
//! See also: the other end of the pipes (`job`).

use std::ffi::{CString, OsString};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write};
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawnp};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, killpg};
use nix::unistd::{Pid, close, getpgid, getpgrp, getpid, getppid};
use serde::{Deserialize, Serialize};

use super::descendants::{Descendants, adopt_orphans};
use super::terminal::pass_terminal;

/// The name under which the program is the reaper.
pub const NAME: &str = "quorate-reaper";
/// The variable with the descriptors of the reaper's pipes, as `INPUT,OUTPUT`.
pub(super) const PIPES_VARIABLE: &str = "_QUORATE_REAPER_PIPES";
/// Interval of the checks for which there is no event.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The order to start a command.
#[derive(Serialize, Deserialize)]
pub(super) struct Launch {
    pub words: Vec<OsString>,
    /// The time after which the reaper kills the command, unless it gets a new limit.
    pub limit: Duration,
    /// The process group that the command joins.
    pub group: i32,
}

/// A message of the reaper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Report {
    Started,
    CannotRun {
        errno: i32,
    },
    Ended(Exit),
    /// The reaper has no child left. Unlike a search, this cannot miss a process that forks or is hidden.
    Childless,
    /// The time limit has passed.
    Killing,
}

/// How a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Exit {
    Code(i32),
    Signal(i32),
}

/// Writes a message. If the other process is gone, the end of its own pipe shows that.
pub(super) fn send(mut pipe: impl Write, message: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(message) {
        let _ = pipe.write_all((line + "\n").as_bytes());
    }
}

/// Runs the reaper. After a normal end of the command, `quorate` kills it.
pub fn run() -> ExitCode {
    if let Err(error) = supervise() {
        eprintln!("{NAME}: {error:#}");
    }
    ExitCode::FAILURE
}

fn supervise() -> anyhow::Result<()> {
    // The reaper kills its own group in the end, so it must lead one: any other group has foreign processes.
    let group = getpgrp();
    anyhow::ensure!(group == getpid(), "not the leader of a process group");
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    adopt_orphans();
    thread::spawn(move || keep_running(group));

    let (orders, reports) = open_pipes()?;
    let (mut orders, reports) = (BufReader::new(orders).lines().map_while(Result::ok), Arc::new(reports));
    let Launch { words, mut limit, group: command_group } =
        serde_json::from_str(&orders.next().unwrap_or_default())?;

    // A pipe has no read timeout, so another thread reads it.
    let (limits, received) = sync_channel::<Duration>(0);
    thread::spawn(move || {
        orders.map_while(|line| serde_json::from_str(&line).ok()).try_for_each(|limit| limits.send(limit))
    });

    let command = spawn(&words, Pid::from_raw(command_group), &mask);
    send(
        &*reports,
        &command.map_or_else(|errno| Report::CannotRun { errno: errno as i32 }, |_| Report::Started),
    );
    let Ok(command) = command else { return Ok(()) };
    let reaping = thread::spawn({
        let reports = Arc::clone(&reports);
        move || reap(command, &reports)
    });

    while let Ok(next) = received.recv_timeout(limit) {
        limit = next;
    }
    send(&*reports, &Report::Killing);

    // The pause grows, since a process of another user may outlast every attempt.
    let (mut descendants, mut pause) = (Descendants::of(group), Duration::ZERO);
    while !descendants.kill().is_empty() || !reaping.is_finished() {
        pause += Duration::from_millis(1);
        thread::sleep(pause);
    }
    Ok(())
}

/// Opens the inherited pipes under new descriptors, which the command does not inherit.
fn open_pipes() -> anyhow::Result<(File, File)> {
    let folder = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    let reopen = |number: &str, is_output: bool| {
        let pipe = File::options().read(!is_output).write(is_output).open(format!("{folder}/{number}"))?;
        close(number.parse::<RawFd>()?)?;
        anyhow::Ok(pipe)
    };
    let numbers = std::env::var(PIPES_VARIABLE)?;
    let (input, output) = numbers.split_once(',').ok_or(io::Error::from(io::ErrorKind::InvalidInput))?;
    Ok((reopen(input, false)?, reopen(output, true)?))
}

/// Starts a command with this signal mask. With `std::process::Command`, it would inherit that of the reaper.
fn spawn(words: &[OsString], group: Pid, mask: &SigSet) -> nix::Result<Pid> {
    let to_c = |bytes: &[u8]| CString::new(bytes).map_err(|_| Errno::EINVAL);
    let words = words.iter().map(|word| to_c(word.as_bytes())).collect::<nix::Result<Vec<_>>>()?;
    let variables = std::env::vars_os()
        .filter(|(name, _)| name != PIPES_VARIABLE)
        .map(|(name, value)| to_c(&[name.as_bytes(), b"=", value.as_bytes()].concat()))
        .collect::<nix::Result<Vec<_>>>()?;

    // Rust's runtime ignores SIGPIPE.
    let mut attributes = PosixSpawnAttr::init()?;
    attributes.set_sigmask(mask)?;
    attributes.set_sigdefault(&Signal::SIGPIPE.into())?;
    attributes.set_pgroup(group)?;
    attributes.set_flags(
        PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK
            | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF
            | PosixSpawnFlags::POSIX_SPAWN_SETPGROUP,
    )?;
    let start = |words: &[CString]| {
        let program = words.first().ok_or(Errno::ENOENT)?;
        posix_spawnp(program, &PosixSpawnFileActions::init()?, &attributes, words, &variables)
    };

    // Unlike `execvp`, `posix_spawnp` does not run a script without `#!`. The shell's `exec` finds and runs it.
    let shell = [c"/bin/sh", c"-c", cr#"exec "$0" "$@""#].map(CString::from);
    match start(&words) {
        Err(Errno::ENOEXEC) => start(&[&shell[..], &words].concat()),
        started => started,
    }
}

/// Waits for the command and for all orphans.
fn reap(command: Pid, reports: &File) {
    loop {
        match wait_for_child() {
            Ok((id, exit)) if id == command => send(reports, &Report::Ended(exit)),
            Err(Errno::ECHILD) => return send(reports, &Report::Childless),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Waits for the end of any child. The `wait` of `nix` would lose the number of a real-time signal.
#[allow(unsafe_code)]
fn wait_for_child() -> nix::Result<(Pid, Exit)> {
    let mut status = 0;
    // SAFETY: the call only writes one integer to `status`.
    let id = Errno::result(unsafe { nix::libc::wait(&raw mut status) })?;
    let status = ExitStatus::from_raw(status);
    let exit = status.signal().map(Exit::Signal).or(status.code().map(Exit::Code));
    Ok((Pid::from_raw(id), exit.ok_or(Errno::EINVAL)?))
}

/// Continues the group whenever the terminal has stopped it, since no shell knows the group. If the command has asked
/// for the terminal, it gets it as soon as `quorate` is in the foreground. Until then, Ctrl-C also reaches the calling
/// script.
fn keep_running(group: Pid) -> nix::Result<()> {
    let (owner, stops) = (getpgid(Some(getppid()))?, Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU);
    loop {
        let needs_terminal = stops.wait()? != Signal::SIGTSTP;
        while needs_terminal && pass_terminal(|from| from == owner || from == group, group) == Ok(false) {
            thread::sleep(POLL_INTERVAL);
        }
        killpg(group, Signal::SIGCONT)?;
    }
}
