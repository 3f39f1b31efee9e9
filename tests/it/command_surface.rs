//! What all commands have in common: the width of their help, `--json`, and their end on a closed pipe.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::command_list::{commands, has_subcommands, output};
use crate::testkit::process::{Dir, ProgramOutput, program};

/// Services, and commands that print a file in another program's format.
const WITHOUT_RESULT: [&str; 5] = ["sidecar", "operator", "crds", "completions", "man"];

#[test]
fn help_of_every_command_fits_100_columns() {
    let mut wide = Vec::new();
    for command in commands().keys().filter(|name| !name.contains(" help")) {
        let help = output(&Vec::from_iter(command.split(' ').skip(1).chain(["--help"])));
        wide.extend(
            help.lines().filter(|line| line.chars().count() > 100).map(|line| format!("{command}: {line}")),
        );
    }
    assert_eq!(wide, Vec::<String>::new());
}

#[test]
fn first_screen_is_short_and_help_all_lists_every_command() {
    let listed = |arguments: &[&str]| {
        let help = output(arguments);
        let entries =
            help.split("Options:").next().unwrap().lines().filter_map(|line| line.strip_prefix("  "));
        BTreeSet::from_iter(
            entries.filter_map(|entry| Some(format!("quorate {}", entry.split_once("  ")?.0))),
        )
    };
    assert_eq!(listed(&["--help"]).len(), 26);
    let all = commands().into_keys().filter(|name| name.split(' ').count() == 2);
    assert_eq!(listed(&["help", "--all"]), BTreeSet::from_iter(all));
}

#[test]
fn every_command_with_a_result_takes_json() {
    let commands = commands();
    let without = commands
        .iter()
        .filter(|(name, options)| !has_subcommands(&commands, name) && !options.contains("--json"));
    let names = without.map(|(name, _)| name.trim_start_matches("quorate "));
    let missing =
        Vec::from_iter(names.filter(|name| !WITHOUT_RESULT.contains(name) && !name.contains(" help")));
    assert_eq!(missing, Vec::<&str>::new());
}

#[test]
fn json_is_all_that_offline_commands_print() {
    let dir = Dir::new();
    for (line, pointer, expected) in [
        ("context add a --server 127.0.0.1:1", "/saved", json!("a")),
        ("context list", "/name", json!("a")),
        ("context use none", "/current", json!("none")),
        ("context remove a", "/removed", json!("a")),
        ("init --data-dir new --myid 3 --dry-run", "/dryRun", json!(true)),
        ("init --data-dir new --myid 3", "/myid", json!(3)),
        ("server --check dataDir=new clientPort=2181", "/valid", json!(true)),
        ("setup new prod 127.0.0.1 --app shop", "/apps/0/name", json!("shop")),
        ("setup renew prod/admin", "/ensemble", json!("prod")),
        ("setup add-app prod/admin mail", "/apps/0/name", json!("mail")),
        ("setup add-member prod/admin 127.0.0.2", "/members/1/voter", json!(false)),
        ("setup add-member prod/admin 127.0.0.2 --joined", "/members/1/voter", json!(true)),
        ("setup install prod/127.0.0.1 --root root", "/changed", json!(true)),
        ("setup install prod/127.0.0.1 --root root", "/changed", json!(false)),
        ("setup install prod/admin", "/current", json!("prod")),
    ] {
        let mut command = program();
        command.current_dir(dir.path("")).env("QUORATE_CONTEXTS_FILE", dir.path("contexts"));
        let text = ProgramOutput::new(command.arg("--json").args(line.split(' ')).output().unwrap())
            .expect_success();
        let result: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{line}: {text}"));
        assert_eq!(result.pointer(pointer), Some(&expected), "{line}: {text}");
    }
}

#[test]
fn closed_pipe_is_no_panic() {
    for line in [
        "--help",
        "no-such-command",
        "shell --server 127.0.0.1:1 help",
        "completions bash",
        "man",
        "context list",
        "context use missing",
        "server --check missing.cfg",
        "snapshot check missing.gz",
    ] {
        let (_, pipe) = std::io::pipe().unwrap();
        let status =
            program().args(line.split(' ')).stdout(pipe.try_clone().unwrap()).stderr(pipe).status().unwrap();
        assert!(status.code().is_some_and(|code| code != 101), "{line}: {status}");
    }
}
