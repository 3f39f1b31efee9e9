//! `quorate group`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::process::ExitCode;

use quorate_recipes::{Group, GroupChange};
use serde_json::{Value, json};

use super::child::UserCommand;
use super::context::{CommonArgs, help, own_name, printable, with_data};

const EXAMPLES: &str = "
  quorate group join /groups/web --name web1 --data 10.0.0.1:80 -- ./server
  quorate group list /groups/web
  quorate group watch /groups/web --json
  quorate group delete /groups/web";

/// Arguments of `quorate group`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate group"))]
pub struct GroupArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Be a member while a command runs.
    #[command(after_help = help(EXAMPLES, "group join"))]
    Join {
        #[command(flatten)]
        common: CommonArgs,
        /// The member's name [default: HOST:PID].
        #[arg(long)]
        name: Option<String>,
        /// The member's data, such as its address.
        #[arg(long, default_value = "", hide_default_value = true)]
        data: OsString,
        /// The command.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Print the members with their data.
    #[command(after_help = help(EXAMPLES, "group list"))]
    List(CommonArgs),
    /// Print the members, and then each one that joins or leaves.
    #[command(after_help = help(EXAMPLES, "group watch"))]
    Watch(CommonArgs),
    /// Delete a group, which stops the commands of its members.
    #[command(after_help = help(EXAMPLES, "group delete"))]
    Delete(CommonArgs),
}

/// Runs `quorate group`.
pub fn run(args: &GroupArgs) -> ExitCode {
    let (Action::Join { common, .. } | Action::List(common) | Action::Watch(common) | Action::Delete(common)) =
        &args.action;
    common.run(async |context| {
        let group = Group::new(&context.session, &context.path);
        match &args.action {
            Action::Join { name, data, command, .. } => {
                let name = name.clone().unwrap_or_else(own_name);
                let guard = context.wait(group.join(&name, data.as_bytes())).await?;
                UserCommand::guarded(command, &guard).run(context).await
            }
            Action::List(_) => {
                for (name, data) in context.wait(group.members()).await? {
                    context.print(line_of(&name, &data))?;
                }
                Ok(0)
            }
            Action::Watch(_) => context.follow(group.changes(), line_of_change).await,
            Action::Delete(_) => context.wait(group.delete()).await.map(|()| 0),
        }
    })
}

fn line_of(name: &str, data: &[u8]) -> (String, Value) {
    (format!("{}\t{}", printable(name.as_bytes()), printable(data)), with_data(json!({"name": name}), data))
}

fn line_of_change(change: GroupChange) -> (String, Value) {
    let (word, (text, mut json)) = match change {
        GroupChange::Joined { name, data } => ("joined", line_of(&name, &data)),
        GroupChange::Left { name } => ("left", (printable(name.as_bytes()), json!({"name": name}))),
    };
    json["change"] = word.into();
    (format!("{word}\t{text}"), json)
}
