//! The rows of the comparison: names, units, directions, goals.
//!
//! Invariants:
//! * a ratio above 1 means that Quorate is better, also for rows in which less is better.
//!
//! See also: measuring (`measurements`).

use std::collections::BTreeMap;
use std::fmt;

use super::product::Product;
use crate::bench::measured::format_number;
use crate::bench::storm::{Better, Figure, Storm};

/// Mark of a value during whose measurement a snapshot was taken.
const SNAPSHOT_MARK: &str = "†";
/// Mark of a value during whose measurement the host of the virtual machine took CPU time away.
const DISTURBED_MARK: &str = "‡";

/// Explains the rows, columns and marks of the table.
pub const LEGEND: &str = "\
64×16: 64 connections, each with 16 requests in flight
better by: how many times better Quorate is, by its rate, time or memory
minimum, goal: what Quorate must reach, and what it aims for: a factor over ZooKeeper (×), or a limit (≤)
†: a snapshot was taken during the measurement
‡: the host took CPU time away in every attempt";

/// Measurements that share an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Group {
    /// Throughput, latency, CPU.
    Load,
    /// One client with one write at a time: rate, latency, CPU. Takes half a minute.
    Writer,
    /// Memory of idle sessions.
    Sessions,
    /// Memory, snapshots and restart with a million nodes.
    Tree,
    /// Growth of the cost of an operation with the tree; Quorate only.
    Scale,
}

/// A row of the comparison, in the order of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// Reads per second.
    Reads,
    /// Sets per second.
    Sets,
    /// Creates per second.
    Creates,
    /// Operations per second, nine reads to a set.
    MostlyReads,
    /// p99 latency of those operations.
    MostlyReadsP99,
    /// Sets per second of one connection with one request in flight.
    SetsAlone,
    /// The median latency of those.
    SetsAloneP50,
    /// p99 latency of those operations.
    SetsAloneP99,
    /// CPU time of all members together per set.
    CpuPerSetAlone,
    /// Sets per second of one connection with 16 requests in flight.
    SetsPipelined,
    /// CPU time of the servers per read.
    CpuPerRead,
    /// Watch events per second.
    Events,
    /// Memory with a million nodes.
    Filled,
    /// Peak memory while a snapshot is taken, as a multiple of `Filled`.
    SnapshotPeak,
    /// Time from the start of a server with a million nodes until it is ready.
    Restart,
    /// Memory after that start.
    Restarted,
    /// Memory of an idle session.
    Session,
    /// Maximum latency of a set while a snapshot of a million nodes is taken.
    Stall,
    /// Slowdown of reads with four million nodes.
    LargeReads,
    /// Slowdown of creates with four million nodes.
    LargeCreates,
    /// Slowdown of reads with a million children of one parent.
    WideReads,
    /// Slowdown of creates with a million siblings.
    WideCreates,
    /// Slowdown of reads with 200,000 watches.
    WatchedReads,
    /// Slowdown of creates with 200,000 watches.
    WatchedCreates,
    /// A figure of a storm.
    Storm(Storm, Figure),
}

/// The goal of a row.
#[derive(Clone, Copy, Debug)]
enum Goal {
    /// Better than ZooKeeper by this factor.
    Times(f64),
    /// At most this, in the row's unit.
    AtMost(f64),
    Open,
}

/// Name, unit, direction and goals of a row.
#[derive(Debug)]
pub struct RowInfo {
    pub name: String,
    unit: &'static str,
    better: Better,
    minimum: Goal,
    goal: Goal,
}

impl Row {
    /// Returns name, unit, direction and goals of a row.
    pub fn info(self) -> RowInfo {
        match self {
            Row::Reads => more("reads, 64×16", "/s", 6.0, 10.0),
            Row::Sets => more("sets, 64×16", "/s", 5.0, 8.0),
            Row::Creates => more("creates, 64×16", "/s", 5.0, 8.0),
            Row::MostlyReads => more("90 % reads, 64×16", "/s", 5.0, 10.0),
            Row::MostlyReadsP99 => less("90 % reads, 64×16, p99", "ms", Goal::Times(5.0), Goal::Times(5.0)),
            Row::SetsAlone => more("sets, 1×1", "/s", 1.5, 2.5),
            Row::SetsAloneP50 => less("sets, 1×1, p50", "ms", Goal::Open, Goal::Open),
            Row::SetsAloneP99 => less("sets, 1×1, p99", "ms", Goal::Open, Goal::Open),
            Row::CpuPerSetAlone => less("CPU of all members per set, 1×1", "µs", Goal::Open, Goal::Open),
            Row::SetsPipelined => more("sets, 1×16", "/s", 4.0, 8.0),
            Row::CpuPerRead => less("server CPU per read, 64×16", "µs", Goal::Times(6.0), Goal::Times(12.0)),
            Row::Events => more("1,000 persistent watchers, events", "/s", 3.0, 8.0),
            Row::Filled => {
                less("RSS with 1 M znodes of 100 B", "MiB", Goal::AtMost(260.0), Goal::AtMost(200.0))
            }
            Row::SnapshotPeak => less(
                "its peak during a snapshot, relative to that",
                "×",
                Goal::AtMost(1.5),
                Goal::AtMost(1.5),
            ),
            Row::Restart => less("restart with 1 M znodes", "s", Goal::Times(4.0), Goal::Times(8.0)),
            Row::Restarted => less("RSS after that restart", "MiB", Goal::AtMost(260.0), Goal::AtMost(200.0)),
            Row::Session => less("idle session", "KiB", Goal::AtMost(8.0), Goal::AtMost(4.0)),
            Row::Stall => {
                less("longest stall of a set during a snapshot", "ms", Goal::AtMost(50.0), Goal::AtMost(10.0))
            }
            Row::LargeReads => grown("reads among 4 M znodes, slower by"),
            Row::LargeCreates => grown("creates among 4 M znodes, slower by"),
            Row::WideReads => grown("reads of 1 M children of one parent, slower by"),
            Row::WideCreates => grown("creates beside 1 M children of one parent, slower by"),
            Row::WatchedReads => grown("reads with 200,000 watches, slower by"),
            Row::WatchedCreates => grown("creates with 200,000 watches, slower by"),
            Row::Storm(storm, figure) => {
                let info = figure.info();
                let name = format!("{storm}: {}", info.name);
                RowInfo { name, unit: info.unit, better: info.better, minimum: Goal::Open, goal: Goal::Open }
            }
        }
    }
}

fn more(name: &'static str, unit: &'static str, minimum: f64, goal: f64) -> RowInfo {
    let name = name.to_owned();
    RowInfo { name, unit, better: Better::More, minimum: Goal::Times(minimum), goal: Goal::Times(goal) }
}

fn less(name: &'static str, unit: &'static str, minimum: Goal, goal: Goal) -> RowInfo {
    RowInfo { name: name.to_owned(), unit, better: Better::Less, minimum, goal }
}

fn grown(name: &'static str) -> RowInfo {
    less(name, "×", Goal::AtMost(1.3), Goal::AtMost(1.0))
}

/// A measured value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Value {
    /// The value in the row's unit.
    pub number: f64,
    /// Whether a snapshot was taken during the measurement.
    pub has_snapshot: bool,
    /// Whether the host of the virtual machine took CPU time away during the measurement.
    pub is_disturbed: bool,
}

impl RowInfo {
    /// Formats a value with its unit, then its marks, such as `513,081/s†`.
    pub fn format(&self, value: Value) -> String {
        let snapshot = if value.has_snapshot { SNAPSHOT_MARK } else { "" };
        let disturbed = if value.is_disturbed { DISTURBED_MARK } else { "" };
        format!("{}{snapshot}{disturbed}", format_number(value.number, self.unit))
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Times(times) => write!(f, "{times}×"),
            Goal::AtMost(limit) => write!(f, "≤ {limit}"),
            Goal::Open => f.write_str("–"),
        }
    }
}

/// The values of all rounds, by row.
#[derive(Debug, Default)]
pub struct Rounds {
    zookeeper: Values,
    quorate: Values,
    /// ZooKeeper's name with its version.
    name: String,
}

type Values = BTreeMap<Row, Vec<Value>>;

impl Rounds {
    /// Adds a value of a round.
    pub fn add(&mut self, product: &Product, row: Row, value: Value) {
        let values = match product {
            Product::ZooKeeper { .. } => {
                self.name = product.name();
                &mut self.zookeeper
            }
            Product::Quorate { .. } => &mut self.quorate,
        };
        values.entry(row).or_default().push(value);
    }

    /// Returns the factor by which Quorate is better, for each row that both have.
    pub fn ratios(&self) -> Vec<(String, f64)> {
        self.quorate.keys().filter_map(|row| Some((row.info().name, self.ratio(*row)?))).collect()
    }

    fn ratio(&self, row: Row) -> Option<f64> {
        let (zookeeper, quorate) = (median(&self.zookeeper, row)?, median(&self.quorate, row)?);
        let ratio = match row.info().better {
            Better::More => quorate.number / zookeeper.number,
            Better::Less => zookeeper.number / quorate.number,
            Better::Neither => return None,
        };
        ratio.is_finite().then_some(ratio)
    }

    /// Returns the medians as a table in Markdown.
    pub fn to_table(&self) -> String {
        let other = if self.name.is_empty() { "ZooKeeper" } else { &self.name };
        let mut lines = vec![
            format!("| What | {other} | Quorate | better by | minimum | goal |"),
            "| --- | --- | --- | --- | --- | --- |".to_owned(),
        ];

        for row in self.quorate.keys() {
            let Some(quorate) = median(&self.quorate, *row) else { continue };
            let (info, zookeeper) = (row.info(), median(&self.zookeeper, *row));
            let zookeeper = zookeeper.map_or("–".to_owned(), |value| info.format(value));
            let ratio = self.ratio(*row).map_or("–".to_owned(), |ratio| format!("{ratio:.1}×"));
            lines.push(format!(
                "| {} | {zookeeper} | {} | {ratio} | {} | {} |",
                info.name,
                info.format(quorate),
                info.minimum,
                info.goal
            ));
        }

        format!("{}\n\n{LEGEND}", lines.join("\n"))
    }

    /// Returns every value of every round.
    pub fn to_json(&self) -> serde_json::Value {
        let numbers = |values: &Values, row: Row| -> Vec<f64> {
            values.get(&row).into_iter().flatten().map(|value| value.number).collect()
        };
        let rows = self.quorate.keys().map(|row| {
            let info = row.info();
            serde_json::json!({
                "name": info.name,
                "unit": info.unit,
                "zookeeper": numbers(&self.zookeeper, *row),
                "quorate": numbers(&self.quorate, *row),
                "betterBy": self.ratio(*row),
            })
        });
        serde_json::json!({ "zookeeper": self.name, "rows": rows.collect::<Vec<_>>() })
    }
}

/// Returns the median of a row. It is marked if any of the values is.
fn median(values: &Values, row: Row) -> Option<Value> {
    let values = values.get(&row)?;
    let mut numbers: Vec<f64> = values.iter().map(|value| value.number).collect();
    numbers.sort_by(f64::total_cmp);
    let number = *numbers.get(numbers.len() / 2)?;
    Some(Value {
        number,
        has_snapshot: values.iter().any(|value| value.has_snapshot),
        is_disturbed: values.iter().any(|value| value.is_disturbed),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zookeeper() -> Product {
        let (java, jars, logback) = Default::default();
        Product::ZooKeeper { java, jars, logback, version: "3.9.5".into() }
    }

    #[test]
    fn medians_become_ratios() {
        let mut rounds = Rounds::default();
        let quorate = Product::Quorate { program: Default::default() };
        for number in [10.0, 30.0, 20.0] {
            let value = |number| Value { number, has_snapshot: false, is_disturbed: false };
            rounds.add(&zookeeper(), Row::Reads, Value { is_disturbed: number < 15.0, ..value(number) });
            rounds.add(&quorate, Row::Reads, Value { has_snapshot: number > 25.0, ..value(number * 8.0) });
            rounds.add(&zookeeper(), Row::Restart, value(number));
            rounds.add(&quorate, Row::Restart, value(number / 4.0));
        }
        assert_eq!(rounds.ratios(), [("reads, 64×16".into(), 8.0), ("restart with 1 M znodes".into(), 4.0)]);
        let table = rounds.to_table();
        assert!(table.contains("| reads, 64×16 | 20.0/s‡ | 160/s† | 8.0× | 6× | 10× |"), "{table}");
        assert_eq!(rounds.to_json()["rows"][1]["quorate"][0], 2.5);
    }
}
