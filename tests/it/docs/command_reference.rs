//! Generates `docs/reference/commands.md` from the help of the program.

use super::assert_generated;
use crate::command_list::{commands, output};

/// The text of the reference of commands before the help.
const INTRODUCTION: &str = "\
# Commands

<!-- Generated from the program's help by `UPDATE_GOLDENFILES=1 cargo test`. To change a text, edit src/cli. -->

`quorate COMMAND --help` prints the same texts. [Contexts](../develop/contexts.md) explains the connection options.
";

/// Returns the paragraphs of a command's help, without the option `--help` itself.
fn help(command: &str) -> Vec<String> {
    let text = output(&Vec::from_iter(command.split(' ').skip(1).chain(["-h"])));
    let paragraph = |text: &str| {
        let lines = text.lines().map(str::trim_end).filter(|line| !line.starts_with("  -h, --help"));
        Vec::from_iter(lines).join("\n")
    };
    text.split("\n\n").map(paragraph).filter(|text| text != "Options:").collect()
}

/// Returns the text of the reference of commands, which has the connection options only once.
fn command_reference() -> String {
    let connection = help("quorate status").into_iter().find(|text| text.starts_with("Connection:")).unwrap();
    let mut page = format!("{INTRODUCTION}\n## Connection options\n\n```text\n{connection}\n```\n");
    let mut of_parent = Vec::new();
    for command in commands().keys().filter(|name| !name.contains(" help")) {
        let (shared, mut own): (Vec<_>, Vec<_>) =
            help(command).into_iter().partition(|text| text.starts_with("Connection:"));

        // A subcommand does not repeat the notes of its parent.
        let level = if command.split(' ').count() > 2 {
            own.retain(|text| !of_parent.contains(text));
            "###"
        } else {
            of_parent.clone_from(&own);
            "##"
        };
        page += &format!("\n{level} {command}\n\n```text\n{}\n```\n", own.join("\n\n"));
        if let Some(shared) = shared.first() {
            let except = if shared.contains("--context") { "" } else { ", except `--context`" };
            page += &format!("\nTakes the [connection options](#connection-options){except}.\n");
        }
    }
    page
}

#[test]
fn command_reference_is_generated_from_the_help() {
    assert_generated("docs/reference/commands.md", &command_reference());
}
