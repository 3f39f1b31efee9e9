//! The shell's commands as commands of the program: `quorate ls /`.
//!
//! Invariants:
//! * the definitions here serve help, manual pages and completions; the shell parses the words itself.
//!
//! See also: rewriting the command line (`command_line`).

use clap::{Arg, ArgAction, Args as _, Command, Subcommand as _, ValueHint};

use super::command_table::{COMMANDS, CommandSpec, OptionSpec, Verb};
use crate::connection::ConnectionArgs;

/// Returns whether this is a command of the shell, and not one of the program itself.
pub fn is_shortcut(name: &str) -> bool {
    let is_taken = crate::program::Command::has_subcommand(name) || ["help", "version"].contains(&name);
    !is_taken && COMMANDS.iter().any(|form| form.name == name)
}

/// Returns the shortcuts that help lists: those that are of use as the only command of a session.
pub fn listed() -> impl Iterator<Item = &'static CommandSpec> {
    use Verb::{AddAuth, AddWatch, Close, Connect, GetEphemerals, PrintWatches, Quit, Redo, RemoveWatches};
    let needs_more =
        [AddAuth, AddWatch, Close, Connect, GetEphemerals, PrintWatches, Quit, Redo, RemoveWatches];
    COMMANDS.iter().filter(move |form| is_shortcut(form.name) && !needs_more.contains(&form.verb))
}

/// Returns the definition of a shortcut.
pub fn definition(form: &CommandSpec) -> Command {
    let (first, rest) = form.about.split_at(1);
    let command = Command::new(form.name)
        .args(form.options.iter().filter_map(option))
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).help("print JSON"));
    ConnectionArgs::augment_args(command)
        .about(first.to_uppercase() + rest)
        .long_about(None)
        .override_usage(crate::arguments::help_layout::wrap_usage(
            &format!("quorate {}", form.short_usage()),
            "Usage: ".len(),
        ))
        .after_help(format!("Short for `quorate shell {}`, whose other options apply, too.", form.name))
}

/// Returns `None` for a long option with one dash, which clap cannot describe. The usage line has those.
fn option(spec: &OptionSpec) -> Option<Arg> {
    let arg = Arg::new(spec.dashed).help(spec.about);
    let arg = if spec.takes_value() { arg.value_name("VALUE") } else { arg.action(ArgAction::SetTrue) };
    let arg = if spec.takes_file() { arg.value_hint(ValueHint::AnyPath) } else { arg };
    match spec.dashed.strip_prefix("--") {
        Some(long) => Some(arg.long(long)),
        None => Some(arg.short(spec.name().parse::<char>().ok()?)),
    }
}
