//! The output of a procedure that reports its steps as text, and its result as JSON on request.

use std::cell::RefCell;
use std::io;

use quorate_tools::environment::Console;
use serde_json::{Value, json};

use super::output::Terminal;
use super::result_output::{explain, print_result};
use crate::commands::data_dirs::OutputFormat;

/// A console that, with `--json`, keeps standard output free for the result. The text then goes to standard error,
/// since a question may depend on it.
pub struct Transcript {
    form: OutputFormat,
    messages: RefCell<Vec<String>>,
}

impl Transcript {
    pub fn new(form: OutputFormat) -> Transcript {
        Transcript { form, messages: RefCell::default() }
    }

    /// With `--json`, prints the object `result`, and in it the text so far as `messages`.
    pub fn finish(&self, mut result: Value) -> anyhow::Result<()> {
        result["messages"] = json!(self.messages.take());
        Ok(print_result(self.form, &result)?)
    }
}

impl Console for Transcript {
    fn print(&self, line: &str) -> anyhow::Result<()> {
        explain!(self.form, "{line}")?;
        self.messages.borrow_mut().push(line.to_owned());
        Ok(())
    }

    fn warn(&self, line: &str) {
        Terminal::Full.warn(line);
    }

    fn read_line(&self) -> io::Result<String> {
        Terminal::Full.read_line()
    }
}
