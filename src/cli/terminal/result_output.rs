//! `--json` for commands that describe their work in sentences: the text moves to standard error, and standard output
//! gets the result as one object.

use std::fmt::Arguments;

use serde_json::Value;

use super::output::{StdoutError, print_line, printable_json, say};
use crate::commands::data_dirs::OutputFormat;

/// Like `say!`, but with `--json` to standard error.
macro_rules! explain {
    ($form:expr, $($line:tt)*) => { $crate::terminal::result_output::print_text($form, format_args!($($line)*)) };
}
pub(crate) use explain;

/// Prints a line for people.
pub fn print_text(form: OutputFormat, line: Arguments<'_>) -> Result<(), StdoutError> {
    if !form.json {
        return print_line(line);
    }
    eprintln!("{line}");
    Ok(())
}

/// Prints the result for programs, if `--json` asks for it.
pub fn print_result(form: OutputFormat, result: &Value) -> Result<(), StdoutError> {
    if form.json { say!("{}", printable_json(&result.to_string())) } else { Ok(()) }
}
