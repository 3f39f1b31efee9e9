//! The commands of the program, as it lists them itself.

use std::collections::{BTreeMap, BTreeSet};

use crate::testkit::process::{PROGRAM, ProgramOutput, isolated};

/// Each command as `quorate log cut`, with its options.
pub type Commands = BTreeMap<String, BTreeSet<String>>;

pub fn commands() -> Commands {
    let script = output(&["completions", "bash"]);
    let lines: Vec<&str> = script.lines().map(str::trim).collect();
    let command = |pair: &[&str]| {
        let name = pair[0].strip_suffix(')')?.replace("__subcmd__", " ");
        let options = pair[1].strip_prefix("opts=\"")?.trim_end_matches('"');
        Some((name, options.split(' ').map(str::to_owned).collect()))
    };
    lines.windows(2).filter_map(command).collect()
}

pub fn has_subcommands(commands: &Commands, command: &str) -> bool {
    commands.keys().any(|name| name.starts_with(&format!("{command} ")))
}

/// Runs the program without variables, whose values a help would show.
pub fn output(arguments: &[&str]) -> String {
    ProgramOutput::new(isolated(PROGRAM).args(arguments).env_clear().output().unwrap()).expect_success()
}
