//! `quorate completions` and `quorate man`: completion scripts and manual pages.
//!
//! In: the definition of the arguments. Out: a script for a shell, pages in troff.
//!
//! Invariants:
//! * both are generated from the argument definitions, and so are always complete;
//! * neither has internal options.
//!
//! See also: the arguments (`program`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::builder::Resettable::Reset;
use clap::{Arg, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::arguments::completion;
use crate::terminal::output;

/// Arguments of `quorate completions`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate completions bash > /etc/bash_completion.d/quorate
  quorate completions zsh > ~/.zfunc/_quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish")]
pub struct CompletionsArgs {
    /// Shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
    /// For the scripts: print the candidates for the last of these words.
    #[arg(last = true, hide = true)]
    words: Vec<String>,
}

/// Arguments of `quorate man`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate man --dir /usr/local/share/man/man1        installs all pages: `man quorate-shell`
  quorate man | man -l -
  quorate man log cut | man -l -")]
pub struct ManArgs {
    /// A subcommand, such as `log cut` [default: the program itself].
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
    /// Write the pages of the program and all subcommands into this directory.
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    dir: Option<PathBuf>,
}

/// Prints the script for a shell.
pub fn completions(args: &CompletionsArgs, program: Command) -> anyhow::Result<ExitCode> {
    let program = crate::arguments::command_groups::with_aliases(program);
    match args.words.is_empty() {
        true => output::print(&script(args.shell, &program))?,
        false => output::print(completion::reply(program, &args.words).as_bytes())?,
    }
    Ok(ExitCode::SUCCESS)
}

fn script(shell: Shell, program: &Command) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut without_hidden(program), "quorate", &mut script);
    if shell == Shell::Fish {
        script.extend(fish_words(program).into_bytes());
    }
    completion::with_query(shell, &String::from_utf8_lossy(&script)).into_bytes()
}

/// Returns a copy of a command without its hidden options, which the generated scripts would offer.
fn without_hidden(command: &Command) -> Command {
    // Names must be static. The process ends after it has printed the script.
    let name: &str = command.get_name().to_owned().leak();
    // An option may require or exclude a hidden one or a group, which the copy lacks.
    let detach = |arg: &Arg| arg.clone().requires(Reset).conflicts_with(Reset);
    let mut copy = Command::new(name)
        .args(command.get_arguments().filter(|arg| !arg.is_hide_set()).map(detach).map(completion::with_hint))
        .subcommands(command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(without_hidden))
        .disable_help_subcommand(command.is_disable_help_subcommand_set());
    if let Some(about) = command.get_about() {
        copy = copy.about(about.clone());
    }
    if command.get_version().is_some() {
        copy = copy.version(env!("CARGO_PKG_VERSION"));
    }
    copy
}

/// Returns completions for positional arguments with fixed values: the generated script for fish only completes
/// options, and would offer files.
fn fish_words(program: &Command) -> String {
    let mut lines = String::new();
    for command in program.get_subcommands() {
        let words = command.get_positionals().flat_map(Arg::get_possible_values);
        let words: Vec<String> = words.map(|word| word.get_name().to_owned()).collect();
        if !words.is_empty() {
            let (name, words) = (command.get_name(), words.join(" "));
            lines += &format!(
                "complete -c quorate -n \"__fish_quorate_using_subcommand {name}\" -f -a \"{words}\"\n"
            );
        }
    }
    lines
}

/// Prints a page for `man`, or writes all pages.
pub fn man(args: &ManArgs, mut program: Command) -> anyhow::Result<ExitCode> {
    match &args.dir {
        None => output::print(&page(program, &args.command)?)?,
        Some(dir) => {
            fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
            program.build();
            write_pages(&program, dir)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the pages of a command and its subcommands, such as `quorate-log-cut.1`.
fn write_pages(command: &Command, dir: &Path) -> anyhow::Result<()> {
    let page = Man::new(command.clone());
    page.generate_to(dir)
        .with_context(|| format!("cannot write {}", dir.join(page.get_filename()).display()))?;
    let mut subcommands =
        command.get_subcommands().filter(|sub| sub.get_name() != "help" && !sub.is_hide_set());
    subcommands.try_for_each(|sub| write_pages(sub, dir))
}

/// Returns the manual page of a subcommand, or of the program.
fn page(mut program: Command, path: &[String]) -> anyhow::Result<Vec<u8>> {
    // Sets the full names of subcommands, such as quorate-log-cut.
    program.build();
    let mut command = program;
    for name in path {
        let found = command.get_subcommands().find(|one| one.get_name() == name).cloned();
        let Some(found) = found else { bail!("unknown command `{} {name}`", command.get_name()) };
        command = found;
    }
    let mut page = Vec::new();
    Man::new(command).render(&mut page).context("cannot write the page")?;
    Ok(page)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _, ValueEnum as _};

    use super::*;
    use crate::arguments::command_line;
    use crate::commands::shell::command::split;
    use crate::program::Arguments;

    fn walk(command: &Command, visit: &mut impl FnMut(&Command)) {
        // What prints help needs no examples.
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help" && !sub.is_hide_set()) {
            visit(sub);
            walk(sub, visit);
        }
    }

    /// Returns the lines of help that are examples.
    fn examples(command: &Command) -> Vec<String> {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let (_, examples) = help.split_once("Examples:\n").unwrap_or_default();
        let lines = examples.lines().map(str::trim).take_while(|line| !line.is_empty());
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn every_subcommand_has_examples() {
        let mut program = Arguments::command();
        program.build();
        let mut without = Vec::new();
        walk(&program, &mut |command| {
            let name = command.get_bin_name().unwrap_or_default();
            if !examples(command).iter().any(|line| line.contains(name)) {
                without.push(name.to_owned());
            }
        });
        assert_eq!(without, Vec::<String>::new());
    }

    #[test]
    fn every_example_is_a_command_line() {
        let mut program = Arguments::command();
        program.build();
        let mut count = 0;
        walk(&program, &mut |command| {
            for line in examples(command) {
                // Two blanks begin a remark; comments, pipes and files belong to the shell.
                let line = line.split("  ").next().unwrap_or_default();
                let line = line.split([' ']).take_while(|word| !["#", "|", "<", ">"].contains(word));
                let line = line.collect::<Vec<_>>().join(" ");
                let Some(at) = line.find("quorate ") else { continue };
                let words = split(&line[at..]).into_iter().map(Into::into).collect();
                let parsed = Arguments::try_parse_from(command_line::own_form(words, &program));
                assert!(parsed.is_ok(), "{line}: {}", parsed.expect_err("it is not ok"));
                count += 1;
            }
        });
        assert!(count > 20, "{count}");
    }

    #[test]
    fn clap_definition_is_valid() {
        crate::program().debug_assert();
    }

    #[test]
    fn man_pages_and_completions_include_subcommands() {
        let page = |path: &[&str]| {
            let path: Vec<String> = path.iter().map(ToString::to_string).collect();
            page(Arguments::command(), &path).map(|page| String::from_utf8(page).expect("it is text"))
        };
        let whole = page(&[]).expect("there is one");
        assert!(whole.contains(".TH quorate 1") && whole.contains("quorate\\-shell(1)"), "{whole}");
        let shell = page(&["shell"]).expect("there is one");
        assert!(shell.contains(".TH quorate\\-shell 1") || shell.contains(".TH quorate-shell 1"), "{shell}");
        assert!(shell.contains("getAllChildrenNumber"), "{shell}");
        assert!(page(&["log", "cut"]).is_ok());
        assert_eq!(
            page(&["nothing"]).expect_err("there is none").to_string(),
            "unknown command `quorate nothing`"
        );

        let words = "complete -c quorate -n \"__fish_quorate_using_subcommand completions\" -f \
                     -a \"bash elvish fish powershell zsh\"\n";
        assert_eq!(fish_words(&Arguments::command()), words);
        let program = Arguments::command();
        for kind in Shell::value_variants() {
            let script = String::from_utf8(script(*kind, &program)).expect("it is text");
            assert!(script.contains("completions") && script.contains("sasl-user"), "{kind}");
            assert!(
                script.contains("strict") && !script.contains("stop-with-stdin"),
                "{kind}: it is internal"
            );
        }
    }

    #[test]
    fn options_stand_below_the_heading_that_they_belong_to() {
        let shared = <crate::connection::ConnectionArgs as clap::Args>::augment_args(Command::new("shared"));
        let mut wrong = Vec::new();
        let program = crate::program().mut_subcommands(|command| match command.get_name() {
            // The plugin has the options of kubectl.
            "kubectl" => Command::new("kubectl"),
            _ => command,
        });
        walk(&program, &mut |command| {
            for arg in command.get_arguments() {
                let id = arg.get_id();
                let is_shared =
                    id == "client_configuration" || shared.get_arguments().any(|one| one.get_id() == id);
                if is_shared != (arg.get_help_heading() == Some("Connection")) {
                    wrong.push(format!("{} {id}", command.get_name()));
                }
            }
        });
        assert_eq!(wrong, Vec::<String>::new());
    }

    #[test]
    fn all_pages_are_written_by_one_command() {
        let dir = std::env::temp_dir().join(format!("quorate-man-{}", std::process::id()));
        let args = ManArgs { command: Vec::new(), dir: Some(dir.join("man1")) };
        assert_eq!(man(&args, Arguments::command()).expect("the directory is writable"), ExitCode::SUCCESS);
        let entries = fs::read_dir(dir.join("man1")).expect("it was created");
        let name = |entry: std::io::Result<fs::DirEntry>| entry.expect("it is readable").file_name();
        let mut names: Vec<_> = entries.map(|entry| name(entry).to_string_lossy().into_owned()).collect();
        names.sort();
        fs::remove_dir_all(&dir).expect("it is ours");
        let mut commands = vec!["quorate.1".to_owned()];
        let mut program = Arguments::command();
        program.build();
        walk(&program, &mut |command| {
            commands.push(format!("{}.1", command.get_bin_name().unwrap_or_default().replace(' ', "-")));
        });
        commands.sort();
        assert_eq!(names, commands);
    }
}
