//! Handles the program's other names, the command lines of zkServer and zkCli, aliases such as `help`, and options that
//! stand before their command.
//!
//! In: the arguments of the process. Out: the arguments as this program defines them.
//!
//! Invariants:
//! * a command line in the program's own form is unchanged.
//!
//! See also: the options of zkCli (`shell::args`).

use std::error::Error as _;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command};

use super::command_groups::{self, Listing};
use crate::commands::shell::shortcuts;
use crate::commands::{recipes, shell};
use crate::connection::ConnectionArgs;
use crate::connection::contexts::NO_CONTEXT;
use quorate_client::connect_string::ConnectStringError;

/// Runs the program that the name of this process stands for; `None` if that is `quorate` itself.
pub fn run_by_name(words: &[OsString]) -> Option<ExitCode> {
    #[cfg(feature = "operator")]
    if let Some(args) = crate::commands::kubernetes::plugin_args(words) {
        return Some(
            crate::commands::kubernetes::run(args).unwrap_or_else(crate::terminal::output::report_error),
        );
    }

    // The recipes start this program under another name, as the leader of a command's process group.
    (words == [recipes::reaper::NAME]).then(recipes::reaper::run)
}

/// Parses the arguments. Exits after help or a usage error.
pub(crate) fn parse(mut args: Vec<OsString>) -> anyhow::Result<ArgMatches> {
    let mut listing = Listing::Common;
    if matches!(&args[..], [_, help, all] if (help == "help" || help == "--help") && all == "--all") {
        listing = Listing::All;
        args.pop();
    }
    let program = command_groups::with_groups(crate::program(), listing);
    let args = own_form(args, &program);

    // A bad connect string has the exit code 1 in these commands, as in zkCli.
    let is = |at: usize, name: &str| args.get(at).is_some_and(|word| word == name);
    let is_like_zkcli = is(1, "shell") || is(1, "bench") && !is(2, "lock");
    program.try_get_matches_from(&args).map_err(|error| {
        match error.source().and_then(|source| source.downcast_ref::<ConnectStringError>()) {
            Some(invalid) if is_like_zkcli => invalid.clone().into(),
            Some(_) | None => with_advice(error, &args).exit(),
        }
    })
}

/// Replaces a usage error whose text would mislead.
fn with_advice(error: clap::Error, args: &[OsString]) -> clap::Error {
    let is_rm = args.get(1).is_some_and(|word| word == "rm" || word == "rmr");
    let after_undo = args.iter().skip_while(|word| *word != "--undo").nth(1);
    let advice = match (error.kind(), after_undo.and_then(|word| word.to_str()?.parse::<u32>().ok())) {
        (ErrorKind::InvalidSubcommand, _) if is_rm => {
            "no such command; `quorate delete` deletes a node, and `quorate deleteall` a subtree".to_owned()
        }
        (ErrorKind::ArgumentConflict, Some(copy)) => format!("--undo takes no file; write --undo={copy}"),
        _ => return error,
    };
    clap::Error::raw(error.kind(), advice + "\n")
}

/// Returns whether the parsed command can lead to a context.
pub(crate) fn may_connect(matches: &ArgMatches) -> bool {
    !matches!(
        matches.subcommand_name(),
        Some("server" | "local" | "setup" | "deploy" | "sidecar" | "log" | "init" | "completions")
    )
}

/// Rewrites the arguments in the program's own form.
pub fn own_form(args: Vec<OsString>, program: &Command) -> Vec<OsString> {
    match translate_script(&args) {
        Some(args) => shell::translate_zkcli_options(args),
        None => {
            shell::lift_options(shell::translate_zkcli_options(move_options_behind_command(args, program)))
        }
    }
}

/// Returns how many words an option of `command` takes, with its value; `None` if `word` is no such option.
pub(crate) fn option_length(command: &Command, word: &OsStr) -> Option<usize> {
    let word = word.to_string_lossy();
    let name = word.split('=').next()?;
    let option = command.get_arguments().find(|option| match name.strip_prefix("--") {
        Some(long) => option.get_long() == Some(long),
        None => option.get_short().is_some_and(|short| name == format!("-{short}")),
    })?;
    Some(if option.get_action().takes_values() && name == word { 2 } else { 1 })
}

/// Expands aliases, and moves connection options and `--json` behind the last subcommand, which defines them.
fn move_options_behind_command(mut args: Vec<OsString>, program: &Command) -> Vec<OsString> {
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    let shared = ConnectionArgs::augment_args(Command::new("shared")).arg(json);

    let (mut command, mut at, mut moved) = (program, 1, Vec::new());
    while command.has_subcommands() && at < args.len() {
        if let Some(length) = option_length(&shared, &args[at]).filter(|length| at + length <= args.len()) {
            moved.extend(args.drain(at..at + length));
            continue;
        }
        if at == 1 {
            args = expand_alias(args);
        }
        match command.find_subcommand(&args[at]) {
            // The plugin's `--context` is that of kubectl.
            Some(next) if next.get_name() == "kubectl" => break,
            Some(next) => (command, at) = (next, at + 1),
            // clap refuses this word, and should report it instead of the options.
            None if command.is_subcommand_required_set() && command.get_arguments().next().is_none() => {
                return args;
            }
            None => break,
        }
    }

    // Likewise if the subcommand is missing.
    if at < args.len() || !command.is_subcommand_required_set() {
        args.splice(at..at, moved);
    }
    args
}

/// Translates ZooKeeper's scripts, which may be the name of the program, or its first argument as in the command of a
/// container. `None` for any other command line.
fn translate_script(args: &[OsString]) -> Option<Vec<OsString>> {
    let script = |index: usize| {
        let word = args.get(index).filter(|word| !word.as_encoded_bytes().starts_with(b"--"))?;
        Some((index, Path::new(word).file_name()?.to_str()?))
    };
    let (index, name) = [0, 1]
        .into_iter()
        .filter_map(script)
        .find(|(_, name)| name.starts_with("zk") && name.ends_with(".sh"))?;
    let (words, replaced): (&[&str], _) = match (name, args.get(index + 1).and_then(|word| word.to_str())) {
        ("zkCli.sh", _) => (&["quorate", "shell", "--container", "--context", NO_CONTEXT], index + 1),
        ("zkServer.sh", Some("start-foreground")) => (&["quorate", "server", "--container"], index + 2),
        ("zkServer.sh", Some("status")) => (&["quorate", "server", "--container", "--status"], index + 2),
        // Left to the usage error, which lists the commands.
        _ => return None,
    };
    Some(words.iter().map(OsString::from).chain(args[replaced..].iter().cloned()).collect())
}

fn expand_alias(mut args: Vec<OsString>) -> Vec<OsString> {
    match args.get(1).and_then(|command| command.to_str()) {
        Some("help") => {
            args.remove(1);
            args.push("--help".into());
            args = expand_alias(args);
        }
        Some("version") => args[1] = "--version".into(),
        Some("backup") => drop(args.splice(1..2, ["snapshot".into(), "save".into()])),
        Some("restore") => args.insert(1, "snapshot".into()),
        Some(name) if shortcuts::is_shortcut(name) => {
            if !shell::asks_for_help(&args[1..]) {
                args.splice(1..1, ["shell".into(), "--short-form".into()]);
            } else if shortcuts::listed().any(|form| form.name == name) {
                args.splice(2.., ["--help".into()]);
            } else {
                args.splice(1.., ["shell".into(), "--help".into()]);
            }
        }
        Some(_) | None => {}
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adopted(line: &str) -> Vec<OsString> {
        own_form(line.split(' ').map(OsString::from).collect(), &crate::program())[1..].to_vec()
    }

    #[test]
    fn leading_shell_argument_becomes_the_server_flag() {
        assert_eq!(adopted("quorate shell main ls /"), ["shell", "--server", "main", "ls", "/"]);
    }

    #[test]
    fn scripts_of_zookeeper_are_names_of_the_program() {
        assert_eq!(adopted("/bin/zkServer.sh status"), ["server", "--container", "--status"]);
        assert_eq!(
            adopted("/quorate zkServer.sh start-foreground a.cfg"),
            ["server", "--container", "a.cfg"]
        );
        assert_eq!(
            adopted("zkCli.sh -server zk:2181 ls /"),
            ["shell", "--container", "--context", "none", "--server", "zk:2181", "ls", "/"]
        );
    }

    #[test]
    fn shared_options_move_to_the_command_that_defines_them() {
        for (line, own) in [
            ("--context lock queue --json take /q", "queue take --context lock --json /q"),
            ("--admin=a:1 backup tree.gz", "snapshot save --admin=a:1 tree.gz"),
            ("--server a bench --mix set", "bench --server a --mix set"),
            ("bench --server a lock", "bench lock --server a"),
            (
                "--json ls --server a -R / --color=never",
                "shell --json --short-form --server a --color=never ls -R /",
            ),
            ("shell zk1 du / --json", "shell --server zk1 --json du /"),
            ("find / --data --help", "shell --short-form find / --data --help"),
            ("ls / --help", "ls --help"),
            ("help ls", "ls --help"),
            ("--json statsu", "statsu"),
            ("zkCli.sh create /a --json", "shell --container --context none create /a --json"),
        ] {
            assert_eq!(adopted(&format!("quorate {line}")), own.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn data_and_foreign_options_stay_in_place() {
        for line in [
            "shell set /a --server",
            "shell set /a -- --server a",
            "shell -- ls / --json",
            "shell find / --data --json",
            "shell removewatches / -r",
            "lock /a -- job --server a",
            "history /a",
            "config get /a",
            "kubectl --context a status main",
            #[cfg(feature = "operator")]
            "--context a kubectl status main",
        ] {
            assert_eq!(adopted(&format!("quorate {line}")), line.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn version_restore_and_backup_are_subcommand_aliases() {
        assert_eq!(adopted("quorate version"), ["--version"]);
        assert_eq!(adopted("quorate help restore"), ["snapshot", "restore", "--help"]);
        assert_eq!(adopted("quorate backup tree.gz"), ["snapshot", "save", "tree.gz"]);
    }
}
