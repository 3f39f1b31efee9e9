//! The arguments of `quorate shell`.
//!
//! Invariants:
//! * all arguments after the first word belong to the shell command, except long options that only the shell has.
//!
//! See also: running the shell (`shell`).

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args as _;
use zookeeper_client::{Client, Connector};

use super::command_table::{COMMANDS, CommandSpec};
use super::connection::{Connection, StdinUse};
use super::screen::{ColorWhen, Screen};
use crate::arguments::command_line::option_length;
use crate::arguments::time::{parse_duration, parse_duration_ms};
use crate::connection::{ConnectionArgs, ConnectionOptions};
use quorate_base::text::decode_strict;
use quorate_client::connect_string::ConnectString;
use quorate_security::Secret;

/// The lowest `--timeout` without a unit. Lower numbers are the usual ones for seconds, and as milliseconds they hardly
/// suffice for a handshake.
const BARE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Arguments of `quorate shell`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = long_help())]
pub struct ShellArgs {
    /// Requested session timeout, such as 10s or 1m.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub session_timeout: Duration,
    /// The same as in zkCli, where a bare number is milliseconds.
    #[arg(long, value_name = "MS", value_parser = parse_timeout, conflicts_with = "session_timeout")]
    pub timeout: Option<Duration>,
    /// Also accept a read-only server, which is one without a leader.
    #[arg(short = 'r', long)]
    pub read_only: bool,
    /// Retry until the session timeout if no server responds.
    #[arg(long = "wait-for-connection")]
    pub wait: bool,
    /// Print one JSON object for each command and event.
    #[arg(long)]
    pub json: bool,
    /// When to use colors.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorWhen,
    /// Run this command and exit. May be repeated; the first failure ends the run.
    #[arg(short = 'e', value_name = "CMD")]
    pub commands: Vec<String>,
    /// A single command to run, as an alternative to -e.
    #[arg(value_name = "WORDS", trailing_var_arg = true, conflicts_with = "commands")]
    pub words: Vec<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Read the TLS and SASL settings from this client configuration of zkCli, instead of the flags above.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["tls_ca", "tls_cert", "sasl_user"], help_heading = "Connection")]
    pub client_configuration: Option<PathBuf>,
    /// Log in as the user in the variables of Bitnami's image, as its zkCli.sh does.
    #[arg(long, hide = true)]
    pub container: bool,
    /// The command was given without `shell`, so it need not ignore surplus words as zkCli does.
    #[arg(long, hide = true)]
    pub short_form: bool,
}

const EXAMPLES: &str = "\
Examples:
  quorate shell                                      interactive, with history and Tab completion
  quorate shell --server zk1:2181,zk2:2181/app       several servers, and a chroot
  quorate shell -e 'create /app x' -e 'get -s /app'
  quorate ls -R /app                                 a single command needs no `shell`
  quorate shell du /                                 the largest subtrees
  quorate shell ls -lo /locks/job                    holder and waiters of a lock, with their addresses
  quorate shell set /app --file app.json
  quorate shell cp /solr zk://other:2181/solr
  quorate shell export --at 10m /app app.jsonl
  quorate shell --json -e 'get /app' | jq -r .data
  quorate shell < script                             the exit code is that of the last command
  quorate shell -server zk1:2181 get /app            with the options of zkCli.sh";

/// Returns the examples and a list of all commands.
fn long_help() -> String {
    let line = |form: &CommandSpec| format!("  {}\n      {}\n", form.short_usage(), form.about);
    let commands = COMMANDS.iter().map(line);
    format!("{EXAMPLES}\n\nCommands:\n{}", commands.collect::<String>().trim_end())
}

impl ShellArgs {
    /// Returns the options of the shell's sessions.
    pub fn connector(&self) -> Connector {
        let connector = Client::connector()
            .with_session_timeout(self.timeout.unwrap_or(self.session_timeout))
            .with_readonly(self.read_only);
        // By default, the client library tries all servers until the session timeout.
        if self.wait { connector } else { connector.with_fail_eagerly() }
    }

    /// Returns the connection described by the arguments, not opened yet.
    pub fn connection(
        &self,
        connector: Connector,
        screen: Screen,
        stdin_use: StdinUse,
    ) -> anyhow::Result<Connection> {
        let args = ConnectionArgs {
            flags: ConnectionOptions {
                client_configuration: self.client_configuration.clone(),
                ..self.connection.flags.clone()
            },
            ..self.connection.clone()
        };
        let mut endpoint = args.resolve()?;
        if self.container && self.client_configuration.is_none() && endpoint.transport.user().is_none() {
            endpoint.transport = endpoint.transport.with_user(user_of_container()?);
        }
        if stdin_use != StdinUse::Data {
            screen.greet(&format!("Connecting to {endpoint}"));
        }
        Ok(Connection::new(args, endpoint, connector, screen, stdin_use))
    }
}

/// Parses zkCli's session timeout, in which 0 leaves the choice to the client library.
fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration_ms(text)?;
    if text.parse::<f64>().is_ok() && !timeout.is_zero() && timeout < BARE_TIMEOUT_MIN {
        return Err(format!(
            "a bare number is milliseconds, and {text} ms is too short for a session; write {text}s for seconds"
        ));
    }
    Ok(timeout)
}

/// Returns `ZOO_CLIENT_USER` and its password, if `ZOO_ENABLE_AUTH` is on.
fn user_of_container() -> anyhow::Result<Option<(String, Secret)>> {
    let plain = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let variable = |name: &str| -> anyhow::Result<Option<String>> {
        let read = |file: String| {
            std::fs::File::open(&file)
                .and_then(quorate_base::text::read)
                .and_then(decode_strict)
                .with_context(|| format!("cannot read {name}_FILE={file}"))
        };
        let text = plain(&format!("{name}_FILE")).map(read).transpose()?.or_else(|| plain(name));
        Ok(text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()))
    };

    let switch = variable("ZOO_ENABLE_AUTH")?.unwrap_or_default().to_ascii_lowercase();
    if !["yes", "true", "1"].contains(&switch.trim()) {
        return Ok(None);
    }
    Ok(variable("ZOO_CLIENT_USER")?.zip(variable("ZOO_CLIENT_PASSWORD")?.map(Secret::new)))
}

fn definition() -> clap::Command {
    ShellArgs::augment_args(clap::Command::new("shell"))
}

/// Returns whether the word at `at` of a command can be an option that the command lacks: it is neither one of its
/// options, nor the value of one, nor data after `--`.
fn is_foreign_option(words: &[OsString], at: usize) -> bool {
    let Some(form) = COMMANDS.iter().find(|form| words[0] == form.name) else { return false };
    let own = |word: &OsString| form.option(word.to_str()?.split('=').next()?.strip_prefix('-')?);
    let is_value =
        own(&words[at - 1]).is_some_and(|option| option.takes_value() && words[at - 1] == option.dashed);
    own(&words[at]).is_none() && !is_value && !words[..at].iter().any(|word| word == "--")
}

/// Returns whether the words of a command have `--help` or `-h` as an option.
pub fn asks_for_help(words: &[OsString]) -> bool {
    (1..words.len()).any(|at| (words[at] == "--help" || words[at] == "-h") && is_foreign_option(words, at))
}

/// Moves the shell's long options from among the words of a command to before them. zkCli refuses them there, so no valid
/// command changes its meaning.
pub fn lift_options(mut args: Vec<OsString>) -> Vec<OsString> {
    if args.get(1).is_none_or(|command| command != "shell") {
        return args;
    }
    let (shell, mut first) = (definition(), 2);
    while let Some(length) = args.get(first).and_then(|word| option_length(&shell, word)) {
        first += length;
    }

    let (mut words, mut at) = (args.split_off(first.min(args.len())), 1);
    while at < words.len() {
        let is_movable = words[at].as_encoded_bytes().starts_with(b"--") && is_foreign_option(&words, at);
        match option_length(&shell, &words[at]) {
            Some(length) if is_movable && at + length <= words.len() => {
                args.extend(words.drain(at..at + length))
            }
            Some(_) | None => at += 1,
        }
    }
    args.extend(words);
    args
}

/// Translates zkCli's options with one dash, such as `-server`, and adds `--server` before a server that precedes a
/// command, as in zkCli's first versions. Other arguments are unchanged.
pub fn translate_zkcli_options(args: Vec<OsString>) -> Vec<OsString> {
    const SAME: [(&str, &str); 4] = [
        ("-server", "--server"),
        ("-timeout", "--timeout"),
        ("-waitforconnection", "--wait-for-connection"),
        ("-client-configuration", "--client-configuration"),
    ];

    match args.get(1).and_then(|command| command.to_str()) {
        Some("shell") => {}
        Some("status") => {
            let adopt = |arg: OsString| if arg == "-server" { "--server".into() } else { arg };
            return args.into_iter().map(adopt).collect();
        }
        _ => return args,
    }

    let shell = definition();
    let mut adopted = Vec::new();
    let mut args = args.into_iter().peekable();
    adopted.extend(args.by_ref().take(2));
    let mut names_server = false;
    while let Some(arg) = args.next() {
        let arg =
            SAME.iter().find(|(theirs, _)| arg == *theirs).map_or(arg, |(_, ours)| OsString::from(ours));
        if !arg.to_string_lossy().starts_with('-') {
            // The first word begins a command, which has its own options.
            if !names_server && is_server(&arg, args.peek()) {
                adopted.push("--server".into());
            }
            adopted.push(arg);
            break;
        }
        names_server |= arg.to_string_lossy().starts_with("--server");
        // The value of an option must not be taken for the first word of a command.
        let takes_value = option_length(&shell, &arg) == Some(2);
        adopted.push(arg);
        adopted.extend(args.next_if(|_| takes_value));
    }

    adopted.extend(args);
    adopted
}

/// Returns whether a word is a server address: it is not a command, and either looks like an address or precedes a
/// command.
fn is_server(word: &OsStr, next: Option<&OsString>) -> bool {
    let is_command = |word: &OsStr| COMMANDS.iter().any(|form| word == form.name);
    let text = word.to_string_lossy();
    let looks_like_one = text == "localhost"
        || text.contains("://")
        || text.contains(':') && ConnectString::parse(&text).is_ok();
    !is_command(word) && (looks_like_one || next.is_some_and(|next| is_command(next)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adopted(line: &str) -> String {
        let args = line.split(' ').map(OsString::from).collect();
        let adopted = translate_zkcli_options(args).into_iter();
        adopted.map(|arg| arg.into_string().expect("it is text")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn zkcli_options_are_parsed_up_to_the_command() {
        let ours = "quorate shell --server a:1 --timeout 5 -r --wait-for-connection ls -server";
        assert_eq!(adopted("quorate shell -server a:1 -timeout 5 -r -waitforconnection ls -server"), ours);
        assert_eq!(
            adopted("quorate shell -server -timeout -e -server"),
            "quorate shell --server -timeout -e -server"
        );
        assert_eq!(adopted("quorate bench -server a"), "quorate bench -server a");
        assert_eq!(adopted("quorate status -server a"), "quorate status --server a");
    }

    #[test]
    fn server_before_the_command_is_recognized() {
        assert_eq!(adopted("quorate shell localhost ls /"), "quorate shell --server localhost ls /");
        assert_eq!(adopted("quorate shell -r zk1 get -s /"), "quorate shell -r --server zk1 get -s /");
        assert_eq!(adopted("quorate shell zk1:2181,zk2:2181"), "quorate shell --server zk1:2181,zk2:2181");
        for same in [
            "ls /",
            "whatever",
            "whatever /a:b",
            "--server a zk1 ls /",
            "help get",
            "-e localhost",
            "get a:b",
        ] {
            let line = format!("quorate shell {same}");
            assert_eq!(adopted(&line), line);
        }
    }

    #[test]
    fn long_help_has_every_command() {
        let help = long_help();
        assert!(COMMANDS.iter().all(|form| help.contains(&format!("\n  {}", form.name))), "{help}");
        assert!(help.contains("\n  addWatch [-m mode] path\n"), "{help}");
    }
}
