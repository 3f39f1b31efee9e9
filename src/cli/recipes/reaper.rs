//! The process that leads the process group of a command, and kills it when `quorate` has gone.
//!
//! `quorate` cannot do that itself after SIGKILL, and the kernel's own signal at the death of a parent reaches only the child,
//! not the programs that it has started.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, getpid};

/// The name under which the program is the reaper.
pub const NAME: &str = "quorate-reaper";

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

        // From then on, signals for the command cannot end the reaper.
        group.reaper.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?.read_exact(&mut [0])?;
        Ok(group)
    }

    pub fn id(&self) -> Pid {
        Pid::from_raw(self.reaper.id().cast_signed())
    }

    /// Sends a signal to the group. Its id cannot be reused, since the reaper has not been waited for.
    pub fn signal(&self, signal: Signal) {
        let _ = killpg(self.id(), signal);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.reaper.wait();
    }
}

/// Runs the reaper, until its standard input ends.
pub fn run() -> ExitCode {
    let group = getpgrp();
    if group != getpid() || SigSet::all().thread_block().is_err() {
        return ExitCode::FAILURE;
    }

    // Ctrl-Z would leave the terminal with a stopped group, which the shell does not know.
    std::thread::spawn(move || {
        while SigSet::from(Signal::SIGTSTP).wait().is_ok() {
            let _ = killpg(group, Signal::SIGCONT);
        }
    });

    let _ = io::stdout().write_all(b"\n").and_then(|()| io::copy(&mut io::stdin(), &mut io::sink()));
    let _ = killpg(group, Signal::SIGKILL);
    ExitCode::FAILURE
}
