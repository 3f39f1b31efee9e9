//! Shows on a terminal that a long step still runs.
//!
//! Invariants:
//! * nothing is printed for scripts, or for a short step;
//! * only whole lines are printed, so that the step may print, too.
//!
//! See also: steps that count nodes (`shell::subtrees::progress`).

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The pause before the first line. It doubles with each line, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs `work`, and meanwhile prints `step`, such as "reading the log", with the time so far.
pub fn during<T>(step: &str, work: impl FnOnce() -> T) -> T {
    let _activity = Activity::start(step);
    work()
}

/// Like [`during`], for a step that begins after a question. It ends when this is dropped.
pub struct Activity {
    _running: mpsc::SyncSender<()>,
}

impl Activity {
    pub fn start(step: &str) -> Activity {
        let ((running, ended), step) = (mpsc::sync_channel(0), step.to_owned());
        if io::stderr().is_terminal() {
            std::thread::spawn(move || {
                let (started, mut pause) = (Instant::now(), PAUSE_MIN);
                while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                    let _ = writeln!(io::stderr(), "{step}: {} s so far", started.elapsed().as_secs());
                    pause = PAUSE_MAX.min(2 * pause);
                }
            });
        }
        Activity { _running: running }
    }
}
