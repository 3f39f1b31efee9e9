//! How a command gets the controlling terminal.
//!
//! Only the foreground process group may read a terminal or change its modes. If `quorate` is in that group, the command
//! joins it, as under `flock`. Passing the terminal to another group would take it from the rest of a pipeline, and
//! Ctrl-C from the calling script. Passing it on demand is too late for `sudo` and `top`, which catch SIGTTOU.

use std::fs::File;
use std::io;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgrp, getpid, getsid, tcgetpgrp, tcsetpgrp};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

const TERMINAL: &str = "/dev/tty";

/// A listener that tells Ctrl-C, which reaches a whole group, from a SIGINT that a process has sent.
pub(super) struct InterruptKey(SignalsInfo<WithRawSiginfo>);

impl InterruptKey {
    pub fn listen() -> io::Result<InterruptKey> {
        SignalsInfo::new([Signal::SIGINT as i32]).map(InterruptKey)
    }

    /// Returns whether the last SIGINT since the previous call came from the terminal.
    pub fn take_press(&mut self) -> bool {
        // On Linux, only the kernel's signals have a positive code.
        self.0.pending().last().is_some_and(|signal| signal.si_code > 0)
    }
}

/// Returns the group of this process, if it is in the foreground.
pub(super) fn own_foreground_group() -> Option<Pid> {
    // A group outside of this PID namespace has the id 0.
    tcgetpgrp(File::open(TERMINAL).ok()?).ok().filter(|group| *group == getpgrp() && group.as_raw() > 0)
}

/// Returns whether a SIGHUP comes from the closed terminal, and has reached the whole group. The leader of a session
/// gets it alone.
pub(super) fn is_hangup_of_group() -> bool {
    File::open(TERMINAL).is_err() && getsid(None) != Ok(getpid())
}

/// Makes `to` the foreground group of the terminal, if `is_from` accepts the present one. Returns whether it did.
pub(super) fn pass_terminal(is_from: impl Fn(Pid) -> bool, to: Pid) -> nix::Result<bool> {
    let terminal = File::open(TERMINAL).map_err(|_| Errno::ENOTTY)?;
    if !is_from(tcgetpgrp(&terminal)?) {
        return Ok(false);
    }
    tcsetpgrp(&terminal, to).map(|()| true)
}
