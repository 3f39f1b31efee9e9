//! The flags in `java.env`, a shell script that ZooKeeper's start script runs, and Quorate does not.

use quorate_base::text::{NotText, is_text};

/// A command of the script, without comments.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) text: String,
    /// The variable that it assigns; `None` for any other command, and for one that runs only under a condition.
    pub(super) variable: Option<String>,
}

/// Returns the commands of a script.
pub(super) fn statements(script: &str) -> Vec<Statement> {
    let (mut statements, mut depth) = (Vec::new(), 0_usize);
    for text in split(script) {
        let command = text.trim().strip_prefix("export ").unwrap_or(text.trim());

        // Track the nesting of blocks: an assignment inside one may never run.
        match command.split_whitespace().next().unwrap_or_default() {
            "if" | "case" | "for" | "while" | "until" => depth += 1,
            "fi" | "esac" | "done" | "}" => depth = depth.saturating_sub(1),
            _ => depth += usize::from(command.ends_with('{')),
        }

        let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let variable = command.split_once('=').map(|(name, _)| name).filter(is_name).filter(|_| depth == 0);
        statements.push(Statement { variable: variable.map(str::to_owned), text });
    }
    statements
}

/// Fails if a decoded script has bytes that are no text outside of its comments.
pub(super) fn check_text(script: &str) -> Result<(), NotText> {
    // Only the text before a line shows whether its `#` is quoted.
    let mut end = 0;
    for (line, number) in script.split_inclusive('\n').zip(1..) {
        end += line.len();
        if !is_text(line) && !split(&script[..end]).iter().all(|command| is_text(command)) {
            return Err(NotText(number));
        }
    }
    Ok(())
}

/// Splits a script at the semicolons and line ends that are not quoted.
fn split(script: &str) -> Vec<String> {
    let (mut commands, mut command, mut quote) = (Vec::new(), String::new(), None);
    let mut chars = script.chars().peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None | Some('"'), '\\') => command.extend(chars.next().filter(|c| *c != '\n')),
            (None, '#') if command.chars().next_back().is_none_or(char::is_whitespace) => {
                while chars.next_if(|c| *c != '\n').is_some() {}
            }
            (None, '\n' | ';') => commands.push(std::mem::take(&mut command)),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            _ => command.push(c),
        }
    }
    commands.push(command);
    commands
}
