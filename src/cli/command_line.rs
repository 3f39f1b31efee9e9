//! Handles the program's other names, the command lines of zkServer and zkCli, and aliases such as `help`.
//!
//! In: the arguments of the process. Out: the arguments as this program defines them.
//!
//! Invariants:
//! * a command line in the program's own form is unchanged.
//!
//! See also: the options of zkCli (`shell::args`).

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use super::{recipes, shell};

/// Runs the program that the name of this process stands for; `None` if that is `quorate` itself.
pub fn run_by_name(words: &[OsString]) -> Option<ExitCode> {
    #[cfg(feature = "operator")]
    if let Some(args) = super::kubernetes::plugin_args(words) {
        return Some(super::kubernetes::run(args).unwrap_or_else(super::output::report_error));
    }

    // The recipes start this program under another name, as the leader of a command's process group.
    (words == [recipes::reaper::NAME]).then(recipes::reaper::run)
}

/// Rewrites the arguments in the program's own form.
pub fn own_form(args: Vec<OsString>) -> Vec<OsString> {
    shell::translate_zkcli_options(expand_alias(translate_script(args)))
}

/// Translates ZooKeeper's scripts, which may be the name of the program, or its first argument as in the command of a
/// container.
fn translate_script(mut args: Vec<OsString>) -> Vec<OsString> {
    let script = |index: usize| Some((index, Path::new(args.get(index)?).file_name()?.to_str()?));
    let Some((index, name)) = [0, 1]
        .into_iter()
        .filter_map(script)
        .find(|(_, name)| name.starts_with("zk") && name.ends_with(".sh"))
    else {
        return args;
    };
    let (words, replaced): (&[&str], _) = match (name, args.get(index + 1).and_then(|word| word.to_str())) {
        ("zkCli.sh", _) => (&["quorate", "shell"], index + 1),
        ("zkServer.sh", Some("start-foreground")) => (&["quorate", "server", "--container"], index + 2),
        ("zkServer.sh", Some("status")) => (&["quorate", "server", "--container", "--status"], index + 2),
        // Left to the usage error, which lists the commands.
        _ => return args,
    };
    args.splice(..replaced, words.iter().map(OsString::from));
    args
}

fn expand_alias(mut args: Vec<OsString>) -> Vec<OsString> {
    match args.get(1).and_then(|command| command.to_str()) {
        Some("help") => {
            args.remove(1);
            args = expand_alias(args);
            args.push("--help".into());
        }
        Some("version") => args[1] = "--version".into(),
        Some("backup") => drop(args.splice(1..2, ["snapshot".into(), "save".into()])),
        Some("restore") => args.insert(1, "snapshot".into()),
        Some(_) | None => {}
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adopted(line: &str) -> Vec<OsString> {
        own_form(line.split(' ').map(OsString::from).collect())[1..].to_vec()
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
        assert_eq!(adopted("zkCli.sh -server zk:2181 ls /"), ["shell", "--server", "zk:2181", "ls", "/"]);
    }

    #[test]
    fn version_restore_and_backup_are_subcommand_aliases() {
        assert_eq!(adopted("quorate version"), ["--version"]);
        assert_eq!(adopted("quorate help restore"), ["snapshot", "restore", "--help"]);
        assert_eq!(adopted("quorate backup tree.gz"), ["snapshot", "save", "tree.gz"]);
    }
}
