//! `quorate shell`: a command line for any ZooKeeper ensemble.
//!
//! Invariants:
//! * commands, texts and exit codes are those of zkCli 3.10, so that scripts work unchanged; advice is printed only on
//!   terminals. The usage texts are zkCli's, too, so they omit our own commands and options;
//! * data goes to standard output, confirmations and errors to standard error;
//! * the exit code is that of the last command: 0, 1 for a failure, 127 for an unknown command. `diff` has 1 for a
//!   difference, and 2 for a failure.
//!
//! See also: the arguments (`args`), single commands (`execute`), the line editor (`terminal`).

pub mod acl_text;
pub mod args;
pub mod command;
pub mod command_table;
pub mod complete;
pub mod connection;
pub mod edit;
pub mod execute;
pub mod help;
pub mod hints;
pub mod long_list;
pub mod null_data;
pub mod output;
pub mod owners;
pub mod quota;
pub mod reconfig;
pub mod screen;
mod script;
pub mod session;
pub mod shortcuts;
pub mod subtree;
pub mod subtrees;
pub mod terminal;
pub mod watches;
pub mod zkcli_format;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::Context as _;

pub use args::{ShellArgs, asks_for_help, lift_options, translate_zkcli_options};

use crate::connection::Endpoint;
use crate::terminal::output::report_error;
use command::{Input, ParsedCommand, split};
use command_table::Verb;
use connection::{Connection, StdinUse};
use screen::{Audience, Screen};
use session::{DIFF_FAILURE, Shell, failure_code};

/// Runs the shell until its input ends.
pub fn run(args: &ShellArgs) -> anyhow::Result<ExitCode> {
    let screen = Screen::new(args);
    let is_one_shot = !args.commands.is_empty() || !args.words.is_empty();
    let code = match (is_one_shot, io::stdin().is_terminal()) {
        (true, _) => match one_shot(args, screen) {
            Err(error) if args.words.first().is_some_and(|name| name == "diff") => {
                let _: ExitCode = report_error(error);
                DIFF_FAILURE
            }
            code => code?,
        },
        (false, true) => terminal::run(args, screen)?,
        (false, false) => pipe(args, screen)?,
    };
    Ok(ExitCode::from(code))
}

fn one_shot(args: &ShellArgs, screen: Screen) -> anyhow::Result<u8> {
    let mut commands: Vec<Vec<String>> = args.commands.iter().map(|command| split(command)).collect();
    commands.push(args.words.clone());
    commands.retain(|words| !words.is_empty());

    let (mut connector, mut needs_session, mut needs_ensemble) = (args.connector(), false, false);
    if let [words] = &commands[..]
        && words[0] == "help"
        && screen.reader() == Audience::Human
    {
        // Only a user at a terminal gets this help. Scripts get zkCli's command list and exit code.
        return Ok(screen.show(&help::answer(words.get(1).map(String::as_str))));
    }

    // Parse every command first, so that a mistake in a later one stops the run before anything has changed.
    for words in &commands {
        match ParsedCommand::parse(words, Input::Script) {
            Ok(command) => {
                if args.short_form
                    && let Some(flaw) = hints::surplus(&command, command.surplus_of_change())
                {
                    return Ok(screen.print_error(&format!("nothing was changed: {flaw}").into()));
                }
                needs_session |= !command.is_local();
                needs_ensemble |= uses_connection_options(&command);
                if command.makes_ephemeral() {
                    // The session and its ephemeral nodes stay until the session times out.
                    connector = connector.with_detached();
                }
            }
            Err(error) => {
                let code = match args.short_form {
                    true => screen.print_typo_error(&words[0], &error),
                    false => screen.print_script_error(&words[0], &error),
                };
                return Ok(failure_code(&words[0], code));
            }
        }
    }

    let mut connection = if needs_ensemble {
        args.connection(connector, screen, StdinUse::Data)?
    } else {
        Connection::new(args.connection.clone(), Endpoint::default(), connector, screen, StdinUse::Data)
    };
    connection.is_short_form = args.short_form;
    if args.short_form {
        // The events of a reconnect would be mixed into the result.
        connection.screen.hide_events();
    }
    let mut shell = Shell::new(connection, Input::Script)?;
    if needs_session && let Err(code) = shell.begin() {
        return Ok(code);
    }

    for words in commands {
        if shell.run(&words).is_break() || shell.code != 0 {
            break;
        }
    }
    Ok(shell.close())
}

/// Returns false for a command that needs no ensemble, or whose operands are all files or name their own context.
fn uses_connection_options(command: &ParsedCommand) -> bool {
    let uses = |at| {
        command.word(at).is_empty() || ["/", "zk://"].iter().any(|start| command.word(at).starts_with(start))
    };
    match command.form.verb {
        Verb::Digest => false,
        Verb::Export => uses(0),
        Verb::Import => uses(1),
        Verb::Copy | Verb::Diff => uses(0) || uses(1),
        _ => true,
    }
}

fn pipe(args: &ShellArgs, screen: Screen) -> anyhow::Result<u8> {
    const UNREADABLE: &str = "cannot read standard input";
    let lines = script::lines().context(UNREADABLE)?;
    let mut shell = Shell::new(args.connection(args.connector(), screen, StdinUse::Script)?, Input::Script)?;
    if let Err(code) = shell.begin() {
        return Ok(code);
    }
    shell.connection.print_state();
    for line in lines {
        match line {
            Ok(line) if shell.line(&line).is_break() => break,
            Ok(_) => {}
            Err(error) => {
                shell.close();
                return Err(error).context(UNREADABLE);
            }
        }
    }
    Ok(shell.close())
}
