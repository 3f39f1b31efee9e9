//! Compares two Quorate programs whose ensembles take turns under one load.
//!
//! On a shared machine, whole runs of one program differ by half. Slices of under a second give both programs the
//! same disturbances.
//!
//! Invariants:
//! * each load has fresh ensembles, and only one of them has requests in flight;
//! * CPU time includes the pauses, so that work which a server defers, such as a snapshot, counts against that server.
//!
//! See also: whole runs (`loads`), the client of the lock (`lock_client`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::cpu_time::CpuTime;
use super::loads::{STOLEN_MAX, load};
use super::lock_client::LockClient;
use super::product::{EnsembleSetup, Product, Running};
use super::rows::{Row, Value};
use crate::load::{Load, LoadArgs};

/// Duration of a slice: some tens of round trips of a full pipeline.
const SLICE: Duration = Duration::from_millis(300);
/// Maximum duration of a slice in which the second program repeats the work of the first.
const SLICE_MAX: Duration = Duration::from_millis(900);
/// Interval between checks whether a slice is over.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Slices of each program before the measurement.
const WARM_UP_SLICES: u16 = 2;

/// A load under which two programs can take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SlicedLoad {
    /// Reads, 64×16.
    Reads,
    /// Sets, 64×16.
    Sets,
    /// Creates, 64×16.
    Creates,
    /// Sets, 1×1.
    Writer,
    /// Sets, 1×16.
    Pipelined,
    /// A lock with one waiter, by each program's own client.
    Lock,
}

impl SlicedLoad {
    /// Returns the requests, if this program sends them, and the rows of the rate and of the CPU time.
    fn describe(self) -> (Option<LoadArgs>, Row, Row) {
        match self {
            SlicedLoad::Reads => (Some(load("read", 64, 16)), Row::Reads, Row::CpuPerRead),
            SlicedLoad::Sets => (Some(load("set", 64, 16)), Row::Sets, Row::CpuPerSet),
            SlicedLoad::Creates => (Some(load("create", 64, 16)), Row::Creates, Row::CpuPerCreate),
            SlicedLoad::Writer => (Some(load("set", 1, 1)), Row::SetsAlone, Row::CpuPerSetAlone),
            SlicedLoad::Pipelined => (Some(load("set", 1, 16)), Row::SetsPipelined, Row::CpuPerSetPipelined),
            SlicedLoad::Lock => (None, Row::HandOvers, Row::CpuPerHandOver),
        }
    }
}

/// Measures a load on both products, in this number of slices each. Returns the rows in the order of the products.
pub async fn measure(
    load: SlicedLoad,
    products: [&Product; 2],
    place: &EnsembleSetup,
    slices: u16,
) -> anyhow::Result<Vec<Vec<(Row, Value)>>> {
    let (requests, rate_row, cpu_row) = load.describe();
    let start = async |index: usize| {
        let place = EnsembleSetup { dir: place.dir.with_extension(index.to_string()), ..*place };
        Side::start(products[index], &place, requests.as_ref()).await
    };
    let mut sides = [start(0).await?, start(1).await?];
    alternate(&mut sides, WARM_UP_SLICES).await?;

    let snapshots = [sides[0].running.snapshots()?, sides[1].running.snapshots()?];
    let (before, begun) = ([sides[0].totals().await?, sides[1].totals().await?], CpuTime::now()?);
    alternate(&mut sides, slices).await?;
    let after = [sides[0].totals().await?, sides[1].totals().await?];
    let is_disturbed = CpuTime::now()?.stolen_since(begun) > STOLEN_MAX;

    let mut found = Vec::new();
    for (index, side) in sides.into_iter().enumerate() {
        let (before, after, name) = (before[index], after[index], products[index].name());
        let has_snapshot = side.running.snapshots()? != snapshots[index];
        side.stop().await.with_context(|| format!("the load on {name} failed"))?;
        ensure!(after.operations > before.operations, "{name} completed no operation; raise --slices");

        let operations = (after.operations - before.operations) as f64;
        let value = |number| Value { number, has_snapshot, is_disturbed };
        found.push(vec![
            (rate_row, value(operations / (after.loaded - before.loaded).as_secs_f64())),
            (cpu_row, value((after.cpu - before.cpu).as_secs_f64() * 1e6 / operations)),
        ]);
    }
    Ok(found)
}

async fn alternate([first, second]: &mut [Side; 2], slices: u16) -> anyhow::Result<()> {
    for _ in 0..slices {
        first.run_slice(None).await?;
        // With equal times, the faster program would pay for the snapshots of a larger tree.
        second.run_slice(Some(first.totals().await?.operations)).await?;
    }
    Ok(())
}

/// The ensemble of one program, with clients that are paused between the slices.
struct Side {
    clients: Clients,
    running: Running,
    /// Duration of all slices so far.
    loaded: Duration,
}

enum Clients {
    Requests(Load),
    Lock(Box<LockClient>),
}

/// The counters of a [`Side`] since its start.
#[derive(Clone, Copy)]
struct Totals {
    operations: u64,
    loaded: Duration,
    cpu: Duration,
}

impl Side {
    async fn start(
        product: &Product,
        place: &EnsembleSetup,
        requests: Option<&LoadArgs>,
    ) -> anyhow::Result<Side> {
        let running = Running::start(product, place).await?;
        let clients = match requests {
            Some(args) => {
                let mut load = Load::start(args, running.targets().await?).await?;
                load.measure();
                load.pause().await;
                Clients::Requests(load)
            }
            None => Clients::Lock(Box::new(LockClient::start(product, &running).await?)),
        };
        Ok(Side { clients, running, loaded: Duration::ZERO })
    }

    /// Lets the clients run until they have `goal` replies in all, or else for [`SLICE`].
    async fn run_slice(&mut self, goal: Option<u64>) -> anyhow::Result<()> {
        let begun = Instant::now();
        match &mut self.clients {
            Clients::Requests(load) => {
                let (goal, time_max) = goal.map_or((u64::MAX, SLICE), |goal| (goal, SLICE_MAX));
                let goal = goal.max(load.answers() + 1);
                load.resume();
                while load.answers() < goal && begun.elapsed() < time_max {
                    load.pass(POLL_INTERVAL).await?;
                }
                load.pause().await;
            }
            // Polling for the goal would load the servers, and a lock does not grow the tree.
            Clients::Lock(client) => client.run_for(SLICE).await?,
        }
        self.loaded += begun.elapsed();
        Ok(())
    }

    async fn totals(&mut self) -> anyhow::Result<Totals> {
        let operations = match &mut self.clients {
            Clients::Requests(load) => load.answers(),
            Clients::Lock(client) => client.hand_overs().await?,
        };
        Ok(Totals { operations, loaded: self.loaded, cpu: self.running.cpu()? })
    }

    async fn stop(self) -> anyhow::Result<()> {
        match self.clients {
            Clients::Requests(load) => {
                let errors = load.stop_keeping_nodes().await?.counts.errors;
                ensure!(errors.is_empty(), "replies with errors: {errors:?}");
            }
            Clients::Lock(client) => drop(client),
        }
        self.running.stop().await
    }
}
