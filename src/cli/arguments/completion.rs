//! The part of completion that a generated script cannot know: the names of contexts, and where a file is meant.
//!
//! In: the words up to the cursor, which the script passes to `quorate completions SHELL --`. Out: a line with the kind of
//! the reply, and a line for each candidate.
//!
//! Invariants:
//! * no server is contacted, so Tab never waits or prompts.
//!
//! See also: the generated scripts (`manual`), completion inside of the shell (`shell::complete`).

use clap::{Arg, Args as _, Command, ValueHint};
use clap_complete::Shell;

use crate::commands::shell::command_table::{COMMANDS, CommandSpec, Verb};
use crate::commands::shell::shortcuts::is_shortcut;
use crate::connection::ConnectionArgs;
use crate::connection::contexts::{ContextFile, NO_CONTEXT};

const BASH: &str = r#"_quorate() {
    local kind word
    COMPREPLY=()
    {
        read -r kind
        while read -r word; do [[ $word ]] && COMPREPLY+=("$word"); done
    } <<<"$("${COMP_WORDS[0]/#\~/$HOME}" completions bash -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)"
    case $kind in
        words)
            compopt +o default +o bashdefault 2>/dev/null
            [[ ${COMPREPLY[0]-} == */ ]] && compopt -o nospace 2>/dev/null
            ;;
        files) ;;
        *) _quorate_generated "$@" ;;
    esac
    return 0
}

_quorate_generated() {"#;

const ZSH: &str = r#"_quorate() {
    local -a lines
    lines=(${(f)"$(${~words[1]} completions zsh -- "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})
    case $lines[1] in
        words)
            shift lines
            compset -P '--*='
            if [[ $lines[1] == */ ]]; then compadd -S '' -a lines; else compadd -a lines; fi
            ;;
        files) compset -P '(file:|--*=)'; _files ;;
        *) _quorate_generated "$@" ;;
    esac
}

_quorate_generated() {"#;

const FISH: &str = r#"function __fish_quorate_words
    set -l before (commandline -opc)
    set -l current (commandline -ct)
    type -q -- $before[1]; or return 1
    set -l lines ($before[1] completions fish -- $before[2..] "$current" 2>/dev/null)
    string join \n -- $lines[2..]
    test "$lines[1]" = words
end
complete -c quorate -n "__fish_quorate_words >/dev/null" -f -a "(__fish_quorate_words)"
complete -c quorate -n "__fish_quorate_words >/dev/null" -l context -x -a "(__fish_quorate_words)"
"#;

/// What the word at the cursor stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// A command, an option or one of some fixed values, which the generated script lists.
    Generated,
    File,
    /// A node, or another value without candidates.
    Text,
    Context,
    ContextOrNone,
    /// An operand of `cp` and its relatives, which may begin with a context.
    Subtree,
}

/// Returns a generated script that first queries this program. Those for elvish and PowerShell are unchanged.
pub fn with_query(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => script.replacen("_quorate() {", BASH, 1),
        Shell::Zsh => script.replacen("_quorate() {", ZSH, 1),
        Shell::Fish => format!("{script}{FISH}"),
        _ => script.to_owned(),
    }
}

/// Marks an option whose value is no file. fish would offer files for it, whatever the reply to the query is.
pub fn with_hint(arg: Arg) -> Arg {
    let is_text = arg.get_action().takes_values() && value_of(&arg) == Expected::Text;
    if is_text { arg.value_hint(ValueHint::Other) } else { arg }
}

/// Returns the reply to a script's query. The last of `words` is at the cursor.
pub fn reply(mut program: Command, words: &[String]) -> String {
    program.build();
    let mut words = rejoin(words);
    let mut current = words.pop().unwrap_or_default();
    if let Some((option, value)) = current.split_once('=').filter(|_| current.starts_with("--")) {
        words.push(option.to_owned());
        current = value.to_owned();
    }

    let contexts = ContextFile::read().into_iter().flat_map(|file| file.contexts.into_keys());
    let candidates: Vec<String> = match expected(&program, &words, &current) {
        Expected::Generated => return "generated\n".to_owned(),
        Expected::File => return "files\n".to_owned(),
        Expected::Subtree if current.starts_with("file:") => return "files\n".to_owned(),
        Expected::Subtree if !current.contains(':') => contexts.map(|name| name + ":/").collect(),
        Expected::Subtree | Expected::Text => Vec::new(),
        Expected::Context => contexts.collect(),
        Expected::ContextOrNone => contexts.chain([NO_CONTEXT.to_owned()]).collect(),
    };
    let lines = candidates.into_iter().filter(|word| word.starts_with(&current)).map(|word| word + "\n");
    format!("words\n{}", lines.collect::<String>())
}

/// Joins the words that bash has split at `:` and `=`.
fn rejoin(parts: &[String]) -> Vec<String> {
    let (mut words, mut follows_separator) = (Vec::<String>::new(), false);
    for part in parts {
        let is_separator = !part.is_empty() && part.trim_matches([':', '=']).is_empty();
        match words.last_mut() {
            Some(word) if is_separator || follows_separator => word.push_str(part),
            Some(_) | None => words.push(part.clone()),
        }
        follows_separator = is_separator;
    }
    words
}

fn expected(program: &Command, before: &[String], current: &str) -> Expected {
    let shared = ConnectionArgs::augment_args(Command::new("shared"));
    let (mut command, mut form, mut operands) = (program, None, 0);

    let mut words = before.iter();
    while let Some(word) = words.next() {
        let is_first = std::ptr::eq(command, program);

        // The plugin's `--context` is that of kubectl, and after `--` comes another program.
        if is_first && word == "kubectl" || word == "--" && form.is_none() {
            return Expected::Generated;
        }
        if word.starts_with('-') && word != "-" {
            let own = form.and_then(|form| shell_option(form, word));
            if let Some(value) = own.or_else(|| option(command, word)).or_else(|| option(&shared, word))
                && words.next().is_none()
            {
                return value;
            }
        } else if form.is_none() && (command.get_name() == "shell" || is_first && is_shortcut(word)) {
            command = program.find_subcommand("shell").expect("the program has a shell");
            form = COMMANDS.iter().find(|form| form.name == word);
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else {
            operands += 1;
        }
    }

    if current.starts_with('-') {
        return Expected::Generated;
    }
    match (form.map(|form| form.verb), command.get_bin_name(), operands) {
        (Some(Verb::Import), _, 0) | (Some(Verb::Export), _, 1) => Expected::File,
        (Some(Verb::Copy | Verb::Diff | Verb::Export | Verb::Import), _, 0 | 1) => Expected::Subtree,
        (Some(_), ..) => Expected::Text,
        (None, Some("quorate context use"), 0) => Expected::ContextOrNone,
        (None, Some("quorate context remove"), 0) => Expected::Context,
        (None, ..) => command.get_positionals().nth(operands).map_or(Expected::Generated, value_of),
    }
}

/// Returns the value that follows `word`; `None` if that is not an option with a value.
fn option(command: &Command, word: &str) -> Option<Expected> {
    let arg = command.get_arguments().find(|arg| match word.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| word == format!("-{short}")),
    })?;
    arg.get_action().takes_values().then(|| value_of(arg))
}

/// The same for a command of the shell.
fn shell_option(form: &CommandSpec, word: &str) -> Option<Expected> {
    let option = form.option(&word[1..]).filter(|option| option.takes_value())?;
    Some(if option.takes_file() { Expected::File } else { Expected::Text })
}

fn value_of(arg: &Arg) -> Expected {
    // Lists are commands or settings, which may name files.
    let is_list = arg.is_positional() && matches!(arg.get_action(), clap::ArgAction::Append);
    match arg.get_value_hint() {
        ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath => Expected::File,
        _ if arg.get_id() == "context" => Expected::ContextOrNone,
        _ if is_list || !arg.get_possible_values().is_empty() => Expected::Generated,
        _ => Expected::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_expected_only_where_a_command_takes_one() {
        let mut program = crate::program();
        program.build();
        for (kind, lines) in [
            (
                Expected::Text,
                "ls /,shell zk1 get -s /,--server a : 1 lock /,undo --to 5m /,tenant add a --path /",
            ),
            (
                Expected::File,
                "import ,export --at 5m /a ,set /a --file ,ls --tls-ca ,snapshot save ,log dump ",
            ),
            (Expected::Subtree, "cp ,diff prod : /a ,import - ,export "),
            (Expected::ContextOrNone, "--context ,queue --context ,ls / --context p,context use "),
            (Expected::Context, "context rm "),
            (Expected::Generated, ",queue ,ls -,lock /a -- ,kubectl --context ,completions ,shell --color "),
        ] {
            for line in lines.split(',') {
                let words = rejoin(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
                let (current, before) = words.split_last().expect("a split has a part");
                assert_eq!(expected(&program, before, current), kind, "{line}");
            }
        }
    }
}
