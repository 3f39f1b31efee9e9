//! The commands of the program, as it lists them itself.

use std::collections::{BTreeMap, BTreeSet};

use crate::testkit::process::{PROGRAM, ProgramOutput, isolated};

/// Each command as `quorate log cut`, with its options.
pub type Commands = BTreeMap<String, BTreeSet<String>>;

pub fn commands() -> Commands {
    let script = output(&["completions", "bash"]);
    let lines: Vec<&str> = script.lines().map(str::trim).collect();
    let command = |pair: &[&str]| {
        let options = pair[1].strip_prefix("opts=\"")?.trim_end_matches('"');
        let name = command_name(&lines, pair[0].strip_suffix(')')?);
        Some((name, options.split(' ').map(str::to_owned).collect()))
    };
    lines.windows(2).filter_map(command).collect()
}

/// Returns the command with this label in the script. A label writes a dash like a space, so the name comes from the
/// case `PARENT,WORD)` that leads to it.
fn command_name(lines: &[&str], label: &str) -> String {
    let assignment = format!("cmd=\"{label}\"");
    let case = lines.windows(2).find(|pair| pair[1] == assignment && label != "quorate");
    match case.and_then(|pair| pair[0].strip_suffix(')')?.split_once(',')) {
        Some((parent, word)) => format!("{} {word}", command_name(lines, parent)),
        None => label.to_owned(),
    }
}

pub fn has_subcommands(commands: &Commands, command: &str) -> bool {
    commands.keys().any(|name| name.starts_with(&format!("{command} ")))
}

/// Runs the program without variables, whose values a help would show.
pub fn output(arguments: &[&str]) -> String {
    ProgramOutput::new(isolated(PROGRAM).args(arguments).env_clear().output().unwrap()).expect_success()
}

/// Returns whether a command is only a shorter name of another one.
pub fn is_alias(name: &str) -> bool {
    ["quorate backup", "quorate restore"].contains(&name)
}
