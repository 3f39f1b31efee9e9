//! The progress of a command on many nodes, on a terminal.
//!
//! Invariants:
//! * nothing is printed for scripts, or for commands on few nodes.
//!
//! See also: results and failures (`screen`).

use std::io::{self, Write as _};

use crate::commands::shell::screen::Audience;
use crate::terminal::output::with_commas;

/// Number of nodes between two updates: some hundred updates per second on a fast server, and several on a slow one.
const STEP: usize = 1_000;

/// The line of one command.
#[derive(Debug)]
pub struct Progress {
    reader: Audience,
    /// What was done to the nodes, such as "listed".
    done: &'static str,
    /// Number of nodes in the line; 0 before it is shown.
    shown: usize,
}

impl Progress {
    /// Creates a line that is shown once `STEP` nodes are done.
    pub fn new(reader: Audience, done: &'static str) -> Progress {
        Progress { reader, done, shown: 0 }
    }

    /// Shows the number of nodes so far, and the total if it is known.
    pub fn update(&mut self, count: usize, total: Option<usize>) {
        if self.reader == Audience::Script || count < self.shown + STEP {
            return;
        }
        self.shown = count;
        let count = with_commas(count as u64);
        let of = total.map_or(String::new(), |total| format!(" of {}", with_commas(total as u64)));
        eprint!("\r\x1b[K{} {count}{of} nodes", self.done);
        drop(io::stderr().flush());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown > 0 {
            eprint!("\r\x1b[K");
        }
    }
}
