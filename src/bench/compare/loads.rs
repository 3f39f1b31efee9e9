//! The rates, latencies and CPU times of steady loads.
//!
//! The speed of a virtual machine can change by half within a minute. So the ensembles that are compared run side by side,
//! and get each load in direct succession.
//!
//! Invariants:
//! * only one ensemble has requests in flight, and its turn begins when all are quiet;
//! * a load of one connection uses a follower, if there is one;
//! * a value records whether a snapshot was taken during the measurement, and whether the host disturbed it.
//!
//! See also: shorter turns for two Quorate programs (`slices`), memory and large trees (`measurements`).

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cpu_time;
use super::product::{EnsembleSetup, Product, Running};
use super::rows::{Group, Row, Value};
use super::warm_up::warm_up;
use crate::load::{Load, LoadArgs};
use crate::measured::LoadResult;

/// Duration of the load before a measurement.
const WARM_UP: Duration = Duration::from_secs(1);
/// Measuring time in a full comparison.
pub(super) const THOROUGH: MeasureLimits = MeasureLimits { measured: Duration::from_secs(5), tries_max: 3 };
/// Measuring time for the short groups.
const QUICK: MeasureLimits = MeasureLimits { measured: Duration::from_secs(4), tries_max: 1 };
/// A measurement counts as disturbed if the host took more than this share of CPU time. At a share of 0.1 the p99
/// latency doubles.
pub(super) const STOLEN_MAX: f64 = 0.01;
/// Servers are quiet if they use no more than this CPU time in this interval. A measurement waits 10 s for that.
const QUIET_CPU_MAX: Duration = Duration::from_millis(20);
const QUIET_INTERVAL: Duration = Duration::from_millis(200);
const QUIET_CHECKS_MAX: u32 = 50;
/// Bytes of data in the nodes of a load.
const SIZE_BYTES: u32 = 256;
/// Nodes that a load reads and sets.
pub(super) const KEYS: u32 = 1_000;

/// Measures the loads of these groups, and passes the rows of each round to `record`. The rounds share their ensembles,
/// since ZooKeeper needs minutes to warm up.
pub async fn measure(
    groups: &[Group],
    products: &[Product],
    place: &EnsembleSetup,
    rounds: u16,
    mut record: impl FnMut(&Product, Vec<(Row, Value)>),
) -> anyhow::Result<()> {
    let mut ensembles = Vec::new();
    for (index, product) in products.iter().enumerate() {
        let place = EnsembleSetup { dir: place.dir.with_extension(index.to_string()), ..*place };
        ensembles.push(Running::start(product, &place).await?);
    }

    let limits = if groups.contains(&Group::Load) { THOROUGH } else { QUICK };
    for (args, rows) in loads_of(groups) {
        for running in &ensembles {
            warm_up(running, &args).await?;
        }
        let turns = Vec::from_iter(ensembles.iter().map(|running| (running, args.clone())));
        for _ in 0..rounds {
            for (product, cell) in products.iter().zip(in_succession(&turns, limits).await?) {
                record(product, rows.iter().map(|(row, value)| (*row, value(&cell))).collect());
            }
        }
    }

    for running in ensembles {
        running.stop().await?;
    }
    Ok(())
}

/// The rows of a load, and how each gets its value.
type LoadRows = &'static [(Row, fn(&Cell) -> Value)];

fn loads_of(chosen: &[Group]) -> Vec<(LoadArgs, LoadRows)> {
    use Group::{Load, Reads, Sets, Writer};
    let lone_writer: LoadRows = &[
        (Row::SetsAlone, Cell::rate),
        (Row::SetsAloneP50, Cell::p50_ms),
        (Row::SetsAloneP99, Cell::p99_ms),
        (Row::CpuPerSetAlone, Cell::cpu_us),
    ];
    let watched = LoadArgs { keys: 1, watchers: 1_000, ..load("set", 1, 16) };
    let all: [(&[Group], LoadArgs, LoadRows); 7] = [
        (&[Load, Reads], load("read", 64, 16), &[(Row::Reads, Cell::rate), (Row::CpuPerRead, Cell::cpu_us)]),
        (&[Load, Sets], load("set", 64, 16), &[(Row::Sets, Cell::rate), (Row::CpuPerSet, Cell::cpu_us)]),
        (&[Load], load("create", 64, 16), &[(Row::Creates, Cell::rate)]),
        (
            &[Load],
            load("read=9,set=1", 64, 16),
            &[(Row::MostlyReads, Cell::rate), (Row::MostlyReadsP99, Cell::p99_ms)],
        ),
        (&[Load, Sets, Writer], load("set", 1, 1), lone_writer),
        (&[Load], load("set", 1, 16), &[(Row::SetsPipelined, Cell::rate)]),
        (&[Load], watched, &[(Row::Events, Cell::event_rate)]),
    ];
    all.into_iter()
        .filter(|(groups, ..)| groups.iter().any(|group| chosen.contains(group)))
        .map(|(_, args, rows)| (args, rows))
        .collect()
}

/// Returns a load with 256 bytes of data per node.
pub(super) fn load(mix: &str, connections: u32, pipeline: u32) -> LoadArgs {
    LoadArgs {
        mix: mix.parse().expect("the built-in mixes are valid"),
        connections,
        pipeline,
        size: SIZE_BYTES,
        keys: KEYS,
        watchers: 0,
    }
}

/// Duration of a measurement, and how often a disturbed one is repeated.
#[derive(Clone, Copy, Debug)]
pub(super) struct MeasureLimits {
    /// The measured time.
    measured: Duration,
    /// Maximum number of attempts if the host disturbs the measurements.
    tries_max: usize,
}

/// The measurement of one load.
pub(super) struct Cell {
    measured: LoadResult,
    /// CPU time of the servers.
    cpu: Duration,
    has_snapshot: bool,
    /// Share of CPU time that the host took, from 0 to 1.
    stolen: f64,
}

impl Cell {
    fn value(&self, number: f64) -> Value {
        Value { number, has_snapshot: self.has_snapshot, is_disturbed: self.stolen > STOLEN_MAX }
    }

    pub(super) fn rate(&self) -> Value {
        self.value(self.measured.rate())
    }

    /// Returns the CPU time of the servers per reply, in µs.
    fn cpu_us(&self) -> Value {
        self.value(self.cpu.as_secs_f64() * 1e6 / self.measured.answers() as f64)
    }

    fn event_rate(&self) -> Value {
        self.value(self.measured.event_rate())
    }

    fn p50_ms(&self) -> Value {
        self.value(self.measured.latency_ms(0.5))
    }

    fn p99_ms(&self) -> Value {
        self.value(self.measured.latency_ms(0.99))
    }
}

/// Measures each ensemble under its load, one directly after the other. Of several attempts the least disturbed one counts.
pub(super) async fn in_succession(
    turns: &[(&Running, LoadArgs)],
    limits: MeasureLimits,
) -> anyhow::Result<Vec<Cell>> {
    let stolen = |cells: &[Cell]| cells.iter().map(|cell| cell.stolen).fold(0.0, f64::max);
    let mut attempts: Vec<Vec<Cell>> = Vec::new();
    while attempts.len() < limits.tries_max && attempts.last().is_none_or(|cells| stolen(cells) > STOLEN_MAX)
    {
        let mut cells = Vec::new();
        for (running, args) in turns {
            wait_until_quiet(turns).await?;
            cells.push(once(running, args, limits.measured).await?);
        }
        attempts.push(cells);
    }
    attempts
        .into_iter()
        .min_by(|one, other| stolen(one).total_cmp(&stolen(other)))
        .context("no attempt was made")
}

/// Waits until no ensemble works off its last load, such as by compiling or collecting garbage.
async fn wait_until_quiet(turns: &[(&Running, LoadArgs)]) -> anyhow::Result<()> {
    let cpu = || turns.iter().map(|(running, _)| running.cpu()).sum::<anyhow::Result<Duration>>();
    for _ in 0..QUIET_CHECKS_MAX {
        let before = cpu()?;
        tokio::time::sleep(QUIET_INTERVAL).await;
        if cpu()? - before <= QUIET_CPU_MAX {
            break;
        }
    }
    Ok(())
}

async fn once(running: &Running, args: &LoadArgs, time: Duration) -> anyhow::Result<Cell> {
    let mut load = Load::start(args, running.targets().await?).await?;
    load.pass(WARM_UP).await?;
    let (cpu, before, begun) = (running.cpu()?, running.snapshots()?, cpu_time::CpuTime::now()?);
    load.measure();
    load.pass(time).await?;
    let stolen = cpu_time::CpuTime::now()?.stolen_since(begun);
    let cpu = running.cpu()? - cpu;
    let has_snapshot = running.snapshots()? != before;
    let measured = load.stop().await?;
    ensure!(measured.counts.errors.is_empty(), "replies with errors: {:?}", measured.counts.errors);
    Ok(Cell { measured, cpu, has_snapshot, stolen })
}
