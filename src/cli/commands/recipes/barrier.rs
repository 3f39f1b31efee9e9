//! `quorate barrier`.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use quorate_recipes::{Barrier, DoubleBarrier};
use serde_json::json;

use super::child::UserCommand;
use super::context::{CommonArgs, Stop, help};

const EXAMPLES: &str = "
  quorate barrier close /gates/migration
  quorate barrier wait /gates/migration --timeout 10m
  quorate barrier open /gates/migration
  quorate barrier enter /jobs/load --members 4 -- ./load.sh";

/// Arguments of `quorate barrier`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate barrier"))]
pub struct BarrierArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Close a barrier, until a client opens it.
    #[command(after_help = help(EXAMPLES, "barrier close"))]
    Close(CommonArgs),
    /// Open a barrier.
    #[command(after_help = help(EXAMPLES, "barrier open"))]
    Open(CommonArgs),
    /// Wait until a barrier is open.
    #[command(after_help = help(EXAMPLES, "barrier wait"))]
    Wait(CommonArgs),
    /// Wait until all members have entered; with a command, run it and wait until all have finished.
    #[command(after_help = help(EXAMPLES, "barrier enter"))]
    Enter {
        #[command(flatten)]
        common: CommonArgs,
        /// Number of members.
        #[arg(long, value_name = "N")]
        members: NonZeroUsize,
        /// The command, which gets its member's rank in $QUORATE_RANK. If it fails, the other members fail, too.
        #[arg(last = true)]
        command: Vec<OsString>,
    },
}

/// Runs `quorate barrier`.
pub fn run(args: &BarrierArgs) -> ExitCode {
    let (Action::Close(common) | Action::Open(common) | Action::Wait(common) | Action::Enter { common, .. }) =
        &args.action;
    common.run(async |context| {
        if !matches!(args.action, Action::Wait(_)) {
            context.note_chroot();
        }
        let barrier = Barrier::new(&context.session, &context.path);
        match &args.action {
            Action::Close(_) => context.wait(barrier.close()).await?,
            Action::Open(_) => context.wait(barrier.open()).await?,
            // With `--timeout 0`, read the barrier once instead of waiting for it.
            Action::Wait(_) if common.is_immediate() => {
                if context.wait(barrier.is_closed()).await? {
                    return Err(Stop::TimedOut(context.path.clone()).into());
                }
            }
            Action::Wait(_) => context.wait(barrier.wait()).await?,
            Action::Enter { .. } if common.is_immediate() => {
                anyhow::bail!("members cannot meet with --timeout 0")
            }
            Action::Enter { members, command, .. } => {
                let mut barrier = DoubleBarrier::new(&context.session, &context.path, *members);
                let rank = context.wait(barrier.enter()).await?;
                if command.is_empty() {
                    context.print((rank.to_string(), json!({"rank": rank})))?;
                    return Ok(0);
                }

                let command = UserCommand {
                    words: command,
                    variable: ("QUORATE_RANK", rank.to_string()),
                    input: None,
                    guard: None,
                };

                // A member whose command has failed does not leave. Its session ends, which fails the others.
                match command.run(context).await? {
                    0 => context.wait(barrier.leave()).await?,
                    status => return Ok(status),
                }
            }
        }
        Ok(0)
    })
}
