//! Fits the help of all commands to 100 columns.
//!
//! clap wraps each line by itself. That would leave ragged paragraphs, and put the end of an example's remark where a
//! command belongs.

use clap::Command;

const WIDTH: usize = 100;

/// Returns the command with this layout, also in its subcommands.
pub fn fit(mut command: Command) -> Command {
    if let Some(notes) = command.get_after_help().map(ToString::to_string) {
        command = command.after_help(reflow(&notes));
    }
    command.max_term_width(WIDTH).mut_subcommands(fit)
}

/// Breaks a usage between its words, since clap does not. `indent` is the width of the text before it.
pub fn wrap_usage(usage: &str, indent: usize) -> String {
    let (mut text, mut column) = (String::new(), indent);
    for word in usage.split_inclusive(' ') {
        if column + word.len() > WIDTH {
            column = indent + 2;
            text = format!("{}\n{:column$}", text.trim_end(), "");
        }
        text += word;
        column += word.len();
    }
    text
}

/// Joins the lines of each paragraph, and shortens the indented ones.
fn reflow(notes: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let mut lines = Vec::<String>::new();
    for line in notes.lines() {
        match lines.last_mut() {
            Some(last) if is_prose(last) && is_prose(line) => *last += &format!(" {line}"),
            _ if is_prose(line) || line.chars().count() <= WIDTH => lines.push(line.to_owned()),
            _ => lines.push(split_entry(line.trim_start())),
        }
    }
    lines.join("\n")
}

/// Splits an example or a usage into lines. A remark, which follows two blanks, goes below its example.
fn split_entry(entry: &str) -> String {
    match entry.split_once("  ") {
        Some((example, remark)) => format!("  {example}\n{:>WIDTH$}", remark.trim_start()),
        None => format!("  {}", wrap_usage(entry, 2)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflow_joins_prose_and_keeps_examples_whole() {
        let long = "x".repeat(95);
        assert_eq!(
            reflow(&format!("One\ntwo.\n\nExamples:\n  a   first\n  {long}   second")),
            format!("One two.\n\nExamples:\n  a   first\n  {long}\n{:>100}", "second")
        );
    }
}
