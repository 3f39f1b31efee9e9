//! A result with a line for each node, which is printed while the nodes are read.
//!
//! Invariants:
//! * as text the lines are not kept, so a listing of any length needs no memory; as JSON they are one array.
//!
//! See also: results that are complete before they are printed (`output`).

use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};

use serde_json::Value;

use crate::commands::shell::output::CommandOutput;
use crate::commands::shell::screen::{Audience, Screen};
use crate::terminal::output::{StdoutError, printable};

/// Number of unreadable nodes that a text names.
const UNREADABLE_SHOWN: usize = 10;

pub enum Listing {
    Json(Vec<Value>),
    /// Lines for a pipe or a file.
    Buffered(BufWriter<Stdout>),
    /// Lines for a terminal, on which the reader of standard error may see a line of progress.
    Terminal(Audience),
}

impl Listing {
    pub fn new(screen: &Screen) -> Listing {
        match (screen.is_json(), io::stdout().is_terminal()) {
            (true, _) => Listing::Json(Vec::new()),
            (false, true) => Listing::Terminal(screen.reader()),
            (false, false) => Listing::Buffered(BufWriter::new(io::stdout())),
        }
    }

    /// Adds a printable line, or the same as JSON.
    pub fn push(&mut self, line: &str, json: impl FnOnce() -> Value) -> Result<(), StdoutError> {
        match self {
            Listing::Json(items) => items.push(json()),
            Listing::Buffered(out) => writeln!(out, "{line}").map_err(StdoutError)?,
            Listing::Terminal(reader) => {
                if *reader == Audience::Human {
                    eprint!("\r\x1b[K");
                }
                writeln!(io::stdout(), "{line}").map_err(StdoutError)?;
            }
        }
        Ok(())
    }

    /// Returns the output that follows the lines. As JSON it has them in the field `name`.
    pub fn finish(self, name: &str) -> Result<CommandOutput, StdoutError> {
        match self {
            Listing::Json(items) => return Ok(CommandOutput::none().field(name, items)),
            Listing::Buffered(mut out) => out.flush().map_err(StdoutError)?,
            Listing::Terminal(_) => {}
        }
        Ok(CommandOutput::none())
    }
}

/// Returns a line for each of the first nodes that were skipped for lack of permission.
pub fn unreadable_lines(paths: &[String]) -> Vec<String> {
    let line =
        |path: &String| format!("no permission to read {}; skipped with its descendants", printable(path));
    let mut lines: Vec<String> = paths.iter().take(UNREADABLE_SHOWN).map(line).collect();
    if paths.len() > UNREADABLE_SHOWN {
        lines.push(format!("no permission to read {} more nodes", paths.len() - UNREADABLE_SHOWN));
    }
    lines
}

impl CommandOutput {
    /// Marks a result as incomplete if nodes could not be read.
    pub fn incomplete_by(self, unreadable: Vec<String>) -> CommandOutput {
        let ended = (!unreadable.is_empty()).then(|| unreadable_lines(&unreadable).join("\n").into());
        CommandOutput { ended, ..self.field("unreadable", unreadable) }
    }
}
