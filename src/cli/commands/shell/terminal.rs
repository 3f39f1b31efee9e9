//! The shell on a terminal: a line editor with history, completion and colors.
//!
//! Invariants:
//! * events appear above the line that is being edited;
//! * a line with a password is not stored in the history.
//!
//! See also: the completions (`complete`).

use std::borrow::Cow;
use std::path::PathBuf;

use anyhow::Context as _;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Editor, ExternalPrinter as _, Helper};
use tokio::runtime::Handle;
use tokio::sync::watch;
use zookeeper_client::Client;

use super::ShellArgs;
use super::command::{Input, split};
use super::command_table::COMMANDS;
use super::complete::complete;
use super::connection::StdinUse;
use super::hints::is_secret;
use super::screen::{ColorMode, Screen, TextStyle};
use super::session::Shell;

/// Number of lines in the stored history.
const HISTORY_KEPT: usize = 1_000;

/// Runs the shell until the end of input, and returns the exit code.
pub fn run(args: &ShellArgs, screen: Screen) -> anyhow::Result<u8> {
    let config = Config::builder()
        .max_history_size(HISTORY_KEPT)
        .context("cannot set the history size")?
        .completion_type(CompletionType::List)
        .build();
    let mut editor: Editor<EditorHelper, FileHistory> =
        Editor::with_config(config).context("cannot open the terminal")?;
    let mut printer = editor.create_external_printer().context("cannot open the terminal")?;
    screen.set_above(Some(Box::new(move |text| {
        // Errors are ignored: the terminal may be closed.
        let _ = printer.print(text);
    })));

    let mut shell =
        Shell::new(args.connection(args.connector(), screen.clone(), StdinUse::Terminal)?, Input::Terminal)?;
    if let Err(code) = shell.begin() {
        return Ok(code);
    }

    editor.set_helper(Some(EditorHelper {
        client: shell.connection.current.subscribe(),
        handle: shell.runtime.handle().clone(),
        paint: screen.paint(),
    }));

    let file = history_file();
    if let Some(file) = &file {
        // Errors are ignored: the file may not exist yet, and the shell works without it.
        let _ = editor.load_history(file);
    }

    screen.greet("Welcome to Quorate. `help` lists the commands, Tab completes, `quit` exits.");
    loop {
        let line = match editor.readline(&shell.prompt()) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error).context("cannot read a line"),
        };
        if !is_secret(&split(&line)) {
            // The result tells whether the line was stored: repetitions are not.
            let _ = editor.add_history_entry(line.as_str());
        }
        if shell.line(&line).is_break() {
            break;
        }
    }

    if let Some(file) = &file {
        let saved = file.parent().map_or(Ok(()), std::fs::create_dir_all);
        let saved =
            saved.context("cannot create its directory").and_then(|()| Ok(editor.save_history(file)?));
        if let Err(error) = saved {
            screen.note(&format!("cannot save the history: {}: {error:#}", file.display()));
        }
    }

    screen.set_above(None);
    drop(editor);
    Ok(shell.close())
}

/// Returns the history file; `None` without a home directory.
fn history_file() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".local/state")))?;
    Some(state.join("quorate/shell_history"))
}

/// Completion and highlighting for the line editor.
struct EditorHelper {
    /// The client of the current session, which lists nodes.
    client: watch::Receiver<Option<Client>>,
    handle: Handle,
    paint: ColorMode,
}

impl Completer for EditorHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let client = self.client.borrow().clone();
        Ok(self.handle.block_on(complete(&line[..cursor], client)))
    }
}

impl Hinter for EditorHelper {
    type Hint = String;
}

impl Highlighter for EditorHelper {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        let name = line.trim_start().split(char::is_whitespace).next().unwrap_or_default();
        if self.paint == ColorMode::Plain || name.is_empty() {
            return Cow::Borrowed(line);
        }
        let is_known = COMMANDS.iter().any(|form| form.name == name);
        let is_begun = COMMANDS.iter().any(|form| form.name.starts_with(name));
        let tone = match (is_known, is_begun) {
            (true, _) => TextStyle::Success,
            (false, true) => return Cow::Borrowed(line),
            (false, false) => TextStyle::Error,
        };
        let at = line.find(name).unwrap_or(0);
        let (before, after) = (&line[..at], &line[at + name.len()..]);
        Cow::Owned(format!("{before}{}{after}", self.paint.paint(tone, name)))
    }

    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        Cow::Owned(self.paint.paint(TextStyle::Prompt, prompt))
    }

    fn highlight_char(&self, _: &str, _: usize, kind: CmdKind) -> bool {
        self.paint == ColorMode::Colored && kind != CmdKind::MoveCursor
    }
}

impl Validator for EditorHelper {}

impl Helper for EditorHelper {}
