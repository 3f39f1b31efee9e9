//! The state of a shell: input, history, exit code, and its own commands.
//!
//! Invariants:
//! * events that arrived before a result are shown before it;
//! * without a session, a command that needs one prints so and succeeds, as in zkCli.
//!
//! See also: operations (`execute`), reading lines (`terminal`).

use std::ops::ControlFlow;

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use zookeeper_client::{Client, Error, SessionState};

use super::command::{Input, ParsedCommand, split};
use super::command_table::Verb;
use super::connection::{Connection, prompt_state, stays_disconnected};
use super::execute::CommandRunner;
use super::help;
use super::hints;
use super::output::{CommandError, CommandOutput, FailureCode};
use super::screen::Audience;
use super::subtrees::transfer::Transfer;
use super::zkcli_format::{self, Event};
use quorate_client::connect_string::ConnectString;
use quorate_client::diagnosis::Diagnosis;
use quorate_core::proto::ErrorCode;
use quorate_core::tree::acl::digest_id;

/// Number of commands that `history` shows, as in zkCli.
const HISTORY_SHOWN: usize = 11;
/// The exit code of a `diff` that has failed, as in diff(1).
pub const DIFF_FAILURE: u8 = 2;

/// Returns the exit code for a failure of the command `name`, where other commands have `usual`.
pub fn failure_code(name: &str, usual: u8) -> u8 {
    if name == "diff" { DIFF_FAILURE } else { usual }
}

pub struct Shell {
    pub runtime: Runtime,
    pub connection: Connection,
    /// The source of its commands.
    input: Input,
    /// Every line so far, for `history` and `redo`.
    lines: Vec<String>,
    /// The exit code so far.
    pub code: u8,
}

impl Shell {
    /// Creates a shell without a session.
    pub fn new(connection: Connection, input: Input) -> anyhow::Result<Shell> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.context("cannot start the async runtime")?;
        Ok(Shell { runtime, connection, input, lines: Vec::new(), code: 0 })
    }

    /// Opens the first session. On failure, prints the reason and returns the exit code.
    pub fn begin(&mut self) -> Result<(), u8> {
        let Err(error) = self.runtime.block_on(self.connection.open()) else { return Ok(()) };
        let Connection { endpoint, screen, .. } = &self.connection;
        let failure = self.to_zkcli_error(&error);
        let code = screen.print_error(&failure);

        // If a server is merely down, scripts get only zkCli's output, unless they use options that zkCli lacks.
        let is_wanted = screen.reader() == Audience::Human
            || endpoint.transport.has_tls()
            || endpoint.context.is_some()
            || std::env::var_os("QUORATE_SERVER").is_some_and(|value| !value.is_empty());
        if let Some(diagnosis) = error.downcast_ref::<Diagnosis>()
            && failure.code != Some(FailureCode::Server(ErrorCode::AuthFailed))
            && (is_wanted || diagnosis.is_permanent())
        {
            screen.note(&diagnosis.to_string());
        }
        Err(code)
    }

    /// Converts the error of a session that could not be opened.
    fn to_zkcli_error(&self, error: &anyhow::Error) -> CommandError {
        let failure = zkcli_format::error(error.downcast_ref().unwrap_or(&Error::ConnectionLoss), "/");
        if failure.code != Some(FailureCode::Server(ErrorCode::AuthFailed)) {
            return failure;
        }
        let reason = match self.connection.endpoint.transport.exchange() {
            Some(_) => "wrong user or password",
            None => "the server requires a user, see --sasl-user",
        };
        CommandError { message: format!("{}\n{reason}", failure.message), ..failure }
    }

    /// Returns zkCli's prompt.
    pub fn prompt(&self) -> String {
        let state = prompt_state(self.connection.client().as_ref());
        let endpoint = &self.connection.endpoint;
        let name = endpoint.context.clone().unwrap_or_else(|| endpoint.to_string());
        format!("[zk: {name}({state}) {}] ", self.lines.len())
    }

    /// Executes a line of input. Breaks if the line leaves the shell.
    pub fn line(&mut self, line: &str) -> ControlFlow<()> {
        // After `cat first second`, the byte order mark of the second script is in the middle of the input.
        let line = line.trim_start_matches('\u{feff}');
        let words = split(line);
        if words.is_empty() {
            return ControlFlow::Continue(());
        }
        self.lines.push(line.trim().to_owned());
        self.run(&words)
    }

    /// Executes a command, given as words. Breaks if the command leaves the shell.
    pub fn run(&mut self, words: &[String]) -> ControlFlow<()> {
        let command = match ParsedCommand::parse(words, self.input) {
            // As in zkCli, an unknown command is always an error, other mistakes only with a session.
            Err(error) if self.connection.client().is_some() || error.is_unknown() => {
                let code = match self.input {
                    Input::Terminal => self.connection.screen.print_typo_error(&words[0], &error),
                    Input::Script => self.connection.screen.print_script_error(&words[0], &error),
                };
                return self.done(failure_code(&words[0], code));
            }
            Err(_) => return self.done(self.not_connected()),
            Ok(command) => command,
        };

        // On a terminal a likely mistake stops the command. A script runs it anyway, as zkCli would.
        match (hints::likely_mistake(&command), self.input) {
            (Some(flaw), Input::Terminal) => {
                return self.done(self.connection.screen.print_error(&flaw.into()));
            }
            (Some(flaw), Input::Script) => self.connection.screen.print_hint(&format!("warning: {flaw}")),
            (None, _) => {}
        }

        match command.form.verb {
            Verb::Quit => return ControlFlow::Break(()),
            Verb::Redo => return self.redo(&command),
            _ => {}
        }

        let outcome = match self.run_builtin(&command) {
            Some(outcome) => outcome,
            None => {
                let Some(client) = self.connection.client() else { return self.done(self.not_connected()) };
                self.perform(&command, client)
            }
        };

        // Events that arrived before the reply are shown before it, as the server sent them.
        let Connection { endpoint, screen, watches, .. } = &self.connection;
        if let Some(watches) = watches {
            watches.flush();
        }
        if let Some(note) = command.deprecated {
            screen.note(note);
        }

        let code = screen.show(&outcome);
        let code = if outcome.is_err() { failure_code(command.form.name, code) } else { code };
        if screen.reader() == Audience::Human
            && let Some(hint) =
                hints::hint_for_error(&command, &outcome, (&endpoint.servers, &endpoint.transport))
        {
            screen.print_hint(&hint);
        }
        if self.input == Input::Script && outcome.as_ref().is_err_and(CommandError::is_interrupted) {
            self.code = crate::INTERRUPTED;
            return ControlFlow::Break(());
        }
        self.done(code)
    }

    fn perform(&mut self, command: &ParsedCommand, client: Client) -> Result<CommandOutput, CommandError> {
        let mut work = CommandRunner { command, client: client.clone(), connection: &mut self.connection };

        // A script waits for as long as the session lives. So does `edit`, whose error names the file with the user's
        // text.
        let has_time_limit = self.input == Input::Terminal && command.form.verb != Verb::Edit;
        self.runtime.block_on(async {
            tokio::select! {
                answer = work.perform() => answer,
                () = stays_disconnected(&client), if has_time_limit => {
                    Err(zkcli_format::error(&Error::ConnectionLoss, command.word(0)))
                }
            }
        })
    }

    /// Closes the session; returns the exit code.
    pub fn close(mut self) -> u8 {
        self.runtime.block_on(self.connection.close());
        self.code
    }

    fn done(&mut self, code: u8) -> ControlFlow<()> {
        self.code = code;
        ControlFlow::Continue(())
    }

    fn not_connected(&self) -> u8 {
        let screen = &self.connection.screen;
        let code = screen.print_output(&CommandOutput::out("Not connected").field("error", "Not connected"));
        screen.print_hint("use `connect` to open a new session");
        code
    }

    /// Executes the commands that do not use the session; `None` for the others.
    fn run_builtin(&mut self, command: &ParsedCommand) -> Option<Result<CommandOutput, CommandError>> {
        match command.form.verb {
            Verb::Copy | Verb::Diff | Verb::Export | Verb::Import => {
                Some(Transfer::new(command, &self.connection).run(&self.runtime).map_err(Into::into))
            }
            Verb::Close => Some(Ok(self.close_session())),
            Verb::Connect => Some(self.reconnect(command)),
            Verb::Digest => Some(Self::digest(command)),
            Verb::Help => Some(help::answer(command.words.first().map(String::as_str))),
            Verb::History => Some(Ok(self.history())),
            Verb::PrintWatches => Some(Ok(self.print_watches(command))),
            _ => None,
        }
    }

    fn close_session(&mut self) -> CommandOutput {
        if !self.runtime.block_on(self.connection.close()) {
            return CommandOutput::out("Not connected").field("error", "Not connected");
        }
        self.connection.screen.print_event(&Event::session(SessionState::Closed));
        CommandOutput::none()
    }

    fn reconnect(&mut self, command: &ParsedCommand) -> Result<CommandOutput, CommandError> {
        if !command.words.is_empty() {
            let servers = ConnectString::parse(command.word(0)).map_err(|error| error.to_string())?;
            // If the rest fails, the next commands must not go to the previous ensemble.
            self.runtime.block_on(self.connection.close());
            self.connection.endpoint = self.connection.endpoint_at(servers)?;
        }
        self.runtime.block_on(self.connection.open()).map_err(|error| self.to_zkcli_error(&error))?;
        self.connection.print_state();
        Ok(CommandOutput::none().field("connected", self.connection.endpoint.servers.to_string()))
    }

    fn digest(command: &ParsedCommand) -> Result<CommandOutput, CommandError> {
        match command.word(0).split_once(':') {
            Some((user, password)) if !user.is_empty() && !password.is_empty() => {
                let id = digest_id(command.word(0));
                Ok(CommandOutput::out(id.clone()).field("id", id))
            }
            _ => Err("expected user:password".into()),
        }
    }

    fn history(&self) -> CommandOutput {
        let first = self.lines.len().saturating_sub(HISTORY_SHOWN);
        let shown = || self.lines.iter().enumerate().skip(first);
        let text: Vec<String> = shown().map(|(number, line)| format!("{number} - {line}")).collect();
        let listed: Vec<Value> =
            shown().map(|(number, line)| json!({"number": number, "command": line})).collect();
        let answer =
            if text.is_empty() { CommandOutput::none() } else { CommandOutput::out(text.join("\n")) };
        answer.field("history", listed)
    }

    fn print_watches(&self, command: &ParsedCommand) -> CommandOutput {
        let screen = &self.connection.screen;
        if command.words.is_empty() {
            let printing = if screen.are_events_hidden() { "off" } else { "on" };
            return CommandOutput::out(format!("printwatches is {printing}")).field("printwatches", printing);
        }
        if command.word(0) == "on" {
            screen.show_events();
        } else {
            screen.hide_events();
        }
        CommandOutput::none()
    }

    fn redo(&mut self, command: &ParsedCommand) -> ControlFlow<()> {
        let this = self.lines.len().saturating_sub(1);
        let number = command.word(0).parse::<usize>().ok().filter(|number| *number < this);
        let words = number.map(|number| split(&self.lines[number]));
        let failure = match words {
            None => "Command index out of range",
            Some(words) if words.first().is_some_and(|name| name == "redo") => "No redoing redos",
            Some(words) => {
                // As in zkCli, the history gets the repeated command in place of `redo`.
                let line = self.lines[number.unwrap_or_default()].clone();
                self.lines[this] = line;
                return self.run(&words);
            }
        };
        let code = self.connection.screen.print_error(&failure.into());
        self.done(code)
    }
}
