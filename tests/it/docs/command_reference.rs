//! Generates `docs/reference/commands.md` from the help of the program.

use super::{anchor, assert_generated};
use crate::command_list::{commands, is_alias, output};

/// The text of the reference of commands before the help.
const INTRODUCTION: &str = "\
# Commands

<!-- Generated from the program's help by `UPDATE_GOLDENFILES=1 cargo test`. To change a text, edit src/cli. -->

`quorate COMMAND --help` prints the same texts. [Contexts](options.md#contexts) explains the connection options.
";

/// Options that several commands have, and that the reference lists once.
struct SharedOptions {
    title: &'static str,
    entries: Vec<String>,
}

impl SharedOptions {
    /// Takes the options below `heading` from the help of `command`.
    fn of(title: &'static str, command: &str, heading: &str) -> SharedOptions {
        let paragraph = help(command).into_iter().find(|entries| entries[0] == heading).unwrap();
        SharedOptions { title, entries: paragraph[1..].to_vec() }
    }

    /// Removes these options from a help that has all of them, or all but `--context`. Returns the link to them.
    fn extract(&self, help: &mut [Vec<String>]) -> Option<String> {
        // The indentation and the line breaks depend on the longest option of each command.
        let has = |entries: &[String], entry: &str| {
            entries.iter().any(|other| other.split_whitespace().eq(entry.split_whitespace()))
        };
        let all = help.concat();
        let except = match Vec::from_iter(self.entries.iter().filter(|entry| !has(&all, entry)))[..] {
            [] => "",
            [entry] if entry.trim().starts_with("--context") => ", except `--context`",
            _ => return None,
        };

        help.iter_mut().for_each(|entries| entries.retain(|entry| !has(&self.entries, entry)));
        Some(format!("the [{}](#{}){except}", self.title.to_lowercase(), anchor(self.title)))
    }
}

/// Returns the paragraphs of a command's help, without `--help` itself. An entry is an option, or else a line.
fn help(command: &str) -> Vec<Vec<String>> {
    let text = output(&Vec::from_iter(command.split(' ').skip(1).chain(["-h"])));
    let paragraph = |text: &str| {
        let mut entries = Vec::<String>::new();
        for line in text.lines().map(str::trim_end) {
            match entries.last_mut() {
                Some(entry) if line.starts_with("        ") => *entry += &format!("\n{line}"),
                Some(_) | None => entries.push(line.to_owned()),
            }
        }
        entries.retain(|entry| !entry.starts_with("  -h, --help"));
        entries
    };
    text.split("\n\n").map(paragraph).collect()
}

/// Returns the text of the reference of commands.
fn command_reference() -> String {
    let mut directories = SharedOptions::of("Directory options", "quorate init", "Options:");
    directories.entries.retain(|entry| {
        ["--config", "--container", "--data-"].iter().any(|name| entry.trim().starts_with(name))
    });
    let shared = [
        SharedOptions::of("Recipe options", "quorate queue count", "Options:"),
        directories,
        SharedOptions::of("Plugin options", "quorate kubectl", "Options:"),
        SharedOptions::of("Connection options", "quorate status", "Connection:"),
    ];
    let mut page = INTRODUCTION.to_owned();
    for SharedOptions { title, entries } in &shared {
        page += &format!("\n## {title}\n\n```text\n{}\n```\n", entries.join("\n"));
    }

    let mut of_parent = Vec::new();
    for command in commands().keys().filter(|name| !name.contains(" help") && !is_alias(name)) {
        let mut own = help(command);
        let links = Vec::from_iter(shared.iter().filter_map(|options| options.extract(&mut own)));
        let mut own = Vec::from_iter(own.iter().map(|entries| entries.join("\n")));
        own.retain(|text| text != "Options:" && text != "Connection:");

        // A subcommand does not repeat the notes of its parent.
        let level = if command.split(' ').count() > 2 {
            own.retain(|text| !of_parent.contains(text) || text.starts_with("Options:"));
            "###"
        } else {
            of_parent.clone_from(&own);
            "##"
        };
        page += &format!("\n{level} {command}\n\n```text\n{}\n```\n", own.join("\n\n"));
        if !links.is_empty() {
            page += &format!("\nTakes {}.\n", links.join(" and "));
        }
    }
    page
}

#[test]
fn command_reference_is_generated_from_the_help() {
    assert_generated("docs/reference/commands.md", &command_reference());
}
