//! `help` and `help COMMAND`: descriptions of the commands.
//!
//! Invariants:
//! * every command has a description and an example.
//!
//! See also: the help of the program's own arguments (`args`).

use super::command_table::{COMMANDS, CommandSpec, Verb, option_lines};
use super::output::{CommandError, CommandOutput};

const LOCATIONS: &str = "
A subtree is one of:
  /path                  in this ensemble
  CONTEXT:/path          in the ensemble of a context, with its TLS and credentials
  zk://host:port/path    in another ensemble
  file:NAME[#/path]      in an export or a backup; s3://, gs:// and az:// name backups, too
Ephemeral nodes are left out. Only backups and --at show containers and TTL nodes; otherwise they become persistent.";

/// Describes one command, or all of them.
pub fn answer(name: Option<&str>) -> Result<CommandOutput, CommandError> {
    let Some(name) = name else { return Ok(CommandOutput::out(all())) };
    match COMMANDS.iter().find(|form| form.name == name) {
        Some(form) => Ok(CommandOutput::out(of(form))),
        None => Err(format!("Command not found: {name}; `help` lists the commands").into()),
    }
}

/// Describes every command in one line.
fn all() -> String {
    let width = COMMANDS.iter().map(|form| form.name.len()).max().unwrap_or(0);
    let lines = COMMANDS.iter().map(|form| format!("  {:width$}  {}\n", form.name, form.about));
    format!("{}`help COMMAND` shows its options and an example.", lines.collect::<String>())
}

/// Describes one command: its usage, its options, an example.
fn of(form: &CommandSpec) -> String {
    let (usage, options) = (form.short_usage(), option_lines(form.options.iter(), "  ", "  "));
    let has_locations = matches!(form.verb, Verb::Copy | Verb::Diff | Verb::Export | Verb::Import);
    let locations = if has_locations { LOCATIONS } else { "" };
    format!("{usage}\n  {}{options}{locations}\nExample: {}", form.about, example(form.verb))
}

fn example(verb: Verb) -> &'static str {
    match verb {
        Verb::AddAuth => "addauth digest bob:secret",
        Verb::AddWatch => "addWatch -m PERSISTENT /app",
        Verb::Close => "close",
        Verb::Config => "config -c",
        Verb::Connect => "connect zk1:2181,zk2:2181",
        Verb::Copy => "cp /solr zk://other:2181/solr",
        Verb::Create => "create -e -s /app/worker- '{\"port\": 8080}'",
        Verb::Delete => "delete -v 3 /app",
        Verb::DeleteAll => "deleteall /app",
        Verb::DelQuota => "delquota -n /app",
        Verb::Diff => "diff file:backup.gz#/app /app",
        Verb::Digest => "digest bob:secret",
        Verb::Du => "du --depth 2 --nodes /",
        Verb::Edit => "edit /app/config",
        Verb::Export => "export --at 10m /app app.jsonl",
        Verb::Find => "find /app --name 'job-*' --older 7d",
        Verb::Get => "get -s /app",
        Verb::GetAcl => "getAcl /app",
        Verb::GetAllChildrenNumber => "getAllChildrenNumber /app",
        Verb::GetEphemerals => "getEphemerals /app",
        Verb::Help => "help create",
        Verb::History => "history",
        Verb::Import => "import --dry-run app.jsonl /app",
        Verb::ListQuota => "listquota /app",
        Verb::Ls => "ls -R /app",
        Verb::PrintWatches => "printwatches off",
        Verb::Quit => "quit",
        Verb::Reconfig => "reconfig -add 4=zk4:2888:3888;2181 -remove 1",
        Verb::Redo => "redo 3",
        Verb::RemoveWatches => "removewatches /app",
        Verb::Set => "set /app '{\"port\": 8080}'",
        Verb::SetAcl => "setAcl /app world:anyone:r,auth::cdrwa",
        Verb::SetQuota => "setquota -N 1000 /app",
        Verb::Stat => "stat /app",
        Verb::Sync => "sync /app",
        Verb::Tree => "tree --depth 2 /app",
        Verb::Version => "version",
        Verb::WhoAmI => "whoami",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::shell::command::{Input, ParsedCommand, split};
    use crate::commands::shell::hints;

    #[test]
    fn help_examples_parse_without_hints() {
        for form in COMMANDS {
            let words = split(example(form.verb));
            let command = ParsedCommand::parse(&words, Input::Terminal).expect("an example is a command");
            assert_eq!(
                (command.form.verb, command.deprecated, hints::likely_mistake(&command)),
                (form.verb, None, None)
            );
        }
    }

    #[test]
    fn command_is_described_with_its_options() {
        let form = |name| COMMANDS.iter().find(|form| form.name == name).expect("it is there");
        let text = "delete [-v version] path\n  delete a node\n  -v <arg>  expected version\n\
                    Example: delete -v 3 /app";
        assert_eq!(of(form("delete")), text);
        assert_eq!(of(form("quit")), "quit\n  exit the shell\nExample: quit");
        assert!(!of(form("addWatch")).contains('#'));
        let all = all();
        assert!(all.contains("\n  getAcl                show the ACL of a node\n"), "{all}");
        assert_eq!(all.lines().count(), COMMANDS.len() + 1);
    }
}
