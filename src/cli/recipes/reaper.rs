//! The process that leads the process group of a command. It kills the group if `quorate` exits or hangs, and passes
//! the terminal to the group when the command needs it.
//!
//! The kernel's own signal at the death of a parent would reach only the child, not the programs that it has started.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgid, getpgrp, getpid, getppid, tcgetpgrp, tcsetpgrp};

/// The name under which the program is the reaper.
pub const NAME: &str = "quorate-reaper";
const TERMINAL: &str = "/dev/tty";
/// Interval of the checks for which there is no event.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A process group, which is killed when this is dropped or this process ends.
pub(super) struct ProcessGroup {
    reaper: Child,
}

impl ProcessGroup {
    pub fn create() -> io::Result<ProcessGroup> {
        // The file of the program may have been replaced during a long wait.
        let program =
            if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut command = Command::new(program);
        command
            .arg0(NAME)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut group = ProcessGroup { reaper: command.spawn()? };

        // The reaper writes a byte once it has blocked its signals. From then on, those for the command cannot end it.
        group.reaper.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?.read_exact(&mut [0])?;
        Ok(group)
    }

    pub fn id(&self) -> Pid {
        Pid::from_raw(self.reaper.id().cast_signed())
    }

    /// Sends a signal to the group. Its id cannot be reused, since the reaper has not been waited for.
    pub fn signal(&self, signal: Signal) {
        // A stopped process handles a signal only after SIGCONT.
        let _ = killpg(self.id(), signal).and_then(|()| killpg(self.id(), Signal::SIGCONT));
    }

    /// Orders the reaper to kill the group after `time`. The next call replaces the order.
    pub fn kill_after(&self, time: Duration) {
        if let Some(mut input) = self.reaper.stdin.as_ref() {
            let _ = input.write_all(format!("{}\n", time.as_millis()).as_bytes());
        }
    }

    /// Waits until only the reaper runs in the group. Without `/proc`, returns at once.
    pub async fn emptied(&self) {
        let id = self.id().to_string();
        let is_member = |process: fs::DirEntry| {
            // The name is followed by the state, the parent and the group.
            let stat = fs::read_to_string(process.path().join("stat")).unwrap_or_default();
            let fields = Vec::from_iter(stat.rsplit(") ").next().unwrap_or_default().split(' ').take(3));
            matches!(fields[..], [state, _, group] if state != "Z" && group == id && process.file_name() != *id)
        };
        while fs::read_dir("/proc").into_iter().flatten().flatten().any(is_member) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes the terminal back. Returns whether the group had it.
    pub fn reclaim_terminal(&self) -> bool {
        // A process in the background that changes the terminal would be stopped by this signal.
        let _ = SigSet::from(Signal::SIGTTOU).thread_block();
        pass_terminal(self.id(), getpgrp()) == Ok(true)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.reclaim_terminal();
        self.signal(Signal::SIGKILL);
        let _ = self.reaper.wait();
    }
}

/// Makes `to` the foreground group of the terminal, if `from` is. Returns whether it did.
fn pass_terminal(from: Pid, to: Pid) -> nix::Result<bool> {
    let terminal = File::open(TERMINAL).map_err(|_| nix::Error::ENOTTY)?;
    if tcgetpgrp(&terminal)? != from {
        return Ok(false);
    }
    tcsetpgrp(&terminal, to).map(|()| true)
}

/// Runs the reaper. Each line of its input has the milliseconds until it kills the group, as it does at the end of the
/// input.
pub fn run() -> ExitCode {
    let group = getpgrp();

    // The reaper kills its own group in the end, so it must lead one: any other group has foreign processes.
    if group != getpid() || SigSet::all().thread_block().is_err() {
        return ExitCode::FAILURE;
    }
    thread::spawn(move || keep_running(group));

    // Standard input has no read timeout, so another thread reads it.
    let (times, received) = sync_channel(0);
    thread::spawn(move || {
        io::stdin()
            .lines()
            .map_while(|line| line.ok()?.parse().ok())
            .try_for_each(|millis| times.send(millis))
    });

    // This byte reports to `quorate` that the signals are blocked.
    if io::stdout().write_all(b"\n").is_ok() {
        let mut time = Duration::MAX;
        while let Ok(millis) = received.recv_timeout(time) {
            time = Duration::from_millis(millis);
        }
    }
    let _ = killpg(group, Signal::SIGKILL);
    ExitCode::FAILURE
}

/// Continues the group whenever the terminal has stopped it, since no shell knows the group. If the command has asked
/// for the terminal, it gets it as soon as `quorate` is in the foreground. Until then, Ctrl-C also reaches the calling
/// script.
fn keep_running(group: Pid) -> nix::Result<()> {
    let (owner, stops) = (getpgid(Some(getppid()))?, Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU);
    loop {
        let needs_terminal = stops.wait()? != Signal::SIGTSTP;
        while needs_terminal
            && pass_terminal(owner, group) == Ok(false)
            && pass_terminal(group, group) == Ok(false)
        {
            thread::sleep(POLL_INTERVAL);
        }
        killpg(group, Signal::SIGCONT)?;
    }
}
