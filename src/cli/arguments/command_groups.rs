//! The list of commands in `quorate --help`, grouped by purpose.

use clap::Command;

use super::help_layout;
use crate::commands::shell::shortcuts;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Run servers", &["server", "local", "setup", "deploy", "sidecar", "operator"]),
    ("Coordinate scripts", &["lock", "elect", "barrier", "queue", "group", "config"]),
    (
        "Inspect and manage",
        &[
            "context", "shell", "status", "member", "top", "sessions", "history", "console", "tenant",
            "bench", "kubectl",
        ],
    ),
    (
        "Keep and move data",
        &["backup", "restore", "snapshot", "undo", "log", "promote", "recover", "purge", "init"],
    ),
    ("Install", &["crds", "completions", "man"]),
];

/// The commands that most users need. Only `help --all` lists the others.
const COMMON: [&str; 26] = [
    "server", "local", "setup", "deploy", "sidecar", "operator", "lock", "elect", "context", "shell",
    "status", "member", "top", "history", "console", "tenant", "backup", "restore", "undo", "recover",
    "create", "delete", "get", "ls", "set", "watch",
];

/// The commands that the help lists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    Common,
    All,
}

/// The aliases that `command_line` expands, with their descriptions.
const ALIASES: [(&str, &str); 2] = [
    ("backup", "Save a backup; short for `snapshot save`"),
    ("restore", "Restore a backup; short for `snapshot restore`"),
];

/// Returns the program with its aliases as commands, for completion.
pub fn with_aliases(program: Command) -> Command {
    let aliases = [("backup", "save"), ("restore", "restore")].map(|(alias, name)| {
        Some(program.find_subcommand("snapshot")?.find_subcommand(name)?.clone().name(alias))
    });
    program.subcommands(aliases.into_iter().flatten())
}

/// Returns the program with this list in its help.
pub fn with_groups(program: Command, listing: Listing) -> Command {
    let describe = |name: &str| match ALIASES.iter().find(|(alias, _)| *alias == name) {
        Some((_, about)) => Some((*about).to_owned()),
        None => Some(program.find_subcommand(name)?.get_about()?.to_string()),
    };
    let shortcuts = Vec::from_iter(shortcuts::listed().map(|form| form.name).chain(["watch"]));

    let mut list = String::new();
    for (heading, names) in GROUPS.into_iter().chain([("Read and change nodes", &shortcuts[..])]) {
        let names =
            Vec::from_iter(names.iter().filter(|name| listing == Listing::All || COMMON.contains(name)));
        if names.is_empty() {
            continue;
        }
        let width = names.iter().map(|name| name.len()).fold("completions".len(), usize::max);
        list += &format!("{heading}:\n");
        list.extend(names.iter().filter_map(|name| Some(format!("  {name:width$}  {}\n", describe(name)?))));
        list.push('\n');
    }

    if listing == Listing::Common {
        list += "`quorate help --all` lists all commands.\n";
    }
    list += "A command's --json and its connection options, such as --server, may also stand before it.\n\n";
    help_layout::fit(program).help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_once() {
        let program = crate::program();
        let help = with_groups(program.clone(), Listing::All).render_help().to_string();
        for name in program.get_subcommands().map(Command::get_name).chain(["backup", "restore"]) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
        }
    }
}
