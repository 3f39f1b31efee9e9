//! The screen: prints results, failures and events as text, in color on a terminal, or as JSON.
//!
//! Invariants:
//! * as JSON, each command, failure and event is one line on standard output;
//! * without a terminal there are no colors, unless they are requested.
//!
//! See also: producing the results (`execute`).

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_base::text::shortened;
use serde_json::Value;

use super::ShellArgs;
use super::command::ParseError;
use super::command_table::COMMANDS;
use super::hints;
use super::output::{CommandError, CommandOutput, Stream};
use super::zkcli_format::Event;
use crate::terminal::output::StdoutError;

/// The exit code for an unknown command, as in Unix shells.
const UNKNOWN: u8 = 127;

/// When to use colors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ColorWhen {
    /// On a terminal, unless `NO_COLOR` is set.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Whether a stream is colored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColorMode {
    Colored,
    Plain,
}

/// The reader of standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// A user at a terminal, who gets advice in addition to zkCli's texts.
    Human,
    /// A program or a file.
    Script,
}

/// The kind of a text, which determines its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextStyle {
    /// The name of a field.
    Name,
    /// A confirmation.
    Success,
    /// An error.
    Error,
    /// A watch event.
    Event,
    /// The prompt.
    Prompt,
}

/// Prints text above the line that is being edited.
pub type PrintAbovePrompt = Box<dyn FnMut(String) + Send>;

/// Standard output and standard error, with their color settings. Clones share the settings of watch events.
#[derive(Clone)]
pub struct Screen {
    /// Whether output is one JSON object per line, instead of zkCli's format.
    is_json: bool,
    out: ColorMode,
    err: ColorMode,
    reader: Audience,
    events: Arc<EventSettings>,
}

/// How watch events are printed. They arrive in tasks of the session.
#[derive(Default)]
struct EventSettings {
    /// Whether events are ignored, after `printwatches off`.
    are_hidden: AtomicBool,
    /// Prints above the line that is being edited; `None` if there is none.
    above: Mutex<Option<PrintAbovePrompt>>,
}

impl ColorMode {
    fn new(when: ColorWhen, is_terminal: impl FnOnce() -> bool) -> ColorMode {
        let is_wanted = match when {
            ColorWhen::Always => true,
            ColorWhen::Never => false,
            ColorWhen::Auto => {
                std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()) && is_terminal()
            }
        };
        if is_wanted { ColorMode::Colored } else { ColorMode::Plain }
    }

    /// Colors a text according to its kind.
    pub fn paint(self, tone: TextStyle, text: &str) -> String {
        let code = match tone {
            _ if self == ColorMode::Plain || text.is_empty() => return text.to_owned(),
            TextStyle::Name => "36",
            TextStyle::Success => "32",
            TextStyle::Error => "31",
            TextStyle::Event => "33",
            TextStyle::Prompt => "1;34",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Colors each line separately, so that no color persists if the output is truncated.
    fn lines(self, tone: TextStyle, text: &str) -> String {
        text.split('\n').map(|line| self.paint(tone, line)).collect::<Vec<_>>().join("\n")
    }

    /// Colors a result, including the names in lines of the form `name = value`.
    fn answer(self, text: &str) -> String {
        let line = |line: &str| match line.split_once(" = ") {
            Some((name, value)) if is_name(name) => {
                format!("{} = {value}", self.paint(TextStyle::Name, name))
            }
            _ => line.to_owned(),
        };
        text.split('\n').map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Returns whether this is the name of a stat field.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphabetic())
}

impl Screen {
    /// Creates the screen of this process.
    pub fn new(args: &ShellArgs) -> Screen {
        let out = ColorMode::new(args.color, || io::stdout().is_terminal());
        let err = ColorMode::new(args.color, || io::stderr().is_terminal());
        let is_read = !args.json && io::stderr().is_terminal();
        let reader = if is_read { Audience::Human } else { Audience::Script };
        Screen { is_json: args.json, out, err, reader, events: Arc::default() }
    }

    /// Returns the reader of standard error.
    pub fn reader(&self) -> Audience {
        self.reader
    }

    /// Returns whether results are printed as JSON.
    pub fn is_json(&self) -> bool {
        self.is_json
    }

    /// Returns the color setting of standard output.
    pub fn paint(&self) -> ColorMode {
        self.out
    }

    /// Sets how to print events above the line that is being edited.
    pub fn set_above(&self, above: Option<PrintAbovePrompt>) {
        *self.events.above.lock().unwrap_or_else(PoisonError::into_inner) = above;
    }

    /// Returns whether watch events are ignored.
    pub fn are_events_hidden(&self) -> bool {
        self.events.are_hidden.load(Ordering::Relaxed)
    }

    /// Prints watch events from now on.
    pub fn show_events(&self) {
        self.events.are_hidden.store(false, Ordering::Relaxed);
    }

    /// Ignores watch events from now on.
    pub fn hide_events(&self) {
        self.events.are_hidden.store(true, Ordering::Relaxed);
    }

    /// Prints a watch event or a change of the session, unless events are hidden.
    pub fn print_event(&self, event: &Event) {
        if self.are_events_hidden() {
            return;
        }
        let text = match self.is_json {
            true => event.json().to_string(),
            false => format!(
                "\n{}\n\n{}",
                self.out.paint(TextStyle::Event, "WATCHER::"),
                self.out.paint(TextStyle::Event, &event.line())
            ),
        };
        match self.events.above.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            Some(above) => above(format!("{text}\n")),
            None => write_out(&text),
        }
    }

    /// Prints a greeting, except in JSON mode.
    pub fn greet(&self, text: &str) {
        if !self.is_json {
            write_out(text);
        }
    }

    /// Prints a note about a command to standard error.
    pub fn note(&self, text: &str) {
        write_err(&self.err.lines(TextStyle::Event, &shortened(text)));
    }

    /// Prints advice, only on a terminal.
    pub fn print_hint(&self, text: &str) {
        if self.reader == Audience::Human {
            self.note(text);
        }
    }

    /// Prints a result or a failure, and returns the exit code.
    pub fn show(&self, outcome: &Result<CommandOutput, CommandError>) -> u8 {
        match outcome {
            Ok(answer) => self.print_output(answer),
            Err(failure) => self.print_error(failure),
        }
    }

    /// Prints a result, and returns the exit code.
    pub fn print_output(&self, answer: &CommandOutput) -> u8 {
        // A command that stopped halfway has both a result and an error. As JSON they share one object, since scripts
        // expect one line for each command.
        match self.is_json {
            true => {
                let mut json = answer.json.clone();
                if let Some(Value::Object(ended)) = answer.ended.as_ref().map(CommandError::json) {
                    json.extend(ended);
                }
                write_out(&Value::Object(json).to_string());
            }
            false => {
                for (stream, text) in &answer.parts {
                    match stream {
                        Stream::Out => write_out(&self.out.answer(text)),
                        Stream::Err => write_err(&self.err.lines(TextStyle::Success, text)),
                    }
                }
                if let Some(ended) = &answer.ended {
                    write_err(&self.err.lines(TextStyle::Error, &shortened(&ended.message)));
                }
            }
        }

        u8::from(answer.ended.is_some())
    }

    /// Prints a failure, and returns the exit code.
    pub fn print_error(&self, failure: &CommandError) -> u8 {
        let failure = CommandError { message: shortened(&failure.message), code: failure.code };
        match self.is_json {
            true => write_out(&failure.json().to_string()),
            false if failure.message.is_empty() => {}
            false => write_err(&self.err.lines(TextStyle::Error, &failure.message)),
        }
        1
    }

    /// Reports a parse error of a typed command, and returns the exit code.
    pub fn print_typo_error(&self, name: &str, error: &ParseError) -> u8 {
        let text = error.to_string();
        // Omits the repetitions and exception names in zkCli's messages.
        let text = match error.is_unknown() {
            true => format!("Command not found: {name}"),
            false => text.rsplit_once("Exception: ").map_or(text.clone(), |(_, text)| text.to_owned()),
        };
        self.print_error(&text.into());
        self.print_hint(&hints::after_parsing(name, error));
        if error.is_unknown() { UNKNOWN } else { 1 }
    }

    /// Reports a parse error of a command in a script, and returns the exit code.
    pub fn print_script_error(&self, name: &str, error: &ParseError) -> u8 {
        if !error.is_unknown() {
            // Only scripts that were written for zkCli can expect the names of its exceptions.
            let is_own = COMMANDS.iter().any(|form| form.name == name && !form.is_zkcli_command());
            if is_own || self.reader == Audience::Human {
                return self.print_typo_error(name, error);
            }
            return self.print_error(&error.to_string().into());
        }
        if !self.is_json {
            let usage = COMMANDS.iter().filter(|form| form.is_zkcli_command());
            let usage = usage.map(|form| format!("\n\t{} {}", form.name, form.usage));
            write_err(&format!("quorate shell --server host:port cmd args{}", usage.collect::<String>()));
        }
        self.print_error(&error.to_string().into());
        self.print_hint(&hints::after_parsing(name, error));
        UNKNOWN
    }
}

fn write_out(text: &str) {
    let mut out = io::stdout().lock();
    let written = writeln!(out, "{text}").and_then(|()| out.flush()).map_err(StdoutError);

    // A reader such as `head` may leave early. But a script must not take a file on a full disk for complete.
    if let Err(error) = written
        && !error.is_broken_pipe()
    {
        write_err(&format!("{error}: {}", error.0));
        std::process::exit(1);
    }
}

fn write_err(text: &str) {
    eprintln!("{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_a_stat_are_coloured_and_data_is_not() {
        let coloured = ColorMode::Colored.answer("a b = c\ncZxid = 0x1");
        assert_eq!(coloured, "a b = c\n\x1b[36mcZxid\x1b[0m = 0x1");
        assert_eq!(ColorMode::Plain.answer("cZxid = 0x1"), "cZxid = 0x1");
    }

    #[test]
    fn each_line_is_coloured_separately() {
        let coloured = ColorMode::Colored.lines(TextStyle::Error, "a\n\nb");
        assert_eq!(coloured, "\x1b[31ma\x1b[0m\n\n\x1b[31mb\x1b[0m");
    }

    #[test]
    fn colours_default_to_terminals_only() {
        assert_eq!(ColorMode::new(ColorWhen::Auto, || false), ColorMode::Plain);
        assert_eq!(ColorMode::new(ColorWhen::Always, || false), ColorMode::Colored);
        assert_eq!(ColorMode::new(ColorWhen::Never, || true), ColorMode::Plain);
    }
}
