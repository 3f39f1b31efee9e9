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

use quorate_base::text::shortened;
use quorate_server::Failure;
use quorate_tools::environment::Console;
use serde_json::Value;

pub use quorate_base::text::{printable, printable_json, with_commas};
pub use quorate_client::connection::THROTTLE_CAUSES;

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
    ($($line:tt)*) => { $crate::terminal::output::print_line(format_args!($($line)*)) };
}
pub(crate) use say;

/// Prints a line.
pub fn print_line(line: Arguments<'_>) -> Result<(), StdoutError> {
    writeln!(io::stdout(), "{line}").map_err(StdoutError)
}

/// Prints text without adding a line break.
pub fn print(text: &[u8]) -> Result<(), StdoutError> {
    let mut out = io::stdout().lock();
    out.write_all(text).and_then(|()| out.flush()).map_err(StdoutError)
}

/// Adds the spelling `timeMs` beside each key such as `time_ms`, at any depth. The keys must not be names of nodes.
pub fn with_camel_case(value: Value) -> Value {
    let both_spellings = |(key, value): (String, Value)| {
        let mut words = key.split('_');
        let mut camel = words.next().unwrap_or_default().to_owned();
        for mut letters in words.map(str::chars) {
            camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
            camel.extend(letters);
        }
        let value = with_camel_case(value);
        (camel != key).then(|| (camel, value.clone())).into_iter().chain([(key, value)])
    };
    match value {
        Value::Object(fields) => Value::Object(fields.into_iter().flat_map(both_spellings).collect()),
        Value::Array(items) => items.into_iter().map(with_camel_case).collect(),
        scalar => scalar,
    }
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
    eprintln!("quorate: {}", shortened(&failure.to_string()));
    ExitCode::from(failure.status())
}
