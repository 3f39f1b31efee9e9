//! `quorate queue`.

use std::ffi::OsString;
use std::process::ExitCode;

use quorate_recipes::Queue;
use serde_json::json;

use super::child::UserCommand;
use super::context::{CommonArgs, Stop, help, parse_path, run_with_data, warn};

const EXAMPLES: &str = "
  quorate queue push /queues/mail hello
  quorate queue push /queues/mail < message.txt
  quorate queue take /queues/mail -- sendmail -t     delivered again unless the command succeeds
  quorate queue take /queues/mail --failed-to /queues/failed-mail -- sendmail -t
  quorate queue count /queues/mail";

/// Arguments of `quorate queue`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate queue"))]
pub struct QueueArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Append an element.
    #[command(after_help = help(EXAMPLES, "queue push"))]
    Push {
        #[command(flatten)]
        common: CommonArgs,
        /// The element, or - for standard input [default: -].
        data: Option<OsString>,
    },
    /// Wait for an element, and print it or pass it to a command.
    #[command(after_help = help(EXAMPLES, "queue take"))]
    Take {
        #[command(flatten)]
        common: CommonArgs,
        /// If the command fails, move the element to the end of this queue, which may be its own [default: it stays first].
        #[arg(long, value_name = "PATH", value_parser = parse_path, requires = "command")]
        failed_to: Option<String>,
        /// The command, which gets the element on standard input. Its success confirms the element.
        #[arg(last = true)]
        command: Vec<OsString>,
    },
    /// Print the number of elements, including those that are being worked on.
    #[command(after_help = help(EXAMPLES, "queue count"))]
    Count(CommonArgs),
}

/// Runs `quorate queue`.
pub fn run(args: &QueueArgs) -> ExitCode {
    match &args.action {
        Action::Push { common, data } => run_with_data(common, data.as_ref(), async |context, data| {
            let queue = Queue::new(&context.session, &context.path);
            context.wait(queue.push(&data)).await.map(|()| 0)
        }),
        Action::Count(common) => common.run(async |context| {
            let queue = Queue::new(&context.session, &context.path);
            let count = context.wait(queue.count()).await?;
            context.print((count.to_string(), json!({"count": count})))?;
            Ok(0)
        }),
        Action::Take { common, failed_to, command } => common.run(async |context| {
            context.note_chroot();
            let queue = Queue::new(&context.session, &context.path);
            let delivery = match common.is_immediate() {
                true => context
                    .wait(queue.try_take())
                    .await?
                    .ok_or_else(|| Stop::TimedOut(context.path.clone()))?,
                false => context.wait(queue.take()).await?,
            };

            // Once the element is taken, `--timeout` must not cancel its confirmation.
            context.clear_timeout();
            if command.is_empty() {
                context.print_data(delivery.data(), json!({}))?;
            } else {
                let command = UserCommand {
                    input: Some(delivery.data()),
                    ..UserCommand::guarded(command, delivery.guard())
                };
                let status = command.run(context).await?;

                // Without a confirmation, the element is delivered again after this session has closed.
                if status != 0 {
                    match failed_to {
                        // The element is not to blame.
                        _ if context.is_interrupted => {}
                        Some(path) => context.wait(delivery.move_to(path)).await?,
                        None => warn("the command failed, so its element will be delivered again; --failed-to moves it aside"),
                    }
                    return Ok(status);
                }
            }
            context.wait(delivery.confirm()).await.map(|()| 0)
        }),
    }
}
