//! The shapes of load that break ensembles, such as mass expiry and herds of watchers.
//!
//! Invariants:
//! * the storms here only send requests; a server is killed only by `compare`, which started it.
//!
//! See also: storms on servers that `compare` starts (`compare::storms`).

mod bystander;
mod clickhouse;
mod crowd;
mod crowd_process;
mod failover;
mod figures;
mod flood;
mod herd;
mod plan;
mod reconnect;
mod session;
mod session_end;
mod watches;

use std::sync::Arc;

pub use crowd_process::CrowdArgs;
pub(crate) use failover::failover;
pub use figures::{Better, Figure, Figures, Recovery};
pub use plan::{SizeArgs, Storm, StormPlan};
pub(crate) use reconnect::reconnect;

use super::memory::{Memory, to_mib};
use super::nodes::Nodes;
use crate::Targets;

/// A storm, with its nodes and the processes of its servers.
pub struct StormRun {
    plan: StormPlan,
    pub nodes: Nodes,
    /// Empty if the processes are unknown.
    pids: Vec<u32>,
}

impl StormRun {
    /// Creates the root node of a storm.
    pub async fn new(plan: StormPlan, targets: Targets, pids: Vec<u32>) -> anyhow::Result<StormRun> {
        let targets = Arc::new(targets);

        // Each session of ClickHouse's mix writes below a node of its own. The bystander needs one node.
        let (keys, clients) = match plan.storm {
            Storm::Clickhouse => (0, plan.sessions),
            Storm::Expiry | Storm::Close | Storm::Reconnect | Storm::Restart => (0, 1),
            Storm::Watches | Storm::Failover | Storm::LargeNode | Storm::LargeList | Storm::Flood => {
                (plan.nodes, 1)
            }
        };
        let nodes = Nodes::new(&targets, &targets.chroot, keys, clients).await?;
        Ok(StormRun { plan, nodes, pids })
    }

    /// Runs a storm that kills no server.
    pub async fn measure(&self) -> anyhow::Result<Figures> {
        let mut figures = match self.plan.storm {
            Storm::Expiry | Storm::Close => session_end::measure(self).await?,
            Storm::Watches => watches::measure(self).await?,
            Storm::LargeNode | Storm::LargeList => herd::measure(self).await?,
            Storm::Clickhouse => clickhouse::measure(self).await?,
            Storm::Flood => flood::measure(self).await?,
            Storm::Failover | Storm::Reconnect | Storm::Restart => {
                unreachable!("only `compare` runs the storms that kill")
            }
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
