//! `quorate bench storm`: puts running servers through a storm.
//!
//! Invariants:
//! * the nodes of a storm are removed at its end, also after an error or Ctrl-C.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use quorate_bench::Memory;
use quorate_bench::storm::{SizeArgs, Storm, StormRun};

use super::run::Signals;
use crate::connection::ConnectionArgs;
use crate::terminal::output::{Interrupted, say};

const EXAMPLES: &str = "\
Examples:
  quorate bench storm expiry --sessions 5000
  quorate bench storm large-node --pids 4711 --json    with the peak memory of that process

A storm can stall the servers: do not aim it at an ensemble in production.";

/// Arguments of `quorate bench storm`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_args = super::accept_units)]
pub struct StormArgs {
    /// The storm to run.
    #[arg(value_enum)]
    storm: Storm,
    /// Processes of all servers, if they run on this machine: their memory is reported, too.
    #[arg(long, value_delimiter = ',', value_name = "PID,…")]
    pids: Vec<u32>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    sizes: SizeArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate bench storm`.
pub async fn run(args: &StormArgs) -> anyhow::Result<ExitCode> {
    let storm = args.storm;
    if storm.kills() {
        bail!("the storm {storm} kills a server; use quorate bench compare --storm {storm} --members 3");
    }
    let plan = args.sizes.plan(&[storm])?[0];
    for pid in &args.pids {
        anyhow::ensure!(cfg!(target_os = "linux"), "--pids needs Linux");
        Memory::of(*pid).with_context(|| format!("--pids: {pid} is not a process on this machine"))?;
    }

    let endpoint = args.connection.resolve()?;
    let mut signals = Signals::listen()?;
    let run =
        super::prepare(&endpoint, async |targets| StormRun::new(plan, targets, args.pids.clone()).await)
            .await?;
    let measured = tokio::select! {
        measured = plan.within_time_limit(run.measure()) => measured,
        () = signals.recv() => {
            eprintln!("\nquorate bench: removing nodes; press Ctrl-C again to keep them");
            Err(Interrupted.into())
        }
    };

    // A second signal abandons the removal.
    let removed = tokio::select! {
        removed = run.nodes.remove() => removed,
        () = signals.recv() => Err(anyhow::anyhow!(run.nodes.cleanup_hint())),
    };
    if let Err(left) = &removed {
        eprintln!("quorate bench: {left:#}");
    }

    let figures = measured?;
    if args.json {
        say!("{}", figures.to_json())?;
    } else {
        say!("{figures}")?;
    }
    Ok(if removed.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
