//! The rows of the comparison: their names and units, and their medians as a table.
//!
//! Invariants:
//! * "better by" above 1 means that Quorate is better, also for rows in which less is better.
//!
//! See also: measuring (`measurements`).

use std::collections::BTreeMap;

use super::product::Product;
use crate::measured::format_number;
use crate::storm::{Better, Figure, Storm};

/// Mark of a value during whose measurement a snapshot was taken.
const SNAPSHOT_MARK: &str = "†";
/// Mark of a value during whose measurement the host of the virtual machine took CPU time away.
const DISTURBED_MARK: &str = "‡";

/// Explains the rows, columns and marks of the table.
pub const LEGEND: &str = "\
64×16: 64 connections, each with 16 requests in flight
1×1, 1×16, lock: with several members, the client is on a follower
better by: how many times better Quorate is, by its rate, time or memory, as the median of the rounds
relative: Quorate's figure divided by that of --baseline, as the median of the rounds
lost sessions, elections, times dropped: the worst round, not the median
†: a snapshot was taken during the measurement
‡: the host took CPU time away in every attempt";

/// Measurements that share an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Group {
    /// Throughput, latency, CPU.
    Load,
    /// Reads of many clients: rate, CPU.
    Reads,
    /// Sets of many clients, and of one: rate, latency, CPU.
    Sets,
    /// One client with one write at a time: rate, latency, CPU.
    Writer,
    /// Memory of idle sessions.
    Sessions,
    /// Private memory at rest, with 200,000 nodes.
    Memory,
    /// Memory, snapshots and restart with a million nodes.
    Tree,
    /// Growth of the cost of an operation with the tree; Quorate only.
    Scale,
}

impl Group {
    /// Returns whether this is a group of steady loads.
    pub fn is_load(self) -> bool {
        matches!(self, Group::Load | Group::Reads | Group::Sets | Group::Writer)
    }
}

/// A row of the comparison, in the order of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// Reads per second.
    Reads,
    /// Sets per second.
    Sets,
    /// CPU time of all members together for each of those.
    CpuPerSet,
    /// Creates per second.
    Creates,
    /// CPU time of all members together for each of those.
    CpuPerCreate,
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
    /// CPU time of all members together for each of those.
    CpuPerSetPipelined,
    /// CPU time of the servers per read.
    CpuPerRead,
    /// Watch events per second.
    Events,
    /// Hand-overs per second of a lock with one waiter.
    HandOvers,
    /// CPU time of all members together for each of those.
    CpuPerHandOver,
    /// Memory that no file backs, of an idle member with 200,000 nodes.
    PrivateMemory,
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

/// Name, unit and direction of a row.
#[derive(Debug)]
pub struct RowInfo {
    pub name: String,
    unit: &'static str,
    better: Better,
}

impl Row {
    pub fn info(self) -> RowInfo {
        let (name, unit, better) = match self {
            Row::Reads => ("reads, 64×16", "/s", Better::More),
            Row::Sets => ("sets, 64×16", "/s", Better::More),
            Row::CpuPerSet => ("CPU of all members per set, 64×16", "µs", Better::Less),
            Row::Creates => ("creates, 64×16", "/s", Better::More),
            Row::CpuPerCreate => ("CPU of all members per create, 64×16", "µs", Better::Less),
            Row::MostlyReads => ("90 % reads, 64×16", "/s", Better::More),
            Row::MostlyReadsP99 => ("90 % reads, 64×16, p99", "ms", Better::Less),
            Row::SetsAlone => ("sets, 1×1", "/s", Better::More),
            Row::SetsAloneP50 => ("sets, 1×1, p50", "ms", Better::Less),
            Row::SetsAloneP99 => ("sets, 1×1, p99", "ms", Better::Less),
            Row::CpuPerSetAlone => ("CPU of all members per set, 1×1", "µs", Better::Less),
            Row::SetsPipelined => ("sets, 1×16", "/s", Better::More),
            Row::CpuPerSetPipelined => ("CPU of all members per set, 1×16", "µs", Better::Less),
            Row::CpuPerRead => ("server CPU per read, 64×16", "µs", Better::Less),
            Row::Events => ("1,000 persistent watchers, events", "/s", Better::More),
            Row::HandOvers => ("lock with one waiter, hand-overs", "/s", Better::More),
            Row::CpuPerHandOver => ("CPU of all members per hand-over", "µs", Better::Less),
            Row::PrivateMemory => ("private memory with 200,000 znodes of 100 B", "MiB", Better::Less),
            Row::Filled => ("RSS with 1 M znodes of 100 B", "MiB", Better::Less),
            Row::SnapshotPeak => ("its peak during a snapshot, relative to that", "×", Better::Less),
            Row::Restart => ("restart with 1 M znodes", "s", Better::Less),
            Row::Restarted => ("RSS after that restart", "MiB", Better::Less),
            Row::Session => ("idle session", "KiB", Better::Less),
            Row::Stall => ("longest stall of a set during a snapshot", "ms", Better::Less),
            Row::LargeReads => ("reads among 4 M znodes, slower by", "×", Better::Less),
            Row::LargeCreates => ("creates among 4 M znodes, slower by", "×", Better::Less),
            Row::WideReads => ("reads of 1 M children of one parent, slower by", "×", Better::Less),
            Row::WideCreates => ("creates beside 1 M children of one parent, slower by", "×", Better::Less),
            Row::WatchedReads => ("reads with 200,000 watches, slower by", "×", Better::Less),
            Row::WatchedCreates => ("creates with 200,000 watches, slower by", "×", Better::Less),
            Row::Storm(storm, figure) => {
                let info = figure.info();
                return RowInfo {
                    name: format!("{storm}: {}", info.name),
                    unit: info.unit,
                    better: info.better,
                };
            }
        };
        RowInfo { name: name.to_owned(), unit, better }
    }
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

/// The values of all rounds, by row.
#[derive(Debug, Default)]
pub struct Rounds {
    other: Values,
    quorate: Values,
    /// The product with which Quorate is compared.
    other_product: Option<Product>,
}

type Values = BTreeMap<Row, Vec<Value>>;

impl Rounds {
    /// Adds a value of a round.
    pub fn add(&mut self, product: &Product, row: Row, value: Value) {
        let values = match product {
            Product::ZooKeeper { .. } | Product::Baseline { .. } => {
                self.other_product = Some(product.clone());
                &mut self.other
            }
            Product::Quorate { .. } => &mut self.quorate,
        };
        values.entry(row).or_default().push(value);
    }

    /// Returns the name of the product with which Quorate is compared.
    pub fn other_name(&self) -> String {
        self.other_product.as_ref().map_or("ZooKeeper".to_owned(), Product::name)
    }

    fn has_baseline(&self) -> bool {
        matches!(self.other_product, Some(Product::Baseline { .. }))
    }

    /// Returns the factor by which Quorate is better, for each row that both have.
    pub fn ratios(&self) -> Vec<(String, f64)> {
        self.quorate.keys().filter_map(|row| Some((row.info().name, self.ratio(*row)?))).collect()
    }

    fn ratio(&self, row: Row) -> Option<f64> {
        let ratio = match row.info().better {
            Better::More => self.relative(row)?,
            Better::Less => self.relative(row)?.recip(),
            Better::Neither => return None,
        };
        ratio.is_finite().then_some(ratio)
    }

    /// Returns Quorate's figure divided by that of the other product.
    fn relative(&self, row: Row) -> Option<f64> {
        // The two values of a round had the same disturbances, which two medians need not have had.
        let pairs = self.quorate.get(&row)?.iter().zip(self.other.get(&row)?);
        let relative = middle(pairs.map(|(quorate, other)| quorate.number / other.number).collect())?;
        relative.is_finite().then_some(relative)
    }

    /// Returns the medians as a table in Markdown.
    pub fn to_table(&self) -> String {
        let (other, last) = (self.other_name(), if self.has_baseline() { "relative" } else { "better by" });
        let mut lines =
            vec![format!("| What | {other} | Quorate | {last} |"), "| --- | --- | --- | --- |".to_owned()];

        for row in self.quorate.keys() {
            let Some(quorate) = summary(&self.quorate, *row) else { continue };
            let info = row.info();
            let other = summary(&self.other, *row).map_or("–".to_owned(), |value| info.format(value));
            let (ratio, digits) =
                if self.has_baseline() { (self.relative(*row), 2) } else { (self.ratio(*row), 1) };
            let ratio = ratio.map_or("–".to_owned(), |ratio| format!("{ratio:.digits$}×"));
            lines.push(format!("| {} | {other} | {} | {ratio} |", info.name, info.format(quorate)));
        }

        format!("{}\n\n{LEGEND}", lines.join("\n"))
    }

    /// Returns every value of every round.
    pub fn to_json(&self) -> serde_json::Value {
        let numbers = |values: &Values, row: Row| -> Vec<f64> {
            values.get(&row).into_iter().flatten().map(|value| value.number).collect()
        };
        let other = if self.has_baseline() { "baseline" } else { "zookeeper" };
        let rows = self.quorate.keys().map(|row| {
            let info = row.info();
            serde_json::json!({
                "name": info.name,
                "unit": info.unit,
                other: numbers(&self.other, *row),
                "quorate": numbers(&self.quorate, *row),
                "betterBy": self.ratio(*row),
                "relative": self.relative(*row),
            })
        });
        let name = self.other_product.as_ref().map(Product::name).unwrap_or_default();
        serde_json::json!({ other: name, "rows": rows.collect::<Vec<_>>() })
    }
}

/// Returns the median of a row, or the maximum if it counts failures. It is marked if any of the values is.
fn summary(values: &Values, row: Row) -> Option<Value> {
    let values = values.get(&row)?;
    let numbers = values.iter().map(|value| value.number);
    Some(Value {
        number: match row {
            Row::Storm(_, figure) if figure.is_failure_count() => numbers.reduce(f64::max)?,
            _ => middle(numbers.collect())?,
        },
        has_snapshot: values.iter().any(|value| value.has_snapshot),
        is_disturbed: values.iter().any(|value| value.is_disturbed),
    })
}

fn middle(mut numbers: Vec<f64>) -> Option<f64> {
    numbers.sort_by(f64::total_cmp);
    Some(numbers.get(numbers.len() / 2)?.midpoint(numbers[(numbers.len() - 1) / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::ConnectionFactory;

    #[test]
    fn median_of_an_even_count_lies_between_two_values() {
        let medians = [vec![], vec![9.0, 1.0, 2.0], vec![9.0, 1.0, 2.0, 4.0]].map(middle);
        assert_eq!(medians, [None, Some(2.0), Some(3.0)]);
    }

    fn zookeeper() -> Product {
        let (java, jars, logback) = Default::default();
        Product::ZooKeeper { java, jars, logback, version: "3.9.5".into(), factory: ConnectionFactory::Nio }
    }

    #[test]
    fn baseline_is_compared_round_by_round() {
        let mut rounds = Rounds::default();
        let quorate = Product::Quorate { program: Default::default() };
        let baseline = Product::Baseline { program: Default::default(), version: "0.3.0".into() };
        for (old, new) in [(20.0, 16.0), (30.0, 33.0), (50.0, 40.0)] {
            let value = |number| Value { number, has_snapshot: false, is_disturbed: false };
            rounds.add(&baseline, Row::CpuPerSet, value(old));
            rounds.add(&quorate, Row::CpuPerSet, value(new));
        }
        let table = rounds.to_table();
        assert!(table.starts_with("| What | baseline 0.3.0 | Quorate | relative |"), "{table}");
        assert!(table.contains("| 30.0 µs | 33.0 µs | 0.80× |"), "{table}");
        assert_eq!(rounds.to_json()["rows"][0]["betterBy"], 1.25);
    }

    #[test]
    fn sessions_lost_in_one_round_are_shown() {
        let mut rounds = Rounds::default();
        let quorate = Product::Quorate { program: Default::default() };
        for number in [0.0, 7.0, 0.0] {
            let value = Value { number, has_snapshot: false, is_disturbed: false };
            rounds.add(&quorate, Row::Storm(Storm::Reconnect, Figure::LostSessions), value);
        }
        let table = rounds.to_table();
        assert!(table.contains("| reconnect: lost sessions | – | 7 | – |"), "{table}");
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
        assert!(table.contains("| reads, 64×16 | 20.0/s‡ | 160/s† | 8.0× |\n"), "{table}");
        assert_eq!(rounds.to_json()["rows"][1]["quorate"][0], 2.5);
    }
}
