//! `quorate bench storm`: the shapes of load that break ensembles, such as mass expiry and herds of watchers.
//!
//! Invariants:
//! * the storms here only send requests; a server is killed only by `compare`, which started it;
//! * the nodes of a storm are removed at its end, also after an error or Ctrl-C.
//!
//! See also: storms on servers that `compare` starts (`compare::storms`).

mod bystander;
mod clickhouse;
mod crowd;
mod figures;
mod herd;
mod plan;
mod session;
mod session_end;
mod watches;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail};

pub use figures::{Better, Figure, Figures, Recovery};
pub use plan::{SizeArgs, Storm, StormPlan};
pub use watches::failover;

use super::memory::{Memory, to_mib};
use super::nodes::Nodes;
use super::run::Signals;
use crate::connect_string::ConnectString;
use crate::output::{Interrupted, say};
use crate::transport::{Targets, TransportArgs};
use quorate_admin::transport::Transport;

const EXAMPLES: &str = "\
Examples:
  quorate bench storm expiry --sessions 5000
  quorate bench storm large-node --pids 4711 --json    with the peak memory of that process

A storm can stall the servers: do not aim it at an ensemble in production.";

/// Arguments of `quorate bench storm`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct StormArgs {
    /// The storm to run.
    #[arg(value_enum)]
    storm: Storm,
    /// Servers as `host:port,…[/chroot]`; sessions are distributed over them.
    #[arg(long, default_value = "localhost:2181", value_name = "HOSTS")]
    server: String,
    /// Processes of all servers, if they run on this machine: their memory is reported, too.
    #[arg(long, value_delimiter = ',', value_name = "PID,…")]
    pids: Vec<u32>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    sizes: SizeArgs,
    #[command(flatten)]
    transport: TransportArgs,
}

/// A storm, with its nodes and the processes of its servers.
pub struct StormRun {
    plan: StormPlan,
    nodes: Nodes,
    /// Empty if the processes are unknown.
    pids: Vec<u32>,
}

impl StormRun {
    /// Creates the root node of a storm on the servers of a connect string.
    pub async fn new(
        plan: StormPlan,
        servers: &str,
        transport: Transport,
        pids: Vec<u32>,
    ) -> anyhow::Result<StormRun> {
        let servers = ConnectString::parse(servers)?;
        let targets = Arc::new(Targets { hosts: servers.hosts(), transport });

        // Each session of ClickHouse's mix writes below a node of its own. The bystander needs one node.
        let (keys, clients) = match plan.storm {
            Storm::Clickhouse => (0, plan.sessions),
            Storm::Expiry | Storm::Close | Storm::Restart => (0, 1),
            Storm::Watches | Storm::Failover | Storm::LargeNode | Storm::LargeList => (plan.nodes, 1),
        };
        let nodes = Nodes::new(&targets, &servers.chroot, keys, clients).await?;
        Ok(StormRun { plan, nodes, pids })
    }

    /// Runs a storm that kills no server.
    pub async fn measure(&self) -> anyhow::Result<Figures> {
        let mut figures = match self.plan.storm {
            Storm::Expiry | Storm::Close => session_end::measure(self).await?,
            Storm::Watches => watches::measure(self).await?,
            Storm::LargeNode | Storm::LargeList => herd::measure(self).await?,
            Storm::Clickhouse => clickhouse::measure(self).await?,
            Storm::Failover | Storm::Restart => unreachable!("only `compare` runs the storms that kill"),
        };
        if let Some(peak) = self.memory()?.iter().map(|memory| memory.peak).max() {
            figures.add(Figure::PeakMemory, to_mib(peak));
        }
        Ok(figures)
    }

    /// Returns the memory of each known process.
    fn memory(&self) -> anyhow::Result<Vec<Memory>> {
        self.pids.iter().map(|pid| Memory::of(*pid)).collect()
    }
}

/// Runs `quorate bench storm`.
pub async fn run(args: &StormArgs) -> anyhow::Result<ExitCode> {
    let storm = args.storm;
    if matches!(storm, Storm::Failover | Storm::Restart) {
        bail!("the storm {storm} kills a server; use quorate bench compare --storm {storm} --members 3");
    }
    let plan = args.sizes.plan(&[storm])?[0];
    for pid in &args.pids {
        Memory::of(*pid).with_context(|| format!("--pids: {pid} is not a process on this machine"))?;
    }

    let mut signals = Signals::listen()?;
    let run = StormRun::new(plan, &args.server, args.transport.read()?, args.pids.clone()).await?;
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
