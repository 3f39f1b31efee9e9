//! Output of the subcommands: lines, the form of numbers in them, and the error that ends a command.
//!
//! In: lines, errors. Out: lines on standard output and standard error, an exit code.
//!
//! Invariants:
//! * a full disk is reported as an error, a closed pipe ends the command silently; neither is a panic;
//! * an error of data files or their configuration has the same exit code as in a server (2 bad arguments, 3 no access,
//!   21 in use, 22 damaged).
//!
//! See also: the shell's screen (`shell::screen`).

use std::fmt::Arguments;
use std::io::{self, Write as _};
use std::process::ExitCode;

use quorate_admin::environment::Console;
use quorate_server::Failure;

/// The causes of `ThrottledOp`, which the code does not distinguish.
pub const THROTTLE_CAUSES: &str = "disk full, memory limit or request limit";

/// A command could not write to standard output.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
pub struct StdoutError(#[source] pub io::Error);

impl StdoutError {
    /// Returns whether the reader has closed the pipe, as `head` does, so that no error message is needed.
    pub fn is_broken_pipe(&self) -> bool {
        self.0.kind() == io::ErrorKind::BrokenPipe
    }
}

/// The user has pressed Ctrl-C.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// The console of a procedure: standard input, output and error.
#[derive(Clone, Copy, Debug)]
pub enum Terminal {
    Full,
    /// Drops the progress, so that standard output is free for a result that a program reads.
    WarningsOnly,
}

impl Console for Terminal {
    fn print(&self, line: &str) -> anyhow::Result<()> {
        match self {
            Terminal::Full => Ok(print_line(format_args!("{line}"))?),
            Terminal::WarningsOnly => Ok(()),
        }
    }

    fn warn(&self, line: &str) {
        eprintln!("quorate: {line}");
    }

    fn read_line(&self) -> io::Result<String> {
        let mut line = String::new();
        io::stdin().read_line(&mut line).map(|_| line)
    }
}

/// Like `println!`, but returns an error instead of panicking.
macro_rules! say {
    ($($line:tt)*) => { $crate::output::print_line(format_args!($($line)*)) };
}
pub(super) use say;

/// Prints a line.
pub fn print_line(line: Arguments<'_>) -> Result<(), StdoutError> {
    writeln!(io::stdout(), "{line}").map_err(StdoutError)
}

/// Prints text without adding a line break.
pub fn print(text: &[u8]) -> Result<(), StdoutError> {
    let mut out = io::stdout().lock();
    out.write_all(text).and_then(|()| out.flush()).map_err(StdoutError)
}

/// Prints why a command failed, and returns its exit code.
pub fn report_error(error: anyhow::Error) -> ExitCode {
    if error.is::<Interrupted>() {
        return ExitCode::from(crate::INTERRUPTED);
    }
    if error.downcast_ref().is_some_and(StdoutError::is_broken_pipe) {
        return ExitCode::FAILURE;
    }
    report_failure(to_failure(error))
}

/// Returns the message and the exit code of an error.
pub fn to_failure(error: anyhow::Error) -> Failure {
    let failure = error.downcast().or_else(|error| error.downcast().map(Failure::Storage));
    failure.unwrap_or_else(|error| Failure::Unexpected(format!("{error:#}")))
}

/// Prints why files cannot be used, and returns the exit code that a server would have.
pub fn report_failure(failure: impl Into<Failure>) -> ExitCode {
    let failure = failure.into();
    eprintln!("quorate: {failure}");
    ExitCode::from(failure.status())
}

/// Returns a text of a user with escapes for the characters that would control a terminal, or reorder a line.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|char| if is_special(char) { char.escape_default().to_string() } else { char.into() })
        .collect()
}

/// Returns a line of JSON in which these characters are escapes, too. JSON escapes only those below the space.
pub fn printable_json(json: &str) -> String {
    json.chars()
        .map(|char| if is_special(char) { format!("\\u{:04x}", u32::from(char)) } else { char.into() })
        .collect()
}

fn is_special(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a number in groups of three digits, such as `38,135`.
pub fn with_commas(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_in_groups_of_three_from_the_right() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(with_commas), ["0", "999", "1,000", "1,234,567"]);
    }
}
