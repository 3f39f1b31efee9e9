//! The results of a storm: names, units, text and JSON.
//!
//! See also: the same figures as rows of a comparison (`compare::rows`).

use std::collections::BTreeMap;
use std::fmt;

use crate::measured::format_number;

/// A result of a storm, in the order of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    Sessions,
    Nodes,
    Watches,
    ResumedSessions,
    LostSessions,
    Replies,
    ReceivedBytes,
    SampleServed,
    SurvivorsServed,
    Seconds,
    Rate,
    RateAlone,
    LatencyP99,
    Elections,
    WorstRead,
    WorstWrite,
    IdleWrite,
    MedianWrite,
    Slowdown,
    BytesPerWatch,
    MemoryBefore,
    PeakMemory,
    TreeMemory,
    Start(Recovery),
    Refill(Recovery),
}

/// A result of a member that was killed and started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    Seconds,
    Drops,
    PeakMemory,
    PeakRatio,
}

/// The direction in which a figure is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Better {
    More,
    Less,
    /// A count, of which a ratio says nothing.
    Neither,
}

/// Key in JSON, name, unit and direction of a figure.
pub struct FigureInfo {
    key: &'static str,
    pub name: &'static str,
    /// Empty for a count.
    pub unit: &'static str,
    pub better: Better,
}

impl Figure {
    /// Returns whether this counts something that must not happen in any round.
    pub fn is_failure_count(self) -> bool {
        use Figure::{Elections, LostSessions, Refill, Start};
        matches!(self, LostSessions | Elections | Start(Recovery::Drops) | Refill(Recovery::Drops))
    }

    pub fn info(self) -> FigureInfo {
        let count = |key, name| FigureInfo { key, name, unit: "", better: Better::Neither };
        let less = |key, name, unit| FigureInfo { key, name, unit, better: Better::Less };
        let rate = |key, name| FigureInfo { key, name, unit: "/s", better: Better::More };
        match self {
            Figure::Sessions => count("sessions", "sessions"),
            Figure::Nodes => count("nodes", "nodes"),
            Figure::Watches => count("watches", "watches"),
            Figure::ResumedSessions => count("resumedSessions", "resumed sessions"),
            Figure::LostSessions => count("lostSessions", "lost sessions"),
            Figure::Replies => count("replies", "replies"),
            Figure::ReceivedBytes => count("receivedBytes", "received bytes"),
            Figure::SampleServed => {
                less("sampleServedSeconds", "survivors serve a sample of their clients", "s")
            }
            Figure::SurvivorsServed => {
                less("survivorsServedSeconds", "survivors serve all their clients", "s")
            }
            Figure::Seconds => less("seconds", "duration", "s"),
            Figure::Rate => rate("operationsPerSecond", "requests"),
            Figure::RateAlone => rate("operationsPerSecondAlone", "requests without the bystander"),
            Figure::LatencyP99 => less("p99Ms", "p99", "ms"),
            Figure::Elections => count("elections", "elections"),
            Figure::WorstRead => less("worstReadMs", "bystander's worst read", "ms"),
            Figure::WorstWrite => less("worstWriteMs", "bystander's worst write", "ms"),
            Figure::IdleWrite => less("idleWriteMs", "bystander's median write before the storm", "ms"),
            Figure::MedianWrite => less("medianWriteMs", "bystander's median write", "ms"),
            Figure::Slowdown => less("slowdown", "bystander's slowdown", "×"),
            Figure::BytesPerWatch => less("bytesPerWatch", "memory of a watch", "B"),
            Figure::MemoryBefore => less("memoryBeforeMiB", "RSS before", "MiB"),
            Figure::PeakMemory => less("peakMemoryMiB", "peak RSS", "MiB"),
            Figure::TreeMemory => less("treeMiB", "RSS with the tree", "MiB"),
            Figure::Start(Recovery::Seconds) => less("startSeconds", "start", "s"),
            Figure::Start(Recovery::Drops) => count("startDrops", "start, times dropped"),
            Figure::Start(Recovery::PeakMemory) => less("startPeakMiB", "start, peak RSS", "MiB"),
            Figure::Start(Recovery::PeakRatio) => {
                less("startPeakRatio", "start, peak relative to the tree", "×")
            }
            Figure::Refill(Recovery::Seconds) => less("refillSeconds", "refill", "s"),
            Figure::Refill(Recovery::Drops) => count("refillDrops", "refill, times dropped"),
            Figure::Refill(Recovery::PeakMemory) => less("refillPeakMiB", "refill, peak RSS", "MiB"),
            Figure::Refill(Recovery::PeakRatio) => {
                less("refillPeakRatio", "refill, peak relative to the tree", "×")
            }
        }
    }
}

/// The results of one storm.
#[derive(Clone, Debug, Default)]
pub struct Figures(BTreeMap<Figure, f64>);

impl Figures {
    pub fn add(&mut self, figure: Figure, number: f64) {
        self.0.insert(figure, number);
    }

    pub fn add_count(&mut self, figure: Figure, count: u64) {
        self.add(figure, count as f64);
    }

    pub fn iter(&self) -> impl Iterator<Item = (Figure, f64)> {
        self.0.iter().map(|(figure, number)| (*figure, *number))
    }

    /// Returns the results as a JSON object, in which counts are integers.
    pub fn to_json(&self) -> serde_json::Value {
        let entry = |(figure, number): (Figure, f64)| {
            let info = figure.info();
            let value = if info.unit.is_empty() { (number as u64).into() } else { number.into() };
            (info.key.to_owned(), value)
        };
        serde_json::Value::Object(self.iter().map(entry).collect())
    }
}

impl fmt::Display for Figures {
    /// Writes a line for each figure.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(figure, number): (Figure, f64)| {
            let info = figure.info();
            format!("{}: {}", info.name, format_number(number, info.unit))
        };
        f.write_str(&self.iter().map(line).collect::<Vec<_>>().join("\n"))
    }
}
