//! The signals that make a command shut down gracefully.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};

/// SIGINT, SIGTERM and SIGHUP. Each is `None` if it stays ignored.
pub struct StopSignals {
    interrupt: Option<unix::Signal>,
    terminate: Option<unix::Signal>,
    hangup: Option<unix::Signal>,
}

impl StopSignals {
    /// Listens for all three, except for SIGHUP under `nohup`.
    pub fn listen() -> io::Result<StopSignals> {
        StopSignals::listen_for(|signal| signal != Signal::SIGHUP || is_heeded(signal))
    }

    /// Leaves every signal ignored that is, so that a user's command inherits that. A script ignores SIGINT for `&`.
    pub fn listen_unless_ignored() -> io::Result<StopSignals> {
        StopSignals::listen_for(is_heeded)
    }

    fn listen_for(is_wanted: fn(Signal) -> bool) -> io::Result<StopSignals> {
        let listen =
            |signal| is_wanted(signal).then(|| unix::signal(SignalKind::from_raw(signal as i32))).transpose();
        Ok(StopSignals {
            interrupt: listen(Signal::SIGINT)?,
            terminate: listen(Signal::SIGTERM)?,
            hangup: listen(Signal::SIGHUP)?,
        })
    }

    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            Some(()) = async { self.interrupt.as_mut()?.recv().await } => Signal::SIGINT,
            Some(()) = async { self.terminate.as_mut()?.recv().await } => Signal::SIGTERM,
            Some(()) = async { self.hangup.as_mut()?.recv().await } => Signal::SIGHUP,
            else => std::future::pending().await,
        }
    }
}

/// Returns whether this process does not ignore a signal. If that is unknown, only SIGHUP counts as ignored.
pub fn is_heeded(signal: Signal) -> bool {
    let number = signal as i32;
    let is_ignored = if cfg!(target_os = "linux") {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        mask.map(|mask| mask & (1 << (number - 1)) != 0)
    } else {
        // Without `/proc`, a child shows it, since it inherits ignored signals.
        let status = Command::new("/bin/sh").args(["-c", &format!("kill -{number} $$")]).status();
        status.ok().map(|status| status.signal() != Some(number))
    };
    !is_ignored.unwrap_or(signal == Signal::SIGHUP)
}
