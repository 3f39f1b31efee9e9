//! `quorate bench`: measures throughput and latency of servers, also in comparison with Apache ZooKeeper.
//!
//! Invariants:
//! * it works with every server that speaks ZooKeeper's client protocol;
//! * the exit status is a failure if a request failed or was lost;
//! * after Ctrl-C the results so far are printed, and the created nodes are removed.
//!
//! See also: elections and clusters under load (`tests/figures`).

mod compare;
mod lock;
mod run;
mod storm;

use std::error::Error as _;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, Command};
use quorate_bench::{LoadArgs, Targets};
pub use quorate_client::connection;
use quorate_client::diagnosis::open_or_diagnose;
use tokio::runtime::Builder;

use compare::CompareArgs;
use run::{Run, measure};
use storm::StormArgs;

use crate::INTERRUPTED;
use crate::arguments::time::parse_duration;
use crate::connection::{ConnectionArgs, Endpoint};
use crate::terminal::output::say;

const EXAMPLES: &str = "\
Examples:
  quorate bench                                     reads, 50 connections × 16
  quorate bench --mix read=9,set=1 --duration 30    nine reads to a set
  quorate bench --mix set --connections 1 --pipeline 1 --json
  quorate bench --mix set --connections 1 --keys 1 --watchers 1000
  quorate bench storm expiry --sessions 5000        sessions that expire at once
  quorate bench compare --zookeeper apache-zookeeper-3.10.0-bin/lib";

/// Arguments of `quorate bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, after_help = EXAMPLES, mut_args = accept_units)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: Option<BenchCommand>,
    #[command(flatten)]
    load: LoadArgs,
    /// Duration of the load before the measurement, such as 30s or 2m.
    #[arg(long, value_name = "SECONDS", default_value_t = 1, value_parser = clap::value_parser!(u64).range(0..=86_400))]
    warm_up: u64,
    /// Duration of the measurement, such as 30s or 2m.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    duration: u64,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum BenchCommand {
    /// Compare Quorate with Apache ZooKeeper, or with another Quorate, on this machine.
    Compare(Box<CompareArgs>),
    /// Hold the sessions of one member in the storm failover.
    #[command(hide = true)]
    Crowd(Box<quorate_bench::storm::CrowdArgs>),
    /// Measure how often a lock changes hands.
    Lock(Box<lock::LockArgs>),
    /// Put servers through a storm, such as thousands of sessions that expire at once.
    Storm(Box<StormArgs>),
}

/// Lets an option in `SECONDS` take any duration. Its own parser still checks the range.
fn accept_units(option: Arg) -> Arg {
    if option.get_value_names().is_none_or(|names| names != ["SECONDS"]) {
        return option;
    }
    let number = Arg::new("seconds").value_parser(option.get_value_parser().clone());
    option.value_name("DURATION").value_parser(move |text: &str| {
        let duration = parse_duration(text)?;
        if duration.subsec_nanos() != 0 {
            return Err("expected whole seconds".to_owned());
        }
        let range = Command::new("range").no_binary_name(true).arg(&number);
        match range.try_get_matches_from([duration.as_secs().to_string()]) {
            Ok(_) => Ok(duration.as_secs()),
            Err(error) => Err(format!("{} seconds", error.source().unwrap_or(&error))),
        }
    })
}

/// Runs the first requests of a load. If no server opens a session, the error says why.
async fn prepare<T>(
    endpoint: &Endpoint,
    first: impl AsyncFnOnce(Targets) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    crate::connection::note_chroot(&endpoint.servers);
    let targets =
        Targets::new(endpoint.servers.clone(), endpoint.transport.clone(), endpoint.ensemble().auths);
    open_or_diagnose(&endpoint.transport, &endpoint.servers.hosts(), first(targets), |_| {}).await
}

/// Runs `quorate bench`.
pub fn run(args: &BenchArgs) -> anyhow::Result<ExitCode> {
    if let Some(notice) = quorate_server::UNOPTIMIZED_NOTICE {
        eprintln!("quorate bench: {notice}");
    }
    quorate_server::raise_open_files();
    let runtime =
        Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    match &args.command {
        Some(BenchCommand::Compare(compare)) => return runtime.block_on(compare::run(compare)),
        Some(BenchCommand::Crowd(crowd)) => return runtime.block_on(crowd.run()).map(|()| ExitCode::SUCCESS),
        Some(BenchCommand::Lock(lock)) => return runtime.block_on(lock::run(lock)),
        Some(BenchCommand::Storm(storm)) => return runtime.block_on(storm::run(storm)),
        None => {}
    }

    let Run { measured, is_interrupted } = runtime.block_on(measure(args))?;
    let Some(measured) = measured else { return Ok(ExitCode::from(INTERRUPTED)) };
    if args.json {
        say!("{}", measured.to_json())?;
    } else {
        say!("{measured}")?;
    }

    Ok(match measured.counts.errors.is_empty() {
        _ if is_interrupted => ExitCode::from(INTERRUPTED),
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}
