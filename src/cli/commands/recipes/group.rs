//! `quorate group`.

use std::ffi::OsString;
use std::process::ExitCode;

use quorate_recipes::{Error, Group, GroupChange};
use serde_json::{Value, json};

use super::child::UserCommand;
use super::context::{CommonArgs, Context, help, own_name, printable, run_with_data, with_data};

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
        /// The member's name. With --timeout, wait until it is free, as after a crash [default: HOST:PID].
        #[arg(long)]
        name: Option<String>,
        /// The member's data, such as its address, or - for standard input.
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
    let group_of = |context: &Context| Group::new(&context.session, &context.path);
    match &args.action {
        Action::Join { common, name, data, command } => {
            run_with_data(common, Some(data), async |context, data| {
                let name = name.clone().unwrap_or_else(own_name);
                let guard = match common.timeout {
                    Some(limit) if !limit.is_zero() => {
                        context.wait(group_of(context).join_when_free(&name, &data)).await?
                    }
                    Some(_) | None => {
                        context.wait(group_of(context).join(&name, &data)).await.map_err(suggest_timeout)?
                    }
                };
                UserCommand::guarded(command, &guard).run(context).await
            })
        }
        Action::List(common) => common.run(async |context| {
            for (name, data) in context.wait(group_of(context).members()).await? {
                context.print(line_of(&name, &data))?;
            }
            Ok(0)
        }),
        Action::Watch(common) => {
            common.run(async |context| context.follow(group_of(context).changes(), line_of_change).await)
        }
        Action::Delete(common) => common.run(async |context| {
            context.note_chroot();
            context.wait(group_of(context).delete()).await.map(|()| 0)
        }),
    }
}

fn suggest_timeout(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Error::MemberExists(_)) => {
            anyhow::anyhow!("{error}; if it has crashed, --timeout 1m waits for its session to end")
        }
        Some(_) | None => error,
    }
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
