//! The list of commands in `quorate --help`, grouped by purpose.

use clap::Command;

use crate::shell::shortcuts;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Run servers", &["server", "local", "setup", "sidecar", "operator"]),
    ("Coordinate scripts", &["lock", "elect", "barrier", "queue", "group", "config"]),
    (
        "Inspect and manage",
        &[
            "context", "shell", "status", "top", "sessions", "history", "console", "tenant", "bench",
            "kubectl",
        ],
    ),
    ("Keep and move data", &["snapshot", "undo", "log", "promote", "recover", "purge", "init"]),
    ("Install", &["crds", "completions", "man"]),
];

/// Returns the program with this list in its help.
pub fn with_groups(program: Command) -> Command {
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &format!("{heading}:\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            list += &format!("  {:<13}{}\n", command.get_name(), command.get_about().unwrap_or_default());
        }
        list.push('\n');
    }

    list += "Read and change nodes, as in the shell:\n";
    for names in shortcuts::listed().map(|form| form.name).collect::<Vec<_>>().chunks(12) {
        list += &format!("  {}\n", names.join(", "));
    }
    list += "\nConnection options, such as --context and --server, and --json may stand before or after a command.\n\n";
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn help_lists_every_command_once() {
        let program = crate::program::Arguments::command();
        let help = with_groups(program.clone()).render_help().to_string();
        for name in program.get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
        }
    }
}
